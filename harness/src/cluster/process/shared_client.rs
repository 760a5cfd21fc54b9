//! One instance of the client library, shared by all workers of a campaign, or of one zone.

use std::sync::Arc;

use anyhow::Context as _;
use cartwheel_campaign::{
    cluster_api::{
        Action, AtomicAction, Call, CallError, CallResponse, LocalCopy,
        cart::{parse_change, to_item, to_line},
    },
    fault::NodeNumber,
};
use cartwheel_checker::cart::Shown;
use cartwheel_client::{
    Atomic, AtomicError, Cart, Client, ConnectOptions, Context, Error, Kind, LocalReplica, NodeId,
    Options, Target, Update, service::Directory,
};
use cartwheel_protocol::client::retry::Failure;
use cartwheel_traffic::client::LazyClient;

use crate::cluster::process::Roster;

/// One client of the library and its connections, for all clients of a cluster.
pub struct SharedClient {
    roster: Arc<Roster>,
    pub(crate) library: LazyClient,
}

impl SharedClient {
    /// A client for the nodes of a roster. The addresses are those of its first nodes.
    pub fn with_roster(
        addresses: Vec<String>,
        roster: Arc<Roster>,
        connecting: ConnectOptions,
    ) -> Self {
        Self { roster, library: LazyClient::new(addresses, connecting) }
    }

    /// The library's client, connected when it is first used.
    ///
    /// # Errors
    /// No node tells the layout.
    pub async fn connect(&self) -> Result<Client, Error> {
        Ok(self.library.connect().await?)
    }

    /// Executes one operation.
    ///
    /// # Errors
    /// It did not happen, or its outcome is unknown.
    pub async fn call(&self, call: Call) -> Result<CallResponse, CallError> {
        let client = self.connect().await.map_err(failed)?;
        let reads = matches!(call.action, Action::Read | Action::ReadLocal);
        let (r, w) = if reads { (call.quorum, None) } else { (None, call.quorum) };
        let options = Options {
            bucket: call.bucket.clone(),
            r,
            w,
            strict: call.strict,
            timeout: call.timeout,
            target: self.target(call.node, call.only)?,
        };
        let is_cart = client
            .directory()
            .and_then(|directory| {
                directory.bucket(&call.bucket).map(|bucket| bucket.kind == Kind::Cart)
            })
            .unwrap_or(false);
        carry_out(&client, is_cart, call, options).await
    }

    /// The owners of a key.
    ///
    /// # Errors
    /// The layout is not known, or lists a node that is not of this cluster.
    pub async fn owners(&self, bucket: &str, key: &str) -> anyhow::Result<Vec<NodeNumber>> {
        let client = self.connect().await?;
        let known = client.directory().context("no layout is known")?;
        if let Ok(owners) = self.owners_in(&known, bucket, key) {
            return Ok(owners);
        }
        // Where nobody has asked since, the client still has a layout with members that have left.
        self.owners_in(&*client.refresh().await?, bucket, key)
    }

    fn owners_in(
        &self,
        directory: &Directory,
        bucket: &str,
        key: &str,
    ) -> anyhow::Result<Vec<NodeNumber>> {
        let owners = directory.owners_of(bucket, key.as_bytes());
        let owners = owners.context("there is no such bucket")?;
        let number =
            |node: u64| self.roster.present_slot(node).context("an owner is a stranger or gone");
        owners.iter().map(|member| number(member.id.0)).collect()
    }

    /// Returns the nodes that the library may ask. A client that is not pinned fails over if its
    /// first choice has left the cluster.
    fn target(&self, first: Option<NodeNumber>, is_pinned: bool) -> Result<Target, CallError> {
        let Some(node) = first else { return Ok(Target::Owners) };
        match (self.roster.node(node).map(NodeId), is_pinned) {
            (Some(id), true) => Ok(Target::Only(id)),
            (Some(id), false) => Ok(Target::First(id)),
            (None, true) => Err(CallError::new(true, format!("there is no node {node}"))),
            (None, false) => Ok(Target::Owners),
        }
    }
}

