//! `cartwheel serve`: one node, until SIGTERM or ctrl-c. `cartwheel format`: a new store.

use std::{path::PathBuf, sync::Arc};

use cartwheel_client::{TARPC_LOG_FILTER, service::TokenReport};
use cartwheel_node::{
    Router, Site,
    config::{Allowed, Audience, Flags, NodeConfig, NodeOption, Unit},
    log,
};
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, error::ErrorKind};
use tokio::sync::watch;
use tracing_subscriber::{filter::Targets, fmt, layer::SubscriberExt, util::SubscriberInitExt};

use crate::{
    commands::admin::expire,
    exit::{Exit, Failure},
    output,
};

/// The options that `-h` shows.
const COMMON_OPTIONS: &[&str] =
    &["data", "name", "seed", "join", "zone", "listen", "advertise", "http", "tls"];

/// Arguments of `cartwheel serve`: a configuration file, and every option of a node as a flag.
///
/// `--help` shows the flags of options that every operator sets. The flags of the others work too;
/// `--list-options` lists these options.
pub(crate) struct Args {
    config: Option<PathBuf>,
    /// Options that were given, as flags or with `--option`.
    given: Vec<Given>,
    lists_options: bool,
}

/// An option and its value, as text.
struct Given {
    name: String,
    value: String,
}

