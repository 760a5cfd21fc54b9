//! Rolling jobs: nodes restart or reap one after the other.

use std::{collections::VecDeque, time::Duration};

use crate::fault::{Build, NodeNumber};

/// The per-node timeout, after which the job moves on to the next node.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// A job that runs on one node at a time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Job {
    /// Restart the node and wait until it serves.
    Restart,
    /// Restart the node on this binary and wait until it serves.
    Switch(Build),
    /// Run garbage collection on the node.
    Reap {
        /// The minimum age of the cancelled additions to reap.
        older_than: Duration,
    },
}

/// The progress of a rolling job.
#[derive(Debug)]
pub(super) struct Rolling {
    pub(super) job: Job,
    remaining: VecDeque<NodeNumber>,
    /// The node on which the job is running, and its start time.
    busy: Option<(NodeNumber, Duration)>,
}

impl Rolling {
    /// Creates a job that visits `nodes` in order.
    pub(super) fn new(job: Job, nodes: &[NodeNumber]) -> Self {
        Self { job, remaining: nodes.iter().copied().collect(), busy: None }
    }

    /// Checks on the busy node, or else begins on the next node that can. Returns whether one has
    /// begun.
    pub(super) async fn advance(
        &mut self,
        now: impl Fn() -> Duration,
        is_done: impl AsyncFn(NodeNumber) -> bool,
        begin: impl AsyncFn(NodeNumber) -> anyhow::Result<bool>,
    ) -> anyhow::Result<bool> {
        if let Some((node, since)) = self.busy
            && now() < since + NODE_TIMEOUT
        {
            if is_done(node).await {
                self.busy = None;
            }
            return Ok(false);
        }
        while let Some(node) = self.remaining.pop_front() {
            if begin(node).await? {
                self.busy = Some((node, now()));
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn next_node_that_can_begin_starts_after_completion_or_timeout() {
        let mut rolling = Rolling::new(Job::Restart, &[1, 9, 0, 2, 9].map(NodeNumber));
        let mut begun = async |now, is_done| {
            let begin = async |node: NodeNumber| Ok(node.0 != 9);
            let has_begun = rolling.advance(|| now, async |_| is_done, begin).await;
            has_begun.expect("no error").then(|| rolling.busy.expect("a node is busy").0.0)
        };
        assert_eq!(begun(Duration::ZERO, false).await, Some(1));
        assert_eq!(begun(Duration::ZERO, true).await, None);
        assert_eq!(begun(Duration::ZERO, false).await, Some(0));
        assert_eq!(begun(Duration::ZERO, false).await, None);
        assert_eq!(begun(NODE_TIMEOUT, false).await, Some(2));
        assert_eq!(begun(2 * NODE_TIMEOUT, false).await, None);
    }
}
