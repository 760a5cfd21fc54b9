//! The driver against a scripted store, in virtual time.

use alloc::vec;
use core::{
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
        assert!(matches!(key.update(&Update::Abort, TIMEOUT), Err(Failure::Aborted(_))));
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
    assert!(matches!(key.update(&Update::Abort, TIMEOUT), Err(Failure::Aborted(_))));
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
