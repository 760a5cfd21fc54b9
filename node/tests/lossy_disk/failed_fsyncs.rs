//! A restart after a failed fsync trusts nothing that is only in the page cache (rule R3).
//!
//! One fsync of a run fails, which ends the run. The store restarts without a reboot and commits
//! again, and then the power fails. Everything that the restarted store has shown must survive.

use std::{
    assert_matches,
    error::Error,
    io::Write as _,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use cartwheel_node::{
    EngineKind::{self, Fjall, Sled},
    Salvage, Store, StoreError,
    engine::{EngineError, Options},
    format_store, store_id,
};
use cartwheel_protocol::id::{ClusterId, Incarnation};
use fuser::Errno;

use crate::{
    disk::{Fault, Filter, LossyDisks},
    on_each_engine,
    os_errors::{Rows, SMALL_CACHE_BYTES, commit, flush, open, scan},
};

/// The data directory on a disk. The first run also creates its parent.
const DATA: &str = "nodes/n1";
/// The size of a value that spans pages, but is not chunked.
const VALUE_BYTES: usize = 20_000;
/// Selects every fsync but those of the incremental sync. On Linux their errors also reach fjall's
/// own descriptor, which this file system does not model.
const FSYNCS: Filter = |thread, operation| operation.starts_with("fsync") && thread != "table-sync";

fn row(key: &'static str, bytes: usize) -> Rows {
    Rows::from([(key.into(), vec![key.as_bytes()[0]; bytes].into())])
}

/// Starts as a node does: formats a store if there is none, opens it and binds it.
fn start(data: &Path, kind: EngineKind, options: &Options) -> Result<Store, StoreError> {
    if let Err(StoreError::NotFormatted { .. }) = store_id(data) {
        format_store(data, "n1")?;
    }
    let store = open(data, kind, options)?;
    store.begin(ClusterId(1))?;
    Ok(store)
}

/// Runs a store from its creation, through a clean restart and an unclean one, until the first
/// error. Adds the acknowledged rows to `acknowledged`.
fn run(data: &Path, kind: EngineKind, acknowledged: &mut Rows) -> Result<(), Box<dyn Error>> {
    let options = Options { cache_bytes: SMALL_CACHE_BYTES, ..Options::default() };
    for (key, bytes) in [("first", VALUE_BYTES), ("chunked", 5 * VALUE_BYTES), ("last", 10)] {
        let store = start(data, kind, &options)?;
        commit(&*store.engine, &row(key, bytes))?;
        acknowledged.extend(row(key, bytes));
        if key == "first" {
            if kind == Fjall {
                flush(&*store.engine, data, acknowledged)?;
            }
            store.mark_clean(Incarnation(1))?;
        }
    }
    Ok(())
}

/// Restarts the store on the disk `before`, commits, and cuts the power. Fails unless all that the
/// store has shown survives.
fn restart_and_lose_power(
    disks: &LossyDisks,
    kind: EngineKind,
    options: &Options,
    acknowledged: &Rows,
) -> Result<(), Box<dyn Error>> {
    let data = disks.dir("before").join(DATA);
    let store = start(&data, kind, options)?;
    commit(&*store.engine, &row("restarted", VALUE_BYTES))?;
    let shown = scan(&*store.engine)?;
    if acknowledged.iter().any(|(key, value)| shown.get(key) != Some(value)) {
        return Err("the restart has lost a row".into());
    }

    for seed in 0..2 {
        let after = disks.power_loss("before", "after", seed).join(DATA);
        if store_id(&after)? != store_id(&data)? {
            return Err("the node has another id".into());
        }
        let found = scan(&*open(&after, kind, &Options::default())?.engine)?;
        disks.discard("after");
        if found != shown {
            return Err("the power loss has changed the rows".into());
        }
    }
    Ok(())
}

/// Creates a store on the disk `before` whose last commit has failed in its fsync, after a clean
/// restart. Returns the acknowledged rows.
fn fail_a_commit(disks: &LossyDisks, kind: EngineKind) -> Rows {
    let data = disks.format("before").join(DATA);
    let acknowledged = row("acknowledged", VALUE_BYTES);
    let store = start(&data, kind, &Options::default()).unwrap();
    commit(&*store.engine, &acknowledged).unwrap();
    // fjall appends to the hole of its first journal only until it is reopened.
    let store = if kind == Sled {
        store.mark_clean(Incarnation(1)).unwrap();
        drop(store);
        start(&data, kind, &Options::default()).unwrap()
    } else {
        store
    };

    disks.inject(Fault::new(0, Errno::EIO, false, FSYNCS));
    commit(&*store.engine, &row("failed", VALUE_BYTES)).unwrap_err();
    assert!(disks.remove_fault().is_some());
    acknowledged
}

#[test]
#[ignore = "needs FUSE"]
fn commits_after_a_failed_one_survive_power_loss() {
    on_each_engine(|disks, kind| {
        let acknowledged = fail_a_commit(disks, kind);
        restart_and_lose_power(disks, kind, &Options::default(), &acknowledged).unwrap();
    });
}

#[test]
#[ignore = "needs FUSE"]
fn store_is_ruined_without_the_rewrite() {
    on_each_engine(|disks, kind| {
        let acknowledged = fail_a_commit(disks, kind);
        let options = Options { rewrites: false, ..Options::default() };
        let error = restart_and_lose_power(disks, kind, &options, &acknowledged).unwrap_err();
        let is_lost = ["unusable", "changed the rows"].map(|it| error.to_string().contains(it));
        assert!(is_lost.contains(&true), "{kind}: {error}");
    });
}

#[test]
#[ignore = "needs FUSE"]
fn failed_rewrite_is_no_corruption_and_is_repeated() {
    let disks = LossyDisks::mount();
    let acknowledged = fail_a_commit(&disks, Fjall);
    let journal: Filter = |_, operation| operation == "fsync nodes/n1/fjall/0.jnl";
    disks.inject(Fault::new(0, Errno::ENOSPC, true, journal));
    let error = start(&disks.dir("before").join(DATA), Fjall, &Options::default()).err();
    assert_matches!(error, Some(StoreError::Engine(EngineError::Unsynced { .. })));
    disks.remove_fault();
    restart_and_lose_power(&disks, Fjall, &Options::default(), &acknowledged).unwrap();
}

#[test]
#[ignore = "needs FUSE"]
fn sled_is_not_rewritten_after_a_clean_shutdown() {
    let disks = LossyDisks::mount();
    let data = disks.format("disk").join(DATA);
    start(&data, Sled, &Options::default()).unwrap().mark_clean(Incarnation(1)).unwrap();
    // Only the rewrite and a commit write to the ledger.
    let ledger: Filter = |_, operation| operation.ends_with("bytes to nodes/n1/sled/commits");
    disks.inject(Fault::new(0, Errno::EIO, true, ledger));
    drop(start(&data, Sled, &Options::default()).unwrap());
    assert!(start(&data, Sled, &Options::default()).is_err(), "that run did not end cleanly");
}

#[test]
#[ignore = "needs FUSE"]
fn salvage_does_not_write_to_a_store() {
    on_each_engine(|disks, kind| {
        let data = disks.format("disk").join(DATA);
        drop(start(&data, kind, &Options::default()).unwrap());
        let changes: Filter = |_, operation| {
            !["open", "read", "stat"].iter().any(|reading| operation.starts_with(reading))
        };
        disks.inject(Fault::new(0, Errno::EROFS, true, changes));
        let copy = tempfile::tempdir().unwrap();
        Salvage::open_snapshot(&data, &copy.path().join("copy")).unwrap();
        assert_eq!(disks.remove_fault(), None);
    });
}

#[test]
#[ignore = "needs FUSE; slow: recovers a store after a power loss before each change"]
fn power_loss_during_the_rewrite_loses_nothing() {
    on_each_engine(|disks, kind| {
        let acknowledged = fail_a_commit(disks, kind);
        disks.record_power_losses("before");
        drop(start(&disks.dir("before").join(DATA), kind, &Options::default()).unwrap());
        for disk in disks.finish_recording() {
            let store = open(&disks.dir(&disk).join(DATA), kind, &Options::default());
            let store = store.unwrap_or_else(|error| panic!("{kind}, {disk}: {error}"));
            let mut found = scan(&*store.engine).unwrap();
            found.remove(b"failed".as_slice());
            assert!(found == acknowledged, "{kind}, {disk}");
            drop(store);
            disks.discard(&disk);
        }
    });
}

fn sweep(kind: EngineKind) {
    let disks = LossyDisks::mount();
    let mut violations = Vec::new();
    for skip in 0.. {
        let data = disks.format("before").join(DATA);
        let mut acknowledged = Rows::new();
        disks.inject(Fault::new(skip, Errno::EIO, false, FSYNCS));
        // sled panics if its last fsync fails.
        let ended = catch_unwind(AssertUnwindSafe(|| run(&data, kind, &mut acknowledged)));
        let Some(operation) = disks.remove_fault() else {
            ended.unwrap().unwrap();
            assert!(skip > 20, "a run has more than {skip} fsyncs");
            // Written directly, since libtest hides the output of a passing test.
            let mut terminal = std::io::stderr();
            writeln!(terminal, "{kind}: {skip} fsyncs have failed in turn").unwrap();
            break;
        };

        let options = Options::default();
        if let Err(why) = restart_and_lose_power(&disks, kind, &options, &acknowledged) {
            violations.push(format!("{operation} at {skip}: {why}"));
        }
        disks.discard("before");
    }
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

#[test]
#[ignore = "needs FUSE; slow: restarts a store after each fsync"]
fn restart_after_any_failed_fsync_is_durable_in_fjall() {
    sweep(Fjall);
}

#[test]
#[ignore = "needs FUSE; slow: restarts a store after each fsync"]
fn restart_after_any_failed_fsync_is_durable_in_sled() {
    sweep(Sled);
}
