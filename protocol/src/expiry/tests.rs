//! Cases of rule E1 that the simulator does not reach, or in which it demands no outcome.

use alloc::{format, vec, vec::Vec};
use core::num::NonZeroU32;

use super::*;
use crate::{
    bucket::{BucketName, RestoreId},
    id::{ClusterId, Incarnation, PutId, Zone},
    key::Partitions,
    layout::{Layout, Member},
    membership::{ClusterClock, LocalTime, MemberMessage, Stamp},
    versions::{context::Binding, object::Addition, version::Actor},
};

const NOW_MS: u64 = 1_800_000_000_000;
const PERIOD_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

fn bucket() -> Bucket {
    let plain = Bucket::new(BucketName::new("carts").expect("a valid name"), Kind::Cart, 3);
    Bucket { expire_after_s: NonZeroU32::new(3_600), cancelled_bound: 2, ..plain }
}

fn key() -> Key {
    Key::new(bucket().name, *b"k")
}

/// Returns a view of five members and one partition.
fn view(bucket: Bucket) -> Arc<View> {
    let member = |id| Member {
        id: NodeId(id),
        name: format!("n{id}").into(),
        address: format!("n{id}:1").into(),
        zone: Zone("a".into()),
        weight: 1,
    };
    let one = Partitions::new(1).expect("a power of two");
    let layout = Layout::form((0..5).map(member), one, [bucket]).expect("a valid layout");
    Arc::new(View::new(Arc::new(layout)))
}

fn clocks(count: u64) -> ExpiryInput {
    ExpiryInput::Clocks((0..count).map(|id| (NodeId(id), NOW_MS)).collect())
}

fn cart(times_ms: &[u64]) -> Object {
    let actor = Actor { incarnation: Incarnation(1), n: 1 };
    let entry = |(time_ms, counter): (&u64, u64)| {
        (Dot { actor, counter }, Entry::Addition(Addition::new(AddId::first_at(*time_ms), "s", 1)))
    };
    let seen = VersionVector::from_dots([Dot { actor, counter: 9 }]);
    Object::from_parts(seen, times_ms.iter().zip(1..).map(entry).collect(), Vec::new())
}

fn page(run: &Expiry, object: Object) -> ExpiryInput {
    ExpiryInput::Page(CopyPage {
        node: NodeId(0),
        view: run.view.id(),
        listed: Vec::new(),
        owned_sizes: 1,
        copies: vec![(key(), object)],
        corrupt: Vec::new(),
        next: None,
    })
}

fn after_barrier() -> Expiry {
    let mut run = Expiry::new(view(bucket()), Rules::sound());
    assert_eq!(run.step(clocks(5)), Ok(ExpiryAction::PassBarrier));
    assert!(matches!(run.step(ExpiryInput::BarrierPassed), Ok(ExpiryAction::Scan(..))));
    run
}

/// Node 0, which admits writes.
struct Receiver {
    clock: ClusterClock,
    now: LocalTime,
}

impl Receiver {
    /// Starts a node that has read the other clocks in `clocks_ms`. Its own is the first.
    fn new(clocks_ms: &[u64]) -> Self {
        let now = LocalTime { wall_ms: clocks_ms[0], monotonic_ms: 0 };
        let mut node = Self { clock: ClusterClock::new(NodeId(0), Incarnation(0)), now };
        node.clock.set_view(&view(bucket()), now);
        (1..).zip(&clocks_ms[1..]).for_each(|(peer, wall_ms)| node.gossip(peer, *wall_ms));
        node
    }

    fn gossip(&mut self, peer: u64, wall_ms: u64) {
        self.clock.observe(NodeId(peer), self.response_of(peer, wall_ms), self.now);
    }

    fn response_of(&self, peer: u64, wall_ms: u64) -> Stamp {
        let stamp = |from: &ClusterClock, to, now| {
            from.stamp(NodeId(to), MemberMessage::AskClock, now).stamp.expect("it is stamped")
        };
        let now = LocalTime { wall_ms, monotonic_ms: 0 };
        let mut theirs = ClusterClock::new(NodeId(peer), Incarnation(1));
        theirs.observe(NodeId(0), stamp(&self.clock, peer, self.now), now);
        stamp(&theirs, 0, now)
    }

