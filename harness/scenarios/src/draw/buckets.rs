//! Bucket settings and request quorums: the buckets of a scenario, and the generator that varies
//! them over everything that a node accepts.

use cartwheel_campaign::{executor::majority, fault::Cost, schedule::MIN_MEMBERS};
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, Spread},
    request::Access,
};
use serde::{Deserialize, Serialize};

use crate::{Scenario, simulated_cluster::OTHER_BUCKET};

/// The replication factors to choose from.
const SIZES: [u8; 8] = [1, 2, 2, 3, 4, 5, 7, Bucket::MAX_N];
/// The most zones into which a cluster is divided.
const MAX_ZONES: u64 = 4;

/// The default and the minimum strict quorums of a bucket.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct BucketQuorums {
    /// The default read quorum.
    pub r: u8,
    /// The default write quorum.
    pub w: u8,
    /// The minimum R of a strict read.
    pub strict_r: u8,
    /// The minimum W of a strict write.
    pub strict_w: u8,
}

/// The range of the quorums that half of the operations ask for.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RequestQuorums {
    /// The largest quorum, unless the bucket's N is smaller.
    pub max: u8,
    /// Whether a write may ask for less than both of its bucket's write quorums, on which the fault
    /// budget relies.
    pub lowers_w: bool,
}

/// The quorums with which a scenario's faults stay within the budget, and its changes are accepted.
#[derive(Clone, Copy)]
struct Bounds {
    /// Whether disks are lost. The schedule then relies on majorities, for the writes to survive
    /// and for the replacement of a dead owner (rule L3).
    loses_disks: bool,
    /// The fewest members that the cluster may have.
    members: u8,
    /// The fewest failure domains, which bound a write quorum.
    domains: u8,
}

impl Scenario {
    /// Returns the buckets with which the cluster is bootstrapped.
    pub(crate) fn buckets(&self) -> Vec<Bucket> {
        let Self { cluster, clients, .. } = self;
        let spread = self.spread();
        let name = BucketName::new(OTHER_BUCKET).expect("a valid name");
        let mut candidates = clients.workload.buckets(cluster.other_n, spread).into_iter();
        let other = match candidates.find(|bucket| cluster.uses_other && self.is_used(bucket)) {
            Some(of_workload) => Bucket { name, ..of_workload },
            None => Bucket::new(name, Kind::Register, cluster.other_n),
        };
        let mut buckets = clients.workload.buckets(cluster.n, spread);
        buckets.push(other);
        if cluster.adversary.is_some_and(|adversary| adversary.expires) {
            buckets.extend([Kind::Cart, Kind::Register].map(|kind| self.expiring_bucket(kind)));
        }
        for bucket in &mut buckets {
            let is_other = bucket.name.as_str() == OTHER_BUCKET;
            let quorums = if is_other { cluster.other_quorums } else { cluster.quorums };
            if let Some(BucketQuorums { r, w, strict_r, strict_w }) = quorums {
                *bucket = Bucket { r, w, strict_r, strict_w, ..bucket.clone() };
            }
        }
        buckets
    }

    fn expiring_bucket(&self, kind: Kind) -> Bucket {
        let name = BucketName::new(&format!("expiring-{kind}")).expect("a valid name");
        let is_latest = kind == Kind::Register && self.cluster.expires_last_write_wins;
        Bucket {
            conflict: if is_latest { Conflict::LastWriteWins } else { Conflict::Siblings },
            spread: self.spread(),
            expire_after_s: Bucket::MIN_EXPIRE_AFTER_S.try_into().ok(),
            ..Bucket::new(name, kind, self.cluster.n)
        }
    }

    /// Returns whether the workload stores keys in `bucket`.
    pub(crate) fn is_used(&self, bucket: &Bucket) -> bool {
        let name = bucket.name.as_str();
        name == self.clients.workload.bucket() || (self.cluster.uses_other && name == OTHER_BUCKET)
    }

    /// Returns the spread of the workloads' buckets. By default, zones count wherever there are
    /// several, so that scenarios also cover the clusters in which an operator has to ask for that.
    pub(crate) fn spread(&self) -> Spread {
        let default = if self.schedule.zones > 1 { Spread::Zone } else { Spread::Node };
        self.cluster.spread.unwrap_or(default)
    }

    /// Returns whether a request of the workload may need more than a majority of its owners.
    pub(crate) fn exceeds_majorities(&self) -> bool {
        let asked = self.clients.quorums.map_or(0, |quorums| quorums.max);
        self.buckets().iter().filter(|bucket| self.is_used(bucket)).any(|bucket| {
            let Bucket { n, r, w, strict_r, strict_w, .. } = *bucket;
            [r, w, strict_r, strict_w, asked.min(n)].iter().any(|quorum| *quorum > majority(n))
        })
    }

