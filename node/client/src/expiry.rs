//! Expiry: drives a run of the core's [`Expiry`] over RPC (rule E1).

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_protocol::{
    client::retry::Ambiguity,
    expiry::{Expiry, ExpiryAction, ExpiryInput, ExpiryTask, Postponed},
    id::NodeId,
    request::{Refusal, Request, Response},
};
use cartwheel_rpc::copies::CopyError;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};

use crate::{
    admin::ONE_NODE_TIMEOUT,
    client::Client,
    connection::{Connection, ConnectionError},
    error::Error,
    service::Directory,
    values::{Options, Target},
};

/// The lag from which a clock is reported as slow.
const MAX_LAG: Duration = Duration::from_secs(60);

/// The progress or the outcome of [`Client::expire`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Expired {
    /// The number of keys that the run removed.
    pub removed: u64,
    /// How many partitions the run has scanned, and their total over all buckets.
    pub scanned: (usize, usize),
    /// The name and the lag of a member whose clock is more than a minute behind the others. A run
    /// judges age by the slowest clock, so keys expire late by that lag.
    pub slow_clock: Option<(String, Duration)>,
    /// The number of keys that the run could not read or remove, and the last reason, if any.
    pub skipped: Option<(u64, String)>,
    /// Why the run ended early, or `None` if it visited every key.
    pub postponed: Option<String>,
}

impl Client {
    /// Removes the expired keys of all buckets that have a period, as the cluster does by itself on
    /// a schedule. With TLS this requires an admin certificate.
    ///
    /// The run needs every member, and waits up to `barrier_timeout` for a [`Client::barrier`],
    /// unless a full disk blocks that. It is safe to cancel or repeat.
    ///
    /// `observe` is called with the progress after each step, and can postpone the run by breaking
    /// with a reason.
    pub async fn expire(
        &self,
        barrier_timeout: Duration,
        observe: impl FnMut(&Expired) -> ControlFlow<String>,
    ) -> Expired {
        let directory = match self.refresh().await {
            Ok(directory) => directory,
            Err(why) => return Expired { postponed: Some(why.to_string()), ..Expired::default() },
        };
        let mut run = Expiry::new(Arc::new(directory.view.clone()));
        let executor = Executor { client: self, directory: &directory, barrier_timeout };
        let mut expired = Expired::default();
        let ended = executor.execute(&mut run, &mut expired, observe).await;
        Expired { postponed: ended.err().map(|why| why.to_string()), ..expired }
    }
}

/// Why a run ended early.
type Reason = Box<dyn std::error::Error + Send + Sync>;

struct Executor<'a> {
    client: &'a Client,
    directory: &'a Directory,
    barrier_timeout: Duration,
}

