//! Operations on a register that holds an integer, which is stored as decimal text.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::cluster_api::CallError;

/// An operation that must be linearizable.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub enum AtomicAction {
    /// Reads the value. Returns [`CallResponse::Value`](super::CallResponse::Value).
    Read,
    /// Sets the value. Returns [`CallResponse::Written`](super::CallResponse::Written).
    Write(i64),
    /// Compare-and-set. Returns the same response as a write, or
    /// [`CallResponse::ConditionFailed`](super::CallResponse::ConditionFailed) if the value is not
    /// `old`.
    Cas {
        /// The expected value. A missing key never matches.
        old: i64,
        /// The new value.
        new: i64,
    },
}

impl AtomicAction {
    /// Returns the bytes that replace `current`, or `None` for a read or a failed condition.
    pub fn new_value(self, current: Option<&[u8]>) -> Option<Vec<u8>> {
        let encode = |value: i64| value.to_string().into_bytes();
        match self {
            Self::Read => None,
            Self::Write(new) => Some(encode(new)),
            Self::Cas { old, new } => (current == Some(&encode(old)[..])).then(|| encode(new)),
        }
    }

    /// Decodes a register's value; `None` stands for a missing key.
    ///
    /// # Errors
    /// Fails if the bytes are not a decimal integer.
    pub fn decode(stored: Option<&[u8]>) -> Result<Option<i64>, CallError> {
        let parse = |bytes| {
            let text = String::from_utf8_lossy(bytes);
            text.parse().map_err(|_| CallError::new(true, format!("{text:?} is not an integer")))
        };
        stored.map(parse).transpose()
    }
}

impl fmt::Display for AtomicAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read => f.write_str("read"),
            Self::Write(new) => write!(f, "write {new}"),
            Self::Cas { old, new } => write!(f, "cas {old}→{new}"),
        }
    }
}
