//! Background work on the catalogue: refreshing a gateway's memory, confirming changes to other
//! nodes, and completing deletions.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::{Duration, Instant},
};

use cartwheel_client::{
    Client, Options, RecordVersion,
    catalogue::{CatalogueCopy, ConfirmError, Confirming, Revision},
};
use futures::{StreamExt, future::join};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    file::StoredMemory,
    is_remembered,
    memory::{Memory, News},
    record::Record,
    registry::Registry,
};
use crate::{
    Gateway,
    error::{ApiError, Kind, Result},
};

/// The pause after a successful refresh. Changes are announced, so only a node that missed the
/// announcement waits this long.
const REFRESH_EVERY: Duration = Duration::from_secs(10);
/// The pause after a failed refresh, and between attempts to complete deletions.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// The age of the memory from which failing refreshes are logged as a warning.
const WARNING_AGE: Duration = Duration::from_secs(60);
/// The maximum number of deletions that one round of confirmations covers.
const MAX_DELETIONS: usize = 256;
/// The number of refreshes that read a record after each change. The first may run while a write
/// that the listing already shows is not yet acknowledged, and so return the state before it.
const READS_PER_CHANGE: u8 = 2;

/// A gateway's copy of the catalogue, and the state of its background work.
#[derive(Debug)]
pub(crate) struct LocalCatalogue {
    stored: Arc<StoredMemory>,
    /// How often each record was read since its listed version changed. Held during a refresh.
    reads: tokio::sync::Mutex<BTreeMap<String, (RecordVersion, u8)>>,
    /// The time at which the last successful refresh began, or the gateway started.
    refreshed: Mutex<Instant>,
    /// The nodes that the last attempt to complete deletions waited for.
    unconfirmed: Mutex<Vec<u64>>,
}

impl LocalCatalogue {
    /// Loads the copy from its file.
    pub(crate) fn open(file: PathBuf) -> Self {
        Self {
            stored: Arc::new(StoredMemory::open(file)),
            reads: tokio::sync::Mutex::default(),
            refreshed: Mutex::new(Instant::now()),
            unconfirmed: Mutex::default(),
        }
    }

    /// Returns the current memory.
    pub(super) fn memory(&self) -> Arc<Memory> {
        self.stored.memory()
    }

    /// Adds `news` to the file and the memory. Dropping the future does not interrupt the write.
    pub(super) async fn learn(&self, news: News) {
        if !self.memory().needs(&news) {
            return;
        }
        let stored = self.stored.clone();
        if let Err(error) = spawn_blocking(move || stored.learn(news)).await {
            tracing::warn!(%error, "the catalogue file was not updated");
        }
    }

    fn report_unconfirmed(&self, nodes: Vec<u64>) {
        *self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }
}

/// Refreshes the gateway's memory and completes deletions, until the gateway is dropped.
pub(crate) async fn maintain(gateway: Weak<Gateway>) {
    join(refresh_periodically(&gateway), complete_deletions_periodically(&gateway)).await;
}

async fn refresh_periodically(gateway: &Weak<Gateway>) {
    let mut has_warned = false;
    while let Some(gateway) = gateway.upgrade() {
        let refreshed = gateway.maybe_refresh().await;
        let is_stale = gateway.age() >= WARNING_AGE;
        match &refreshed {
            Err(error) if is_stale && !has_warned => {
                tracing::warn!(%error, "cannot refresh tables and access keys; using known ones");
            }
            Err(error) => tracing::debug!(%error, "cannot refresh tables and access keys"),
            Ok(()) => {}
        }
        has_warned = is_stale && refreshed.is_err();
        let is_current = refreshed.is_ok() && gateway.catalogue.memory().is_complete();
        drop(gateway);
        sleep(if is_current { REFRESH_EVERY } else { RETRY_EVERY }).await;
    }
}

async fn complete_deletions_periodically(gateway: &Weak<Gateway>) {
    let mut earlier = Vec::new();
    while let Some(gateway) = gateway.upgrade() {
        let pending = gateway.catalogue.memory().deletions();
        // A deletion that has only just begun is left to its initiator.
        let overdue = pending.iter().filter(|deletion| earlier.contains(*deletion));
        let overdue: Vec<_> = overdue.take(MAX_DELETIONS).cloned().collect();
        if pending.is_empty() {
            gateway.catalogue.report_unconfirmed(Vec::new());
        } else if !overdue.is_empty()
            && let Err(error) =
                gateway.complete_deletions(&overdue, Options::default().timeout).await
        {
            tracing::debug!(%error, "a confirmed deletion was not completed");
        }
        earlier = pending;
        drop(gateway);
        sleep(RETRY_EVERY).await;
    }
}

