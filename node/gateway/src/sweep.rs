//! Sweeping: deletes expired items and the items of deleted tables, through ordinary client
//! requests.
//!
//! Reads already hide both, so a sweep only frees space. It leaves tombstones, which reap rounds
//! garbage-collect (rule T1).
//!
//! An item of an available table may have been renewed on fallbacks alone. A sweep therefore
//! reads the time, then waits for a barrier, and drops what had expired by that time (rule G5).

use std::{net::SocketAddr, ops::Range, slice::from_ref, sync::Arc, time::Duration};

use cartwheel_client::{Client, Listed, Options, Tls, service::LocalNode};

use crate::{
    api::connect,
    catalogue::{Catalogue, SweepAction, abort_abandoned_restores},
    clock::{Now, cluster_time},
    error::{ApiError, Kind, Result},
    storage::{CARTS, REGISTERS, skip_undecodable, sweep_record},
};

/// The time for which a sweep waits for its barrier, in timeouts of a page.
const BARRIER_TIMEOUTS: u32 = 12;
/// The number of add_ids that one change cancels.
const CANCEL_BATCH_SIZE: usize = 1_000;

/// The result of a sweep.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Swept {
    /// Items that expired more than an hour ago.
    pub expired: u64,
    /// Partition keys of deleted tables.
    pub of_deleted_tables: u64,
    /// Records that were skipped because no gateway wrote them.
    pub undecodable: u64,
}

/// Sweeps the whole cluster by the cluster's time; this machine's clock plays no part (rule G5).
/// `within` is the timeout of each page of keys. `on_progress` is called after each page with the
/// fraction that is done, from 0 to 1.
///
/// # Errors
/// Returns a message if too few nodes respond or the client has no admin certificate. It is safe to
/// retry.
pub async fn sweep_cluster(
    client: &Client,
    within: Duration,
    on_progress: impl FnMut(f64, Swept),
) -> std::result::Result<Swept, String> {
    sweep(client, from_ref(&(0..client.partitions())), within, on_progress).await
}

/// Sweeps these partitions through the node `local` at `address`. Nodes do this for their share of
/// the partitions before each scheduled reap.
///
/// # Errors
/// As [`sweep_cluster`].
pub async fn sweep_partitions(
    address: SocketAddr,
    local: Arc<dyn LocalNode>,
    tls: Option<Tls>,
    partitions: Vec<u32>,
) -> std::result::Result<(), String> {
    let client = connect(address, Some(local), tls).await;
    let client = client.map_err(|error| error.message.into_owned())?;
    let ranges: Vec<_> = partitions.iter().map(|partition| *partition..partition + 1).collect();
    let Swept { expired, of_deleted_tables, undecodable } =
        sweep(&client, &ranges, Options::default().timeout, |_, _| ()).await?;
    tracing::info!(partitions = partitions.len(), expired, of_deleted_tables, undecodable, "swept");
    Ok(())
}

/// Learns the cluster's time, and sweeps these ranges of partitions by it.
async fn sweep(
    client: &Client,
    ranges: &[Range<u32>],
    within: Duration,
    on_progress: impl FnMut(f64, Swept),
) -> std::result::Result<Swept, String> {
    let now = Now::new(cluster_time(client, within).await?, true);
    let swept = sweep_records(client, ranges, within, now, on_progress).await;
    swept.map_err(|error| error.message.into_owned())
}

async fn sweep_records(
    client: &Client,
    ranges: &[Range<u32>],
    within: Duration,
    now: Now,
    mut on_progress: impl FnMut(f64, Swept),
) -> Result<Swept> {
    let mut swept = Swept::default();
    abort_abandoned_restores(client, now).await?;
    let mut catalogue = Catalogue::read(client).await?;
    if !catalogue.needs_sweeping() {
        return Ok(swept);
    }
    // A record that cannot be read must not protect those after it.
    let mut first_error = Ok(());
    if catalogue.needs_barrier()
        && let Err(error) = client.barrier(within * BARRIER_TIMEOUTS, |_| ()).await
    {
        catalogue.suspend_expiry();
        let why = format!(
            "the expired items of available tables were kept, because a renewal may not have \
             reached their owners: {}",
            error.waits_for.join("; ")
        );
        first_error = Err(ApiError::new(Kind::Internal, why));
    }
    let of_bucket = |bucket| ranges.iter().map(move |range| (bucket, range.clone()));
    let parts: Vec<_> = of_bucket(REGISTERS).chain(of_bucket(CARTS)).collect();
    let count = parts.len() as f64;
    for (done, (bucket, partitions)) in parts.into_iter().enumerate() {
        let options = Options::bucket(bucket).with_timeout(within);
        let mut listing = client.list([], &options).partitions(partitions);
        while let Some(page) = listing.next_page().await? {
            for Listed { key, .. } in page {
                first_error = first_error.and(match catalogue.sweep_action(bucket, &key) {
                    SweepAction::Stays => Ok(()),
                    SweepAction::Checked(table) => {
                        let deleted = sweep_record(client, table, &key, now).await;
                        deleted.map(|count| swept.expired += count).or_else(|error| {
                            skip_undecodable(table, &key, error).map(|()| swept.undecodable += 1)
                        })
                    }
                    SweepAction::Deleted => {
                        empty(client, bucket, &key).await.map(|()| swept.of_deleted_tables += 1)
                    }
                });
            }
            on_progress((done as f64 + listing.progress()) / count, swept);
        }
    }
    first_error.map(|()| swept)
}

async fn empty(client: &Client, bucket: &str, record: &[u8]) -> Result<()> {
    let options = Options::bucket(bucket).strict();
    if bucket == REGISTERS {
        let found = client.get(record, &options).await?;
        client.delete(record, Some(&found.context), &options).await?;
        return Ok(());
    }
    let cart = client.cart_with(record, options);
    let additions = cart.show().await?.items.into_iter().flat_map(|item| item.additions);
    let add_ids: Vec<_> = additions.map(|addition| addition.add_id).collect();
    for some in add_ids.chunks(CANCEL_BATCH_SIZE) {
        cart.cancel(some).await?;
    }
    Ok(())
}
