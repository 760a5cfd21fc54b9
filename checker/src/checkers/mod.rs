//! The checkers, one module each, and [`Checker`], which selects one by name and runs it on a file.
//!
//! Each module has a `check` function that takes events and returns serializable results with a
//! verdict.

pub mod cart;
pub mod cas_register;
pub mod duplicates;
pub mod set;
pub mod set_full;
mod suffix_max;
pub mod writable;

use std::{path::Path, str::FromStr};

use crate::{
    format::read_history,
    history::{Event, Value},
    verdict::Verdict,
};

/// Selects a checker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Checker {
    /// The [`cart`] checker.
    Cart,
    /// The [`cas_register`] checker.
    CasRegister {
        /// The value of every register before its first write; nil for a missing key.
        initial: Value,
    },
    /// The [`writable`] checker, for quorums that tolerate one unavailable owner.
    Writable,
    /// Jepsen's [`set`] checker.
    Set,
    /// Jepsen's [`set_full`] checker, for eventual consistency or linearizability.
    SetFull(set_full::Options),
}

/// A verdict with the checker's detailed results.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// Whether the history is valid.
    pub verdict: Verdict,
    /// The checker's full results, as JSON.
    pub results: serde_json::Value,
    /// Duplicate elements, which Jepsen's checkers do not detect. Present only for `set` and
    /// `set-full`, and not part of the verdict.
    pub duplicates: Option<duplicates::Results>,
}

impl Checker {
    /// The names that [`Checker::from_str`] accepts.
    pub const NAMES: [&'static str; 6] =
        ["cart", "cas-register", "writable", "set", "set-full", "set-full-linearizable"];

    /// Checks a history file. If the file cannot be read, the verdict is unknown and `error` in the
    /// results says why.
    ///
    /// # Errors
    /// Fails if the results cannot be serialized to JSON, which would be a bug in the checker.
    pub fn check_file(&self, path: impl AsRef<Path>) -> serde_json::Result<Judgement> {
        let path = path.as_ref();
        match self {
            Self::Cart => {
                let results = cart::check_file(path);
                let verdict = results.valid;
                let results = serde_json::to_value(results)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }
            Self::CasRegister { initial } => {
                let results = cas_register::check_file(path, initial);
                let verdict = results.valid;
                let results = serde_json::to_value(results)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }
            Self::Writable => check_events(path, |events| {
                let results = writable::check(events, &writable::Quorums::DEFAULT);
                let verdict = results.verdict();
                let mut results = serde_json::to_value(results)?;
                results["valid?"] = serde_json::to_value(verdict)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }),
            Self::Set => check_events(path, |events| {
                let results = set::check(events);
                element_report(events, results.valid, serde_json::to_value(results)?)
            }),
            Self::SetFull(options) => check_events(path, |events| {
                let results = set_full::check(events, *options);
                element_report(events, results.valid, serde_json::to_value(results)?)
            }),
        }
    }
}

/// Reads a history file and runs `check` on it. An unreadable file gives an unknown verdict.
fn check_events(
    path: &Path,
    check: impl FnOnce(&[Event]) -> serde_json::Result<Judgement>,
) -> serde_json::Result<Judgement> {
    match read_history(path) {
        Ok(events) => check(&events),
        Err(error) => {
            let verdict = Verdict::Unknown;
            let results = serde_json::json!({ "valid?": verdict, "error": error.to_string() });
            Ok(Judgement { verdict, results, duplicates: None })
        }
    }
}

/// Combines a set checker's results with those of the duplicates checker.
fn element_report(
    events: &[Event],
    verdict: Verdict,
    results: serde_json::Value,
) -> serde_json::Result<Judgement> {
    Ok(Judgement { verdict, results, duplicates: Some(duplicates::check(events)) })
}

impl FromStr for Checker {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "cart" => Ok(Self::Cart),
            "cas-register" => Ok(Self::CasRegister { initial: Value::Nil }),
            "writable" => Ok(Self::Writable),
            "set" => Ok(Self::Set),
            "set-full" => Ok(Self::SetFull(set_full::Options { linearizable: false })),
            "set-full-linearizable" => Ok(Self::SetFull(set_full::Options { linearizable: true })),
            other => Err(format!("unknown checker {other}; expected {}", Self::NAMES.join(", "))),
        }
    }
}
