//! Example tests of items, on copies of a record that are merged by hand.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use uuid::Uuid;

use super::{item::MAX_CUMULATIVE, log::MAX_MARKERS, register::MAX_RECENT, *};
use crate::{
    error::Kind,
    expression::{Scope, update},
    value::Value,
};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// A copy of a record, in a table with or without a sort key.
#[derive(Clone)]
struct Replica {
    table: Table,
    wire_version: u8,
    siblings: BTreeSet<Vec<u8>>,
    live: BTreeMap<AddId, Addition>,
    cancelled: BTreeSet<AddId>,
}

/// Returns an empty record of each kind of table.
fn both() -> [Replica; 2] {
    [Replica::new(false), Replica::new(true)]
}

fn at(second: u64) -> Now {
    Now { micros: second * 1_000_000, is_cluster_time: true }
}

fn id(number: u64) -> WriteId {
    WriteId(Uuid::from_u128(number.into()))
}

/// Returns the value of a placeholder: `:5` is a number, `:Sa_b` a set, `:La_b` a list, `:M` an
/// empty map, `:B300` a binary of 300 KiB, and anything else a string.
fn value(name: &str) -> Value {
    let parts = name[1..].split('_').filter(|part| !part.is_empty());
    let json = match name.as_bytes()[0] {
        b'0'..=b'9' => json!({ "N": name }),
        b'S' => json!({ "SS": parts.collect::<Vec<_>>() }),
        b'L' => json!({ "L": parts.map(|part| json!({ "S": part })).collect::<Vec<_>>() }),
        b'M' => json!({ "M": {} }),
        b'B' => {
            let kib: usize = name[1..].parse().expect("a size");
            json!({ "B": "AAAA".repeat((kib << 10) / 3) })
        }
        _ => json!({ "S": name }),
    };
    serde_json::from_value(json).expect("a value")
}

/// Parses `delete`, `put a=:1 b=:2` or an update expression.
fn request(text: &str, key: &Attributes) -> Write {
    if text == "delete" {
        return Write::Delete;
    }
    if let Some(attributes) = text.strip_prefix("put") {
        let pairs = attributes.split_whitespace().filter_map(|pair| pair.split_once("=:"));
        let attributes = pairs.map(|(name, of)| (name.to_owned(), value(of)));
        return Write::Put(attributes.chain(key.clone()).collect());
    }
    let names = text.split([' ', ',', '(', ')']).filter_map(|word| word.strip_prefix(':'));
    let values = names.map(|name| (format!(":{name}"), value(name))).collect();
    Write::Update(update(text, &mut Scope::new([].into(), values)).expect(text))
}

/// Formats an item without its key: `l=[a b] m={k=1} s=<a b>`.
fn show(item: &Attributes) -> String {
    fn of(value: &Value) -> String {
        match value {
            Value::S(text) => text.clone(),
            Value::N(number) => number.to_string(),
            Value::M(map) => format!("{{{}}}", show(map)),
            Value::L(list) => format!("[{}]", list.iter().map(of).collect::<Vec<_>>().join(" ")),
            Value::Texts(set) => format!("<{}>", Vec::from(set.clone()).join(" ")),
            Value::B(_)
            | Value::Bool(_)
            | Value::Null(_)
            | Value::Numbers(_)
            | Value::Binaries(_) => value.type_name().to_owned(),
        }
    }
    let attributes = item.iter().filter(|(name, _)| !["user", "sku"].contains(&name.as_str()));
    attributes.map(|(name, value)| format!("{name}={}", of(value))).collect::<Vec<_>>().join(" ")
}

fn refusal(result: std::result::Result<impl Sized, WriteError>) -> ApiError {
    match result {
        Err(WriteError::Refused(error)) => error,
        Err(WriteError::NeedsOwners) => panic!("the write needs the owners"),
        Ok(_) => panic!("the write was accepted"),
    }
}

