//! Request routing: the cached layout, one connection per node, and what is known of each node.
//!
//! [`Candidate::rank`] orders the nodes by these facts. A node at which a request was abandoned is
//! avoided until it answers a background probe. The probes end when no member has its address.
//!
//! A connection on which a probe times out is discarded and the node is dialled again: after a
//! partition that drops packets, TCP's retransmission backoff can keep the old connection silent
//! for as long again as the partition lasted.
//!
//! A connection that reaches an unexpected node is replaced too, because its host name may resolve
//! differently by now (I1). It stays in the pool until the new dial ends: the cached layout may be
//! what is outdated, and that node can supply a newer one.

mod latency;
mod seeds;

use std::{
    cmp,
    collections::{BTreeMap, HashSet},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    client::{
        Coordinators,
        retry::{Candidate, DIRECTORY_MAX_AGE, FAILURE_PENALTY, RetryBudget},
    },
    id::{ClusterId, NodeId},
    key::Key,
    latency::fallback_delay,
};
use cartwheel_rpc::{
    handshake::{HandshakeError, Refused},
    names,
};
use futures::future::{BoxFuture, FutureExt, Shared, WeakShared};
use parking_lot::{Mutex, MutexGuard};
use tokio::{runtime::Handle, time::sleep};

use crate::{
    connection::{ConnectOptions, Connection, ConnectionError},
    error::ConnectError,
    service::{Directory, LocalNode},
    values::Target,
};

/// An owner that has answered none of its requests for this long is tried after the other owners.
/// Short, because what it is sent meanwhile waits with the rest, and a put that was sent is not
/// repeated elsewhere. An owner that is only slow loses nothing but its turn, and if all are slow
/// nothing changes. This is the minimum, which grows with the expected response time.
const SILENT_AFTER: Duration = Duration::from_millis(10);
/// An owner with so many unanswered requests is silent as soon as another node has answered one
/// that was sent after its last answer. In a fast cluster all callers would be waiting at it before
/// [`SILENT_AFTER`] is over.
const OVERTAKEN_THRESHOLD: usize = 8;
/// The interval between probes of a suspected node.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// The pause after a dial that failed or reached the wrong node, before the next one.
const REDIAL_AFTER: Duration = Duration::from_millis(20);

/// A client's knowledge of a cluster.
pub(crate) struct Routes {
    connecting: ConnectOptions,
    seeds: Vec<String>,
    /// The index of the seed address that is asked for the directory first, modulo their number.
    first_seed: AtomicUsize,
    /// The cluster that the first dials reached first, and its address.
    first_reached: OnceLock<(ClusterId, String)>,
    /// The error of all operations, once one of those dials has reached another cluster.
    two_clusters: OnceLock<ConnectError>,
    directory: Mutex<Option<Arc<Directory>>>,
    refreshed: Mutex<Option<Instant>>,
    endpoints: Mutex<BTreeMap<String, Arc<Endpoint>>>,
    local: Option<Arc<dyn LocalNode>>,
    /// The time at which the newest of all requests with a result was sent.
    newest_ended: Mutex<Option<Instant>>,
    latencies: Mutex<Coordinators>,
    budget: Mutex<RetryBudget<Route>>,
    /// The origin of the times in `latencies` and `budget`.
    started: Instant,
}

/// A node that an operation may ask. Routes are compared by address alone.
#[derive(Clone)]
pub(crate) struct Route {
    endpoint: Arc<Endpoint>,
    /// The member that the layout lists at the address; `None` for a seed.
    pub(crate) member: Option<NodeId>,
    /// Whether only that member may be asked, even if the layout lists another at its address.
    pub(crate) is_pinned: bool,
}

/// The opening of a connection.
type Dial = BoxFuture<'static, Result<Arc<Connection>, Arc<ConnectionError>>>;

