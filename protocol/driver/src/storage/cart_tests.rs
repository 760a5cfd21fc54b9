//! Tests of large carts, which are stored as a head and a base.

use std::{collections::BTreeMap, ops::Range};

use cartwheel_protocol::{
    Timer,
    bucket::BucketName,
    id::{AddId, Incarnation, NodeId, PutId},
    key::Key,
    object::{self, Addition, Object},
    record::HintTargets,
    vector_clock::{Actor, Dot, VersionVector},
    view::{ViewBump, ViewId},
};
use proptest::{prelude::*, sample::Index, test_runner::RngSeed};

use super::{
    rows::{BASES, HEAD_VERSION, base_key},
    *,
};
use crate::{
    commit::commit_round,
    engine::{Replaced, testing::TestEngine},
};

/// A shard's storage, and the commits that it has sent since the last round.
struct Fixture {
    engine: TestEngine,
    storage: ShardStorage,
    queued: Vec<Commit>,
}

impl Fixture {
    fn new(engine: TestEngine, wire_version: u8) -> Self {
        let mut storage = ShardStorage::new(ShardId(0), 1, &Limits::default());
        storage.set_wire_version(wire_version);
        Self { engine, storage, queued: Vec::new() }
    }

    /// Stores cart 0 with 40 items in its base and one in its head.
    fn with_cart() -> Self {
        let mut shard = Self::new(TestEngine::default(), HEAD_VERSION);
        assert_eq!(shard.write(0, Some(cart(0..40))).writes.len(), 2);
        assert_eq!(shard.write(0, Some(cart(0..41))).writes.len(), 1);
        shard.sync();
        shard
    }

    fn records(&mut self) -> Records<'_> {
        self.storage.over(&self.engine)
    }

    fn write(&mut self, number: u8, record: Option<Record>) -> Commit {
        self.records().write(key(number), record);
        self.storage.end_step();
        let commit = self.storage.take_commit().expect("a step has ended");
        self.queued.push(commit.clone());
        commit
    }

    /// Commits the queued steps as one batch.
    fn sync(&mut self) {
        let commit = |batch, _| self.engine.commit(batch);
        let advance = |_, step| self.storage.trim(step);
        commit_round(mem::take(&mut self.queued), 0, commit, advance).expect("a commit");
    }

    /// Returns every row, committed or not.
    fn rows(&self) -> Vec<Entry> {
        self.storage.overlay.scan(&self.engine, &[RECORDS], None, usize::MAX).expect("a scan")
    }

    /// Returns the size of every row.
    fn row_bytes(&self) -> BTreeMap<Bytes, usize> {
        let size = |(key, value): Entry| (key.clone(), key.len() + value.expect("a row").len());
        self.rows().into_iter().map(size).collect()
    }

    fn row(&self, key: &[u8]) -> Bytes {
        self.engine.read(key).expect("a read").expect("a row")
    }
}

fn key(number: u8) -> RecordKey {
    let bucket = BucketName::new("carts").expect("a name");
    RecordKey { partition: Partition(0), key: Key::new(bucket, [number]) }
}

/// Returns the engine keys of the head and the base of cart 0.
fn row_keys() -> [Bytes; 2] {
    let head = engine_key(&key(0));
    [head.clone(), base_key(&head)]
}

fn item(number: u64, sku_bytes: usize) -> (Dot, object::Entry) {
    let actor = Actor { incarnation: Incarnation(number % 3), n: 1 };
    let added = Addition::new(AddId(number.into()), "s".repeat(sku_bytes), 1);
    (Dot { actor, counter: number + 1 }, object::Entry::Addition(added))
}

/// Returns a cart with these items, from which all lower ones were removed.
fn cart(items: Range<u64>) -> Record {
    let cancelled = (0..items.start.into()).map(AddId).collect();
    record(items.map(|number| item(number, 8)).collect(), cancelled)
}

