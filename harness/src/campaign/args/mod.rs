//! The flags of `cartwheel campaign`, their validation, and the plan that they produce.

use std::{path::PathBuf, time::Duration};

use cartwheel_campaign::{
    driver::{CampaignPlan, majority},
    simulate::SeedRange,
};
use clap::Args;
use uuid::Uuid;

use crate::{
    cluster::process::RESERVE_MIB,
    fault::{NEMESES, Need, Nemesis},
    schedule::{Schedule, ScheduleParams},
    workload::{Mix, Workload},
};

/// The replication factor of campaigns.
pub(super) const N: u8 = 3;
/// The default write quorum.
const MAJORITY: u8 = majority(N);
/// The minimum number of acknowledged additions in a valid campaign.
const MIN_ADDITIONS: u64 = 100;

/// Arguments of `cartwheel campaign`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel campaign
  cartwheel campaign --time-limit 10 --nemesis kill --seed 7
  cartwheel campaign --nodes 6 --time-limit 120 --nemesis kill,pause,partition,membership,wipe
  cartwheel campaign --nodes 5 --nemesis pause,membership,rolling-restart
  cartwheel campaign --nodes 6 --zones 3 --nemesis kill,zone,zone-destroy
  cartwheel campaign --nodes 5 --nemesis kill,partition,disk-full      (as root)
  cartwheel campaign --workload lww-cart --nemesis none      (the control that must fail)
  cartwheel campaign --client dynamodb
  cartwheel campaign --seeds 1..20 --time-limit 30
  cartwheel campaign --schedule store/latest/schedule.json
  cartwheel campaign --w 1 --carts 2 --node-option handoff-every-ms=20

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments, 255 crashed.")]
pub struct CampaignArgs {
    /// The ground on which it takes place: processes, or simulator, where time is virtual
    #[arg(long, value_enum, default_value_t = Backend::Processes, value_name = "GROUND")]
    pub on: Backend,
    /// The clients' API: rust, or dynamodb, where the first answer to each addition is lost
    #[arg(long, value_enum, default_value_t = Api::Rust, value_name = "API")]
    pub client: Api,
    /// The number of nodes at the beginning
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub nodes: u16,
    /// The number of zones; with more than one, carts lie in a bucket whose copies are spread over
    /// zones
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub zones: u16,
    /// The seed of schedule and workload; drawn and printed if not given
    #[arg(long)]
    pub seed: Option<u64>,
    /// Run a campaign for each of these seeds, the last one excluded, and sum up
    #[arg(long, value_name = "FROM..TO", conflicts_with = "seed")]
    pub seeds: Option<SeedRange>,
    /// How long clients work, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS",
        value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub time_limit: u64,
    /// What clients do: cart, paper-cart or lww-cart (the control that must fail)
    #[arg(long, default_value = "cart")]
    pub workload: Workload,
    /// The nemeses that draw faults.
    #[arg(long, default_value_t = Nemeses(Nemesis::DEFAULT.to_vec()), value_name = "FAULTS",
        value_parser = parse_nemeses, help = nemeses_help())]
    pub nemesis: Nemeses,
    /// The mean time from one fault to the next, in milliseconds
    #[arg(long, default_value_t = 3_000, value_name = "MS",
        value_parser = clap::value_parser!(u64).range(100..=3_600_000))]
    pub fault_every_ms: u64,
    /// Apply the faults of this file, as an earlier campaign saved it, instead of drawing them
    #[arg(long, value_name = "FILE")]
    pub schedule: Option<PathBuf>,
    /// The number of clients
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub concurrency: u64,
    /// The number of operations that all clients together begin in a second
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub rate: u64,
    /// For slow or busy machines: between faults and at the end, wait while clients lag behind
    /// this many acknowledged additions, for at most --quiet-within in all
    #[arg(long, default_value_t = 0, value_name = "ADDITIONS")]
    pub wait_for_additions: u64,
    /// How long a client waits for one operation, in milliseconds
    #[arg(long, default_value_t = 2_000, value_name = "MS",
        value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub timeout_ms: u64,
    /// How many of the clients ask one node and no other, whatever happens to it
    #[arg(long, default_value_t = 1, value_name = "CLIENTS")]
    pub stubborn: u64,
    /// How many carts are in use at a time
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub carts: u64,
    /// How many additions a cart takes before another takes its place
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..=900))]
    pub cart_size: u64,
    /// The part of all operations that are additions, 0 to 1
    #[arg(long, default_value_t = 0.5, value_name = "FRACTION", value_parser = parse_fraction)]
    pub add_fraction: f64,
    /// The part of all operations that are strict, 0 to 1
    #[arg(long, default_value_t = 0.3, value_name = "FRACTION", value_parser = parse_fraction)]
    pub strict_fraction: f64,
    /// The quorum of sloppy reads [default: the bucket's]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub r: Option<u8>,
    /// The quorum of sloppy writes [default: the bucket's]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub w: Option<u8>,
    /// How long the cluster may take to become quiet at the end, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS",
        value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub quiet_within: u64,
    /// The folder for results
    #[arg(long, default_value = "store", value_name = "DIR")]
    pub store: PathBuf,
    /// Run nodes that break this rule of the protocol (needs a build with mutants)
    #[arg(long, value_name = "MUTANT")]
    pub mutant: Option<String>,
    /// How long a node waits for an owner before it asks a fallback, in milliseconds
    #[arg(long, value_name = "MS")]
    pub fallback_after_ms: Option<u32>,
    /// How often a node hands over hints, in milliseconds
    #[arg(long, value_name = "MS")]
    pub handoff_every_ms: Option<u32>,
    /// Whether fallbacks stand in for owners, on or off [default: on]
    #[arg(long, value_name = "ON_OR_OFF", value_parser = ["on", "off"])]
    pub fallbacks: Option<String>,
    /// Any other option of `serve`, as NAME=VALUE; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse)]
    pub node_option: Vec<(String, String)>,
    /// Keep the nodes' stores even if the verdict is valid
    #[arg(long)]
    pub keep_data: bool,
}

