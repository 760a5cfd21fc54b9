//! Panics of the core, which the model and the simulator report as violations.
//!
//! A driver wraps each step of `Replica` or `Membership` in [`step`], and the work that such a
//! panic should end in [`catch`]. The panic is then returned instead of printed. Every other panic
//! is a bug in the driver, so it is printed and unwinds as usual.

use std::{
    cell::Cell,
    fmt,
    panic::{self, AssertUnwindSafe, PanicHookInfo, catch_unwind, resume_unwind},
    sync::Once,
};

use cartwheel_protocol::{Input, id::NodeId};

/// A panic inside a step of the core.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CorePanic {
    /// The node that took the step.
    pub node: NodeId,
    /// The input of the step, if a replica took it.
    pub input: Option<Box<Input>>,
    /// The source location and the message, in one line.
    pub report: String,
}

thread_local! {
    /// Whether this thread is inside [`catch`].
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is inside a [`step`] whose panic will be caught.
    static IS_IN_STEP: Cell<bool> = const { Cell::new(false) };
    /// The report that the panic hook leaves for [`step`]. Only a hook learns the location.
    static REPORT: Cell<Option<String>> = const { Cell::new(None) };
}

/// Runs `work`, and abandons it if the core panics in one of its [steps](step).
///
/// # Errors
/// Returns that panic. Whatever `work` was changing is left half done.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, CorePanic> {
    let was_catching = IS_CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(was_catching);
    result.map_err(|payload| *payload.downcast().unwrap_or_else(|other| resume_unwind(other)))
}

/// Runs a step of the core at `node`. A panic unwinds to the nearest [`catch`], if there is one.
pub fn step(node: NodeId, input: Option<&Input>, step: impl FnOnce()) {
    install_hook();
    IS_IN_STEP.set(IS_CATCHING.get());
    let result = catch_unwind(AssertUnwindSafe(step));
    IS_IN_STEP.set(false);

    let Err(payload) = result else { return };
    let Some(report) = REPORT.take() else { resume_unwind(payload) };
    resume_unwind(Box::new(CorePanic { node, input: input.cloned().map(Box::new), report }));
}

/// Installs a panic hook that records the panics of steps, and passes on all others.
fn install_hook() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_IN_STEP.get() {
                REPORT.set(Some(report(info)));
            } else {
                previous(info);
            }
        }));
    });
}

/// Returns the source location and the message of a panic in one line.
pub fn report(info: &PanicHookInfo<'_>) -> String {
    let payload = info.payload();
    let message = payload.downcast_ref::<String>().map(String::as_str);
    let message = message.or(payload.downcast_ref::<&str>().copied()).unwrap_or_default();
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    format!("{location}: {}", message.lines().map(str::trim).collect::<Vec<_>>().join("; "))
}

impl CorePanic {
    /// Names the node and its input, without the report.
    pub fn summary(&self) -> String {
        match &self.input {
            Some(input) => format!("{} panics on `{input}`", self.node),
            None => format!("the membership of {} panics", self.node),
        }
    }
}

impl fmt::Display for CorePanic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.summary(), self.report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_in_a_step_is_returned_with_its_location_and_message() {
        let line = line!() + 1;
        let caught = catch(|| step(NodeId(2), None, || panic!("two\n  lines")));
        let CorePanic { node, report, .. } = caught.expect_err("the step panics");
        assert_eq!(node, NodeId(2));
        assert!(report.starts_with(&format!("{}:{line}:", file!())), "{report}");
        assert!(report.ends_with(": two; lines"), "{report}");
    }

    #[test]
    #[should_panic(expected = "a bug in the driver")]
    fn a_panic_between_steps_is_not_caught() {
        drop(catch(|| {
            step(NodeId(1), None, || {});
            panic!("a bug in the driver");
        }));
    }

    #[test]
    #[should_panic(expected = "a bug in the core")]
    fn a_panic_that_nothing_catches_keeps_its_message() {
        assert_eq!(catch(|| {}), Ok(()));
        step(NodeId(1), None, || panic!("a bug in the core"));
    }
}
