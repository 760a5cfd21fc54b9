//! Ring metrics: balance, data movement and failover load. They work on any placement scheme, so
//! that naive schemes can serve as negative controls.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_protocol::{
    id::{NodeId, Zone},
    key::Partition,
    ring::{Layout, Member},
};

/// A message that describes a missed target.
pub(crate) type Missed = String;

/// The preference lists that a placement scheme produces, as node ids.
#[derive(Clone)]
pub(crate) struct Ring {
    pub(crate) members: Vec<Member>,
    /// Every partition's preference list (owners, then fallbacks), by replication factor.
    pub(crate) lists: BTreeMap<u8, Vec<Vec<u64>>>,
}

/// The worst-case effect of one node's failure on the survivors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    /// The highest coordination load of a survivor relative to its share, if the live owners split
    /// the requests evenly.
    pub(crate) coordination: f64,
    /// The highest relative coordination load if the first live owner always coordinates.
    pub(crate) first_living: f64,
    /// The highest slot count of a survivor relative to its share.
    pub(crate) replicas: f64,
    /// The smallest fraction of the survivors that take over a slot of the failed node.
    pub(crate) spread: f64,
}

impl Ring {
    /// Extracts a layout's owners and fallbacks.
    pub(crate) fn of(layout: &Layout) -> Self {
        Self::from_lists(layout, |n, p| layout.preference_list(p, n))
    }

    /// Extracts only the owners, which is much faster but insufficient for [`Ring::failover`].
    pub(crate) fn of_owners(layout: &Layout) -> Self {
        Self::from_lists(layout, |n, p| layout.owners(p).take(usize::from(n)).collect())
    }

    fn from_lists(layout: &Layout, list: impl Fn(u8, Partition) -> Vec<NodeId>) -> Self {
        let ids = |n, p| list(n, p).into_iter().map(|id| id.0).collect();
        let lists = |n| (n, layout.partitions().iter().map(|p| ids(n, p)).collect());
        let lists = layout.sizes().into_iter().map(lists).collect();
        Self { members: layout.members().to_vec(), lists }
    }

    /// The owners of each partition for replication factor `n`.
    pub(crate) fn owners(&self, n: u8) -> impl Iterator<Item = &[u64]> {
        let count = self.width(n);
        self.lists[&n].iter().map(move |list| &list[..count])
    }

    /// The number of owners of a partition.
    pub(crate) fn width(&self, n: u8) -> usize {
        self.members.len().min(usize::from(n))
    }

    /// Counts the slots of each node.
    pub(crate) fn loads(&self, n: u8) -> BTreeMap<u64, u32> {
        let mut loads: BTreeMap<u64, u32> = self.members.iter().map(|m| (m.id.0, 0)).collect();
        for owner in self.owners(n).flatten() {
            *loads.get_mut(owner).expect("owners are members") += 1;
        }
        loads
    }

    /// Counts the slots whose owner differs from `before`.
    pub(crate) fn moved_since(&self, before: &Self, n: u8) -> usize {
        let gained = |(old, new): (&[u64], &[u64])| new.iter().filter(|o| !old.contains(o)).count();
        before.owners(n).zip(self.owners(n)).map(gained).sum()
    }

    /// Computes each node's feasible share by floating-point water-filling, with one global level
    /// and a separate level for each zone that reaches its bound.
    pub(crate) fn shares(&self, n: u8) -> BTreeMap<u64, f64> {
        let partitions = self.lists[&n].len() as f64;
        let zones: BTreeSet<_> = self.members.iter().map(|m| &m.zone).collect();
        let size = self.width(n);
        let most = if zones.len() >= size { partitions } else { f64::INFINITY };
        let least = if zones.len() <= size { partitions } else { 0.0 };
        let share = |m: &Member, level: f64| (level * f64::from(m.weight)).min(partitions);
        let sum = |zone: &Zone, level| -> f64 {
            self.members.iter().filter(|m| m.zone == *zone).map(|m| share(m, level)).sum()
        };
        let solve = |reached: &dyn Fn(f64) -> bool| {
            let mut low = 0.0;
            let mut high = partitions;
            for _ in 0..100 {
                let middle = (low + high) / 2.0;
                if reached(middle) { high = middle } else { low = middle }
            }
            high
        };
        let level = solve(&|level| {
            let total: f64 = zones.iter().map(|zone| sum(zone, level).clamp(least, most)).sum();
            total >= partitions * size as f64 - 1e-6
        });
        let level_of = |zone: &Zone| match sum(zone, level) {
            slots if slots > most => solve(&|level| sum(zone, level) >= most - 1e-6),
            slots if slots < least => solve(&|level| sum(zone, level) >= least - 1e-6),
            _ => level,
        };
        self.members.iter().map(|m| (m.id.0, share(m, level_of(&m.zone)))).collect()
    }

    /// Checks that each node's load is at most `limit` times its share, or its share rounded up.
    pub(crate) fn check_loads(&self, n: u8, limit: f64) -> Result<(), Missed> {
        let shares = self.shares(n);
        for (id, load) in self.loads(n) {
            let share = shares[&id];
            let load = f64::from(load);
            if load > (limit * share).max(whole(share)) {
                return Err(format!("n={n}: load of {id:x} is {load}, its share {share:.2}"));
            }
        }
        Ok(())
    }

