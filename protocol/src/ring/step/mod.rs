//! Rebalancing: computes the next layout from the current one and a list of commands.
//!
//! The commands change the members and buckets. Then each node's fair share is computed
//! (`share.rs`), replicas are moved until the load matches it (`balance.rs`, on the table in
//! `assignments.rs`), and each partition's owners are ordered (`order.rs`). The parent module
//! describes the algorithm.

mod assignments;
mod balance;
mod order;
mod share;

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};

use crate::{
    bucket::{Bucket, BucketError, BucketName, Spread},
    id::{NodeId, Zone},
    key::Partitions,
    ring::{
        command::{Command, Member},
        error::LayoutError,
        layout::{Layout, LayoutHash, sizes_of},
        step::assignments::{AssignableNode, Assignments},
    },
};

/// How thoroughly a step places replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Placement {
    /// Balances the load. Every layout that a cluster uses is placed like this.
    Balanced,
    /// Only fills vacancies and spreads owners over zones, which is much cheaper. The owners span
    /// as many zones as balanced ones, so the result is good for validating commands.
    Trial,
}

impl Layout {
    /// Bootstraps layout 1 with these members and buckets.
    ///
    /// Any `cancelled_bound` is accepted, because the model checker uses small ones.
    ///
    /// # Errors
    /// Fails if a member or bucket is invalid or duplicated, if there are no buckets, no members or
    /// too many, or if a bucket with spread `zone` needs more zones than exist.
    pub fn form(
        members: impl IntoIterator<Item = Member>,
        partitions: Partitions,
        buckets: impl IntoIterator<Item = Bucket>,
    ) -> Result<Self, LayoutError> {
        let empty = Self {
            number: 0,
            hash: LayoutHash(0),
            partitions,
            members: [].into(),
            draining: [].into(),
            buckets: [].into(),
            width: 0,
            owners: [].into(),
        };
        let mut draft = Draft::of(&empty);
        for bucket in buckets {
            check_bucket(&bucket)?;
            draft.create_bucket(bucket)?;
        }
        for member in members {
            draft.join(member)?;
        }
        let layout = draft.finish(&empty, Placement::Balanced)?;
        mutant!(OwnerListedTwice, let layout = mutants::list_owner_twice(layout));
        layout.check_zones(&empty)?;
        Ok(layout)
    }

    /// Applies `commands` in order and returns the next layout. Deterministic.
    ///
    /// Node liveness is not considered; [`Plan::below_quorum`] checks that partitions have enough
    /// live owners.
    ///
    /// # Errors
    /// Fails if a command is invalid for this layout, or if the result has no members or too many.
    /// Unless `accept_loss` is set, also fails if the first `n` owners of a partition, for any `n`
    /// in use, would span fewer zones than both `n` and this layout's zone count, or fewer than a
    /// bucket with spread `zone` must write to (rule L0).
    ///
    /// [`Plan::below_quorum`]: crate::ring::Plan::below_quorum
    pub fn step(&self, commands: &[Command], accept_loss: bool) -> Result<Self, LayoutError> {
        let next = self.derive(commands, Placement::Balanced)?;
        if !accept_loss {
            next.check_zones(self)?;
        }
        Ok(next)
    }

    /// Applies `commands` in order, without checking the zones of the result.
    pub(crate) fn derive(
        &self,
        commands: &[Command],
        placement: Placement,
    ) -> Result<Self, LayoutError> {
        let mut draft = Draft::of(self);
        for command in commands {
            draft.apply(command)?;
        }
        draft.finish(self, placement)
    }

    /// Checks that the owners span as many zones as `before` had (up to `n`), and as many as each
    /// bucket with spread `zone` needs. An existing shortfall is tolerated if it gets no worse.
    /// Otherwise an accepted loss would block all later commands, including those that repair it.
    pub(crate) fn check_zones(&self, before: &Self) -> Result<(), LayoutError> {
        for n in self.sizes() {
            let spans = || self.partitions.iter().map(|partition| self.zones_spanned(partition, n));
            let zones = spans().min().unwrap_or(0);
            let needed = usize::from(n).min(before.zones().len());
            if zones < needed {
                let partitions = spans().filter(|&zones| zones < needed).count();
                return Err(LayoutError::ZonesLost { n, partitions, zones, needed });
            }
            for bucket in self.buckets.iter().filter(|b| b.n == n && b.spread == Spread::Zone) {
                let w = bucket.w.max(bucket.strict_w);
                if zones < usize::from(w) && !before.was_as_short(bucket, zones) {
                    return Err(LayoutError::ZoneQuorum { bucket: bucket.name.clone(), w, zones });
                }
            }
        }
        Ok(())
    }

