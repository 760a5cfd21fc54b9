//! The disk audit: checks that every acknowledged addition is on W disks while faults are active.
//!
//! Final reads come after repair, which hides a write that was on a single disk. The audit checks
//! the model's central property instead, on *snapshots*: copies of all data directories from one
//! instant. One snapshot tests the loss of every disk. This module judges snapshots, and the
//! cluster [takes them](crate::cluster_api::Cluster::snapshot).
//!
//! A snapshot copies the page cache, so the nodes themselves check that their commits are fsynced.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind, Spread},
    id::AddId,
    object::{MergePolicy, Object},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{executor::majority, fault::NodeNumber, history::LiveAddition, workload::CART_BUCKET};

/// The number of additions whose shortfall is described.
const MAX_EXAMPLES: usize = 10;
/// At least one in this many checks must need all W copies, or copies count as not judged.
const FULL_DIVISOR: u64 = 5;

/// The findings of an audit, as the history's last event records them.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub struct Audit {
    /// Why the disks were not audited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_run: Option<String>,
    /// Why the audit is inconclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether W counts zones instead of disks.
    pub counts_zones: bool,
    /// The number of snapshots that were judged.
    pub snapshot_count: u64,
    /// How many of those required all W copies of some addition.
    pub full_snapshot_count: u64,
    /// The total time for which snapshots froze the nodes, in milliseconds.
    pub frozen_ms: u64,
    /// The number of additions in all snapshots. Each counts once per snapshot.
    pub checked_count: u64,
    /// How many of those needed all W copies, because no lost disk excused one.
    pub full_count: u64,
    /// The number of distinct additions that had too few copies.
    pub short_count: u64,
    /// The first of those additions.
    pub short: Vec<Shortfall>,
    /// The start and end of the period in which commits were delayed, on the history's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_commits_ns: Option<[i64; 2]>,
    /// For each node, a lower bound of the commits that were seen to be fsynced.
    pub synced_commits: BTreeMap<NodeNumber, u64>,
    /// The nodes on which a commit left dirty pages in the journal.
    pub unsynced: Vec<NodeNumber>,
    /// The number of commits that were padded to a large size: one per run of a stressed engine.
    pub padded_commits: u64,
    /// The nodes on which a commit was not one atomic batch of the engine.
    pub split: Vec<NodeNumber>,
}

/// An addition that would not have survived a loss that its quorum tolerates.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Shortfall {
    /// The addition's id.
    pub add_id: String,
    /// Its cart.
    pub cart: String,
    /// The time of the snapshot, in nanoseconds on the history's clock.
    pub time_ns: i64,
    /// The faults that were active then.
    pub faults: Vec<String>,
    /// The number of disks or zones that had to have it.
    pub required: usize,
    /// The nodes that had it.
    pub holders: Vec<NodeNumber>,
    /// The fewest nodes without which the merge of all stores lacks it. There may be none.
    pub lost_without: Vec<NodeNumber>,
}

/// What the harness knew at the instant of a snapshot.
#[derive(Debug, Default)]
pub struct Moment {
    /// The time on the history's clock.
    pub time: Duration,
    /// The labels of the active faults.
    pub faults: Vec<String>,
    /// The acknowledged additions whose removal had not been invoked, by cart.
    pub due: Vec<(String, Vec<LiveAddition>)>,
    /// The end of each loss of a failure domain since the last quiet point. One that has not ended
    /// has [`Duration::MAX`].
    pub losses: Vec<Duration>,
    /// The same for corruption from before that quiet point, which a node may still notice.
    pub latent_losses: Vec<Duration>,
    /// The fewest failure domains that the members have spanned since that quiet point.
    pub fewest_domains: usize,
    /// The fewest ever, if a node still counts as a member while it is being replaced.
    pub fewest_domains_with_lost: usize,
}

/// One node's store in a snapshot.
#[derive(Debug)]
pub struct Store {
    /// The node.
    pub node: NodeNumber,
    /// Its failure domain: its zone if W counts zones, and otherwise a number of its own.
    pub domain: usize,
    /// Its replicas and hints, by cart.
    pub carts: BTreeMap<String, Object>,
}

/// Judges the snapshots of one campaign.
#[derive(Debug)]
pub struct Judge {
    n: usize,
    /// The quorums that the campaign asked for. The nodes' own settings are not trusted.
    sloppy_w: usize,
    strict_w: usize,
    policy: MergePolicy,
    short: BTreeSet<String>,
    /// The findings so far.
    pub audit: Audit,
}

/// The additions of a cart that survive the loss of some failure domains.
struct Survivors {
    lost: Vec<usize>,
    add_ids: BTreeSet<AddId>,
}

impl Audit {
    /// Returns whether an addition had too few copies, or a commit was not fsynced or not atomic.
    pub fn has_violation(&self) -> bool {
        self.short_count > 0 || !self.unsynced.is_empty() || !self.split.is_empty()
    }

