//! `cartwheel backup --from-stores`: offline backup of the stores of stopped nodes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use cartwheel_backup::{
    Coverage, NewBackup, Origin, select_buckets,
    stores::{Stores, back_up_stores},
};
use cartwheel_node::{Salvage, StoreError, set_aside_stores, store_id};
use cartwheel_protocol::{
    bucket::BucketName,
    id::{ClusterId, NodeId},
    key::RecordKey,
    object::Object,
    view::View,
};

use super::{Args, failure, report, show};
use crate::{
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// The directories of a salvage, and the newest view in any of them.
struct Salvaged<'a> {
    stores: Vec<Opened<'a>>,
    left_out: Vec<LeftOut>,
    view: Arc<View>,
    /// The only bucket to back up, if there is one.
    only: Option<&'a str>,
    /// The buckets whose records do not fit the view, each with the stores that have such records.
    omitted: RefCell<BTreeMap<BucketName, BTreeSet<&'a Path>>>,
}

/// A store that could be opened.
struct Opened<'a> {
    dir: &'a Path,
    store: Salvage,
}

/// A directory that could not be opened.
struct LeftOut {
    /// The node that its identity file names.
    node: Option<NodeId>,
    /// A sentence with the directory and the cause.
    message: String,
}

impl Stores for Salvaged<'_> {
    fn records(&self) -> Vec<impl Iterator<Item = (RecordKey, Object)>> {
        let records = self.stores.iter().map(|opened| {
            opened.store.records().filter(|(place, _)| self.admit(opened, &place.key.bucket))
        });
        records.collect()
    }

    fn close(self) -> Coverage {
        let mut coverage = Coverage {
            unavailable: self.unavailable(),
            corrupt: self.corrupt(),
            ..Coverage::default()
        };
        coverage.max_incomplete = coverage.unavailable.len() + coverage.corrupt.len();

        // A corrupt store is merged, because it may have the only copy of an addition.
        if !coverage.corrupt.is_empty() {
            output::warning(
                "a corrupt store can yield old versions of records, and so bring back deleted \
                 data; it is included, because it may also have the only copy of a write",
            );
        }
        self.report_omitted(&mut coverage);
        coverage
    }
}

impl<'a> Salvaged<'a> {
    /// Returns whether a store's record of this bucket is to be merged, and notes the bucket if it
    /// is omitted. Stores that have served apart can disagree on the buckets and on their types.
    fn admit(&self, opened: &Opened<'a>, name: &BucketName) -> bool {
        if self.only.is_some_and(|only| only != name.as_str()) {
            return false;
        }

        let own = opened.store.view().and_then(|view| view.bucket(name));
        let fits = match (self.view.bucket(name), own) {
            (None, _) => false,
            (Some(newest), own) if newest.is_deleted() => own.is_some_and(|own| own.is_deleted()),
            (Some(newest), Some(own)) => {
                (newest.kind, newest.conflict, newest.is_atomic)
                    == (own.kind, own.conflict, own.is_atomic)
            }
            (Some(_), None) => true,
        };
        if !fits {
            self.omitted.borrow_mut().entry(name.clone()).or_default().insert(opened.dir);
        }
        fits
    }

    /// Names each directory that was left out, and each node of the view that no directory names. A
    /// store that has lost its identity contributes records, but its node counts as unavailable.
    fn unavailable(&self) -> BTreeSet<String> {
        let opened = self.stores.iter().filter_map(|opened| Some(opened.store.node()?.0));
        let named: Vec<_> = opened.chain(self.left_out.iter().filter_map(|dir| dir.node)).collect();
        let absent = self.view.listed().into_iter().filter(|node| !named.contains(node));
        let absent = absent.map(|node| match self.view.member(node) {
            Some(member) => format!("{} ({node})", member.name),
            None => node.to_string(),
        });
        absent.chain(self.left_out.iter().map(|dir| dir.message.clone())).collect()
    }