impl clap::Args for Args {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("TOML file with options, such as memory = \"1GiB\"; flags override it");
        let option = Arg::new("option")
            .long("option")
            .value_name("NAME=VALUE")
            .action(ArgAction::Append)
            .help("Set any option from --list-options; may be repeated");
        let list = Arg::new("list-options")
            .long("list-options")
            .action(ArgAction::SetTrue)
            .help("List all options, including those for tuning and testing, and exit");
        let command = command.args([config, option, list]).after_long_help(
            "Examples:
  cartwheel serve --data n1 --name n1 --seed 127.0.0.1:7400,127.0.0.1:7401 --join
  cartwheel serve --config node.toml --memory 2GiB --option gossip_every=500ms
  cartwheel serve --config node.toml --http 127.0.0.1:7480 --tokens tokens.toml

A new cluster is bootstrapped once with `cartwheel init`. To listen on a non-loopback address, a
node needs a certificate: see `cartwheel help cert`. CARTWHEEL_LOG sets the log level, and
`--log-format json` writes the log as JSON lines.",
        );
        command.args(NodeOption::ALL.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Args {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let texts = |name: &str| matches.get_many::<String>(name).into_iter().flatten().cloned();
        let mut given = Vec::new();
        for option in NodeOption::ALL {
            let name = || option.name.to_owned();
            if is_switch(option) {
                let value = "true".to_owned();
                given.extend(matches.get_flag(option.name).then(|| Given { name: name(), value }));
            } else {
                given.extend(texts(option.name).map(|value| Given { name: name(), value }));
            }
        }
        for text in texts("option") {
            let (name, value) = text.split_once('=').ok_or_else(|| {
                let why = format!("invalid value '{text}' for --option: expected NAME=VALUE\n");
                clap::Error::raw(ErrorKind::ValueValidation, why)
            })?;
            given.push(Given { name: name.to_owned(), value: value.to_owned() });
        }
        let config = matches.get_one("config").cloned();
        Ok(Self { config, given, lists_options: matches.get_flag("list-options") })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The flag of an option.
fn flag(option: &NodeOption) -> Arg {
    let mut help = option.meaning.trim_end_matches('.').to_owned();
    let shows_default = !is_switch(option) && !option.default_depends_on_machine();
    if let Some(default) = option.default_value().filter(|_| shows_default) {
        help += &format!(" [default: {default}]");
    }
    let flag = Arg::new(option.name)
        .long(option.name.replace('_', "-"))
        .help(help)
        .help_heading(option.section)
        .hide_short_help(!COMMON_OPTIONS.contains(&option.name))
        .hide(option.audience != Audience::Operators);
    match option.allowed {
        _ if is_switch(option) => flag.action(ArgAction::SetTrue),
        Allowed::Addresses => {
            flag.value_name("HOST:PORT").action(ArgAction::Append).value_delimiter(',')
        }
        Allowed::Address | Allowed::SocketAddress => flag.value_name("HOST:PORT"),
        Allowed::Number(..) => flag.value_name("N").allow_negative_numbers(true),
        Allowed::Amount(unit, min, _) => flag.allow_hyphen_values(min < 0).value_name(match unit {
            Unit::Millis | Unit::Seconds | Unit::SecondsOrOff => "DURATION",
            Unit::Mib => "SIZE",
            Unit::MibPerSecond => "SIZE/s",
            Unit::Percent => "PERCENT",
        }),
        Allowed::Switch | Allowed::Text | Allowed::TextOfUpTo(_) | Allowed::OneOf(_) => flag
            .value_name(match option.name {
                "data" | "tls" => "DIR",
                "tokens" => "FILE",
                _ => "NAME",
            }),
    }
}

/// Whether the option's flag has no value: it turns on what is off by default.
fn is_switch(option: &NodeOption) -> bool {
    option.allowed == Allowed::Switch && option.default_value().as_deref() == Some("false")
}

/// Prints a line for each option: name, default, section and meaning, with the allowed values.
fn list_options() {
    let rows = NodeOption::ALL.iter().map(|option| {
        let default = option.default_value().unwrap_or_else(|| "-".to_owned());
        let meaning = format!("{} ({})", option.meaning, option.allowed);
        [option.name.to_owned(), default, option.section.to_owned(), meaning]
    });
    output::table(["name", "default", "section", "meaning"], rows);
}

/// Options that `dev`, `bench` and campaigns set for each node themselves.
const SET_FOR_EACH_NODE: [&str; 10] = [
    "data",
    "name",
    "zone",
    "seed",
    "join",
    "listen",
    "advertise",
    "http",
    "die_with_parent",
    "gate",
];

/// Checks options for the nodes of a cluster before any node is started: names with dashes or
/// underscores, and values.
pub(crate) fn check_node_options(options: &[(String, String)]) -> Result<(), Failure> {
    let mut all = Flags::default();
    for (name, value) in options {
        let refused =
            |why: String| Failure::arguments(format!("node option {name}={value}: {why}"));
        if SET_FOR_EACH_NODE.contains(&name.replace('-', "_").as_str()) {
            return Err(refused("it is set for each node automatically".to_owned()));
        }
        all.add(name, value).map_err(|error| refused(error.to_string()))?;
        NodeConfig::from_layers(None, all.clone()).map_err(|error| refused(error.to_string()))?;
    }
    Ok(())
}

/// The log levels of modules: those in `CARTWHEEL_LOG` (`info,cartwheel_node=debug`), or the usual
/// ones.
fn log_levels() -> Result<Targets, Failure> {
    let chosen = std::env::var("CARTWHEEL_LOG").ok().filter(|levels| !levels.is_empty());
    // `lsm_tree::tree` warns that a small cache cannot hold filter blocks, but ours are pinned.
    let engines = "sled=warn,fjall=warn,lsm_tree=warn,lsm_tree::tree=error";
    let levels = chosen.unwrap_or_else(|| format!("info,{TARPC_LOG_FILTER},{engines}"));
    levels.parse().map_err(|error| {
        Failure::arguments(format!(
            "invalid CARTWHEEL_LOG '{levels}': {error}; expected comma-separated levels (off, \
             error, warn, info, debug, trace), such as info,cartwheel_node=debug"
        ))
    })
}

/// Serves until the process is told to end.
pub(crate) fn run(args: Args) -> Result<Exit, Failure> {
    if args.lists_options {
        list_options();
        return Ok(Exit::Done);
    }

    let mut flags = Flags::default();
    for Given { name, value } in &args.given {
        flags.add(name, value).map_err(Failure::arguments)?;
    }
    let config =
        NodeConfig::from_layers(args.config.as_deref(), flags).map_err(Failure::arguments)?;

    let is_json = config.log_format == "json";
    start_logging(is_json)?;
    let _close_log = CloseLog;

    let failure = match cartwheel_node::run(config, Some(Arc::new(http_api)), expire::run_if_due) {
        Ok(reason) => {
            tracing::info!("{reason}");
            return Ok(Exit::Done);
        }
        Err(error) if error.is_configuration() => Failure::arguments(error),
        Err(error) => Failure::crashed(error),
    };

    // The caller would print the failure itself, and wait for standard error.
    if is_json {
        tracing::error!("{failure}");
    } else {
        output::error_to(log::writer(), &failure);
    }
    Ok(failure.exit)
}

/// Sends events and panics to standard error, without ever waiting for it.
fn start_logging(is_json: bool) -> Result<(), Failure> {
    let registry = tracing_subscriber::registry().with(log_levels()?);
    let lines = fmt::layer().with_writer(log::writer());
    if is_json {
        registry.with(lines.json().flatten_event(true)).init();
    } else {
        registry.with(lines.with_ansi(output::colours_stderr())).init();
    }
    // A panic is reported even if the log is turned off.
    if tracing::enabled!(target: "cartwheel_node", tracing::Level::ERROR) {
        std::panic::set_hook(Box::new(log::panic_hook));
    }
    Ok(())
}

/// Writes the rest of the log when it is dropped, even after a panic.
struct CloseLog;

impl Drop for CloseLog {
    fn drop(&mut self) {
        log::close();
    }
}

/// Starts the HTTP API and the console of a node.
fn http_api(site: Site) -> (Router, watch::Receiver<TokenReport>) {
    let Site {
        address: node,
        local,
        tls,
        is_local,
        needs_tokens,
        token_file,
        body_budget_bytes,
        pages,
    } = site;
    cartwheel_http::start(cartwheel_http::Site {
        node,
        local: Some(local),
        tls,
        is_local,
        needs_tokens,
        token_file,
        body_budget_bytes,
        pages,
    })
}

/// Arguments of `cartwheel format`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel format --data /var/lib/cartwheel --name n1")]
pub(crate) struct FormatArgs {
    /// Data directory; it must be empty, except for lost+found, or not exist
    #[arg(long)]
    data: PathBuf,
    /// Name of the node; its id is random
    #[arg(long)]
    name: String,
    /// Print the store's id as JSON
    #[arg(long)]
    json: bool,
}

/// Creates a store and prints its id.
pub(crate) fn format(args: &FormatArgs) -> Result<Exit, Failure> {
    let store = cartwheel_node::format_store(&args.data, &args.name).map_err(Failure::crashed)?;
    if args.json {
        let id = store.id.to_string();
        let name = store.name;
        output::json(&serde_json::json!({ "id": id, "name": name }))?;
    } else {
        output::line(format!("created the store of {}, with the id {}", store.name, store.id));
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(options: &[(&str, &str)]) -> Result<(), String> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let options: Vec<_> = options.iter().map(owned).collect();
        check_node_options(&options).map_err(|failure| {
            assert_eq!(failure.exit, Exit::BadArguments);
            failure.message
        })
    }

    #[test]
    fn options_that_a_node_would_refuse_are_named() {
        assert_eq!(check(&[("shards", "1"), ("handoff-every", "20ms"), ("drain", "0s")]), Ok(()));
        assert_eq!(check(&[("clock-offset", "-5ms"), ("engine", "memory")]), Ok(()));
        for (options, word) in [
            (&[("sharts", "1")][..], "did you mean 'shards'?"),
            (&[("shards", "0")], "node option shards=0: invalid value 0 for shards"),
            (&[("shards", "many")], "invalid value \"many\" for shards"),
            (&[("listen", "127.0.0.1:1")], "listen=127.0.0.1:1: it is set for each node"),
            (&[("die-with-parent", "true")], "it is set for each node automatically"),
            (&[("io-threads", "1"), ("io_threads", "2")], "io_threads is given twice"),
        ] {
            let said = check(options).expect_err(word);
            assert!(said.contains(word) && said.starts_with("node option "), "{said}");
        }
    }

    #[test]
    fn help_shows_what_an_operator_sets_and_every_option_is_a_flag() {
        let command = <Args as clap::Args>::augment_args(Command::new("serve"));
        let shown = command.get_arguments().filter(|flag| !flag.is_hide_set()).count();
        assert!((18..=25).contains(&shown), "{shown} flags");
        for option in NodeOption::ALL {
            let flag = option.name.replace('_', "-");
            let has_flag = |arg: &Arg| arg.get_long() == Some(&*flag);
            assert!(command.get_arguments().any(has_flag), "--{flag}");
        }
    }
}