    /// Returns why copies were not judged, unless they were or there is a shortfall.
    pub fn not_judged(&self) -> Option<String> {
        let Self { checked_count, full_count, .. } = *self;
        if self.not_run.is_some() {
            self.not_run.clone()
        } else if checked_count == 0 {
            Some("the audit checked no addition".to_owned())
        } else if self.short_count == 0 && full_count < checked_count.div_ceil(FULL_DIVISOR) {
            let percent = full_count.saturating_mul(100) / checked_count;
            Some(format!("lost disks or too few members left only {percent} % of the checks at W"))
        } else {
            None
        }
    }
}

impl Judge {
    /// Creates the judge for a campaign with this N, and this sloppy W or else a majority.
    pub fn new(n: u8, w: Option<u8>, spread: Spread) -> Self {
        let name = BucketName::new(CART_BUCKET).expect("a valid name");
        Self {
            n: n.into(),
            sloppy_w: w.unwrap_or(majority(n)).into(),
            strict_w: majority(n).into(),
            policy: MergePolicy::of(&Bucket::new(name, Kind::Cart, n)),
            short: BTreeSet::new(),
            audit: Audit { counts_zones: spread == Spread::Zone, ..Audit::default() },
        }
    }

    /// Checks that each addition that needs k copies survives the loss of any k − 1 domains. That
    /// implies k copies, and also fails if another store's vector clock would erase them.
    pub fn check(&mut self, moment: &Moment, stores: &[Store]) {
        let full_before = self.audit.full_count;
        for (cart, additions) in &moment.due {
            let copies: Vec<_> =
                stores.iter().filter_map(|store| Some((store, store.carts.get(cart)?))).collect();
            let outcomes = self.survivors(&copies);

            for addition in additions {
                let required = self.count_required(moment, addition);
                let id = Uuid::try_parse(&addition.add_id).expect("workloads generate UUIDs");
                let id = AddId(id.as_u128());
                let is_fatal =
                    |of: &&Survivors| of.lost.len() < required && !of.add_ids.contains(&id);
                let Some(fatal) = outcomes.iter().find(is_fatal) else { continue };
                if !self.short.insert(addition.add_id.clone()) || self.short.len() > MAX_EXAMPLES {
                    continue;
                }

                let holders = copies.iter().filter(|(_, object)| add_ids(object).contains(&id));
                let lost = copies.iter().filter(|(store, _)| fatal.lost.contains(&store.domain));
                self.audit.short.push(Shortfall {
                    add_id: addition.add_id.clone(),
                    cart: cart.clone(),
                    time_ns: i64::try_from(moment.time.as_nanos()).unwrap_or(i64::MAX),
                    faults: moment.faults.clone(),
                    required,
                    holders: holders.map(|(store, _)| store.node).collect(),
                    lost_without: lost.map(|(store, _)| store.node).collect(),
                });
            }
        }

        self.audit.snapshot_count += 1;
        self.audit.full_snapshot_count += u64::from(self.audit.full_count > full_before);
        self.audit.short_count = self.short.len() as u64;
    }

    /// Counts an addition as checked, and returns the number of domains that must have it.
    ///
    /// Guarantees: "W is that of the request, or the number of members if the cluster shrinks below
    /// that."
    fn count_required(&mut self, moment: &Moment, addition: &LiveAddition) -> usize {
        let w = if addition.strict { self.strict_w } else { self.sloppy_w };
        let promised = w.min(moment.fewest_domains);
        let lost = moment.losses.iter().filter(|end| **end >= addition.invoked).count();
        let latent = moment.latent_losses.iter().filter(|end| **end >= addition.invoked).count();

        // Latent corruption has probably done no harm. It excuses one copy at most, and none beside
        // another loss, so that a copy is still required.
        let mut required = promised.saturating_sub(lost.max(latent.min(1)));
        if addition.has_converged {
            // A former owner keeps its copy until all new owners have one (rule H3).
            let owners = self.n.min(moment.fewest_domains_with_lost);
            required = owners.saturating_sub(lost + latent).clamp(required, promised);
        }

        self.audit.checked_count += 1;
        self.audit.full_count += u64::from(required == w);
        required
    }

    /// Merges a cart's copies without each set of fewer than W domains, smallest sets first.
    fn survivors(&self, copies: &[(&Store, &Object)]) -> Vec<Survivors> {
        let max_lost = self.sloppy_w.max(self.strict_w) - 1;
        let mut sets = vec![Vec::new()];
        for domain in copies.iter().map(|(store, _)| store.domain).collect::<BTreeSet<_>>() {
            let smaller = sets.iter().filter(|set| set.len() < max_lost);
            sets.extend(smaller.map(|set| [set, &[domain][..]].concat()).collect::<Vec<_>>());
        }
        sets.sort_by_key(Vec::len);

        let survivors = |lost: Vec<usize>| {
            let rest = copies.iter().filter(|(store, _)| !lost.contains(&store.domain));
            let merged = rest.fold(Object::default(), |all, (_, one)| all.merge(one, self.policy));
            Survivors { add_ids: add_ids(&merged), lost }
        };
        sets.into_iter().map(survivors).collect()
    }
}

fn add_ids(cart: &Object) -> BTreeSet<AddId> {
    cart.additions().iter().map(|addition| addition.add_id).collect()
}
