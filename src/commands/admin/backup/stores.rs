//! `cartwheel backup --from-stores`: offline backup of the stores of stopped nodes.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use cartwheel_backup::{
    Coverage, NewBackup, Origin, select_buckets,
    stores::{Stores, back_up_stores},
};
use cartwheel_node::{Salvage, set_aside_stores};
use cartwheel_protocol::{id::ClusterId, key::RecordKey, object::Object, view::View};

use super::{Args, failure, report, show};
use crate::{
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// The stores that could be opened, and the newest view in any of them.
struct Salvaged {
    stores: Vec<Salvage>,
    view: Arc<View>,
}

impl Stores for Salvaged {
    fn records(&self) -> Vec<impl Iterator<Item = (RecordKey, Object)>> {
        self.stores.iter().map(Salvage::records).collect()
    }

    /// Counts every node of the view whose store is absent or corrupt. A store that has lost its
    /// identity still contributes records, but its node counts as unavailable.
    fn close(self) -> Coverage {
        // A corrupt store is merged, because it may have the only copy of an addition.
        if self.stores.iter().any(|store| store.corruption(&self.stores).is_some()) {
            output::warning(
                "a corrupt store can yield old versions of records, and so bring back deleted \
                 data; it is included, because it may also have the only copy of a write",
            );
        }

        let mut coverage = Coverage::default();
        for node in self.view.listed() {
            let name = match self.view.member(node) {
                Some(member) => format!("{} ({node})", member.name),
                None => node.to_string(),
            };
            let is_own = |store: &&Salvage| store.node().is_some_and(|(id, _)| id == node);
            let mut own = self.stores.iter().filter(is_own).peekable();
            if own.peek().is_none() {
                coverage.unavailable.insert(name);
            } else if let Some(reason) = own.find_map(|store| store.corruption(&self.stores)) {
                coverage.corrupt.insert(name, reason);
            }
        }
        coverage.max_incomplete = coverage.unavailable.len() + coverage.corrupt.len();
        coverage
    }
}

/// Backs up the stores in these directories.
pub(super) fn run(args: &Args, to: &Path) -> Result<Exit, Failure> {
    for dir in &args.from_stores {
        dir.metadata().map_err(|error| Failure::unreadable(dir, &error))?;
    }
    warn_of_omitted_stores(&args.from_stores);
    let backup = NewBackup::begin(to).map_err(failure)?;
    let stores = open_all(&args.from_stores, &backup.create_scratch().map_err(failure)?)?;
    let cluster = one_cluster(&stores)?;
    let views = stores.iter().filter_map(Salvage::view);
    let view = views.max_by_key(|view| view.id()).cloned().ok_or_else(|| {
        let why = "none of the stores has a readable layout; add another from the same cluster";
        Failure::new(Exit::Failed, why)
    })?;
    let buckets = select_buckets(view.layout(), args.bucket.as_deref()).map_err(failure)?;
    let origin = Origin { cluster: cluster.to_string(), partitions: view.partitions().count() };

    let stores = Salvaged { stores, view };
    let mut shown = Progress::new("partitions");
    let dir = back_up_stores(stores, backup, origin, &buckets, move |at| show(&mut shown, at));
    report(&dir.map_err(failure)?, args.target.json)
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

/// Opens a copy of each store. Those that cannot be read are named.
fn open_all(dirs: &[PathBuf], copies: &Path) -> Result<Vec<Salvage>, Failure> {
    let mut stores = Vec::new();
    for (number, dir) in dirs.iter().enumerate() {
        match Salvage::open(dir, &copies.join(format!("{number}"))) {
            Ok(store) => stores.push(store),
            Err(error) => output::warning(format!("{} is left out: {error}", dir.display())),
        }
    }
    let why = "none of the stores can be read";
    if stores.is_empty() { Err(Failure::new(Exit::Failed, why)) } else { Ok(stores) }
}

/// The cluster that the stores belong to.
fn one_cluster(stores: &[Salvage]) -> Result<ClusterId, Failure> {
    let mut clusters = stores.iter().filter_map(Salvage::cluster);
    let first = clusters.next().unwrap_or(ClusterId(0));
    match clusters.find(|cluster| *cluster != first) {
        None => Ok(first),
        Some(other) => Err(Failure::arguments(format!(
            "the stores belong to different clusters, {first} and {other}; back them up separately"
        ))),
    }
}
