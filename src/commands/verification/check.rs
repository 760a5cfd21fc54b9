//! `cartwheel check`: the verdict on a history file.

use std::{
    fs::{self, File},
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use cartwheel_campaign::{executor::Required, history::read_events};
use cartwheel_checker::{ReadError, Value, write_edn};
use cartwheel_report::{Checker, check_file};

use super::guard;
use crate::{
    exit::{Exit, Failure},
    output,
};

/// The harness's directories that have no history, each with an entry that identifies it. The first
/// match counts.
const WITHOUT_HISTORY: [(&str, &str); 3] = [
    ("runs", "for a comparison, check one of its runs, in runs/ROW-SEED/latest"),
    ("schedule.json", "the campaign did not start, or a series deleted the file (see --keep-data)"),
    ("summary.md", "for a series, check a run in its summary.md; valid ones need --keep-data"),
];

/// Arguments of `cartwheel check`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel check store/latest
  cartwheel check store/latest --require availability
  cartwheel check history.jsonl --checker cas-register --verbose
  cartwheel check store/latest --write-edn history.edn
  cartwheel check history.edn --checker set-full --json
  cartwheel check history.edn --checker cas-register --report report.html

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments.")]
pub(crate) struct Args {
    /// History file, in JSON lines, a JSON array or EDN, or the directory of a campaign or of a
    /// Jepsen run
    file: PathBuf,
    /// Checker: cart, cas-register, writable, set, set-full or set-full-linearizable [default:
    /// that of the campaign's workload, or cart]
    #[arg(long, value_parser = parse_checker)]
    checker: Option<Checker>,
    /// Make the verdict unknown unless these were judged: availability, copies, or a monitor such
    /// as 'strict reads are monotonic'
    #[arg(long, value_name = "PROPERTY", value_delimiter = ',')]
    require: Vec<Required>,
    /// For cas-register, the value before the first write: a JSON scalar or an EDN keyword
    /// [default: null]
    #[arg(long, value_name = "VALUE", value_parser = parse_scalar, allow_negative_numbers = true)]
    initial: Option<Value>,
    /// Also convert the history to a new EDN file, for Jepsen's tools
    #[arg(long, value_name = "FILE")]
    write_edn: Option<PathBuf>,
    /// Also write an HTML report with a timeline to a new file
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Print the checker's whole result as JSON
    #[arg(long)]
    json: bool,
    /// Print all statistics and explain more anomalies
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,
}

fn parse_checker(name: &str) -> Result<Checker, String> {
    let checker = Checker::ALL.into_iter().find(|(known, _)| *known == name);
    let names = Checker::ALL.map(|(name, _)| name);
    Ok(checker.ok_or_else(|| cartwheel_args::unknown_name("checker", name, &names))?.1)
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
        (Some(Checker::CasRegister { .. }), Some(initial)) => {
            Some(Checker::CasRegister { initial })
        }
        (_, Some(_)) => return Err(Failure::arguments("--initial needs --checker cas-register")),
    };
    if let Some(property) = args.require.iter().find(|it| **it != Required::Availability)
        && !matches!(checker, None | Some(Checker::Cart))
    {
        let name = <&str>::from(*property);
        return Err(Failure::arguments(format!("--require {name} needs --checker cart")));
    }
    if !args.require.is_empty() && matches!(checker, Some(Checker::Set | Checker::SetFull(_))) {
        return Err(Failure::arguments("--require needs --checker cart or writable"));
    }

    let history = history_at(&args.file)?;
    let create = |path: &PathBuf| {
        let refuse =
            |error| Failure::arguments(format!("cannot create {}: {error}", path.display()));
        File::create_new(path).map_err(refuse)
    };
    let edn = args.write_edn.as_ref().map(create).transpose()?;
    let report = args.report.as_ref().map(create).transpose().inspect_err(|_| {
        // The empty file would make the corrected command fail too.
        if let Some(path) = &args.write_edn {
            let _ = fs::remove_file(path);
        }
    })?;

    let is_violated = Arc::new(AtomicBool::new(false));
    guard::run(&is_violated, None, || {
        let on_violation = |what: &str| {
            is_violated.store(true, Ordering::SeqCst);
            output::note(format!("violation found: {}", cartwheel_text::one_line(what)));
        };
        let checked = check_file(&history, checker, &args.require, on_violation);
        let checked = checked.map_err(Failure::crashed)?;
        let exit = Exit::of_code(checked.summary.verdict().exit_code());
        is_violated.store(exit == Exit::Failed, Ordering::SeqCst);
        if args.json {
            output::json(&checked.results)?;
        } else {
            checked.summary.print(args.verbose);
        }
        if let Some(mut file) = report {
            let written = checked.page().and_then(|page| Ok(file.write_all(page.as_bytes())?));
            written.map_err(|why| {
                Failure::new(Exit::Unknown, format!("the report is incomplete: {why:#}"))
            })?;
        }
        let incomplete = |why| Failure::new(Exit::Unknown, format!("the EDN is incomplete: {why}"));
        edn.map_or(Ok(()), |file| convert(&history, file)).map_err(incomplete)?;
        Ok(exit)
    })
}

/// Returns the history file that `path` names: itself, or that of a run's directory.
fn history_at(path: &Path) -> Result<PathBuf, Failure> {
    let [own, jepsens] = ["history.jsonl", "history.edn"].map(|name| path.join(name));
    let inside = if !own.exists() && jepsens.exists() { jepsens } else { own };
    let file = if path.is_dir() { inside } else { path.to_owned() };
    if !file.exists()
        && let Some((_, advice)) = WITHOUT_HISTORY.iter().find(|(name, _)| path.join(name).exists())
    {
        let dir = path.display();
        return Err(Failure::arguments(format!("{dir} has no history.jsonl: {advice}")));
    }
    let metadata = file.metadata().map_err(|error| Failure::unreadable(&file, &error))?;
    if !metadata.is_file() {
        return Err(Failure::arguments(format!(
            "{} is not a regular file; save the history first, because it is read several times",
            file.display()
        )));
    }
    if file.ends_with("history.txt")
        && let Ok(mut events) = read_events(&file)
        && let Some(Err(error)) = events.next()
    {
        let advice = "for a Jepsen run, check its history.edn";
        return Err(Failure::arguments(format!("{}: {error}; {advice}", file.display())));
    }
    Ok(file)
}

/// Writes a history of any format to `file` as EDN, one event at a time.
fn convert(history: &Path, file: File) -> Result<(), ReadError> {
    let mut edn = BufWriter::new(file);
    for event in read_events(history)? {
        write_edn([&event?], &mut edn)?;
    }
    Ok(edn.flush()?)
}
