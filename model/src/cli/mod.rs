//! The model's command line: `list`, `check`, `replay` and `explore`. `cartwheel model` and this
//! crate's binary call the same [`run`].

mod check;
mod drawn;
mod pool;
mod variants;

use std::{
    fs,
    io::{self, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
};

use cartwheel_protocol::rules::Mutant;
use clap::{Args as ClapArgs, Subcommand};

pub use crate::report::Outcome;
use crate::{
    counterexample::replay::{Replay, Scenario},
    explore::browser,
    presets::{ErrorMessage, Preset},
    report::rules,
};

/// The arguments of the model's command line.
#[derive(ClapArgs, Clone, Debug)]
pub struct Args {
    /// The command.
    #[command(subcommand)]
    pub command: ModelCommand,
}

/// The commands of the model.
#[derive(Clone, Debug, Subcommand)]
pub enum ModelCommand {
    /// List the presets and the mutants.
    List,
    /// Explore presets to the end and check the properties in every state.
    Check(Check),
    /// Replay a saved trace step by step, one line for each effect.
    Replay(ReplayArgs),
    /// Explore a preset in the browser (loopback only).
    Explore(Explore),
}

/// The arguments of `replay`.
#[derive(ClapArgs, Clone, Debug)]
pub struct ReplayArgs {
    /// A file that `check --save` wrote.
    pub file: PathBuf,
}

/// The arguments of `check`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "Examples:
  check --fast                          the suite of a minute, after each change
  check                                 all presets, the smallest first
  check late-owner --set crash=2        one preset with more crashes
  check read-write-three --threads 4    one large preset on four threads
  check my.preset --save found          a preset of your own; its traces are saved
  check --drawn 10000                   presets that nobody thought of, for a minute
  check --mutant ack-before-sync        the counterexample of a mutant")]
pub struct Check {
    /// Names of presets or paths of preset files; all presets by default, or with `--mutant` the
    /// one that catches it.
    pub presets: Vec<String>,
    /// Run with this mutant in place of its rule, and expect a violation.
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
    /// Run every mutant in turn, and print the table of rules with the figures.
    #[arg(long, conflicts_with_all = ["presets", "mutant", "settings", "save", "fast"])]
    pub mutants: bool,
    /// Explore only as many small presets as take about a minute.
    #[arg(long, conflicts_with = "presets")]
    pub fast: bool,
    /// Follow random paths through this many drawn presets, and shrink the first that fails.
    #[arg(long, value_name = "COUNT")]
    #[arg(conflicts_with_all = ["presets", "mutants", "fast", "settings"])]
    pub drawn: Option<u64>,
    /// The seed of the drawn presets, or of random paths; a new one by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Follow random paths for this many steps, in place of all paths: for presets that are too
    /// large to be explored to the end.
    #[arg(long, value_name = "STEPS", conflicts_with_all = ["drawn", "mutants"])]
    pub steps: Option<u64>,
    /// Set a line of the presets, whatever they say, such as `crash=2` or `w=3`.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub settings: Vec<String>,
    /// Save the counterexample of each violation in this folder, as replay, JSON and SVG.
    #[arg(long, value_name = "FOLDER")]
    pub save: Option<PathBuf>,
    /// Show how often each event was seen.
    #[arg(long, short)]
    pub verbose: bool,
    /// Number of presets that are explored at a time.
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
    /// Number of checker threads for each preset, to speed up a single large one.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    pub threads: usize,
    /// Limit of unique states of each preset.
    #[arg(long, default_value_t = 100_000_000, value_name = "COUNT")]
    pub max_states: u64,
    /// Limit of the process's memory.
    #[arg(long, default_value_t = 8_192, value_name = "MIB")]
    pub max_memory_mib: u64,
    /// Time limit of each preset.
    #[arg(long, default_value_t = 1_800, value_name = "SECONDS")]
    pub max_time_s: u64,
}

/// The arguments of `explore`.
#[derive(ClapArgs, Clone, Debug)]
pub struct Explore {
    /// The name of a preset, the path of a preset file, or a replay that `check --save` wrote.
    pub preset: String,
    /// The port on 127.0.0.1.
    #[arg(long, default_value_t = 3000)]
    pub port: u16,
    /// Set a line of the preset, such as `crash=2`.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub settings: Vec<String>,
    /// Run with this mutant in place of its rule.
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
}

/// Runs a command and writes its output to `out`.
///
/// Errors: those of `out`.
pub fn run(args: &Args, out: &mut dyn Write) -> io::Result<Outcome> {
    match &args.command {
        ModelCommand::List => list(out),
        ModelCommand::Check(args) if args.mutants => check::check_mutants(args, out),
        ModelCommand::Check(args) => match drawn::Batch::of(args) {
            Some(batch) => drawn::check_drawn(args, batch, out),
            None => check::check_presets(args, out),
        },
        ModelCommand::Replay(args) => replay(args, out),
        ModelCommand::Explore(args) => serve(args, out),
    }
}

fn list(out: &mut dyn Write) -> io::Result<Outcome> {
    writeln!(out, "Presets:")?;
    for preset in Preset::all() {
        writeln!(out, "  {:24} {}", preset.name, preset.why)?;
    }
    writeln!(out, "\nMutants, each with the preset and the property that catch it:")?;
    rules::write(None, out)?;
    Ok(Outcome::Holds)
}

fn mutant_named(name: &str) -> Result<Mutant, ErrorMessage> {
    let names = || Mutant::ALL.iter().map(|mutant| mutant.name()).collect::<Vec<_>>().join(", ");
    Mutant::named(name).ok_or_else(|| format!("there is no mutant `{name}`; there are {}", names()))
}

fn replay(args: &ReplayArgs, out: &mut dyn Write) -> io::Result<Outcome> {
    let text = match fs::read_to_string(&args.file) {
        Ok(text) => text,
        Err(error) => return refuse(&format!("{}: {error}", args.file.display()), out),
    };
    let replay = match Replay::read(&text) {
        Ok(replay) => replay,
        Err(error) => return refuse(&format!("{}: {error}", args.file.display()), out),
    };
    if let Err(no_mutants) = replay.scenario.rules() {
        return refuse(&no_mutants.to_string(), out);
    }
    let mut lines = Vec::new();
    let ended = replay.run(&mut |line| lines.push(line.to_owned()));
    for line in lines.iter().filter(|line| !line.is_empty()) {
        writeln!(out, "{line}")?;
    }
    match ended {
        Ok(world) => {
            writeln!(out, "{world}")?;
            let found = replay.expected.map_or("all properties hold", |property| property.name());
            writeln!(out, "as expected: {found}")?;
            Ok(if replay.expected.is_some() { Outcome::Violated } else { Outcome::Holds })
        }
        Err(error) => refuse(&error.to_string(), out),
    }
}

/// The scenario to serve, and the path in the Explorer that it begins with.
fn browsed(args: &Explore) -> Result<(Scenario, String), ErrorMessage> {
    let text = fs::read_to_string(&args.preset).unwrap_or_default();
    if !text.starts_with("cartwheel model replay") {
        let mutant = args.mutant.as_deref().map(mutant_named).transpose()?;
        let preset = Preset::find(&args.preset, &args.settings)?;
        return Ok((Scenario { preset, mutant }, "/".into()));
    }
    let replay = Replay::read(&text).map_err(|error| format!("{}: {error}", args.preset))?;
    let address = replay.address().map_err(|error| format!("{}: {error}", args.preset))?;
    Ok((replay.scenario, address))
}

/// Serves stateright's Explorer until the process ends.
fn serve(args: &Explore, out: &mut dyn Write) -> io::Result<Outcome> {
    let (scenario, path) = match browsed(args) {
        Ok(browsed) => browsed,
        Err(message) => return refuse(&message, out),
    };
    let rules = match scenario.rules() {
        Ok(rules) => rules,
        Err(no_mutants) => return refuse(&no_mutants.to_string(), out),
    };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    if let Err(error) = TcpListener::bind(address) {
        let port = args.port;
        return refuse(&format!("port {port}: {error}; name another with --port"), out);
    }
    writeln!(out, "http://127.0.0.1:{}{path} shows {scenario}; end with ctrl-c", args.port)?;
    out.flush()?;
    browser::serve(&scenario.preset.plan, rules, address);
    Ok(Outcome::Holds)
}

fn refuse(message: &str, out: &mut dyn Write) -> io::Result<Outcome> {
    writeln!(out, "{message}")?;
    Ok(Outcome::BadArguments)
}
