//! An exhaustive model of a listing during a layout change, over the real [`Tally`].
//!
//! Partition 0 moves from nodes 1, 2 and 3 to nodes 3, 4 and 5, and holds one acknowledged write.
//! Node 6 never owns it. The model enumerates the view of each node and of the client, the replicas
//! of the write, the nodes that respond, and a reused address, within rules L2 and L3.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::{ClusterId, Incarnation, NodeId, Zone},
    key::Partitions,
    layout::{Command, Layout, Member},
    version::{Actor, Dot, VersionVector},
    view::{Change, View, ViewId},
};
use cartwheel_rpc::{
    listing::{ListPage, ListQuery, Position, Versions},
    service::Directory,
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

/// The view in which the write was acknowledged and the nodes that did so, up to symmetry.
const WRITES: [(Phase, &[u64]); 7] = [
    (Phase::Old, &[1, 2]),
    (Phase::Old, &[2, 3]),
    (Phase::Joint, &[1, 2, 4, 5]),
    (Phase::Joint, &[2, 3, 4]),
    (Phase::Joint, &[1, 2, 3, 4]),
    (Phase::New, &[4, 5]),
    (Phase::New, &[3, 4]),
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

    fn page(&self, node: u64, client: Phase) -> ListPage {
        if node == NON_OWNER {
            return page(node, client, &[]);
        }
        let keys = self.stores(node).then(|| (1, Some(versions(1, true))));
        page(node, self.phase(node), keys.as_slice())
    }
}

fn view_id(phase: Phase) -> ViewId {
    match phase {
        Phase::Old => ViewId::of_layout(1),
        Phase::Joint => ViewId { decree: 1, ..ViewId::of_layout(1) },
        Phase::New => ViewId::of_layout(2),
    }
}

fn directory(phase: Phase) -> Directory {
    let member = |node| Member {
        id: NodeId(node),
        name: format!("n{node}").into(),
        address: format!("n{node}:1").into(),
        zone: Zone("z".into()),
        weight: 1,
    };
    let bucket = Bucket::new(BucketName::new("b").expect("a valid name"), Kind::Register, 3);
    let partitions = Partitions::new(1).expect("a power of two");
    let old = Layout::form(OLD_OWNERS.map(member), partitions, [bucket]).expect("a layout");
    let replace = |(old, new)| Command::Replace { old: NodeId(old), new: member(new) };
    let new = old.step(&[(1, 4), (2, 5)].map(replace), false).expect("a layout");
    let old = View::new(Arc::new(old));
    let view = match phase {
        Phase::Old => old,
        Phase::Joint => old.joint(1, Arc::new(new), Change::default(), old.reaped()),
        Phase::New => View::new(Arc::new(new)),
    };
    Directory::new(ClusterId(1), &view, &BTreeMap::new())
}

fn query() -> ListQuery {
    ListQuery { bucket: "b".into(), prefix: Vec::new(), from: Position::default(), end: 1 }
}

fn position(key: u8) -> Position {
    Position { name: vec![key], ..Position::default() }
}

fn versions(counter: u64, is_live: bool) -> Versions {
    let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter };
    Versions { seen: VersionVector::from_dots([dot]), live: Vec::from_iter(is_live.then_some(dot)) }
}

fn page(node: u64, phase: Phase, keys: &[(u8, Option<Versions>)]) -> ListPage {
    let keys = keys.iter().map(|(key, versions)| (position(*key), versions.clone())).collect();
    ListPage { node, view: view_id(phase), keys, next: Position::start_of(1) }
}

/// Returns the number of listings that succeed, or the first one that misses the write.
fn explore() -> Result<usize, String> {
    let query = query();
    let mut complete = 0;
    for client in PHASES {
        let view = directory(client);
        // The client has its view from some node.
        for cluster in Cluster::all().filter(|of| of.phases.iter().any(|phase| *phase >= client)) {
            // Bits 1 to 6 are the nodes that respond. With bit 0, node 6 has node 1's address.
            for network in 0..128u8 {
                let mut tally = Tally::new(&view, &query, true);
                for asked in (1..=NON_OWNER).filter(|node| network & (1 << node) != 0) {
                    let node = if asked == 1 && network & 1 != 0 { NON_OWNER } else { asked };
                    // A page that does not count is like no response.
                    tally.add(asked, cluster.page(node, client)).unwrap_or_default();
                }
                if tally.check_quorum().is_err() {
                    continue;
                }
                if tally.into_page().0.is_empty() {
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
    let view = directory(Phase::Old);
    let query = query();
    let live = |counter| Some(versions(counter, true));
    let deleted = || Some(versions(1, false));
    let one = [(1, live(1)), (2, deleted()), (3, live(1)), (4, live(2)), (9, live(1))];
    let other = [(1, deleted()), (2, None), (3, live(2)), (5, live(1))];
    let mut tally = Tally::new(&view, &query, true);
    assert_eq!(tally.add(1, page(1, Phase::Old, &one)), Ok(()));
    assert_eq!(tally.check_quorum(), Err(Error::Unavailable { have: 1, need: 2 }));
    assert_eq!(tally.add(2, ListPage { next: position(6), ..page(2, Phase::Old, &other) }), Ok(()));
    assert_eq!(tally.check_quorum(), Ok(()));
    let (listed, next) = tally.into_page();
    assert_eq!(next, position(6));
    assert_eq!(Vec::from_iter(listed.iter().map(|listed| listed.key[0])), [2, 3, 4, 5]);
    assert_eq!(listed[0].version, None, "a corrupt replica may have held a newer write");
    assert_eq!(listed[1].version, listed[2].version);
    assert_ne!(listed[1].version, listed[3].version);
}
