//! `cartwheel check`: the verdict on a history file.

use std::{io::ErrorKind, path::PathBuf};

use cartwheel_checker::Checker;
use cartwheel_harness::report::Summary;

use crate::{
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel check`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel check store/latest/history.jsonl
  cartwheel check history.jsonl --checker cas-register --verbose
  cartwheel check history.edn --checker set-full --json

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments.")]
pub(crate) struct Args {
    /// History file, in JSON lines or EDN
    file: PathBuf,
    /// Checker: cart, items, cas-register, writable, set, set-full or set-full-linearizable
    #[arg(long, default_value = "cart", value_parser = parse_checker)]
    checker: Checker,
    /// Print the checker's whole result as JSON
    #[arg(long)]
    json: bool,
    /// Print all statistics and explain more anomalies
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,
}

fn parse_checker(name: &str) -> Result<Checker, String> {
    name.parse().map_err(|_| cartwheel_args::unknown_name("checker", name, &Checker::NAMES))
}

/// Has the checker judge the file, and prints the result.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let metadata = args.file.metadata().map_err(|error| Failure::unreadable(&args.file, &error))?;
    if metadata.is_dir() {
        return Err(Failure::unreadable(&args.file, &ErrorKind::IsADirectory.into()));
    }
    let verdict = if args.json {
        let judgement = args.checker.check_file(&args.file).map_err(Failure::crashed)?;
        output::json(&judgement.results)?;
        judgement.verdict
    } else {
        let summary = Summary::of_file(args.checker, &args.file).map_err(Failure::crashed)?;
        summary.print(args.verbose);
        summary.verdict()
    };
    Ok(Exit::of_code(verdict.exit_code()))
}
