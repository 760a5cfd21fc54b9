//! A model of rule G4: one table name is created, deleted and created again, while reads are
//! delayed, disks fail, gateways restart and a node joins.
//!
//! The register is a linearizable variable. The decisions are made by the real [`Memory`],
//! [`Confirmations`] and [`record`] functions.

use std::{collections::BTreeSet, sync::Arc};

use cartwheel_client::members::{MemberStatus, Members, ViewSeen};
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};

use super::{
    confirmations::{Confirmations, Peer},
    memory::{Lookup, Memory, News},
    record::{self, Entry, Record},
};
use crate::{mutants::Mutant, tables::Table};

const NAME: &str = "Orders";
const KEY: &str = "table/Orders";
/// Nodes 0 and 1 are members from the start.
const JOINER: usize = 2;

#[derive(Clone, Debug)]
enum Step {
    Create,
    MarkDeleted,
    /// A node reads the record. The answer is delivered later.
    Read(usize),
    /// A node lists the catalogue. The answer is delivered later.
    List(usize),
    /// A node receives one of its outstanding answers.
    Deliver {
        node: usize,
        answer: usize,
        is_disk_ok: bool,
    },
    /// A node is asked to confirm the deletion.
    Confirm {
        node: usize,
        is_disk_ok: bool,
    },
    /// The record is cleared, if the confirmations allow it.
    Clear,
    Restart(usize),
    /// Node 0 decides the join. Node 1 never hears of it.
    Join,
}

#[derive(Default)]
struct Node {
    memory: Memory,
    file: Memory,
    answers: Vec<News>,
}

#[derive(Default)]
struct World {
    register: Record,
    nodes: [Node; 3],
    has_joined: bool,
    /// The deletion that is being confirmed.
    round: Option<(Record, Confirmations)>,
    /// The key prefixes of the tables whose deletion is complete.
    deleted: BTreeSet<Vec<u8>>,
}

impl Node {
    fn learn(&mut self, news: News, is_disk_ok: bool) {
        if !self.memory.needs(&news) {
            return;
        }
        self.memory = self.memory.learn(news, |next| {
            if is_disk_ok {
                let json = serde_json::to_string(next).expect("it is encoded");
                self.file = serde_json::from_str(&json).expect("it is decoded");
            }
            is_disk_ok
        });
    }
}

impl World {
    fn step(&mut self, step: &Step) {
        let current = self.register.entry.clone();
        match *step {
            Step::Create => {
                if let Ok(entry) = record::create(current, &Arc::new(Table::example(NAME))) {
                    self.write(Some(entry));
                }
            }
            Step::MarkDeleted => {
                if self.round.is_none()
                    && let Ok(entry) = record::mark_deleted(current, NAME, |_| Ok(()))
                {
                    self.write(Some(entry));
                    let cached = self.view_of(1).rows.into_iter();
                    let cached = cached.map(|row| Peer {
                        node: row.node,
                        name: row.name,
                        address: row.address,
                    });
                    self.round =
                        Some((self.register.clone(), Confirmations::new(cached.collect())));
                }
            }
            Step::Read(node) => self.nodes[node].answers.push(News::of(KEY, &self.register)),
            Step::List(node) => {
                let is_complete = Some(node != JOINER || self.has_joined);
                self.nodes[node]
                    .answers
                    .push(News { is_complete, ..News::of(KEY, &self.register) });
            }
            Step::Deliver { node, answer, is_disk_ok } => {
                let node = &mut self.nodes[node];
                if !node.answers.is_empty() {
                    let news = node.answers.remove(answer % node.answers.len());
                    node.learn(news, is_disk_ok);
                }
            }
            Step::Confirm { node, is_disk_ok } => {
                let seen = self.view_of(node);
                let Some((marked, round)) = &mut self.round else { return };
                self.nodes[node].learn(News::of(KEY, &self.register), is_disk_ok);
                if self.nodes[node].memory.confirms(&marked.revision(KEY)) {
                    round.add(&seen);
                }
            }
            Step::Clear => {
                if self.round.take_if(|(_, round)| round.is_done()).is_some() {
                    self.deleted.extend(current.and_then(Entry::into_table).map(|of| of.prefix()));
                    self.write(None);
                }
            }
            Step::Restart(node) => {
                let node = &mut self.nodes[node];
                node.memory = node.file.clone();
                node.answers.clear();
            }
            Step::Join => self.has_joined = true,
        }
    }

