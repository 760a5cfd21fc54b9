//! `cartwheel init`: bootstraps a new cluster, and waits until it can serve requests.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    time::{Duration, Instant},
};

use cartwheel_args::duration_in;
use cartwheel_client::{
    Client, ClientConfig, ConnectOptions, Connection, ConnectionError, Error, NodeId,
    bootstrap_cluster,
    handshake::{HandshakeError, Refused, Welcome},
    members::{Disposition, Members, NewChange, StagedChange},
    service::BucketEntry,
};
use cartwheel_protocol::bucket::{Bucket, Spread};
use futures::future::join_all;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    connect::{Certificate, DEFAULT_NODE, NODE_VARIABLE, block_on, parse_address},
    exit::{Exit, Failure},
    operating::survival::zone_sizes,
    output,
};

const POLL_EVERY: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Retries are silent for this long, because nodes are often started just before `init`.
const WARN_AFTER: Duration = Duration::from_secs(2);
/// How long to wait for more nodes while there are too few for a quorum. A node that is not a seed
/// is unknown to the cluster until it asks to join.
const DISCOVERY: Duration = Duration::from_secs(3);
/// A repeated `init` changes nothing, so the operator must finish an interrupted one.
const SET_SPREAD_LATER: &str = "to make W count zones, use `cartwheel bucket set --spread zone`";

/// Arguments of `cartwheel init`.
#[derive(clap::Args)]
#[command(after_help = "Example:
  cartwheel serve --data n1 --name n1 --listen 127.0.0.1:7400 --seed 127.0.0.1:7401 --join &
  cartwheel serve --data n2 --name n2 --listen 127.0.0.1:7401 --seed 127.0.0.1:7400 --join &
  cartwheel init 127.0.0.1:7400

A node with an empty store waits for a cluster. Run init once, against one node, to make it the
first member. The command retries until that node and its seeds are up, then waits until the seeds
have joined. Nodes never bootstrap on their own, so one that loses its disk rejoins its old cluster.

Exit codes: 0 done, 1 refused, 2 timed out, 254 bad arguments, 255 the node is unreachable.")]
pub(crate) struct Args {
    /// The node that becomes the first member [default: 127.0.0.1:7400]
    #[arg(value_name = "HOST:PORT", conflicts_with = "node")]
    address: Option<String>,
    /// What W counts in the built-in buckets [default: zone with 3 or more zones, else node]
    #[arg(long, value_parser = ["node", "zone"])]
    spread: Option<String>,
    /// Bootstrap even if some of the node's seeds are unreachable
    #[arg(long)]
    despite_silence: bool,
    /// Succeed if the node already belongs to a cluster, so that scripts can repeat the command
    #[arg(long)]
    if_needed: bool,
    /// The same node, given as a flag [env: CARTWHEEL_NODE]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Connection")]
    node: Option<String>,
    #[command(flatten)]
    certificate: Certificate,
    /// How long to retry the node, and then how long to wait for its seeds to join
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
}

/// A new cluster whose nodes agree on its membership.
struct Formed {
    members: Vec<String>,
    /// The largest default quorum of any bucket.
    quorum: usize,
    zones: Vec<String>,
    buckets: Vec<BucketEntry>,
}

impl Formed {
    /// Returns the spread that the operator asked for, or else the default for this cluster.
    fn wanted_spread(&self, args: &Args) -> Spread {
        let w = self.buckets.iter().map(|bucket| bucket.w.max(bucket.strict_w)).max();
        match args.spread.as_deref() {
            Some("zone") => Spread::Zone,
            Some(_) => Spread::Node,
            None => Spread::default_for(w.unwrap_or(1), self.zones.len()),
        }
    }
}