/// The kind of cluster that a campaign runs on.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Backend {
    /// Processes of this program on this machine.
    Processes,
    /// A simulated cluster in virtual time.
    Simulator,
}

/// The API that a campaign's clients use.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Api {
    /// The client library.
    Rust,
    /// DynamoDB's API at the nodes' HTTP ports, which has no strict writes.
    Dynamodb,
}

/// The nemeses that `--nemesis` names, in the order of the table.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Nemeses(pub Vec<&'static Nemesis>);

/// The option of nodes that lose their records at their end.
const IN_MEMORY: (&str, &str) = ("engine", "memory");

/// Arguments that do not fit together, though each of them alone is good.
#[derive(Debug, thiserror::Error)]
pub enum BadArguments {
    /// A flag's value does not fit the others, or the cluster.
    #[error("{field} is {value}; allowed is {allowed}")]
    Field {
        /// The flag.
        field: &'static str,
        /// Its value.
        value: String,
        /// What is allowed.
        allowed: String,
    },
}

impl CampaignArgs {
    /// The seed; drawn if none was given, and small enough to be typed.
    pub fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| Uuid::new_v4().as_u64_pair().0 >> 32)
    }

    /// The plan that follows from these arguments and the seed.
    ///
    /// # Errors
    /// A flag whose value does not fit the others, or a schedule that cannot be used.
    pub fn plan(&self, seed: u64) -> Result<CampaignPlan, BadArguments> {
        let time_limit = Duration::from_secs(self.time_limit);
        self.check_quorum()?;
        let workload = self.workload_of_client()?;
        self.check_nemesis()?;
        let schedule = self.schedule(seed)?;
        self.check_engine(&schedule)?;
        let nemeses = match self.schedule {
            Some(_) => schedule.nemeses(),
            None => self.nemesis.0.clone(),
        };
        Ok(CampaignPlan {
            seed,
            workload,
            concurrency: self.concurrency,
            rate: self.rate as f64,
            time_limit,
            mix: Mix {
                adds: self.add_fraction,
                strict: if self.client == Api::Rust { self.strict_fraction } else { 0.0 },
                ..Mix::default()
            },
            pinned_clients: self.stubborn,
            carts: self.carts as usize,
            cart_size: self.cart_size,
            operations: None,
            n: N,
            r: self.r,
            w: self.w,
            timeout: Duration::from_millis(self.timeout_ms),
            quiet_within: Duration::from_secs(self.quiet_within),
            nemeses,
            min_additions: MIN_ADDITIONS,
            awaited_additions: self.wait_for_additions,
            schedule,
        })
    }

    fn workload_of_client(&self) -> Result<Workload, BadArguments> {
        match (self.client, self.on, self.workload, self.r.or(self.w)) {
            (Api::Rust, ..) => Ok(self.workload),
            (Api::Dynamodb, Backend::Processes, Workload::Cart, None) => Ok(Workload::DynamodbCart),
            (Api::Dynamodb, ..) => Err(BadArguments::Field {
                field: "--client",
                value: "dynamodb".to_owned(),
                allowed: "rust, where --on, --workload, --r or --w is given".to_owned(),
            }),
        }
    }

    /// Checks that writes have a quorum while nothing is broken. Fewer than three nodes are fewer
    /// than three owners, and with several zones each copy lies in a zone of its own.
    fn check_quorum(&self) -> Result<(), BadArguments> {
        let w = self.w.unwrap_or(MAJORITY);
        let places = if self.zones > 1 { self.zones.min(self.nodes) } else { self.nodes };
        if u16::from(w) <= places {
            return Ok(());
        }
        let what = if self.zones > 1 { "zones" } else { "nodes" };
        Err(BadArguments::Field {
            field: "--w",
            value: w.to_string(),
            allowed: format!("1 to {places}: there are {places} {what}"),
        })
    }

    /// Checks that the cluster has what the nemeses need. Whether the machine has it is known
    /// later.
    fn check_nemesis(&self) -> Result<(), BadArguments> {
        let needs = |need| self.nemesis.0.iter().any(|nemesis| nemesis.needs(need));
        let without = |need| {
            let names = NEMESES.iter().filter(|nemesis| nemesis.needs(need)).map(|n| n.name);
            format!("one without {}", names.collect::<Vec<_>>().join(" and "))
        };
        let allowed = if self.nodes < 2 && needs(Need::Links) {
            "kill, pause or none: one node has no links to others".to_owned()
        } else if self.zones < 2 && needs(Need::Zones) {
            format!("{}, or --zones 2 or more", without(Need::Zones))
        } else if self.on == Backend::Simulator && needs(Need::Processes) {
            format!("{}, or --on processes", without(Need::Processes))
        } else if self.may_lose() == 0 && needs(Need::SecondCopy) {
            let why = "what is on one disk only is lost with it";
            format!("{}, or --w 2 or more: {why}", without(Need::SecondCopy))
        } else {
            return Ok(());
        };
        Err(BadArguments::Field { field: "--nemesis", value: self.nemesis.to_string(), allowed })
    }

    /// Checks that no node has to start again that lost its records when it ended.
    fn check_engine(&self, schedule: &Schedule) -> Result<(), BadArguments> {
        let mut options = self.node_options().into_iter();
        let in_memory = options.any(|(name, value)| (&*name, &*value) == IN_MEMORY);
        let mut faults = schedule.faults.iter().map(|planned| &planned.fault);
        if !in_memory || !faults.any(|fault| fault.nemesis().restarts_nodes) {
            return Ok(());
        }
        let keep = NEMESES.iter().filter(|nemesis| !nemesis.restarts_nodes).map(|n| n.name);
        let keep = keep.collect::<Vec<_>>().join(", ");
        let why = "a node that kept its records in memory cannot be started again";
        Err(BadArguments::Field {
            field: "--node-option",
            value: format!("{}={}", IN_MEMORY.0, IN_MEMORY.1),
            allowed: format!("one with a disk, or a nemesis of {keep}: {why}"),
        })
    }

    /// How many disks (or zones) may be lost between two quiet points: one less than the copies of
    /// a write, of which strict ones have a majority.
    fn may_lose(&self) -> usize {
        usize::from(self.w.unwrap_or(MAJORITY).min(MAJORITY)).saturating_sub(1)
    }

    /// The schedule of the given file, or else the one of the seed.
    fn schedule(&self, seed: u64) -> Result<Schedule, BadArguments> {
        let params = ScheduleParams {
            nodes: self.nodes.into(),
            zones: self.zones.into(),
            time_limit_ms: self.time_limit * 1_000,
            nemeses: self.nemesis.0.clone(),
            fault_every_ms: self.fault_every_ms,
            may_lose: self.may_lose(),
        };
        let Some(path) = &self.schedule else { return Ok(Schedule::generate(seed, &params)) };
        let bad = |why: String| BadArguments::Field {
            field: "--schedule",
            value: path.display().to_string(),
            allowed: format!("a schedule.json of such a cluster ({why})"),
        };
        let text = std::fs::read_to_string(path).map_err(|error| bad(error.to_string()))?;
        let schedule: Schedule =
            serde_json::from_str(&text).map_err(|error| bad(error.to_string()))?;
        schedule.check(&params).map_err(|error| bad(error.to_string()))?;
        Ok(schedule)
    }

    /// The rule that the nodes break on purpose, by whichever flag.
    pub fn mutant(&self) -> Option<String> {
        let mut options = self.node_options().into_iter();
        options.find(|(name, _)| name == "mutant").map(|(_, value)| value)
    }

    /// The options for each node.
    pub fn node_options(&self) -> Vec<(String, String)> {
        let named = [
            ("mutant", self.mutant.clone()),
            ("fallback-after-ms", self.fallback_after_ms.map(|ms| ms.to_string())),
            ("handoff-every-ms", self.handoff_every_ms.map(|ms| ms.to_string())),
            ("fallbacks", self.fallbacks.clone()),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        named.chain(self.node_option.iter().cloned()).collect()
    }

    /// The options for each node, with the reserve of free space that fits a disk of its own.
    pub fn options_on_disks(&self, own_disks: bool) -> Vec<(String, String)> {
        let mut options = self.node_options();
        let is_reserve =
            |(name, _): &(String, String)| name.replace('_', "-") == "free-space-reserve-mib";
        if own_disks && !options.iter().any(is_reserve) {
            options.push(("free-space-reserve-mib".to_owned(), RESERVE_MIB.to_string()));
        }
        options
    }

    /// The command that repeats the campaign.
    pub fn command(&self, seed: u64) -> String {
        let options = self.node_options();
        let has_mutant = options.iter().any(|(name, _)| name == "mutant");
        let features = if has_mutant { " --features mutants" } else { "" };
        let mut words = vec![format!("cargo run --release{features} -- campaign --seed {seed}")];
        let mut flag = |name: &str, value: String| words.push(format!("--{name} {value}"));
        if self.on == Backend::Simulator {
            flag("on", "simulator".to_owned());
        }
        flag("client", if self.client == Api::Rust { "rust" } else { "dynamodb" }.to_owned());
        flag("nodes", self.nodes.to_string());
        if self.zones > 1 {
            flag("zones", self.zones.to_string());
        }
        flag("time-limit", self.time_limit.to_string());
        flag("workload", self.workload.to_string());
        // With a schedule nothing is drawn, but the nemeses' needs are still checked.
        flag("nemesis", self.nemesis.to_string());
        match &self.schedule {
            Some(path) => flag("schedule", quoted(&path.display().to_string())),
            None => flag("fault-every-ms", self.fault_every_ms.to_string()),
        }
        flag("concurrency", self.concurrency.to_string());
        flag("rate", self.rate.to_string());
        if self.wait_for_additions > 0 {
            flag("wait-for-additions", self.wait_for_additions.to_string());
        }
        flag("timeout-ms", self.timeout_ms.to_string());
        flag("stubborn", self.stubborn.to_string());
        flag("carts", self.carts.to_string());
        flag("cart-size", self.cart_size.to_string());
        flag("add-fraction", self.add_fraction.to_string());
        flag("strict-fraction", self.strict_fraction.to_string());
        let quorums = [("r", self.r), ("w", self.w)];
        quorums.into_iter().for_each(|(name, value)| {
            value.into_iter().for_each(|value| flag(name, value.to_string()));
        });
        flag("quiet-within", self.quiet_within.to_string());
        options.iter().for_each(|(name, value)| match name.as_str() {
            "mutant" | "fallback-after-ms" | "handoff-every-ms" | "fallbacks" => {
                flag(name, value.clone())
            }
            _ => flag("node-option", quoted(&format!("{name}={value}"))),
        });
        words.join(" ")
    }
}

