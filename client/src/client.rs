//! The client: operations on keys. Success is an acknowledgement of a node, and nothing else.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    bucket::{BucketName, Kind},
    context::Context as CoreContext,
    key::Key,
    object::{Entry, Object},
    request::{Operation, Refusal, Request, Response},
    requests::retry::{Ambiguity, GRACE, PATIENCE},
};
use cartwheel_rpc::ids::new_put_id;
use futures::{FutureExt, future::BoxFuture};

use crate::{
    attempts::{Attempts, End},
    connection::Connecting,
    error::Error,
    route::Routes,
    service::{Directory, LocalNode},
    values::{Context, Found, Held, Options, Written},
};

/// A client's configuration.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The cluster, and the time limits of connecting.
    pub connecting: Connecting,
    /// The time for which a node may be silent before the next one is asked beside it, in a read or
    /// a cart operation. It doubles with every round.
    pub patience: Duration,
    /// The time beyond an operation's own for which its answer is waited for: a node answers
    /// *unavailable* just when the operation's time is over.
    pub grace: Duration,
    /// A node in this process. It is the first of a key's owners to be asked.
    pub local: Option<Arc<dyn LocalNode>>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self { connecting: Connecting::default(), patience: PATIENCE, grace: GRACE, local: None }
    }
}

/// A client of a cluster. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct Client {
    routes: Arc<Routes>,
    pub(crate) config: ClientConfig,
}

/// The result of a read, before it is decoded.
pub(crate) struct Read {
    pub(crate) object: Object,
    pub(crate) context: Context,
    pub(crate) owners: u8,
    pub(crate) fallbacks: u8,
}

impl Client {
    /// Connects to a cluster and fetches its layout from the nodes at these addresses
    /// (`host:port`).
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none of them answers.
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, Error> {
        Self::connect_with(addresses, ClientConfig::default()).await
    }

    /// Connects with a configuration.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none of them answers.
    pub async fn connect_with(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
    ) -> Result<Self, Error> {
        let seeds = addresses.into_iter().map(Into::into).collect();
        let routes = Arc::new(
            Routes::new(config.connecting.clone(), seeds).with_local(config.local.clone()),
        );
        let within = config.connecting.connect + config.connecting.handshake;
        routes.refresh(within.max(Duration::from_secs(5))).await.map_err(Error::Unreachable)?;
        Ok(Self { routes, config })
    }

    /// Returns the layout as this client knows it.
    pub fn directory(&self) -> Option<Arc<Directory>> {
        self.routes.directory()
    }

    /// Fetches the layout again.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no node answers.
    pub async fn refresh(&self) -> Result<Arc<Directory>, Error> {
        let within = self.config.connecting.connect * 2;
        self.routes.refresh(within).await.map_err(Error::Unreachable)
    }

    /// Reads a register.
    ///
    /// # Errors
    /// See [`Error`]; the outcome of a read is never unknown.
    pub async fn get(&self, key: &[u8], options: &Options) -> Result<Found, Error> {
        found(self.read(key, Operation::Get, options).await?)
    }

    /// Reads the own copy of the node that `options.target` names, merged with no other.
    ///
    /// # Errors
    /// See [`Error`]; the outcome of a read is never unknown.
    pub async fn get_local(
        &self,
        key: &[u8],
        options: &Options,
    ) -> Result<Held<Vec<Vec<u8>>>, Error> {
        self.held(key, Operation::GetLocal, options, values).await
    }

    /// Accepts the loss of what only damaged copies of a record held, at the owner that
    /// `options.target` names: its copy counts as whole again with what all other owners hold, and
    /// the others mend theirs from it. Returns the number of values or additions that are left.
    ///
    /// # Errors
    /// [`Error::Refused`] if that node's copy is not damaged or can be mended after all, or if
    /// another owner has not reported its copy in time. See [`Error`]; where no answer came,
    /// repeating it does no harm.
    pub async fn accept_loss(&self, key: &[u8], options: &Options) -> Result<Held<usize>, Error> {
        let left = |object: &Object| Ok(object.entries().len());
        self.held(key, Operation::AcceptLoss, options, left).await
    }

