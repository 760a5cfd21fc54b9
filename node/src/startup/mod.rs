//! Startup: everything that happens before a node serves requests.
//!
//! [`prepare`] validates the configuration, opens the store and determines the first view.
//! [`listeners`] binds the ports. A node with a new store waits to join or [`bootstrap`] a cluster.
//! A node whose store has served before must [`claim`] its identity, and one whose store is
//! unusable asks the cluster for a [`replacement`].

pub(crate) mod bootstrap;
pub(crate) mod claim;
pub(crate) mod listeners;
pub(crate) mod replacement;

use std::{
    net::{SocketAddr, TcpListener as StdListener},
    path::Path,
    sync::Arc,
};

use cartwheel_protocol::{
    id::{ClusterId, Zone},
    layout::{Command, LayoutHash, Member},
    membership::{MemberConfig, PersistentState},
    view::View,
};

use self::{
    bootstrap::{BootstrapRequest, ClusterWait, Discovery},
    listeners::Listeners,
    replacement::{Predecessor, can_auto_replace, renew_if_drained, replace},
};
use crate::{
    config::{ClusterFile, ConfigError, NodeConfig, member_line},
    engine::EngineKind,
    error::NodeError,
    server::http::Routes,
    store::{
        Binding, Store, StoreError, StoreId, engine_on_disk, format_store,
        identity::{IDENTITY, read_identity},
        lock,
        metadata::read_membership,
        quarantine::{finish_move, open_checked},
    },
    system::clock::WallClock,
};

/// The configuration, open store and cluster id that the node's threads need to start.
pub(crate) struct Prepared {
    pub(crate) config: NodeConfig,
    pub(crate) cluster: ClusterId,
    /// Hash of the initial layout, if there is a cluster file.
    pub(crate) first: Option<LayoutHash>,
    pub(crate) store: Store,
    pub(crate) origin: ViewOrigin,
    /// The listeners opened for cluster discovery, and its result, if discovery was needed.
    pub(crate) waited: Option<(Listeners, Discovery)>,
}

/// Source of the node's first view.
pub(crate) enum ViewOrigin {
    /// The view persisted by an earlier incarnation.
    Saved(Arc<PersistentState>),
    /// The initial view from the cluster file.
    File(Arc<View>),
    /// The node bootstraps a new single-node cluster.
    Bootstrap,
    /// The node will learn the view from a seed or a connecting member.
    Others,
}

/// Reads the configuration and opens the store. With a new store and no cluster file, waits for a
/// cluster first, on the given socket if there is one.
pub(crate) async fn prepare(
    config: NodeConfig,
    given: &mut Option<StdListener>,
) -> Result<Prepared, NodeError> {
    let (mut config, file, found) = on_disk_thread(move || {
        config.check()?;
        if config.data.as_os_str().is_empty() {
            let what = "the node's data directory";
            return Err(ConfigError::Missing { name: "data", what }.into());
        }
        let found = find_store(&config);
        let file = read_cluster_file(&config.cluster)?;
        Ok((config, file, found))
    })
    .await?;
    let (id, served) = match (found, config.name.clone()) {
        (Err(StoreError::Unusable { why, .. }), Some(name)) if can_auto_replace(&config) => {
            tracing::warn!(%why, "the store is unusable; asking to replace this node");
            config.engine = config.engine.or_else(|| engine_on_disk(&config.data));
            (replace(&config, Predecessor { name, known: None }).await?, None)
        }
        (found, _) => found?,
    };
    let (cluster, waited) = match (&file, served) {
        // If the store belongs to another cluster than the file describes, opening it fails.
        (Some(file), _) => (file.cluster, None),
        (None, Some(served)) => (served.cluster, None),
        (None, None) => {
            let listeners = Listeners::open(given.take(), &config).await?;
            let address = own_address(&config, listeners.address)?;
            let seeds = &config.seed[..];
            let tls = listeners.tls.as_ref();
            let discovery = ClusterWait { store: &id, address, seeds, tls }.wait(&listeners).await;
            config.seed.extend(discovery.nodes.iter().cloned());
            (discovery.cluster, Some((listeners, discovery)))
        }
    };
    let layout = file.as_ref().map(|file| file.layout().map(|layout| layout.hash())).transpose()?;
    let engine = config.engine.or(served.map(|served| served.engine)).unwrap_or(EngineKind::Fjall);
    let binding = Binding { cluster, layout, engine };
    let store = open_store(&config, binding, &id).await?;
    on_disk_thread(move || {
        let bootstraps =
            waited.as_ref().is_some_and(|(_, discovery)| discovery.bootstrap.is_some());
        let origin = match bootstraps {
            true => ViewOrigin::Bootstrap,
            false => origin(&config, file.as_ref(), &store)?,
        };
        Ok(Prepared { config, cluster, first: layout, store, origin, waited })
    })
    .await
}

