//! The executor against a scripted store, in virtual time.

use alloc::vec;
use core::{
    assert_matches,
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, Waker},
};

use super::*;
use crate::{
    config::Config,
    proposer::ProposerId,
    record::{Ballot, KEPT_WRITES},
};

const LATENCY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The error of a request that had too little time, or no quorum.
#[derive(Debug, Eq, PartialEq)]
struct NoQuorum;

/// One key. Every request takes [`LATENCY`].
struct Key {
    record: Record,
    now: Duration,
    requests: u32,
    pauses: u32,
    /// What other clients do to the record before each get.
    rivals: fn(&mut Record),
    /// The time from which all requests fail.
    quorum_lost_at: Duration,
    /// Whether puts are acknowledged.
    is_writable: bool,
}

impl Key {
    fn new(rivals: fn(&mut Record)) -> Self {
        Self {
            record: Record::default(),
            now: Duration::ZERO,
            requests: 0,
            pauses: 0,
            rivals,
            quorum_lost_at: Duration::MAX,
            is_writable: true,
        }
    }

    /// Runs one update. The counters and the clock start afresh.
    fn update(&mut self, update: &Update, timeout: Duration) -> Result<u64, Failure<NoQuorum>> {
        let id = ProposerId(self.record.promised.round + 1);
        self.now = Duration::ZERO;
        self.requests = 0;
        self.pauses = 0;

        let proposer = Proposer::update(id, Config::default());
        let operation = pin!(drive(self, proposer, |_| update.clone(), timeout));
        match operation.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result.map(|written| written.version),
            Poll::Pending => unreachable!("this store never blocks"),
        }
    }

    fn request(&mut self, timeout: Duration) -> Result<(), NoQuorum> {
        self.requests += 1;
        if timeout < LATENCY || self.now >= self.quorum_lost_at {
            self.now += timeout;
            return Err(NoQuorum);
        }
        self.now += LATENCY;
        Ok(())
    }
}

impl Store for &mut Key {
    type Error = NoQuorum;

    async fn get(&mut self, timeout: Duration) -> Result<Record, NoQuorum> {
        (self.rivals)(&mut self.record);
        self.request(timeout).map(|()| self.record.clone())
    }

    async fn put(&mut self, record: Record, timeout: Duration) -> Result<(), NoQuorum> {
        self.record = self.record.clone().merge(record);
        if !self.is_writable {
            self.now += timeout;
            return Err(NoQuorum);
        }
        self.request(timeout)
    }

    fn is_transient(_: &NoQuorum) -> bool {
        true
    }

    fn may_be_timeout(_: &NoQuorum) -> bool {
        true
    }

    fn now(&self) -> Duration {
        self.now
    }

    async fn sleep(&mut self, pause: Duration) {
        self.pauses += 1;
        self.now += pause;
    }

    fn jitter(&mut self) -> f64 {
        0.5
    }
}

fn promise(record: &mut Record) {
    record.promised = Ballot { round: record.promised.round + 1, proposer: u64::MAX };
}

/// Completes the open round of a rival with a new value.
fn accept(record: &mut Record) {
    record.accepted = record.promised;
    record.is_marked = false;
    record.state.write(record.promised, Some(vec![]), KEPT_WRITES);
}

#[test]
fn updates_without_rivals_take_five_requests() {
    let mut key = Key::new(|_| {});
    for version in 1..=2 {
        assert_eq!(key.update(&Update::Delete, TIMEOUT), Ok(version));
        assert_eq!((key.requests, key.pauses), (5, 0));
    }
}

#[test]
fn a_failed_condition_marks_the_value_so_that_the_next_takes_one_get() {
    let mut key = Key::new(|_| {});
    assert_eq!(key.update(&Update::Delete, TIMEOUT), Ok(1));
    for requests in [6, 1] {
        assert_matches!(key.update(&Update::Abort, TIMEOUT), Err(Failure::Aborted(_)));
        assert_eq!(key.requests, requests);
    }
}

#[test]
fn a_rival_gets_time_to_finish_its_round_and_to_mark_its_value() {
    let mut key = Key::new(|record| {
        if record.promised == Ballot::default() {
            promise(record);
        } else if record.has_open_promise() {
            accept(record);
        } else {
            record.is_marked = true;
        }
    });
    assert_matches!(key.update(&Update::Abort, TIMEOUT), Err(Failure::Aborted(_)));
    assert_eq!((key.requests, key.pauses), (3, 2));
}

#[test]
fn an_abandoned_promise_costs_one_wait() {
    let mut key = Key::new(|_| {});
    promise(&mut key.record);
    assert_eq!(key.update(&Update::Delete, TIMEOUT), Ok(1));
    assert_eq!((key.requests, key.pauses), (6, 1));
}

