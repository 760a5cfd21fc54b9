//! The laws of merging, checked on three copies of a record that a story has written.

use proptest::prelude::*;
use uuid::Uuid;

use super::{
    history::{Clock, DAY},
    run::{Run, Violation, now},
    story::{self, Read, Story},
    table,
};
use crate::{
    call::WriteId,
    expression::{Change, Operand, Path},
    items::{Commit, Record, Stored, Write},
    tables::Table,
    value::{Attributes, Value},
};

/// A clock that is later than every edit and expires nothing.
const LATE: Clock = Clock { second: 9 * DAY, is_cluster_time: false };

/// A story, and the commits that have reached each of three copies.
pub(super) type Case = (Story, [u16; 3]);

pub(super) fn cases() -> impl Strategy<Value = Case> {
    (story::concurrent(), any::<[u16; 3]>())
}

pub(super) fn check((story, masks): &Case) -> Result<(), Violation> {
    let table = table(story.has_sort_key);
    let mut run = Run::new(&table, false);
    run.play(story).map_err(|violation| format!("{run}Violation: {violation}"))?;
    let commits = masks.map(|mask| run.cluster.choose(Read::Sloppy(mask)));
    let laws = match commits.each_ref().map(|commits| run.cluster.merge(commits)) {
        [Stored::Register(a), Stored::Register(b), Stored::Register(c)] => {
            register_laws(&table, &a, &b, &c)
        }
        // The core merges carts, so only the order in which it lists their entries is free.
        copies => {
            let is_symmetric = |copy: Stored| items(&table, reversed(&copy)) == items(&table, copy);
            vec![("commutative", copies.into_iter().all(is_symmetric))]
        }
    };
    laws.into_iter().find(|(_, holds)| !holds).map_or(Ok(()), |(law, _)| {
        Err(format!("{run}Violation: merging the copies with commits {commits:?} is not {law}"))
    })
}

type Siblings = Vec<Vec<u8>>;

/// Compares the stored bytes, because equal items can hide different edits.
fn register_laws(
    table: &Table,
    a: &Siblings,
    b: &Siblings,
    c: &Siblings,
) -> Vec<(&'static str, bool)> {
    let merge = |left: &Siblings, right: &Siblings| merged(table, [&left[..], right].concat());
    let ab = merge(a, b);
    vec![
        ("commutative", ab == merge(b, a)),
        ("idempotent", merge(a, a) == merge(a, &Vec::new()) && merge(&ab, b) == ab),
        ("associative", merge(&ab, c) == merge(a, &merge(b, c))),
    ]
}

/// Returns siblings merged into one. Only a write stores a merge, so this always makes the same
/// write, to an attribute that no story uses.
fn merged(table: &Table, siblings: Siblings) -> Siblings {
    let key = Attributes::from([(table.partition.name.clone(), Value::S("key".to_owned()))]);
    let place = table.place(&key).expect("the key matches the schema");
    let change = Change::Set(Path::of("merged"), Operand::Value(Value::Bool(true)));
    let mut record = decode(table, Stored::Register(siblings));
    let written = record.write(&place, &Write::Update(vec![change]), WriteId(Uuid::max()));
    assert!(written.is_ok(), "a top-level SET is always writable");
    let Commit::Put(value) = record.into_commit() else { panic!("a SET must store a value") };
    vec![value]
}

fn reversed(stored: &Stored) -> Stored {
    match stored {
        Stored::Register(siblings) => Stored::Register(siblings.iter().rev().cloned().collect()),
        Stored::Cart { additions, cancelled } => Stored::Cart {
            additions: additions.iter().rev().cloned().collect(),
            cancelled: cancelled.iter().rev().copied().collect(),
        },
    }
}

fn items(table: &Table, stored: Stored) -> Vec<Attributes> {
    decode(table, stored).items().expect("the items can be decoded")
}

fn decode(table: &Table, stored: Stored) -> Record<'_> {
    Record::decode(table, stored, false, now(LATE)).expect("the commits can be decoded")
}
