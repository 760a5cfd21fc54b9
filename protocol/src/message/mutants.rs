//! Mutants of rule C1: a replicated write or a handed-off hint omits the cancelled add_ids.
//!
//! Omitting them looks safe, since the cancelled entries are gone anyway, and saves up to 32 KB per
//! message. But a retried addition may exist at another owner under a different dot, and only its
//! add_id shows that it was cancelled.
//!
//! Read repair, anti-entropy and catch-up have no such mutant: their data also arrives by other
//! paths, so the omission would only delay convergence.

use alloc::sync::Arc;

use super::Body;
use crate::{
    id::AddId,
    rules::{HAS_MUTANTS, Mutant, Rules},
};

impl Body {
    /// Strips the cancelled add_ids from the message if one of these mutants is enabled.
    pub(crate) fn leave_out(mut self, rules: Rules) -> Self {
        if !HAS_MUTANTS {
            return self;
        }
        let all = Some(AddId(u128::MAX));
        if let Self::Put { object, .. } = &mut self
            && rules.mutant(Mutant::ReplicaWithoutCancelled)
        {
            *object = object.reaped(all, &[]);
        }
        if let Self::Handoff { offers } = &mut self
            && rules.mutant(Mutant::HintWithoutCancelled)
        {
            let objects =
                Arc::make_mut(offers).iter_mut().filter_map(|offer| offer.object.as_mut());
            objects.for_each(|object| *object = object.reaped(all, &[]));
        }
        self
    }
}
