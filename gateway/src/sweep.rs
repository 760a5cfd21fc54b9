//! Sweeping: deletes expired items and the items of deleted tables, through ordinary client
//! requests.
//!
//! Reads already hide both, so a sweep only frees space. It leaves tombstones, which reap rounds
//! garbage-collect (rule T1).

use std::{sync::Weak, time::Duration};

use cartwheel_client::{Client, Options};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    Gateway,
    error::Result,
    storage::{CARTS, REGISTERS, Storage},
    tables::{Catalogue, SweepAction},
};

/// The time for which an expired item is left alone, in seconds. A write that extends its life may
/// still be on its way, and the sweeper's clock may be ahead.
const GRACE_S: u64 = 3_600;
/// The time in which each gateway goes through all partitions.
const SWEEP_PERIOD: Duration = Duration::from_secs(24 * 3_600);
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

/// Sweeps one partition of the cluster, and adds its deletions to `swept`.
///
/// # Errors
/// A sentence: too few owners answer, or the client is no operator's. It may be repeated.
pub async fn sweep_partition(
    client: &Client,
    partition: u32,
    swept: &mut Swept,
) -> std::result::Result<(), String> {
    sweep(client, partition, swept).await.map_err(|error| error.message.into_owned())
}

async fn sweep(client: &Client, partition: u32, swept: &mut Swept) -> Result<()> {
    let catalogue = Catalogue::read(client, &Options::default().strict()).await?;
    if !catalogue.needs_sweeping() {
        return Ok(());
    }
    // One record that cannot be read does not keep those after it.
    let mut first_error = Ok(());
    for bucket in [REGISTERS, CARTS] {
        for record in client.keys_in(bucket, partition, Options::default().timeout).await? {
            first_error = first_error.and(match catalogue.sweep_action(bucket, &record) {
                SweepAction::Stays => Ok(()),
                SweepAction::Checked(table) => {
                    let deleted = Storage { client, table }.delete_expired(&record, GRACE_S).await;
                    deleted.map(|count| swept.expired += count)
                }
                SweepAction::Deleted => {
                    empty(client, bucket, &record).await.map(|()| swept.of_deleted_tables += 1)
                }
            });
        }
    }
    first_error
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

/// Sweeps one partition after the other, from a random one on, as long as the gateway exists.
pub(crate) async fn sweep_periodically(gateway: Weak<Gateway>) {
    let mut turn = Uuid::new_v4().as_fields().0;
    let mut pause = INITIAL_DELAY;
    loop {
        sleep(pause).await;
        let Some(gateway) = gateway.upgrade() else { return };
        let swept = async {
            let client = gateway.client().await?;
            let partitions = client.partitions().max(1);
            pause = SWEEP_PERIOD / partitions;
            sweep(client, turn % partitions, &mut Swept::default()).await
        };
        if let Err(error) = swept.await {
            tracing::warn!(%error, "a partition was not swept; the next round tries again");
        }
        turn = turn.wrapping_add(1);
    }
}