    /// Gives all buckets majority quorums, if the cluster has the nodes and zones for them.
    pub(crate) fn use_majorities(&mut self) {
        if majority(self.cluster.n) <= self.bounds().domains {
            self.cluster.quorums = None;
            self.cluster.other_quorums = None;
        }
    }

    /// Draws any bucket settings and request quorums that the faults allow, unless the scenario
    /// depends on its own.
    pub(crate) fn vary_buckets(&mut self, rng: &mut Rng) {
        let asks_for_all = self.cluster.neighbours.is_some_and(|of| of.writes_all_ppm > 0);
        if self.cluster.quorums.is_some() || asks_for_all {
            return;
        }
        if !self.bounds().loses_disks && !self.cluster.uses_other {
            self.vary_placement(rng);
        }
        let bounds = self.bounds();
        let cluster = &mut self.cluster;
        let adversary = cluster.adversary.unwrap_or_default();
        cluster.quorums = Some(bounds.draw(cluster.n, rng));
        cluster.other_quorums = Some(bounds.draw(cluster.other_n, rng));
        cluster.expires_last_write_wins = adversary.expires && rng.chance(0.5);
        let lowers_w = !bounds.loses_disks && adversary.corrupt_ppm == 0;
        let max = rng.between(1, bounds.domains.into()) as u8;
        self.clients.quorums = rng.chance(0.5).then_some(RequestQuorums { max, lowers_w });
    }

    /// Varies the zones, the spread and N. N may exceed the number of members.
    fn vary_placement(&mut self, rng: &mut Rng) {
        let has_commands = self.cluster.adversary.is_some_and(|of| of.command_ppm > 0);
        let has_fixed_members = !has_commands && !self.costs().any(|cost| cost.moves_copies());
        if self.schedule.zones == 1 && has_fixed_members {
            self.schedule.zones =
                rng.between(1, MAX_ZONES.min(self.schedule.nodes as u64)) as usize;
        }
        let zone_chance = if self.schedule.zones > 1 { 0.6 } else { 0.1 };
        let by_zone = rng.chance(zone_chance);
        self.cluster.spread = Some(if by_zone { Spread::Zone } else { Spread::Node });
        // Strict quorums must overlap.
        let Bounds { members, domains, .. } = self.bounds();
        let max_n = members + domains - 1;
        let n = rng.pick(&SIZES).filter(|_| rng.chance(0.6)).unwrap_or(&self.cluster.n);
        self.cluster.n = max_n.min(*n);
        self.cluster.other_n = max_n.min(self.cluster.other_n);
    }

    fn bounds(&self) -> Bounds {
        let loses_disks = self.costs().any(|cost| cost.disks > 0);
        let may_shrink = loses_disks || self.costs().any(|cost| cost.leaves.is_some());
        let members = if may_shrink { MIN_MEMBERS } else { self.schedule.nodes };
        let domains = match self.spread() {
            Spread::Node => members,
            Spread::Zone => members.min(self.schedule.zones),
        };
        Bounds { loses_disks, members: members as u8, domains: domains as u8 }
    }

    fn costs(&self) -> impl Iterator<Item = Cost<'_>> {
        self.schedule.faults.iter().map(|planned| planned.fault.cost())
    }
}

impl Bounds {
    /// Draws the quorums of a bucket with replication factor `n`.
    fn draw(self, n: u8, rng: &mut Rng) -> BucketQuorums {
        let mut between = |min: u8, max: u8| rng.between(min.into(), max.into()) as u8;
        let min = if self.loses_disks { majority(n) } else { 1 };
        let max_r = n.min(self.members);
        let max_w = n.min(self.domains);
        let strict_w = between(min.max(n + 1 - max_r), max_w);
        let strict_r = between(min.max(n + 1 - strict_w), max_r);
        BucketQuorums { r: between(1, max_r), w: between(min, max_w), strict_r, strict_w }
    }
}

impl RequestQuorums {
    /// Draws the quorum of one operation; `None` uses the bucket's default.
    pub(crate) fn draw(
        self,
        bucket: &Bucket,
        access: Access,
        strict: bool,
        rng: &mut Rng,
    ) -> Option<u8> {
        let min = match access {
            Access::Read if strict => bucket.strict_r,
            Access::Write if strict => bucket.strict_w,
            Access::Write if !self.lowers_w => bucket.w.min(bucket.strict_w),
            Access::Read | Access::Write => 1,
        };
        let quorum = rng.between(min.into(), self.max.min(bucket.n).into()) as u8;
        rng.chance(0.5).then_some(quorum)
    }
}