#[test]
fn an_abandoned_promise_defeats_no_timeout_that_suffices_for_a_round() {
    for tenths in 50..500 {
        let mut key = Key::new(|_| {});
        promise(&mut key.record);
        let timeout = LATENCY * tenths / 10;
        assert_eq!(key.update(&Update::Delete, timeout), Ok(1), "{timeout:?}");
    }
}

#[test]
fn an_abandoned_promise_delays_a_failed_condition_by_a_bounded_time() {
    for tenths in (50..500).chain([36_000]) {
        let mut key = Key::new(|_| {});
        promise(&mut key.record);
        let timeout = LATENCY * tenths / 10;
        let result = key.update(&Update::Abort, timeout);
        assert!(matches!(result, Err(Failure::Aborted(_))), "{timeout:?}: {result:?}");
        let delay = key.now.saturating_sub(LATENCY * 6);
        assert!(delay <= (timeout / 4).min(Duration::from_secs(2)), "{timeout:?}: {delay:?}");
    }
}

#[test]
fn a_rival_that_keeps_writing_is_not_awaited_for_ever() {
    // The rival's next update is complete by every get, until another promise interrupts it.
    let mut key = Key::new(|record| {
        if record.promised == Ballot::default() {
            promise(record);
        } else if record.promised.proposer == u64::MAX {
            promise(record);
            accept(record);
        }
    });
    assert_eq!(key.update(&Update::Delete, TIMEOUT), Ok(3));
}

#[test]
fn a_rival_that_polls_without_marking_is_not_awaited_for_ever() {
    let mut key = Key::new(|record| {
        if record.promised == Ballot::default() {
            promise(record);
        } else if record.promised.proposer == u64::MAX {
            promise(record);
            record.accepted = record.promised;
        }
    });
    assert_eq!(key.update(&Update::Delete, TIMEOUT), Ok(1));
}

#[test]
fn a_lost_write_quorum_is_named_although_other_clients_keep_promising() {
    let rivals = |record: &mut Record| {
        if record.has_open_promise() {
            promise(record);
        }
    };
    let result = Key { is_writable: false, ..Key::new(rivals) }.update(&Update::Delete, TIMEOUT);
    assert_eq!(result, Err(Failure::Unavailable(Some(NoQuorum))));
}

#[test]
fn a_deadline_that_rivals_caused_is_not_blamed_on_the_store() {
    // Among these timeouts, the deadline falls into every kind of pause and request.
    for tenths in 35..500 {
        let timeout = LATENCY * tenths / 10;
        let result = Key::new(promise).update(&Update::Delete, timeout);
        assert_eq!(result, Err(Failure::Unavailable(None)), "{timeout:?}");
    }
}

#[test]
fn a_lost_quorum_is_named_although_rivals_came_first() {
    for requests in 0..40 {
        let mut key = Key { quorum_lost_at: LATENCY * requests, ..Key::new(promise) };
        let result = key.update(&Update::Delete, TIMEOUT);
        assert_eq!(result, Err(Failure::Unavailable(Some(NoQuorum))), "{:?}", key.quorum_lost_at);
    }
}

#[test]
fn a_timeout_that_is_too_short_is_not_blamed_on_rivals() {
    let result = Key::new(|_| {}).update(&Update::Delete, LATENCY * 2);
    assert_eq!(result, Err(Failure::Unavailable(Some(NoQuorum))));
}

/// The latency of a client beside the replicas.
const NEAR: Duration = Duration::from_millis(2);

/// One key that concurrent clients share, and their clock.
#[derive(Default)]
struct SharedKey {
    record: RefCell<Record>,
    now: Cell<Duration>,
    operations: Cell<u64>,
}

/// A client of a [`SharedKey`]. Each request takes effect halfway through its latency.
#[derive(Clone, Copy)]
struct Client<'a> {
    key: &'a SharedKey,
    latency: Duration,
}

impl SharedKey {
    /// Runs `operation` to its end, and `background` beside it.
    fn run<T>(&self, operation: impl Future<Output = T>, background: impl Future) -> T {
        let mut context = Context::from_waker(Waker::noop());
        let mut operation = pin!(operation);
        let mut background = pin!(background);
        loop {
            if let Poll::Ready(result) = operation.as_mut().poll(&mut context) {
                return result;
            }
            assert!(background.as_mut().poll(&mut context).is_pending());
            self.now.set(self.now.get() + NEAR / 2);
        }
    }
}