    /// Returns the reason of every corrupt store, by node. That includes former members, which may
    /// have the only copy of a write.
    fn corrupt(&self) -> BTreeMap<String, String> {
        let mut reasons = BTreeMap::<String, Vec<String>>::new();
        for Opened { dir, store } in &self.stores {
            let peers = self.stores.iter().map(|peer| &peer.store);
            let Some(reason) = store.corruption(peers) else { continue };
            let node = match store.node() {
                Some((id, name)) => format!("{name} ({id})"),
                None => format!("the unknown node of {}", dir.display()),
            };
            reasons.entry(node).or_default().push(format!("{}: {reason}", dir.display()));
        }
        reasons.into_iter().map(|(node, reasons)| (node, reasons.join("; "))).collect()
    }

    /// Records the omitted buckets. A deleted one gets only a warning, because any store that was
    /// down during the deletion still has its records.
    fn report_omitted(&self, coverage: &mut Coverage) {
        for (name, dirs) in self.omitted.take() {
            let dirs: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
            let advice = format!("to keep its records, salvage separately: {}", dirs.join(" "));
            let cause = match self.view.bucket(&name) {
                None => "the newest layout does not list it",
                Some(newest) if newest.is_deleted() => {
                    output::warning(format!(
                        "the newest layout has deleted bucket {name}; {advice}"
                    ));
                    continue;
                }
                Some(_) => "the newest layout has another type of bucket with this name",
            };
            coverage.omit(&name, format!("{cause}; {advice}"));
        }
    }
}

/// Backs up the stores in these directories.
pub(super) fn run(args: &Args, to: &Path) -> Result<Exit, Failure> {
    for dir in &args.from_stores {
        dir.metadata().map_err(|error| Failure::unreadable(dir, &error))?;
    }
    warn_of_omitted_stores(&args.from_stores);
    let backup = NewBackup::begin(to).map_err(failure)?;
    let (stores, left_out) =
        open_all(&args.from_stores, &backup.create_scratch().map_err(failure)?)?;
    let cluster = one_cluster(&stores)?;
    let views = stores.iter().filter_map(|opened| opened.store.view());
    let view = views.max_by_key(|view| view.id()).cloned().ok_or_else(|| {
        let why = "none of the stores has a readable layout; add another from the same cluster";
        Failure::new(Exit::Failed, why)
    })?;
    let only = args.bucket.as_deref();
    let buckets = select_buckets(view.layout(), only).map_err(failure)?;
    let origin = Origin { cluster: cluster.to_string(), partitions: view.partitions().count() };

    let stores = Salvaged { stores, left_out, view, only, omitted: RefCell::default() };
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

/// Opens a copy of each store, and names the directories that are left out.
fn open_all<'a>(
    dirs: &'a [PathBuf],
    copies: &Path,
) -> Result<(Vec<Opened<'a>>, Vec<LeftOut>), Failure> {
    let mut stores = Vec::new();
    let mut left_out = Vec::new();
    for (number, dir) in dirs.iter().enumerate() {
        let cause = match Salvage::open(dir, &copies.join(format!("{number}"))) {
            Ok(store) => {
                stores.push(Opened { dir, store });
                continue;
            }
            Err(StoreError::NotFormatted { .. }) => "no store here".to_owned(),
            Err(error) => error.to_string(),
        };
        let message = format!("{} is left out: {cause}", dir.display());
        output::warning(&message);
        left_out.push(LeftOut { node: store_id(dir).ok().map(|store| store.id), message });
    }

    if stores.is_empty() {
        return Err(Failure::new(Exit::Failed, "none of the stores can be read"));
    }
    if !left_out.is_empty() {
        output::warning("to include what is left out, fix the cause and repeat with a new --to");
    }
    Ok((stores, left_out))
}

/// The cluster that the stores belong to.
fn one_cluster(stores: &[Opened<'_>]) -> Result<ClusterId, Failure> {
    let mut clusters = stores.iter().filter_map(|opened| opened.store.cluster());
    let first = clusters.next().unwrap_or(ClusterId(0));
    match clusters.find(|cluster| *cluster != first) {
        None => Ok(first),
        Some(other) => Err(Failure::arguments(format!(
            "the stores belong to different clusters, {first} and {other}; back them up separately"
        ))),
    }
}
