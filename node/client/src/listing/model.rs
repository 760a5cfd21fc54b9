//! An exhaustive model of a listing during a layout change, over the real [`Tally`].
//!
//! Partition 0 moves from nodes 1, 2 and 3 to nodes 3, 4 and 5, and holds one acknowledged write.
//! Node 6 never owns it. The model enumerates the view of each node and of the client, the replicas
//! of the write, the nodes that respond, and a reused address, within rules L2 and L3.

use std::sync::Arc;

use cartwheel_protocol::{
    CopyPage,
    bucket::{Bucket, BucketName, Kind},
    id::{Incarnation, NodeId, PutId, Zone},
    key::{Key, Partition, Partitions},
    object::{Entry, Object, Value},
    ring::{Command, Layout, Member},
    vector_clock::{Actor, Dot, VersionVector},
    view::{Change, View, ViewId},
};

use super::tally::{MUTANT, Mutant, Tally};
use crate::error::Error;

const OLD_OWNERS: [u64; 3] = [1, 2, 3];
const NEW_OWNERS: [u64; 3] = [3, 4, 5];
const NON_OWNER: u64 = 6;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Phase {
    Old,
    Joint,
    New,
}

const PHASES: [Phase; 3] = [Phase::Old, Phase::Joint, Phase::New];

/// The view in which the write was acknowledged and the nodes that did so: every minimal quorum.
const WRITES: [(Phase, &[u64]); 11] = [
    (Phase::Old, &[1, 2]),
    (Phase::Old, &[1, 3]),
    (Phase::Old, &[2, 3]),
    (Phase::Joint, &[1, 2, 4, 5]),
    (Phase::Joint, &[1, 3, 4]),
    (Phase::Joint, &[1, 3, 5]),
    (Phase::Joint, &[2, 3, 4]),
    (Phase::Joint, &[2, 3, 5]),
    (Phase::New, &[3, 4]),
    (Phase::New, &[3, 5]),
    (Phase::New, &[4, 5]),
];

#[derive(Clone, Copy, Debug)]
struct Cluster {
    /// The views of nodes 1 to 5. Node 6 is always in the client's.
    phases: [Phase; 5],
    write: (Phase, &'static [u64]),
}

impl Cluster {
    fn all() -> impl Iterator<Item = Self> {
        let digits = |number: usize| [1, 3, 9, 27, 81].map(|unit| PHASES[number / unit % 3]);
        let clusters = (0..243).map(digits);
        let clusters = clusters.flat_map(|phases| WRITES.map(|write| Self { phases, write }));
        clusters.filter(Self::is_reachable)
    }

    fn is_reachable(&self) -> bool {
        let (phase, replicas) = self.write;
        let has_left_old = |node: &&u64| self.phase(**node) > Phase::Old;
        let may_finish = OLD_OWNERS.iter().filter(has_left_old).count() >= 2
            && [4, 5].iter().filter(has_left_old).count() == 2;
        replicas.iter().all(|node| self.phase(*node) >= phase)
            && (may_finish || !self.has_finished())
    }

    fn has_finished(&self) -> bool {
        self.phases.contains(&Phase::New)
    }

    fn phase(&self, node: u64) -> Phase {
        self.phases[node as usize - 1]
    }

    /// Returns whether the protocol guarantees that the node stores the write.
    fn stores(&self, node: u64) -> bool {
        let (phase, replicas) = self.write;
        let has_handed_off = self.phase(node) == Phase::New && !NEW_OWNERS.contains(&node);
        let has_caught_up =
            self.has_finished() && phase == Phase::Old && !OLD_OWNERS.contains(&node);
        has_caught_up || (replicas.contains(&node) && !has_handed_off)
    }