    fn admit(&self, operation: Operation) -> Result<Operation, Refusal> {
        let mut request =
            Request { key: key(), operation, quorum: None, strict: false, timeout_ms: 1 };
        admit(&mut request, &bucket(), &self.clock, self.now, Rules::sound())?;
        Ok(request.operation)
    }

    fn add(&self, time_ms: u64) -> Result<(), Refusal> {
        let add = [Addition::new(AddId::first_at(time_ms), "s", 1)].into();
        self.admit(Operation::Change { cancel: [].into(), add, context: None }).map(drop)
    }

    fn put(&self) -> Result<Operation, Refusal> {
        self.admit(put(self.now.wall_ms * 1_000 + 7))
    }
}

fn put(time_us: u64) -> Operation {
    Operation::Put { context: None, put_id: PutId(1), time_us, value: [].into() }
}

fn add(time_ms: u64, clocks_ms: &[u64]) -> Result<(), Refusal> {
    Receiver::new(clocks_ms).add(time_ms)
}

#[test]
fn silent_member_postpones_the_run() {
    let mut run = Expiry::new(view(bucket()), Rules::sound());
    assert_eq!(run.step(clocks(4)), Err(Postponed::Silent(NodeId(4))));
}

#[test]
fn bucket_that_is_being_restored_is_skipped() {
    let run = Expiry::new(view(Bucket { restore: RestoreId::new(1), ..bucket() }), Rules::sound());
    assert_eq!(run.start(), Ok(ExpiryAction::Finish));
}

#[test]
fn only_the_first_member_schedules_runs() {
    assert_eq!(Expiry::interval(&view(bucket()), NodeId(0)), Some(Duration::from_secs(360)));
    assert_eq!(Expiry::interval(&view(bucket()), NodeId(1)), None);
    let plain = Bucket { expire_after_s: None, ..bucket() };
    assert_eq!(Expiry::interval(&view(plain), NodeId(0)), None);
}

#[test]
fn key_expires_when_its_newest_entry_reaches_the_period() {
    let cutoff_ms = NOW_MS - PERIOD_MS;
    let run = after_barrier();
    assert!(run.has_expired(&cart(&[1, cutoff_ms])));
    for times_ms in [&[][..], &[1, cutoff_ms + 1], &[NOW_MS + YEAR_MS]] {
        assert!(!run.has_expired(&cart(times_ms)), "{times_ms:?}");
    }
}

#[test]
fn each_bucket_of_a_run_has_its_own_period() {
    let idle = cart(&[NOW_MS - PERIOD_MS]);
    let mut run = after_barrier();
    run.buckets.insert(0, Bucket { expire_after_s: NonZeroU32::new(7_200), ..bucket() });
    assert!(run.has_expired(&idle));
    let last_page = page(&run, cart(&[NOW_MS]));
    assert!(matches!(run.step(last_page), Ok(ExpiryAction::Scan(..))));
    assert_eq!(run.buckets.len(), 1, "the run has moved to the next bucket");
    assert!(!run.has_expired(&idle));
}

#[test]
fn cart_with_too_many_additions_is_removed_in_parts() {
    let mut run = after_barrier();
    let mut action = run.step(page(&run, cart(&[3, 1, 2])));
    for (live, cancelled) in [(&[3, 1, 2][..], &[1, 2][..]), (&[3], &[3])] {
        assert_eq!((action, run.removed()), (Ok(run.request(Operation::Get)), 0));
        let context = Context::new(Binding::new(ClusterId(1), &key()), VersionVector::default());
        let found = Response::Found {
            object: cart(live),
            context,
            owners: 2,
            fallbacks: 0,
            degraded: false,
            forgotten: None,
        };
        assert!(matches!(run.step(ExpiryInput::Response(found)), Ok(ExpiryAction::ReadView(_))));
        let cancel = cancelled.iter().copied().map(AddId::first_at).collect();
        let removal = run.request(Operation::Change { cancel, add: [].into(), context: None });
        assert_eq!(run.step(ExpiryInput::View(run.view.id())), Ok(removal));
        let written = Response::Written { slots: 2, nodes: 2, zones: 1 };
        action = run.step(ExpiryInput::Response(written));
    }
    assert_eq!((action, run.removed()), (Ok(ExpiryAction::Finish), 1));
}