impl Replica {
    fn new(has_sort_key: bool) -> Self {
        let sort = has_sort_key.then(|| json!({ "key": "sku", "key_type": "S" }));
        let table = json!({ "name": "Carts", "id": Uuid::nil(), "created_s": 0, "key": "user",
            "key_type": "S", "sort": sort, "expires": "ttl" });
        Self {
            table: serde_json::from_value(table).expect("a table"),
            wire_version: 2,
            siblings: [].into(),
            live: [].into(),
            cancelled: [].into(),
        }
    }

    fn place(&self, sku: &str) -> Place {
        let key = [("user".to_owned(), value("ann")), ("sku".to_owned(), value(sku))];
        self.table.place_of_item(&key.into()).expect("a key")
    }

    fn read(&self, is_strict: bool, now: Now) -> Record<'_> {
        let stored = if self.table.sort.is_some() {
            let additions = self.live.values().cloned().collect();
            Stored::Cart { additions, cancelled: self.cancelled.iter().copied().collect() }
        } else {
            Stored::Register(self.siblings.iter().cloned().collect())
        };
        let record = Record::decode(&self.table, stored, is_strict, now).expect("a record");
        record.with_wire_version(self.wire_version)
    }

    fn commit(&self, record: Record) -> Self {
        let mut after = self.clone();
        match record.into_commit() {
            Commit::Nothing => {}
            Commit::Put(value) => after.siblings = [value].into(),
            Commit::PutSibling(value) => drop(after.siblings.insert(value)),
            Commit::Delete => after.siblings.clear(),
            Commit::Change { cancel, add } => {
                after.cancelled.extend(cancel);
                after.live.extend(add.into_iter().map(|addition| (addition.add_id, addition)));
                after.live.retain(|add_id, _| !after.cancelled.contains(add_id));
            }
        }
        assert!(after.siblings.iter().all(|value| value.len() <= 1 << 20));
        after
    }

    /// Makes an attempt of the write `number` at `second`.
    fn attempt(
        &self,
        number: u64,
        second: u64,
        text: &str,
        is_strict: bool,
    ) -> std::result::Result<Self, WriteError> {
        let place = self.place("milk");
        let mut record = self.read(is_strict, at(second));
        record.write(&place, &request(text, &place.key), id(number))?;
        let expected = record.items();
        let after = self.commit(record);
        assert_eq!(after.read(true, at(second)).items(), expected, "{text} is stored as answered");
        Ok(after)
    }

    /// Writes on a sloppy read. The second serves as the write's id.
    fn after(&self, second: u64, text: &str) -> Self {
        self.attempt(second, second, text, false).expect(text)
    }

    fn retry(&self, number: u64, second: u64, text: &str) -> Self {
        self.attempt(number, second, text, false).expect(text)
    }

    /// Makes `count` writes on one read, with ids from `second << 16`.
    fn batch(&self, second: u64, count: usize, text: impl Fn(usize) -> String) -> Self {
        let place = self.place("milk");
        let mut record = self.read(false, at(second));
        for n in 0..count {
            let write = request(&text(n), &place.key);
            record.write(&place, &write, id((second << 16) + n as u64)).expect("a valid write");
        }
        self.commit(record)
    }

    fn sweep(&self, second: u64) -> (u64, Self) {
        let mut record = self.read(true, at(second));
        (record.sweep().expect("items"), self.commit(record))
    }

    fn merge(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.siblings.extend(other.siblings.clone());
        both.live.extend(other.live.clone());
        both.cancelled.extend(&other.cancelled);
        both.live.retain(|add_id, _| !both.cancelled.contains(add_id));
        both
    }

    fn item(&self, now: Now) -> Option<Attributes> {
        self.read(true, now).item(self.place("milk").sort.as_ref()).expect("an item")
    }

    fn shown_at(&self, second: u64) -> String {
        self.item(at(second)).map_or_else(|| "no item".to_owned(), |item| show(&item))
    }

    fn shown(&self) -> String {
        self.shown_at(0)
    }

    fn is_empty(&self) -> bool {
        self.siblings.is_empty() && self.live.is_empty()
    }
}