    /// Checks that the moved slots are at most `limit` times the share of `node`, or that share
    /// rounded up.
    pub(crate) fn check_moves(
        &self,
        before: &Self,
        node: u64,
        n: u8,
        limit: f64,
    ) -> Result<(), Missed> {
        let sharing = if self.members.iter().any(|m| m.id.0 == node) { self } else { before };
        let share = sharing.shares(n)[&node];
        let moved = self.moved_since(before, n) as f64;
        if moved > (limit * share).max(whole(share)) {
            return Err(format!("n={n}: moves are {moved}, the share {share:.2}"));
        }
        Ok(())
    }

    /// Checks that the owners of every partition span as many zones as possible.
    pub(crate) fn check_zones(&self, n: u8) -> Result<(), Missed> {
        let zone_of: BTreeMap<u64, &Zone> =
            self.members.iter().map(|m| (m.id.0, &m.zone)).collect();
        let zones: BTreeSet<&Zone> = zone_of.values().copied().collect();
        for (partition, owners) in self.owners(n).enumerate() {
            let spanned: BTreeSet<&Zone> = owners.iter().map(|owner| zone_of[owner]).collect();
            if spanned.len() < zones.len().min(owners.len()) {
                return Err(format!("n={n}: zones of q{partition} are {spanned:?}"));
            }
        }
        Ok(())
    }

    /// Checks that any single node's failure spreads its load evenly over the survivors. Assumes
    /// equal shares, and that the live owners split the coordination.
    pub(crate) fn check_failover(&self, n: u8) -> Result<(), Missed> {
        let count = self.members.len();
        let failover = self.failover(n);
        if failover.coordination > 1.15 {
            return Err(format!("n={n}, {count} nodes: coordination {failover:?}"));
        }
        if failover.replicas > 1.25 {
            return Err(format!("n={n}, {count} nodes: replicas {failover:?}"));
        }
        // Require half of the survivors, or fewer if the failed node has too few slots for that.
        let slots = (self.lists[&n].len() * usize::from(n)) as f64 / count as f64;
        let min_spread = (0.4 * slots / (count - 1) as f64).min(0.5);
        if failover.spread < min_spread && usize::from(n) < count && count <= 50 {
            return Err(format!("n={n}, {count} nodes: spread {failover:?}"));
        }
        Ok(())
    }

    /// Checks the failover load when the first live owner always coordinates. The bound allows a
    /// node its share rounded up, plus one partition of the failed node.
    pub(crate) fn check_first_living(&self, n: u8) -> Result<(), Missed> {
        let count = self.members.len() as f64;
        let partitions = self.lists[&n].len() as f64;
        let one_more = (whole(partitions / count) + 1.0) * (count - 1.0) / partitions;
        let first_living = self.failover(n).first_living;
        if first_living > one_more.max(1.15) {
            return Err(format!("n={n}, {count} nodes: first living owner {first_living}"));
        }
        Ok(())
    }

    /// Computes the worst case over all single-node failures, assuming equal shares.
    pub(crate) fn failover(&self, n: u8) -> Failover {
        let count = self.members.len();
        let width = self.width(n);
        let partitions = self.lists[&n].len() as f64;
        let index: BTreeMap<u64, usize> =
            self.members.iter().enumerate().map(|(index, m)| (m.id.0, index)).collect();
        // `carried[node]` is the normal load; `inherited[dead][node]` is added when `dead` fails.
        let mut carried = vec![[0.0; 3]; count];
        let mut inherited = vec![vec![[0.0; 3]; count]; count];
        for list in &self.lists[&n] {
            let list: Vec<usize> =
                list[..count.min(width + 1)].iter().map(|id| index[id]).collect();
            let owners = &list[..width];
            let heir = list.get(width);
            for &owner in owners {
                let part = 1.0 / width as f64;
                let first = if owner == owners[0] { 1.0 } else { 0.0 };
                add(&mut carried[owner], [part, first, 1.0]);
                let living: Vec<usize> = owners.iter().copied().filter(|&o| o != owner).collect();
                let others =
                    if living.is_empty() { heir.into_iter().copied().collect() } else { living };
                for &other in &others {
                    let more = 1.0 / others.len() as f64 - if width > 1 { part } else { 0.0 };
                    let first = if other == others[0] { first } else { 0.0 };
                    add(&mut inherited[owner][other], [more, first, 0.0]);
                }
                if let Some(&heir) = heir {
                    add(&mut inherited[owner][heir], [0.0, 0.0, 1.0]);
                }
            }
        }
        let survivors = (count - 1) as f64;
        let share = partitions / survivors;
        let mut worst =
            Failover { coordination: 0.0, first_living: 0.0, replicas: 0.0, spread: 1.0 };
        for (dead, inherited) in inherited.iter().enumerate() {
            for node in (0..count).filter(|&node| node != dead) {
                let mut total = carried[node];
                add(&mut total, inherited[node]);
                worst.coordination = worst.coordination.max(total[0] / share);
                worst.first_living = worst.first_living.max(total[1] / share);
                let replicas = total[2] / (share * survivors.min(f64::from(n)));
                worst.replicas = worst.replicas.max(replicas);
            }
            let heirs = inherited.iter().filter(|gets| gets[2] > 0.0).count();
            worst.spread = worst.spread.min(heirs as f64 / survivors);
        }
        worst
    }
}

fn add(total: &mut [f64; 3], more: [f64; 3]) {
    for (total, more) in total.iter_mut().zip(more) {
        *total += more;
    }
}

/// Rounds a share up to whole slots, with a tolerance for floating-point error.
pub(crate) fn whole(share: f64) -> f64 {
    (share - 1e-3).ceil().max(1.0)
}