    /// Checks that there are enough members for every default and strict quorum, except for the
    /// quorums that were out of reach in `before` too: a cluster that is too small must be able to
    /// grow, and to replace its nodes.
    pub(crate) fn check_quorums(&self, before: &Self) -> Result<(), LayoutError> {
        let quorums = |bucket: &Bucket| [bucket.r, bucket.w, bucket.strict_r, bucket.strict_w];
        let members = self.members.len();
        for bucket in self.buckets.iter().filter(|bucket| !bucket.is_deleted()) {
            let old_quorums = before.bucket(&bucket.name).map(quorums).unwrap_or_default();
            for (quorum, old) in quorums(bucket).into_iter().zip(old_quorums) {
                if usize::from(quorum) > members && usize::from(old) <= before.members.len() {
                    let bucket = bucket.name.clone();
                    return Err(LayoutError::BelowQuorum { bucket, quorum, members });
                }
            }
        }
        Ok(())
    }

    /// Whether the bucket's zone shortfall was at least as bad in this layout: it needed at least
    /// as many zones, and some partition spanned at most `zones`.
    fn was_as_short(&self, bucket: &Bucket, zones: usize) -> bool {
        let had = |was: &Bucket| {
            was.spread == Spread::Zone && was.w.max(was.strict_w) >= bucket.w.max(bucket.strict_w)
        };
        let spans = self.partitions.iter().map(|partition| self.zones_spanned(partition, bucket.n));
        self.bucket(&bucket.name).is_some_and(had) && spans.min().is_some_and(|had| had <= zones)
    }
}

/// Validates a bucket's settings, allowing any `cancelled_bound`.
fn check_bucket(bucket: &Bucket) -> Result<(), LayoutError> {
    match bucket.check() {
        Ok(()) | Err(BucketError::CancelledBound(_)) => Ok(()),
        Err(error) => Err(LayoutError::Bucket(bucket.name.clone(), error)),
    }
}

/// A layout under construction. Commands edit its members and buckets, and `finish` assigns the
/// replicas.
struct Draft {
    members: BTreeMap<NodeId, Member>,
    draining: BTreeMap<NodeId, Member>,
    buckets: BTreeMap<BucketName, Bucket>,
    /// Maps each member of the previous layout to the node that inherits its replicas: itself or
    /// its replacement. Removed members have no entry.
    successors: BTreeMap<NodeId, NodeId>,
    /// Whether joins are the only commands so far that affect assignments or shares.
    only_grows: bool,
}

impl Draft {
    fn of(layout: &Layout) -> Self {
        let by_id = |list: &[Member]| list.iter().map(|m| (m.id, m.clone())).collect();
        let members = by_id(&layout.members);
        let draining = by_id(&layout.draining);
        let buckets = layout.buckets.iter().map(|b| (b.name.clone(), b.clone())).collect();
        let successors = layout.members.iter().map(|m| (m.id, m.id)).collect();
        Self { members, draining, buckets, successors, only_grows: true }
    }

    /// Changes a member's address. A draining predecessor with the same name and address is updated
    /// too, because that match identifies its disk as lost rather than temporarily offline.
    fn readdress(&mut self, id: NodeId, address: &Arc<str>) -> Result<(), LayoutError> {
        let before = self.member(id)?.clone();
        let has_place =
            |was: &&mut Member| (&was.name, &was.address) == (&before.name, &before.address);
        self.draining.values_mut().filter(has_place).for_each(|was| was.address = address.clone());
        self.member(id)?.address = address.clone();
        Ok(())
    }

    fn apply(&mut self, command: &Command) -> Result<(), LayoutError> {
        self.only_grows &= match command {
            Command::Join(_)
            | Command::Forget(_)
            | Command::Upgrade(_)
            | Command::Address(..)
            | Command::BucketSet { .. }
            | Command::BucketExpiry { .. }
            | Command::BucketSpread { .. }
            | Command::BucketRestore { .. } => true,
            Command::BucketCreate(new) => self.buckets.values().any(|bucket| bucket.n == new.n),
            Command::Leave(_)
            | Command::Remove(_)
            | Command::Replace { .. }
            | Command::Weight(..)
            | Command::Zone(..) => false,
        };

        match command {
            Command::Join(member) => self.join(member.clone())?,
            Command::Leave(id) | Command::Remove(id) => {
                self.remove_member(*id)?;
                self.successors.retain(|_, successor| successor != id);
            }
            Command::Replace { old, new } => self.replace(*old, new)?,
            Command::Upgrade(_) => {}
            Command::Forget(id) => {
                self.draining.remove(id).ok_or(LayoutError::NotDraining(*id))?;
            }
            Command::Weight(id, weight) => {
                check_weight(*id, *weight)?;
                self.member(*id)?.weight = *weight;
            }
            Command::Zone(id, zone) => self.member(*id)?.zone = zone.clone(),
            Command::Address(id, address) => self.readdress(*id, address)?,
            Command::BucketCreate(bucket) => {
                let name = || bucket.name.clone();
                bucket.check().map_err(|error| LayoutError::Bucket(name(), error))?;
                self.create_bucket(bucket.clone())?;
            }
            Command::BucketSet { name, r, w } => {
                let bucket = self.bucket(name)?;
                (bucket.r, bucket.w) = (*r, *w);
                check_bucket(bucket)?;
            }
            Command::BucketRestore { name, restore } => self.bucket(name)?.restore = *restore,
            Command::BucketExpiry { name, after_s } => {
                let bucket = self.bucket(name)?;
                bucket.expire_after_s = *after_s;
                check_bucket(bucket)?;
            }
            Command::BucketSpread { name, spread } => self.bucket(name)?.spread = *spread,
        }
        Ok(())
    }

