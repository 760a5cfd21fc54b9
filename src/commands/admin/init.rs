//! `cartwheel init`: bootstraps a new cluster, and waits until it can serve requests.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use cartwheel_args::duration_in;
use cartwheel_client::{
    BootstrapError, BootstrapOptions, Bootstrapped, ConnectOptions, ConnectionError, Directory,
    NewCluster, bootstrap_cluster,
    handshake::{HandshakeError, Refused},
    members::name_order,
};
use cartwheel_protocol::{
    bucket::{Bucket, Spread},
    key::Partitions,
    ring::Layout,
};
use clap::value_parser;
use serde_json::json;

use crate::{
    connect::{Certificate, DEFAULT_NODE, NODE_VARIABLE, block_on, parse_address},
    exit::{Exit, Failure},
    output,
};

/// Retries are silent for this long, because nodes are often started just before `init`.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// How long `init` without `--expect` waits for three nodes.
const PATIENCE: Duration = Duration::from_secs(3);

/// Arguments of `cartwheel init`.
#[derive(clap::Args)]
#[command(after_help = "Example:
  cartwheel serve --data n1 --name n1 --listen 127.0.0.1:7400 --seed 127.0.0.1:7400 --join &
  cartwheel serve --data n2 --name n2 --listen 127.0.0.1:7401 --seed 127.0.0.1:7400 --join &
  cartwheel serve --data n3 --name n3 --listen 127.0.0.1:7402 --seed 127.0.0.1:7400 --join &
  cartwheel init 127.0.0.1:7400 --expect 3

A node with an empty store waits for a cluster. Run init against one such node. The first layout
lists that node, and every node with --join that is one of its seeds or has contacted one. Nodes
that start later join the running cluster. The command returns when all members are connected, and
can be repeated after a failure. Nodes never bootstrap on their own, so one that loses its disk
rejoins its old cluster.

Exit codes: 0 done, 1 refused or nodes are still missing, 2 the cluster may exist but is not ready,
254 bad arguments, 255 the node is unreachable.")]
pub(crate) struct Args {
    /// The node that creates the cluster [default: 127.0.0.1:7400]
    #[arg(value_name = "HOST:PORT", conflicts_with = "node")]
    address: Option<String>,
    /// Wait until at least this many nodes can become members [default: 3, or after 3 s any number]
    #[arg(long, value_name = "N",
        value_parser = value_parser!(u16).range(1..=Layout::MAX_MEMBERS as i64))]
    expect: Option<u16>,
    /// Number of partitions, a power of two; it can never change [default: 1024]
    #[arg(long, value_name = "N")]
    partitions: Option<Partitions>,
    /// What W counts in the built-in buckets [default: zone with 3 or more zones, else node]
    #[arg(long, value_parser = ["node", "zone"])]
    spread: Option<String>,
    /// Bootstrap without the seeds and other known nodes that are unreachable
    #[arg(long)]
    despite_silence: bool,
    /// Succeed if the node has a cluster; otherwise first wait 7 s for a member to contact it
    #[arg(long)]
    if_needed: bool,
    /// The same node, given as a flag [env: CARTWHEEL_NODE]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Connection")]
    node: Option<String>,
    #[command(flatten)]
    certificate: Certificate,
    /// How long to wait for the nodes to start, and then for the members to connect
    #[arg(long, default_value = "30s", value_name = "DURATION",
        value_parser = duration_in("1ms", "10m"), help_heading = "Connection")]
    timeout: Duration,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Returns the node to bootstrap. Failing over to another one could create two clusters.
    fn address(&self) -> Result<String, Failure> {
        let given = self.address.clone().or_else(|| self.node.clone());
        let given = given.or_else(|| std::env::var(NODE_VARIABLE).ok());
        let address = given.unwrap_or_else(|| DEFAULT_NODE.to_owned());
        if let Some((first, _)) = address.split_once(',') {
            return Err(Failure::arguments(format!(
                "init takes exactly one node, not {address}; try `cartwheel init {first}`"
            )));
        }
        parse_address(&address)
            .map_err(|why| Failure::arguments(format!("invalid node '{address}': {why}")))
    }

    fn spread(&self) -> Option<Spread> {
        let spread = self.spread.as_deref()?;
        Some(if spread == "zone" { Spread::Zone } else { Spread::Node })
    }
}

/// Bootstraps a cluster.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let address = args.address()?;
    let options = BootstrapOptions {
        cluster: NewCluster {
            min_members: args.expect.map_or(1, usize::from),
            partitions: args.partitions.unwrap_or(Partitions::DEFAULT),
            spread: args.spread(),
            buckets: Vec::new(),
            despite_silence: args.despite_silence,
        },
        if_needed: args.if_needed,
        patience: if args.expect.is_some() { Duration::ZERO } else { PATIENCE },
        connecting: ConnectOptions { tls: args.certificate.read()?, ..ConnectOptions::default() },
        timeout: args.timeout,
        ..BootstrapOptions::default()
    };

    let began = Instant::now();
    let mut reported = String::new();
    let warn = |why: &ConnectionError| {
        let why = why.to_string();
        if why != reported && began.elapsed() >= WARN_AFTER {
            output::warning(format!("{why}; retrying"));
            reported = why;
        }
    };
    let bootstrapped = block_on(async {
        bootstrap_cluster(&address, &options, warn).await.map_err(|why| failure(&address, &why))
    })?;

    if !bootstrapped.is_new {
        check_existing(args, &bootstrapped)?;
    }
    report(args, &address, &bootstrapped)?;
    Ok(Exit::Done)
}