    fn page(&self, node: u64, client: Phase) -> CopyPage {
        if node == NON_OWNER {
            return page(node, client, Vec::new());
        }
        let copy = self.stores(node).then(|| (key(1), register(1, true)));
        page(node, self.phase(node), Vec::from_iter(copy))
    }
}

fn view_id(phase: Phase) -> ViewId {
    match phase {
        Phase::Old => ViewId::of_layout(1),
        Phase::Joint => ViewId { decree: 1, ..ViewId::of_layout(1) },
        Phase::New => ViewId::of_layout(2),
    }
}

fn bucket() -> Bucket {
    Bucket::new(BucketName::new("b").expect("a valid name"), Kind::Register, 3)
}

fn view(phase: Phase) -> View {
    let member = |node| Member {
        id: NodeId(node),
        name: format!("n{node}").into(),
        address: format!("n{node}:1").into(),
        zone: Zone("z".into()),
        weight: 1,
    };
    let partitions = Partitions::new(1).expect("a power of two");
    let old = Layout::form(OLD_OWNERS.map(member), partitions, [bucket()]).expect("a layout");
    let replace = |(old, new)| Command::Replace { old: NodeId(old), new: member(new) };
    let new = old.step(&[(1, 4), (2, 5)].map(replace), false).expect("a layout");
    let old = View::new(Arc::new(old));
    match phase {
        Phase::Old => old,
        Phase::Joint => old.joint(1, Arc::new(new), Change::default(), old.reaped()),
        Phase::New => View::new(Arc::new(new)),
    }
}

fn key(number: u8) -> Key {
    Key::new(bucket().name, [number])
}

/// A register that has seen the writes up to `counter`, and has the last one's value if `is_live`.
fn register(counter: u64, is_live: bool) -> Object {
    let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter };
    let value = Value { put_id: PutId(counter.into()), time_us: 0, bytes: Arc::default() };
    let entries = Vec::from_iter(is_live.then_some((dot, Entry::Value(value))));
    Object::from_parts(VersionVector::from_dots([dot]), entries, Vec::new())
}

fn page(node: u64, phase: Phase, copies: Vec<(Key, Object)>) -> CopyPage {
    CopyPage {
        node: NodeId(node),
        view: view_id(phase),
        listed: Vec::new(),
        owned_sizes: 1,
        copies,
        corrupt: Vec::new(),
        next: None,
    }
}

/// Returns the number of listings that succeed, or the first one that misses the write.
fn explore() -> Result<usize, String> {
    let bucket = bucket();
    let mut complete = 0;
    for client in PHASES {
        let view = view(client);
        // The client has its view from some node.
        for cluster in Cluster::all().filter(|of| of.phases.iter().any(|phase| *phase >= client)) {
            // Bits 1 to 6 are the nodes that respond. With bit 0, node 6 has node 1's address.
            for network in 0..128u8 {
                let mut tally = Tally::new(&view, &bucket, Partition(0), true);
                for asked in (1..=NON_OWNER).filter(|node| network & (1 << node) != 0) {
                    let node = if asked == 1 && network & 1 != 0 { NON_OWNER } else { asked };
                    // A page that does not count is like no response.
                    tally.add(NodeId(asked), cluster.page(node, client)).unwrap_or_default();
                }
                if tally.check_quorum().is_err() {
                    continue;
                }
                if tally.into_page().keys.is_empty() {
                    return Err(format!("{cluster:?}, client in {client:?}, {network:#b}"));
                }
                complete += 1;
            }
        }
    }
    Ok(complete)
}

#[test]
fn listing_that_succeeds_during_a_layout_change_shows_every_acknowledged_key() {
    let complete = explore().expect("no listing misses the write");
    assert!(complete > 1_000, "only {complete} listings succeed");
}

#[test]
fn model_catches_every_mutant() {
    use Mutant::{AnyNodeCounts, AnyViewCounts, NonOwnerCounts, OneLayoutCounts};
    for mutant in [NonOwnerCounts, AnyViewCounts, AnyNodeCounts, OneLayoutCounts] {
        MUTANT.set(Some(mutant));
        assert!(explore().is_err(), "{mutant:?} survives");
    }
    MUTANT.set(None);
}

#[test]
fn merged_page_ends_with_the_shortest_and_omits_only_keys_known_to_be_deleted() {
    let mut keys = [1, 2, 3, 4, 5, 6].map(key);
    keys.sort();
    let [deleted, corrupt, rewritten, on_one, on_other, beyond] = keys;
    let one = vec![
        (deleted.clone(), register(1, true)),
        (corrupt.clone(), register(1, false)),
        (rewritten.clone(), register(1, false)),
        (on_one.clone(), register(1, true)),
        (beyond, register(1, true)),
    ];
    let other = vec![
        (deleted, register(1, false)),
        (rewritten.clone(), register(2, true)),
        (on_other.clone(), register(1, true)),
    ];
    let other = CopyPage {
        corrupt: vec![corrupt.clone()],
        next: Some(on_other.clone()),
        ..page(2, Phase::Old, other)
    };

    let view = view(Phase::Old);
    let bucket = bucket();
    let mut tally = Tally::new(&view, &bucket, Partition(0), true);
    assert_eq!(tally.add(NodeId(1), page(1, Phase::Old, one)), Ok(()));
    assert_eq!(tally.check_quorum(), Err(Error::Unavailable { have: 1, need: 2 }));
    assert_eq!(tally.add(NodeId(2), other), Ok(()));
    assert_eq!(tally.check_quorum(), Ok(()));

    let merged = tally.into_page();
    assert_eq!(merged.next.as_ref(), Some(&on_other));
    assert_eq!(merged.keys, [corrupt, rewritten, on_one, on_other].into());
}
