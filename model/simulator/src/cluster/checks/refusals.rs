//! Refusals of cart changes: each is true of the call that gets it, even if the call was part of a
//! shared change (rules O1, O2).

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    object::Addition,
    request::{Operation, Refusal, Request, Response},
};

use crate::cluster::{Cluster, neighbours};

impl Cluster {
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
                neighbours::IDS.contains(&added.add_id.0) && self.ledger.was_stored(added.add_id.0)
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
