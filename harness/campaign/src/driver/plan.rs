//! The plan of a campaign: its clients, their work, and the schedule of faults.

use std::time::Duration;

use crate::{
    driver::{PlannedOperation, Sla},
    fault::Nemesis,
    schedule::Schedule,
    workload::{Mix, Workload},
};

/// Returns a majority of `n` replicas: the strict write quorum, and the default sloppy one.
pub const fn majority(n: u8) -> u8 {
    n / 2 + 1
}

/// Everything that is decided before a campaign starts.
#[derive(Clone, Debug)]
pub struct CampaignPlan {
    /// The seed for all random choices.
    pub seed: u64,
    /// The workload of the clients.
    pub workload: Workload,
    /// The number of clients.
    pub concurrency: u64,
    /// The total request rate of all clients, per second.
    pub rate: f64,
    /// The latency that the cluster must meet. With an SLA the clients run open loop.
    pub sla: Option<Sla>,
    /// The duration of the workload.
    pub time_limit: Duration,
    /// The relative frequencies of operations.
    pub mix: Mix,
    /// The number of clients that are pinned to one node and never fail over.
    pub pinned_clients: u64,
    /// The number of carts, items or registers in use at a time.
    pub carts: usize,
    /// The number of additions to a cart or item, or of operations on a register, after which it is
    /// retired.
    pub cart_size: u64,
    /// The operations to replay; `None` generates random ones.
    pub operations: Option<Vec<PlannedOperation>>,
    /// The replication factor.
    pub n: u8,
    /// The sloppy read quorum; `None` uses the bucket's default.
    pub r: Option<u8>,
    /// The sloppy write quorum; `None` uses the bucket's default.
    pub w: Option<u8>,
    /// Timeout of one operation.
    pub timeout: Duration,
    /// Timeout for the cluster to become quiet.
    pub quiet_within: Duration,
    /// The requested nemeses. The verdict is unknown unless each of them injects a fault.
    pub nemeses: Vec<&'static Nemesis>,
    /// The minimum number of acknowledged additions or register writes for a valid verdict.
    pub min_additions: u64,
    /// The target number of acknowledged additions. The campaign's clock slows down while clients
    /// are behind this target; 0 disables that.
    pub awaited_additions: u64,
    /// The fault schedule.
    pub schedule: Schedule,
}

impl CampaignPlan {
    /// Returns how many owners of a key may be unavailable while both sloppy and strict writes
    /// still reach their quorum.
    ///
    /// Returns `None` if write availability is not checked: register puts are not retried after an
    /// unknown outcome (rule F1), and a timeout below one second is too short for a loaded cluster.
    pub fn may_miss(&self) -> Option<usize> {
        let is_judged = self.workload == Workload::Cart && self.timeout >= Duration::from_secs(1);
        let majority = majority(self.n);
        let quorum = self.w.unwrap_or(majority).max(majority);
        let owners = self.schedule.nodes.min(self.n.into());
        // With fewer owners than the quorum, no strict write can succeed.
        let spare = owners.checked_sub(quorum.into())?;
        is_judged.then_some(spare)
    }
}