#[test]
fn id_older_than_half_the_period_is_refused_with_the_current_time() {
    let limit_ms = NOW_MS - PERIOD_MS / 2;
    for own_ms in [NOW_MS, NOW_MS + YEAR_MS, NOW_MS - YEAR_MS] {
        let agreed = [own_ms, NOW_MS, NOW_MS, NOW_MS];
        assert_eq!(add(limit_ms, &agreed), Ok(()));
        assert_eq!(add(limit_ms - 1, &agreed), Err(Refusal::TooOld(AddId::first_at(NOW_MS))));
    }
}

#[test]
fn without_agreement_an_id_is_accepted_only_if_it_is_certainly_recent() {
    let slow_ms = NOW_MS - YEAR_MS;
    let fast_ms = NOW_MS + YEAR_MS;
    for clocks_ms in [&[NOW_MS, NOW_MS][..], &[slow_ms, NOW_MS], &[fast_ms, NOW_MS, NOW_MS]] {
        assert_eq!(add(NOW_MS, clocks_ms), Ok(()), "{clocks_ms:?}");
        assert_eq!(add(slow_ms, clocks_ms), Err(Refusal::NotReady), "{clocks_ms:?}");
    }
    // These look like the cases above in which the id and one clock are slow.
    assert_eq!(add(NOW_MS, &[fast_ms, NOW_MS]), Err(Refusal::NotReady));
    assert_eq!(add(NOW_MS, &[NOW_MS]), Err(Refusal::NotReady));
}

#[test]
fn put_is_never_stamped_by_a_slow_clock() {
    let stamped = |clocks_ms: &[u64]| Receiver::new(clocks_ms).put();
    let slow_ms = NOW_MS - YEAR_MS;
    assert_eq!(stamped(&[NOW_MS, slow_ms]), Ok(put(NOW_MS * 1_000 + 7)));
    assert_eq!(stamped(&[slow_ms, NOW_MS]), Ok(put(NOW_MS * 1_000)));
    assert_eq!(stamped(&[slow_ms]), Err(Refusal::NotReady));
}

#[test]
fn frozen_machine_admits_no_old_timestamp_after_its_first_reading() {
    let frozen_ms = NOW_MS - PERIOD_MS;
    let mut node = Receiver::new(&[frozen_ms; 5]);
    let buffered = node.response_of(4, frozen_ms);
    node.now.monotonic_ms += 1;
    for peer in [1, 1, 2, 1] {
        node.gossip(peer, NOW_MS);
        node.clock.observe(NodeId(4), buffered, node.now);
        assert_eq!(node.put(), Err(Refusal::NotReady), "after node {peer}");
        assert_eq!((node.add(frozen_ms), node.add(NOW_MS)), (Err(Refusal::NotReady), Ok(())));
    }
    node.gossip(3, NOW_MS);
    assert_eq!(node.put(), Ok(put(NOW_MS * 1_000)));
}

#[test]
fn fast_peer_delays_writes_only_from_its_jump_until_the_next_reading() {
    for known in [2, 3, 5] {
        let mut node = Receiver::new(&[NOW_MS; 5][..known]);
        let accepted = (Ok(put(NOW_MS * 1_000 + 7)), Ok(()));
        node.gossip(4, NOW_MS + PERIOD_MS / 4);
        assert_eq!((node.put(), node.add(NOW_MS)), accepted);
        node.gossip(4, NOW_MS + YEAR_MS);
        for (peer, wall_ms) in [(1, NOW_MS), (4, NOW_MS + YEAR_MS)] {
            node.gossip(peer, wall_ms);
            assert_eq!((node.put(), node.add(NOW_MS)), accepted, "{known} clocks, node {peer}");
        }
    }
}

#[test]
fn refused_key_is_skipped_but_an_overload_postpones_the_run() {
    let mut run = after_barrier();
    assert_eq!(run.step(page(&run, cart(&[1]))), Ok(run.request(Operation::Get)));
    let refused = |refusal| ExpiryInput::Response(Response::Refused(refusal));
    let overloaded = run.clone().step(refused(Refusal::Overloaded));
    assert_eq!(overloaded, Err(Postponed::Refused(Refusal::Overloaded)));
    let refusal = Refusal::TooFewZones { asked: 2, zones: 1 };
    assert_eq!(run.step(refused(refusal)), Ok(ExpiryAction::Finish));
    assert_eq!((run.removed(), run.skipped()), (0, Some((1, refusal))));
}