impl Gateway {
    /// Refreshes, unless the node is still waiting to join and has done so recently. It does not
    /// serve from its memory yet, and each listing costs a request to every member.
    async fn maybe_refresh(&self) -> Result<()> {
        let may_wait = !self.catalogue.memory().is_complete() && self.age() < REFRESH_EVERY;
        if may_wait && !self.is_member(self.client().await?).await? {
            return Ok(());
        }
        self.refresh().await
    }

    /// Lists the catalogue, and reads the records that have changed since the last refresh.
    pub(super) async fn refresh(&self) -> Result<()> {
        let client = self.client().await?;
        let mut reads = self.catalogue.reads.lock().await;
        let began = Instant::now();
        // Deletions wait for members only, so a listing counts only if it begins after the join.
        let is_member = self.is_member(client).await?;
        if !is_member {
            self.catalogue.learn(News { is_complete: Some(false), ..News::default() }).await;
        }
        let mut next_reads = BTreeMap::new();
        let mut changed = Vec::new();
        for (key, version) in Registry(client).list("").await? {
            let known = reads.get(&key).filter(|(known, _)| Some(known) == version.as_ref());
            let count = known.map_or(0, |(_, count)| *count);
            if count < READS_PER_CHANGE && is_remembered(&key) {
                changed.push(key.clone());
            }
            next_reads.extend(version.map(|version| (key, (version, count.saturating_add(1)))));
        }
        self.read_records(client, changed).await?;
        self.catalogue.learn(News { is_complete: Some(is_member), ..News::default() }).await;
        *reads = next_reads;
        *self.catalogue.refreshed.lock().unwrap_or_else(PoisonError::into_inner) = began;
        Ok(())
    }

    /// Asks every node to confirm `deletions`, and clears their records if all do. Otherwise the
    /// absent nodes are reported in the node's status.
    pub(super) async fn complete_deletions(
        &self,
        deletions: &[(String, Record)],
        within: Duration,
    ) -> Result<()> {
        let registry = Registry(self.client().await?);
        let revisions: Vec<_> =
            deletions.iter().map(|(key, record)| record.revision(key)).collect();
        if let Err(absent) = registry.confirm(&revisions, within).await {
            self.catalogue.report_unconfirmed(absent.iter().map(|peer| peer.node).collect());
            return Ok(());
        }
        self.catalogue.report_unconfirmed(Vec::new());
        for (key, record) in deletions {
            let cleared = registry.clear(key, record).await?;
            self.catalogue.learn(News::of(key, &cleared)).await;
        }
        Ok(())
    }

    /// Returns whether the gateway's node is in the current layout.
    async fn is_member(&self, client: &Client) -> Result<bool> {
        let node = self.local.as_ref().and_then(|local| local.id());
        let node = node.ok_or_else(|| ApiError::new(Kind::Internal, "the node is not serving"))?;
        Ok(client.refresh().await?.member(node).is_some())
    }

    /// Reads records into memory. If a read fails, those that succeeded are still remembered.
    async fn read_records(&self, client: &Client, keys: Vec<String>) -> Result<()> {
        let before = self.catalogue.memory();
        let mut news = News::default();
        let mut failure = None;
        let mut reads = Box::pin(Registry(client).read_each(keys));
        while let Some(read) = reads.next().await {
            match read {
                Ok((key, record)) if record.version < before.version(&key) => tracing::warn!(
                    key,
                    "the cluster has lost writes to this record; to accept that, delete the file \
                     `catalogue` in this node's data directory while the node is stopped"
                ),
                Ok(read) => news.records.push(read),
                Err(error) => failure = Some(error),
            }
        }
        self.catalogue.learn(news).await;
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Reads the records of which the memory lacks these revisions, and writes the file.
    async fn store(&self, revisions: &[Revision]) -> std::result::Result<(), String> {
        let memory = self.catalogue.memory();
        let behind = revisions.iter().filter(|wanted| memory.version(&wanted.key) < wanted.version);
        let keys = behind.map(|wanted| wanted.key.clone()).collect();
        let read = async { self.read_records(self.client().await?, keys).await };
        read.await.map_err(|error| error.message.into_owned())?;
        let memory = self.catalogue.memory();
        match revisions.iter().find(|wanted| !memory.confirms(wanted)) {
            Some(Revision { key, .. }) => Err(format!("{key} was not written to the node's file")),
            None => Ok(()),
        }
    }
}

impl CatalogueCopy for Gateway {
    fn confirm(self: Arc<Self>, revisions: Vec<Revision>) -> Confirming {
        // Over slow links the caller may time out. Its next attempt then finds the work done.
        let storing = tokio::spawn(async move { self.store(&revisions).await });
        Box::pin(async move {
            storing
                .await
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(ConfirmError::Failed)
        })
    }

    fn age(&self) -> Duration {
        self.catalogue.refreshed.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    fn unconfirmed(&self) -> Vec<u64> {
        self.catalogue.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
