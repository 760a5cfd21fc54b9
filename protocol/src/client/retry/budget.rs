//! The retry budget: keeps a client's hedges and retries from multiplying an overload (O3).
//!
//! All operations of a client share one token bucket. As in Finagle, it refills with time and with
//! traffic: ten tokens per second, and one for every ten successes. A hedge or retry takes a token,
//! and returns it if it succeeds or is never sent.
//!
//! Failover needs no token, so an empty budget never ties a client to a dead node. An attempt is a
//! failover if it goes to a node that the operation has not reached yet, and either no earlier
//! attempt has found a *busy* (silent or overloaded) node, or the new node has just served such an
//! operation and no busy one has. In an overload all nodes serve some operations, and in a stall
//! none does. The first stalled disk that an operation meets counts as a dead node, and further
//! ones count as busy, so that a stall of all disks at most doubles the requests.
//!
//! Strict operations may take only half of the tokens. They fail in a partition, however often they
//! are retried, and must not keep a sloppy write from reaching a node that can serve it.
//!
//! *Early* hedges have a bucket of their own, which starts empty and refills only with successes.
//! They therefore stay below half a percent of the requests, whatever the spread of the latencies.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::time::Duration;

use super::Reply;
use crate::request::{Refusal, Request, Response};

/// The capacity of the token bucket.
pub const MAX_TOKENS: u32 = 32;
/// The time in which the bucket gains one token.
const TOKEN: Duration = Duration::from_millis(100);
/// The number of successes that earn one token.
const SUCCESSES_PER_TOKEN: u32 = 10;
/// The number of successes that earn one early hedge.
pub(super) const SUCCESSES_PER_EARLY_HEDGE: u32 = 200;
/// The maximum number of operations that back off after a refusal for overload. A few callers thus
/// outlast a shortage, whereas a burst is refused at once.
pub(super) const MAX_BACKING_OFF: usize = 64;

/// A client's budget for hedges and retries. `N` identifies a node.
#[derive(Debug)]
pub struct RetryBudget<N> {
    /// The time at which the bucket will be full again.
    full_at: Duration,
    /// The successes that have not been spent on early hedges, for up to [`MAX_TOKENS`] of them.
    early_credit: u32,
    /// The number of attempts that were admitted while another of their operation was in flight.
    hedges: u64,
    /// The time of each node's latest successful read.
    last_reads: BTreeMap<N, Duration>,
    /// The same for writes, because a node with a hung disk still serves reads.
    last_writes: BTreeMap<N, Duration>,
    /// The latest time at which each node was found to be out of service.
    last_outages: BTreeMap<N, Duration>,
    /// Each clone of this is a permit that an operation holds.
    permits: BackoffPermit,
}

/// An operation's place among the [`MAX_BACKING_OFF`], which is free again once this is dropped.
#[derive(Clone, Debug, Default)]
pub(super) struct BackoffPermit(Arc<()>);

/// The attempts of one operation that may have reached a node.
#[derive(Debug)]
pub(super) struct AttemptLog<N> {
    is_read: bool,
    is_strict: bool,
    attempts: Vec<LoggedAttempt<N>>,
}

#[derive(Debug)]
struct LoggedAttempt<N> {
    node: N,
    has_token: bool,
    /// `None` while the attempt is in flight.
    end: Option<AttemptEnd>,
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum AttemptEnd {
    /// The node reached a quorum.
    Served,
    /// The node refused the request for overload.
    Overloaded,
    /// The node refused it because its disk has stalled.
    Stalled,
    /// The request did not leave the client.
    NotSent,
    /// The node gave another response, or none.
    Other,
}

impl<N> Default for RetryBudget<N> {
    fn default() -> Self {
        Self {
            full_at: Duration::ZERO,
            early_credit: 0,
            hedges: 0,
            last_reads: BTreeMap::new(),
            last_writes: BTreeMap::new(),
            last_outages: BTreeMap::new(),
            permits: BackoffPermit::default(),
        }
    }
}

impl<N: Clone + Ord> RetryBudget<N> {
    /// Returns how many requests have been hedged, early or not.
    pub fn hedges(&self) -> u64 {
        self.hedges
    }