#[test]
fn sequential_writes_give_dynamodbs_result() {
    for (writes, expected) in [
        ("REMOVE b", "no item"),
        ("REMOVE m.k, l[0]", "no item"),
        ("DELETE s :Sa", "no item"),
        ("SET a = :1; REMOVE a", ""),
        ("ADD n :1; REMOVE n", ""),
        ("put l=:L; SET l[9] = :b, l[5] = :a", "l=[a b]"),
        ("put l=:La_b_c_d; REMOVE l[0], l[2] SET l[1] = :x", "l=[x d]"),
        ("put l=:L; SET l[3] = :a REMOVE l[0]", "l=[a]"),
        ("put l=:Lb; SET l = list_append(:La, list_append(l, :Lc))", "l=[a b c]"),
        ("put l=:La; SET l[0] = :x; SET l = list_append(:Lb, l); SET l[0] = :y", "l=[y x]"),
        ("put a=:1 b=:2; SET a = b, b = a", "a=2 b=1"),
        ("put n=:5; SET n = :7 - n; SET n = n - :3; SET n = n + n", "n=-2"),
        ("put m=:M; ADD m.n :2, m.s :Sa; ADD m.n :3; DELETE m.s :Sa", "m={n=5}"),
        ("ADD a :1, b :2; ADD a :3; SET a = :9", "a=9 b=2"),
        ("put s=:Sa; DELETE s :Sa; SET s = if_not_exists(s, :Sb); ADD s :Sa", "s=<a b>"),
        ("put s=:Sa; DELETE s :Sa; SET s = if_not_exists(s, :Sb); DELETE s :Sa", "s=<b>"),
        ("ADD n :1; delete; SET n = if_not_exists(n, :5) + :1", "n=6"),
    ] {
        for mut replica in both() {
            // The clock runs backwards.
            for (n, write) in (0..).zip(writes.split("; ")) {
                replica = replica.attempt(n, 100 - n, write, true).expect(write);
            }
            assert_eq!(replica.shown(), expected, "{writes}");
        }
    }
}

#[test]
fn concurrent_writes_remove_only_what_they_overwrite() {
    for (first, second, expected) in [
        ("ADD s :Sb", "ADD s :Sc", "l=[] m={} n=1 s=<a b c>"),
        ("ADD s :Sb", "DELETE s :Sa", "l=[] m={} n=1 s=<b>"),
        ("SET n = n + :2", "SET n = :4 + n", "l=[] m={} n=7 s=<a>"),
        ("SET l = list_append(l, :La)", "SET l = list_append(l, :Lb)", "l=[a b] m={} n=1 s=<a>"),
        ("SET m.a = :1", "SET m.b = :2", "l=[] m={a=1 b=2} n=1 s=<a>"),
        ("SET m.a = :1", "SET m.a = :2 REMOVE s", "l=[] m={a=2} n=1"),
        ("SET a = :1", "SET a = if_not_exists(a, :2)", "a=1 l=[] m={} n=1 s=<a>"),
        ("ADD s :Sb", "put a=:1", "a=1"),
        ("put a=:1", "SET n = n + :2", "a=1 n=2"),
    ] {
        for empty in both() {
            let base = empty.after(1, "put l=:L m=:M n=:1 s=:Sa");
            let merged = base.after(2, first).merge(&base.after(3, second));
            assert_eq!(merged.shown(), expected, "{first} beside {second}");
        }
    }
}

#[test]
fn update_on_an_empty_read_keeps_the_old_contents() {
    let add = |sku: &str| {
        format!(
            "ADD s :S{sku} SET l = list_append(if_not_exists(l, :L), :L{sku}), \
             n = if_not_exists(n, :0) + :1"
        )
    };
    for empty in both() {
        let owners = empty.after(1, &add("a")).after(2, &add("b"));
        assert_eq!(owners.merge(&empty.after(3, &add("c"))).shown(), "l=[a b c] n=3 s=<a b c>");
    }
}