    fn member(&mut self, id: NodeId) -> Result<&mut Member, LayoutError> {
        self.members.get_mut(&id).ok_or(LayoutError::NotMember(id))
    }

    fn bucket(&mut self, name: &BucketName) -> Result<&mut Bucket, LayoutError> {
        self.buckets
            .get_mut(name)
            .filter(|bucket| !bucket.is_deleted())
            .ok_or_else(|| LayoutError::NoSuchBucket(name.clone()))
    }

    fn join(&mut self, member: Member) -> Result<(), LayoutError> {
        check_weight(member.id, member.weight)?;
        if self.members.contains_key(&member.id) {
            return Err(LayoutError::AlreadyMember(member.id));
        }
        if self.draining.contains_key(&member.id) {
            return Err(LayoutError::WasMember(member.id));
        }
        self.members.insert(member.id, member);
        Ok(())
    }

    fn remove_member(&mut self, id: NodeId) -> Result<Member, LayoutError> {
        let member = self.members.remove(&id).ok_or(LayoutError::NotMember(id))?;
        // A node that joins and leaves in the same step has no data to drain.
        if self.successors.contains_key(&id) {
            self.draining.insert(id, member.clone());
        }
        Ok(member)
    }

    fn replace(&mut self, old: NodeId, new: &Member) -> Result<(), LayoutError> {
        if self.members.contains_key(&new.id) {
            return Err(LayoutError::AlreadyMember(new.id));
        }
        let old_zone = self.remove_member(old)?.zone;
        if old_zone != new.zone {
            let new_zone = new.zone.clone();
            let new = new.id;
            return Err(LayoutError::ReplaceAcrossZones { old, old_zone, new, new_zone });
        }
        for successor in self.successors.values_mut().filter(|successor| **successor == old) {
            *successor = new.id;
        }
        self.join(new.clone())
    }

    fn create_bucket(&mut self, bucket: Bucket) -> Result<(), LayoutError> {
        if self.buckets.contains_key(&bucket.name) {
            return Err(LayoutError::BucketExists(bucket.name));
        }
        self.buckets.insert(bucket.name.clone(), bucket);
        Ok(())
    }

    /// Assigns all replicas (P1).
    fn finish(self, before: &Layout, placement: Placement) -> Result<Layout, LayoutError> {
        if self.members.is_empty() {
            return Err(LayoutError::NoMembers);
        }
        if self.members.len() > Layout::MAX_MEMBERS {
            return Err(LayoutError::TooManyMembers(self.members.len()));
        }
        if self.buckets.is_empty() {
            return Err(LayoutError::NoBuckets);
        }

        let members: Vec<Member> = self.members.into_values().collect();
        let buckets: Vec<Bucket> = self.buckets.into_values().collect();
        let sizes = sizes_of(&buckets);
        let mut table = empty_assignments(&members, before.partitions, &sizes);
        mutant!(PlacementIgnoresZones, mutants::merge_zones(&mut table, &members, &sizes, before));
        keep_assignments(&mut table, &members, before, &self.successors);

        let is_new = |(_, member): &(usize, &Member)| !self.successors.contains_key(&member.id);
        let newcomers = members.iter().enumerate().filter(is_new).map(|(at, _)| at as u16);
        let only_grows = self.only_grows && !before.members.is_empty();
        let newcomers: Vec<u16> = newcomers.filter(|_| only_grows).collect();
        // Rebalance only if a command affects placement, so that an aborted change restores the
        // previous owners (L3).
        if !only_grows || !newcomers.is_empty() {
            match placement {
                Placement::Balanced => {
                    table.balance(&newcomers);
                    table.settle_order();
                }
                Placement::Trial => table.fill_rest(),
            }
        }

        let width = table.width();
        let owners = table.into_rows();
        let layout = Layout {
            number: before.number + 1,
            hash: LayoutHash(0),
            partitions: before.partitions,
            members: members.into(),
            draining: self.draining.into_values().collect(),
            buckets: buckets.into(),
            width: width as u8,
            owners: owners.into(),
        };
        Ok(layout.with_hash())
    }
}