async fn carry_out(
    client: &Client,
    is_cart: bool,
    call: Call,
    options: Options,
) -> Result<CallResponse, CallError> {
    let key = call.key.into_bytes();
    match call.action {
        Action::Read if is_cart => {
            read_cart(&resume(client.cart_with(key, options), call.token)?).await
        }
        Action::ReadLocal if is_cart => {
            let held = client.cart_with(key, options).show_local().await.map_err(failed)?;
            let copy = Some(own_copy(&held));
            let items = held.content.iter().flat_map(|line| &line.additions).map(to_item).collect();
            Ok(CallResponse::stored_cart(items, copy))
        }
        Action::Read => {
            let found = client.get(&key, &options).await.map_err(failed)?;
            let context = Some(found.context.to_bytes());
            Ok(CallResponse::Register { values: found.values, context, copy: None })
        }
        Action::ReadLocal => {
            let held = client.get_local(&key, &options).await.map_err(failed)?;
            let copy = Some(own_copy(&held));
            Ok(CallResponse::Register { values: held.content, context: None, copy })
        }
        Action::Change { cancel, add } => {
            let (cancel, add) = parse_change(&cancel, add)?;
            let cart = resume(client.cart_with(key, options), call.token)?;
            cart.change(&cancel, add.as_slice()).await.map_err(failed)?;
            Ok(CallResponse::Changed { token: cart.session_token().map_err(failed)?.into_bytes() })
        }
        Action::Put { context, value } => {
            let context =
                context.as_deref().map(Context::from_bytes).transpose().map_err(failed)?;
            let written = client.put(&key, context.as_ref(), &value, &options).await;
            written.map(|_| CallResponse::Written).map_err(failed)
        }
        Action::Atomic(action) => {
            Box::pin(execute_atomic(&client.atomic(options), &key, action)).await
        }
    }
}

/// Continues the session of `token` on a new handle.
fn resume(cart: Cart, token: Option<Vec<u8>>) -> Result<Cart, CallError> {
    if let Some(token) = token {
        cart.resume_session(&String::from_utf8_lossy(&token)).map_err(failed)?;
    }
    Ok(cart)
}

async fn read_cart(cart: &Cart) -> Result<CallResponse, CallError> {
    let contents = cart.show().await.map_err(failed)?;
    let additions = contents.items.iter().flat_map(|line| &line.additions);
    let stored = additions.filter(|added| !contents.from_session.contains(&added.add_id));
    let shown = Shown {
        lines: contents.items.iter().map(to_line).collect(),
        is_degraded: contents.degraded,
        is_truncated: cart.is_session_truncated(),
    };
    Ok(CallResponse::Cart {
        items: stored.chain(&contents.hidden).map(to_item).collect(),
        shown: Some(shown),
        token: Some(cart.session_token().map_err(failed)?.into_bytes()),
        copy: None,
    })
}

async fn execute_atomic(
    atomic: &Atomic,
    key: &[u8],
    action: AtomicAction,
) -> Result<CallResponse, CallError> {
    let failed = |error: AtomicError| {
        CallError::new(!matches!(error, AtomicError::Unknown(_)), error.to_string())
    };
    if action == AtomicAction::Read {
        let current = atomic.get(key).await.map_err(failed)?;
        return AtomicAction::decode(current.value.as_deref()).map(CallResponse::Value);
    }
    match atomic.update(key, |old| action.new_value(old).map_or(Update::Abort, Update::Set)).await {
        Ok(_) => Ok(CallResponse::Written),
        Err(AtomicError::ConditionFailed(_)) => Ok(CallResponse::ConditionFailed),
        Err(error) => Err(failed(error)),
    }
}

fn own_copy<T>(held: &LocalReplica<T>) -> LocalCopy {
    let digest = format!("{:032x}", held.digest);
    LocalCopy { digest, is_stored: held.is_stored, hint_targets: held.hint_targets }
}

fn failed(error: Error) -> CallError {
    match error {
        Error::Refused(refusal) => Failure::Refused(refusal).into(),
        Error::Unknown(ambiguity) => Failure::Unknown(ambiguity).into(),
        Error::Unreachable(why) => Failure::Unreachable(why).into(),
        Error::Unavailable { .. }
        | Error::CorruptContext
        | Error::Forbidden
        | Error::BucketName(_)
        | Error::Unexpected(_)
        | Error::BadValue(_)
        | Error::Contended
        | Error::Invalid(_)
        | _ => CallError::new(error.is_definite(), error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_pinned_client_fails_if_its_node_has_left() {
        let client =
            SharedClient::with_roster(Vec::new(), Arc::default(), ConnectOptions::default());
        assert_matches!(client.target(Some(NodeNumber(2)), false), Ok(Target::Owners));
        assert!(client.target(Some(NodeNumber(2)), true).is_err());
    }
}