    fn write(&mut self, entry: Option<Entry>) {
        self.register = Record { version: self.register.version + 1, entry };
    }

    fn view_of(&self, node: usize) -> Members {
        let size = if self.has_joined && node != 1 { 3 } else { 2 };
        let row =
            |node| MemberStatus { node, zone: Some(String::new()), ..MemberStatus::default() };
        Members {
            node: node as u64,
            view: Some(ViewSeen { layout: size, ..ViewSeen::default() }),
            rows: (0..size).map(row).collect(),
            ..Members::default()
        }
    }

    /// Checks what an item request would do at each node.
    fn check(&self) -> Result<(), &'static str> {
        let live = self.register.clone().into_live();
        for node in &self.nodes {
            let used = match node.memory.look_up(KEY) {
                Lookup::Found(entry) => Some(entry),
                Lookup::Gone if live.is_some() => return Err("an existing table is not found"),
                Lookup::Gone => None,
                Lookup::Unknown => live.clone(),
            };
            let used = used.and_then(Entry::into_table);
            if used.is_some_and(|table| self.deleted.contains(&table.prefix())) {
                return Err("a write goes to a deleted table");
            }
        }
        Ok(())
    }
}

fn steps() -> impl Strategy<Value = Step> {
    let node = || 0..=JOINER;
    let disk = || proptest::bool::weighted(0.8);
    prop_oneof![
        2 => Just(Step::Create),
        1 => Just(Step::MarkDeleted),
        1 => node().prop_map(Step::Read),
        3 => node().prop_map(Step::List),
        4 => (node(), 0..4_usize, disk())
            .prop_map(|(node, answer, is_disk_ok)| Step::Deliver { node, answer, is_disk_ok }),
        4 => (node(), disk()).prop_map(|(node, is_disk_ok)| Step::Confirm { node, is_disk_ok }),
        3 => Just(Step::Clear),
        1 => node().prop_map(Step::Restart),
        1 => Just(Step::Join),
    ]
}

/// Runs the same random histories on every call, and returns the first violation.
fn explore() -> Result<(), String> {
    let config = Config { cases: 2_000, failure_persistence: None, ..Config::default() };
    let rng = TestRng::deterministic_rng(RngAlgorithm::default());
    let outcome = TestRunner::new_with_rng(config, rng).run(&vec(steps(), 0..60), |steps| {
        let mut world = World::default();
        for step in &steps {
            world.step(step);
            world.check().map_err(TestCaseError::fail)?;
        }
        Ok(())
    });
    outcome.map_err(|violation| violation.to_string())
}

#[test]
fn no_request_uses_a_deleted_table_or_misses_an_existing_one() {
    assert_eq!(explore(), Ok(()));
}

#[test]
fn the_model_catches_every_mutant() {
    for (mutant, expected) in [
        (Mutant::ReturnsToOlderVersion, "deleted table"),
        (Mutant::DoneWithoutAllConfirmations, "deleted table"),
        (Mutant::ConfirmsInCachedView, "deleted table"),
        (Mutant::ConfirmsBeforeSaving, "deleted table"),
        (Mutant::ServesBeforeListing, "deleted table"),
        (Mutant::ReusesTableId, "deleted table"),
        (Mutant::NotFoundFromMemory, "not found"),
    ] {
        let violation = mutant.with(explore).err().unwrap_or_default();
        assert!(violation.contains(expected), "{mutant:?}: {violation:?}");
    }
}
