//! Tests of the model: its command line, its presets and replays, and the mutants that it must
//! catch.

mod atomic;
mod cli;
mod crossings;
mod docs;
mod drawn;
mod examples;
mod input;
#[cfg(feature = "mutants")]
mod mutants;
mod overrides;
mod presets;
mod reductions;
mod rules;
mod ticks;
mod validation;

use cartwheel_model::cli::{Args, Error, Outcome, run};
use clap::Parser;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: Args,
}

fn try_model(words: &[&str]) -> Result<(Outcome, String), Error> {
    let line = Line::try_parse_from([&["model"], words].concat()).expect("valid arguments");
    let mut out = Vec::new();
    let outcome = run(&line.args, &mut out)?;
    Ok((outcome, String::from_utf8(out).expect("the command writes text")))
}

/// Runs a command of the model as from the command line, and returns its output.
fn run_model(words: &[&str]) -> (Outcome, String) {
    try_model(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

/// Runs a command that must be refused with one line and exit code 254, and returns that line.
fn refusal(words: &[&str]) -> String {
    let error = try_model(words).expect_err("the command is refused");
    let message = error.to_string();
    assert_eq!((error.code(), message.lines().count()), (254, 1), "{words:?}: {message}");
    message
}
