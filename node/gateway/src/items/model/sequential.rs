//! Sequential semantics: what DynamoDB does with one write to one copy of an item.

use super::document::{Document, Item, steps};
use crate::expression::{Change, Operand};

/// A write of one item.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Put(Document),
    Update(Vec<Change>),
    Delete,
}

/// A reason for which DynamoDB refuses an update.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Failure {
    /// An operand names a path that the item does not have.
    MissingOperand,
    /// The parent of an updated path is missing, or is not a map or list as the path requires.
    InvalidPath,
    /// An operand has the wrong type.
    WrongType,
}

impl Failure {
    /// Returns a part of DynamoDB's error message.
    pub(super) fn message(self) -> &'static str {
        match self {
            Self::MissingOperand => "refers to an attribute that does not exist in the item",
            Self::InvalidPath => "document path provided in the update expression is invalid",
            Self::WrongType => "operand in the update expression has an incorrect data type",
        }
    }
}

/// Returns the item after a write.
///
/// # Errors
/// All reasons to refuse the write. DynamoDB does not document which one it reports.
pub(super) fn apply(item: &Item, request: &Request) -> Result<Item, Vec<Failure>> {
    let changes = match request {
        Request::Put(new) => return Ok(Some(new.clone())),
        Request::Delete => return Ok(None),
        Request::Update(changes) => changes,
    };
    if item.is_none() && changes.iter().all(|change| matches!(change, Change::Remove(_))) {
        return Ok(None);
    }
    // All operands and list indexes refer to the item as it was before the update.
    let old = item.clone().unwrap_or_else(Document::empty);
    let mut failures = Vec::new();
    let mut stores = Vec::new();
    let mut removals = Vec::new();
    for change in changes {
        let path = steps(change.path());
        if !old.has_parent_of(&path) {
            failures.push(Failure::InvalidPath);
        }
        match new_value(&old, change) {
            Ok(Some(value)) => stores.push((path, value)),
            Ok(None) if old.at(&path).is_some() => removals.push(path),
            Ok(None) => {}
            Err(failure) => failures.push(failure),
        }
    }
    if !failures.is_empty() {
        return Err(failures);
    }
    if item.is_none() && stores.is_empty() {
        return Ok(None);
    }
    let mut new = old;
    stores.sort_by(|left, right| left.0.cmp(&right.0));
    stores.into_iter().for_each(|(path, value)| new.store(&path, Some(value)));
    removals.sort();
    removals.iter().rev().for_each(|path| new.store(path, None));
    Ok(Some(new))
}

/// Returns the value that one action of an update leaves at its path.
pub(super) fn new_value(old: &Document, change: &Change) -> Result<Option<Document>, Failure> {
    let current = old.at(&steps(change.path()));
    match change {
        Change::Set(_, operand) => evaluate(old, operand).map(Some),
        Change::Remove(_) => Ok(None),
        Change::Add(_, value) => match (current, Document::of(value)) {
            (None, value @ (Document::Number(_) | Document::Set(_))) => Ok(Some(value)),
            (Some(Document::Number(number)), Document::Number(amount)) => {
                Ok(Some(Document::Number(number + amount)))
            }
            (Some(Document::Set(set)), Document::Set(added)) => {
                Ok(Some(Document::Set(set | &added)))
            }
            _ => Err(Failure::WrongType),
        },
        Change::Delete(_, value) => match (current, Document::of(value)) {
            (None, Document::Set(_)) => Ok(None),
            (Some(Document::Set(set)), Document::Set(deleted)) => {
                let rest = set - &deleted;
                Ok((!rest.is_empty()).then_some(Document::Set(rest)))
            }
            _ => Err(Failure::WrongType),
        },
    }
}

fn evaluate(old: &Document, operand: &Operand) -> Result<Document, Failure> {
    let both = |left, right| Ok((evaluate(old, left)?, evaluate(old, right)?));
    match operand {
        Operand::Value(value) => Ok(Document::of(value)),
        Operand::Path(path) => old.at(&steps(path)).cloned().ok_or(Failure::MissingOperand),
        Operand::IfNotExists(path, default) => {
            old.at(&steps(path)).cloned().map_or_else(|| evaluate(old, default), Ok)
        }
        Operand::ListAppend(left, right) => match both(left, right)? {
            (Document::List(left), Document::List(right)) => {
                Ok(Document::List([left, right].concat()))
            }
            _ => Err(Failure::WrongType),
        },
        Operand::Sum(left, right) => match both(left, right)? {
            (Document::Number(left), Document::Number(right)) => Ok(Document::Number(left + right)),
            _ => Err(Failure::WrongType),
        },
        Operand::Difference(left, right) => match both(left, right)? {
            (Document::Number(left), Document::Number(right)) => Ok(Document::Number(left - right)),
            _ => Err(Failure::WrongType),
        },
        Operand::Size(_) => panic!("an update expression cannot contain size()"),
    }
}