/// Bootstraps a cluster.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let address = args.address()?;
    let connecting = ConnectOptions { tls: args.certificate.read()?, ..ConnectOptions::default() };
    let bootstrapped = block_on(async { Ok(bootstrap(args, &address, &connecting).await) })?;
    let Welcome { cluster, node, .. } = match bootstrapped {
        Ok(welcome) => welcome,
        Err(ConnectionError::Handshake(HandshakeError::Refused(Refused::HasCluster {
            cluster,
            node,
        }))) if args.if_needed => {
            if args.json {
                output::json(&json!({ "cluster": cluster.to_string(), "node": node.to_string() }))?;
            } else {
                output::line(format!("cluster {cluster} already exists; nothing was changed"));
            }
            return block_on(check_existing(args, &address, &connecting));
        }
        Err(why) => return Err(failure(&address, &why)),
    };
    let formed = block_on(async {
        wait_for_members(&address, &connecting, args.timeout).await.map_err(|why| {
            let message = format!(
                "cluster {cluster} was bootstrapped, but is not ready: {why}; {SET_SPREAD_LATER}"
            );
            Failure::new(Exit::Unknown, message)
        })
    })?;
    let spread = formed.wanted_spread(args);
    if spread == Spread::Zone {
        let counting = count_zones(&address, &connecting, &formed.buckets, args.timeout);
        block_on(counting).map_err(|failure| {
            let message = format!(
                "cluster {cluster} was bootstrapped, but W may still count nodes: {}; \
                 {SET_SPREAD_LATER}",
                failure.message
            );
            Failure::new(failure.exit, message)
        })?;
    }
    let Formed { members, quorum, zones, .. } = formed;
    let has_quorum = members.len() >= quorum;
    if args.json {
        output::json(&json!({ "cluster": cluster.to_string(), "node": node.to_string(),
            "members": members, "has_quorum": has_quorum, "zones": zones,
            "spread": spread.to_string() }))?;
        return Ok(Exit::Done);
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
             --seed {address} --join"
        ));
    }
    Ok(Exit::Done)
}

/// Reports built-in buckets that count nodes although `init` would make them count zones. That may
/// be an operator's choice, so it is a failure only with `--spread zone`.
async fn check_existing(args: &Args, address: &str, how: &ConnectOptions) -> Result<Exit, Failure> {
    if args.spread.as_deref() == Some("node") {
        return Ok(Exit::Done);
    }
    let members = async {
        let connection = Connection::open(address, how).await.map_err(|why| why.to_string())?;
        connection.members(CALL_TIMEOUT).await.map_err(|why| why.to_string())
    };
    let (exit, problem) = match members.await {
        Err(why) => (Exit::Unknown, format!("cannot check the spread of the buckets: {why}")),
        Ok(members) => {
            let zones = zone_sizes(&members).len();
            let is_exposed = |bucket: Bucket| {
                let mut known = members.view.iter().flat_map(|view| &view.buckets);
                !known.any(|known| known.name == bucket.name.as_str() && known.is_spread_over_zones)
                    && (args.spread.is_some()
                        || bucket.with_default_spread(zones).spread == Spread::Zone)
            };
            if !Bucket::built_in().into_iter().any(is_exposed) {
                return Ok(Exit::Done);
            }
            (Exit::Failed, format!("a built-in bucket counts nodes; {SET_SPREAD_LATER}"))
        }
    };
    if args.spread.is_some() {
        return Err(Failure::new(exit, problem));
    }
    output::warning(problem);
    Ok(Exit::Done)
}

/// Makes the buckets' write quorums count zones, and waits until all nodes have that layout. The
/// first layout cannot do so, because it has only one member.
async fn count_zones(
    address: &str,
    how: &ConnectOptions,
    buckets: &[BucketEntry],
    timeout: Duration,
) -> Result<(), Failure> {
    let change = |bucket: &BucketEntry| {
        let name = bucket.name.clone();
        NewChange::new(StagedChange::BucketSpread { name, over_zones: true }, false)
    };
    let changes: Vec<NewChange> = buckets.iter().map(change).collect();
    let config = ClientConfig { connecting: how.clone(), ..ClientConfig::default() };
    let unknown = |error: Error| Failure::new(Exit::Unknown, error);
    let client = Client::connect_with([address], config).await.map_err(unknown)?;
    let began = Instant::now();
    while let Err(why) =
        client.stage_at(address, changes.clone(), false, timeout).await.map_err(unknown)?
    {
        if !why.may_retry_elsewhere() || began.elapsed() >= timeout {
            return Err(Failure::new(Exit::Failed, why));
        }
        sleep(POLL_EVERY).await;
    }
    let formed = wait_for_members(address, how, timeout).await;
    let formed = formed.map_err(|why| Failure::new(Exit::Unknown, why))?;
    if formed.buckets.iter().any(|bucket| !bucket.is_spread_over_zones) {
        return Err(Failure::new(Exit::Failed, "the change was not applied"));
    }
    Ok(())
}

/// Asks the node to bootstrap, retrying while it or its seeds are still starting.
async fn bootstrap(
    args: &Args,
    address: &str,
    how: &ConnectOptions,
) -> Result<Welcome, ConnectionError> {
    let began = Instant::now();
    let mut reported = String::new();
    loop {
        let result =
            bootstrap_cluster(address, args.despite_silence, how.tls.as_ref(), args.timeout).await;
        let why = match result {
            Ok(welcome) => return Ok(welcome),
            Err(why) if is_starting(&why) && began.elapsed() < args.timeout => why.to_string(),
            Err(why) => return Err(why),
        };
        if why != reported && began.elapsed() >= WARN_AFTER {
            output::warning(format!("{why}; retrying"));
            reported = why;
        }
        sleep(POLL_EVERY).await;
    }
}