fn check_weight(id: NodeId, weight: u32) -> Result<(), LayoutError> {
    let allowed = 1..=Member::MAX_WEIGHT;
    if allowed.contains(&weight) { Ok(()) } else { Err(LayoutError::Weight(id, weight)) }
}

/// Creates an empty assignment table for these members.
fn empty_assignments(members: &[Member], partitions: Partitions, sizes: &[u8]) -> Assignments {
    let mut zones: Vec<&Zone> = members.iter().map(|member| &member.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    let nodes = members.iter().map(|member| AssignableNode {
        id: member.id,
        weight: member.weight,
        zone: zones.partition_point(|&zone| *zone < member.zone) as u16,
    });
    let nodes: Vec<AssignableNode> = nodes.collect();
    Assignments::new(&nodes, zones.len(), partitions.count(), sizes)
}

/// Copies the previous assignments of the remaining members, substituting replacements. If the
/// owner lists get shorter, the remaining owners move up in rank.
fn keep_assignments(
    table: &mut Assignments,
    members: &[Member],
    before: &Layout,
    successors: &BTreeMap<NodeId, NodeId>,
) {
    let index_now = |member: &Member| {
        let successor = successors.get(&member.id)?;
        members.binary_search_by(|m| m.id.cmp(successor)).ok().map(|index| index as u16)
    };
    let now: Vec<Option<u16>> = before.members.iter().map(index_now).collect();
    let shrinks = usize::from(before.width) > table.width();
    for partition in before.partitions.iter() {
        let stay = before.owner_indexes(partition).iter().map(|&owner| now[usize::from(owner)]);
        let stay = stay.enumerate().filter_map(|(rank, node)| Some((rank, node?)));
        for (place, (rank, node)) in stay.enumerate() {
            table.assign(partition.0, if shrinks { place } else { rank }, node);
        }
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `owner-listed-twice`: makes the last partition's first owner its last owner too.
    pub(super) fn list_owner_twice(layout: Layout) -> Layout {
        let mut owners = layout.owners.to_vec();
        let end = owners.len();
        owners[end - 1] = owners[end - usize::from(layout.width)];
        Layout { owners: owners.into(), ..layout }.with_hash()
    }

    /// `placement-ignores-zones`: at bootstrap, puts all members of the empty table in one zone.
    pub(super) fn merge_zones(
        table: &mut Assignments,
        members: &[Member],
        sizes: &[u8],
        before: &Layout,
    ) {
        if before.members.is_empty() {
            let node = |it: &Member| AssignableNode { id: it.id, weight: it.weight, zone: 0 };
            let nodes: Vec<AssignableNode> = members.iter().map(node).collect();
            *table = Assignments::new(&nodes, 1, before.partitions.count(), sizes);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use proptest::prelude::*;

    use super::*;
    use crate::bucket::Kind;

    fn member(id: u64, zone: u8) -> Member {
        let zone = Zone(format!("z{zone}").into());
        Member { id: NodeId(id), name: "n".into(), address: "host:1".into(), zone, weight: 1 }
    }

    fn command() -> impl Strategy<Value = Command> {
        (0..6, 0..12_u64, 1..=5_u8).prop_map(|(kind, id, number)| match kind {
            0 => Command::Leave(NodeId(id)),
            1 => Command::Weight(NodeId(id), number.into()),
            2 => Command::Zone(NodeId(id), member(id, number).zone),
            3 => {
                let name = BucketName::new(&format!("b{id}")).expect("a valid name");
                Command::BucketCreate(Bucket::new(name, Kind::Cart, number))
            }
            _ => Command::Join(member(id, number)),
        })
    }

    fn spans(layout: &Layout) -> Vec<usize> {
        let of_size = |n| layout.partitions.iter().map(move |p| layout.zones_spanned(p, n));
        layout.sizes().into_iter().flat_map(of_size).collect()
    }

    proptest! {
        #[test]
        fn trial_placement_spans_as_many_zones_as_a_balanced_one(
            steps in prop::collection::vec(prop::collection::vec(command(), 1..4), 40)
        ) {
            let partitions = Partitions::new(16).expect("a power of two");
            let first = Layout::form([member(0, 1)], partitions, Bucket::built_in());
            let mut layout = first.expect("the layout is valid");
            for commands in steps {
                let trial = layout.derive(&commands, Placement::Trial);
                let balanced = layout.derive(&commands, Placement::Balanced);
                prop_assert_eq!(trial.as_ref().map(spans), balanced.as_ref().map(spans));
                layout = balanced.unwrap_or(layout);
            }
        }
    }
}
