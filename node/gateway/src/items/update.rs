//! Update expressions: their translation to edits (rule G1), and when that needs the owners (rule
//! G2).
//!
//! Each change is first evaluated on the item that was read, which gives DynamoDB's errors. What is
//! stored is the change itself. Only a copy such as `SET a = b` stores a value from the read, and
//! that read must be strict.

use super::{WriteError, edit::Action};
use crate::{
    error::ApiError,
    expression::{Change, Operand, Path, Step, wrong_type},
    mutants::Mutant,
    value::{Attributes, Number, Value, check_size},
};

type Result<T> = std::result::Result<T, WriteError>;

/// An update of the item that one read showed.
pub(super) struct Update<'a> {
    /// The item. It has its key even if it does not exist.
    item: &'a Attributes,
    exists: bool,
    is_strict: bool,
}

/// An operand that is the path being set: `path`, or `if_not_exists(path, default)`.
struct Target<'a> {
    default: Option<&'a Operand>,
}

/// An operand that extends the list being set, with the operands before and after it.
struct Extension<'a> {
    front: Vec<&'a Operand>,
    target: Target<'a>,
    back: Vec<&'a Operand>,
}

impl<'a> Update<'a> {
    /// Begins an update of the item `old`, which is empty if it does not exist.
    pub(super) fn of(key: &'a Attributes, old: &'a Attributes, is_strict: bool) -> Self {
        let exists = !old.is_empty();
        Self { item: if exists { old } else { key }, exists, is_strict }
    }

    /// Returns the actions of an update with their paths. A change without effect has none.
    pub(super) fn actions(&self, changes: &[Change]) -> Result<Vec<(Vec<Step>, Action)>> {
        let mut actions = Vec::new();
        let mut written_bytes = 0;
        let stays_missing =
            !self.exists && changes.iter().all(|change| matches!(change, Change::Remove(_)));
        for change in changes {
            // DynamoDB refuses a missing parent only in an item that exists.
            if stays_missing && !change.path().steps.is_empty() {
                self.require_owners()?;
                continue;
            }
            let action = self.action(change, &mut written_bytes).map_err(|error| {
                let is_final = self.is_strict
                    || is_always_writable(change)
                    || Mutant::SloppyReadRefuses.is_on();
                if is_final { error } else { WriteError::NeedsOwners }
            })?;
            let Path { attribute, steps } = change.path();
            let path = [&[Step::Key(attribute.clone())], steps.as_slice()].concat();
            actions.extend(action.map(|action| (path, action)));
        }
        Ok(actions)
    }

    fn action(&self, change: &Change, written_bytes: &mut usize) -> Result<Option<Action>> {
        let path = change.path();
        let old = path.get(self.item);
        let action = match change {
            Change::Set(_, operand) => {
                let new = operand.evaluate(self.item)?;
                let action = self.assignment(path, operand, &new)?;
                if action.is_some() {
                    new.check(path.steps.len())?;
                    // An expression can copy one attribute hundreds of times.
                    *written_bytes += new.bytes();
                    check_size(*written_bytes)?;
                }
                if Mutant::StoresComputedValue.is_on() { Some(Action::Set(new)) } else { action }
            }
            Change::Remove(_) => Some(Action::Remove),
            Change::Add(_, Value::N(amount)) => {
                if let Some(old) = old {
                    let old = old.number().ok_or_else(|| wrong_type(old))?;
                    old.plus(amount).map_err(ApiError::invalid)?;
                }
                Some(Action::Add { amount: amount.clone(), initial: None })
            }
            Change::Add(_, set) | Change::Delete(_, set)
                if !old.unwrap_or(set).is_set_like(set) =>
            {
                return Err(wrong_type(set).into());
            }
            Change::Add(_, set) => Some(Action::Insert(set.clone())),
            Change::Delete(_, set) => Some(Action::Delete(set.clone())),
        };
        path.check_parent(self.item)?;
        // Replayed, a removal beyond the end of a list could hit what the same write appends.
        if matches!(action, Some(Action::Remove | Action::Delete(_)))
            && matches!(path.steps.last(), Some(Step::Index(_)))
            && old.is_none()
        {
            return self.require_owners().map(|()| None);
        }
        Ok(action)
    }

