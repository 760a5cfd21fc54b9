//! The client, its configuration, and operations on registers.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    bucket::{Bucket, Kind},
    client::retry::{Ambiguity, Candidate, DIRECTORY_MAX_AGE, GRACE, HEDGE_DELAY, Policy},
    id::AddId,
    object::{Entry, Object},
    request::{Operation, Refusal, Request, Response},
};
use cartwheel_rpc::ids::new_put_id;
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    attempts::{self, OperationResult},
    clocks::Reading,
    connection::ConnectOptions,
    error::{ConnectError, Error},
    route::Routes,
    service::{Directory, LocalNode},
    values::{Context, Found, LocalReplica, Options, Target, Written},
};

/// Configuration for [`Client::connect_with`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The expected cluster, TLS and connection timeouts.
    pub connecting: ConnectOptions,
    /// The minimum time that a read or cart operation waits for a node before it is also sent to
    /// the next one. The wait is twice the measured response time, up to one second or a quarter of
    /// the timeout, and doubles after each round over all nodes. Defaults to 100 ms.
    ///
    /// Up to one request in 200 is hedged early: after four times the measured response time, but
    /// no sooner than a tenth of this delay.
    pub hedge_delay: Duration,
    /// How long to wait for a response beyond [`Options::timeout`]. A node reports a missed quorum
    /// only when that timeout expires, and the report needs time to arrive. The measured round trip
    /// is added. Defaults to 250 ms.
    pub grace: Duration,
    /// A node in the same process. It is called without a connection, and preferred for the keys
    /// that it owns.
    #[doc(hidden)]
    pub local: Option<Arc<dyn LocalNode>>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            connecting: ConnectOptions::default(),
            hedge_delay: HEDGE_DELAY,
            grace: GRACE,
            local: None,
        }
    }
}

/// A handle to a Cartwheel cluster.
///
/// The client keeps one multiplexed connection per node and reconnects on demand. Cloning is cheap,
/// and clones share the connections, the cached layout and the retry budget.
#[derive(Clone)]
pub struct Client {
    routes: Arc<Routes>,
    pub(crate) config: ClientConfig,
    /// The last reading of the cluster's time.
    pub(crate) reading: Arc<Mutex<Option<Reading>>>,
}

/// The result of a read, before it is decoded.
pub(crate) struct Read {
    pub(crate) object: Object,
    pub(crate) context: Context,
    pub(crate) owners: u8,
    pub(crate) fallbacks: u8,
    pub(crate) degraded: bool,
    pub(crate) forgotten: Option<AddId>,
}

impl Client {
    /// Connects to a cluster with the default configuration.
    ///
    /// `addresses` are seed nodes, as `host:port`. The client dials them all, fetches the layout
    /// from the first one that responds, and discovers the other nodes from it. A host name may
    /// stand for several nodes, which are all tried unless [`ConnectOptions::address_translator`]
    /// is set.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no seed returns a layout, and [`Error::Invalid`] if the
    /// seeds lead to two clusters. [`ConnectOptions::cluster`] chooses between them. Without it, a
    /// seed that the responding cluster does not list is awaited until its dial ends. If another
    /// slow seed reveals a second cluster later, all operations fail with that error.
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, Error> {
        Self::connect_with(addresses, ClientConfig::default()).await
    }

    /// Connects to a cluster like [`Client::connect`], with the given configuration.
    ///
    /// # Errors
    /// Fails like [`Client::connect`].
    pub async fn connect_with(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
    ) -> Result<Self, Error> {
        Ok(Self::open(addresses.into_iter().map(Into::into).collect(), config).await?)
    }

    /// Connects like [`Client::connect_with`], for a caller that explains failures.
    ///
    /// # Errors
    /// Fails if no seed returns a layout, or if the seeds lead to two clusters.
    #[doc(hidden)]
    pub async fn open(seeds: Vec<String>, config: ClientConfig) -> Result<Self, ConnectError> {
        let names: Vec<&str> = seeds.iter().map(String::as_str).collect();
        config.connecting.await_names(&names, 1).await;

        let routes = Arc::new(
            Routes::new(config.connecting.clone(), seeds).with_local(config.local.clone()),
        );
        let timeout = config.connecting.connect.saturating_add(config.connecting.handshake);
        routes.connect(timeout.max(Duration::from_secs(5))).await?;
        Ok(Self { routes, config, reading: Arc::default() })
    }

    /// Dials every address behind the seeds, however slow. If most are silent and not listed by the
    /// cluster, returns those: they may be the rest of the right cluster (I1).
    ///
    /// # Errors
    /// Fails if the seeds lead to two clusters.
    #[doc(hidden)]
    pub async fn silent_majority(&self) -> Result<Option<Vec<String>>, ConnectError> {
        let mut addresses = self.routes.account_for_seeds().await?;
        let total = addresses.len();
        addresses.retain(|_, is_accounted_for| !*is_accounted_for);
        Ok((2 * addresses.len() > total).then(|| addresses.into_keys().collect()))
    }

    /// Returns the cached layout, which may be out of date. Requests refresh it in the background
    /// every few seconds.
    pub fn directory(&self) -> Option<Arc<Directory>> {
        self.routes.directory()
    }

