//! `cartwheel backup --from-stores`: offline backup of the stores of stopped nodes.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use cartwheel_backup::{
    Origin,
    stores::{Store, back_up_stores},
};
use cartwheel_client::service::Directory;
use cartwheel_node::{Salvage, set_aside_stores};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    key::{Partition, RecordKey},
    object::Object,
    view::View,
};

use super::{Args, failure, report, show};
use crate::{
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

struct Source(Salvage);

impl Store for Source {
    fn records(&self, from: Partition) -> impl Iterator<Item = (RecordKey, Object)> {
        self.0.records(from)
    }

    fn damaged(&self) -> u64 {
        self.0.damaged()
    }
}

/// Backs up the stores in these directories.
pub(super) fn run(args: &Args, to: &Path) -> Result<Exit, Failure> {
    for dir in &args.from_stores {
        dir.metadata().map_err(|error| Failure::unreadable(dir, &error))?;
    }
    warn_of_omitted_stores(&args.from_stores);
    let mut copies = OsString::from(to);
    copies.push(".stores");
    let copies = PathBuf::from(copies);
    fs::create_dir_all(&copies).map_err(|error| {
        Failure::crashed(format!("cannot create {}: {error}", copies.display()))
    })?;
    let backed_up = back_up(args, to, &copies);
    // Each store removes its copy; what a crash left stays, and is named if it is in the way.
    let _ = fs::remove_dir(&copies);
    backed_up
}

/// Names the stores that were set aside in `dirs` and are not among them. They are not included
/// automatically, because an old store can bring back deleted data.
fn warn_of_omitted_stores(dirs: &[PathBuf]) {
    // A directory that cannot be listed is reported when its store is opened.
    let stores = dirs.iter().flat_map(|dir| set_aside_stores(dir).unwrap_or_default());
    for store in stores.filter(|store| !dirs.contains(store)) {
        let store = store.display();
        output::warning(format!("{store} is an older store; pass it too to include its data"));
    }
}

fn back_up(args: &Args, to: &Path, copies: &Path) -> Result<Exit, Failure> {
    let stores = open_all(&args.from_stores, copies)?;
    let cluster = one_cluster(&stores)?;
    let views = stores.iter().filter_map(|Source(store)| store.view());
    let view = views.max_by_key(|view| view.id()).ok_or_else(|| {
        let why = "none of the stores has a readable layout; add another from the same cluster";
        Failure::new(Exit::Failed, why)
    })?;
    let buckets = Directory::new(cluster, view.layout()).buckets.into_iter();
    let is_asked = |name: &str| args.bucket.as_ref().is_none_or(|only| only == name);
    let buckets: Vec<_> =
        buckets.filter(|bucket| is_asked(&bucket.name) && !bucket.is_closed()).collect();
    if buckets.is_empty() {
        let only = args.bucket.as_deref().unwrap_or_default();
        return Err(Failure::new(Exit::Failed, format!("the stores have no open bucket {only}")));
    }
    let origin = Origin {
        cluster: cluster.to_string(),
        partitions: view.partitions().count(),
        only: args.bucket.clone(),
    };
    let missing = missing(view, &stores);
    let mut shown = Progress::new("partitions");
    let dir = back_up_stores(&stores, &missing, to, origin, buckets, |at| show(&mut shown, at));
    drop(shown);
    report(&dir.map_err(failure)?, args.target.json)
}

/// Opens a copy of each store. Those that cannot be read are named.
fn open_all(dirs: &[PathBuf], copies: &Path) -> Result<Vec<Source>, Failure> {
    let mut stores = Vec::new();
    for (number, dir) in dirs.iter().enumerate() {
        match Salvage::open(dir, &copies.join(format!("{number}"))) {
            Ok(store) => stores.push(Source(store)),
            Err(error) => output::warning(format!("{} is left out: {error}", dir.display())),
        }
    }
    let why = "none of the stores can be read";
    if stores.is_empty() { Err(Failure::new(Exit::Failed, why)) } else { Ok(stores) }
}

/// The cluster that the stores belong to.
fn one_cluster(stores: &[Source]) -> Result<ClusterId, Failure> {
    let mut clusters = stores.iter().filter_map(|Source(store)| store.cluster());
    let first = clusters.next().unwrap_or(ClusterId(0));
    match clusters.find(|cluster| *cluster != first) {
        None => Ok(first),
        Some(other) => Err(Failure::arguments(format!(
            "the stores belong to different clusters, {first} and {other}; back them up separately"
        ))),
    }
}

/// The nodes of the layout whose stores are not among these.
fn missing(view: &Arc<View>, stores: &[Source]) -> Vec<String> {
    let is_there = |node: &NodeId| {
        stores.iter().any(|Source(store)| store.node().is_some_and(|(id, _)| id == *node))
    };
    let name = |node: NodeId| match view.member(node) {
        Some(member) => format!("{} ({node})", member.name),
        None => node.to_string(),
    };
    view.listed().into_iter().filter(|node| !is_there(node)).map(name).collect()
}