impl Executor<'_> {
    /// Performs the run's tasks concurrently, and keeps `expired` up to date. An error cancels all.
    async fn execute(
        &self,
        run: &mut Expiry,
        expired: &mut Expired,
        mut observe: impl FnMut(&Expired) -> ControlFlow<String>,
    ) -> Result<(), Reason> {
        let perform = async |task: ExpiryTask| (self.perform(&task.action).await, task);
        let first = run.start().map_err(|why| self.describe(why))?;
        let mut running: FuturesUnordered<_> = first.into_iter().map(&perform).collect();
        while let Some((input, task)) = running.next().await {
            let input = input?;
            if let ExpiryInput::Clocks(clocks_ms) = &input {
                let own_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
                let slow = slow_clock(clocks_ms, own_ms);
                expired.slow_clock = slow.map(|(node, lag)| (self.name(node), lag));
            }
            let tasks = run.step(task, input).map_err(|why| self.describe(why))?;
            expired.removed = run.removed();
            expired.scanned = run.progress();
            expired.skipped = run.skipped().map(|(count, why)| (count, why.to_string()));
            if let ControlFlow::Break(why) = observe(expired) {
                return Err(why.into());
            }
            running.extend(tasks.into_iter().map(&perform));
        }
        Ok(())
    }

    async fn perform(&self, action: &ExpiryAction) -> Result<ExpiryInput, Reason> {
        Ok(match action {
            ExpiryAction::ReadClocks(nodes) => {
                let clocks = join_all(nodes.iter().map(|node| self.clock(*node))).await;
                ExpiryInput::Clocks(clocks.into_iter().flatten().collect())
            }
            ExpiryAction::PassBarrier => {
                let give_up = |owner: &str| ControlFlow::Break(Reason::from(full_disk(owner)));
                self.client.barrier_until(self.barrier_timeout, |_| {}, give_up).await?;
                ExpiryInput::BarrierPassed
            }
            ExpiryAction::Scan(node, query) => {
                let scan = async |at: &Connection| at.copies(query.clone(), ONE_NODE_TIMEOUT).await;
                match self.ask(*node, scan).await? {
                    Ok(page) => ExpiryInput::Page(page),
                    Err(CopyError::Busy) => {
                        ExpiryInput::Response(Response::Refused(Refusal::Overloaded))
                    }
                    Err(why) => return Err(why.into()),
                }
            }
            ExpiryAction::Read(read) => self.send(read, Target::Owners).await?,
            ExpiryAction::ReadView(node) => {
                // The status of a barrier is the smallest response that has the view's id.
                let poll = async |at: &Connection| at.barrier(None, ONE_NODE_TIMEOUT).await;
                let newest = self.ask(*node, poll).await?.iter().map(|shard| shard.view).max();
                ExpiryInput::View(newest.ok_or_else(|| self.describe(Postponed::Silent(*node)))?)
            }
            ExpiryAction::Remove(node, removal) => self.send(removal, Target::Only(*node)).await?,
            ExpiryAction::Pause(duration) => {
                tokio::time::sleep(*duration).await;
                ExpiryInput::Resumed
            }
        })
    }

    async fn send(&self, request: &Request, target: Target) -> Result<ExpiryInput, Error> {
        let timeout = Duration::from_millis(request.timeout_ms.into());
        let options = Options::default().with_timeout(timeout).at(target);
        Ok(ExpiryInput::Response(match self.client.execute(request.clone(), &options).await {
            Ok(response) => response,
            Err(Error::Refused(refusal)) => Response::Refused(refusal),
            Err(
                Error::Unavailable { have, need }
                | Error::Unknown(Ambiguity::Unavailable { have, need }),
            ) => Response::Refused(Refusal::Unavailable { have, need }),
            Err(why) => return Err(why),
        }))
    }

    /// Returns a member's wall clock in milliseconds, if it responds.
    async fn clock(&self, node: NodeId) -> Option<(NodeId, u64)> {
        let clocks = self.ask(node, async |at: &Connection| at.clock(ONE_NODE_TIMEOUT).await).await;
        Some((node, clocks.ok()?.wall.as_millis() as u64))
    }

    /// Makes a call at a member. Another node that answers at its address does not count (I1).
    async fn ask<T>(
        &self,
        node: NodeId,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, String> {
        let silent = || self.describe(Postponed::Silent(node));
        let address = &self.directory.member(node).ok_or_else(silent)?.address;
        self.client.call_at(address, Some(node), ONE_NODE_TIMEOUT, call).await.map_err(|_| silent())
    }

    fn describe(&self, why: Postponed) -> String {
        match why {
            Postponed::Silent(node) => format!("{} is unreachable", self.name(node)),
            Postponed::LayoutChanged | Postponed::Refused(_) => why.to_string(),
        }
    }

    fn name(&self, node: NodeId) -> String {
        self.directory.member(node).map_or_else(|| node.to_string(), |of| of.name.to_string())
    }
}

/// Returns the slowest member and its lag behind the upper median of all clocks, if that exceeds
/// [`MAX_LAG`]. The caller's own clock counts too, because two members alone cannot tell a slow
/// clock from a fast one.
fn slow_clock(clocks_ms: &BTreeMap<NodeId, u64>, own_ms: u64) -> Option<(NodeId, Duration)> {
    let (slowest, slowest_ms) = clocks_ms.iter().min_by_key(|(_, clock_ms)| **clock_ms)?;
    let mut all_ms: Vec<u64> = clocks_ms.values().copied().chain([own_ms]).collect();
    all_ms.sort_unstable();
    let lag = Duration::from_millis(all_ms[all_ms.len() / 2] - slowest_ms);
    (lag > MAX_LAG).then_some((*slowest, lag))
}

/// Describes how an owner's full disk holds a run back, and the way out.
fn full_disk(owner: &str) -> String {
    format!(
        "the disk of {owner} is too full for the writes that it lacks; add space, or expire \
         without that node, as \"A disk is full\" in docs/how-to/recovery.md shows"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_clock_is_named_but_a_fast_one_blames_no_other() {
        const NOW_MS: u64 = 1_800_000_000_000;
        let slow = |offsets_s: &[i64]| {
            let clocks_ms = offsets_s.iter().map(|of| NOW_MS.saturating_add_signed(of * 1_000));
            let clocks_ms = (0..).map(NodeId).zip(clocks_ms).collect();
            slow_clock(&clocks_ms, NOW_MS).map(|(node, lag)| (node.0, lag.as_secs()))
        };
        assert_eq!(slow(&[0, 0, -61]), Some((2, 61)));
        assert_eq!(slow(&[0, -900, -901]), Some((2, 901)));
        assert_eq!(slow(&[0, -900]), Some((1, 900)));
        for offsets_s in [&[0, 0, -60][..], &[0, 900], &[0, 0, 900], &[900]] {
            assert_eq!(slow(offsets_s), None, "{offsets_s:?}");
        }
    }
}
