//! Rolling jobs: nodes restart or reap one after the other.

use std::{collections::VecDeque, time::Duration};

use crate::fault::{Build, NodeNumber};

/// Timeout of one node, after which the next one begins all the same.
const DONE_WITHIN: Duration = Duration::from_secs(15);

/// A job that nodes do one after the other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Job {
    /// It restarts, and is done when it serves.
    Restart,
    /// It restarts on this binary, and is done when it serves.
    Switch(Build),
    /// It carries through its reap rounds.
    Reap {
        /// The least age of cancelled additions that are reaped.
        older_than: Duration,
    },
}

/// A job that goes from node to node.
#[derive(Debug)]
pub struct Rolling {
    job: Job,
    left: VecDeque<NodeNumber>,
    /// The node that began last, and when.
    busy: Option<(NodeNumber, Duration)>,
}

/// The next step of a rolling job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    /// See whether this node is done.
    Check(NodeNumber),
    /// Have this node begin.
    Begin(NodeNumber),
    /// Nothing: all nodes have had their turns.
    Nothing,
}

impl Rolling {
    /// A job for these nodes, in this order.
    pub fn new(job: Job, nodes: &[NodeNumber]) -> Self {
        Self { job, left: nodes.iter().copied().collect(), busy: None }
    }

    /// The job.
    pub fn job(&self) -> Job {
        self.job
    }

    /// The next step at this time, on the cluster's clock.
    pub fn next(&mut self, now: Duration) -> Next {
        match self.busy {
            Some((node, since)) if now < since + DONE_WITHIN => Next::Check(node),
            Some(_) | None => {
                self.busy = None;
                self.left.pop_front().map_or(Next::Nothing, Next::Begin)
            }
        }
    }

    /// Notes that a node has begun.
    pub fn begun(&mut self, node: NodeNumber, now: Duration) {
        self.busy = Some((node, now));
    }

    /// Notes that a node is done.
    pub fn done(&mut self, node: NodeNumber) {
        self.busy = self.busy.filter(|(busy, _)| *busy != node);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DONE_WITHIN, Job, Next, Rolling};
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
        assert_eq!(rolling.next(now + DONE_WITHIN), Next::Begin(n3));
        assert_eq!(rolling.next(now), Next::Nothing, "it did not begin: it was down");
    }
}
