//! Checks of reap rounds (rule T1). The simulator judges each node's disk itself when the node
//! first comes to a round's view, and compares verdicts and what is reaped with that.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::NodeId,
    key::RecordKey,
    object::Digest,
    reap_page::{ReapScope, Reapable},
    record::{Record, Stored},
    shard_of,
    version::Actor,
    view::{View, ViewId},
};

use crate::{cluster::Cluster, disk::Disk, event::Run, host::Host};

/// The fitness of nodes in all rounds so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    judged: BTreeMap<(ViewId, NodeId), bool>,
    /// Fit nodes that a crash would make unfit, with the step that their disks must sync.
    unsynced: Vec<(ViewId, Run, u64)>,
    /// The objects of rounds in which all nodes were fit.
    cleared: BTreeSet<Digest>,
}

impl Rounds {
    /// Whether a node was not fit when it came to the round of this view.
    pub(crate) fn was_unfit(&self, view: ViewId, node: NodeId) -> bool {
        self.judged.get(&(view, node)) == Some(&false)
    }

    /// Notes that a run's writes up to a step are durable.
    pub(crate) fn synced(&mut self, run: Run, step: u64) {
        self.unsynced.retain(|(_, of, needed)| *of != run || *needed > step);
    }
}

impl Cluster {
    /// Judges the disk of a shard that is about to adopt a view, if that begins a round.
    pub(crate) fn judge_disk(&mut self, host: usize, shard: u16, view: &View) {
        let at = &self.hosts[host];
        let rounds = &mut self.rounds;
        let (Some(page), Some(process)) = (view.page(), &at.process) else { return };
        let is_judge = shard_of(page.partition, process.shards.len() as u16) == shard;
        if !is_judge || rounds.judged.contains_key(&(view.id(), at.id())) {
            return;
        }
        let are_fit = |read: for<'a> fn(&'a Disk, &RecordKey) -> &'a Stored| {
            page.items.iter().all(|item| {
                let key = RecordKey { partition: page.partition, key: item.key.clone() };
                let bucket = view.bucket(&item.key.bucket);
                let owns = bucket.is_some_and(|of| view.owns(at.id(), page.partition, of.n));
                is_fit(read(&at.disk, &key), item, owns)
            })
        };
        let fit = are_fit(Disk::record);
        rounds.judged.insert((view.id(), at.id()), fit);
        if fit && at.disk.has_tail() && !are_fit(Disk::durable) {
            rounds.unsynced.push((view.id(), process.run, at.disk.step()));
        }
        if view.listed().iter().all(|node| rounds.judged.get(&(view.id(), *node)) == Some(&true)) {
            rounds.cleared.extend(page.items.iter().map(|item| item.digest));
        }
    }

    /// Checks a node's message that it is fit in a view.
    pub(crate) fn check_fit(&self, run: Run, view: ViewId) -> Result<(), Violation> {
        let at = &self.hosts[run.host];
        let but = if self.rounds.judged.get(&(view, at.id())) != Some(&true) {
            "it was not when it came to that view"
        } else if self.rounds.unsynced.iter().any(|(round, of, _)| (*round, *of) == (view, run)) {
            "what it has judged is not on disk"
        } else if prunes_live_actor(at, view) {
            "the round prunes a vector-clock entry of its present run"
        } else {
            return Ok(());
        };
        let why = format!("{} says that it is fit in {view}, but {but}", at.member.name);
        Err(Violation { property: Property::VerdictsAreTrue, about: None, why })
    }

    /// Checks that all nodes were fit in a round about a record that is reaped.
    pub(crate) fn check_cleared(&self, key: &RecordKey, before: &Stored) -> Result<(), Violation> {
        let Stored::Found(record) = before else { return Ok(()) };
        if self.rounds.cleared.contains(&record.object.digest(&key.key)) {
            return Ok(());
        }
        let why = format!("{} is reaped without a round in which all nodes were fit", key.key);
        Err(Violation { property: Property::VerdictsAreTrue, about: None, why })
    }
}

/// Whether the round of a view prunes an actor of the host's running process (rule V6).
fn prunes_live_actor(host: &Host, round: ViewId) -> bool {
    let is_live = |actor: &Actor| Some(actor.incarnation) == host.disk.incarnation;
    let shards = host.process.iter().flat_map(|process| &process.shards);
    let views = shards.filter_map(|shard| shard.view.as_deref());
    let pages = views.filter(|view| view.id() == round).filter_map(View::page);
    pages.flat_map(|page| page.items.iter()).any(|item| match &item.scope {
        ReapScope::Whole => false,
        ReapScope::Spent(actors) => actors.iter().any(is_live),
    })
}

/// Whether an owner holds exactly the object that a page names, or another node nothing readable.
fn is_fit(stored: &Stored, item: &Reapable, owns: bool) -> bool {
    match stored {
        Stored::Absent | Stored::Damaged => !owns,
        Stored::Found(Record { object, damaged, .. }) => {
            owns && damaged.is_none() && object.digest(&item.key) == item.digest
        }
    }
}