fn record(entries: Vec<(Dot, object::Entry)>, cancelled: Vec<AddId>) -> Record {
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    let view = ViewId::of_layout(1);
    Record {
        own: entries.first().map(|(dot, _)| *dot),
        hint_targets: HintTargets::new(view, (entries.len() % 2 == 1).then_some(NodeId(2))),
        corrupt: (cancelled.len() % 5 == 1).then_some(view),
        object: Object::from_parts(seen, entries, cancelled),
    }
}

fn scan(storage: &impl Storage) -> Vec<(RecordKey, Stored)> {
    storage.scan(&RecordKey::start_of(Partition(0)), None, 99)
}

fn flipped(row: &[u8], at: usize) -> Option<Bytes> {
    let mut row = row.to_vec();
    row[at] ^= 1 << (at % 8);
    Some(row.into())
}

#[derive(Clone, Debug)]
enum Step {
    Write(Edit),
    /// Changes one field of the record, and leaves the others as they are.
    Set(Field, u64),
    Read,
    Evict,
    Sync,
    Crash,
    Upgrade,
}

#[derive(Clone, Debug)]
enum Edit {
    /// Inserts items, replacing any that have the same dots.
    Add(Range<u64>, usize),
    /// Cancels every item whose position is a multiple of this.
    Cancel(usize),
    /// Forgets this many cancellations.
    Reap(usize),
    /// Replaces the item at this position with the lowest absent one, as a setting or a merge can.
    Replace(usize),
    Remove,
}

/// A part of a record, apart from its entries and cancellations. An index selects one of the
/// numbers in that part.
#[derive(Clone, Copy, Debug)]
#[deny(dead_code)]
enum Field {
    Clock,
    Own(Index),
    HintOwners,
    HintView(Index),
    Corrupt(Index),
}

// The patterns below list every field, so that a new one does not compile until it is varied.
#[deny(unused_variables)]
impl Field {
    /// Sets this field to a value that depends on `choice`. Zero clears an optional field.
    fn set(self, mut record: Record, choice: u64) -> Record {
        let Record { object, own, hint_targets, corrupt } = &mut record;
        let first_view = ViewId::of_layout(1);
        let first_dot = Dot { actor: Actor { incarnation: Incarnation(9), n: 1 }, counter: 1 };

        match self {
            Self::Clock => {
                let dot = Dot { counter: choice + 1, ..first_dot };
                let seen = object.seen().join(&VersionVector::from_dots([dot]));
                let entries = object.entries().to_vec();
                *object = Object::from_parts(seen, entries, object.cancelled().to_vec());
            }
            Self::Own(_) if choice == 0 => *own = None,
            Self::Own(at) => {
                let Dot { actor: Actor { incarnation, n }, counter } = own.get_or_insert(first_dot);
                **at.get_mut(&mut [&mut incarnation.0, n, counter]) = choice;
            }
            Self::HintOwners => {
                let view = hint_targets.as_ref().map_or(first_view, |targets| targets.view);
                let owners = [1, 2].into_iter().filter(|bit| choice & bit != 0);
                *hint_targets = HintTargets::new(view, owners.map(NodeId));
            }
            Self::HintView(at) => {
                if let Some(HintTargets { view, owners: _ }) = hint_targets {
                    Self::set_in_view(view, at, choice);
                }
            }
            Self::Corrupt(_) if choice == 0 => *corrupt = None,
            Self::Corrupt(at) => Self::set_in_view(corrupt.get_or_insert(first_view), at, choice),
        }
        record
    }

    fn set_in_view(view: &mut ViewId, at: Index, choice: u64) {
        let ViewId { layout, decree, bump: ViewBump { number, by } } = view;
        **at.get_mut(&mut [layout, decree, number, &mut by.0]) = choice;
    }
}

fn field() -> impl Strategy<Value = Field> {
    prop_oneof![
        Just(Field::Clock),
        any::<Index>().prop_map(Field::Own),
        Just(Field::HintOwners),
        any::<Index>().prop_map(Field::HintView),
        any::<Index>().prop_map(Field::Corrupt),
    ]
}

