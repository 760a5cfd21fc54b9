//! Tests of salvaging large carts, which are stored as a head and a base (rule R1).

use cartwheel_driver::{
    Limits,
    commit::{ShardId, Write},
    storage::{ShardStorage, engine_key},
};
use cartwheel_protocol::{
    id::{AddId, Incarnation},
    object::{self, Addition},
    record::{Record, Storage, Stored},
    vector_clock::{Actor, Dot, VersionVector},
};

use super::{
    tests::{commit, empty_store, place},
    *,
};
use crate::engine::{EngineReader, MemoryEngine, Options};

fn cart(items: u64) -> Object {
    let item = |number: u64| {
        let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter: number + 1 };
        (dot, object::Entry::Addition(Addition::new(AddId(number.into()), "socks", 1)))
    };
    let entries: Vec<_> = (0..items).map(item).collect();
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, Vec::new())
}

fn storage() -> ShardStorage {
    let mut storage = ShardStorage::new(ShardId(0), 1, &Limits::default());
    storage.set_wire_version(rows::HEAD_VERSION);
    storage
}

/// Returns the writes of a shard that stores carts of these sizes under one key.
fn writes(sizes: &[u64]) -> Vec<Write> {
    let engine = EngineReader::new(Arc::new(MemoryEngine::new()));
    let mut storage = storage();
    for items in sizes {
        let record = Record { object: cart(*items), ..Record::default() };
        storage.over(&engine).write(place(0), Some(record));
    }
    storage.end_step();
    storage.take_commit().expect("a step has ended").writes
}

fn flipped(write: &Write, at: usize) -> Option<Bytes> {
    let mut row = write.value.as_ref().expect("a row").to_vec();
    row[at] ^= 1;
    Some(row.into())
}

#[test]
fn salvage_never_returns_the_clock_of_a_head_without_its_base() {
    let [_, base, head] = &writes(&[40, 41])[..] else { panic!("only the head is rewritten") };
    let older_base = writes(&[30]).remove(1).value;
    // Each case has a row, its new value, and the number of items that a salvage still finds.
    for (row, value, left) in [
        (engine_key(&place(1)), None, Some(41)),
        (head.key.clone(), flipped(head, 0), Some(40)),
        (base.key.clone(), flipped(base, 500), None),
        (base.key.clone(), None, None),
        (base.key.clone(), older_base, Some(30)),
    ] {
        for kind in EngineKind::ON_DISK {
            let dir = tempfile::tempdir().expect("a directory");
            let engine = empty_store(dir.path(), kind, &Options::default());
            for write in [base, head] {
                commit(engine.as_ref(), (write.key.clone(), write.value.clone()));
            }
            commit(engine.as_ref(), (row.clone(), value.clone()));
            let is_corrupt = left != Some(41);
            let read = storage().over(&EngineReader::new(engine)).read(&place(0));
            assert_eq!(read == Stored::Corrupt, is_corrupt, "{kind}");

            let store = Salvage::open(dir.path(), &dir.path().join("copy")).expect("it opens");
            let found = Vec::from_iter(store.records().map(|(_, object)| object));
            assert_eq!(found, left.map(cart).as_slice());
            assert_eq!(store.corruption([]).is_some(), is_corrupt);
        }
    }
}
