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
pub struct Rolling {
    job: Job,
    remaining: VecDeque<NodeNumber>,
    /// The node on which the job is running, and its start time.
    busy: Option<(NodeNumber, Duration)>,
}

/// The next step of a rolling job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    /// Check whether this node has finished.
    Check(NodeNumber),
    /// Start the job on this node.
    Begin(NodeNumber),
    /// No nodes remain.
    Nothing,
}

impl Rolling {
    /// Creates a job that visits `nodes` in order.
    pub fn new(job: Job, nodes: &[NodeNumber]) -> Self {
        Self { job, remaining: nodes.iter().copied().collect(), busy: None }
    }

    /// Returns the job that each node runs.
    pub fn job(&self) -> Job {
        self.job
    }

    /// Returns the next step at cluster time `now`.
    pub fn next(&mut self, now: Duration) -> Next {
        match self.busy {
            Some((node, since)) if now < since + NODE_TIMEOUT => Next::Check(node),
            Some(_) | None => {
                self.busy = None;
                self.remaining.pop_front().map_or(Next::Nothing, Next::Begin)
            }
        }
    }

    /// Records that the job has started on `node`.
    pub fn begun(&mut self, node: NodeNumber, now: Duration) {
        self.busy = Some((node, now));
    }

    /// Records that the job has finished on `node`.
    pub fn done(&mut self, node: NodeNumber) {
        self.busy = self.busy.filter(|(busy, _)| *busy != node);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Job, NODE_TIMEOUT, Next, Rolling};
    use crate::fault::NodeNumber;

    #[test]
    fn next_node_starts_after_completion_or_timeout() {
        let n1 = NodeNumber(0);
        let n2 = NodeNumber(1);
        let n3 = NodeNumber(2);
        let mut rolling = Rolling::new(Job::Restart, &[n2, n1, n3]);
        let now = Duration::ZERO;
        assert_eq!(rolling.next(now), Next::Begin(n2));
        rolling.begun(n2, now);
        assert_eq!(rolling.next(now), Next::Check(n2));
        rolling.done(n2);
        assert_eq!(rolling.next(now), Next::Begin(n1));
        rolling.begun(n1, now);
        rolling.done(n2);
        assert_eq!(rolling.next(now), Next::Check(n1));
        assert_eq!(rolling.next(now + NODE_TIMEOUT), Next::Begin(n3));
        assert_eq!(rolling.next(now), Next::Nothing, "a node that never started is skipped");
    }
}
