//! Collection of a key range from all nodes, in an order that cannot miss a record in transit.
//!
//! Hinted handoff moves records during a backup: a fallback replica sends its copy to the owners
//! and then drops it. Nodes that own less of a partition are therefore read before those that own
//! more, so whatever the former have dropped, the latter have. A range is accepted only if all
//! nodes were read in that order and in the same view; otherwise it is read again.
//!
//! Pages are limited by size, so each node's page ends at a different key. The range ends at the
//! smallest of these keys. Records beyond it are discarded and read again with the next range, to
//! preserve the order.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use cartwheel_client::{
    PageMismatch, check_page,
    copies::{CopyPage, CopyQuery},
};
use cartwheel_protocol::{
    id::NodeId,
    key::{Key, Partition, RecordKey},
};
use futures::future::join_all;

use crate::{
    error::BackupError,
    manifest::Coverage,
    merge::{Merged, Merger},
};

/// A node of the cluster that is read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct NodeInfo {
    pub(crate) id: NodeId,
    /// Its name and id, for people.
    pub(crate) name: String,
    pub(crate) address: String,
}

/// The cluster that is read.
pub(crate) trait Nodes {
    /// The members, and the nodes that drain.
    async fn listed(&self) -> Result<Vec<NodeInfo>, String>;

    /// For how many sizes of bucket the node probably owns the partition.
    fn owned_sizes(&self, node: NodeId, partition: Partition) -> u8;

    /// Asks a node for a page.
    async fn copies(&self, node: &NodeInfo, query: CopyQuery) -> Result<CopyPage, String>;
}

/// How long things are waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// A node that has been silent for this long is taken for away.
    pub(crate) silence: Duration,
    /// One that is away is asked again after this time.
    pub(crate) away: Duration,
    /// Once views have differed for this long, ranges are taken as they are until views agree.
    pub(crate) views: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let s = Duration::from_secs;
        Self { silence: s(10), away: s(15), views: s(10) }
    }
}

/// Reads a cluster, range by range.
pub(crate) struct Collector<N> {
    nodes: N,
    timeouts: Timeouts,
    table: Vec<Row>,
    /// Since when views differ.
    unsettled: Option<Instant>,
    /// The latest failure of a request for a page, with its node's name.
    last_error: Option<String>,
}

/// What is known of one node.
struct Row {
    node: NodeInfo,
    /// Its place in the order for the present partition.
    owned_sizes: u8,
    silence: Option<Silence>,
}

#[derive(Clone, Copy)]
struct Silence {
    since: Instant,
    asked: Instant,
}

/// The merged records of a range of keys.
#[derive(Debug, Default)]
pub(crate) struct Range {
    pub(crate) merged: Merged,
    /// The key after which the next range begins; `None` at the end of the partition.
    pub(crate) next: Option<Key>,
    /// The nodes that were away.
    pub(crate) away: Vec<String>,
    /// The nodes that reported corrupt records.
    pub(crate) corrupt: Vec<String>,
    /// Whether the nodes went by different views for so long that it was taken as it was.
    pub(crate) is_unsettled: bool,
}

impl Range {
    /// Adds the copies that could not be read in this range to a backup's coverage.
    pub(crate) fn add_to(&self, coverage: &mut Coverage) {
        coverage.unavailable.extend(self.away.iter().cloned());
        let with_reason = |node: &String| (node.clone(), "it has corrupt records".to_owned());
        coverage.corrupt.extend(self.corrupt.iter().map(with_reason));
        coverage.max_incomplete = coverage.max_incomplete.max(self.away.len() + self.corrupt.len());
        coverage.is_unsettled |= self.is_unsettled;
    }
}

/// What is wrong with the answers for a range.
#[derive(Debug, Eq, PartialEq)]
enum RetryReason {
    /// A node is silent, and may only be slow.
    Silent,
    /// A node was asked at the wrong place in the order.
    Order,
    /// The views differ, or list a node that was not asked.
    Views,
}

impl<N: Nodes> Collector<N> {
    pub(crate) fn new(nodes: N, timeouts: Timeouts) -> Self {
        Self { nodes, timeouts, table: Vec::new(), unsettled: None, last_error: None }
    }

    /// Begins a partition.
    pub(crate) fn begin(&mut self, partition: Partition) {
        for row in &mut self.table {
            row.owned_sizes = self.nodes.owned_sizes(row.node.id, partition);
        }
    }

    /// Reads the next range of a partition from all nodes, and merges what they hold.
    pub(crate) async fn range(
        &mut self,
        query: &CopyQuery,
        merger: &Merger,
    ) -> Result<Range, BackupError> {
        let mut pause = Duration::from_millis(1);
        loop {
            if self.table.is_empty() {
                self.refresh(query.partition).await?;
            }
            let (pages, views_agree) = self.query_all(query).await;
            let is_unsettled = match self.check(&pages, views_agree) {
                Ok(()) => false,
                Err(RetryReason::Order) => continue,
                Err(RetryReason::Views) if self.views_differ_for() >= self.timeouts.views => true,
                Err(why @ (RetryReason::Views | RetryReason::Silent)) => {
                    if why == RetryReason::Views {
                        self.refresh(query.partition).await?;
                    }
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(Duration::from_millis(200));
                    continue;
                }
            };
            if !is_unsettled {
                self.unsettled = None;
            }
            if pages.is_empty() {
                let why = self.last_error.as_deref().unwrap_or("no member responds at its address");
                return Err(BackupError::Cluster(format!("no node can be read: {why}")));
            }
            let silent = self.table.iter().filter(|row| row.silence.is_some());
            let away = silent.map(|row| row.node.name.clone()).collect();
            let is_corrupt =
                |id| pages.iter().any(|page| page.node == id && !page.corrupt.is_empty());
            let corrupt = self.table.iter().filter(|row| is_corrupt(row.node.id));
            let corrupt = corrupt.map(|row| row.node.name.clone()).collect();
            return Ok(Range {
                away,
                corrupt,
                is_unsettled,
                ..merge(query.partition, &pages, merger)
            });
        }
    }