impl Client<'_> {
    async fn operate(
        self,
        start: fn(ProposerId, Config) -> Proposer,
        change: impl FnMut(&Versioned) -> Update,
    ) -> Result<Versioned, Failure<NoQuorum>> {
        self.key.operations.set(self.key.operations.get() + 1);
        let proposer = start(ProposerId(self.key.operations.get()), Config::default());
        drive(self, proposer, change, TIMEOUT).await
    }

    async fn lock(self) -> Result<Versioned, Failure<NoQuorum>> {
        let change = |old: &Versioned| match old.value {
            None => Update::Set(vec![]),
            Some(_) => Update::Abort,
        };
        self.operate(Proposer::update, change).await
    }

    async fn unlock(self, version: u64) -> Result<Versioned, Failure<NoQuorum>> {
        let change =
            |old: &Versioned| if old.version == version { Update::Delete } else { Update::Abort };
        self.operate(Proposer::update, change).await
    }

    /// Reads the lock or tries to take it, again and again.
    async fn poll_lock(mut self, every: Duration, only_reads: bool) {
        loop {
            self.sleep(every).await;
            let result = if only_reads {
                self.operate(Proposer::read, |_| Update::Abort).await
            } else {
                self.lock().await
            };
            assert_matches!(result, Ok(_) | Err(Failure::Aborted(_)));
        }
    }
}

impl Store for Client<'_> {
    type Error = NoQuorum;

    async fn get(&mut self, _: Duration) -> Result<Record, NoQuorum> {
        self.sleep(self.latency / 2).await;
        let found = self.key.record.borrow().clone();
        self.sleep(self.latency / 2).await;
        Ok(found)
    }

    async fn put(&mut self, record: Record, _: Duration) -> Result<(), NoQuorum> {
        self.sleep(self.latency / 2).await;
        self.key.record.replace_with(|stored| stored.clone().merge(record));
        self.sleep(self.latency / 2).await;
        Ok(())
    }

    fn is_transient(_: &NoQuorum) -> bool {
        true
    }

    fn may_be_timeout(_: &NoQuorum) -> bool {
        true
    }

    fn now(&self) -> Duration {
        self.key.now.get()
    }

    async fn sleep(&mut self, pause: Duration) {
        let end = self.now() + pause;
        poll_fn(|_| if self.now() < end { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    fn jitter(&mut self) -> f64 {
        0.5
    }
}

#[test]
fn a_near_client_that_polls_a_lock_lets_a_far_holder_release_it() {
    for only_reads in [false, true] {
        for every in (1..300).step_by(7).map(Duration::from_millis) {
            let key = SharedKey::default();
            let far = Client { key: &key, latency: LATENCY };
            let near = Client { key: &key, latency: NEAR };
            let held = key.run(far.lock(), core::future::pending::<()>()).expect("it is free");

            let began = far.now();
            let released = key.run(far.unlock(held.version), near.poll_lock(every, only_reads));
            let case = format_args!("every {every:?}, only reads: {only_reads}");
            assert_eq!(released, Ok(Versioned { value: None, version: 2 }), "{case}");
            assert!(far.now() - began <= LATENCY * 30, "{case}");
        }
    }
}

#[test]
fn a_near_client_that_polls_a_lock_lets_a_far_rival_learn_who_has_won() {
    // The near client begins in every phase of the far client's round.
    for start in (0..500).step_by(7).map(Duration::from_millis) {
        let key = SharedKey::default();
        let far = Client { key: &key, latency: LATENCY };
        let mut near = Client { key: &key, latency: NEAR };
        let polling = async {
            near.sleep(start).await;
            near.poll_lock(NEAR * 10, false).await;
        };

        let result = key.run(far.lock(), polling);
        let winner = key.record.borrow().state.writes[0].proposer;
        match result {
            Ok(_) => assert_eq!(winner, 1, "{start:?}"),
            Err(Failure::Aborted(_)) => assert_ne!(winner, 1, "{start:?}"),
            Err(failure) => panic!("{start:?}: {failure:?}"),
        }
    }
}

#[test]
fn a_condition_does_not_fail_on_a_value_that_may_have_forgotten_the_own_write() {
    let key = SharedKey::default();
    let far = Client { key: &key, latency: LATENCY };
    let overtake = poll_fn(|_| {
        let mut record = key.record.borrow_mut();
        if record.state.current.version == 1 {
            for _ in 0..KEPT_WRITES {
                promise(&mut record);
                accept(&mut record);
            }
            record.is_marked = true;
        }
        Poll::<()>::Pending
    });
    assert_eq!(key.run(far.lock(), overtake), Err(Failure::Unknown(None)));
}
