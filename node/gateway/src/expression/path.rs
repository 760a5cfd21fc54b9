//! Document paths: `cart.lines[2].sku`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    error::{ApiError, Result},
    value::{Attributes, Value},
};

/// The deepest path.
pub(super) const MAX_STEPS: usize = 32;

/// A path to an attribute, or into one.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Path {
    /// The attribute's name.
    pub(crate) attribute: String,
    /// The way from there on.
    pub(crate) steps: Vec<Step>,
}

/// A step into a value.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(untagged)]
pub(crate) enum Step {
    /// `.name`
    Key(String),
    /// `[2]`
    Index(usize),
}

impl Path {
    /// The path to a whole attribute.
    pub(crate) fn of(attribute: &str) -> Self {
        Self { attribute: attribute.to_owned(), steps: Vec::new() }
    }

    /// What is there.
    pub(crate) fn get<'a>(&self, attributes: &'a Attributes) -> Option<&'a Value> {
        let first = attributes.get(&self.attribute)?;
        self.steps.iter().try_fold(first, |value, step| step.find(value))
    }

    /// Checks that an update can change this path: its parent must be a map or a list, as the last
    /// step requires.
    pub(crate) fn check_parent(&self, attributes: &Attributes) -> Result<()> {
        let Some((last, parents)) = self.steps.split_last() else { return Ok(()) };
        let parent = attributes
            .get(&self.attribute)
            .and_then(|first| parents.iter().try_fold(first, |value, step| step.find(value)));
        match (parent, last) {
            (Some(Value::M(_)), Step::Key(_)) | (Some(Value::L(_)), Step::Index(_)) => Ok(()),
            _ => Err(ApiError::invalid(
                "The document path provided in the update expression is invalid for update",
            )),
        }
    }

    /// Whether one lies within the other: an update cannot change both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let common = self.steps.len().min(other.steps.len());
        self.attribute == other.attribute && self.steps[..common] == other.steps[..common]
    }
}

impl Step {
    /// Returns the member or element of `parent` to which this step leads.
    pub(crate) fn find<'a>(&self, parent: &'a Value) -> Option<&'a Value> {
        match (parent, self) {
            (Value::M(map), Self::Key(key)) => map.get(key),
            (Value::L(list), Self::Index(index)) => list.get(*index),
            _ => None,
        }
    }

    /// Like [`Self::find`], but for changing the value.
    pub(crate) fn find_mut<'a>(&self, parent: &'a mut Value) -> Option<&'a mut Value> {
        match (&mut *parent, self) {
            (Value::M(map), Self::Key(key)) => map.get_mut(key),
            (Value::L(list), Self::Index(index)) => list.get_mut(*index),
            _ => None,
        }
    }

    /// Adds a value where this step finds none. An index beyond the end of a list appends it.
    /// Returns `false` if `parent` has the wrong type.
    pub(crate) fn insert(&self, parent: &mut Value, value: Value) -> bool {
        match (parent, self) {
            (Value::M(map), Self::Key(key)) => drop(map.insert(key.clone(), value)),
            (Value::L(list), Self::Index(_)) => list.push(value),
            _ => return false,
        }
        true
    }

    /// Removes the value to which this step leads, if there is one.
    pub(crate) fn remove(&self, parent: &mut Value) {
        match (parent, self) {
            (Value::M(map), Self::Key(key)) => drop(map.remove(key)),
            (Value::L(list), Self::Index(index)) if *index < list.len() => {
                drop(list.remove(*index))
            }
            _ => {}
        }
    }
}

/// The values at these paths, and the maps and lists around them. Lists keep their order.
pub(crate) fn project(item: &Attributes, paths: &[Path]) -> Attributes {
    let mut ways: BTreeMap<&String, Vec<&[Step]>> = BTreeMap::new();
    paths.iter().for_each(|path| ways.entry(&path.attribute).or_default().push(&path.steps));
    let shown = ways.iter();
    shown
        .filter_map(|(name, ways)| Some(((*name).clone(), part(item.get(*name)?, ways)?)))
        .collect()
}

/// The part of a value to which these ways lead.
fn part(value: &Value, ways: &[&[Step]]) -> Option<Value> {
    let mut further: BTreeMap<&Step, Vec<&[Step]>> = BTreeMap::new();
    for way in ways {
        let Some((first, rest)) = way.split_first() else { return Some(value.clone()) };
        further.entry(first).or_default().push(rest);
    }
    let mut members = Attributes::new();
    let mut elements = Vec::new();
    for (step, ways) in further {
        let part = |inner| part(inner, &ways);
        match (value, step) {
            (Value::M(map), Step::Key(key)) => {
                members.extend(map.get(key).and_then(part).map(|part| (key.clone(), part)));
            }
            (Value::L(list), Step::Index(index)) => {
                elements.extend(list.get(*index).and_then(part))
            }
            _ => {}
        }
    }
    let map = (!members.is_empty()).then_some(Value::M(members));
    map.or((!elements.is_empty()).then_some(Value::L(elements)))
}
