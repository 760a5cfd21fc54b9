//! Quiescence: whether anything is still in progress in a world, and whether the replicas should
//! have converged.

use cartwheel_properties::id_of;
use cartwheel_protocol::{
    Sum, Timer, TreeId,
    id::AddId,
    key::RecordKey,
    object::{Entry, Object},
    vector_clock::Dot,
};

use crate::world::{World, client::Op, host::Host, reap::ReapedEntries};

impl World {
    /// Whether an operation has finished, with whatever outcome.
    pub(crate) fn is_over(&self, op: Op) -> bool {
        let client = &self.clients[usize::from(op.client)];
        let running = client.current.as_ref().is_some_and(|current| current.step == op.step);
        (client.begun > op.step && !running) || client.stopped
    }

    /// Whether every client has done all of its tasks, or stopped at a failure.
    pub fn is_finished(&self) -> bool {
        let scripts = self.setup.plan.clients.iter();
        let mut clients = self.clients.iter().zip(scripts);
        clients.all(|(client, script)| {
            let begun = usize::from(client.begun) == script.tasks.len();
            client.stopped || (begun && client.current.is_none())
        })
    }

    /// Whether the world is quiescent, has no hints, and the owners should have converged: their
    /// Merkle trees match or, without trees, all have responded to a read since the last loss.
    pub fn is_quiet(&self) -> bool {
        let is_intact = |host: &Host| host.is_lost || host.disk.is_intact();
        let newest = self.newest();
        let are_equal = if self.setup.plan.trees {
            self.setup.keys.iter().all(|key| self.trees_agree(key))
        } else {
            !self.ghost.dirty
        };
        are_equal
            && newest.next().is_none()
            && newest.layout().draining().is_empty()
            && self.is_at_rest()
            && self.hosts().all(is_intact)
            && !self.has_hints()
    }

    /// Whether any node holds a hint.
    pub(crate) fn has_hints(&self) -> bool {
        (0..self.hosts.len()).any(|at| self.holds_a_hint(at))
    }

    /// Whether all live owners of a key have complete and equal trees of its partition.
    pub(crate) fn trees_agree(&self, key: &RecordKey) -> bool {
        let newest = self.newest();
        let hosts = self.hosts().enumerate();
        let owners =
            hosts.filter(|(at, host)| self.setup.owns_in(*at, newest, key) && !host.is_lost);
        let mut trees = owners.map(|(_, host)| complete_trees(host, key));
        let first = trees.next().flatten();
        first.is_some() && trees.all(|other| other == first)
    }

    /// Whether no node that the newest view lists holds an entry that a reap round has removed
    /// (`ReapedStaysReaped`).
    pub(crate) fn reaped_is_gone(&self) -> bool {
        let reaped = &self.ghost.reaped;
        if *reaped == ReapedEntries::default() {
            return true;
        }
        let newest = self.newest();
        let mut hosts = self.setup.nodes.iter().zip(self.hosts());
        hosts.all(|(node, host)| {
            let mut records = host.disk.durable().filter_map(|(_, cell)| cell.record());
            let is_gone = |(dot, entry): &(Dot, Entry)| {
                reaped.seen.covers(*dot) || reaped.cancelled.contains(&AddId(id_of(entry)))
            };
            host.is_lost
                || !newest.lists(*node)
                || !records.any(|record| record.object.entries().iter().any(is_gone))
        })
    }

    /// Whether a node's view has the bucket as deleted.
    pub(crate) fn knows_of_deletion(&self, at: usize) -> bool {
        self.view_of(at).is_some_and(|view| view.is_deleted(&self.setup.bucket.name))
    }

    /// Returns a running node that has purged the deleted bucket, and yet stores an object of it.
    pub(crate) fn holder_after_purge(&self) -> Option<usize> {
        self.hosts().enumerate().position(|(at, host)| {
            let mut records =
                self.setup.keys.iter().filter_map(|key| host.disk.cell(key)?.record());
            self.decreed > 0
                && self.knows_of_deletion(at)
                && host.is_up()
                && !is_purging(host)
                && records.any(|record| !record.object.is_new())
        })
    }

    /// Whether every two owners with complete and equal trees read the same objects
    /// (`EqualTreesMeanEqualCopies`).
    pub(crate) fn equal_trees_mean_equal_copies(&self) -> bool {
        !self.setup.plan.trees || self.setup.keys.iter().all(|key| self.trees_reflect(key))
    }

    /// Whether every two owners with complete and equal trees read the same object for a key.
    fn trees_reflect(&self, key: &RecordKey) -> bool {
        let newest = self.newest();
        let hosts = self.hosts().enumerate().filter(|(at, _)| self.setup.owns_in(*at, newest, key));
        let intact = hosts.filter(|(_, host)| host.disk.is_intact());
        let complete = intact.filter_map(|(_, host)| Some((complete_trees(host, key)?, host)));
        let owners: Vec<_> = complete.collect();
        owners.array_windows().all(|[(one, first), (other, second)]| {
            one.is_empty()
                || one != other
                || stored_object(first, key) == stored_object(second, key)
        })
    }

    /// Whether a node durably stores a record that it does not own and so must hand off, regardless
    /// of the record's hint targets.
    pub(crate) fn holds_a_hint(&self, at: usize) -> bool {
        let owns = |key| self.view_of(at).is_some_and(|view| self.setup.owns_in(at, view, key));
        let bucket = &self.setup.bucket.name;
        self.hosts[at].disk.durable().any(|(key, _)| !owns(key) && key.key.bucket == *bucket)
    }

    /// Whether nothing is in progress: every live node runs and has the newest view, everything
    /// is durable, no message is in flight, no request is open, and no node catches up.
    pub(crate) fn is_at_rest(&self) -> bool {
        let catches_up = |host: &Host| host.timers.contains(&Timer::CatchUp);
        self.waits_for_background() && !self.hosts().any(catches_up)
    }

    /// Whether nothing is in progress but background work, such as catching up.
    pub(crate) fn waits_for_background(&self) -> bool {
        let is_background = |timer: &Timer| {
            use Timer::{
                AntiEntropy, CatchUp, Handoff, HandoffPage, Reap, Recover, Transfer, Trees,
            };
            matches!(timer, Handoff | HandoffPage | Transfer(_))
                || matches!(timer, Trees | AntiEntropy | Recover | Reap | CatchUp)
        };
        let only_background = |host: &Host| host.timers.iter().all(is_background);
        let rests = |host: &Host| {
            host.is_lost || (host.is_up() && host.disk.tail().is_empty() && only_background(host))
        };
        self.network.packets().is_empty()
            && self.clients.iter().all(|client| client.current.is_none())
            && self.all_are_up_to_date()
            && self.hosts().all(rests)
            && !self.hosts().any(is_purging)
    }
}

/// Returns a node's object of a key, which is empty if there is no readable record.
fn stored_object(host: &Host, key: &RecordKey) -> Object {
    let record = host.disk.cell(key).and_then(|cell| cell.record());
    record.map(|record| record.object.clone()).unwrap_or_default()
}

fn is_purging(host: &Host) -> bool {
    host.replica.as_ref().is_some_and(|replica| replica.is_purging())
}

/// Returns the roots of a node's trees of a key's partition, once all of its trees are complete.
fn complete_trees(host: &Host, key: &RecordKey) -> Option<Vec<(TreeId, Sum)>> {
    let replica = host.replica.as_ref().filter(|replica| replica.trees_left() == 0)?;
    Some(replica.trees().filter(|(tree, _)| tree.partition == key.partition).collect())
}
