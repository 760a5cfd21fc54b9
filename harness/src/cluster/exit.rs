//! Exits of nodes that the harness did not cause.

use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus};

use rustix::process::Signal;

/// The signals with which an operator, a CI runner or the OOM killer ends a process.
const TERMINATING: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::KILL, Signal::TERM];

/// A node's process has ended when or how it should not have.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct UnexpectedExit {
    /// What happened. The last lines of the node's log may follow the first line.
    pub description: String,
    /// Whether another program has ended it, so that the store is not to blame.
    pub is_external: bool,
}

impl UnexpectedExit {
    /// Describes a process that the harness had not signalled.
    pub(super) fn found(status: ExitStatus, description: String) -> Self {
        // A shell or a JVM reports a signal as 128 plus its number. A server that handles the
        // signal exits with 0. So may a script that hides an error, but the verdict is no pass.
        let signal = status.signal().or(status.code().map(|code| code - 128));
        let is_signalled = TERMINATING.iter().any(|it| Some(it.as_raw()) == signal);
        Self { description, is_external: is_signalled || status.success() }
    }

    /// Describes a process that did not end gracefully when the harness stopped it.
    pub(super) fn while_stopping(description: String) -> Self {
        Self { description, is_external: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_or_an_error_is_the_fault_of_the_store() {
        let is_external =
            |raw| UnexpectedExit::found(ExitStatus::from_raw(raw), String::new()).is_external;
        let code = |code: i32| code << 8;
        for raw in [Signal::KILL.as_raw(), Signal::TERM.as_raw(), code(0), code(137), code(143)] {
            assert!(is_external(raw), "{raw}");
        }
        for raw in [Signal::ABORT.as_raw(), Signal::SEGV.as_raw(), code(1), code(74), code(134)] {
            assert!(!is_external(raw), "{raw}");
        }
    }
}
