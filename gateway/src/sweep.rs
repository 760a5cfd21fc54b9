//! Sweeping: deletes expired items and the items of deleted tables, through ordinary client
//! requests.
//!
//! Reads already hide both, so a sweep only frees space. It leaves tombstones, which reap rounds
//! garbage-collect (rule T1).

use std::{
    ops::Range,
    sync::Weak,
    time::{Duration, Instant},
};

use cartwheel_client::{Client, Listed, Options};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    Gateway,
    catalogue::{Catalogue, SweepAction, abort_abandoned_restores},
    clock::{Now, cluster_time},
    error::Result,
    storage::{CARTS, REGISTERS, Storage},
};

/// The time in which each gateway goes through all partitions.
const SWEEP_PERIOD: Duration = Duration::from_secs(24 * 3_600);
/// The number of steps into which a gateway divides that work.
const STEPS: u32 = 256;
/// The age at which a running sweep reads the tables again, to notice a disabled time to live.
const MAX_CATALOGUE_AGE: Duration = Duration::from_secs(60);
/// The pause before a gateway first sweeps.
const INITIAL_DELAY: Duration = Duration::from_secs(60);
/// The number of add_ids that one change cancels.
const CANCEL_BATCH_SIZE: usize = 1_000;

/// The deletions of a sweep.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Swept {
    /// Items that expired more than an hour ago.
    pub expired: u64,
    /// Partition keys of deleted tables.
    pub of_deleted_tables: u64,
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
    let time = cluster_time(client, within).await?;
    let learned = Instant::now();
    let now = || Now::new(time + learned.elapsed(), true);
    let swept = sweep(client, 0..client.partitions(), within, now, on_progress).await;
    swept.map_err(|error| error.message.into_owned())
}

async fn sweep(
    client: &Client,
    partitions: Range<u32>,
    within: Duration,
    now: impl Fn() -> Now,
    mut on_progress: impl FnMut(f64, Swept),
) -> Result<Swept> {
    let mut swept = Swept::default();
    abort_abandoned_restores(client, now()).await?;
    let mut catalogue = Catalogue::read(client).await?;
    let mut read_at = Instant::now();
    if !catalogue.needs_sweeping() {
        return Ok(swept);
    }
    // A record that cannot be read must not protect those after it.
    let mut first_error = Ok(());
    for (done, bucket) in [(0.0, REGISTERS), (0.5, CARTS)] {
        let options = Options::bucket(bucket).within(within);
        let mut listing = client.list(&[], &options).partitions(partitions.clone());
        while let Some(page) = listing.next_page().await? {
            for Listed { key, .. } in page {
                if read_at.elapsed() >= MAX_CATALOGUE_AGE {
                    catalogue = Catalogue::read(client).await?;
                    read_at = Instant::now();
                }
                first_error = first_error.and(match catalogue.sweep_action(bucket, &key) {
                    SweepAction::Stays => Ok(()),
                    SweepAction::Checked(_) if !now().is_cluster_time => Ok(()),
                    SweepAction::Checked(table) => {
                        let deleted = Storage { client, table, now: now() }.sweep(&key).await;
                        deleted.map(|count| swept.expired += count)
                    }
                    SweepAction::Deleted => {
                        empty(client, bucket, &key).await.map(|()| swept.of_deleted_tables += 1)
                    }
                });
            }
            on_progress(done + listing.progress() / 2.0, swept);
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

/// Sweeps one range of partitions after the other, from a random one on, for as long as the gateway
/// exists.
pub(crate) async fn sweep_periodically(gateway: Weak<Gateway>) {
    let first = Uuid::new_v4().as_fields().0 % STEPS;
    sleep(INITIAL_DELAY).await;
    for step in (0..STEPS).cycle().skip(first as usize) {
        let Some(gateway) = gateway.upgrade() else { return };
        if let Err(error) = sweep_step(&gateway, step).await {
            tracing::warn!(%error, "some partitions were not swept; the next round tries again");
        }
        drop(gateway);
        sleep(SWEEP_PERIOD / STEPS).await;
    }
}

async fn sweep_step(gateway: &Gateway, step: u32) -> Result<Swept> {
    let client = gateway.client().await?;
    let start_of = |step: u32| step * client.partitions() / STEPS;
    let partitions = start_of(step)..start_of(step + 1);
    sweep(client, partitions, Options::default().timeout, || gateway.now(), |_, _| ()).await
}
