//! `cartwheel simulate`: thousands of clusters in virtual time.

use cartwheel_scenarios::SimulateArgs;

use super::guard;
use crate::{
    binary,
    exit::{Exit, Failure},
};

/// Plays seeds, and prints what became of them.
pub(crate) fn run(args: &SimulateArgs) -> Result<Exit, Failure> {
    if let Some(path) = &args.replay {
        path.metadata().map_err(|error| Failure::unreadable(path, &error))?;
    }
    binary::check_mutant(args.mutant.as_deref())?;
    guard::run(&args.is_violated, Some(&args.stop), || {
        let code = cartwheel_scenarios::run(args)
            .map_err(|error| Failure::arguments(format!("{error:#}")))?;
        Ok(Exit::of_code(code))
    })
}
