//! Cases of rule E1 that the simulator does not reach, or in which it demands no outcome.

use alloc::{format, vec, vec::Vec};
use core::num::NonZeroU32;

use super::*;
use crate::{
    bucket::{BucketName, RestoreId},
    id::{ClusterId, Incarnation, PutId, Zone},
    key::Partitions,
    layout::{Layout, Member},
    membership::{ClusterClock, LocalTime, MemberMessage},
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

/// Admits a write at a node that has just started, and has read the other clocks in `clocks_ms`.
/// Its own is the first.
fn admitted(operation: Operation, clocks_ms: &[u64]) -> Result<Operation, Refusal> {
    let local = |node: usize| LocalTime { wall_ms: clocks_ms[node], monotonic_ms: 0 };
    let me = NodeId(0);
    let mut clock = ClusterClock::new(me, Incarnation(0));
    clock.set_view(&view(bucket()), local(0));
    for (at, peer) in (1..clocks_ms.len()).map(|at| (at, NodeId(at as u64))) {
        let stamp = |from: &ClusterClock, to, now| {
            from.stamp(to, MemberMessage::AskClock, now).stamp.expect("it is stamped")
        };
        let mut theirs = ClusterClock::new(peer, Incarnation(1));
        theirs.observe(me, stamp(&clock, peer, local(0)), local(at));
        clock.observe(peer, stamp(&theirs, me, local(at)), local(0));
    }
    let mut request = Request { key: key(), operation, quorum: None, strict: false, timeout_ms: 1 };
    admit(&mut request, &bucket(), &clock, local(0), Rules::sound()).map(|()| request.operation)
}

fn add(time_ms: u64, clocks_ms: &[u64]) -> Result<(), Refusal> {
    let add = [Addition::new(AddId::first_at(time_ms), "s", 1)].into();
    admitted(Operation::Change { cancel: [].into(), add, context: None }, clocks_ms).map(drop)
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
    let put =
        |time_us| Operation::Put { context: None, put_id: PutId(1), time_us, value: [].into() };
    let stamped = |clocks_ms: &[u64]| admitted(put(clocks_ms[0] * 1_000 + 7), clocks_ms);
    let slow_ms = NOW_MS - YEAR_MS;
    assert_eq!(stamped(&[NOW_MS, slow_ms]), Ok(put(NOW_MS * 1_000 + 7)));
    assert_eq!(stamped(&[slow_ms, NOW_MS]), Ok(put(NOW_MS * 1_000)));
    assert_eq!(stamped(&[slow_ms]), Err(Refusal::NotReady));
}
