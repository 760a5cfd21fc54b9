//! Bootstrap: creates a cluster from the nodes that wait for one, and waits until it serves.

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::bootstrap::{BootstrapId, NewCluster},
};
use cartwheel_rpc::{
    connect::dial,
    handshake::{HandshakeError, Hello, Kind, Refused},
    members::Member,
    service::Directory,
};
use futures::future::join_all;
use tokio::time::sleep;

use crate::{
    admin::ONE_NODE_TIMEOUT,
    connection::{ConnectOptions, Connection, ConnectionError},
};

/// The time limit of one bootstrap request, after which its response counts as lost.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of [`BootstrapOptions::caller_wait`]. Members dial a lost seed every 5 s.
const CALLER_WAIT: Duration = Duration::from_secs(7);
/// The number of members that the default replication factor needs.
const DESIRED_MEMBERS: usize = 3;
/// The minimum delay before a retry.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The maximum delay before a retry.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Options of [`bootstrap_cluster`].
#[derive(Clone, Debug)]
pub struct BootstrapOptions {
    /// The settings of the new cluster.
    pub cluster: NewCluster,
    /// Whether to succeed if the node already belongs to a cluster, once that has
    /// [`NewCluster::min_members`] members. Its settings may differ, and a minority may be down.
    pub if_needed: bool,
    /// With `if_needed`, how long a node without a cluster, and each of its seeds, must respond
    /// before it bootstraps one. If any is a rebuilt seed of a running cluster, a member dials it
    /// meanwhile, and the node refuses. One such wait is added to `timeout`. Defaults to 7 s.
    pub caller_wait: Duration,
    /// How long to wait for three members before settling for [`NewCluster::min_members`], from the
    /// node's first response. The spread depends on the zones of the first members. Defaults to 0.
    pub patience: Duration,
    /// How to connect to the nodes. With TLS, a bootstrap requires an admin certificate.
    pub connecting: ConnectOptions,
    /// How long to retry the request, and then how long to wait for the members. Defaults to 30 s.
    pub timeout: Duration,
}

impl Default for BootstrapOptions {
    fn default() -> Self {
        Self {
            cluster: NewCluster::default(),
            if_needed: false,
            caller_wait: CALLER_WAIT,
            patience: Duration::ZERO,
            connecting: ConnectOptions::default(),
            timeout: Duration::from_secs(30),
        }
    }
}

/// The result of [`bootstrap_cluster`].
#[derive(Clone, Debug)]
pub struct Bootstrapped {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The node that was asked.
    pub node: NodeId,
    /// Whether this call created the cluster.
    pub is_new: bool,
    /// The cluster's current layout.
    pub directory: Directory,
}

/// Why [`bootstrap_cluster`] failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The last attempt failed. Unless the node refused it, the cluster may have been created.
    #[error(transparent)]
    Request(#[from] ConnectionError),
    /// The cluster exists, but did not become ready in time.
    #[error("cluster {cluster} exists, but is not ready: {why}")]
    NotReady {
        /// The id of the cluster.
        cluster: ClusterId,
        /// What was still pending.
        why: String,
    },
}

/// Bootstraps a cluster through the node at `address` (`host:port`), and returns once every member
/// has the layout and is connected to all others.
///
/// The first layout lists that node, and every node with `--join` that is one of its seeds or has
/// contacted one. The request is retried while nodes are missing, and `on_retry` receives the
/// reason each time. A node bootstraps only once, so it is safe to repeat the call.
///
/// # Errors
/// Returns [`BootstrapError`] if the node refuses, or if the timeout expires.
pub async fn bootstrap_cluster(
    address: &str,
    options: &BootstrapOptions,
    on_retry: impl FnMut(&ConnectionError),
) -> Result<Bootstrapped, BootstrapError> {
    let id = BootstrapId(rand::random());
    let (cluster, node) = request(address, id, options, on_retry).await?;
    let is_new = cluster == id.cluster_at(node);
    if !is_new && !options.if_needed {
        let refused = HandshakeError::Refused(Refused::HasCluster { cluster, node });
        return Err(ConnectionError::from(refused).into());
    }

    let how = ConnectOptions { cluster: Some(cluster), ..options.connecting.clone() };
    let began = Instant::now();
    let mut ready = Vec::new();
    loop {
        let check = async {
            let directory = layout_at(address, &how, options.cluster.min_members).await?;
            if is_new {
                check_members(&directory, &how, &mut ready).await?;
            } else {
                check_majority(&directory, &how).await?;
            }
            Ok(directory)
        };
        match check.await {
            Ok(directory) => return Ok(Bootstrapped { cluster, node, is_new, directory }),
            Err(why) if began.elapsed() >= options.timeout => {
                return Err(BootstrapError::NotReady { cluster, why });
            }
            Err(_) => pause(began).await,
        }
    }
}

