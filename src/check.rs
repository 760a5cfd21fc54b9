//! `cartwheel check`: the verdict on a history file.

use std::{io::ErrorKind, path::PathBuf};

use cartwheel_checker::{Checker, Judgement};

use crate::{
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel check`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel check store/latest/history.jsonl
  cartwheel check history.edn --checker set-full --json

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments.")]
pub(crate) struct Args {
    /// History file, in JSON lines or EDN
    file: PathBuf,
    /// Checker: cart, writable, set, set-full or set-full-linearizable
    #[arg(long, default_value = "cart", value_parser = parse_checker)]
    checker: Checker,
    /// Print the checker's whole result as JSON
    #[arg(long)]
    json: bool,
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
    let judgement = args.checker.check_file(&args.file).map_err(Failure::crashed)?;
    if args.json {
        output::json(&judgement.results)?;
    } else {
        table(&judgement);
    }
    Ok(Exit::of_code(judgement.verdict.exit_code()))
}

/// Prints a line for each key. Of long lists only the beginning is shown.
fn table(judgement: &Judgement) {
    const WIDTH: usize = 100;
    output::line(format!("verdict: {}", judgement.verdict));
    for (key, value) in judgement.results.as_object().into_iter().flatten() {
        let value = value.to_string();
        if value.chars().count() <= WIDTH {
            output::line(format!("{key:>24}  {value}"));
        } else {
            let beginning: String = value.chars().take(WIDTH).collect();
            output::line(format!("{key:>24}  {beginning}… (--json shows all)"));
        }
    }
    if let Some(duplicates) = &judgement.duplicates {
        output::line(format!("{:>24}  {}", "shown twice", serde_json::json!(duplicates)));
    }
}