/// One address: its connection, its last failure, its requests in flight.
#[derive(Default)]
struct Endpoint {
    address: String,
    /// Whether a request to this node was abandoned. The node is tried last until it answers a
    /// probe, so that no application write is risked on it.
    is_suspected: AtomicBool,
    connection: Mutex<Option<Arc<Connection>>>,
    /// The number of connections that were discarded because a probe timed out.
    generation: AtomicU64,
    /// The dial in progress, which all requests share.
    dialling: Mutex<Option<WeakShared<Dial>>>,
    /// The end of the last dial, and its result.
    dialled: Mutex<Option<(Instant, Result<(), String>)>>,
    /// The time of the last failure, of a dial or of a request.
    failed: Mutex<Option<Instant>>,
    unanswered: Mutex<Unanswered>,
}

/// The requests that a node has not answered.
#[derive(Default)]
struct Unanswered {
    count: usize,
    /// The time of its last answer, or of the oldest of these requests, whichever is later.
    since: Option<Instant>,
    /// The expected response time of the latest request.
    expected: Duration,
}

impl Unanswered {
    fn silent_after(&self) -> Duration {
        fallback_delay(self.expected, SILENT_AFTER)
    }
}

/// Counts one request as in flight until it is dropped. Whoever gives up waiting drops it too: an
/// application with a timeout of its own tells nobody.
pub(crate) struct InFlight {
    routes: Weak<Routes>,
    route: Route,
    sent: Instant,
    has_ended: bool,
}