#[test]
fn answers_that_depend_on_the_old_value_need_the_owners() {
    for empty in both() {
        let replica = empty.after(1, "put a=:1 l=:L");
        for (write, strict_error) in [
            ("SET b = a", None),
            ("SET b = if_not_exists(a, :2)", None),
            ("SET a = a + a", None),
            ("REMOVE l[0]", None),
            ("SET n = n + :1", Some("does not exist")),
            ("SET b = c", Some("does not exist")),
            ("SET m.k = :1", Some("invalid for update")),
            ("REMOVE m.k", Some("invalid for update")),
        ] {
            let sloppy = replica.attempt(2, 2, write, false);
            assert_eq!(sloppy.err(), Some(WriteError::NeedsOwners), "{write}");
            let strict = replica.attempt(2, 2, write, true);
            match strict_error {
                Some(why) => assert!(refusal(strict).message.contains(why), "{write}"),
                None => assert!(strict.is_ok(), "{write}"),
            }
        }
        for write in ["ADD l :1", "ADD a :Sx", "ADD b :text", "DELETE b :1"] {
            assert!(refusal(replica.attempt(2, 2, write, false)).message.contains("data type"));
        }
    }
}

#[test]
fn default_stores_nothing_if_it_read_a_value() {
    for empty in both() {
        let replica = empty.after(1, "SET a = :1");
        let place = replica.place("milk");
        let mut record = replica.read(false, at(2));
        let write = request("SET a = if_not_exists(a, :2)", &place.key);
        record.write(&place, &write, id(2)).expect("a valid write");
        assert_eq!(record.into_commit(), Commit::Nothing);
    }
}

#[test]
fn deletion_without_a_sort_key_is_an_overwrite_until_it_is_swept() {
    let empty = Replica::new(false);
    let item = empty.after(1, "put a=:1");
    let deleted = item.merge(&empty.after(2, "delete"));
    assert_eq!(deleted.shown(), "no item");
    assert_eq!(deleted.merge(&item.after(3, "ADD n :1")).shown(), "n=1");
    assert!(!deleted.sweep(DAY).1.is_empty());
    assert!(deleted.sweep(DAY + 3).1.is_empty());
}

#[test]
fn numeric_addition_with_a_sort_key_survives_every_write_that_has_not_read_it() {
    let cart = Replica::new(true).after(1, "SET price = :9 ADD n :1, s :Sa");
    let added = cart.after(2, "ADD n :2");
    for (other, expected) in [
        ("delete", "n=2 price=9 s=<a>"),
        ("put n=:5", "n=7"),
        ("SET n = :5", "n=7 price=9 s=<a>"),
        ("REMOVE n", "n=2 price=9 s=<a>"),
    ] {
        assert_eq!(added.merge(&cart.after(3, other)).shown(), expected, "beside {other}");
    }
}

#[test]
fn attempts_count_once_whether_or_not_they_read_each_other() {
    let write = "ADD n :2 SET l = list_append(l, :Lb) REMOVE k[0]";
    for empty in both() {
        let base = empty.after(1, "put k=:La_b l=:La");
        let first = base.after(2, write);
        for retried in [first.retry(2, 3, write), first.merge(&base.retry(2, 3, write))] {
            assert_eq!(retried.after(4, "ADD n :1").shown(), "k=[b] l=[a b] n=3");
        }
    }
}

#[test]
fn retry_of_an_overwritten_write_changes_nothing() {
    for write in ["delete", "put n=:100", "SET n = :100", "REMOVE n", "ADD n :100"] {
        for empty in both() {
            let replica = empty.after(1, write).after(2, "put n=:0").after(3, "ADD n :1");
            assert_eq!(replica.retry(1, 4, write).shown(), "n=1", "{write}");
        }
    }
}