impl Edit {
    /// Returns the edited object, or `None` if it is removed.
    fn apply(&self, before: &Object) -> Option<Object> {
        let mut entries = BTreeMap::from_iter(before.entries().iter().cloned());
        let mut cancelled = before.cancelled().to_vec();
        match self {
            Self::Add(items, bytes) => entries.extend(items.clone().map(|at| item(at, *bytes))),
            Self::Cancel(every) => {
                for (dot, _) in before.entries().iter().step_by(*every) {
                    entries.remove(dot);
                    cancelled.push(AddId(dot.counter.into()));
                }
            }
            Self::Reap(count) => drop(cancelled.drain(..cancelled.len().min(*count))),
            Self::Replace(position) => {
                if let Some((old, _)) = before.entries().get(*position) {
                    let mut items = (0..u64::MAX).map(|number| item(number, 8));
                    let new = items.find(|(dot, _)| !entries.contains_key(dot));
                    entries.extend(new);
                    entries.remove(old);
                    cancelled.push(AddId(old.counter.into()));
                }
            }
            Self::Remove => return None,
        }
        Some(record(entries.into_iter().collect(), cancelled).object)
    }
}

fn step() -> impl Strategy<Value = Step> {
    let add = |count: Range<u64>, bytes: Range<usize>| {
        (0..90_u64, count, bytes).prop_map(|(at, count, bytes)| Edit::Add(at..at + count, bytes))
    };
    let edit = prop_oneof![
        8 => add(0..3, 7..9),
        // These two are close to 1 KiB and 64 KiB.
        2 => add(22..28, 7..9),
        1 => add(60..66, 1_000..1_010),
        3 => (20..200_usize).prop_map(Edit::Cancel),
        1 => (1..3_usize).prop_map(Edit::Cancel),
        2 => (1..20_usize).prop_map(Edit::Reap),
        4 => (0..25_usize).prop_map(Edit::Replace),
        1 => Just(Edit::Remove),
    ];
    prop_oneof![
        16 => edit.prop_map(Step::Write),
        12 => (field(), 0..4_u64).prop_map(|(field, to)| Step::Set(field, to)),
        3 => Just(Step::Read),
        2 => Just(Step::Evict),
        4 => Just(Step::Sync),
        1 => Just(Step::Crash),
        2 => Just(Step::Upgrade),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn rows_behave_like_plain_storage(steps in prop::collection::vec((0..2_u8, step()), 1..150)) {
        compare_with_plain_storage(steps);
    }
}

fn compare_with_plain_storage(steps: Vec<(u8, Step)>) {
    let engine = TestEngine::default();
    let mut shard = Fixture::new(engine.clone(), BASE_VERSION);
    let mut plain = BTreeMap::<RecordKey, Record>::new();
    let mut durable = plain.clone();

    for (number, step) in steps {
        let key = key(number);
        let old = plain.get(&key).cloned().unwrap_or_default();
        let mut write = |record: Option<Record>| {
            plain.write(key.clone(), record.clone());
            let before = shard.row_bytes();
            let commit = shard.write(number, record);
            check_accounting(&commit, &before, &shard.row_bytes());
        };
        match step {
            Step::Write(edit) => {
                write(edit.apply(&old.object).map(|object| Record { object, ..old }))
            }
            Step::Set(field, choice) => write(Some(field.set(old, choice))),
            Step::Read => assert_eq!(shard.records().read(&key), plain.read(&key)),
            Step::Evict => shard.storage.cache.get_mut().remove(&key),
            Step::Sync => {
                shard.sync();
                durable.clone_from(&plain);
            }
            Step::Crash => {
                shard = Fixture::new(engine.clone(), shard.storage.wire_version);
                plain.clone_from(&durable);
            }
            Step::Upgrade => shard.storage.set_wire_version(HEAD_VERSION),
        }

        assert_eq!(scan(&shard.records()), scan(&plain));
        let rows = shard.rows();
        let is_head = |(_, row): &&Entry| row.as_ref().is_ok_and(|row| row[0] == HEAD_VERSION);
        let heads = rows.iter().filter(is_head).count();
        assert_eq!(rows.len(), plain.len() + heads, "every base has a head");
        assert!(heads == 0 || shard.storage.wire_version >= HEAD_VERSION, "U1");
    }
}

/// Checks what a commit tells the engine about the rows that it replaces.
fn check_accounting(commit: &Commit, old: &BTreeMap<Bytes, usize>, new: &BTreeMap<Bytes, usize>) {
    let freed = old.values().sum::<usize>().saturating_sub(new.values().sum());
    assert_eq!(commit.dead_bytes, freed as u64);
    for write in &commit.writes {
        assert_eq!(write.replaced, Replaced::AtMost(old.get(&write.key).copied().unwrap_or(0)));
    }
}

#[test]
fn head_stays_small_and_base_mostly_live_while_a_cart_grows_and_shrinks() {
    let mut shard = Fixture::with_cart();
    let [head, base] = row_keys();
    let mut rewrites = 0;
    for items in (42..100).map(|end| 0..end).chain((0..97).map(|start| start..100)) {
        let whole = format::encode_record(&cart(items.clone())).len();
        rewrites += shard.write(0, Some(cart(items))).writes.len() - 1;
        let rows = shard.row_bytes();
        assert!(rows[&head] < 700 && rows[&base] * 3 / 4 < whole, "{rows:?} for {whole}");
    }
    assert!((10..25).contains(&rewrites), "{rewrites}");
}

#[test]
fn head_stores_a_write_that_keeps_the_number_of_entries_and_cancellations() {
    // The three highest items stay, so the vector clock does not change either.
    let without = |absent: u64| {
        let numbers = (0..43_u64).filter(|number| *number != absent);
        let entries = numbers.clone().map(|number| item(number, 8)).collect();
        record(entries, numbers.map(|number| AddId(u128::from(number + 100))).collect())
    };
    let mut shard = Fixture::new(TestEngine::default(), HEAD_VERSION);
    shard.write(0, Some(without(0)));
    for absent in 1..40 {
        assert_eq!(shard.write(0, Some(without(absent))).writes.len(), 1, "only the head");
        shard.sync();
        let mut restarted = Fixture::new(shard.engine.clone(), HEAD_VERSION);
        assert_eq!(restarted.records().read(&key(0)), Stored::Found(without(absent)));
    }
}

#[test]
fn pruned_clock_and_background_work_rewrite_the_base() {
    let mut shard = Fixture::with_cart();
    assert_eq!(shard.write(0, Some(cart(0..39))).writes.len(), 2, "the clock has shrunk");
    assert_eq!(shard.write(0, Some(cart(0..40))).writes.len(), 1);
    shard.storage.begin_step(&Input::Timeout(Timer::Recover));
    assert_eq!(shard.write(0, Some(cart(0..41))).writes.len(), 2);
}

#[test]
fn prefixes_of_keys_are_frozen() {
    assert_eq!([COMMITS, MEMBERSHIP, &[RECORDS], &[BASES]], [[0], [1], [0x11], [0x12]]);
}

#[test]
fn encoding_of_a_head_is_frozen() {
    let mut shard = Fixture::with_cart();
    let head = shard.write(0, Some(cart(1..42))).writes.remove(0).value.expect("a head");
    let hex: String = head.iter().map(|byte| format!("{byte:02x}")).collect();
    let frozen = "\
        040300000000000000000128010000000000000001290200000000000000012a010100000000000000010201\
        01000000000000000000000102000000000000000101000000000000000000003fb3636ee202081add0c0300\
        0000000000000001010100000000000000000000000000000000087373737373737373000100010000000000\
        0000012901280000000000000000000000000000000873737373737373730001000200000000000000012a01\
        2900000000000000000000000000000008737373737373737300010001000000000000000000000000000000\
        00135f415de9d67990";
    assert_eq!(hex, frozen, "see \"Formats\" in CONTRIBUTING.md");
}

#[test]
fn flipped_bit_in_either_row_is_corruption() {
    let mut shard = Fixture::with_cart();
    for row in row_keys() {
        let intact = shard.row(&row);
        for at in (0..intact.len()).step_by(7) {
            shard.engine.set(&row, flipped(&intact, at));
            assert_eq!(scan(&shard.records()), [(key(0), Stored::Corrupt)], "{at}");
            assert_eq!(shard.records().read(&key(0)), Stored::Corrupt, "{at}");
        }
        shard.engine.set(&row, Some(intact));
        assert_eq!(shard.records().read(&key(0)), Stored::Found(cart(0..41)));
    }
}

/// Returns the faults of a fixture's cart: a row and its new value.
fn faults() -> [(Bytes, Option<Bytes>); 4] {
    let [head, base] = row_keys();
    let mut shard = Fixture::with_cart();
    let older_base = shard.write(0, Some(cart(0..30))).writes.remove(1).value;
    [
        (head.clone(), flipped(&shard.row(&head), 0)),
        (base.clone(), flipped(&shard.row(&base), 500)),
        (base.clone(), None),
        (base, older_base),
    ]
}

#[test]
fn scan_evicts_a_cached_cart_with_a_bad_row_and_the_next_write_replaces_both_rows() {
    for (row, value) in faults() {
        for (repair, rows) in [(None, 0), (Some(cart(0..1)), 1), (Some(cart(0..42)), 2)] {
            let mut shard = Fixture::with_cart();
            shard.engine.set(&row, value.clone());
            assert_eq!(shard.records().read(&key(0)), Stored::Found(cart(0..41)), "it is cached");
            if row[0] == BASES {
                assert_eq!(shard.write(0, Some(cart(0..42))).writes.len(), 1, "only the head");
            }
            assert_eq!(scan(&shard.records()), [(key(0), Stored::Corrupt)]);
            assert_eq!(shard.records().read(&key(0)), Stored::Corrupt);

            shard.write(0, repair.clone());
            shard.sync();
            let repaired = Vec::from_iter(repair.map(|record| (key(0), Stored::Found(record))));
            assert_eq!((scan(&shard.records()), shard.row_bytes().len()), (repaired, rows));
        }
    }
}

#[test]
fn commit_between_the_two_reads_of_a_prefetch_is_not_corruption() {
    let engine = Fixture::with_cart().engine;
    let shard = RefCell::new(Fixture::new(engine.clone(), HEAD_VERSION));
    shard.borrow_mut().storage.begin_prefetch(key(0));
    let read = Loaded::from_rows(&key(0), |row| {
        if row[0] == BASES {
            shard.borrow_mut().write(0, Some(cart(0..80)));
            shard.borrow_mut().sync();
        }
        engine.timed_read(row)
    });
    assert!(read.is_err(), "the rows do not match");

    let mut shard = shard.into_inner();
    shard.storage.cache.get_mut().remove(&key(0));
    shard.storage.finish_prefetch(key(0), read.ok().map(Box::new));
    assert_eq!(shard.records().read(&key(0)), Stored::Found(cart(0..80)));
}

#[test]
#[should_panic(expected = "the store cannot be read: the store's disk failed")]
fn io_error_in_a_base_stops_the_node() {
    let mut shard = Fixture::with_cart();
    // A scan gets the head from a range, so its first read is that of the base.
    shard.engine.0.fails.set(true);
    scan(&shard.records());
}

/// No client writes such an object, but a merge never refuses one.
#[test]
fn value_among_additions_counts_towards_the_size_of_a_cart() {
    let (dot, _) = item(3, 8);
    let value = object::Value { put_id: PutId(1), time_us: 0, bytes: vec![0; 2 << 10].into() };
    let mixed = record(vec![item(0, 8), (dot, object::Entry::Value(value))], Vec::new());
    let mut shard = Fixture::new(TestEngine::default(), HEAD_VERSION);
    assert_eq!(shard.write(0, Some(mixed.clone())).writes.len(), 2);
    shard.sync();
    assert_eq!(scan(&shard.records()), [(key(0), Stored::Found(mixed))]);
}