impl Routes {
    pub(crate) fn new(connecting: ConnectOptions, seeds: Vec<String>) -> Self {
        Self {
            connecting,
            seeds,
            first_seed: AtomicUsize::new(0),
            first_reached: OnceLock::new(),
            two_clusters: OnceLock::new(),
            directory: Mutex::default(),
            refreshed: Mutex::default(),
            endpoints: Mutex::default(),
            local: None,
            newest_ended: Mutex::default(),
            latencies: Mutex::default(),
            budget: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn with_local(self, local: Option<Arc<dyn LocalNode>>) -> Self {
        Self { local, ..self }
    }

    /// Returns the node in this process, if `route` leads to it.
    pub(crate) fn local_at(&self, route: &Route) -> Option<&dyn LocalNode> {
        let local = self.local.as_deref()?;
        (local.id()? == route.member?).then_some(local)
    }

    pub(crate) fn directory(&self) -> Option<Arc<Directory>> {
        self.directory.lock().clone()
    }

    /// Returns the time since the client was created.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn budget(&self) -> MutexGuard<'_, RetryBudget<Route>> {
        self.budget.lock()
    }

    /// Returns the nodes that can be asked: the owners and then the other members, each from near
    /// to far, or the seeds if nothing else is known.
    ///
    /// With `only_best`, the caller needs only the candidate of the best rank. The other members
    /// are then left out if an owner outranks them, so the cost does not grow with the cluster.
    pub(crate) fn candidates(
        self: &Arc<Self>,
        key: &Key,
        target: Target,
        only_best: bool,
        now: Instant,
    ) -> Vec<Candidate<Route>> {
        let local = self.local.as_ref().and_then(|local| local.id());
        let newest_ended = *self.newest_ended.lock();
        let candidate = |address: &str, member: Option<NodeId>, is_owner| {
            let endpoint = self.endpoint(address);
            Candidate {
                is_preferred: member.map(Target::First) == Some(target),
                is_avoided: endpoint.is_avoided(now),
                is_owner,
                is_overdue: endpoint.is_silent(now, newest_ended),
                is_local: member.is_some() && member == local,
                node: Route { endpoint, member, is_pinned: matches!(target, Target::Only(_)) },
            }
        };

        let directory = self.directory();
        if let Target::Only(node) = target {
            let member = directory.as_ref().and_then(|directory| directory.member(node));
            return Vec::from_iter(member.map(|it| candidate(&it.address, Some(node), true)));
        }
        let Some(directory) = &directory else {
            return self.seeds.iter().map(|seed| candidate(seed, None, true)).collect();
        };

        let mut owners = directory.owners(key);
        self.sort_by_distance(&mut owners);
        self.maybe_ping(&owners, now);
        let mut candidates: Vec<_> =
            owners.iter().map(|it| candidate(&it.address, Some(it.id), true)).collect();
        if only_best && target == Target::Owners && candidates.iter().any(|it| !it.is_avoided) {
            return candidates;
        }

        let mut members: Vec<_> = directory.members.iter().collect();
        self.sort_by_distance(&mut members);
        candidates.extend(members.iter().map(|it| candidate(&it.address, Some(it.id), false)));
        // The owners are members too, so only the first entry of each endpoint is kept.
        let mut listed = HashSet::new();
        candidates.retain(|it| listed.insert(Arc::as_ptr(&it.node.endpoint)));
        candidates
    }

    /// The cluster that this client keeps to: the configured one, or else that of the first
    /// directory that it took (I1).
    fn cluster(&self) -> Option<ClusterId> {
        let of_directory = || self.directory().map(|directory| ClusterId(directory.cluster));
        self.connecting.cluster.or_else(of_directory)
    }

    /// Returns the connection to a route's member without waiting, if it is open.
    pub(crate) fn open_connection(&self, route: &Route) -> Option<Arc<Connection>> {
        let connection = route.endpoint.open_connection()?;
        if route.member? != connection.node() || self.cluster()? != connection.cluster() {
            return None;
        }
        self.latencies.lock().connected(connection.node(), connection.round_trip);
        Some(connection)
    }

    /// Returns the connection to `node` at an address or, with `None`, to a member that the layout
    /// lists there. Fails if another node answers (I1).
    pub(crate) async fn member_connection(
        &self,
        address: &str,
        node: Option<NodeId>,
    ) -> Result<Arc<Connection>, String> {
        let connection = self.pooled_or_dialled(address, node).await?;
        self.check_node(address, node, connection.node()).map_err(|wrong| wrong.to_string())?;
        self.latencies.lock().connected(connection.node(), connection.round_trip);
        Ok(connection)
    }

    /// Returns the connection to whichever node of this client's cluster answers at an address.
    pub(crate) async fn connection(&self, address: &str) -> Result<Arc<Connection>, String> {
        self.pooled_or_dialled(address, None).await
    }

    /// Returns the connection to an address. Dials it if there is none, or if the pooled one fails
    /// [`Routes::check_node`]; the new one may fail that check too.
    async fn pooled_or_dialled(
        &self,
        address: &str,
        node: Option<NodeId>,
    ) -> Result<Arc<Connection>, String> {
        let endpoint = self.endpoint(address);
        let cluster = self.cluster();
        let is_ours = |connection: &Arc<Connection>| {
            cluster.is_none_or(|cluster| connection.cluster() == cluster)
        };

        let recent_dial = endpoint.recent_dial();
        let mut wrong_node = None;
        if let Some(pooled) = endpoint.open_connection().filter(is_ours) {
            if recent_dial.is_some() || self.check_node(address, node, pooled.node()).is_ok() {
                return Ok(pooled);
            }
            wrong_node = Some(pooled.node());
        }
        if let Some(Err(why)) = recent_dial {
            return Err(why);
        }

        let connecting = ConnectOptions { cluster, ..self.connecting.clone() };
        let connection =
            endpoint.dial(connecting, wrong_node).await.map_err(|why| describe(&why))?;
        // The dial may have begun before the cluster was known.
        Some(connection)
            .filter(is_ours)
            .ok_or_else(|| "the node belongs to another cluster".to_owned())
    }

    /// Checks that `found` is `node` or, with `None`, that the layout expects no other node at
    /// `address`.
    fn check_node(
        &self,
        address: &str,
        node: Option<NodeId>,
        found: NodeId,
    ) -> Result<(), HandshakeError> {
        let mut allowed = Vec::from_iter(node);
        if node.is_none()
            && let Some(directory) = self.directory()
        {
            let listed = directory.members.iter().filter(|member| *member.address == *address);
            allowed.extend(listed.map(|member| member.id));
        }
        if allowed.is_empty() || allowed.contains(&found) {
            return Ok(());
        }
        Err(HandshakeError::WrongNode { expected: allowed[0], found })
    }

    /// Records a failure: for a while the other nodes are tried first.
    pub(crate) fn mark_failed(&self, address: &str, why: &str) {
        self.endpoint(address).mark_failed(why);
    }

    /// Counts a request in flight until the guard is dropped.
    pub(crate) fn track(self: &Arc<Self>, route: Route, expected: Duration) -> InFlight {
        let sent = Instant::now();
        let mut unanswered = route.endpoint.unanswered.lock();
        if unanswered.count == 0 {
            unanswered.since = Some(sent);
        }
        unanswered.expected = expected;
        unanswered.count += 1;
        drop(unanswered);
        InFlight { routes: Arc::downgrade(self), route, sent, has_ended: false }
    }

    /// Moves a node to the end of the order, and probes it in the background until it responds.
    pub(crate) fn suspect(self: &Arc<Self>, address: &str) {
        let endpoint = self.endpoint(address);
        let Ok(runtime) = Handle::try_current() else { return };
        if !endpoint.is_suspected.swap(true, Ordering::Relaxed) {
            runtime.spawn(probe_until_reachable(Arc::downgrade(self), address.to_owned()));
        }
    }

    /// Fetches the directory from the first node that answers, and keeps it if it is not older than
    /// the known one.
    pub(crate) fn refresh(
        self: &Arc<Self>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Arc<Directory>, String>> {
        Box::pin(async move {
            let now = Instant::now();
            *self.refreshed.lock() = Some(now);
            let mut first_error = None;
            for address in self.next_directory_sources(now) {
                if now.elapsed() >= timeout {
                    break;
                }
                match self.refresh_from(&address, timeout.saturating_sub(now.elapsed())).await {
                    Ok(directory) => return Ok(directory),
                    Err(error) => {
                        first_error.get_or_insert_with(|| format!("{address}: {error}"));
                    }
                }
            }
            Err(first_error.unwrap_or_else(|| "no address is known".to_owned()))
        })
    }

    /// Returns the addresses to ask for the directory: the seeds and then the members, with those
    /// that failed recently last.
    ///
    /// While a member cannot be reached, each call starts at the next seed. The previous one may be
    /// isolated, and unaware that the member has moved (rule I2).
    fn next_directory_sources(&self, now: Instant) -> Vec<String> {
        let directory = self.directory();
        let members = directory.iter().flat_map(|directory| &directory.members);
        let members: Vec<String> = members.map(|member| member.address.to_string()).collect();
        // A failure counts however old it is, because requests may be far apart.
        let has_failed = |address: &String| self.endpoint(address).failed.lock().is_some();
        if members.iter().any(|address| has_failed(address) || names::is_unresolved(address)) {
            self.first_seed.fetch_add(1, Ordering::Relaxed);
            self.connecting.refresh_names(&self.seeds);
        }

        let mut addresses = self.seed_addresses();
        let first = self.first_seed.load(Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses.extend(members);
        addresses.sort_by_cached_key(|address| self.is_unpromising(address, now));
        addresses.dedup();
        addresses
    }

    /// Returns the seeds, followed by the addresses of those whose names have several. A dial of
    /// such a name may always reach the same node, which may be isolated or have no cluster.
    fn seed_addresses(&self) -> Vec<String> {
        let mut addresses = self.seeds.clone();
        for seed in &self.seeds {
            let found = self.connecting.cached_addresses(seed);
            if found.len() > 1 {
                addresses.extend(found.iter().map(ToString::to_string));
            }
        }
        addresses
    }

    /// Like [`Routes::refresh`], but asks only the node at `address`.
    pub(crate) async fn refresh_from(
        self: &Arc<Self>,
        address: &str,
        timeout: Duration,
    ) -> Result<Arc<Directory>, String> {
        let mut fetched = self.directory_of(address, timeout).await?;
        self.keep_working_addresses(&mut fetched);
        let mut known = self.directory.lock();
        let newer = known.take().filter(|known| known.epoch() > fetched.epoch());
        let directory = known.insert(newer.unwrap_or_else(|| Arc::new(fetched))).clone();
        drop(known);
        self.measure_members(&directory, address);
        Ok(directory)
    }

    /// Keeps the known address of each member that is still connected there. Directories of one
    /// epoch cannot be ordered, and the fetched one may come from an isolated node (rule I2).
    fn keep_working_addresses(&self, fetched: &mut Directory) {
        let known = self.directory().filter(|known| known.epoch() == fetched.epoch());
        let Some(known) = known else { return };
        for (member, known) in fetched.members.iter_mut().zip(&known.members) {
            if member.address != known.address && self.endpoint(&known.address).reaches(member.id) {
                member.address = known.address.clone();
            }
        }
    }

    /// Returns every known address: the members', those that failed lately after the others, then
    /// the seeds.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let now = Instant::now();
        let directory = self.directory();
        let members = directory.iter().flat_map(|directory| &directory.members);
        let mut addresses: Vec<String> = members.map(|member| member.address.to_string()).collect();
        addresses.sort_by_cached_key(|address| self.is_unpromising(address, now));
        addresses.extend(self.seed_addresses());
        let mut listed = HashSet::new();
        addresses.retain(|address| listed.insert(address.clone()));
        addresses
    }

    /// Fetches the directory again in the background, unless that was done within `max_age`.
    pub(crate) fn maybe_refresh(self: &Arc<Self>, max_age: Duration) {
        let mut refreshed = self.refreshed.lock();
        if refreshed.is_some_and(|at| at.elapsed() < max_age) {
            return;
        }
        *refreshed = Some(Instant::now());
        drop(refreshed);
        let routes = self.clone();
        tokio::spawn(async move {
            if let Err(why) = routes.refresh(DIRECTORY_MAX_AGE).await {
                tracing::debug!(why, "the layout could not be fetched again");
            }
        });
    }

    async fn directory_of(
        self: &Arc<Self>,
        address: &str,
        timeout: Duration,
    ) -> Result<Directory, String> {
        let connection = self.connection(address).await?;
        let timeout = timeout.min(self.connecting.handshake);
        let answered = connection.directory(timeout).await.map_err(|closed: ConnectionError| {
            self.mark_failed(address, &closed.to_string());
            if matches!(closed, ConnectionError::Silent(_)) {
                self.suspect(address);
            }
            closed.to_string()
        })?;
        answered.ok_or_else(|| "the node has no layout yet".to_owned())
    }

    /// Returns whether the node responds with a layout. Discards the connection if the probe times
    /// out, unless it was queued behind a large response that is still arriving.
    async fn probe(&self, address: &str) -> bool {
        let Ok(connection) = self.connection(address).await else { return false };
        let received = connection.received();
        let answer = connection.directory(self.connecting.handshake).await;
        if matches!(answer, Err(ConnectionError::Silent(_))) && connection.received() == received {
            self.endpoint(address).discard(&connection);
        }
        matches!(answer, Ok(Some(_)))
    }

    /// Returns whether an address has failed recently, or is still being resolved.
    fn is_unpromising(&self, address: &str, now: Instant) -> bool {
        names::is_unresolved(address)
            || self
                .endpoints
                .lock()
                .get(address)
                .is_some_and(|endpoint| endpoint.has_failed_recently(now))
    }

    fn endpoint(&self, address: &str) -> Arc<Endpoint> {
        let mut endpoints = self.endpoints.lock();
        let known = endpoints.get(address).cloned();
        known.unwrap_or_else(|| {
            let new = Arc::new(Endpoint { address: address.to_owned(), ..Endpoint::default() });
            endpoints.insert(address.to_owned(), new.clone());
            new
        })
    }
}

impl Route {
    pub(crate) fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Returns a number that changes whenever the connection is discarded as dead.
    pub(crate) fn generation(&self) -> u64 {
        self.endpoint.generation.load(Ordering::Relaxed)
    }

    /// The number of bytes that have arrived of an answer that is not complete yet; 0 where it is
    /// not certain for which request it is.
    pub(crate) fn received(&self) -> usize {
        let is_only_one = self.endpoint.unanswered.lock().count == 1;
        let connection = self.endpoint.open_connection().filter(|_| is_only_one);
        connection.map_or(0, |connection| connection.received())
    }

    /// Records a failure: for a while the other nodes are tried first.
    pub(crate) fn mark_failed(&self, why: &str) {
        self.endpoint.mark_failed(why);
    }

    /// Records an answer.
    pub(crate) fn mark_ok(&self) {
        *self.endpoint.failed.lock() = None;
        self.endpoint.is_suspected.store(false, Ordering::Relaxed);
        self.endpoint.unanswered.lock().since = Some(Instant::now());
    }
}

impl Ord for Route {
    fn cmp(&self, other: &Self) -> cmp::Ordering {
        self.address().cmp(other.address())
    }
}

impl PartialOrd for Route {
    fn partial_cmp(&self, other: &Self) -> Option<cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        self.address() == other.address()
    }
}

impl Eq for Route {}

impl Endpoint {
    /// Returns the dial in progress, or starts one. It runs in a task of its own, so a dial that
    /// takes longer than one request waits still yields a connection for the next.
    fn dial(
        self: &Arc<Self>,
        connecting: ConnectOptions,
        wrong_node: Option<NodeId>,
    ) -> Shared<Dial> {
        let mut dialling = self.dialling.lock();
        if let Some(dial) = dialling.as_ref().and_then(WeakShared::upgrade) {
            return dial;
        }
        let dial = self.clone().open(connecting, wrong_node).boxed().shared();
        *dialling = dial.downgrade();
        drop(dialling);
        tokio::spawn(dial.clone());
        dial
    }

