//! `cartwheel model`: the model's own command line, called as a library.

use std::io::stdout;

use cartwheel_model::cli::{self, Args};

use crate::exit::{Exit, Failure};

/// Runs a task of the model.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    match cli::run(args, &mut stdout()) {
        Ok(outcome) => Ok(Exit::of_code(outcome.code())),
        Err(error) => Err(Failure::new(Exit::of_code(error.code()), error)),
    }
}
