//! Checks of reap rounds (rule T1). When a node first adopts a round's view, the simulator
//! independently decides whether the node is *fit*: an owner stores exactly the round's versions,
//! and a non-owner has no copy. The node's verdicts and reaped records are checked against that.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::NodeId,
    key::RecordKey,
    object::Digest,
    reap_page::{ReapScope, Reapable},
    record::{Record, Stored},
    shard_of,
    vector_clock::Actor,
    view::{View, ViewId},
};

use super::Checks;
use crate::{disk::Disk, event::Run, host::Host};

/// The expected verdict of each node in every reap round so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    judged: BTreeMap<(ViewId, NodeId), bool>,
    /// Nodes that are fit only because of unsynced writes, with the shard and its last step.
    unsynced: Vec<(ViewId, Run, u16, u64)>,
    /// The digests of objects that may be reaped, because all nodes were fit in their round.
    cleared: BTreeSet<Digest>,
}

impl Rounds {
    /// Whether `node` was unfit when it adopted the reap round of `view`.
    pub(crate) fn was_unfit(&self, view: ViewId, node: NodeId) -> bool {
        self.judged.get(&(view, node)) == Some(&false)
    }
}

impl Checks<'_> {
    /// Computes the expected verdict of a shard that is about to adopt the view of a reap round.
    pub(crate) fn judge_disk(&mut self, host: usize, shard: u16, view: &View) {
        let at = &self.hosts[host];
        let rounds = &mut self.ghost.rounds;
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
            rounds.unsynced.push((view.id(), process.run, shard, at.disk.step()));
        }
        if view.listed().iter().all(|node| rounds.judged.get(&(view.id(), *node)) == Some(&true)) {
            rounds.cleared.extend(page.items.iter().map(|item| item.digest));
        }
    }

    /// Checks a node's claim that it is fit for the reap round of `view`.
    pub(crate) fn check_fit(&self, run: Run, view: ViewId) -> Result<(), Violation> {
        let at = &self.hosts[run.host];
        let is_pending = |&(round, of, shard, step): &(ViewId, Run, u16, u64)| {
            (round, of) == (view, run) && at.disk.has_unsynced(shard, step)
        };
        let reason = if self.ghost.rounds.judged.get(&(view, at.id())) != Some(&true) {
            "it was unfit when it adopted that view"
        } else if self.ghost.rounds.unsynced.iter().any(is_pending) {
            "its verdict depends on unsynced writes"
        } else if prunes_live_actor(at, view) {
            "the round prunes a vector-clock entry of its current incarnation"
        } else {
            return Ok(());
        };
        let why = format!("{} says that it is fit in {view}, but {reason}", at.member.name);
        Err(Violation { property: Property::ReapVerdictsMatchDisk, about: None, why })
    }

    /// Checks that a reaped record was part of a round in which all nodes were fit.
    pub(crate) fn check_cleared(&self, key: &RecordKey, before: &Stored) -> Result<(), Violation> {
        let Stored::Found(record) = before else { return Ok(()) };
        if self.ghost.rounds.cleared.contains(&record.object.digest(&key.key)) {
            return Ok(());
        }
        let why = format!("{} is reaped without a round in which all nodes were fit", key.key);
        Err(Violation { property: Property::ReapVerdictsMatchDisk, about: None, why })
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

/// Whether an owner stores exactly the version in `item`, or a non-owner has no readable copy.
fn is_fit(stored: &Stored, item: &Reapable, owns: bool) -> bool {
    match stored {
        Stored::Absent | Stored::Corrupt => !owns,
        Stored::Found(Record { object, corrupt, .. }) => {
            owns && corrupt.is_none() && object.digest(&item.key) == item.digest
        }
    }
}