    fn views_differ_for(&mut self) -> Duration {
        self.unsettled.get_or_insert_with(Instant::now).elapsed()
    }

    /// Asks for the list of nodes again, and keeps what is known of each.
    async fn refresh(&mut self, partition: Partition) -> Result<(), BackupError> {
        let listed = match self.nodes.listed().await {
            Ok(listed) => listed,
            // The known ones will do until one of them answers.
            Err(_) if !self.table.is_empty() => return Ok(()),
            Err(why) => return Err(BackupError::Cluster(why)),
        };
        let mut before = std::mem::take(&mut self.table);
        for node in listed {
            let known = before.iter().position(|row| row.node.id == node.id);
            let row = known.map(|at| before.swap_remove(at)).unwrap_or_else(|| {
                let owned_sizes = self.nodes.owned_sizes(node.id, partition);
                Row { node: node.clone(), owned_sizes, silence: None }
            });
            self.table.push(Row { node, ..row });
        }
        Ok(())
    }

    /// Asks all nodes, those that own less first, and records who was silent. Returns their pages,
    /// and whether all were read in the view of the first (rule S1).
    async fn query_all(&mut self, query: &CopyQuery) -> (Vec<CopyPage>, bool) {
        let orders: BTreeSet<u8> = self.table.iter().map(|row| row.owned_sizes).collect();
        let mut pages: Vec<CopyPage> = Vec::new();
        let mut views_agree = true;
        for order in orders {
            let nodes = &self.nodes;
            let timeouts = &self.timeouts;
            let is_due = |row: &Row| row.silence.is_none_or(|silence| silence.is_due(timeouts));
            let group = self.table.iter_mut().filter(|row| row.owned_sizes == order);
            let asking = group.filter(|row| is_due(row)).map(|row| async move {
                let answer = nodes.copies(&row.node, query.clone()).await;
                (row, answer, Instant::now())
            });
            for (row, answer, now) in join_all(asking).await {
                let since = row.silence.map_or(now, |silence| silence.since);
                row.silence = Some(Silence { since, asked: now });
                let page = match answer {
                    Ok(page) => page,
                    Err(why) => {
                        self.last_error = Some(format!("{}: {why}", row.node.name));
                        continue;
                    }
                };
                let view = pages.first().unwrap_or(&page).view;
                match check_page((row.node.id, view), (page.node, page.view)) {
                    Ok(()) => {}
                    Err(PageMismatch::OlderView | PageMismatch::NewerView) => views_agree = false,
                    Err(PageMismatch::WrongNode) => continue,
                }
                row.silence = None;
                pages.push(page);
            }
        }
        (pages, views_agree)
    }

    /// Checks that nothing can have slipped through, and learns the right order.
    fn check(&mut self, pages: &[CopyPage], views_agree: bool) -> Result<(), RetryReason> {
        let may_be_slow = |silence: Silence| !silence.is_away(&self.timeouts);
        if self.table.iter().any(|row| row.silence.is_some_and(may_be_slow)) {
            return Err(RetryReason::Silent);
        }
        let is_known = |node: &NodeId| self.table.iter().any(|row| row.node.id == *node);
        if !views_agree || !pages.iter().flat_map(|page| &page.listed).all(is_known) {
            return Err(RetryReason::Views);
        }
        let mut in_order = true;
        for row in &mut self.table {
            if let Some(page) = pages.iter().find(|page| page.node == row.node.id) {
                in_order &= row.owned_sizes == page.owned_sizes;
                row.owned_sizes = page.owned_sizes;
            }
        }
        if in_order { Ok(()) } else { Err(RetryReason::Order) }
    }
}

impl Silence {
    fn is_away(self, timeouts: &Timeouts) -> bool {
        self.since.elapsed() >= timeouts.silence
    }

    /// Whether the node is asked again: always until it is taken for away.
    fn is_due(self, timeouts: &Timeouts) -> bool {
        !self.is_away(timeouts) || self.asked.elapsed() >= timeouts.away
    }
}

/// Merges pages up to the first key with which one of them ends.
fn merge(partition: Partition, pages: &[CopyPage], merger: &Merger) -> Range {
    let next = CopyPage::common_end(pages);
    let mut merged = Merged::new();
    for (key, object) in pages.iter().flat_map(|page| &page.copies) {
        if next.is_none_or(|next| key <= next) {
            merger.add(&mut merged, RecordKey { partition, key: key.clone() }, object.clone());
        }
    }
    Range { merged, next: next.cloned(), ..Range::default() }
}

#[cfg(test)]
mod tests;
