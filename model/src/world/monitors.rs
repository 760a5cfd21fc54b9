//! Monitors in the model: the adapter from the clients' tasks. An item's id is the name of the
//! operation that wrote it, so that a counterexample adds that write's history.

use std::collections::BTreeSet;

use cartwheel_monitors::{Finding, Id, Outcome, Request};
use cartwheel_properties::id_of;
use cartwheel_protocol::{bucket::Kind, object::Object};

use crate::{
    observer::{Observer, Witnesses},
    property::Property,
    world::{
        World,
        client::{Op, TaskKind, write_name},
    },
};

impl World {
    /// Tells the monitors that a task has begun. The ghost must already have recorded a write.
    pub(super) fn monitor_invocation(&mut self, op: Op) {
        let task = self.task(op);
        if self.ghost.watchers.is_empty() || task.kind == TaskKind::AcceptLoss {
            return;
        }
        let removed = self.ghost.write(op).into_iter().flat_map(|it| self.ghost.removed_by(it));
        let request = Request {
            client: op.client.into(),
            is_read: task.kind == TaskKind::Get,
            is_strict: task.strict,
            adds: task.additions(op).map(|of| item(self.entry_id(of))).collect(),
            removes: removed.chain(self.overwritten(op)).map(item).collect(),
        };
        let key = task.key.to_string();
        for watcher in &mut self.ghost.make_mut().watchers {
            watcher.invoke(&key, request.clone());
        }
    }

    /// Returns the values that lose to another once `op` writes to a last-write-wins register.
    pub(crate) fn overwritten(&self, op: Op) -> Vec<u128> {
        let is_register = self.setup.plan.kind == Kind::Register;
        if !is_register || !self.ghost.last_write_wins || !self.task(op).kind.is_entry() {
            return Vec::new();
        }
        let writes = self.ghost.writes().filter(|it| self.key_of(it.op) == self.key_of(op));
        let mut stamps: BTreeSet<_> =
            writes.filter_map(|it| Some((it.time_us?, self.entry_id(it.op)))).collect();
        stamps.pop_last();
        stamps.into_iter().map(|(_, id)| id).collect()
    }

    /// Tells the monitors what the store returned to a read.
    pub(super) fn monitor_read(
        &mut self,
        op: Op,
        object: &Object,
        is_degraded: bool,
        observer: &mut dyn Observer,
    ) {
        if !self.ghost.watchers.is_empty() {
            let items = object.entries().iter().map(|(_, entry)| item(id_of(entry)));
            self.monitor_completion(op, &Outcome::Read(items.collect()), is_degraded, observer);
        }
    }

    /// Tells the monitors how a task has ended, and records their findings.
    pub(super) fn monitor_completion(
        &mut self,
        op: Op,
        outcome: &Outcome,
        is_degraded: bool,
        observer: &mut dyn Observer,
    ) {
        for at in 0..self.ghost.watchers.len() {
            let ghost = self.ghost.make_mut();
            let property = Property::Monitored(ghost.watchers[at].guarantee());
            match ghost.watchers[at].complete(op.client.into(), outcome, is_degraded) {
                Finding::Nothing => {}
                Finding::Holds => observer.exercise(property.into()),
                Finding::Violated { why, .. } => {
                    ghost.violate(property, format!("In {op}, {why}."))
                }
            }
        }
    }

    /// Notes the monitors that have stopped judging a key.
    pub(crate) fn note_stopped_monitors(&self, tally: &mut Witnesses) {
        for watcher in self.ghost.watchers.iter().filter(|it| it.stopped_count() > 0) {
            tally.stopped |= Property::Monitored(watcher.guarantee());
        }
    }
}

fn item(id: u128) -> Id {
    write_name(id).into()
}