/// Opens the store, or a new one in its place if it is unusable or its node has left the cluster.
async fn open_store(
    config: &NodeConfig,
    binding: Binding,
    id: &StoreId,
) -> Result<Store, NodeError> {
    let data = config.data.clone();
    let cache_mib = config.cache_mib() - config.record_cache_mib();
    let fdatasync = !config.skips_fsync();
    let options = crate::engine::Options { cache_bytes: cache_mib << 20, fdatasync };
    let open = move || Ok(open_checked(&data, binding, &options)?);
    match on_disk_thread(open.clone()).await {
        Err(NodeError::Store(StoreError::Unusable { why, .. })) if can_auto_replace(config) => {
            tracing::warn!(%why, "the store is unusable; asking to replace this node");
            replace(config, Predecessor::of(id.clone(), binding.cluster)).await?;
        }
        opened => {
            if let Some(store) = renew_if_drained(config, opened?).await? {
                return Ok(store);
            }
        }
    }
    on_disk_thread(open).await
}

/// Runs blocking disk I/O on tokio's blocking thread pool.
async fn on_disk_thread<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, NodeError> + Send + 'static,
) -> Result<T, NodeError> {
    let task = tokio::task::spawn_blocking(read);
    task.await.map_err(|error| NodeError::System {
        what: "cannot access the data directory",
        source: std::io::Error::other(error),
    })?
}

/// Reads the store's identity and cluster binding. Formats a new store if there is none and a node
/// name is configured, so a node that lost its disk returns with a new id. A store with data but no
/// readable identity is [`StoreError::Unusable`].
fn find_store(config: &NodeConfig) -> Result<(StoreId, Option<Binding>), StoreError> {
    let data = &config.data;
    finish_move(data)?;
    let has_engine = engine_on_disk(data).is_some();
    let why = match read_identity(data) {
        Err(StoreError::NotFormatted { .. }) if has_engine => {
            let reason = "the file is missing".to_owned();
            StoreError::Identity { path: data.join(IDENTITY), reason }
        }
        Err(why @ (StoreError::NotFormatted { .. } | StoreError::Identity { .. })) => why,
        found => return found,
    };
    if has_engine {
        // A process that still serves the store must not be replaced.
        drop(lock(data)?);
        return Err(StoreError::Unusable { path: data.clone(), why: Box::new(why) });
    }
    let Some(name) = &config.name else { return Err(why) };
    let store = format_store(data, name)?;
    tracing::info!(node = %store.id, name, "created a new store");
    Ok((store, None))
}

fn read_cluster_file(path: &Path) -> Result<Option<ClusterFile>, ConfigError> {
    if path.as_os_str().is_empty() { Ok(None) } else { ClusterFile::read(path).map(Some) }
}

fn origin(
    config: &NodeConfig,
    file: Option<&ClusterFile>,
    store: &Store,
) -> Result<ViewOrigin, NodeError> {
    // Ignore a view persisted by a startup that failed before the node ever served.
    if store.has_served
        && let Some(saved) = read_membership(store.engine.as_ref())?
    {
        return Ok(ViewOrigin::Saved(Arc::new(saved)));
    }
    if let Some(file) = file
        && (file.member(store.id.id).is_some() || config.seed.is_empty())
    {
        check_own_member(config, file, store)?;
        // The file's other members may run older binaries, and must derive the same view (U1).
        let view = View::new(Arc::new(file.layout()?)).with_wire_version(1);
        return Ok(ViewOrigin::File(Arc::new(view)));
    }
    Ok(ViewOrigin::Others)
}