    /// Returns the action of `SET path = operand`, which evaluates to `new`.
    fn assignment(&self, path: &Path, operand: &Operand, new: &Value) -> Result<Option<Action>> {
        if let Some(target) = Target::of(path, operand) {
            if path.get(self.item).is_some() {
                return Ok(None);
            }
            return Ok(self.initial(path, &target)?.map(Action::Default));
        }
        if let Some((target, amount)) = self.summands(path, operand)? {
            let initial = self.initial(path, &target)?.and_then(|value| value.number().cloned());
            return Ok(Some(Action::Add { amount, initial }));
        }
        if let Some(Extension { front, target, back }) = Extension::of(path, operand) {
            return Ok(Some(Action::Append {
                front: self.concatenate(&front)?,
                back: self.concatenate(&back)?,
                initial: self.initial(path, &target)?.map_or_else(Vec::new, into_list),
            }));
        }
        if operand.reads_item() {
            self.require_owners()?;
        }
        Ok(Some(Action::Set(new.clone())))
    }

    /// Splits an operand that adds to the number being set into that number and the amount.
    fn summands<'o>(
        &self,
        path: &Path,
        operand: &'o Operand,
    ) -> Result<Option<(Target<'o>, Number)>> {
        let (Operand::Sum(left, right) | Operand::Difference(left, right)) = operand else {
            return Ok(None);
        };
        let is_sum = matches!(operand, Operand::Sum(..));
        let (target, amount) = match (Target::of(path, left), Target::of(path, right)) {
            (Some(target), _) => (target, self.evaluate(right)?),
            (None, Some(target)) if is_sum => (target, self.evaluate(left)?),
            (None, _) => return Ok(None),
        };
        let amount = amount.number().ok_or_else(|| wrong_type(&amount))?;
        let amount = if is_sum { amount.clone() } else { amount.negated() };
        Ok(Some((target, amount)))
    }

    /// Returns the value from which an edit starts if its path is missing at replay.
    fn initial(&self, path: &Path, target: &Target) -> Result<Option<Value>> {
        let Some(default) = target.default else { return Ok(None) };
        if path.get(self.item).is_none() {
            return self.evaluate(default).map(Some);
        }
        // DynamoDB would not evaluate the default, so it must not cause an error.
        let Operand::Value(value) = default else { return Ok(None) };
        Ok(value.check(path.steps.len()).is_ok().then(|| value.clone()))
    }

    fn concatenate(&self, lists: &[&Operand]) -> Result<Vec<Value>> {
        let mut elements = Vec::new();
        for list in lists {
            elements.extend(into_list(self.evaluate(list)?));
        }
        Ok(elements)
    }

    /// Evaluates an operand whose value will be stored.
    fn evaluate(&self, operand: &Operand) -> Result<Value> {
        if operand.reads_item() {
            self.require_owners()?;
        }
        let value = operand.evaluate(self.item)?;
        // Concurrent additions can overflow a number, which could not be decoded again.
        value.check(0)?;
        Ok(value)
    }

    fn require_owners(&self) -> Result<()> {
        let is_allowed = self.is_strict || Mutant::SloppyReadCopies.is_on();
        if is_allowed { Ok(()) } else { Err(WriteError::NeedsOwners) }
    }
}

impl<'a> Target<'a> {
    fn of(path: &Path, operand: &'a Operand) -> Option<Self> {
        if let Operand::IfNotExists(tested, default) = operand {
            return (tested == path).then_some(Self { default: Some(default) });
        }
        matches!(operand, Operand::Path(read) if read == path).then_some(Self { default: None })
    }
}

impl<'a> Extension<'a> {
    fn of(path: &Path, operand: &'a Operand) -> Option<Self> {
        let Operand::ListAppend(left, right) = operand else {
            let target = Target::of(path, operand)?;
            return Some(Self { front: Vec::new(), target, back: Vec::new() });
        };
        if let Some(mut extension) = Self::of(path, left) {
            extension.back.push(right);
            return Some(extension);
        }
        let mut extension = Self::of(path, right)?;
        extension.front.insert(0, left);
        Some(extension)
    }
}

/// Returns whether a change is valid on a missing item. Such a change never waits for the owners.
fn is_always_writable(change: &Change) -> bool {
    fn is_total(path: &Path, operand: &Operand) -> bool {
        match operand {
            Operand::Value(_) => true,
            Operand::Path(_) | Operand::Size(_) => false,
            Operand::IfNotExists(tested, default) => tested == path && !default.reads_item(),
            Operand::ListAppend(left, right)
            | Operand::Sum(left, right)
            | Operand::Difference(left, right) => is_total(path, left) && is_total(path, right),
        }
    }
    change.path().steps.is_empty()
        && match change {
            Change::Set(path, operand) => is_total(path, operand),
            Change::Remove(_) | Change::Add(..) | Change::Delete(..) => true,
        }
}

fn into_list(value: Value) -> Vec<Value> {
    if let Value::L(list) = value { list } else { Vec::new() }
}
