//! The clients' operations, and the sequential register that their responses are compared with.

use std::fmt;

use cartwheel_atomic::{Update, Versioned};
use stateright::semantics::SequentialSpec;

/// An operation on the register.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum Operation {
    Read,
    /// Appends a letter, so that the value shows every write that it was built on.
    Append(u8),
    /// Sets the value to a letter if there is none: a compare-and-swap that can fail.
    Lock(u8),
    Delete,
}

/// The response to a client. An operation whose outcome is unknown has no response.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) enum Answer {
    Ok(Versioned),
    ConditionFailed(Versioned),
    /// The operation has no effect.
    Unavailable,
}

/// A register that executes one operation at a time.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Sequential(Versioned);

impl Operation {
    /// The function that the operation passes to its proposer.
    pub(super) fn change(self, old: Option<&[u8]>) -> Update {
        match (self, old) {
            (Self::Append(letter), _) => Update::Set([old.unwrap_or_default(), &[letter]].concat()),
            (Self::Lock(letter), None) => Update::Set(vec![letter]),
            (Self::Delete, _) => Update::Delete,
            (Self::Lock(_), Some(_)) | (Self::Read, _) => Update::Abort,
        }
    }

    /// Returns the value that the operation writes over `old`, if it writes one.
    pub(super) fn written(self, old: &Versioned) -> Option<Versioned> {
        let value = match self.change(old.value.as_deref()) {
            Update::Set(value) => Some(value),
            Update::Delete => None,
            Update::Abort => return None,
        };
        Some(Versioned { value, version: old.version + 1 })
    }
}

impl SequentialSpec for Sequential {
    type Op = Operation;
    type Ret = Answer;

    fn invoke(&mut self, operation: &Operation) -> Answer {
        match operation.written(&self.0) {
            Some(written) => self.0 = written,
            None if *operation == Operation::Read => {}
            None => return Answer::ConditionFailed(self.0.clone()),
        }
        Answer::Ok(self.0.clone())
    }

    fn is_valid_step(&mut self, operation: &Operation, answer: &Answer) -> bool {
        *answer == Answer::Unavailable || self.invoke(operation) == *answer
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read => f.write_str("read"),
            Self::Append(letter) => write!(f, "append \"{}\"", char::from(*letter)),
            Self::Lock(letter) => write!(f, "swap none for \"{}\"", char::from(*letter)),
            Self::Delete => f.write_str("delete"),
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok(current) => write!(f, "ok, {current}"),
            Self::ConditionFailed(current) => write!(f, "condition failed, {current}"),
            Self::Unavailable => f.write_str("unavailable, no effect"),
        }
    }
}