/// Checks that the cluster file lists this node, under the address that it advertises.
fn check_own_member(
    config: &NodeConfig,
    cluster: &ClusterFile,
    store: &Store,
) -> Result<(), NodeError> {
    let Some(member) = cluster.member(store.id.id) else {
        let address = config.advertise.clone().unwrap_or_else(|| config.listen.to_string());
        return Err(NodeError::NotMember {
            cluster: config.cluster.clone(),
            name: store.id.name.clone(),
            id: store.id.id,
            line: member_line(&own_member(config, &store.id, address.into())),
        });
    };
    match &config.advertise {
        Some(advertised) if **advertised != *member.address => {
            let allowed = format!("{}, the address in the cluster file", member.address);
            Err(ConfigError::not_allowed("advertise", advertised, allowed).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the address to advertise: `--advertise` if set, and otherwise the listen address.
fn own_address(config: &NodeConfig, listens: SocketAddr) -> Result<Arc<str>, NodeError> {
    if let Some(address) = &config.advertise {
        return Ok(address.as_str().into());
    }
    if listens.ip().is_unspecified() {
        let what = "the node listens on all interfaces, so its own address is unknown";
        return Err(ConfigError::Missing { name: "advertise", what }.into());
    }
    Ok(listens.to_string().into())
}

/// Builds this node's layout entry from its configuration.
fn own_member(config: &NodeConfig, store: &StoreId, address: Arc<str>) -> Member {
    Member {
        id: store.id,
        name: store.name.as_str().into(),
        address,
        zone: Zone(config.zone().into()),
        weight: config.weight,
    }
}

impl Prepared {
    /// Returns the bound listeners with `routes` added, and the pending bootstrap request, if any.
    pub(crate) async fn listeners(
        &mut self,
        given: Option<StdListener>,
        routes: Option<Routes>,
    ) -> Result<(Listeners, Option<BootstrapRequest>), NodeError> {
        let (mut listeners, bootstrap) = match self.waited.take() {
            Some((listeners, discovery)) => (listeners, discovery.bootstrap),
            None => (Listeners::open(given, &self.config).await?, None),
        };
        let clock = WallClock::with_offset(self.config.clock_offset_ms);
        listeners.add(routes, clock, &self.config.data)?;
        Ok((listeners, bootstrap))
    }

    /// Returns the address to advertise, given the current (`listens`) and previous (`before`)
    /// listen addresses. `--advertise` takes precedence. Otherwise the layout's address is kept,
    /// unless the node has moved to a different, non-wildcard listen address (rule I2).
    pub(crate) fn address(
        &self,
        listens: SocketAddr,
        before: Option<&str>,
    ) -> Result<Arc<str>, NodeError> {
        if let Some(address) = &self.config.advertise {
            return Ok(address.as_str().into());
        }
        let view = match &self.origin {
            ViewOrigin::Saved(saved) => Some(&saved.view),
            ViewOrigin::File(view) => Some(view),
            ViewOrigin::Bootstrap | ViewOrigin::Others => None,
        };
        let has_moved = before.is_some_and(|before| before != listens.to_string());
        if let Some(member) = view.and_then(|view| view.member(self.store.id.id))
            && (!has_moved || listens.ip().is_unspecified())
        {
            let address = &member.address;
            if has_moved {
                let why = "the listen address has changed, but the old one is still advertised; \
                           use --advertise HOST:PORT to change it";
                tracing::warn!(%listens, %address, "{why}");
            }
            return Ok(address.clone());
        }
        own_address(&self.config, listens)
    }

    /// Returns the initial membership state, and whether it is already persisted.
    pub(crate) fn saved(
        &self,
        address: &Arc<str>,
    ) -> Result<(Option<Arc<PersistentState>>, bool), NodeError> {
        Ok(match &self.origin {
            ViewOrigin::Saved(saved) => (Some(saved.clone()), true),
            ViewOrigin::File(view) => (Some(Arc::new(PersistentState::new(view.clone()))), false),
            ViewOrigin::Bootstrap => {
                let me = own_member(&self.config, &self.store.id, address.clone());
                let layout = ClusterFile::new(self.cluster, vec![me]).layout()?;
                let view = Arc::new(View::new(Arc::new(layout)));
                (Some(Arc::new(PersistentState::new(view))), false)
            }
            ViewOrigin::Others => (None, true),
        })
    }

    /// Builds the configuration of the membership state machine.
    pub(crate) fn member_config(&self, address: &Arc<str>) -> Result<MemberConfig, NodeError> {
        let config = &self.config;
        let me = own_member(config, &self.store.id, address.clone());
        Ok(MemberConfig {
            shards: config.shards,
            gossip_every_ms: config.gossip_every_ms,
            suspect_after: config.suspect_after,
            joins: config.join.then_some(Command::Join(me)),
            rules: config.rules()?,
            ..MemberConfig::new(&self.store.id.name, address)
        })
    }
}
