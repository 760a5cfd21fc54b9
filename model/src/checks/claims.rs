//! Claims about other nodes or about past writes, checked in the step that makes them.
//!
//! Claims that concern only a node's own disk are checked once for each memoized turn, by
//! [`cartwheel_properties::claims`]. No check here adds to the state: each one skips the worlds in
//! which it would need to know the order of past events.

use std::collections::BTreeSet;

use cartwheel_properties::{Violation, claims};
use cartwheel_protocol::{
    Compared, Content, Input, Report, SyncToken, TreeId,
    bucket::{Bucket, Spread},
    id::{AddId, NodeId},
    key::RecordKey,
    object::Object,
    request::Response,
    view::{View, ViewId},
};

use crate::{
    budget::Budget,
    observer::Observer,
    property::Property,
    world::{
        World,
        client::Op,
        disk::{Batch, Cell},
    },
};

impl World {
    /// Records a claim that a shared check has found false.
    pub(crate) fn note_false_claim(&mut self, violation: &Violation) {
        self.ghost.make_mut().violate(violation.property, format!("{violation}."));
    }

    /// Checks the counts of a response against the quorum of its request (rules Q1 to Q3).
    pub(crate) fn check_counts(&mut self, at: usize, op: Op, response: &Response) {
        let (is_true, property) = match *response {
            Response::Found { owners, fallbacks, .. } => {
                let is_enough = owners + fallbacks >= self.read_quorum(op);
                (
                    is_enough && !(self.is_strict(op) && fallbacks > 0),
                    Property::ResponsesMatchStorage,
                )
            }
            Response::Written { slots, nodes, zones } => {
                let all_zones = (0..self.hosts.len()).map(|at| self.setup.plan.zone(at));
                let most = all_zones.collect::<BTreeSet<u8>>().len().min(nodes.into());
                // A node that may have forwarded the write relays a response from any view.
                let key = self.record_key(op);
                let coordinates =
                    self.setup.views.iter().all(|view| self.setup.owns_in(at, view, key));
                let view = self.view_of(at).filter(|_| coordinates);
                let is_spread = self.promised_spread() == Spread::Zone
                    || view.is_some_and(|view| self.spread_in(view) == Spread::Zone);
                let least = if is_spread { self.write_quorum(op) } else { 0 };
                // Only the coordinator may hold a copy without filling a slot.
                let is_true = (slots..=slots + 1).contains(&nodes)
                    && (usize::from(least)..=most).contains(&zones.into());
                (is_true, Property::AcksMatchDisk)
            }
            Response::Held { .. } | Response::Refused(_) => return,
        };
        if !is_true {
            self.ghost
                .make_mut()
                .violate(property, format!("{op} gets impossible counts: {response}."));
        }
    }

    /// Checks that the node whose acknowledgement completed the quorum of a write holds that write
    /// (rules D1, Q1). `input` is what made the coordinator `at` reply. Every acknowledgement comes
    /// last in some order of deliveries.
    pub(crate) fn check_last_slot(&mut self, at: usize, op: Op, input: &Input) {
        let holder = if let Input::Message { from, message } = input
            && let Some(Content::WriteHeld { .. } | Content::Receipts(_)) = message.content()
        {
            self.setup.index(*from)
        } else if let Input::Synced(SyncToken::Coordinated(..)) = input {
            at
        } else {
            return;
        };
        if self.keeps_writes(holder, self.record_key(op)) && !self.has_applied(holder, op) {
            let why = format!(
                "{} acknowledges {op} because {} fills a slot, but that node's disk lacks it.",
                self.setup.nodes[at], self.setup.nodes[holder]
            );
            self.ghost.make_mut().violate(Property::AcksMatchDisk, why);
        }
    }

    /// Checks the view of the response that completed a strict request (rule L2): a write counts
    /// only its coordinator's view, and a read no newer one.
    pub(crate) fn check_last_view(
        &mut self,
        at: usize,
        op: Op,
        input: Option<&Input>,
        observer: &mut dyn Observer,
    ) {
        let (Some(Input::Message { from, message }), Some(own), true) =
            (input, self.view_of(at).map(|view| view.id()), self.is_strict(op))
        else {
            return;
        };
        let theirs = message.view();
        let counts = match message.content() {
            Some(Content::WriteHeld { .. } | Content::Receipts(_)) => theirs == own,
            Some(Content::Copy(_) | Content::CopyDigest(_)) => theirs <= own,
            Some(_) | None => return,
        };
        observer.exercise(Property::QuorumsShareAView.into());
        if !counts {
            let node = self.setup.nodes[at];
            let why =
                format!("{node} completes {op} in {own} with a response of {from} in {theirs}.");
            self.ghost.make_mut().violate(Property::QuorumsShareAView, why);
        }
    }

    /// Whether a node must still hold every write of a key that was ever durable on its disk.
    fn keeps_writes(&self, at: usize, key: &RecordKey) -> bool {
        let mut views = (0..=self.newest_number()).map(|number| self.view(number));
        views.all(|view| self.setup.owns_in(at, view, key))
            && !self.ghost.has_lost(at as u8)
            && !self.may_forget_writes()
    }

    /// Whether the bucket is deleted, or truncated version vectors make merges unreliable.
    fn may_forget_writes(&self) -> bool {
        self.is_deleted() || self.setup.plan.clock_entries.is_some()
    }

    /// Checks that a shard's report is true.
    pub(crate) fn check_report(&mut self, at: usize, report: &Report, observer: &mut dyn Observer) {
        if let Report::CaughtUp(view) = report {
            self.check_caught_up(at, *view, observer);
        } else if let Report::Compared { tree, with, outcome: Compared::Equal } = report {
            self.check_equal(at, *tree, *with);
        }
    }

