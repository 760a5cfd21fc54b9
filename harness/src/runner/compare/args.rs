//! The arguments of `cartwheel compare`, and the campaign flags that each configuration stands for.

use std::{ffi::OsString, path::PathBuf};

use cartwheel_scenarios::SeedRange;
use clap::{Args, Command, FromArgMatches as _};

use super::{Comparison, Configuration};
use crate::runner::{
    args::{BadArguments, CampaignArgs, CampaignSpec},
    binaries::pin_harness,
};

/// The configurations that are compared with the default if the user names none.
const DEFAULT_ROWS: [&str; 9] = [
    "r=1,w=1",
    "r=3,w=1",
    "r=1,w=3",
    "n=5",
    "without=sloppy-quorums",
    "without=hinted-handoff",
    "without=read-repair",
    "without=anti-entropy",
    "without=vector-clocks",
];
/// The flags of `campaign` that a comparison sets itself, or cannot use.
const RESERVED_FLAGS: [&str; 7] =
    ["--seed", "--seeds", "--on", "--store", "--measure", "--shrink", "--skip-simulator"];

const HELP: &str = "\
A configuration is a comma-separated list of NAME=VALUE. NAME is a flag of `campaign`, such as n, \
r, w or without. The mechanisms are sloppy-quorums, hinted-handoff, read-repair, anti-entropy and \
vector-clocks, without which the last write wins. binary=FILE measures another build: its own \
simulator, or its nodes with --on processes.

Each run has 7 nodes and 40 operations per second for 60 s. It partitions and kills nodes, and \
erases the disk of one that has taken writes in isolation. A loss or an outage that a \
configuration does not promise to prevent is a measurement, not a violation.

Examples:
  cartwheel compare                                  # five quorums, and each mechanism off
  cartwheel compare w=1                              # what does W = 1 cost?
  cartwheel compare n=5,r=1 without=read-repair,anti-entropy
  cartwheel compare w=1 w=3 --on processes --seeds 1..2
  cartwheel compare zones=3,zone-latency=70ms        # what do distant zones cost?
  cartwheel compare binary=old/cartwheel             # what does my change cost?
  cartwheel compare r=1,w=1 -- --zones 3 --zone-latency 70ms

Exit codes: 0 every configuration kept its guarantees, 1 one did not, 2 a run was inconclusive, \
254 bad arguments, 255 crashed.";

/// Arguments of `cartwheel compare`.
#[derive(Args, Clone, Debug)]
#[command(after_help = HELP)]
pub struct CompareArgs {
    /// Configurations to compare with the default, (N,R,W) = (3,2,2) [default: (3,1,1), (3,3,1),
    /// (3,1,3), (5,3,3), and the default without each mechanism]
    #[arg(value_name = "CONFIG", value_parser = parse_overrides)]
    configs: Vec<Overrides>,
    /// Where to run: simulator, or processes, which takes over a minute per configuration and seed
    #[arg(long, value_parser = ["simulator", "processes"], default_value = "simulator",
        value_name = "BACKEND", hide_possible_values = true)]
    on: String,
    /// Run each configuration with these seeds (TO is excluded)
    #[arg(long, default_value = "1..4", value_name = "FROM..TO")]
    seeds: SeedRange,
    /// Directory for the report and the campaigns
    #[arg(long, default_value = "store", value_name = "DIR")]
    store: PathBuf,
    /// Flags of `campaign` for all configurations
    #[arg(last = true, value_name = "FLAGS")]
    flags: Vec<String>,
}

/// The names and values of the flags in which a configuration differs from the default.
#[derive(Clone, Debug, Default)]
struct Overrides(Vec<(String, String)>);

impl CompareArgs {
    /// Resolves the campaign of each configuration. `binary` is the first word of the command line.
    ///
    /// # Errors
    /// Fails if `campaign` would refuse the flags of a configuration.
    pub fn resolve(self, binary: &OsString) -> Result<Comparison, BadArguments> {
        let mut given = self.configs.clone();
        if given.is_empty() {
            given.extend(DEFAULT_ROWS.map(|text| parse_overrides(text).expect("valid overrides")));
        }
        given.insert(0, Overrides::default());

        let mut configs: Vec<Configuration> = Vec::new();
        for overrides in &given {
            let config = self.row(overrides, binary).map_err(|BadArguments(why)| {
                let pairs = overrides.0.iter().map(|(name, value)| format!("{name}={value}"));
                match pairs.collect::<Vec<_>>().join(",").as_str() {
                    "" => BadArguments(why),
                    text => BadArguments(format!("in the configuration {text}: {why}")),
                }
            })?;
            if configs.iter().all(|other| other.name != config.name) {
                configs.push(config);
            }
        }
        Ok(Comparison { configs, seeds: self.seeds.0, store: self.store })
    }

