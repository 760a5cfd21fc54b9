//! The plan of a campaign: its clients, their work, and the schedule of faults.

use std::time::Duration;

use crate::{
    driver::{PlannedOperation, Sla},
    fault::Nemesis,
    schedule::Schedule,
    workload::{Mix, Workload},
};

/// The majority of a key's owners. Strict writes need it, and sloppy ones need as many by default.
pub const fn majority(n: u8) -> u8 {
    n / 2 + 1
}

/// Everything that is decided before a campaign starts.
#[derive(Clone, Debug)]
pub struct CampaignPlan {
    /// The seed from which everything random follows.
    pub seed: u64,
    /// The workload of the clients.
    pub workload: Workload,
    /// The number of clients.
    pub concurrency: u64,
    /// The number of operations that all clients together begin in a second.
    pub rate: f64,
    /// The latency that the cluster must meet. With an SLA the clients run open loop.
    pub sla: Option<Sla>,
    /// How long clients work.
    pub time_limit: Duration,
    /// How often each operation is chosen.
    pub mix: Mix,
    /// The number of clients that ask their own node and no other.
    pub pinned_clients: u64,
    /// The number of carts, items or registers in use at a time.
    pub carts: usize,
    /// The number of additions to a cart or item, or of operations on a register, after which it is
    /// retired.
    pub cart_size: u64,
    /// The operations of the clients, if they are given and not drawn.
    pub operations: Option<Vec<PlannedOperation>>,
    /// The number of owners of a key.
    pub n: u8,
    /// The quorum of sloppy reads; `None` is the bucket's.
    pub r: Option<u8>,
    /// The quorum of sloppy writes; `None` is the bucket's.
    pub w: Option<u8>,
    /// Timeout of one operation.
    pub timeout: Duration,
    /// Timeout for the cluster to become quiet.
    pub quiet_within: Duration,
    /// The nemeses that were asked for. Without a fault of each the campaign proves nothing.
    pub nemeses: Vec<&'static Nemesis>,
    /// The minimum number of acknowledged additions, or writes to registers, that prove something.
    pub min_additions: u64,
    /// The acknowledged additions with which the campaign's clock keeps step; 0 for none.
    pub awaited_additions: u64,
    /// The faults.
    pub schedule: Schedule,
}

impl CampaignPlan {
    /// How many owners of a key may be missing while both a sloppy and a strict write still have
    /// their quorum. `None` if writes are not judged by that: a register's put is not repeated when
    /// its outcome is unknown (rule F1), and a client that waits for less than a second gives up
    /// before a cluster under load has answered.
    pub fn may_miss(&self) -> Option<usize> {
        let is_judged = self.workload == Workload::Cart && self.timeout >= Duration::from_secs(1);
        let majority = majority(self.n);
        let quorum = self.w.unwrap_or(majority).max(majority);
        let owners = self.schedule.nodes.min(self.n.into());
        // With fewer owners no strict write has its quorum.
        let spare = owners.checked_sub(quorum.into())?;
        is_judged.then_some(spare)
    }
}
