//! The standalone binary of the model. It does not depend on the node, so it builds quickly after a
//! change of the protocol.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use cartwheel_model::cli::{Args, Outcome, run};
use clap::Parser;

/// Explores every state that small clusters of Cartwheel's core can reach.
#[derive(Parser)]
#[command(name = "cartwheel-model", version)]
struct Line {
    #[command(flatten)]
    args: Args,
}

fn main() -> ExitCode {
    let mut out = io::stdout();
    let outcome = match Line::try_parse() {
        Ok(line) => run(&line.args, &mut out),
        Err(error) => {
            let code = if error.use_stderr() { Outcome::BadArguments } else { Outcome::Holds };
            error.print().map(|()| code)
        }
    };
    match outcome.and_then(|outcome| out.flush().map(|()| outcome)) {
        Ok(outcome) => ExitCode::from(outcome.code()),
        Err(_) => ExitCode::from(255),
    }
}