    /// Returns whether an operation may make an attempt at `node` now, and if so logs it. A node
    /// counts as serving if it has had a success within the operation's `hedge_delay`.
    pub(super) fn admit(
        &mut self,
        log: &mut AttemptLog<N>,
        node: &N,
        hedge_delay: Duration,
        now: Duration,
    ) -> bool {
        let has_token = !self.is_failover(log, node, now.saturating_sub(hedge_delay));
        if has_token {
            let full_at = self.full_at.max(now) + TOKEN;
            let max_tokens = if log.is_strict { MAX_TOKENS / 2 } else { MAX_TOKENS };
            if full_at > now + TOKEN * max_tokens {
                return false;
            }
            self.full_at = full_at;
        }
        self.log_attempt(log, node, has_token);
        true
    }

    /// Returns whether an operation may make an early hedge at `node`, and if so logs it.
    pub(super) fn admit_early(&mut self, log: &mut AttemptLog<N>, node: &N) -> bool {
        let Some(left) = self.early_credit.checked_sub(SUCCESSES_PER_EARLY_HEDGE) else {
            return false;
        };
        self.early_credit = left;
        self.log_attempt(log, node, false);
        true
    }

    /// Records the end of an operation's latest attempt in flight at `node`.
    ///
    /// # Panics
    /// Panics if no such attempt was admitted.
    pub(super) fn record(
        &mut self,
        log: &mut AttemptLog<N>,
        node: N,
        end: AttemptEnd,
        now: Duration,
    ) {
        let at = log.attempts.iter().rposition(|it| it.node == node && it.end.is_none());
        let at = at.expect("a client makes only the attempts that were admitted");
        let has_met_stall = log.attempts.iter().any(|it| it.end == Some(AttemptEnd::Stalled));
        let is_second_stall = end == AttemptEnd::Stalled && has_met_stall;
        log.attempts[at].end = Some(if is_second_stall { AttemptEnd::Overloaded } else { end });
        let token = if log.attempts[at].has_token { TOKEN } else { Duration::ZERO };
        match end {
            AttemptEnd::Served => {
                self.full_at = self.full_at.saturating_sub(token + TOKEN / SUCCESSES_PER_TOKEN);
                self.early_credit =
                    (self.early_credit + 1).min(MAX_TOKENS * SUCCESSES_PER_EARLY_HEDGE);
                let last = if log.is_read { &mut self.last_reads } else { &mut self.last_writes };
                last.insert(node, now);
            }
            AttemptEnd::NotSent => {
                self.full_at = self.full_at.saturating_sub(token);
                log.attempts.remove(at);
            }
            AttemptEnd::Overloaded | AttemptEnd::Stalled | AttemptEnd::Other => {}
        }
    }

    /// Records that a node is out of service. Operations that it has refused for overload thus need
    /// no token each to find that out.
    pub(super) fn record_outage(&mut self, node: N, now: Duration) {
        self.last_outages.insert(node, now);
    }

    /// Returns whether a node has been found to be out of service at the time `since` or later.
    pub(super) fn has_had_outage(&self, node: &N, since: Duration) -> bool {
        self.last_outages.get(node).is_some_and(|at| *at >= since)
    }

    /// Returns a permit to back off after a refusal for overload, unless all are taken.
    pub(super) fn try_back_off(&self) -> Option<BackoffPermit> {
        (Arc::strong_count(&self.permits.0) <= MAX_BACKING_OFF).then(|| self.permits.clone())
    }

    fn log_attempt(&mut self, log: &mut AttemptLog<N>, node: &N, has_token: bool) {
        self.hedges += u64::from(log.attempts.iter().any(|earlier| earlier.end.is_none()));
        log.attempts.push(LoggedAttempt { node: node.clone(), has_token, end: None });
    }

    fn is_failover(&self, log: &AttemptLog<N>, to: &N, since: Duration) -> bool {
        let last = if log.is_read { &self.last_reads } else { &self.last_writes };
        let is_serving = |node: &N| last.get(node).is_some_and(|at| *at > since);
        log.attempts.iter().all(|earlier| {
            let is_busy = matches!(earlier.end, None | Some(AttemptEnd::Overloaded));
            earlier.node != *to && (!is_busy || (is_serving(to) && !is_serving(&earlier.node)))
        })
    }
}

impl<N> AttemptLog<N> {
    /// Starts the log of an operation.
    pub(super) fn new(request: &Request) -> Self {
        Self {
            is_read: request.operation.is_read(),
            is_strict: request.strict,
            attempts: Vec::new(),
        }
    }

