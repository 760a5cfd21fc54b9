//! Expiry: which edits of an item are hidden (rule G5).
//!
//! When an item expires, the edits up to a *cutoff* are hidden: those up to its expiry time, or up
//! to the edit that set that time in the past. Later edits form a new item, which can expire in
//! turn. A request drops none of them, because its read may have missed a renewal.
//!
//! Overwriting the expiry attribute would renew the hidden item, so the new item changes it by
//! [`AfterExpiry`](super::edit::Action::AfterExpiry) edits, which name a presumed cutoff.
//! That cutoff stands only if the other edits lead to it too.

use std::collections::BTreeSet;

use super::edit::{Edit, Stamp};
use crate::{
    expression::Step,
    mutants::Mutant,
    value::{Attributes, Value},
};

/// The edits that determine when an item expires.
pub(super) struct Expiry<'a> {
    attribute: Step,
    /// The attribute's value, if it is part of the item's key.
    in_key: Option<&'a Value>,
    /// The edits that can change the attribute, in their order of replay.
    edits: Vec<&'a Edit>,
    /// The stamp of the item's newest edit, of any attribute.
    newest: Option<Stamp>,
}

/// The end of an item's life.
struct End {
    /// The expiry time, in microseconds since the Unix epoch.
    micros: u64,
    cutoff: Stamp,
}

impl<'a> Expiry<'a> {
    /// Selects from an item's edits, which are in their order of replay.
    pub(super) fn new(name: &str, key: &'a Attributes, mut edits: Vec<&'a Edit>) -> Self {
        let attribute = Step::Key(name.to_owned());
        let newest = edits.iter().map(|edit| edit.stamp).max();
        edits.retain(|edit| edit.path.first().is_none_or(|first| *first == attribute));
        Self { attribute, in_key: key.get(name), edits, newest }
    }

    /// Returns the latest presumed cutoff that stands, among those whose expiry time `is_due`.
    pub(super) fn presumed_cutoff(&self, is_due: impl Fn(u64) -> bool) -> Option<Stamp> {
        let presumed: BTreeSet<u64> =
            self.edits.iter().filter_map(|edit| edit.presumed_expiry()).collect();
        let mut cutoff = None;
        for micros in presumed {
            if Mutant::ExpiryIgnoresRenewal.is_on() {
                cutoff = Some(Stamp { micros, id: u64::MAX });
            }
            let is_independent = |edit: &Edit| edit.presumed_expiry() < Some(micros);
            let mut reached = cutoff;
            while let Some(end) = self.end_after(reached, is_independent)
                && end.cutoff.micros <= micros
                && is_due(end.micros)
            {
                reached = Some(end.cutoff);
            }
            if reached.is_some_and(|reached| reached.micros == micros) {
                cutoff = reached;
            }
        }
        cutoff
    }

    /// Advances a cutoff for as long as the expiry time of the item after it `is_due`.
    pub(super) fn advance(
        &self,
        mut cutoff: Option<Stamp>,
        is_due: impl Fn(u64) -> bool,
    ) -> Option<Stamp> {
        while let Some(end) = self.end_after(cutoff, |_| true).filter(|end| is_due(end.micros)) {
            cutoff = Some(end.cutoff);
        }
        cutoff
    }

    /// Returns the end of the item that the wanted edits after a cutoff form, if it expires.
    fn end_after(&self, cutoff: Option<Stamp>, is_wanted: impl Fn(&Edit) -> bool) -> Option<End> {
        let mut item = Value::M(Attributes::new());
        let mut setter = None;
        for edit in &self.edits {
            if Some(edit.stamp) > cutoff && is_wanted(edit) && edit.apply(&mut item) {
                setter = setter.max(Some(edit.stamp));
            }
        }
        // Every edit sets the key, so an expiry time in the key hides them all.
        if self.in_key.is_some() || Mutant::ExpiryHidesLaterEdits.is_on() {
            setter = self.newest.filter(|newest| Some(*newest) > cutoff);
        }
        let micros = self.in_key.or(self.attribute.find(&item))?.number()?.seconds_as_micros()?;
        Some(End { micros, cutoff: setter?.max(Stamp { micros, id: u64::MAX }) })
    }
}
