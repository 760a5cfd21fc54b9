//! Hinted handoff: a node that stores a write for an owner delivers it later (paper §4.6).
//!
//! * `hint_targets.rs` decides which owners a copy is for.
//! * `hint_index.rs` finds the hints in the store.
//! * `hints.rs` delivers them, and drops each once its targets have it.

pub(crate) mod hint_index;
pub(crate) mod hint_targets;
pub(crate) mod hints;