#[test]
fn retry_of_a_deletion_reaches_its_quorum() {
    for empty in both() {
        let before = empty.after(1, "ADD n :1");
        let one_disk = before.after(2, "delete");
        let mut record = one_disk.read(false, at(3));
        record.write(&before.place("milk"), &Write::Delete, id(2)).expect("a retry");
        let after = before.commit(record);
        assert_eq!(after.after(4, "ADD n :2").retry(2, 5, "delete").shown(), "n=2");
    }
}

#[test]
fn register_keeps_a_bounded_number_of_ids() {
    let first = Replica::new(false).after(1, "put n=:1");
    let full = first.batch(2, MAX_RECENT - 1, |_| "put n=:2".to_owned());
    assert_eq!(full.retry(1, 4, "put n=:1").shown(), "n=2");
    assert_eq!(full.after(3, "put n=:3").retry(1, 4, "put n=:1").shown(), "n=1");
}

#[test]
fn late_attempt_does_not_undo_a_deletion() {
    let empty = Replica::new(true);
    let base = empty.after(1, "put price=:9");
    for write in ["ADD n :2", "ADD s :Sa", "put a=:1"] {
        let deleted = base.after(2, write).after(3, "delete");
        assert!(deleted.retry(2, 4, write).is_empty(), "{write}");
        for stale in [&base, &empty] {
            let late = deleted.merge(&stale.retry(2, 4, write));
            assert_eq!(late.shown(), "no item", "{write}");
            assert!(late.commit(late.read(false, at(5))).is_empty(), "a read cancels {write}");
        }
    }
}

#[test]
fn late_attempt_keeps_the_edits_that_only_it_has_read() {
    let empty = Replica::new(true);
    let deleted = empty.after(1, "ADD s :Sa_b").after(2, "delete");
    let late = empty.after(3, "ADD s :Sb").retry(1, 4, "ADD s :Sa_b");
    assert_eq!(deleted.merge(&late).shown(), "s=<b>");
}

#[test]
fn late_attempt_that_replaces_a_value_repeats_only_its_overwrites() {
    let write = "SET a = :1, l = list_append(l, :Lx) ADD s :Sx";
    let base = Replica::new(true).after(1, "SET a = :0, l = :Lp");
    let appended = base.after(2, "SET b = :1").after(3, write);
    let removed = appended.after(4, "SET l = list_append(l, :Ly)").after(5, "REMOVE l[1], s");
    assert_eq!(removed.merge(&base.retry(3, 6, write)).shown(), "a=1 b=1 l=[p y]");
}

#[test]
fn no_part_of_a_write_outlives_its_replacement_in_the_same_batch() {
    let base = Replica::new(true).after(1, "SET p = :B4").after(2, "SET q = :B4, a = :0");
    assert_eq!(base.live.len(), 2);
    for (second, expected) in [("SET a = :2", "a=2 p=B q=B"), ("delete", "no item")] {
        let batch = base.batch(3, 2, |n| ["SET a = :1", second][n].to_owned());
        assert_eq!(batch.merge(&base.retry(3 << 16, 4, "SET a = :1")).shown(), expected);
    }
}

#[test]
fn retry_repeats_everything_that_may_be_on_one_disk_only() {
    let before = Replica::new(true).after(1, "ADD n :5");
    let one_disk = before.after(2, "SET n = :5").after(3, "SET a = :1");
    let place = before.place("milk");
    let mut record = one_disk.read(false, at(4));
    record.write(&place, &request("SET n = :5", &place.key), id(2)).expect("a retry");
    assert_eq!(before.commit(record).shown(), "a=1 n=5");
}