    /// Checks that an owner that has caught up durably holds every acknowledged strict write (rule
    /// L3). The exception is a write from the joint view, which a quorum of the next owners holds.
    fn check_caught_up(&mut self, at: usize, view: ViewId, observer: &mut dyn Observer) {
        let newest = self.newest();
        let node = self.setup.nodes[at];
        let n = self.setup.bucket.n;
        if view.epoch() != newest.id().epoch() || self.may_forget_writes() {
            return;
        }

        let is_missing = |op: &Op| {
            let key = self.record_key(*op);
            let Some(next) = newest.next_owners(key.partition, n) else { return false };
            let present = newest.owners(key.partition, n);
            let is_due =
                next.contains(&node) && (!present.contains(&node) || next.len() < present.len());
            let counts = |other: usize| {
                next.contains(&self.setup.nodes[other]) && self.has_applied(other, *op)
            };
            if !is_due || !self.hosts[at].disk.durable_cell(key).is_none_or(Cell::is_intact) {
                return false;
            }
            observer.exercise(Property::CatchUpIncludesStrictWrites.into());
            !self.has_applied(at, *op)
                && self.count_holders(*op, counts) < self.write_quorum(*op).into()
        };

        let promised = self.acknowledged().filter(|write| self.ghost.lost_since(write) == 0);
        let missing =
            promised.map(|write| write.op).filter(|op| self.is_strict(*op)).find(is_missing);
        if let Some(op) = missing {
            let why = format!("{node} reports that it has caught up, and its disk lacks {op}.");
            self.ghost.make_mut().violate(Property::CatchUpIncludesStrictWrites, why);
        }
    }

    /// Checks that a node that gains replicas only of a deleted bucket reports that it has caught
    /// up as soon as it adopts the joint view, whatever the old owners do (rule L3).
    pub(crate) fn check_awaits_no_deleted_bucket(&mut self, at: usize) {
        let Some(view) = self.view_of(at) else { return };
        let node = self.setup.nodes[at];
        let gains = |bucket: &Bucket| {
            view.partitions().iter().any(|partition| view.must_catch_up(node, partition, bucket.n))
        };
        let caught_up = self.hosts[at].progress.caught_up;
        if view.is_deleted(&self.setup.bucket.name)
            && gains(&self.setup.bucket)
            && !view.layout().live_buckets().any(gains)
            && caught_up.map(ViewId::epoch) != Some(view.id().epoch())
        {
            let why = format!("{node} needs no data, but does not report that it has caught up.");
            self.ghost.make_mut().violate(Property::ResponsesMatchStorage, why);
        }
    }

    /// Checks that a partner whose tree was found equal holds everything that the node holds. It
    /// may have merged more since it responded, and lost some in a crash or a reap round.
    fn check_equal(&mut self, at: usize, tree: TreeId, with: NodeId) {
        let partner = self.setup.index(with);
        let has_happened = |kind| self.left(kind) < self.setup.plan.budgets.left(kind);
        if tree.n != self.setup.bucket.n
            || [Budget::Crash, Budget::Rollback, Budget::Reap].into_iter().any(has_happened)
        {
            return;
        }
        let object = |at: usize, key: &RecordKey| {
            let record = self.hosts[at].disk.cell(key).and_then(Cell::record);
            record.map_or_else(Object::new, |record| record.object.clone())
        };
        let lacks = |key: &&RecordKey| {
            key.partition == tree.partition
                && self.keeps_writes(partner, key)
                && !claims::includes(&object(partner, key), &object(at, key), &self.setup.bucket)
        };
        if let Some(key) = self.setup.keys.iter().find(lacks) {
            let node = self.setup.nodes[at];
            let why = format!("{node} finds its tree equal to that of {with}, but {key} differs.");
            self.ghost.make_mut().violate(Property::ResponsesMatchStorage, why);
        }
    }

    /// Checks that a node stores no record after it has reported that it is drained (rule H3).
    pub(crate) fn check_stays_drained(&mut self, at: usize, batch: &Batch) {
        let Some(drained) = self.hosts[at].drained else { return };
        if self.view_of(at).is_some_and(|view| view.id().epoch() == drained.epoch())
            && let Some((key, _)) = batch.records().next()
        {
            let node = self.setup.nodes[at];
            let why = format!("{node} has reported that it is drained, and stores {key} again.");
            self.ghost.make_mut().violate(Property::DrainedNodesAreEmpty, why);
        }
    }

    /// Checks that a node whose disk was restored from an outdated copy may not serve (rule I3).
    pub(crate) fn check_rolled_back(&mut self, at: usize, observer: &mut dyn Observer) {
        observer.exercise(Property::OnlyCurrentStoresServe.into());
        if !self.hosts[at].is_lost {
            let why = format!("{} may serve from an outdated copy.", self.setup.nodes[at]);
            self.ghost.make_mut().violate(Property::OnlyCurrentStoresServe, why);
        }
    }

    /// Checks that a reap round's view does not lower the floor, and has the floor that the round's
    /// page requires, unless a slow clock forbids that (rule T1).
    pub(crate) fn check_round(&mut self, at: usize, round: &View) {
        let before = self.view_of(at).and_then(|view| view.reaped().floor);
        let wanted = self.hosts[at].round_request.as_ref().and_then(|request| request.floor);
        let slow = self.setup.plan.slow_clock.filter(|slow| round.lists(self.node(slow.node)));
        let wanted = slow.map_or(wanted, |slow| wanted.min(Some(AddId::first_at(slow.time_ms))));
        if round.reaped().floor < before.max(wanted) {
            let why = format!("The floor of {} is lower than its reap rounds need.", round.id());
            self.ghost.make_mut().violate(Property::ReapFloorsAreEnforced, why);
        }
    }
}
