//! The quorum of a listing: which pages count, and when there are enough of them. No I/O.
//!
//! The rule is that of a strict read (rule L2), for every partition of a range. A page counts only
//! if it comes from the expected node, was read in the client's view, and the node owns the
//! partition in that view. While the layout changes, both layouts need a quorum: the new owners may
//! not have caught up yet, and the old ones may not know that the change has finished.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use cartwheel_protocol::{bucket::Bucket, key::Partition, version::Dot};
use cartwheel_rpc::{
    listing::{ListPage, ListQuery, Position, Versions},
    members::Member,
    service::Directory,
};

use super::{Listed, RecordVersion};
use crate::error::Error;

/// The reason why a page of a listing or a backup does not count.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PageMismatch {
    /// Another node answered at the expected node's address (rule I1).
    WrongNode,
    /// The node has not adopted the expected view yet.
    OlderView,
    /// The node has moved on to a newer view, and may have handed off its records.
    NewerView,
}

/// Checks that a page comes from the expected node in the expected view (rule G6). Both arguments
/// are a node id and a view.
///
/// # Errors
/// Returns the [`PageMismatch`] otherwise.
pub fn check_page<V: Ord>(expected: (u64, V), found: (u64, V)) -> Result<(), PageMismatch> {
    if found.0 != expected.0 && !Mutant::AnyNodeCounts.is_on() {
        return Err(PageMismatch::WrongNode);
    }
    match found.1.cmp(&expected.1) {
        _ if Mutant::AnyViewCounts.is_on() => Ok(()),
        Ordering::Less => Err(PageMismatch::OlderView),
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(PageMismatch::NewerView),
    }
}

/// The responses to one query in one view.
pub(super) struct Tally<'a> {
    view: &'a Directory,
    query: &'a ListQuery,
    is_strict: bool,
    /// The pages that count, by the node that was asked.
    pages: BTreeMap<u64, ListPage>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(view: &'a Directory, query: &'a ListQuery, is_strict: bool) -> Self {
        Self { view, query, is_strict, pages: BTreeMap::new() }
    }

    /// Counts the response of the node `asked`. Raises of the view are ignored, because they change
    /// no owner.
    pub(super) fn add(&mut self, asked: u64, page: ListPage) -> Result<(), PageMismatch> {
        check_page((asked, self.view.epoch()), (page.node, page.view.epoch()))?;
        self.pages.insert(asked, page);
        Ok(())
    }

    /// Returns the nodes to ask: each owner of a queried partition in any layout, once.
    pub(super) fn owners(&self) -> Vec<&'a Member> {
        let Directory { view, members, joining, .. } = self.view;
        let Some(bucket) = self.view.bucket(&self.query.bucket) else { return Vec::new() };
        let partitions = (self.query.from.partition..self.query.end).map(Partition);
        let owners: BTreeSet<_> = partitions.flat_map(|at| view.all_owners(at, bucket.n)).collect();
        members.iter().chain(joining).filter(|member| owners.contains(&member.id)).collect()
    }

    /// Checks that every partition up to the end of the shortest page has a quorum in every layout.
    pub(super) fn check_quorum(&self) -> Result<(), Error> {
        let end = self.end();
        let partitions = self.query.from.partition..self.query.end;
        let partitions = partitions.take_while(|partition| Position::start_of(*partition) < end);
        let layouts = if Mutant::OneLayoutCounts.is_on() { 1 } else { 2 };
        for layout in self.view.view.layouts().take(layouts) {
            // The next layout may delete the bucket.
            let is_listed = |bucket: &&Bucket| bucket.name.as_str() == self.query.bucket;
            let Some(bucket) = layout.live_buckets().find(is_listed) else { continue };
            for partition in partitions.clone() {
                let owners =
                    Vec::from_iter(layout.owners(Partition(partition)).take(bucket.n.into()));
                let counts = |node: &&u64| {
                    owners.iter().any(|owner| owner.0 == **node) || Mutant::NonOwnerCounts.is_on()
                };
                let have = self.pages.keys().filter(counts).count() as u8;
                let all = owners.len() as u8;
                let overlap = if self.is_strict { 0 } else { (all + 1).saturating_sub(bucket.w) };
                let need = bucket.strict_r.max(overlap).min(all).max(1);
                if have < need {
                    return Err(Error::Unavailable { have, need });
                }
            }
        }
        Ok(())
    }

    /// Merges the pages up to the end of the shortest. Returns the live keys and that position.
    pub(super) fn into_page(self) -> (Vec<Listed>, Position) {
        let end = self.end();
        let mut replicas: BTreeMap<Position, Vec<Option<Versions>>> = BTreeMap::new();
        for (position, versions) in self.pages.into_values().flat_map(|page| page.keys) {
            if position < end {
                replicas.entry(position).or_default().push(versions);
            }
        }
        let listed = replicas.into_iter().filter_map(|(position, replicas)| {
            let intact: Option<Vec<Versions>> = replicas.into_iter().collect();
            let live = intact.as_deref().map(live_dots);
            let is_deleted = live.as_ref().is_some_and(Vec::is_empty);
            (!is_deleted).then(|| Listed { key: position.name, version: live.map(RecordVersion) })
        });
        (listed.collect(), end)
    }

    /// Returns the position at which the shortest page ends.
    fn end(&self) -> Position {
        let ends = self.pages.values().map(|page| page.next.clone());
        ends.fold(Position::start_of(self.query.end), Position::min)
    }
}

/// Returns the writes that no replica has overwritten or removed.
fn live_dots(replicas: &[Versions]) -> Vec<Dot> {
    let keeps = |replica: &Versions, dot: &Dot| {
        !replica.seen.covers(*dot) || replica.live.binary_search(dot).is_ok()
    };
    let dots: BTreeSet<Dot> = replicas.iter().flat_map(|replica| &replica.live).copied().collect();
    dots.into_iter().filter(|dot| replicas.iter().all(|replica| keeps(replica, dot))).collect()
}

/// A deliberate bug that the model must catch. Only this crate's unit tests can switch one on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(clippy::enum_variant_names, reason = "each name is a sentence")]
pub(super) enum Mutant {
    /// The page of a node that does not own the partition counts.
    NonOwnerCounts,
    /// The page's view is not compared with the client's.
    AnyViewCounts,
    /// A page counts for the expected node although another one sent it.
    AnyNodeCounts,
    /// A quorum of the older layout suffices in a joint view.
    OneLayoutCounts,
}

#[cfg(test)]
thread_local! {
    /// The mutant that is switched on in the current thread.
    pub(super) static MUTANT: std::cell::Cell<Option<Mutant>> =
        const { std::cell::Cell::new(None) };
}

impl Mutant {
    #[cfg(not(test))]
    fn is_on(self) -> bool {
        false
    }

    #[cfg(test)]
    fn is_on(self) -> bool {
        MUTANT.get() == Some(self)
    }
}