#[test]
fn additions_move_above_a_floor_and_still_count_once() {
    let empty = Replica::new(true);
    let place = empty.place("milk");
    let mut record = empty.read(false, at(1));
    record.write(&place, &request("ADD n :1, s :Sa", &place.key), id(1)).expect("a valid write");
    let mut commit = record.into_commit();
    let floor = AddId(5_000 << 80 | 7);
    assert!(commit.move_above(floor));
    assert!(!commit.move_above(floor));
    let Commit::Change { add, .. } = commit else { panic!("{commit:?}") };
    let mut both = empty.after(1, "ADD n :1, s :Sa");
    both.live.extend(add.into_iter().map(|addition| (addition.add_id, addition)));
    assert_eq!(both.live.len(), 4);
    assert_eq!(both.shown(), "n=1 s=<a>");
}

#[test]
fn later_edits_outlive_an_expiry() {
    for empty in both() {
        let item = empty.after(1, "ADD n :1, s :Sa").after(2, "SET ttl = :10");
        assert_eq!(item.shown_at(10), "n=1 s=<a> ttl=10");
        assert_eq!(item.shown_at(11), "no item");
        assert!(item.item(Now { is_cluster_time: false, ..at(11) }).is_some());
        assert!(item.item(at(6 * 365 * DAY)).is_some(), "an old expiry means never");

        let informed = item.after(12, "ADD n :2 SET ttl = if_not_exists(ttl, :9999)");
        let merged = item.merge(&informed).merge(&empty.after(13, "ADD n :4"));
        assert_eq!(merged.shown_at(14), "n=6 ttl=9999");
        assert_eq!(merged.sweep(2 * HOUR).1.shown_at(2 * HOUR), "n=6 ttl=9999");
        assert_eq!(merged.shown_at(10_000), "no item");

        assert_eq!(item.sweep(HOUR).0, 0);
        let (expired, swept) = item.sweep(2 * HOUR);
        assert_eq!(expired, 1);
        assert!(swept.is_empty());
    }
}

#[test]
fn renewal_brings_back_what_a_stale_write_saw_as_expired() {
    for (change, alone, merged) in [
        ("", "n=1", "n=111 ttl=50"),
        ("SET ttl = :99", "n=1 ttl=99", "n=111 ttl=99"),
        ("SET ttl = if_not_exists(ttl, :99)", "n=1 ttl=99", "n=111 ttl=50"),
        ("REMOVE ttl", "n=1", "n=111"),
        (", ttl :99", "n=1 ttl=99", "n=111 ttl=149"),
    ] {
        for empty in both() {
            // The item is new, or follows an expired one.
            for start in [empty.clone(), empty.after(1, "ADD n :7 SET ttl = :2")] {
                let item = start.after(3, "ADD n :100 SET ttl = :10");
                let renewed = item.after(8, "ADD n :10 SET ttl = :50");
                let stale = item.after(12, &format!("ADD n :1 {change}"));
                assert_eq!(stale.shown_at(13), alone, "{change}");
                assert_eq!(stale.merge(&renewed).shown_at(13), merged, "{change}");
                let renewed_again = renewed.after(20, "SET ttl = :70");
                assert_eq!(stale.merge(&renewed_again).shown_at(21), "n=111 ttl=70", "{change}");
            }
        }
    }
}

#[test]
fn only_a_sweep_drops_expired_edits() {
    let without_expiry = |replica: &Replica| {
        Replica { table: replica.table.without_expiry(), ..replica.clone() }.shown()
    };
    for empty in both() {
        let expired = empty.after(1, "ADD n :100, s :Sa SET ttl = :10");
        let item = expired.after(12, "ADD n :1 SET ttl = :20").after(13, "SET ttl = :9999");
        assert_eq!(without_expiry(&item.sweep(HOUR).1), "n=101 s=<a> ttl=9999");
        assert_eq!(without_expiry(&item.sweep(2 * HOUR).1), "n=1 ttl=9999");
    }
}

#[test]
fn sweep_does_not_undo_a_concurrent_deletion() {
    for empty in both() {
        let item = empty.after(1, "ADD n :1 SET ttl = :10").after(12, "SET a = :1");
        let (_, swept) = item.sweep(2 * HOUR);
        let updated = item.after(2 * HOUR, "SET b = :2");
        assert_eq!(updated.merge(&swept).shown_at(3 * HOUR), "a=1 b=2");
        for before in [item, updated] {
            let deleted = before.after(2 * HOUR + 1, "delete");
            assert_eq!(deleted.merge(&swept).shown_at(3 * HOUR), "no item");
        }
    }
}

