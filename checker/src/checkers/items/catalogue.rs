//! Rules for tables and access keys: every node honours a completed creation, deletion or
//! revocation (rules G2 and G4).

use std::collections::BTreeMap;

use super::{
    Class, INVALID, NO_KEY, NO_TABLE, Request, Results,
    timeline::{Operation, Timeline},
};

/// The creations and removals of each table and access key in the history.
pub(super) struct Catalogue<'a> {
    timeline: &'a Timeline,
    tables: BTreeMap<&'a str, Changes<'a>>,
    keys: BTreeMap<&'a str, Changes<'a>>,
}

/// The operations that create or remove one table or access key.
#[derive(Default)]
struct Changes<'a> {
    creations: Vec<&'a Operation>,
    /// Deletions or revocations.
    removals: Vec<&'a Operation>,
    /// The operations whose responses prove that a removal is complete.
    confirmations: Vec<&'a Operation>,
}

impl<'a> Catalogue<'a> {
    pub(super) fn new(timeline: &'a Timeline) -> Self {
        let mut tables = BTreeMap::<_, Changes<'a>>::new();
        let mut keys = BTreeMap::<_, Changes<'a>>::new();
        for operation in &timeline.operations {
            match &operation.request {
                Request::CreateTable { table, .. } => {
                    tables.entry(table.as_str()).or_default().creations.push(operation);
                }
                Request::DeleteTable { table } => {
                    tables.entry(table.as_str()).or_default().removals.push(operation);
                }
                Request::DescribeTable { table } if operation.error.starts_with(NO_TABLE) => {
                    tables.entry(table.as_str()).or_default().confirmations.push(operation);
                }
                Request::CreateKey { key } => {
                    keys.entry(key.as_str()).or_default().creations.push(operation);
                }
                Request::RevokeKey { key } => {
                    let changes = keys.entry(key.as_str()).or_default();
                    changes.removals.push(operation);
                    changes.confirmations.extend(operation.is_ok().then_some(operation));
                }
                Request::Write(_)
                | Request::Read(_)
                | Request::EnableTtl { .. }
                | Request::DescribeTable { .. }
                | Request::UseKey { .. } => {}
            }
        }
        Self { timeline, tables, keys }
    }

    /// Checks each request's outcome against the state of its table and access key.
    pub(super) fn check(&self, results: &mut Results) {
        for operation in &self.timeline.operations {
            if let Request::UseKey { key } = &operation.request {
                let Some(changes) = self.keys.get(key.as_str()) else { continue };
                self.check_removed(changes, operation, Class::RevokedKey, results);
                check_existing(changes, operation, &[NO_KEY], results);
            }
            let Some(changes) = self.table_of(operation) else { continue };
            let mut errors = vec![NO_TABLE, NO_KEY];
            if let Request::Write(write) = &operation.request {
                self.check_removed(changes, operation, Class::DeletedTable, results);
                errors.extend((!write.form.needs_attribute()).then_some(INVALID));
            }
            if !matches!(operation.request, Request::DeleteTable { .. }) {
                check_existing(changes, operation, &errors, results);
            }
        }
    }

    /// Returns the operation that created the table of `first`, if that table certainly existed
    /// from the start of `first` to the end of `last`.
    pub(super) fn creation(&self, first: &Operation, last: &Operation) -> Option<&'a Operation> {
        self.table_of(first)?.creation(first, last)
    }

    /// Returns the acknowledged deletion that preceded `creation`, if the table was re-created.
    pub(super) fn deletion_before(&self, creation: &Operation) -> Option<&'a Operation> {
        let mut removals = self.table_of(creation)?.removals.iter().copied();
        removals.rfind(|removal| removal.is_ok() && removal.precedes(creation))
    }

    fn table_of(&self, operation: &Operation) -> Option<&Changes<'a>> {
        self.tables.get(operation.request.table()?)
    }

    /// Checks that a request was not accepted after its table or key was removed everywhere.
    fn check_removed(
        &self,
        changes: &Changes<'_>,
        request: &Operation,
        class: Class,
        results: &mut Results,
    ) {
        let Some(confirmation) = changes.confirmation(request) else { return };
        let mut removals = changes.removals.iter();
        if removals.any(|removal| self.timeline.may_have_forgotten(removal, request)) {
            return;
        }
        results.checked(class);
        if request.is_ok() {
            let removal = if class == Class::RevokedKey { "revocation" } else { "deletion" };
            let text = format!("{request} succeeded after the {removal} was confirmed.");
            results.found(class, text, &[confirmation], request);
        }
    }
}

/// Checks that a request did not get one of these errors while its table or key existed.
fn check_existing(
    changes: &Changes<'_>,
    request: &Operation,
    errors: &[&str],
    results: &mut Results,
) {
    let Some(creation) = changes.creation(request, request) else { return };
    results.checked(Class::Refused);
    if errors.iter().any(|error| request.error.starts_with(error)) {
        let text = format!("{request} was valid, but got {}.", request.error);
        results.found(Class::Refused, text, &[creation], request);
    }
}

impl<'a> Changes<'a> {
    /// Returns the last creation before `first`, unless a removal may undo it before `last` ends.
    fn creation(&self, first: &Operation, last: &Operation) -> Option<&'a Operation> {
        let mut creations = self.creations.iter().copied();
        let creation = creations.rfind(|creation| creation.is_ok() && creation.precedes(first))?;
        is_last(creation, &self.removals, last).then_some(creation)
    }

    /// Returns the last confirmation of a removal before `request`, unless a creation may have
    /// undone the removal by the end of `request`.
    fn confirmation(&self, request: &Operation) -> Option<&'a Operation> {
        let confirmation = *self.confirmations.iter().rfind(|done| done.precedes(request))?;
        is_last(confirmation, &self.creations, request).then_some(confirmation)
    }
}

/// Whether all of `others` that may affect `request` were finished before `change` began.
fn is_last(change: &Operation, others: &[&Operation], request: &Operation) -> bool {
    let mut others = others.iter().filter(|other| other.may_affect(request));
    others.all(|other| other.is_finished() && other.precedes(change))
}