    /// Returns whether a node has refused the operation for overload.
    pub(super) fn has_met_overload(&self) -> bool {
        self.attempts
            .iter()
            .any(|it| matches!(it.end, Some(AttemptEnd::Overloaded | AttemptEnd::Stalled)))
    }
}

impl AttemptEnd {
    pub(super) fn of(reply: &Reply) -> Self {
        match reply.refusal() {
            Some(Refusal::Overloaded) => return Self::Overloaded,
            Some(Refusal::DiskStalled) => return Self::Stalled,
            _ => {}
        }
        match reply {
            Reply::Answered(Response::Found { .. } | Response::Written { .. }) => Self::Served,
            Reply::NotSent(_) => Self::NotSent,
            Reply::Answered(_) | Reply::Rejected(_) | Reply::Silent(_) => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(100);
    const NOW: Duration = Duration::from_secs(60);

    /// Starts a write at `node`.
    fn write(budget: &mut RetryBudget<u8>, node: u8) -> AttemptLog<u8> {
        let mut log = AttemptLog { is_read: false, is_strict: false, attempts: Vec::new() };
        assert!(budget.admit(&mut log, &node, DELAY, NOW), "a first attempt is free");
        log
    }

    fn serve(budget: &mut RetryBudget<u8>, node: u8, is_read: bool) {
        let mut log = AttemptLog { is_read, ..write(budget, node) };
        budget.record(&mut log, node, AttemptEnd::Served, NOW);
    }

    /// Returns how many of 100 writes that wait at node 1 are hedged at node 2.
    fn hedges(budget: &mut RetryBudget<u8>, now: Duration) -> u32 {
        let hedge = |_| {
            let mut log = write(budget, 1);
            u32::from(budget.admit(&mut log, &2, DELAY, now))
        };
        (0..100).map(hedge).sum()
    }

    #[test]
    fn strict_operations_leave_tokens_for_sloppy_ones() {
        let mut budget = RetryBudget::default();
        let hedge = |_: &u32| {
            let mut log = AttemptLog { is_strict: true, ..write(&mut budget, 1) };
            budget.admit(&mut log, &2, DELAY, NOW)
        };
        assert_eq!((0..100).filter(hedge).count() as u32, MAX_TOKENS / 2);
        assert_eq!(hedges(&mut budget, NOW), MAX_TOKENS / 2);
    }

    fn empty() -> RetryBudget<u8> {
        let mut budget = RetryBudget::default();
        assert_eq!(hedges(&mut budget, NOW), MAX_TOKENS);
        budget
    }

    #[test]
    fn bucket_refills_with_successes_and_time_up_to_its_capacity() {
        let mut budget = empty();
        (0..50).for_each(|_| serve(&mut budget, 1, false));
        assert_eq!(hedges(&mut budget, NOW), 5);
        assert_eq!(hedges(&mut budget, NOW + Duration::from_secs(1)), 10);
        assert_eq!(hedges(&mut budget, NOW * 2), MAX_TOKENS);
    }

    #[test]
    fn hedge_is_free_only_from_a_silent_node_to_a_serving_one() {
        let mut budget = empty();
        serve(&mut budget, 2, false);
        serve(&mut budget, 1, true);
        assert_eq!(hedges(&mut budget, NOW), 100, "node 1 serves no writes");
        serve(&mut budget, 1, false);
        assert_eq!(hedges(&mut budget, NOW), 0, "node 1 is only slow");
    }

    #[test]
    fn failover_needs_no_token_but_a_retry_does() {
        for (end, next, is_free) in [
            (AttemptEnd::NotSent, 1, true),
            (AttemptEnd::NotSent, 2, true),
            (AttemptEnd::Other, 1, false),
            (AttemptEnd::Other, 2, true),
            (AttemptEnd::Overloaded, 2, false),
        ] {
            let mut budget = empty();
            let mut log = write(&mut budget, 1);
            budget.record(&mut log, 1, end, NOW);
            assert_eq!(budget.admit(&mut log, &next, DELAY, NOW), is_free, "{end:?}, then {next}");
        }
    }

    #[test]
    fn only_a_wasted_attempt_keeps_its_token() {
        for (end, spent) in
            [(AttemptEnd::Served, 0), (AttemptEnd::NotSent, 0), (AttemptEnd::Overloaded, 1)]
        {
            let mut budget = RetryBudget::default();
            let mut log = write(&mut budget, 1);
            assert!(budget.admit(&mut log, &3, DELAY, NOW));
            budget.record(&mut log, 3, end, NOW);
            assert_eq!(hedges(&mut budget, NOW), MAX_TOKENS - spent, "{end:?}");
        }
    }
}
