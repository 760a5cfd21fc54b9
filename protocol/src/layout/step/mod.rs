//! Rebalancing: computes the next layout from the present one and a list of commands.
//!
//! The commands change the members and buckets. Then each node's fair share is computed
//! (`share.rs`), replicas are moved until the load matches it (`balance.rs`, on the table in
//! `seats.rs`), and each partition's owners are ordered (`order.rs`). The parent module describes
//! the algorithm.

mod balance;
mod order;
mod seats;
mod share;

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};

use crate::{
    bucket::{Bucket, BucketError, BucketName, Spread},
    id::{NodeId, Zone},
    key::Partitions,
    layout::{
        command::{Command, Member},
        error::LayoutError,
        layout::{Layout, LayoutHash, sizes_of},
        step::seats::{SeatedNode, Seats},
    },
};

impl Layout {
    /// Layout 1: the step from a layout without members to one with these.
    ///
    /// Buckets are taken with any `cancelled_bound`, because models use small ones. The errors are
    /// those of [`Layout::step`].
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
        draft.finish(&empty, false)
    }

    /// The next layout: this one with all commands applied in order. Deterministic.
    ///
    /// It fails when a command does not fit. It also fails, unless `accept_loss`, when the first
    /// `n` owners of some partition, for an `n` in use, would span fewer zones than both `n` and
    /// the zones of this layout, or fewer than a bucket with spread `zone` has to write to (rule
    /// L0). Which nodes are dead is not known here: whether partitions have enough living owners,
    /// [`Plan::below_quorum`] tells.
    ///
    /// [`Plan::below_quorum`]: crate::layout::Plan::below_quorum
    pub fn step(&self, commands: &[Command], accept_loss: bool) -> Result<Self, LayoutError> {
        let mut draft = Draft::of(self);
        for command in commands {
            draft.apply(command)?;
        }
        draft.finish(self, accept_loss)
    }

    /// Refuses a layout whose owners span fewer zones than the members of `before` lie in, or than
    /// a bucket with spread `zone` needs. A bucket that was short of zones before and is no shorter
    /// now is no reason to refuse: otherwise an accepted loss would hold up every later command,
    /// those that repair it included.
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

    /// Whether in this layout the bucket needed as many zones as now, or more, and its owners
    /// spanned `zones` at most.
    fn was_as_short(&self, bucket: &Bucket, zones: usize) -> bool {
        let had = |was: &Bucket| was.w.max(was.strict_w) >= bucket.w.max(bucket.strict_w);
        let spans = self.partitions.iter().map(|partition| self.zones_spanned(partition, bucket.n));
        self.bucket(&bucket.name).is_some_and(had) && spans.min().is_some_and(|had| had <= zones)
    }
}

/// Checks that a bucket's numbers fit together; any `cancelled_bound` does.
fn check_bucket(bucket: &Bucket) -> Result<(), LayoutError> {
    match bucket.check() {
        Ok(()) | Err(BucketError::CancelledBound(_)) => Ok(()),
        Err(error) => Err(LayoutError::Bucket(bucket.name.clone(), error)),
    }
}

/// A layout in the making: commands change its members and buckets, the seats are still those of
/// the layout before.
struct Draft {
    members: BTreeMap<NodeId, Member>,
    draining: BTreeMap<NodeId, Member>,
    buckets: BTreeMap<BucketName, Bucket>,
    /// For each member of the layout before that keeps its seats or was replaced: the node that has
    /// them.
    heirs: BTreeMap<NodeId, NodeId>,
    /// Whether joins are the only commands so far that change seats or shares.
    only_grows: bool,
}

impl Draft {
    fn of(layout: &Layout) -> Self {
        let by_id = |list: &[Member]| list.iter().map(|m| (m.id, m.clone())).collect();
        let members = by_id(&layout.members);
        let draining = by_id(&layout.draining);
        let buckets = layout.buckets.iter().map(|b| (b.name.clone(), b.clone())).collect();
        let heirs = layout.members.iter().map(|m| (m.id, m.id)).collect();
        Self { members, draining, buckets, heirs, only_grows: true }
    }

