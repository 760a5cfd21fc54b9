//! Edits: what a write means when others run concurrently (rule G1), and whether it needs a strict
//! read (rule G2).

use std::fmt;

use super::{
    document::{Document, Item, steps},
    sequential::{Failure, Request, new_value},
};
use crate::expression::{Change, Operand, Path, Step};

/// The effect of a write on one path.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    /// The path from the item; empty for the item itself.
    pub(super) path: Vec<Step>,
    pub(super) effect: Effect,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Effect {
    /// Makes the item exist.
    Create,
    /// Replaces or removes the value.
    Overwrite(Option<Document>),
    /// Sets the value if there is none.
    Default(Document),
    /// Adds to a number. A missing number counts as `initial`.
    Add { amount: i64, initial: i64 },
    /// Extends a list at either end. A missing list counts as `initial`.
    Extend { front: Vec<Document>, back: Vec<Document>, initial: Vec<Document> },
    /// Adds an element to a set, or deletes it.
    Element { element: String, is_added: bool },
}

impl Edit {
    /// Returns the edits of a write that succeeds on the item `old`, in the order of their replay.
    pub(super) fn all_of(request: &Request, old: &Item) -> Vec<Self> {
        let whole = |effect| Self { path: Vec::new(), effect };
        let changes = match request {
            Request::Put(item) => return vec![whole(Effect::Overwrite(Some(item.clone())))],
            Request::Delete => return vec![whole(Effect::Overwrite(None))],
            Request::Update(changes) => changes,
        };
        let attributes = old.clone().unwrap_or_else(Document::empty);
        let mut edits = Vec::new();
        for change in changes {
            let path = steps(change.path());
            let effects = effects(change, &attributes).into_iter();
            edits.extend(effects.map(|effect| Self { path: path.clone(), effect }));
        }
        edits.sort_by(|left, right| left.path.cmp(&right.path));
        // A removal shifts the later elements of a list, so removals come last, from the end.
        let (removals, mut edits): (Vec<_>, Vec<_>) =
            edits.into_iter().partition(|edit| edit.effect == Effect::Overwrite(None));
        edits.extend(removals.into_iter().rev());
        if edits.iter().any(|edit| old.is_some() || !edit.is_removal()) {
            edits.push(whole(Effect::Create));
        }
        edits
    }

    pub(super) fn is_numeric(&self) -> bool {
        matches!(self.effect, Effect::Add { .. })
    }

    pub(super) fn is_addition(&self) -> bool {
        matches!(
            self.effect,
            Effect::Add { .. } | Effect::Extend { .. } | Effect::Element { is_added: true, .. }
        )
    }

    pub(super) fn is_removal(&self) -> bool {
        matches!(self.effect, Effect::Overwrite(None) | Effect::Element { is_added: false, .. })
    }

    /// Returns the set element that this edit adds or deletes.
    pub(super) fn element(&self) -> Option<&str> {
        if let Effect::Element { element, .. } = &self.effect { Some(element) } else { None }
    }

    /// Returns whether this edit overwrites the other's path, a prefix of it, or its set element.
    pub(super) fn overwrites(&self, other: &Self) -> bool {
        if matches!(self.effect, Effect::Overwrite(_)) {
            return other.path.starts_with(&self.path);
        }
        self.element().is_some() && self.element() == other.element() && self.path == other.path
    }

    /// Applies the edit to an item, unless it lacks the parent or has a value of another type.
    pub(super) fn apply(&self, item: &mut Document) {
        if !item.has_parent_of(&self.path) {
            return;
        }
        let new = match (&self.effect, item.at(&self.path).cloned()) {
            (Effect::Overwrite(value), _) => value.clone(),
            (Effect::Default(value), None) => Some(value.clone()),
            (Effect::Add { amount, initial }, None) => Some(Document::Number(initial + amount)),
            (Effect::Add { amount, .. }, Some(Document::Number(number))) => {
                Some(Document::Number(number + amount))
            }
            (Effect::Extend { front, back, initial }, None) => {
                Some(Document::List([&front[..], initial, back].concat()))
            }
            (Effect::Extend { front, back, .. }, Some(Document::List(list))) => {
                Some(Document::List([&front[..], &list, back].concat()))
            }
            (Effect::Element { element, is_added: true }, None) => {
                Some(Document::Set([element.clone()].into()))
            }
            (Effect::Element { element, is_added }, Some(Document::Set(mut set))) => {
                set.remove(element);
                set.extend(is_added.then(|| element.clone()));
                (!set.is_empty()).then_some(Document::Set(set))
            }
            _ => return,
        };
        item.store(&self.path, new);
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("item")?;
        for step in &self.path {
            match step {
                Step::Key(key) => write!(f, ".{key}")?,
                Step::Index(index) => write!(f, "[{index}]")?,
            }
        }
        let list = |list: &Vec<Document>| Document::List(list.clone());
        match &self.effect {
            Effect::Create => write!(f, " exists"),
            Effect::Overwrite(Some(value)) => write!(f, " = {value}"),
            Effect::Overwrite(None) => write!(f, " is removed"),
            Effect::Default(value) => write!(f, " defaults to {value}"),
            Effect::Add { amount, initial } => write!(f, " (or {initial}) + {amount}"),
            Effect::Extend { front, back, initial } => {
                write!(f, " (or {}) between {} and {}", list(initial), list(front), list(back))
            }
            Effect::Element { element, is_added: true } => write!(f, " gains {element}"),
            Effect::Element { element, is_added: false } => write!(f, " loses {element}"),
        }
    }
}

