//! Mutants of C1: a copy on its way leaves out the add_ids that were cancelled.
//!
//! It would save up to 32 KB a message, and entries that were cancelled are gone all the same. But
//! an addition that was retried elsewhere is at some owner under another dot, and only its add_id
//! says that it was cancelled.
//!
//! What an owner is sent in read repair, while trees are compared or while it catches up reaches it
//! a second time by other ways, so such a mutant is slow and not wrong.

use super::Body;
use crate::{
    id::AddId,
    rules::{HAS_MUTANTS, Mutant, Rules},
};

impl Body {
    /// The message, without what the mutants leave out.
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
        if let Self::Handoff { object, .. } = &mut self
            && rules.mutant(Mutant::HintWithoutCancelled)
        {
            *object = object.reaped(all, &[]);
        }
        self
    }
}
