//! The checkers, one module each, and [`Checker`], which selects one by name and runs it on a file.
//!
//! Each module has a `check` function that takes events and returns serializable results with a
//! verdict.

pub mod cart;
pub mod cas_register;
pub mod duplicates;
pub mod items;
pub mod set;
pub mod set_full;
mod suffix_max;
pub mod writable;

use std::{path::Path, str::FromStr};

use crate::{format::read_history, history::Event, verdict::Verdict};

/// Owners that a majority of three can do without, and so can w=2.
const MAY_MISS: usize = 1;

/// The checkers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Checker {
    /// [`cart`].
    Cart,
    /// [`items`].
    Items,
    /// [`cas_register`].
    CasRegister,
    /// [`writable`], with quorums that one of three owners may miss.
    Writable,
    /// [`set`].
    Set,
    /// [`set_full`], eventual or linearizable.
    SetFull(set_full::Options),
}

/// A verdict and the results that it rests on.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// The conclusion.
    pub verdict: Verdict,
    /// The checker's whole result, under its own keys.
    pub results: serde_json::Value,
    /// Elements shown twice, which Jepsen's checkers do not see; only for those. Reported beside
    /// the verdict, not part of it.
    pub duplicates: Option<duplicates::Results>,
}

impl Checker {
    /// The names that [`Checker::from_str`] knows.
    pub const NAMES: [&'static str; 7] =
        ["cart", "items", "cas-register", "writable", "set", "set-full", "set-full-linearizable"];

    /// Checks a history file. A file that cannot be read is unknown, and `error` in the results
    /// says why, with the line.
    ///
    /// # Errors
    /// Results that JSON cannot hold; no checker makes any.
    pub fn check_file(self, path: impl AsRef<Path>) -> serde_json::Result<Judgement> {
        let path = path.as_ref();
        match self {
            Self::Cart => {
                let results = cart::check_file(path);
                let verdict = results.valid;
                let results = serde_json::to_value(results)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }
            Self::Items => {
                let results = items::check_file(path);
                let verdict = results.valid;
                let results = serde_json::to_value(results)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }
            Self::CasRegister => {
                let results = cas_register::check_file(path);
                let verdict = results.valid;
                let results = serde_json::to_value(results)?;
                Ok(Judgement { verdict, results, duplicates: None })
            }
            Self::Writable => check_events(path, |events| {
                let results = writable::check(events, MAY_MISS);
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
                let results = set_full::check(events, options);
                element_report(events, results.valid, serde_json::to_value(results)?)
            }),
        }
    }
}

/// Checks the events of a file; one that cannot be read is unknown.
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

/// The report of a checker of sets, with the duplicates beside it.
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
            "items" => Ok(Self::Items),
            "cas-register" => Ok(Self::CasRegister),
            "writable" => Ok(Self::Writable),
            "set" => Ok(Self::Set),
            "set-full" => Ok(Self::SetFull(set_full::Options { linearizable: false })),
            "set-full-linearizable" => Ok(Self::SetFull(set_full::Options { linearizable: true })),
            other => Err(format!("{other} is no checker; there are {}", Self::NAMES.join(", "))),
        }
    }
}