/// Returns whether an attempt may have failed only because a node is not up yet.
fn is_starting(why: &ConnectionError) -> bool {
    // A proxy accepts the connection, and closes it if the node does not listen. A retry is safe
    // even if the request did arrive, because a node bootstraps only once.
    if let ConnectionError::Insecure { why, .. }
    | ConnectionError::Handshake(HandshakeError::Io(why)) = why
    {
        return matches!(
            why.kind(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof
        );
    }
    matches!(
        why,
        ConnectionError::Unreachable { .. }
            | ConnectionError::Handshake(HandshakeError::Refused(
                Refused::NoCluster { .. } | Refused::NotServing(_)
            ))
    )
}

/// Polls the new cluster until it has formed. On a timeout, returns what is still pending.
async fn wait_for_members(
    address: &str,
    how: &ConnectOptions,
    timeout: Duration,
) -> Result<Formed, String> {
    let began = Instant::now();
    let mut seeds = BTreeMap::new();
    loop {
        let formed = poll(address, how, &mut seeds).await;
        let is_final =
            |formed: &Formed| formed.members.len() >= formed.quorum || began.elapsed() >= DISCOVERY;
        if formed.as_ref().is_ok_and(is_final) || began.elapsed() >= timeout {
            return formed;
        }
        sleep(POLL_EVERY).await;
    }
}

/// Returns the cluster if it has formed, and otherwise what is pending. `seeds` accumulates the
/// address of every seed that has ever answered.
async fn poll(
    address: &str,
    how: &ConnectOptions,
    seeds: &mut BTreeMap<NodeId, String>,
) -> Result<Formed, String> {
    let connection = Connection::open(address, how).await.map_err(|why| why.to_string())?;
    let status = connection.status(CALL_TIMEOUT).await.map_err(|why| why.to_string())?;
    let probes =
        status.seeds.into_iter().map(async |seed| Some((identify(&seed, how).await?, seed)));
    seeds.extend(join_all(probes).await.into_iter().flatten());

    let text = |error: Error| error.to_string();
    let config = ClientConfig { connecting: how.clone(), ..ClientConfig::default() };
    let client = Client::connect_with([address], config).await.map_err(text)?;
    let first = client.members_at(address, CALL_TIMEOUT).await.map_err(text)?;
    if let Some((_, seed)) = seeds.iter().find(|(node, _)| !first.lists(node.0)) {
        return Err(format!("seed {seed} has not joined (was it started with --join?)"));
    }
    for report in client.survey(CALL_TIMEOUT).await.map_err(text)? {
        let name = report.row.name;
        let seen = report.members.map_err(|why| format!("{name}: {why}"))?;
        if stable_layout(&seen).is_none_or(|layout| Some(layout) != stable_layout(&first)) {
            return Err(format!("a membership change is still in progress on {name}"));
        }
    }
    let members = first.rows.iter().filter(|row| first.lists(row.node));
    let directory = client.refresh().await.map_err(text)?;
    let quorum = directory.buckets.iter().map(|bucket| bucket.r.max(bucket.w)).max();
    Ok(Formed {
        members: members.map(|row| row.name.clone()).collect(),
        quorum: quorum.map_or(1, usize::from),
        zones: zone_sizes(&first).into_keys().map(str::to_owned).collect(),
        buckets: first.view.iter().flat_map(|view| view.buckets.clone()).collect(),
    })
}

/// Returns the id of the node at `address`, whether or not it has a cluster yet.
async fn identify(address: &str, how: &ConnectOptions) -> Option<NodeId> {
    match Connection::open(address, how).await {
        Ok(connection) => Some(connection.node()),
        Err(ConnectionError::Handshake(HandshakeError::Refused(
            Refused::NoCluster { node, .. } | Refused::NotServing(node),
        ))) => Some(node),
        Err(_) => None,
    }
}

/// Returns a node's layout number, unless a change is staged or in progress.
fn stable_layout(members: &Members) -> Option<u64> {
    let view = members.view.as_ref()?;
    let is_staged = members.staged.iter().any(|change| change.disposition != Disposition::Done);
    (view.next.is_none() && !is_staged).then_some(view.layout)
}

fn failure(address: &str, why: &ConnectionError) -> Failure {
    let exit = match why {
        ConnectionError::Handshake(HandshakeError::Refused(_)) => Exit::Failed,
        ConnectionError::Handshake(HandshakeError::Timeout(_)) => Exit::Unknown,
        ConnectionError::Unreachable { .. } | ConnectionError::Insecure { .. } => {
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