fn effects(change: &Change, old: &Document) -> Vec<Effect> {
    match change {
        // There is nothing to remove beyond the end of a list.
        Change::Remove(path)
            if matches!(path.steps.last(), Some(Step::Index(_)))
                && old.at(&steps(path)).is_none() =>
        {
            Vec::new()
        }
        Change::Remove(path) if !old.has_parent_of(&steps(path)) => Vec::new(),
        Change::Remove(_) => vec![Effect::Overwrite(None)],
        Change::Add(_, value) | Change::Delete(_, value) => match Document::of(value) {
            Document::Number(amount) => vec![Effect::Add { amount, initial: 0 }],
            Document::Set(set) => {
                let is_added = matches!(change, Change::Add(..));
                set.into_iter().map(|element| Effect::Element { element, is_added }).collect()
            }
            Document::Text(_) | Document::List(_) | Document::Map(_) => Vec::new(),
        },
        Change::Set(path, operand) => match independent_effect(path, operand) {
            Some(Effect::Default(_)) if old.at(&steps(path)).is_some() => Vec::new(),
            Some(effect) => vec![effect],
            None => vec![Effect::Overwrite(new_value(old, change).expect("the write succeeds"))],
        },
    }
}

/// Returns the effect of `SET path = operand`, or `None` if it copies a value from its read.
fn independent_effect(path: &Path, operand: &Operand) -> Option<Effect> {
    use Document::{List, Number};
    use Term::{Constant, Own};
    let term = |operand| Term::of(path, operand);
    let add = |amount, initial| match initial {
        None => Some(Effect::Add { amount, initial: 0 }),
        Some(Number(initial)) => Some(Effect::Add { amount, initial }),
        Some(_) => None,
    };
    let extend = |front, back, initial| match initial {
        None => Some(Effect::Extend { front, back, initial: Vec::new() }),
        Some(List(initial)) => Some(Effect::Extend { front, back, initial }),
        Some(_) => None,
    };
    match operand {
        Operand::Sum(left, right) => match (term(left)?, term(right)?) {
            (Own(initial), Constant(Number(amount))) | (Constant(Number(amount)), Own(initial)) => {
                add(amount, initial)
            }
            _ => None,
        },
        Operand::Difference(left, right) => match (term(left)?, term(right)?) {
            (Own(initial), Constant(Number(amount))) => add(-amount, initial),
            _ => None,
        },
        Operand::ListAppend(left, right) => match (term(left)?, term(right)?) {
            (Own(initial), Constant(List(back))) => extend(Vec::new(), back, initial),
            (Constant(List(front)), Own(initial)) => extend(front, Vec::new(), initial),
            _ => None,
        },
        Operand::Value(_) | Operand::Path(_) | Operand::IfNotExists(..) | Operand::Size(_) => {
            match term(operand)? {
                Constant(value) => Some(Effect::Overwrite(Some(value))),
                Own(default) => default.map(Effect::Default),
            }
        }
    }
}

/// An operand of `SET` that mentions no other path than the one being set.
enum Term {
    Constant(Document),
    /// The path being set, with the default that `if_not_exists` gives it.
    Own(Option<Document>),
}

impl Term {
    fn of(target: &Path, operand: &Operand) -> Option<Self> {
        if let Operand::Value(value) = operand {
            return Some(Self::Constant(Document::of(value)));
        }
        if let Operand::IfNotExists(path, default) = operand
            && let Operand::Value(default) = &**default
        {
            return (path == target).then(|| Self::Own(Some(Document::of(default))));
        }
        matches!(operand, Operand::Path(path) if path == target).then_some(Self::Own(None))
    }
}

/// Returns whether a write has only the forms that rule G2 calls always writable.
pub(super) fn is_always_writable(request: &Request) -> bool {
    let Request::Update(changes) = request else { return true };
    let is_bare = |operand: &Operand| matches!(operand, Operand::Path(_));
    changes.iter().all(|change| match change {
        _ if !change.path().steps.is_empty() => false,
        Change::Add(..) => true,
        Change::Remove(_) | Change::Delete(..) => false,
        Change::Set(
            _,
            Operand::Sum(left, right)
            | Operand::Difference(left, right)
            | Operand::ListAppend(left, right),
        ) if is_bare(left) || is_bare(right) => false,
        Change::Set(path, operand) => independent_effect(path, operand).is_some(),
    })
}

/// Returns whether a write stores a value that it computes from its read, like `SET a = b`.
pub(super) fn copies_a_value(request: &Request) -> bool {
    let Request::Update(changes) = request else { return false };
    changes.iter().any(|change| {
        matches!(change, Change::Set(path, operand) if independent_effect(path, operand).is_none())
    })
}

/// Returns whether a top-level action that copies nothing finds a value of the wrong type. Rule G2
/// lets a sloppy read report that, because `ADD` never needs a strict one.
pub(super) fn has_type_conflict(request: &Request, old: &Item) -> bool {
    let (Request::Update(changes), Some(old)) = (request, old) else { return false };
    changes.iter().any(|change| {
        change.path().steps.is_empty()
            && !copies_a_value(&Request::Update(vec![change.clone()]))
            && new_value(old, change) == Err(Failure::WrongType)
    })
}
