//! Edits: the effect of one write on one path of an item.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::{
    expression::Step,
    mutants::Mutant,
    value::{Attributes, Number, Value},
};

/// The position of a write in an item's history.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Stamp {
    /// The timestamp, in microseconds since the Unix epoch.
    pub(super) micros: u64,
    /// The write's id, which its retries share. It breaks ties between timestamps.
    pub(super) id: u64,
}

/// One action of one write.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Edit {
    pub(super) stamp: Stamp,
    /// The attribute's name and the steps into it. The empty path is the item itself, as a map.
    pub(super) path: Vec<Step>,
    pub(super) action: Action,
}

/// What an edit does at its path.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Action {
    /// Makes the item exist, even if it has no attributes beside its key.
    #[serde(rename = "*")]
    Create,
    /// Overwrites the value: `SET`, or `PutItem` at the empty path.
    #[serde(rename = "=")]
    Set(Value),
    /// Removes the value: `REMOVE`, or `DeleteItem` at the empty path.
    #[serde(rename = "x")]
    Remove,
    /// Sets the value if there is none: `if_not_exists`.
    #[serde(rename = "?")]
    Default(Value),
    /// Adds to a number. A missing number counts as `initial`, or else as zero.
    #[serde(rename = "n")]
    Add {
        #[serde(rename = "+")]
        amount: Number,
        #[serde(rename = "?", default, skip_serializing_if = "Option::is_none")]
        initial: Option<Number>,
    },
    /// Extends a list at either end. A missing list counts as `initial`.
    #[serde(rename = "l")]
    Append {
        #[serde(rename = "<", default, skip_serializing_if = "Vec::is_empty")]
        front: Vec<Value>,
        #[serde(rename = ">", default, skip_serializing_if = "Vec::is_empty")]
        back: Vec<Value>,
        #[serde(rename = "?", default, skip_serializing_if = "Vec::is_empty")]
        initial: Vec<Value>,
    },
    /// Adds the elements of this set.
    #[serde(rename = "+")]
    Insert(Value),
    /// Deletes the elements of this set. A set without elements is removed.
    #[serde(rename = "-")]
    Delete(Value),
    /// An action on the expiry attribute, by a write that saw the edits up to this timestamp as
    /// expired. It leaves their expiry time in the log, so they stay hidden unless a merge shows
    /// that the item was renewed. Since wire version 2.
    #[serde(rename = "e")]
    AfterExpiry(u64, Box<Self>),
}

/// The effect of an action on an existing value.
enum Outcome {
    Skipped,
    Changed,
    Removed,
}

/// Applies edits to an item, and returns the result with its key. No item is the empty map.
pub(super) fn replay<'a>(
    item: Attributes,
    key: &Attributes,
    edits: impl IntoIterator<Item = &'a Edit>,
) -> Attributes {
    let mut exists = !item.is_empty();
    let mut item = Value::M(item);
    for edit in edits {
        edit.apply(&mut item);
        if edit.path.is_empty() {
            exists = edit.action != Action::Remove;
        }
    }
    let Value::M(mut item) = item else { return Attributes::new() };
    if exists || !item.is_empty() {
        item.extend(key.clone());
    }
    item
}

impl Edit {
    /// Applies the edit to an item's map, and returns whether it applied. It does not if the parent
    /// of its path is missing, or if the value has another type.
    pub(super) fn apply(&self, item: &mut Value) -> bool {
        let Some((last, parents)) = self.path.split_last() else {
            let outcome = self.action.change(item);
            if matches!(outcome, Outcome::Removed) {
                *item = Value::M(Attributes::new());
            }
            return !matches!(outcome, Outcome::Skipped);
        };
        let Some(parent) = parents.iter().try_fold(item, |value, step| step.find_mut(value)) else {
            return false;
        };
        let Some(value) = last.find_mut(parent) else {
            return self.action.create().is_some_and(|value| last.insert(parent, value));
        };
        match self.action.change(value) {
            Outcome::Skipped => return false,
            Outcome::Changed => {}
            Outcome::Removed => last.remove(parent),
        }
        true
    }

    /// Compares edits by their order of replay.
    ///
    /// The list indexes of one write refer to the list before it. Its other edits therefore come
    /// first, by ascending index, and then its removals by descending index.
    pub(super) fn order(&self, other: &Self) -> Ordering {
        let rank = |edit: &Self| (edit.stamp, edit.is_removal());
        rank(self).cmp(&rank(other)).then_with(|| {
            let by_path = self.path.cmp(&other.path);
            if self.is_removal() { by_path.reverse() } else { by_path }
        })
    }

