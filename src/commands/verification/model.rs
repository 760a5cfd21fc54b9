//! `cartwheel model`: the model's own command line, called as a library.

use std::io::stdout;

use cartwheel_model::cli::{self, Args, ModelCommand};
use cartwheel_text::PrintableWriter;

use super::guard;
use crate::exit::{Exit, Failure};

/// Runs a task of the model.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let args = args.clone().with_memory(cartwheel_node::memory_bytes());
    let work = || match cli::run(&args, &mut PrintableWriter::new(stdout())) {
        Ok(outcome) => Ok(Exit::of_code(outcome.code())),
        Err(error) => Err(Failure::new(Exit::of_code(error.code()), error)),
    };
    match &args.command {
        ModelCommand::Check(check) => guard::run(&check.is_violated, None, work),
        ModelCommand::Atomic(atomic) => guard::run(&atomic.is_violated, None, work),
        ModelCommand::List(_)
        | ModelCommand::Show(_)
        | ModelCommand::Replay(_)
        | ModelCommand::Explore(_) => work(),
    }
}
