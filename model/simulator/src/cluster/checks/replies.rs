//! Replies: a strict write has its quorum, and a refusal is true of the call that gets it, even if
//! the call was part of a shared change (rules O1, O2).

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    bucket::Spread,
    id::NodeId,
    key::RecordKey,
    object::Addition,
    request::{Operation, Refusal, Request, Response},
    view::View,
};

use super::Checks;
use crate::cluster::inputs::neighbours;

/// A pending client write that an owner coordinates.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: RecordKey,
    pub(super) shard: u16,
    pub(super) n: u8,
    pub(super) quorum: u8,
    pub(super) is_strict: bool,
    pub(super) by_zone: bool,
}

impl Write {
    /// Whether a node has one of the key's n slots in a view.
    pub(super) fn has_slot(&self, node: NodeId, view: &View) -> bool {
        let owners = view.owners(self.key.partition, self.n);
        owners.len() == usize::from(self.n) && owners.contains(&node)
    }
}

impl Checks<'_> {
    /// Records a request that a replica is about to get.
    pub(crate) fn note_start(&mut self, host: usize, shard: u16, number: u64, request: &Request) {
        let bucket = self.settings.buckets.iter().find(|bucket| bucket.name == request.key.bucket);
        let Some(bucket) = bucket else { return };
        if request.operation.is_read() || request.operation.is_local() {
            return;
        }

        let partition = self.settings.partitions.of(&request.key);
        let default = if request.strict { bucket.w.max(bucket.strict_w) } else { bucket.w };
        let write = Write {
            key: RecordKey { partition, key: request.key.clone() },
            shard,
            n: bucket.n,
            quorum: request.quorum.unwrap_or(default),
            is_strict: request.strict,
            by_zone: bucket.spread == Spread::Zone,
        };
        let at = &self.hosts[host];
        if at.view_of(partition).is_some_and(|view| write.has_slot(at.id(), view)) {
            self.ghost.processes[host].writes.insert(number, write);
        }
    }

    /// Checks a replica's reply, before the request queue turns it into responses.
    pub(crate) fn check_reply(&mut self, host: usize, number: u64, response: &Response) {
        let write = self.ghost.processes[host].writes.remove(&number);
        let is_written = matches!(response, Response::Written { .. });
        if let Some(write) = write.filter(|write| write.is_strict && is_written) {
            self.record_violation(self.check_strict_quorum(host, &write));
        }
    }

    /// Checks that a change is not refused for a mistake in another client's addition, and that one
    /// which was shed has had no effect.
    pub(crate) fn check_refusal(
        &self,
        request: &Request,
        response: &Response,
    ) -> Result<(), Violation> {
        let (Operation::Change { cancel, add, .. }, Response::Refused(refusal)) =
            (&request.operation, response)
        else {
            return Ok(());
        };
        let has = |is: &dyn Fn(&Addition) -> bool| add.iter().any(is);
        let is_true = if let Refusal::Quantity(quantity) = *refusal {
            has(&|added| added.quantity == quantity)
        } else if let Refusal::TooOld(floor) = *refusal {
            has(&|added| added.add_id <= floor || added.add_id.is_ahead_of(floor.time_ms()))
                || cancel.iter().any(|add_id| add_id.is_ahead_of(floor.time_ms()))
        } else if let Refusal::TooManyAdditions(count) = *refusal {
            add.len() == count
        } else {
            // Any other client's addition may have been stored by an earlier attempt.
            let was_stored = |added: &Addition| {
                neighbours::IDS.contains(&added.add_id.0)
                    && self.ghost.ledger.was_stored(added.add_id.0)
            };
            *refusal != Refusal::Overloaded || !has(&was_stored)
        };
        if is_true {
            return Ok(());
        }
        let why = format!("the response to `{request}` is not true of it: {refusal}");
        Err(Violation { property: Property::ResponsesMatchStorage, about: None, why })
    }
}
