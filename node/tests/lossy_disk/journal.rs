//! fjall's recovery keeps each journal's valid prefix, and drops what follows a torn batch (R2).

use std::{
    assert_matches,
    fs::{self, File},
    io::Write as _,
    path::Path,
};

use cartwheel_node::{
    EngineKind::Fjall,
    engine::{Batch, Engine, EngineError},
};
use fuser::Errno;

use crate::{
    disk::{Fault, Filter, LossyDisks},
    open,
    os_errors::{Rows, commit, scan},
};

/// The offset at which fjall's second read of a journal begins.
pub(crate) const SECOND_READ: u64 = 8_192;
/// The size of a batch's start marker, in bytes.
const START_BYTES: usize = 13;

fn journal_bytes(store: &Path) -> usize {
    store.join("0.jnl").metadata().unwrap().len() as usize
}

fn row(key: &'static str, bytes: usize) -> Rows {
    Rows::from([(key.into(), vec![b'x'; bytes].into())])
}

/// Pads a new journal so that an item's compression byte, its third, is at [`SECOND_READ`]. fjall
/// takes an error at that byte for the end of the journal.
pub(crate) fn align_compression_byte(engine: &dyn Engine, store: &Path) {
    let start = SECOND_READ as usize - 2 - START_BYTES;
    let before = journal_bytes(store);
    commit(engine, &row("padding", 0)).unwrap();
    let overhead = journal_bytes(store) - before;
    commit(engine, &row("padding", start - journal_bytes(store) - overhead)).unwrap();
    assert_eq!(journal_bytes(store), start);

    let mut batch = Batch::new();
    batch.write("padding".into(), None);
    engine.commit(batch).unwrap();
}

/// Runs a test on the disk `torn`, with one journal and with a sealed one before it. A torn batch
/// and a valid one follow the durable commits, whose rows the test gets.
fn on_torn_stores(test: impl Fn(&LossyDisks, &Rows)) {
    for is_sealed in [false, true] {
        let disks = LossyDisks::mount();
        let store = disks.format("torn").join("fjall");
        let engine = open(Fjall, &store).unwrap();
        align_compression_byte(&*engine, &store);
        commit(&*engine, &row("first", 100)).unwrap();
        let sealed_end = journal_bytes(&store);
        commit(&*engine, &row("second", 100)).unwrap();
        let rows = scan(&*engine).unwrap();
        let ledger = fs::read(store.join("commits")).unwrap();
        let durable_end = journal_bytes(&store);
        commit(&*engine, &row("torn", 100)).unwrap();
        commit(&*engine, &row("behind", 100)).unwrap();
        drop(engine);

        let replace = |name: &str, bytes: &[u8]| {
            let mut file = File::create(store.join(name)).unwrap();
            file.write_all(bytes).and_then(|()| file.sync_all()).unwrap();
        };
        let mut journal = fs::read(store.join("0.jnl")).unwrap();
        journal[durable_end..][..START_BYTES].fill(0);
        if is_sealed {
            replace("1.jnl", &journal[sealed_end..]);
            journal[sealed_end..].fill(0);
        }
        replace("0.jnl", &journal);
        replace("commits", &ledger);
        File::open(&store).unwrap().sync_all().unwrap();
        test(&disks, &rows);
    }
}

/// Checks that a disk's store has exactly these rows, also after another commit and a restart.
fn assert_recovers(disks: &LossyDisks, disk: &str, rows: &Rows) {
    for _ in 0..2 {
        let engine = open(Fjall, &disks.dir(disk).join("fjall"));
        let engine = engine.unwrap_or_else(|error| panic!("{disk}: {error}"));
        assert_eq!(scan(&*engine).unwrap(), *rows, "{disk}");
        commit(&*engine, rows).unwrap();
    }
}

#[test]
#[ignore = "needs FUSE"]
fn read_error_truncates_no_valid_prefix() {
    on_torn_stores(|disks, rows| {
        disks.inject(Fault::bad_sector("fjall/0.jnl", SECOND_READ));
        let error = open(Fjall, &disks.dir("torn").join("fjall")).err();
        assert_matches!(error, Some(EngineError::Io(_)));
        disks.remove_fault();
        assert_recovers(disks, "torn", rows);
    });
}

#[test]
#[ignore = "needs FUSE; slow: recovers a store after each change"]
fn kill_or_power_loss_at_any_step_of_the_truncation_loses_nothing() {
    // A start that fails at a change leaves the files as a kill at that moment does.
    let changes: Filter = |thread, operation| {
        thread != "fjall:worker"
            && ["setattr", "write", "fsync"].iter().any(|change| operation.starts_with(change))
    };
    on_torn_stores(|disks, rows| {
        for skip in 0.. {
            let store = disks.power_loss("torn", "killed", 0).join("fjall");
            disks.inject(Fault::new(skip, Errno::EIO, false, changes));
            drop(open(Fjall, &store));
            if disks.remove_fault().is_none() {
                assert!(skip > 4, "a start makes more than {skip} changes");
                break;
            }
            disks.power_loss("killed", "rebooted", skip as u64);
            assert_recovers(disks, "killed", rows);
            assert_recovers(disks, "rebooted", rows);
        }
    });
}
