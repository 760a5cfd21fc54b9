//! Documents: the model's own values and paths, which share no code with item storage.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    expression::{Path, Step},
    value::{Attributes, Value},
};

/// An attribute value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Document {
    Number(i64),
    Text(String),
    Set(BTreeSet<String>),
    List(Vec<Self>),
    Map(BTreeMap<String, Self>),
}

/// An item as a map without its key attributes, or `None` if there is no item.
pub(super) type Item = Option<Document>;

impl Document {
    /// Returns the empty map.
    pub(super) fn empty() -> Self {
        Self::Map(BTreeMap::new())
    }

    /// Converts a value of one of the types that the generator uses.
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::N(number) => Self::Number(number.to_string().parse().expect("an integer")),
            Value::S(text) => Self::Text(text.clone()),
            Value::Texts(set) => Self::Set(Vec::from(set.clone()).into_iter().collect()),
            Value::L(list) => Self::List(list.iter().map(Self::of).collect()),
            Value::M(map) => Self::map_of(map),
            Value::B(_)
            | Value::Bool(_)
            | Value::Null(_)
            | Value::Numbers(_)
            | Value::Binaries(_) => panic!("no request contains {value:?}"),
        }
    }

    /// Converts attributes to a map.
    pub(super) fn map_of(attributes: &Attributes) -> Self {
        Self::Map(attributes.iter().map(|(name, value)| (name.clone(), Self::of(value))).collect())
    }

    /// Returns the value at a path.
    pub(super) fn at(&self, path: &[Step]) -> Option<&Self> {
        path.iter().try_fold(self, |parent, step| match (parent, step) {
            (Self::Map(map), Step::Key(key)) => map.get(key),
            (Self::List(list), Step::Index(index)) => list.get(*index),
            _ => None,
        })
    }

    /// Returns whether the parent of a path is a map or a list, as the path's last step requires.
    pub(super) fn has_parent_of(&self, path: &[Step]) -> bool {
        let Some((last, parent)) = path.split_last() else { return true };
        matches!(
            (self.at(parent), last),
            (Some(Self::Map(_)), Step::Key(_)) | (Some(Self::List(_)), Step::Index(_))
        )
    }

    /// Replaces or removes the value at a path that [has a parent](Self::has_parent_of). A value
    /// for an index beyond the end of a list is appended.
    pub(super) fn store(&mut self, path: &[Step], value: Option<Self>) {
        match (self, path, value) {
            (whole, [], value) => *whole = value.unwrap_or_else(Self::empty),
            (Self::Map(map), [Step::Key(key)], Some(value)) => drop(map.insert(key.clone(), value)),
            (Self::Map(map), [Step::Key(key)], None) => drop(map.remove(key)),
            (Self::List(list), [Step::Index(index)], value) => {
                let end = list.len();
                list.splice(end.min(*index)..end.min(index + 1), value);
            }
            (Self::Map(map), [Step::Key(key), rest @ ..], value) => {
                map.get_mut(key).expect("the path has a parent").store(rest, value);
            }
            (Self::List(list), [Step::Index(index), rest @ ..], value) => {
                list[*index].store(rest, value);
            }
            _ => panic!("{path:?} has no parent"),
        }
    }
}

/// Returns the steps from an item to a path's value.
pub(super) fn steps(path: &Path) -> Vec<Step> {
    [Step::Key(path.attribute.clone())].into_iter().chain(path.steps.iter().cloned()).collect()
}

/// Formats an item for a transcript.
pub(super) fn show(item: &Item) -> String {
    item.as_ref().map_or_else(|| "no item".to_owned(), Document::to_string)
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn join(parts: impl Iterator<Item = String>) -> String {
            parts.collect::<Vec<_>>().join(", ")
        }
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Set(set) => write!(f, "<{}>", join(set.iter().cloned())),
            Self::List(list) => write!(f, "[{}]", join(list.iter().map(Self::to_string))),
            Self::Map(map) => {
                write!(f, "{{{}}}", join(map.iter().map(|(key, value)| format!("{key}: {value}"))))
            }
        }
    }
}