/// A text as one word of a shell.
fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:,".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn parse_nemeses(text: &str) -> Result<Nemeses, String> {
    if text == "none" {
        return Ok(Nemeses(Vec::new()));
    }
    let named = text.split(',').map(str::parse).collect::<Result<Vec<&Nemesis>, _>>()?;
    Ok(Nemeses(NEMESES.iter().copied().filter(|nemesis| named.contains(nemesis)).collect()))
}

/// The help of `--nemesis`, from the table of nemeses.
fn nemeses_help() -> String {
    let entry = |nemesis: &&Nemesis| match nemesis.about {
        "" => nemesis.name.to_owned(),
        about => format!("{} ({about})", nemesis.name),
    };
    let entries: Vec<_> = NEMESES.iter().map(entry).collect();
    format!("Which faults happen, between commas: {}; or none", entries.join(", "))
}

fn parse_fraction(text: &str) -> Result<f64, String> {
    let number: f64 = text.parse().map_err(|_| "allowed is a number from 0 to 1".to_owned())?;
    if (0.0..=1.0).contains(&number) {
        Ok(number)
    } else {
        Err("allowed is a number from 0 to 1".to_owned())
    }
}

impl std::fmt::Display for Nemeses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<_> = self.0.iter().map(|nemesis| nemesis.name).collect();
        f.write_str(if names.is_empty() { "none".to_owned() } else { names.join(",") }.as_str())
    }
}

#[cfg(test)]
mod tests;
