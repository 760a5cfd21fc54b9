//! Results of the availability checker.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{ErrorKind, Excuse};
use crate::{history::Value, verdict::Verdict};

/// The results of the availability checker.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Writable {
    /// Why availability was not judged, if it was not.
    pub not_judged: Option<String>,
    /// Whether stalls of the machine are the cause of that.
    #[serde(skip)]
    pub starved: bool,
    /// The number of writes that were required to succeed.
    pub judged_count: u64,
    /// The number of the other writes, by their first excuse.
    pub excused: BTreeMap<Excuse, u64>,
    /// The number of writes that only a stall excused, by its cause.
    pub stalled: BTreeMap<String, u64>,
    /// The number of sloppy writes.
    pub sloppy_count: u64,
    /// The number of sloppy writes that were required to succeed.
    pub sloppy_judged_count: u64,
    /// The number of judged writes whose window lies within one `zone-destroy` fault.
    pub zone_gone_judged_count: u64,
    /// The number of writes that failed without an excuse. They are violations, unless availability
    /// was not judged.
    pub refused_count: u64,
    /// Details of the first 100 of them.
    pub refused: Vec<Refused>,
    /// The evidence of recovery from overload; `None` if the history has no such fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_overload: Option<AfterOverload>,
}

/// The writes that had a quorum and began when the cluster should have recovered from overload.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AfterOverload {
    /// The number that were acknowledged.
    pub ok_count: u64,
    /// The number that were not, whether or not the machine stalled.
    pub failed_count: u64,
}

/// A write that was not acknowledged although a quorum was available.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Refused {
    /// The index of its completion, or of its invocation if it never completed.
    pub index: u64,
    /// The operation's name.
    pub f: String,
    /// The contacted node; `None` if the client had no preference.
    pub node: Option<String>,
    /// The error that the client got.
    pub error: Option<Value>,
    /// The kind of that error.
    #[serde(skip)]
    pub error_kind: Option<ErrorKind>,
}

impl Writable {
    /// Returns the results for a history whose availability cannot be judged.
    pub fn unjudged(why: impl Into<String>) -> Self {
        Self { not_judged: Some(why.into()), ..Self::default() }
    }

    /// Leaves availability unjudged if a write failed without an excuse. This is for a history that
    /// may lack stalls, because the nodes ran where the harness could not observe them.
    pub fn allow_for_unseen_stalls(&mut self) {
        let writes = match self.refused_count {
            0 => return,
            1 => "1 write".to_owned(),
            count => format!("{count} writes"),
        };
        self.not_judged =
            Some(format!("{writes} failed despite a quorum, and stalls of hosts cannot be seen"));
    }

    /// Whether availability was not judged because the machine stalled too often.
    pub fn is_starved(&self) -> bool {
        self.starved
    }

    /// Returns why the history does not show a recovery from overload, although it has no
    /// violation. A cluster that stays overloaded stalls its own machine, so a stall is no excuse.
    pub fn recovery_doubt(&self) -> Option<&'static str> {
        let after = self.after_overload.filter(|_| !self.has_violation())?;
        if after.failed_count > 0 {
            Some("recovery from overload is unproven: later writes failed in a stall")
        } else if after.ok_count == 0 {
            Some("recovery from overload is unproven: no later write could be judged")
        } else {
            None
        }
    }

    /// Returns invalid if there is a violation, and unknown if availability was not judged or a
    /// recovery is in doubt.
    pub fn verdict(&self) -> Verdict {
        if self.has_violation() {
            Verdict::Invalid
        } else if self.not_judged.is_some() || self.recovery_doubt().is_some() {
            Verdict::Unknown
        } else {
            Verdict::Valid
        }
    }

    fn has_violation(&self) -> bool {
        self.refused_count > 0 && self.not_judged.is_none()
    }
}
