//! `cartwheel check`: the verdict on a history file.

use std::{io::ErrorKind, path::PathBuf};

use cartwheel_checker::{Checker, Value};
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
    /// History file, in JSON lines, a JSON array or EDN
    file: PathBuf,
    /// Checker: cart, cas-register, writable, set, set-full or set-full-linearizable
    #[arg(long, default_value = "cart", value_parser = parse_checker)]
    checker: Checker,
    /// For cas-register, the value before the first write: a JSON scalar or an EDN keyword
    /// [default: null]
    #[arg(long, value_name = "VALUE", value_parser = parse_scalar, allow_negative_numbers = true)]
    initial: Option<Value>,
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

fn parse_scalar(text: &str) -> Result<Value, &'static str> {
    let value = match text.strip_prefix(':') {
        Some("") => None,
        Some(name) => Some(Value::Keyword(name.to_owned())),
        None => serde_json::from_str(text).ok().filter(Value::is_scalar),
    };
    value.ok_or(r#"expected a number, true, false, null, a :keyword, or a string such as '"a"'"#)
}

/// Has the checker judge the file, and prints the result.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let checker = match (&args.checker, args.initial.clone()) {
        (checker, None) => checker.clone(),
        (Checker::CasRegister { .. }, Some(initial)) => Checker::CasRegister { initial },
        (_, Some(_)) => return Err(Failure::arguments("--initial needs --checker cas-register")),
    };
    let metadata = args.file.metadata().map_err(|error| Failure::unreadable(&args.file, &error))?;
    if metadata.is_dir() {
        return Err(Failure::unreadable(&args.file, &ErrorKind::IsADirectory.into()));
    }
    let verdict = if args.json {
        let judgement = checker.check_file(&args.file).map_err(Failure::crashed)?;
        output::json(&judgement.results)?;
        judgement.verdict
    } else {
        let summary = Summary::of_file(&checker, &args.file).map_err(Failure::crashed)?;
        summary.print(args.verbose);
        summary.verdict()
    };
    Ok(Exit::of_code(verdict.exit_code()))
}