#[test]
fn write_after_an_expiry_uses_the_clusters_wire_version() {
    for (wire_version, action) in [(1, r#"{"=":{"N":"99"}}"#), (2, r#"{"e":[10000000,{"=":"#)] {
        let empty = Replica { wire_version, ..Replica::new(false) };
        let item = empty.after(1, "put a=:1 ttl=:10").after(12, "SET ttl = :99");
        assert_eq!(item.shown_at(13), "ttl=99");
        let stored = String::from_utf8_lossy(item.siblings.first().expect("a value"));
        assert!(stored.contains(action), "{stored}");
        assert_eq!(stored.contains(r#""e""#), wire_version == 2, "{stored}");
    }
}

#[test]
fn expiry_in_the_past_hides_the_edits_up_to_the_one_that_set_it() {
    for empty in both() {
        let expired = empty.after(20, "ADD n :1").after(21, "SET ttl = :10");
        assert_eq!(expired.shown_at(21), "no item");
        assert_eq!(expired.merge(&empty.after(22, "ADD n :5")).shown_at(22), "n=5");
    }
}

#[test]
fn oldest_markers_are_dropped_unless_a_value_needs_them() {
    let empty = Replica::new(false);
    let stale = empty.after(1, "ADD t :Sb");
    let replica = stale.after(2, "SET s = :Sa_z").after(3, "DELETE s :Sa, t :Sb");
    let full = replica.batch(4, MAX_MARKERS - 1, |n| format!("REMOVE a{n}"));
    assert_eq!(full.merge(&stale).shown(), "s=<z>");
    assert_eq!(full.after(5, "REMOVE b").merge(&stale).shown(), "s=<z> t=<b>");
}

#[test]
fn markers_give_way_to_live_data() {
    let churn = |n: usize| format!("{} s :S{:0>3000}", ["ADD", "DELETE"][n % 2], n / 2);
    let cart = Replica::new(true).batch(1, 100, churn);
    assert_eq!(cart.shown(), "");
}

#[test]
fn write_at_the_size_limit_keeps_its_own_removals_or_is_refused() {
    let start = Replica::new(true).after(1, "put a=:1").after(2, "ADD s :Sx_y");
    let full = start.batch(3, 15, |n| format!("SET b{n} = :B5"));
    for (removal, removed) in [("REMOVE a", "a=1"), ("DELETE s :Sx", "s=<x y>")] {
        let mut outcomes = BTreeSet::new();
        for length in (1_100..1_400).step_by(10) {
            let write = format!("{removal} SET y = :B5, z = :{}", "z".repeat(length));
            let after = full.attempt(4, 4, &write, true);
            outcomes.insert(after.is_ok());
            match after {
                Ok(after) => assert!(!after.shown().contains(removed), "{removal}, {length}"),
                refused => assert!(refusal(refused).message.contains("size")),
            }
        }
        assert_eq!(outcomes.len(), 2, "the lengths cross the limit");
    }
}

#[test]
fn cumulative_edits_are_limited_per_attribute() {
    let full = Replica::new(false).batch(1, MAX_CUMULATIVE, |_| "ADD n :1".to_owned());
    let error = refusal(full.attempt(2, 2, "SET n = n + :1", false));
    assert!(error.message.contains("1000") && error.message.contains("atomic"), "{error}");
    assert!(!error.message.contains("SET"), "that would lose concurrent additions");
    assert_eq!(full.after(2, "ADD m :1").shown(), "m=1 n=1000");
    let reset = full.batch(2, 2, |n| ["SET n = :0", "ADD n :1"][n].to_owned());
    assert_eq!(reset.shown(), "n=1");
}

#[test]
fn full_cart_refuses_only_the_writes_that_add_entries() {
    let empty = Replica::new(true);
    let write = |record: &mut Record, n: u64, sku: &str, text: &str| {
        let place = empty.place(sku);
        record.write(&place, &request(text, &place.key), id(n))
    };
    let mut record = empty.read(false, at(1));
    for n in 0..1_000 {
        write(&mut record, n, &format!("sku{n}"), "ADD n :1").expect("there is room");
    }
    let full = empty.commit(record);
    let mut record = full.read(false, at(2));
    assert_eq!(refusal(write(&mut record, 1_000, "milk", "put")).kind, Kind::CollectionFull);
    write(&mut record, 1_001, "sku1", "SET n = :2").expect("it replaces an entry");
    write(&mut record, 1_002, "sku2", "delete").expect("it removes an entry");
    write(&mut record, 1_003, "milk", "put").expect("there is room again");
    let items = full.commit(record).read(false, at(3)).items().expect("items");
    assert_eq!(items.len(), 1_000);
    assert_eq!(items[0]["sku"], value("milk"));
}

#[test]
fn item_with_a_sort_key_spreads_over_several_entries() {
    let cart = Replica::new(true).batch(1, 200, |n| format!("ADD s :Ssku{n}"));
    assert!(cart.live.len() > 1);
    let survivor = cart.after(2, "delete").merge(&cart.after(3, "ADD s :Smilk"));
    assert_eq!(survivor.item(at(4)).expect("an item")["s"].set_len(), 201);
    assert_eq!(cart.retry(1 << 16, 2, "ADD s :Ssku0").live, cart.live, "each write keeps its id");
    for write in ["put b=:B7", "SET b = :B7"] {
        assert!(refusal(cart.attempt(2, 2, write, false)).message.contains("8192"), "{write}");
    }
}

#[test]
fn largest_item_can_be_overwritten_in_parts() {
    let replica = Replica::new(false).after(1, "put b=:B399").after(2, "SET b = :B399");
    let replica = replica.after(3, "SET m = :M REMOVE b").after(4, "SET m.k = :B399");
    assert!(refusal(replica.attempt(5, 5, "SET c = :B2", false)).message.contains("size"));
}

#[test]
fn item_that_a_merge_made_too_large_accepts_writes_that_shrink_it() {
    let empty = Replica::new(false);
    let merged = empty.after(1, "SET a = :B399, c = :1").merge(&empty.after(2, "SET b = :B399"));
    assert!(refusal(merged.attempt(3, 3, "SET d = :1", false)).message.contains("size"));
    let smaller = merged.after(3, "REMOVE c");
    assert_eq!(smaller.shown(), "a=B b=B");
    assert_eq!(smaller.after(4, "REMOVE a").siblings.len(), 1);
}

#[test]
fn overflowed_number_is_never_stored() {
    let huge = ":9e125";
    for empty in both() {
        let add = format!("ADD n {huge}");
        let merged = empty.after(1, &add).merge(&empty.after(2, &add));
        let write = format!("SET m = if_not_exists(m, n) - {huge}");
        assert!(refusal(merged.attempt(3, 3, &write, true)).message.contains("overflow"));
        assert_eq!(merged.after(3, "SET n = :1").shown(), "n=1");
    }
}

#[test]
fn foreign_records_are_errors() {
    let [register, cart] = both();
    let stored = Stored::Register(vec![b"milk".to_vec()]);
    assert!(Record::decode(&register.table, stored, true, at(1)).is_err());
    let addition = Addition { add_id: AddId(1), sku: "\"milk\"\n[".into(), quantity: 1 };
    let stored = Stored::Cart { additions: vec![addition], cancelled: Vec::new() };
    let record = Record::decode(&cart.table, stored, true, at(1)).expect("it has a header");
    assert!(record.items().is_err());
    assert_eq!(record.item(cart.place("tea").sort.as_ref()), Ok(None), "only milk is decoded");
}
