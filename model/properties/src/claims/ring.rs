//! The ring: what every view that a shard adopts must satisfy, and that the shard routes by it.

use std::collections::BTreeSet;

use cartwheel_protocol::{
    Content, Input, Message, Offer, id::NodeId, key::Partition, ring::Layout, view::View,
};

use super::require;
use crate::{
    Property::{NodesAgreeOnPlacement, OwnersAreDistinct, OwnersSpanZones},
    Violation,
};

/// The number of partitions whose fallbacks are checked. Ranking them is slow in a large cluster.
const RANKED_PARTITIONS: u32 = 8;

/// Checks the placement of every partition in a view (rule P1).
pub(super) fn check_view(view: &View) -> Result<(), Violation> {
    for (position, layout) in view.layouts().enumerate() {
        let zones = layout.members().iter().map(|member| &member.zone);
        let zones = zones.collect::<BTreeSet<_>>().len();
        let sizes: BTreeSet<u8> = layout.buckets().iter().map(|bucket| bucket.n).collect();
        for n in sizes {
            for partition in view.partitions().iter() {
                let next = view.next_owners(partition, n).filter(|_| position > 0);
                let owners = next.unwrap_or_else(|| view.owners(partition, n));
                let replicas = ReplicaSet { layout, partition, n, owners };
                replicas.check_owners(zones)?;
                if partition.0 < RANKED_PARTITIONS {
                    replicas.check_fallbacks(layout.fallbacks(partition, n))?;
                    replicas.check_ownership()?;
                }
            }
        }
    }
    Ok(())
}

/// The owners that a view gives a partition in one of its layouts, for one replication factor.
struct ReplicaSet<'a> {
    layout: &'a Layout,
    partition: Partition,
    n: u8,
    owners: &'a [NodeId],
}

impl ReplicaSet<'_> {
    /// Checks the owners, given the number of zones that have members.
    fn check_owners(&self, zones: usize) -> Result<(), Violation> {
        let n = usize::from(self.n);
        let members = self.owners.iter().filter_map(|owner| self.layout.member(*owner));
        let needed = n.min(self.layout.members().len());
        let distinct = count_distinct(&members.clone().map(|member| member.id));
        require(distinct == needed && self.owners.len() == needed, OwnersAreDistinct, || {
            format!("{}, which are not {needed} distinct members", self.describe())
        })?;
        let spanned = count_distinct(&members.map(|member| &member.zone));
        require(spanned == n.min(zones), OwnersSpanZones, || {
            format!("{}, which are in {spanned} of {zones} zones", self.describe())
        })
    }

    /// Checks that each member is either an owner or a fallback, once.
    fn check_fallbacks(&self, fallbacks: impl Iterator<Item = NodeId>) -> Result<(), Violation> {
        let fallbacks: Vec<NodeId> = fallbacks.collect();
        let mut listed = [self.owners, &fallbacks].concat();
        listed.sort_unstable();
        let members = self.layout.members().iter().map(|member| member.id);
        require(members.eq(listed), OwnersAreDistinct, || {
            let fallbacks = names(&fallbacks);
            format!("{}, but its fallbacks {fallbacks} are not the other members", self.describe())
        })
    }

    /// Checks that clients and backups, which ask the layout, find the same owners as the shards.
    fn check_ownership(&self) -> Result<(), Violation> {
        let Self { layout, partition, n, owners } = *self;
        let mut members = layout.members().iter().map(|member| member.id);
        let agrees = members.all(|node| layout.owns(node, partition, n) == owners.contains(&node));
        require(agrees, OwnersAreDistinct, || {
            format!("{}, but the layout takes other nodes for its owners", self.describe())
        })
    }

    fn describe(&self) -> String {
        let number = self.layout.number();
        let owners = names(self.owners);
        format!("In layout {number}, partition {} has the owners {owners}", self.partition.0)
    }
}

/// Checks that a message about a key names the key's partition, and that a new write goes to the
/// key's owners or to fallbacks in their place (rule P2).
pub(super) fn check_route(
    view: &View,
    input: &Input,
    from: NodeId,
    to: NodeId,
    message: &Message,
) -> Result<(), Violation> {
    let (key, slot) = match message.content() {
        Some(Content::Write { key, slot, .. }) => (key, Some(slot)),
        Some(Content::Offers([Offer { key, .. }, ..]) | Content::Read(key)) => (key, None),
        Some(_) | None => return Ok(()),
    };
    let partition = view.partitions().of(key);
    require(message.partition() == partition, NodesAgreeOnPlacement, || {
        let used = message.partition().0;
        format!(
            "{from} places {key} in partition {used}, but it hashes to partition {}",
            partition.0
        )
    })?;
    // A write in flight may have begun in an older view (rule L4).
    let slot = slot.filter(|_| matches!(input, Input::Request { .. }));
    let (Some(slot), Some(bucket)) = (slot, view.bucket(&key.bucket)) else { return Ok(()) };
    let owners = view.owners(partition, bucket.n);
    let is_routed = view.owns(slot, partition, bucket.n) && (to == slot || !owners.contains(&to));
    require(is_routed, NodesAgreeOnPlacement, || {
        let owners = names(owners);
        format!("{from} sends {key} to {to} for the slot of {slot}, but its owners are {owners}")
    })
}

/// Counts the distinct items of a short sequence.
fn count_distinct<T: PartialEq>(items: &(impl Iterator<Item = T> + Clone)) -> usize {
    let is_first = |(at, item): &(usize, T)| items.clone().take(*at).all(|other| other != *item);
    items.clone().enumerate().filter(is_first).count()
}

/// `(n1, n2)`
fn names(nodes: &[NodeId]) -> String {
    format!("({})", nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{bucket::Bucket, id::Zone, key::Partitions, ring::Member};

    use super::*;

    #[test]
    fn fallbacks_must_be_exactly_the_other_members() {
        let member = |id| Member {
            id: NodeId(id),
            name: "n".into(),
            address: "host:1".into(),
            zone: Zone("z".into()),
            weight: 1,
        };
        let partitions = Partitions::new(1).expect("a power of two");
        let layout = Layout::form((1..=4).map(member), partitions, Bucket::built_in());
        let layout = &layout.expect("the layout is valid");
        let owners = &[1, 2, 3].map(NodeId);
        let replicas = ReplicaSet { layout, partition: Partition(0), n: 3, owners };
        let check = |ids: &[u64]| replicas.check_fallbacks(ids.iter().copied().map(NodeId));
        assert!(check(&[4]).is_ok());
        for wrong in [&[][..], &[3], &[3, 4], &[4, 4]] {
            assert!(check(wrong).is_err(), "{wrong:?}");
        }
    }
}
