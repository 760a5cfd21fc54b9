//! The verdict, which is the last line of the output. Scripts rely on its first words.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The first words of every pass.
pub(crate) const NO_VIOLATION: &str = "no violation found";

/// The result of a run.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Verdict {
    /// Nothing failed. The text says in one sentence what that shows.
    Passed(String),
    /// Something failed.
    Failed(Failure),
    /// Nothing failed, but that proves little, for this reason.
    Unknown(String),
}

/// The first failure of a run.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    /// What failed and where.
    pub(crate) what: String,
}

/// The kinds of failures.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Kind {
    /// The model or the simulator found a violated property.
    Violation,
    /// An exploration panicked outside the steps of `Replica` and `Membership`.
    Panic,
    /// An exploration made no progress.
    Hang,
    /// An exploration exceeded the memory limit.
    Memory,
    /// A worker died, for example of a stack overflow.
    Crash,
    /// One of the core's tests failed.
    Test,
    /// A refactoring behaves differently from the baseline.
    Difference,
}

impl Failure {
    /// Puts the subject that failed in front of the text.
    pub(crate) fn of(self, subject: impl fmt::Display) -> Self {
        Self { what: format!("{subject} {}", self.what), ..self }
    }
}

impl Verdict {
    /// Returns a pass, with what else the run has shown.
    pub(crate) fn passed(finding: &str) -> Self {
        Self::Passed(format!("{NO_VIOLATION}, and {finding}"))
    }

    /// Returns the exit code.
    pub(crate) const fn code(&self) -> u8 {
        match self {
            Self::Passed(_) => 0,
            Self::Failed(_) => 1,
            Self::Unknown(_) => 2,
        }
    }

    /// Turns a pass into *unknown* for this reason. Other verdicts get it as a remark.
    pub(crate) fn doubt(mut self, reason: &str) -> Self {
        if let Self::Passed(_) = self {
            return Self::Unknown(reason.to_owned());
        }
        self.add(reason);
        self
    }

    /// Appends a remark.
    pub(crate) fn add(&mut self, remark: &str) {
        let (Self::Passed(text) | Self::Unknown(text) | Self::Failed(Failure { what: text, .. })) =
            self;
        // Only the first line of a failure is part of the verdict.
        text.insert_str(text.find('\n').unwrap_or(text.len()), &format!("; {remark}"));
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed(text) => write!(f, "passed: {text}"),
            Self::Unknown(text) => write!(f, "unknown: {text}"),
            Self::Failed(Failure { kind, what }) => {
                let kind = format!("{kind:?}").to_lowercase();
                write!(f, "FAILED ({kind}): {}", what.lines().next().unwrap_or_default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubt_turns_only_a_pass_into_unknown() {
        let passed = Verdict::passed("your change was exercised");
        assert_eq!(passed.doubt("not compared").to_string(), "unknown: not compared");
        let failed = Verdict::Failed(Failure { kind: Kind::Test, what: "a fails\nb".into() });
        assert_eq!(
            failed.doubt("not compared").to_string(),
            "FAILED (test): a fails; not compared"
        );
    }
}