    /// Returns whether the path has a list index. Other edits can shift what such a path refers to,
    /// so the edit never makes an earlier one irrelevant.
    pub(super) fn is_indexed(&self) -> bool {
        self.path.iter().any(|step| matches!(step, Step::Index(_)))
    }

    /// Returns whether the edit makes all earlier edits of its path, and below it, irrelevant.
    pub(super) fn is_overwrite(&self) -> bool {
        matches!(self.action, Action::Set(_) | Action::Remove) && !self.is_indexed()
    }

    /// Returns whether this edit overwrites the path of another one, or a prefix of it.
    pub(super) fn overwrites(&self, other: &Self) -> bool {
        self.is_overwrite() && other.path.starts_with(&self.path)
    }

    /// Returns whether the edit removes a value or set elements.
    pub(super) fn is_removal(&self) -> bool {
        matches!(self.action.inner(), Action::Remove | Action::Delete(_))
    }

    /// Returns whether the edit is not idempotent, so that only an overwrite can drop it.
    pub(super) fn is_cumulative(&self) -> bool {
        matches!(self.action.inner(), Action::Add { .. } | Action::Append { .. })
            || self.is_indexed()
    }

    /// Returns whether the edit adds to a number that is not inside a list.
    pub(super) fn is_numeric_addition(&self) -> bool {
        matches!(self.action, Action::Add { .. }) && !self.is_indexed()
    }

    /// Returns the timestamp of an [`Action::AfterExpiry`].
    pub(super) fn presumed_expiry(&self) -> Option<u64> {
        if let Action::AfterExpiry(micros, _) = self.action { Some(micros) } else { None }
    }

    /// Returns whether the edit sets a value that has something at `path`, and `test` accepts that.
    pub(super) fn provides(&self, path: &[Step], test: impl FnOnce(&Value) -> bool) -> bool {
        let (Action::Set(value) | Action::Default(value)) = self.action.inner() else {
            return false;
        };
        let steps = path.strip_prefix(self.path.as_slice());
        let found =
            steps.and_then(|steps| steps.iter().try_fold(value, |value, step| step.find(value)));
        found.is_some_and(test)
    }
}

impl Action {
    /// Returns the action itself, or the one in an [`Action::AfterExpiry`].
    fn inner(&self) -> &Self {
        if let Self::AfterExpiry(_, action) = self { action } else { self }
    }

    /// Applies the action to an existing value.
    fn change(&self, value: &mut Value) -> Outcome {
        match (self, value) {
            (Self::AfterExpiry(_, action), value) => return action.change(value),
            (Self::Set(new), value) => value.clone_from(new),
            (Self::Default(new), value) if Mutant::DefaultOverwrites.is_on() => {
                value.clone_from(new);
            }
            (Self::Remove, _) => return Outcome::Removed,
            (Self::Add { amount, .. }, Value::N(number)) => *number = number.clone() + amount,
            (Self::Append { front, back, .. }, Value::L(list)) => {
                list.splice(..0, front.iter().cloned());
                list.extend_from_slice(back);
            }
            (Self::Insert(elements), set) if set.is_set_like(elements) => {
                set.insert_elements(elements);
            }
            (Self::Delete(elements), set) if set.is_set_like(elements) => {
                set.remove_elements(elements);
                if set.set_len() == 0 {
                    return Outcome::Removed;
                }
            }
            (
                Self::Create
                | Self::Default(_)
                | Self::Add { .. }
                | Self::Append { .. }
                | Self::Insert(_)
                | Self::Delete(_),
                _,
            ) => return Outcome::Skipped,
        }
        Outcome::Changed
    }

    /// Returns the value that the action creates where there is none.
    fn create(&self) -> Option<Value> {
        match self {
            Self::Set(value) | Self::Default(value) | Self::Insert(value) => Some(value.clone()),
            Self::Add { amount, initial } => {
                Some(Value::N(initial.clone().unwrap_or_else(Number::zero) + amount))
            }
            Self::Append { front, back, initial } => {
                Some(Value::L([front.as_slice(), initial, back].concat()))
            }
            Self::AfterExpiry(_, action) => action.create(),
            Self::Create | Self::Remove | Self::Delete(_) => None,
        }
    }
}