    /// Gives a member another address. A former member whose place it took, by name and address,
    /// stays in that place: so it is told from one whose disk may be there and come back.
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
            | Command::Address(..)
            | Command::BucketSet { .. }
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
                self.take_out(*id)?;
                self.heirs.retain(|_, heir| heir != id);
            }
            Command::Replace { old, new } => self.replace(*old, new)?,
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

    fn take_out(&mut self, id: NodeId) -> Result<Member, LayoutError> {
        let member = self.members.remove(&id).ok_or(LayoutError::NotMember(id))?;
        // A node that joins and leaves in one step never was a member.
        if self.heirs.contains_key(&id) {
            self.draining.insert(id, member.clone());
        }
        Ok(member)
    }

    fn replace(&mut self, old: NodeId, new: &Member) -> Result<(), LayoutError> {
        if self.members.contains_key(&new.id) {
            return Err(LayoutError::AlreadyMember(new.id));
        }
        let old_zone = self.take_out(old)?.zone;
        if old_zone != new.zone {
            let new_zone = new.zone.clone();
            let new = new.id;
            return Err(LayoutError::ReplaceAcrossZones { old, old_zone, new, new_zone });
        }
        for heir in self.heirs.values_mut().filter(|heir| **heir == old) {
            *heir = new.id;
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

    /// Gives every seat its owner and checks the result.
    fn finish(self, before: &Layout, accept_loss: bool) -> Result<Layout, LayoutError> {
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
        let mut seats = vacant_seats(&members, before.partitions, &sizes_of(&buckets));
        keep_seats(&mut seats, &members, before, &self.heirs);
        let is_new = |(_, member): &(usize, &Member)| !self.heirs.contains_key(&member.id);
        let newcomers = members.iter().enumerate().filter(is_new).map(|(at, _)| at as u16);
        let only_grows = self.only_grows && !before.members.is_empty();
        let newcomers: Vec<u16> = newcomers.filter(|_| only_grows).collect();
        // A step without a command that bears on seats moves none: an abort gives the layout before
        // (L3).
        if !only_grows || !newcomers.is_empty() {
            seats.balance(&newcomers);
            seats.settle_order();
        }
        let layout = Layout {
            number: before.number + 1,
            hash: LayoutHash(0),
            partitions: before.partitions,
            members: members.into(),
            draining: self.draining.into_values().collect(),
            buckets: buckets.into(),
            width: seats.width() as u8,
            owners: seats.into_rows().into(),
        };
        let layout = layout.with_hash();
        if !accept_loss {
            layout.check_zones(before)?;
        }
        Ok(layout)
    }
}

fn check_weight(id: NodeId, weight: u32) -> Result<(), LayoutError> {
    let allowed = 1..=Member::MAX_WEIGHT;
    if allowed.contains(&weight) { Ok(()) } else { Err(LayoutError::Weight(id, weight)) }
}

/// A table without owners for these members.
fn vacant_seats(members: &[Member], partitions: Partitions, sizes: &[u8]) -> Seats {
    let mut zones: Vec<&Zone> = members.iter().map(|member| &member.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    let nodes = members.iter().map(|member| SeatedNode {
        id: member.id,
        weight: member.weight,
        zone: zones.partition_point(|&zone| *zone < member.zone) as u16,
    });
    let nodes: Vec<SeatedNode> = nodes.collect();
    Seats::new(&nodes, zones.len(), partitions.count(), sizes)
}

/// Gives the members that stay, or their heirs, the seats that they had. When partitions get fewer
/// owners, those that are left move up.
fn keep_seats(
    seats: &mut Seats,
    members: &[Member],
    before: &Layout,
    heirs: &BTreeMap<NodeId, NodeId>,
) {
    let index_now = |member: &Member| {
        let heir = heirs.get(&member.id)?;
        members.binary_search_by(|m| m.id.cmp(heir)).ok().map(|index| index as u16)
    };
    let now: Vec<Option<u16>> = before.members.iter().map(index_now).collect();
    let shrinks = usize::from(before.width) > seats.width();
    for partition in before.partitions.iter() {
        let stay = before.owner_indexes(partition).iter().map(|&owner| now[usize::from(owner)]);
        let stay = stay.enumerate().filter_map(|(rank, node)| Some((rank, node?)));
        for (place, (rank, node)) in stay.enumerate() {
            seats.seat(partition.0, if shrinks { place } else { rank }, node);
        }
    }
}