/// Repeats the request until the node belongs to a cluster, and returns the ids of both.
async fn request(
    address: &str,
    id: BootstrapId,
    options: &BootstrapOptions,
    mut on_retry: impl FnMut(&ConnectionError),
) -> Result<(ClusterId, NodeId), ConnectionError> {
    let how = &options.connecting;
    let address = how.translate(address)?;
    let attempt_timeout = options.timeout.min(ATTEMPT_TIMEOUT);
    let began = Instant::now();
    let patience = options.patience.min(options.timeout / 2);
    let caller_wait = if options.if_needed { options.caller_wait } else { Duration::ZERO };
    let mut responds_since: Option<Instant> = None;
    loop {
        let waited = responds_since.map_or(Duration::ZERO, |at| at.elapsed());
        let mut cluster = options.cluster.clone();
        if waited < patience {
            cluster.min_members = cluster.min_members.max(DESIRED_MEMBERS);
        }
        // A client's hello only finds out whether the node has a cluster.
        let awaits_callers = waited < caller_wait;
        let kind = if awaits_callers {
            Kind::Client { origin: None }
        } else {
            Kind::Bootstrap { id, cluster, caller_wait }
        };
        let hello = Hello { kind, cluster: None, formats: how.formats };
        match dial(&address, &hello, how.tls.as_ref(), how.connect, attempt_timeout).await {
            Ok((_, welcome)) => return Ok((welcome.cluster, welcome.node)),
            Err(ConnectionError::Handshake(HandshakeError::Refused(Refused::HasCluster {
                cluster,
                node,
            }))) => return Ok((cluster, node)),
            Err(
                why @ ConnectionError::Handshake(HandshakeError::Refused(Refused::NoCluster {
                    ..
                })),
            ) => {
                responds_since.get_or_insert_with(Instant::now);
                if !awaits_callers {
                    if began.elapsed().saturating_sub(caller_wait) >= options.timeout {
                        return Err(why);
                    }
                    on_retry(&why);
                }
            }
            Err(why) if is_transient(&why) && began.elapsed() < options.timeout => {
                // A node that restarts forgets who has dialled it.
                responds_since = None;
                on_retry(&why);
            }
            Err(why) => return Err(why),
        }
        pause(began).await;
    }
}

/// Returns whether an attempt may have failed only because a node is not up yet, or because its
/// response was lost.
fn is_transient(why: &ConnectionError) -> bool {
    // A proxy accepts the connection, and closes it if the node does not listen.
    if let ConnectionError::Insecure { why, .. }
    | ConnectionError::Handshake(HandshakeError::Io(why)) = why
    {
        return matches!(
            why.kind(),
            ErrorKind::ConnectionReset
                | ErrorKind::BrokenPipe
                | ErrorKind::UnexpectedEof
                | ErrorKind::TimedOut
        );
    }
    matches!(
        why,
        ConnectionError::Unresolved { .. }
            | ConnectionError::Unreachable { .. }
            | ConnectionError::Handshake(
                HandshakeError::Timeout(_) | HandshakeError::Refused(Refused::NotServing(_))
            )
    )
}

/// Sleeps for a fraction of the time since `began`. The jitter separates concurrent callers, whose
/// nodes refuse while they see each other bootstrapping.
async fn pause(began: Instant) {
    let longest = (began.elapsed() / 8).clamp(2 * MIN_PAUSE, MAX_PAUSE);
    sleep(rand::random_range(MIN_PAUSE..=longest)).await;
}

/// Fetches the layout of the node at `address`, which must have at least `min_members` members.
async fn layout_at(
    address: &str,
    how: &ConnectOptions,
    min_members: usize,
) -> Result<Directory, String> {
    let fetch = async { Connection::open(address, how).await?.directory(ONE_NODE_TIMEOUT).await };
    let directory = fetch.await.map_err(|why| format!("{address}: {why}"))?;
    let directory = directory.ok_or_else(|| format!("{address} has no layout yet"))?;
    match directory.members.len() {
        members if members < min_members => {
            Err(format!("it has {members} of {min_members} expected members"))
        }
        _ => Ok(directory),
    }
}

/// Checks the members that are not in `ready` yet, and adds those that pass. The error prefers a
/// member that does not respond, because all others fail on its account.
async fn check_members(
    directory: &Directory,
    how: &ConnectOptions,
    ready: &mut Vec<NodeId>,
) -> Result<(), String> {
    let pending = directory.members.iter().filter(|member| !ready.contains(&member.id));
    let checks = pending.map(|member| async move {
        (member, member_progress(member, &directory.members, how).await)
    });
    let mut silent = None;
    let mut behind = None;
    for (Member { id, name, address, .. }, progress) in join_all(checks).await {
        match progress {
            Ok(None) => ready.push(*id),
            Ok(Some(lacks)) => behind = Some(format!("{name} {lacks}")),
            Err(why) => silent = Some(format!("{name} at {address}: {why}")),
        }
    }
    silent.or(behind).map_or(Ok(()), Err)
}

/// Returns what a member still lacks, or `None` if it is ready.
async fn member_progress(
    member: &Member,
    all: &[Member],
    how: &ConnectOptions,
) -> Result<Option<String>, ConnectionError> {
    let connection = connect_to(member, how).await?;
    let connected = connection.status(ONE_NODE_TIMEOUT).await?.connected;
    let mut others = all.iter().filter(|other| other.id != member.id);
    if let Some(other) = others.find(|other| !connected.contains(&other.id.0)) {
        return Ok(Some(format!("is not connected to {}", other.name)));
    }
    let directory = connection.directory(ONE_NODE_TIMEOUT).await?;
    Ok(directory.is_none().then(|| "has no layout yet".to_owned()))
}

/// Checks that a majority of the members of an existing cluster respond at their addresses.
async fn check_majority(directory: &Directory, how: &ConnectOptions) -> Result<(), String> {
    let members = &directory.members;
    let checks = members.iter().map(|member| async move {
        let why = connect_to(member, how).await.err()?;
        Some(format!("{} at {}: {why}", member.name, member.address))
    });
    let silent: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if 2 * silent.len() < members.len() {
        return Ok(());
    }
    Err(format!("no majority of its members responds: {}", silent.join("; ")))
}

async fn connect_to(member: &Member, how: &ConnectOptions) -> Result<Connection, ConnectionError> {
    let connection = Connection::open(&member.address, how).await?;
    let expected = member.id;
    let found = connection.node();
    if found != expected {
        return Err(HandshakeError::WrongNode { expected, found }.into());
    }
    Ok(connection)
}
