//! Conditional changes: a restore closes or opens a bucket only in the state that it expects (rule
//! I5).
//!
//! The condition is part of the change's id, and only the proposer evaluates it. A decree applies
//! to exactly the layout that its proposer saw, so that suffices. The decree itself stays
//! unconditional, and nodes of every release derive the same layout from it.

use crate::{
    bucket::RestoreId,
    ring::{Command, Layout, Staged},
};

/// The version field of a UUID. The ids of other changes to buckets have version 7.
const VERSION_MASK: u128 = 0xf << 76;
/// Version 8, whose content is defined by the application, marks an id that has a condition.
const CONDITIONAL: u128 = 8 << 76;
/// The position of the 32 bits that hold the expected restore, or zero for an open bucket.
const EXPECTED_SHIFT: u32 = 32;

/// Turns a UUID into the id of a [`Command::BucketRestore`] that applies only while its bucket is
/// closed for `expected`, or open if that is `None`. Otherwise a decree discards the change.
pub fn conditional_id(uuid: u128, expected: Option<RestoreId>) -> u128 {
    let kept = uuid & !VERSION_MASK & !(u128::from(u32::MAX) << EXPECTED_SHIFT);
    let expected = expected.map_or(0, |RestoreId(restore)| restore.get());
    kept | CONDITIONAL | u128::from(expected) << EXPECTED_SHIFT
}

/// Whether `staged` has a condition that `layout` does not meet. The creation of a closed bucket
/// expects that no bucket has its name.
pub(super) fn is_stale(layout: &Layout, staged: &Staged) -> bool {
    if let Some(Command::BucketCreate(new)) = staged.command() {
        return new.is_closed() && layout.bucket(&new.name).is_some();
    }
    let Some(Command::BucketRestore { name, .. }) = staged.command() else { return false };
    if staged.id & VERSION_MASK != CONDITIONAL {
        return false;
    }
    let expected = RestoreId::new((staged.id >> EXPECTED_SHIFT) as u32);
    layout.bucket(name).is_none_or(|bucket| bucket.restore != expected)
}
