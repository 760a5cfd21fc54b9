//! Backup of a live cluster: reads a few partitions at a time from every reachable node.

use std::{path::Path, sync::Arc, time::Duration};

use cartwheel_client::{
    Client,
    copies::{CopyPage, CopyQuery},
    service::Directory,
};
use cartwheel_protocol::{bucket::Bucket, id::NodeId, key::Partition};
use futures::future::{join_all, try_join_all};

use crate::{
    collect::{Collector, NodeInfo, Nodes, Range, Timeouts},
    dir::{BackupDir, NewBackup},
    error::BackupError,
    manifest::{Coverage, Origin, select_buckets},
    merge::{Merged, Merger},
    part::PartWriter,
    walk::{Progress, Walk},
};

/// The number of partitions that are read at the same time. Memory holds a page of each node for
/// each of them.
const CONCURRENT_PARTITIONS: usize = 4;

/// The live cluster, as a collector reads it.
#[derive(Clone)]
struct Cluster {
    client: Client,
    directory: Arc<Directory>,
    timeout: Duration,
}

/// Backs up a cluster, or the bucket `only`, into `path`, as [`NewBackup::begin`] allows.
/// `timeout` is the timeout of each request. `on_progress` is called after each partition.
///
/// # Errors
/// [`BackupError`].
pub async fn back_up(
    client: &Client,
    path: &Path,
    only: Option<&str>,
    timeout: Duration,
    mut on_progress: impl FnMut(Progress),
) -> Result<BackupDir, BackupError> {
    let unreachable = |error| BackupError::Cluster(format!("{error}"));
    let directory = client.refresh().await.map_err(unreachable)?;
    let buckets = select_buckets(directory.layout(), only)?;
    let origin = Origin {
        cluster: format!("{:016x}", directory.cluster),
        partitions: directory.partitions(),
    };

    let merger = Merger::new(&buckets);
    let cluster = Cluster { client: client.clone(), directory: directory.clone(), timeout };
    let mut collectors = cluster.collectors();
    let mut walk = Walk::new(NewBackup::begin(path)?, origin);
    let mut coverage = Coverage::default();

    while !walk.left().is_empty() {
        // Most partitions have one range. What is left of a large one is read as it is written.
        let begins = collectors.iter_mut().zip(walk.left()).map(|(collector, partition)| {
            let mut query = first_page(partition, &buckets);
            if only.is_none() {
                // A query for all buckets also makes the nodes scrub their stores (R2).
                query.bucket = None;
            }
            collector.begin(query.partition);
            async {
                let range = collector.range(&query, &merger).await;
                (collector, query, range)
            }
        });
        for (collector, query, first) in join_all(begins).await {
            copy(collector, &merger, query, first?, walk.writer()?, &mut coverage).await?;
            on_progress(walk.end()?);
        }
    }

    walk.complete(&buckets, coverage)
}

/// Calls `visit` with every page of records of these buckets, merged from all nodes. It fails if a
/// node does not answer, or cannot read all of its records.
pub(crate) async fn scan(
    client: &Client,
    buckets: &[Bucket],
    timeout: Duration,
    visit: impl AsyncFn(Merged) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    if buckets.is_empty() {
        return Ok(());
    }
    let merger = Merger::new(buckets);
    let directory = client.refresh().await.map_err(|why| BackupError::Cluster(why.to_string()))?;
    let mut partitions = 0..directory.partitions();
    let mut collectors = Cluster { client: client.clone(), directory, timeout }.collectors();
    while !partitions.is_empty() {
        let reading =
            collectors.iter_mut().zip(partitions.by_ref()).map(|(collector, partition)| {
                scan_partition(collector, &merger, first_page(partition, buckets), &visit)
            });
        try_join_all(reading).await?;
    }
    Ok(())
}

/// Returns the query for the first page of these buckets in a partition.
fn first_page(partition: u32, buckets: &[Bucket]) -> CopyQuery {
    // With several buckets all records are read, because one pass costs less than many.
    let bucket = if let [only] = buckets { Some(only.name.clone()) } else { None };
    CopyQuery { partition: Partition(partition), bucket, after: None, with_values: true }
}

async fn scan_partition<N: Nodes>(
    collector: &mut Collector<N>,
    merger: &Merger,
    mut query: CopyQuery,
    visit: &impl AsyncFn(Merged) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    collector.begin(query.partition);
    loop {
        let range = collector.range(&query, merger).await?;
        if let Some(node) = range.away.first() {
            let why = format!("cannot read the buckets on every node: {node} is unreachable");
            return Err(BackupError::Refused(why));
        }
        if let Some(node) = range.corrupt.first() {
            let why = format!("{node} has corrupt records; repeat this once they are repaired");
            return Err(BackupError::Refused(why));
        }
        if range.is_unsettled {
            let why = "the nodes did not agree on the layout in time; repeat the command";
            return Err(BackupError::Refused(why.to_owned()));
        }
        visit(range.merged).await?;
        let Some(next) = range.next else { return Ok(()) };
        query.after = Some(next);
    }
}

/// Writes the range that a partition begins with, then reads and writes the others.
async fn copy<N: Nodes>(
    collector: &mut Collector<N>,
    merger: &Merger,
    mut query: CopyQuery,
    mut range: Range,
    writer: &mut PartWriter,
    coverage: &mut Coverage,
) -> Result<(), BackupError> {
    loop {
        range.add_to(coverage);
        for (key, object) in range.merged {
            writer.push(&key, object)?;
        }
        let Some(next) = range.next else { return Ok(()) };
        query.after = Some(next);
        range = collector.range(&query, merger).await?;
    }
}

impl Cluster {
    /// Collectors for the partitions that are read at the same time.
    fn collectors(&self) -> Vec<Collector<Self>> {
        let collector = |_| Collector::new(self.clone(), Timeouts::default());
        (0..CONCURRENT_PARTITIONS).map(collector).collect()
    }
}

impl Nodes for Cluster {
    async fn listed(&self) -> Result<Vec<NodeInfo>, String> {
        let members = self.client.members(self.timeout).await.map_err(|error| error.to_string())?;
        let draining = members.view.map(|view| view.draining).unwrap_or_default();
        let rows = members.rows.into_iter();
        let listed = rows.filter(|row| row.is_member() || draining.contains(&row.node));
        let seen = listed.map(|row| {
            let name = format!("{} ({})", row.name, NodeId(row.node));
            NodeInfo { id: NodeId(row.node), name, address: row.address }
        });
        Ok(seen.collect())
    }

    fn owned_sizes(&self, node: NodeId, partition: Partition) -> u8 {
        let layout = self.directory.layout();
        let owns = |n: &u8| layout.owns(node, partition, *n);
        layout.sizes().into_iter().filter(owns).count() as u8
    }

    async fn copies(&self, node: &NodeInfo, query: CopyQuery) -> Result<CopyPage, String> {
        let answer = self.client.copies_at(&node.address, node.id, query, self.timeout).await;
        answer.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