    /// Stops using a connection. It closes when its requests in flight have ended: the node may
    /// only be paused, and closing it now would make the outcome of their writes unknown.
    fn discard(&self, dead: &Arc<Connection>) {
        if self.connection.lock().take_if(|current| Arc::ptr_eq(current, dead)).is_some() {
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Opens a connection, which replaces a pooled one to `wrong_node` or to another cluster.
    async fn open(
        self: Arc<Self>,
        connecting: ConnectOptions,
        wrong_node: Option<NodeId>,
    ) -> Result<Arc<Connection>, Arc<ConnectionError>> {
        // Another dial may have ended since the caller looked.
        let fits = |open: &Arc<Connection>| {
            connecting.cluster.is_none_or(|id| id == open.cluster())
                && Some(open.node()) != wrong_node
        };
        let opened = match self.open_connection().filter(fits) {
            Some(connection) => Ok(connection),
            None => Connection::open(&self.address, &connecting).await.map(Arc::new),
        };
        let opened = opened.inspect_err(|error| self.log_other_cluster(error)).map_err(Arc::new);
        *self.connection.lock() = opened.clone().ok();
        *self.failed.lock() = opened.is_err().then(Instant::now);
        let result = opened.as_ref().map(drop).map_err(|error| describe(error));
        *self.dialled.lock() = Some((Instant::now(), result));
        *self.dialling.lock() = None;
        opened
    }

    /// Unlike an outage, another cluster may need somebody to act, so it is logged when it appears.
    fn log_other_cluster(&self, error: &ConnectionError) {
        let last = self.dialled.lock().clone().and_then(|(_, result)| result.err());
        if is_other_cluster(error) && last != Some(describe(error)) {
            tracing::warn!(address = %self.address, %error, "skipping a node of another cluster");
        }
    }

    fn mark_failed(&self, why: &str) {
        tracing::trace!(address = %self.address, why, "a call failed");
        *self.failed.lock() = Some(Instant::now());
    }

    /// Returns the result of a dial that ended within [`REDIAL_AFTER`]. Failed requests do not
    /// extend that pause, or a busy client would never dial again.
    fn recent_dial(&self) -> Option<Result<(), String>> {
        let (ended, result) = self.dialled.lock().clone()?;
        (ended.elapsed() < REDIAL_AFTER).then_some(result)
    }

    fn is_avoided(&self, now: Instant) -> bool {
        self.has_failed_recently(now) || self.is_suspected.load(Ordering::Relaxed)
    }

    /// Returns whether the open connection leads to `node`, and is not avoided.
    fn reaches(&self, node: NodeId) -> bool {
        let is_connected = self.open_connection().is_some_and(|open| open.node() == node);
        is_connected && !self.is_avoided(Instant::now())
    }

    fn has_failed_recently(&self, now: Instant) -> bool {
        let failed = *self.failed.lock();
        failed.is_some_and(|at| now.saturating_duration_since(at) < FAILURE_PENALTY)
    }

    fn is_silent(&self, now: Instant, newest_ended: Option<Instant>) -> bool {
        let unanswered = self.unanswered.lock();
        let silent_since = unanswered.since.filter(|_| unanswered.count > 0);
        silent_since.is_some_and(|at| {
            let waited = now.saturating_duration_since(at);
            let is_overtaken = unanswered.count >= OVERTAKEN_THRESHOLD && newest_ended > Some(at);
            // Being overtaken means nothing long before a response is due.
            let is_nearly_due = waited + SILENT_AFTER >= unanswered.expected;
            waited >= unanswered.silent_after() || (is_overtaken && is_nearly_due)
        })
    }

    /// Returns the pooled connection, unless it must be replaced. An outdated one closes when its
    /// requests in flight have ended.
    fn open_connection(&self) -> Option<Arc<Connection>> {
        let pooled = self.connection.lock();
        pooled.as_ref().filter(|pooled| pooled.is_open() && !pooled.is_outdated()).cloned()
    }
}

/// Describes why a dial of a connected client has failed.
fn describe(error: &ConnectionError) -> String {
    if !is_other_cluster(error) {
        return error.to_string();
    }
    format!(
        "{error}; a client never switches clusters, so if its cluster was replaced, connect again \
         with a new client"
    )
}

fn is_other_cluster(error: &ConnectionError) -> bool {
    matches!(
        error,
        ConnectionError::Handshake(HandshakeError::Refused(Refused::WrongCluster { .. }))
    )
}

/// Asks a node for its layout until it answers, no member has its address, or the client is gone.
async fn probe_until_reachable(routes: Weak<Routes>, address: String) {
    while let Some(routes) = routes.upgrade() {
        if routes.probe(&address).await
            || !is_member_address(routes.directory().as_deref(), &address)
        {
            // A failure counts on for its time: a node whose shards hang still tells its layout.
            return routes.endpoint(&address).is_suspected.store(false, Ordering::Relaxed);
        }
        // An idle client would otherwise never learn that the node has moved or left.
        routes.maybe_refresh(DIRECTORY_MAX_AGE);
        drop(routes);
        sleep(PROBE_EVERY).await;
    }
}

/// Returns whether `directory` has a member at `address`. Requests go nowhere else, so only such
/// an address is worth probing repeatedly.
fn is_member_address(directory: Option<&Directory>, address: &str) -> bool {
    let mut members = directory.iter().flat_map(|directory| &directory.members);
    members.any(|member| *member.address == *address)
}

impl InFlight {
    /// Notes that the request has its result.
    pub(crate) fn end(mut self) {
        self.has_ended = true;
        if let Some(routes) = self.routes.upgrade() {
            let mut newest = routes.newest_ended.lock();
            *newest = (*newest).max(Some(self.sent));
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut unanswered = self.route.endpoint.unanswered.lock();
        let is_abandoned = !self.has_ended
            && unanswered.since.is_some_and(|at| at.elapsed() >= unanswered.silent_after());
        unanswered.count -= 1;
        drop(unanswered);
        if is_abandoned && let Some(routes) = self.routes.upgrade() {
            routes.suspect(self.route.address());
        }
    }
}

#[cfg(test)]
mod tests;
