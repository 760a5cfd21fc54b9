//! Previews of the effect of staged changes on the layout.

use cartwheel_protocol::{membership, ring::PartitionCount};
use serde::{Deserialize, Serialize};

use crate::members::Receiver;

/// The effect of staged changes on the layout.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ChangePreview {
    /// The version of the current layout.
    pub from: u64,
    /// The version of the resulting layout.
    pub to: u64,
    /// The number of partitions.
    pub partitions: u32,
    /// The changes, in the order in which they are tried.
    pub changes: Vec<StagedSeen>,
    /// The data movement for each replication factor in use.
    pub sizes: Vec<SizeChange>,
    /// The nodes to which the new changes copy data, sorted by name. It is empty if the disks were
    /// not checked, because the layout refuses a change or [`NewChange::skips_disk_check`] is set.
    ///
    /// [`NewChange::skips_disk_check`]: crate::members::NewChange::skips_disk_check
    pub receivers: Vec<Receiver>,
}

/// The data movement for the buckets with one replication factor.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct SizeChange {
    /// The replication factor.
    pub n: u8,
    /// The number of partition replicas that change owner.
    pub moves: u32,
    /// The load of each node in either layout.
    pub loads: Vec<LoadChange>,
    /// The partitions that would span too few zones, each with the number of zones that it would
    /// span.
    pub zones_short: Vec<(u32, u8)>,
    /// The number of partitions that would have no owner believed to be alive.
    pub orphaned: u32,
    /// The number of partitions with too few live owners to be transferred safely.
    pub below_quorum: u32,
}

/// The number of partition replicas that one node owns before and after a change.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LoadChange {
    /// The node's id.
    pub node: u64,
    /// The number in the current layout.
    pub before: u32,
    /// The number in the resulting layout.
    pub after: u32,
    /// The partitions that will be copied to the node, sorted.
    pub gets: Vec<u32>,
}

/// A staged change and what will happen to it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct StagedSeen {
    /// The change's id.
    pub id: u128,
    /// A description of the change.
    pub text: String,
    /// What will happen to the change.
    pub disposition: Disposition,
    /// A human-readable explanation of the disposition.
    pub why: String,
}

/// What will happen to a staged change.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Disposition {
    /// The next layout applies the change.
    #[default]
    Next,
    /// The change is deferred to the layout after the next.
    Later,
    /// The state of a node blocks the change, for example a dead owner.
    Blocked,
    /// The change is not valid for the current layout.
    Refused,
    /// The layout already reflects the change.
    Done,
}

impl ChangePreview {
    /// Converts the protocol's preview to its wire form.
    pub fn new(preview: &membership::ChangePreview) -> Self {
        let plan = &preview.plan;
        let count = |counts: &[PartitionCount], n: u8| {
            counts.iter().find(|count| count.n == n).map_or(0, |count| count.partitions as u32)
        };
        let sizes = plan.sizes.iter().map(|size| {
            let gets = |node| {
                let moves = size.moves.iter().filter(|moved| moved.to == Some(node));
                let mut gets: Vec<u32> = moves.map(|moved| moved.partition.0).collect();
                gets.sort_unstable();
                gets
            };
            let short = size.zones_short.iter().map(|span| (span.partition.0, span.zones as u8));
            let loads = size.loads.iter().map(|load| LoadChange {
                node: load.node.0,
                before: load.before,
                after: load.after,
                gets: gets(load.node),
            });
            SizeChange {
                n: size.n,
                moves: size.moves.len() as u32,
                loads: loads.collect(),
                zones_short: short.collect(),
                orphaned: count(&preview.orphaned, size.n),
                below_quorum: count(&preview.below_quorum, size.n),
            }
        });
        Self {
            from: plan.from,
            to: plan.to,
            partitions: plan.partitions.count(),
            changes: preview.dispositions.iter().map(StagedSeen::new).collect(),
            sizes: sizes.collect(),
            receivers: Vec::new(),
        }
    }

    /// Describes the receivers that are not known to have room, if there are any.
    pub fn disk_problems(&self) -> Option<String> {
        let lacking = self.receivers.iter().filter(|receiver| !receiver.has_room());
        let problems: Vec<String> = lacking.map(Receiver::to_string).collect();
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Finds a change by its id.
    pub fn change(&self, id: u128) -> Option<&StagedSeen> {
        self.changes.iter().find(|change| change.id == id)
    }
}

impl StagedSeen {
    /// Converts the protocol's staged change to its wire form.
    pub fn new((staged, disposition): &(membership::Staged, membership::Disposition)) -> Self {
        let mut why = disposition.to_string();
        if let membership::Disposition::Lives(_) | membership::Disposition::SuccessorDown(_) =
            disposition
        {
            let id = staged.id;
            why +=
                &format!("; if the old store is intact, run `cartwheel member withdraw {id:032x}`");
        }
        let disposition = match disposition {
            membership::Disposition::Next => Disposition::Next,
            membership::Disposition::Later => Disposition::Later,
            membership::Disposition::Blocked(_)
            | membership::Disposition::Lives(_)
            | membership::Disposition::SuccessorDown(_)
            | membership::Disposition::NeedsUpgrade(_) => Disposition::Blocked,
            membership::Disposition::Refused(_) => Disposition::Refused,
            membership::Disposition::Done => Disposition::Done,
        };
        Self { id: staged.id, text: staged.change.to_string(), disposition, why }
    }
}