    /// Returns how many times this client and its clones have sent a request to a further node
    /// while they still waited for another.
    pub fn hedges(&self) -> u64 {
        self.routes.budget().hedges()
    }

    /// Fetches the layout from the cluster, updates the cache and returns it.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node returns a layout.
    pub async fn refresh(&self) -> Result<Arc<Directory>, Error> {
        let timeout = self.config.connecting.connect.saturating_mul(2);
        self.routes.refresh(timeout).await.map_err(Error::Unreachable)
    }

    /// Reads a register and returns its values with their causal context.
    ///
    /// A missing or deleted key has no values. Concurrent writes are returned as siblings; see
    /// [`Client::resolve`] for merging them.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if fewer than R replicas respond in time,
    /// [`Error::Unreachable`] if no node responds, and [`Error::Refused`] for an invalid request.
    /// Reads are always safe to retry.
    pub async fn get(&self, key: impl AsRef<[u8]>, options: &Options) -> Result<Found, Error> {
        found(self.read(key.as_ref(), Operation::Get, options).await?)
    }

    /// Reads one node's replica of a register, without a quorum or read repair. Select the node
    /// with [`Target::Only`](crate::Target::Only).
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond, and [`Error::Refused`] if the
    /// request is invalid or the replica is corrupt. It is safe to retry.
    pub async fn get_local(
        &self,
        key: impl AsRef<[u8]>,
        options: &Options,
    ) -> Result<LocalReplica<Vec<Vec<u8>>>, Error> {
        self.held(key.as_ref(), Operation::GetLocal, options, values).await
    }

    /// Accepts the loss of the data that only corrupt replicas of a key held.
    ///
    /// The owner selected by [`Options::target`] rebuilds its replica from what the other owners
    /// still have, and they repair theirs from it. The result's `content` is the number of values
    /// or additions that remain. With TLS this requires an admin certificate.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the replica is not corrupt, can still be repaired without
    /// loss, or another owner does not respond in time. It is safe to retry.
    pub async fn accept_loss(
        &self,
        key: impl AsRef<[u8]>,
        options: &Options,
    ) -> Result<LocalReplica<usize>, Error> {
        let left = |object: &Object| Ok(object.entries().len());
        self.held(key.as_ref(), Operation::AcceptLoss, options, left).await
    }