    fn row(&self, overrides: &Overrides, binary: &OsString) -> Result<Configuration, BadArguments> {
        // Simulated nodes are part of their harness, so the other binary runs the whole campaign.
        let mut pairs = overrides.0.clone();
        let mut simulator = None;
        if self.on == "simulator"
            && let Some(at) = pairs.iter().position(|(name, _)| name == "binary")
        {
            let pinned = pin_harness(pairs.remove(at).1.as_ref());
            simulator = Some(pinned.map_err(|why| BadArguments(format!("{why:#}")))?);
        }

        let mut flags = self.flags.clone();
        flags.extend(pairs.iter().map(|(name, value)| format!("--{name}={value}")));
        let mut names = flags.iter().filter_map(|flag| flag.split('=').next());
        if let Some(reserved) = names.find(|name| RESERVED_FLAGS.contains(name)) {
            return Err(BadArguments(format!(
                "{reserved} cannot be passed to campaigns; compare has --seeds, --on and --store"
            )));
        }
        flags.splice(0..0, ["--measure".to_owned(), format!("--on={}", self.on)]);

        let spec = resolve_campaign(binary, &flags)?;
        let plan = spec.plan(self.seeds.0.start)?;
        if plan.mix.strict > 0.0 && spec.may_lose_all_copies(&plan) {
            return Err(BadArguments(
                "its losses would hide those of strict clients, which it must not have; omit \
                 --strict-fraction"
                    .to_owned(),
            ));
        }
        if spec.platform.is_simulated() {
            let refused = |why| BadArguments(format!("{why:#}"));
            crate::runner::simulated::settings(&spec, &plan).map_err(refused)?;
        }
        Ok(Configuration { name: overrides.name(&spec), flags, spec, simulator })
    }
}

impl Overrides {
    /// Returns the name of a row: `(3,1,1)`, `no read-repair` or `(3,2,1) zones=3`.
    fn name(&self, spec: &CampaignSpec) -> String {
        let is_quorum = |name: &str| matches!(name, "n" | "r" | "w");
        let mut words = Vec::new();
        if self.0.is_empty() || self.0.iter().any(|(name, _)| is_quorum(name)) {
            let [n, r, w] = spec.quorums_of_clients();
            words.push(format!("({n},{r},{w})"));
        }
        for (name, value) in self.0.iter().filter(|(name, _)| !is_quorum(name)) {
            let is_switch = name == "without";
            words.push(if is_switch { format!("no {value}") } else { format!("{name}={value}") });
        }
        words.join(" ")
    }
}

fn resolve_campaign(binary: &OsString, flags: &[String]) -> Result<CampaignSpec, BadArguments> {
    let words = ["campaign"].into_iter().chain(flags.iter().map(String::as_str));
    let definition = CampaignArgs::augment_args(Command::new("campaign")).disable_help_flag(true);
    let matches = definition.try_get_matches_from(words.clone());
    let args = matches.and_then(|matches| CampaignArgs::from_arg_matches(&matches));
    let args = args.map_err(|error| {
        // The rest is the usage of another command.
        let text = error.to_string();
        let first = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
        BadArguments(format!("{first} (see `cartwheel help campaign`)"))
    })?;
    // A measurement has the same rate in every build.
    args.resolve([binary.clone()].into_iter().chain(words.map(OsString::from)), false)
}

/// Parses `n=5,without=read-repair,anti-entropy`. A part without `=` continues the previous value.
fn parse_overrides(text: &str) -> Result<Overrides, String> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    for part in text.split(',') {
        match (part.split_once('='), pairs.last_mut()) {
            (Some((name, value)), _) if !name.is_empty() => {
                pairs.push((name.to_lowercase(), value.to_owned()));
            }
            (None, Some((_, value))) => *value += &format!(",{part}"),
            (Some(_) | None, _) => {
                return Err("expected NAME=VALUE pairs, such as r=1,w=1".into());
            }
        }
    }
    Ok(Overrides(pairs))
}
