//! Failover between the nodes' HTTP ports, as an application does it that knows no layout.
//!
//! Nodes are tried in turn. A request that is safe to repeat is *hedged*: when a node is slow, the
//! next one gets the same request, and the first response wins. Any other request fails over only
//! if it definitely had no effect.

use std::{collections::VecDeque, time::Duration};

use cartwheel_campaign::{cluster_api::CallError, fault::NodeNumber};
use cartwheel_checker::writable::ErrorKind;
use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};

/// What a request does to the store.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    /// It is a read, so every failure is definite.
    None,
    /// It counts once, however often it is sent.
    Idempotent,
    /// It must not be repeated after an unknown outcome.
    AtMostOnce,
}

/// A failed attempt.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Failed {
    pub(super) error: CallError,
    /// Whether every node would refuse the request in the same way.
    pub(super) is_final: bool,
}

/// The route and the timers of one operation.
#[derive(Debug)]
pub(super) struct Failover {
    /// The nodes, in the order in which they are tried.
    pub(super) nodes: VecDeque<NodeNumber>,
    /// The time after which no attempt starts.
    pub(super) deadline: Instant,
    /// The wait for a response before a hedge, and the pause before a node is tried again.
    pub(super) hedge_delay: Duration,
}

impl Failover {
    /// Runs attempts until one succeeds or none is left. `attempt` gets a node and the time that is
    /// left, and must end soon after that time. The node that succeeds is tried first from then on.
    ///
    /// # Errors
    /// The outcome is unknown if that of any attempt is, even if later ones were refused.
    pub(super) async fn run<T, F: Future<Output = Result<T, Failed>>>(
        &mut self,
        effect: Effect,
        attempt: impl Fn(NodeNumber, Duration) -> F,
    ) -> Result<T, CallError> {
        let mut waiting = self.nodes.clone();
        let mut running = FuturesUnordered::new();
        let mut failure: Option<Failed> = None;
        let mut started = 0;
        let mut next_at = Instant::now();
        let mut may_retry = true;

        loop {
            let now = Instant::now();
            // A retry without the time to succeed could only turn a refusal into a timeout.
            let needed = if started == 0 { Duration::ZERO } else { self.hedge_delay };
            let may_start = may_retry
                && !waiting.is_empty()
                && now.max(next_at) + needed < self.deadline
                && (running.is_empty() || effect != Effect::AtMostOnce);
            if may_start
                && now >= next_at
                && let Some(node) = waiting.pop_front()
            {
                running.push(attempt(node, self.deadline - now).map(move |ended| (node, ended)));
                started += 1;
                next_at = now + self.hedge_delay;
                continue;
            }

            let (node, ended) = tokio::select! {
                biased;
                Some(ended) = running.next() => ended,
                () = sleep_until(next_at), if may_start => continue,
                else => break,
            };
            let mut failed = match ended {
                Ok(response) => {
                    self.nodes.retain(|other| *other != node);
                    self.nodes.push_front(node);
                    return Ok(response);
                }
                Err(failed) => failed,
            };

            failed.error.definite |= effect == Effect::None;
            may_retry &= !failed.is_final;
            may_retry &= failed.error.definite || effect != Effect::AtMostOnce;
            if !failed.is_overload() {
                waiting.push_back(node);
            }
            // Until every node has been tried, a failure starts the next attempt without delay.
            if started < self.nodes.len() {
                next_at = Instant::now();
            }
            failure = failure.into_iter().chain([failed]).max_by_key(Failed::precedence);
        }

        let untried = || CallError::new(true, "no node could be tried in time");
        Err(failure.map_or_else(untried, |failed| failed.error))
    }
}

impl Failed {
    fn is_overload(&self) -> bool {
        self.error.kind == Some(ErrorKind::Overloaded)
    }

    /// Returns a key that is greatest for the failure that an operation reports.
    fn precedence(&self) -> (bool, bool, bool) {
        (!self.error.definite, self.is_final, self.is_overload())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// The scripted end of an attempt.
    #[derive(Clone, Copy)]
    enum End {
        Ok,
        Hangs,
        Unknown,
        Unavailable,
        Overloaded,
        Invalid,
    }

    /// Plays one end per attempt at three nodes. Returns whether the operation failed definitely,
    /// and the nodes that were tried.
    async fn play(effect: Effect, ends: &[End]) -> (Result<(), bool>, Vec<usize>) {
        let mut failover = Failover {
            nodes: (0..3).map(NodeNumber).collect(),
            deadline: Instant::now() + Duration::from_secs(600),
            hedge_delay: Duration::from_millis(1),
        };
        let tried = RefCell::new(Vec::new());
        let attempt = |node: NodeNumber, _| {
            let end = ends[tried.borrow().len()];
            tried.borrow_mut().push(node.0);
            async move {
                let (definite, kind, is_final) = match end {
                    End::Ok => return Ok(()),
                    End::Hangs => return std::future::pending().await,
                    End::Unknown => (false, None, false),
                    End::Unavailable => (true, None, false),
                    End::Overloaded => (true, Some(ErrorKind::Overloaded), false),
                    End::Invalid => (true, None, true),
                };
                Err(Failed { error: CallError { kind, ..CallError::new(definite, "") }, is_final })
            }
        };
        let result = failover.run(effect, attempt).await;
        (result.map_err(|error| error.definite), tried.take())
    }

    #[tokio::test]
    async fn a_refusal_after_an_unknown_outcome_stays_unknown() {
        let ends = [End::Unknown, End::Unavailable, End::Invalid];
        assert_eq!(play(Effect::Idempotent, &ends).await, (Err(false), vec![0, 1, 2]));
        assert_eq!(play(Effect::Idempotent, &ends[1..]).await, (Err(true), vec![0, 1]));
        assert_eq!(play(Effect::None, &ends).await, (Err(true), vec![0, 1, 2]));
    }

    #[tokio::test]
    async fn a_conditional_write_fails_over_only_without_an_effect() {
        let ends = [End::Unavailable, End::Unknown];
        assert_eq!(play(Effect::AtMostOnce, &ends).await, (Err(false), vec![0, 1]));
    }

    #[tokio::test]
    async fn a_silent_node_is_hedged_and_an_unavailable_one_is_retried() {
        let ends = [End::Hangs, End::Unavailable, End::Unavailable, End::Ok];
        assert_eq!(play(Effect::Idempotent, &ends).await, (Ok(()), vec![0, 1, 2, 1]));
    }

    #[tokio::test]
    async fn an_overloaded_node_is_not_retried() {
        let ends = [End::Overloaded; 3];
        assert_eq!(play(Effect::Idempotent, &ends).await, (Err(true), vec![0, 1, 2]));
    }
}