    /// Writes a value to a register, and returns once W replicas have made it durable.
    ///
    /// The value replaces the values that `context` covers, so pass the context of the preceding
    /// read. Without a context nothing is replaced, and the value becomes a sibling of any existing
    /// ones. Keys are limited to 1 KiB and values to 1 MiB.
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the write was sent but not acknowledged. The client does not
    /// retry it, because that could create a duplicate sibling; read the key to find out. After any
    /// other error nothing was written. After [`Refusal::TooManySiblings`], read the key again and
    /// retry with the new context. Returns [`Error::Invalid`] in an atomic bucket.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        context: Option<&Context>,
        value: &[u8],
        options: &Options,
    ) -> Result<Written, Error> {
        self.refuse_atomic(options).await?;
        self.put_unchecked(key.as_ref(), context, value, options).await
    }

    /// Like [`Client::put`], in any bucket.
    pub(crate) async fn put_unchecked(
        &self,
        key: &[u8],
        context: Option<&Context>,
        value: &[u8],
        options: &Options,
    ) -> Result<Written, Error> {
        let context = context.map(|context| context.0.clone());
        let operation = Operation::put(context, new_put_id(), value);
        self.write(key, operation, options).await
    }

    /// Deletes the values of a register that `context` covers, and returns once W replicas have
    /// made the deletion durable. Values written concurrently survive.
    ///
    /// The context is that of a [`Client::get`]. If that read was stale or
    /// [degraded](Found::degraded), the values that it missed survive too.
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the deletion was sent but not acknowledged; it is safe to
    /// retry with the same context. After any other error nothing was deleted. Returns
    /// [`Error::Invalid`] in an atomic bucket.
    pub async fn delete(
        &self,
        key: impl AsRef<[u8]>,
        context: &Context,
        options: &Options,
    ) -> Result<Written, Error> {
        self.refuse_atomic(options).await?;
        let operation = Operation::delete(context.0.clone());
        self.write(key.as_ref(), operation, options).await
    }

    /// Returns the definition of the bucket of `options`. The layout is fetched only if the cached
    /// one lacks the bucket, so settings that can change may be out of date.
    ///
    /// # Errors
    /// Returns [`Refusal::UnknownBucket`] if the fetched layout lacks it too, and
    /// [`Error::Unreachable`] if no node returns one in time.
    pub async fn bucket(&self, options: &Options) -> Result<Bucket, Error> {
        let find = |directory: Arc<Directory>| directory.bucket(&options.bucket).cloned();
        if let Some(bucket) = self.directory().and_then(find) {
            return Ok(bucket);
        }
        options.bucket_name()?;
        let fetched = self.routes.refresh(options.timeout).await.map_err(Error::Unreachable)?;
        find(fetched).ok_or(Error::Refused(Refusal::UnknownBucket))
    }

    /// Refuses a plain write that would corrupt an atomic register (rule A3).
    pub(crate) async fn refuse_atomic(&self, options: &Options) -> Result<(), Error> {
        if !self.bucket(options).await?.is_atomic {
            return Ok(());
        }
        let bucket = &options.bucket;
        Err(Error::Invalid(format!("the bucket {bucket} is atomic, so a write needs a condition")))
    }

    pub(crate) fn routes(&self) -> &Arc<Routes> {
        &self.routes
    }

    /// Every known address, the most promising first.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.routes.addresses()
    }

    pub(crate) async fn read(
        &self,
        key: &[u8],
        operation: Operation,
        options: &Options,
    ) -> Result<Read, Error> {
        let request = request(key, operation, options.r, options)?;
        match self.execute(request, options).await? {
            Response::Found { object, context, owners, fallbacks, degraded, forgotten } => {
                Ok(Read {
                    object,
                    context: Context(context),
                    owners,
                    fallbacks,
                    degraded,
                    forgotten,
                })
            }
            other @ (Response::Held { .. } | Response::Written { .. } | Response::Refused(_)) => {
                Err(Error::Unexpected(other.to_string()))
            }
        }
    }

    /// Runs an operation that returns one node's own copy, and decodes the copy with `content`.
    pub(crate) async fn held<T>(
        &self,
        key: &[u8],
        operation: Operation,
        options: &Options,
        content: impl FnOnce(&Object) -> Result<T, Error>,
    ) -> Result<LocalReplica<T>, Error> {
        let request = request(key, operation, None, options)?;
        let key = request.key.clone();
        match self.execute(request, options).await? {
            Response::Held { object, hint_targets } => {
                let digest = object.digest(&key).0;
                let is_stored = hint_targets > 0 || !object.is_new();
                Ok(LocalReplica {
                    content: content(&object)?,
                    clock: object.seen().dots().to_vec(),
                    digest,
                    is_stored,
                    hint_targets,
                })
            }
            other @ (Response::Found { .. } | Response::Written { .. } | Response::Refused(_)) => {
                Err(Error::Unexpected(other.to_string()))
            }
        }
    }

    /// Reads the replica of the node to which a write would be sent first, in a single attempt.
    /// Returns `None` if that fails for any reason.
    pub(crate) async fn peek(&self, key: &[u8], options: &Options) -> Option<Object> {
        let mut request = request(key, Operation::GetLocal, None, options).ok()?;
        request.strict = false;
        let now = Instant::now().into_std();
        let candidates = self.routes.candidates(&request.key, options.target, true, now);
        let first = candidates.into_iter().min_by_key(Candidate::rank)?.node;
        let options = options.clone().at(Target::Only(first.member?));
        match self.execute(request, &options).await.ok()? {
            Response::Held { object, .. } => Some(object),
            Response::Found { .. } | Response::Written { .. } | Response::Refused(_) => None,
        }
    }

    pub(crate) async fn write(
        &self,
        key: &[u8],
        operation: Operation,
        options: &Options,
    ) -> Result<Written, Error> {
        let request = request(key, operation, options.w, options)?;
        match self.execute(request, options).await? {
            Response::Written { slots, nodes, zones } => Ok(Written { slots, nodes, zones }),
            other @ (Response::Found { .. } | Response::Held { .. } | Response::Refused(_)) => {
                Err(Error::Unknown(Ambiguity::Silence(format!("the node answered {other}"))))
            }
        }
    }

    /// Carries a request out at one node after the other until one answers it or the time is over.
    /// Boxed: else every caller's future holds it, and every caller's crate compiles it.
    pub(crate) fn execute(
        &self,
        request: Request,
        options: &Options,
    ) -> BoxFuture<'_, OperationResult> {
        self.routes.maybe_refresh(DIRECTORY_MAX_AGE);
        let transfer_time = request.operation.transfer_time();
        let policy = Policy {
            timeout: options.timeout.saturating_add(transfer_time),
            hedge_delay: self.config.hedge_delay.saturating_add(transfer_time),
            grace: self.config.grace,
            is_single: matches!(options.target, Target::Only(_)),
        };
        attempts::execute(&self.routes, request, options.target, policy).boxed()
    }
}

fn request(
    key: &[u8],
    operation: Operation,
    quorum: Option<u8>,
    options: &Options,
) -> Result<Request, Error> {
    Ok(Request::new(options.key(key)?, operation, quorum, options.strict))
}

fn found(read: Read) -> Result<Found, Error> {
    let values = values(&read.object)?;
    let Read { context, owners, fallbacks, degraded, .. } = read;
    Ok(Found { values, context, owners, fallbacks, degraded })
}

fn values(object: &Object) -> Result<Vec<Vec<u8>>, Error> {
    if object.entries().iter().any(|(_, entry)| matches!(entry, Entry::Addition(_))) {
        return Err(Error::Refused(Refusal::WrongKind(Kind::Cart)));
    }
    Ok(object.values().iter().map(|value| value.bytes.to_vec()).collect())
}
