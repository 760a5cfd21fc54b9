//! The exit code of `simulate`, `model` and `check` after a signal, an error or a panic.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cartwheel_campaign::executor::Stop;
use cartwheel_harness::runtime;

use crate::{
    exit::{Exit, Failure},
    output,
};

/// How long work that obeys a stop signal gets to end. GitHub kills a cancelled job after 10 s.
const GRACE: Duration = Duration::from_secs(5);

/// Runs `work`, which sets `is_violated` when it finds a violation. From then on, every failure has
/// the exit code 1. Before that, an interrupt has the exit code 2. An interrupt ends the process at
/// once, unless the work obeys `stop`.
pub(super) fn run(
    is_violated: &Arc<AtomicBool>,
    stop: Option<&Stop>,
    work: impl FnOnce() -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let grace = stop.map_or(Duration::ZERO, |_| GRACE);
    let stop = stop.cloned().unwrap_or_default();
    let runtime = runtime::interruptible(&stop).map_err(Failure::crashed)?;
    let was_violated = Arc::clone(is_violated);
    runtime.spawn(async move {
        stop.requested().await;
        tokio::time::sleep(grace).await;
        let failure = amend(Failure::new(Exit::Unknown, "interrupted"), &was_violated);
        output::error(&failure);
        std::process::exit(failure.exit.code().into());
    });
    let ended = catch_unwind(AssertUnwindSafe(work));
    let ended = ended.unwrap_or_else(|_| Err(Failure::crashed("panicked (see above)")));
    ended.map_err(|failure| amend(failure, is_violated))
}

fn amend(failure: Failure, is_violated: &AtomicBool) -> Failure {
    if !is_violated.load(Ordering::SeqCst) {
        return failure;
    }
    Failure::new(Exit::Failed, format!("a violation was found, but a later step failed: {failure}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violation_survives_an_error_and_a_panic() {
        for (is_violated, exit) in [(false, Exit::Crashed), (true, Exit::Failed)] {
            let is_violated = Arc::new(AtomicBool::new(is_violated));
            let failed = run(&is_violated, None, || Err(Failure::crashed("the disk is full")));
            let panicked = run(&is_violated, None, || panic!("on purpose"));
            assert_eq!([failed, panicked].map(|it| it.expect_err("a failure").exit), [exit; 2]);
        }
    }
}