    /// Replaces the values that `context` covers by one value. Without a context nothing is
    /// replaced, and the value becomes a sibling.
    ///
    /// # Errors
    /// [`Error::Unknown`] if the write was sent and not acknowledged; it is not repeated then.
    pub async fn put(
        &self,
        key: &[u8],
        context: Option<&Context>,
        value: &[u8],
        options: &Options,
    ) -> Result<Written, Error> {
        let operation = Operation::Put {
            context: context.map(|context| context.0.clone()),
            put_id: new_put_id(),
            // The coordinator sets its own time.
            time_us: 0,
            value: Arc::from(value),
        };
        self.write(key, operation, options).await
    }

    /// Removes the values that `context` covers.
    ///
    /// # Errors
    /// [`Error::Unknown`] if the write was sent and not acknowledged; it is not repeated then.
    pub async fn delete(
        &self,
        key: &[u8],
        context: Option<&Context>,
        options: &Options,
    ) -> Result<Written, Error> {
        let context: Option<CoreContext> = context.map(|context| context.0.clone());
        self.write(key, Operation::Delete { context }, options).await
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
        match self.carry_out(request, options).await? {
            Response::Found { object, context, owners, fallbacks } => {
                Ok(Read { object, context: Context(context), owners, fallbacks })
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
    ) -> Result<Held<T>, Error> {
        let request = request(key, operation, None, options)?;
        let key = request.key.clone();
        match self.carry_out(request, options).await? {
            Response::Held { object, owes } => {
                let digest = object.digest(&key).0;
                let is_stored = owes > 0 || !object.is_new();
                let clock = object
                    .seen()
                    .dots()
                    .iter()
                    .map(|dot| (dot.actor.to_string(), dot.counter))
                    .collect();
                Ok(Held { content: content(&object)?, clock, digest, is_stored, owes })
            }
            other @ (Response::Found { .. } | Response::Written { .. } | Response::Refused(_)) => {
                Err(Error::Unexpected(other.to_string()))
            }
        }
    }

    pub(crate) async fn write(
        &self,
        key: &[u8],
        operation: Operation,
        options: &Options,
    ) -> Result<Written, Error> {
        let request = request(key, operation, options.w, options)?;
        match self.carry_out(request, options).await? {
            Response::Written { slots, nodes, zones } => Ok(Written { slots, nodes, zones }),
            other @ (Response::Found { .. } | Response::Held { .. } | Response::Refused(_)) => {
                Err(Error::Unknown(Ambiguity::Silence(format!("the node answered {other}"))))
            }
        }
    }

    /// Carries a request out at one node after the other until one answers it or the time is over.
    /// Boxed: else every caller's future holds it, and every caller's crate compiles it.
    fn carry_out(&self, request: Request, options: &Options) -> BoxFuture<'_, End> {
        self.routes.keep_fresh(false);
        Attempts::new(self, request, options).carry_out(options.timeout).boxed()
    }
}

fn request(
    key: &[u8],
    operation: Operation,
    quorum: Option<u8>,
    options: &Options,
) -> Result<Request, Error> {
    let bucket = BucketName::new(&options.bucket)
        .ok_or_else(|| Error::BucketName(options.bucket.clone()))?;
    let key = Key::new(bucket, key);
    Ok(Request { key, operation, quorum, strict: options.strict, timeout_ms: 0 })
}

fn found(read: Read) -> Result<Found, Error> {
    let values = values(&read.object)?;
    let Read { context, owners, fallbacks, .. } = read;
    Ok(Found { values, context, owners, fallbacks })
}

fn values(object: &Object) -> Result<Vec<Vec<u8>>, Error> {
    if object.entries().iter().any(|(_, entry)| matches!(entry, Entry::Addition(_))) {
        return Err(Error::Refused(Refusal::WrongKind(Kind::Cart)));
    }
    Ok(object.values().iter().map(|value| value.bytes.to_vec()).collect())
}
