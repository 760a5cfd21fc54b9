//! The quorum of a listing: which pages count, and when there are enough of them. No I/O.
//!
//! The rule is that of a strict read (rule L2). A page counts only if it comes from the expected
//! node, was read in the client's view, and the node owns the partition in that view. While the
//! layout changes, both layouts need a quorum: the new owners may not have caught up yet, and the
//! old ones may not know that the change has finished.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use cartwheel_protocol::{
    CopyPage,
    bucket::Bucket,
    id::NodeId,
    key::{Key, Partition},
    object::{MergePolicy, Object},
    view::View,
};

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

/// Checks that a page comes from the expected node in the expected view (rule S1). Both arguments
/// are a node id and a view.
///
/// # Errors
/// Returns the [`PageMismatch`] otherwise.
pub fn check_page<V: Ord>(expected: (NodeId, V), found: (NodeId, V)) -> Result<(), PageMismatch> {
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
    view: &'a View,
    bucket: &'a Bucket,
    partition: Partition,
    is_strict: bool,
    /// The pages that count, by the node that was asked.
    pages: BTreeMap<NodeId, CopyPage>,
}

/// The result of a query.
pub(super) struct KeyPage {
    /// The keys that have a live entry or a corrupt replica.
    pub(super) keys: BTreeSet<Key>,
    /// The key after which the next page begins; `None` at the end of the partition.
    pub(super) next: Option<Key>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(
        view: &'a View,
        bucket: &'a Bucket,
        partition: Partition,
        is_strict: bool,
    ) -> Self {
        Self { view, bucket, partition, is_strict, pages: BTreeMap::new() }
    }

    /// Counts the response of the node `asked`. View bumps are ignored, because they change no
    /// owner.
    pub(super) fn add(&mut self, asked: NodeId, page: CopyPage) -> Result<(), PageMismatch> {
        check_page((asked, self.view.id().epoch()), (page.node, page.view.epoch()))?;
        self.pages.insert(asked, page);
        Ok(())
    }

    /// Checks that the pages are a quorum in every layout.
    pub(super) fn check_quorum(&self) -> Result<(), Error> {
        let layouts = if Mutant::OneLayoutCounts.is_on() { 1 } else { 2 };
        for layout in self.view.layouts().take(layouts) {
            // The next layout may delete the bucket.
            let bucket = layout.bucket(&self.bucket.name).filter(|bucket| !bucket.is_deleted());
            let Some(bucket) = bucket else { continue };
            let counts = |node: &&NodeId| {
                layout.owns(**node, self.partition, bucket.n) || Mutant::NonOwnerCounts.is_on()
            };
            let have = self.pages.keys().filter(counts).count() as u8;
            let all = bucket.n.min(layout.owners(self.partition).len() as u8);
            let overlap = if self.is_strict { 0 } else { (all + 1).saturating_sub(bucket.w) };
            let need = bucket.strict_r.max(overlap).min(all).max(1);
            if have < need {
                return Err(Error::Unavailable { have, need });
            }
        }
        Ok(())
    }

    /// Merges the pages up to the end of the shortest.
    pub(super) fn into_page(self) -> KeyPage {
        let pages: Vec<CopyPage> = self.pages.into_values().collect();
        let next = CopyPage::common_end(&pages);
        let policy = MergePolicy::of(self.bucket);
        let mut merged: BTreeMap<&Key, Object> = BTreeMap::new();
        for (key, object) in pages.iter().flat_map(|page| &page.copies) {
            let known = merged.entry(key).or_default();
            *known = known.merge(object, policy);
        }
        merged.retain(|_, object| !object.entries().is_empty());
        // A corrupt replica may have held a newer write, so only a read can tell.
        let keys = merged.into_keys().chain(pages.iter().flat_map(|page| &page.corrupt));
        let keys = keys.filter(|key| next.is_none_or(|next| *key <= next));
        KeyPage { keys: keys.cloned().collect(), next: next.cloned() }
    }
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