/// Checks an existing cluster against the flags. Without `--spread`, a bucket that counts nodes in
/// three zones may be an operator's choice, and gets only a warning.
fn check_existing(args: &Args, existing: &Bootstrapped) -> Result<(), Failure> {
    let Bootstrapped { cluster, directory, .. } = existing;
    let differs = |how: String| {
        Err(Failure::new(Exit::Failed, format!("cluster {cluster} already exists, but {how}")))
    };
    let partitions = directory.partitions();
    if let Some(asked) = args.partitions.map(Partitions::count).filter(|asked| *asked != partitions)
    {
        return differs(format!("it has {partitions} partitions, not {asked}"));
    }
    if spread(directory) == Spread::Zone {
        return Ok(());
    }
    let problem = "a built-in bucket counts nodes; to make W count zones, use `cartwheel bucket \
                   set --spread zone`";
    let zones = zones(directory).len();
    let would_count_zones =
        |bucket: Bucket| bucket.with_default_spread(zones).spread == Spread::Zone;
    match args.spread() {
        Some(Spread::Zone) => return differs(problem.to_owned()),
        None if Bucket::built_in().into_iter().any(would_count_zones) => output::warning(problem),
        Some(Spread::Node) | None => {}
    }
    Ok(())
}

fn report(args: &Args, address: &str, bootstrapped: &Bootstrapped) -> Result<(), Failure> {
    let Bootstrapped { cluster, node, is_new, directory } = bootstrapped;
    let mut members: Vec<&str> = directory.members.iter().map(|member| &*member.name).collect();
    members.sort_by(|a, b| name_order(a, b));
    let zones = zones(directory);
    let spread = spread(directory);
    let quorum = directory.buckets().map(|bucket| bucket.r.max(bucket.w)).max();
    let quorum = quorum.map_or(1, usize::from);
    let has_quorum = members.len() >= quorum;

    if args.json {
        return output::json(&json!({ "cluster": cluster.to_string(), "node": node.to_string(),
            "is_new": is_new, "members": members, "has_quorum": has_quorum, "zones": zones,
            "spread": spread.to_string() }));
    }

    if !is_new {
        output::line(format!("cluster {cluster} already exists; nothing was changed"));
        return Ok(());
    }

    output::line(format!("bootstrapped cluster {cluster}; members: {}", members.join(", ")));
    if zones.len() > 1 {
        let effect = match spread {
            Spread::Zone => "writes survive the loss of one, but a cut-off zone refuses writes",
            Spread::Node => "the loss of a zone can lose acknowledged writes",
        };
        output::line(format!("zones: {}; W counts {spread}s: {effect}", zones.join(", ")));
    }
    if !has_quorum {
        output::line(format!(
            "too few members for the default quorums, which need {quorum}; start more nodes with \
             --seed {address} --join, and if they span three zones, use `cartwheel bucket set \
             --spread zone`"
        ));
    }
    Ok(())
}

/// Returns the members' zones, sorted.
fn zones(directory: &Directory) -> Vec<&str> {
    let zones: BTreeSet<&str> = directory.members.iter().map(|member| &*member.zone.0).collect();
    zones.into_iter().collect()
}

/// Returns `Zone` if every built-in bucket counts zones.
fn spread(directory: &Directory) -> Spread {
    let counts_zones = |built_in: &Bucket| {
        let mut buckets = directory.buckets();
        buckets.any(|bucket| bucket.name == built_in.name && bucket.spread == Spread::Zone)
    };
    if Bucket::built_in().iter().all(counts_zones) { Spread::Zone } else { Spread::Node }
}

fn failure(address: &str, error: &BootstrapError) -> Failure {
    let BootstrapError::Request(why) = error else {
        return Failure::new(Exit::Unknown, format!("{error}; see `cartwheel status`"));
    };
    let exit = match why {
        ConnectionError::Handshake(HandshakeError::Refused(Refused::HasCluster { .. })) => {
            return Failure::new(
                Exit::Failed,
                format!("{address}: {why} (--if-needed accepts that)"),
            );
        }
        ConnectionError::Handshake(
            HandshakeError::Timeout(_) | HandshakeError::Refused(Refused::NotServing(_)),
        ) => Exit::Unknown,
        ConnectionError::Handshake(HandshakeError::Refused(_)) => Exit::Failed,
        ConnectionError::Unresolved { .. }
        | ConnectionError::Unreachable { .. }
        | ConnectionError::Insecure { .. } => {
            return Failure::crashed(why);
        }
        ConnectionError::Handshake(_)
        | ConnectionError::Ended
        | ConnectionError::Silent(_)
        | ConnectionError::Undecodable(_)
        | _ => Exit::Crashed,
    };
    Failure::new(exit, format!("{address}: {why}"))
}
