//! `cartwheel model`: the model's own command line, called as a library.

use std::io::{Write, stdout};

use cartwheel_model::cli::{self, Args};

use crate::exit::{Exit, Failure};

/// Runs a task of the model.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let mut out = stdout();
    let outcome = cli::run(args, &mut out).and_then(|outcome| out.flush().map(|()| outcome));
    outcome.map(|outcome| Exit::of_code(outcome.code())).map_err(Failure::crashed)
}
