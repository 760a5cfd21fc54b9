//! Workloads: the operations that clients issue, and how they are executed on a cluster.
//!
//! Three workloads modify shopping carts and are verified by the same checker. They differ in how a
//! cart is stored: as the built-in cart type, or in a register whose siblings the client merges.
//! The two cas workloads read, write and compare-and-set integers, and are checked for
//! linearizability. `set` and `register` are `cart` and `cas-register` for other stores that lack
//! removals or compare-and-set.

mod blob;
mod carts;
pub(crate) mod cas;
mod mix;
mod versions;

use std::{str::FromStr, time::Duration};

use cartwheel_checker::cart::{CartValue, Item, Shown};
use cartwheel_protocol::bucket::{Bucket, BucketName, Conflict, Kind, Spread};
use serde::{Deserialize, Serialize};

pub use carts::Carts;
pub use mix::{Generator, Mix, Operation};
pub use versions::VersionCounts;

use crate::{
    cluster_api::{Action, Call, CallError, CallResponse, Cluster, LocalCopy},
    fault::{NodeNumber, ZoneNumber},
};

/// The bucket of the `cart` workload: built in.
pub const CART_BUCKET: &str = "carts";
/// The bucket that replaces it on real nodes if N is not 3, which a built-in bucket's always is.
pub const CUSTOM_CART_BUCKET: &str = "custom-carts";
/// The bucket of `paper-cart` and `cas-sloppy`: a register with siblings.
pub const PAPER_BUCKET: &str = "paper";
/// The bucket of the `lww-cart` workload: a register where the last write wins.
pub const LWW_BUCKET: &str = "lww";
/// The bucket of the `cas-register` workload: atomic registers.
pub const ATOMIC_BUCKET: &str = "atomic";

cartwheel_args::named_enum! {
    /// The kind of data and operations that clients use.
    #[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Workload {
        /// Carts stored in the built-in cart type, which adds and cancels by `add_id`.
        Cart = "cart",
        /// Carts stored in registers, with siblings merged by the client (the paper's §4.4). No
        /// addition is lost, but removed items may reappear.
        PaperCart = "paper-cart",
        /// Carts stored in last-write-wins registers. This loses additions, and so is a negative
        /// control for the checker.
        LwwCart = "lww-cart",
        /// Reads, writes and compare-and-set on atomic registers.
        CasRegister = "cas-register",
        /// The same operations as plain sloppy gets and puts: the control, which is not
        /// linearizable.
        CasSloppy = "cas-sloppy",
        /// A grow-only set: carts without removals.
        Set = "set",
        /// A read/write register: `cas-register` without compare-and-set.
        Register = "register",
    }
}

/// The options of a client's requests.
#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    /// The client's zone; with `None`, no node is far from it.
    pub zone: Option<ZoneNumber>,
    /// The node to try first; with `None`, the client library chooses.
    pub node: Option<NodeNumber>,
    /// Whether failover to other nodes is disabled.
    pub only: bool,
    /// Whether to use the HTTP API instead of the client library.
    pub is_http: bool,
    /// Whether to use a strict quorum.
    pub strict: bool,
    /// The sloppy read quorum; `None` uses the bucket's default.
    pub r: Option<u8>,
    /// The sloppy write quorum; `None` uses the bucket's default.
    pub w: Option<u8>,
    /// Timeout of one operation.
    pub timeout: Duration,
}

/// A cart operation that succeeded.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Completed {
    /// The value of its completion. That of a read is what the store returned.
    pub value: CartValue,
    /// What a read showed the client, if the store has sessions.
    pub shown: Option<Shown>,
    /// The session's next token, if the store has sessions.
    pub token: Option<Vec<u8>>,
}

/// What the store returned for a read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stored {
    /// The cart's additions, in no order.
    pub items: Vec<Item>,
    /// The replica's metadata, for a local read.
    pub copy: Option<LocalCopy>,
    /// The number of versions that were merged; 0 if the cart is not stored in a register.
    pub versions: usize,
}

impl Stored {
    /// Converts the outcome of a read. An error is definite, because a read has no effect.
    fn new(outcome: Result<CallResponse, CallError>) -> Result<Self, CallError> {
        let definite = |error: CallError| CallError { definite: true, ..error };
        match outcome.map_err(definite)? {
            CallResponse::Cart { items, copy, .. } => Ok(Self { items, copy, versions: 0 }),
            CallResponse::Register { values, copy, .. } => {
                let items = blob::merge(&values).map_err(definite)?;
                Ok(Self { items, copy, versions: values.len() })
            }
            CallResponse::Changed { .. }
            | CallResponse::Written
            | CallResponse::Value(_)
            | CallResponse::ConditionFailed => {
                Err(definite(unexpected("the response to a read is not a cart")))
            }
        }
    }
}

impl Workload {
    /// Whether the workload operates on carts.
    pub fn has_carts(self) -> bool {
        !self.is_cas()
    }

    /// Whether the workload operates on registers, which the `cas-register` checker judges.
    pub fn is_cas(self) -> bool {
        matches!(self, Self::CasRegister | Self::CasSloppy | Self::Register)
    }

    /// Returns the noun for acknowledged operations in progress and error messages.
    pub fn acknowledged_noun(self) -> &'static str {
        if self.is_cas() { "write" } else { "addition" }
    }

    /// Returns the store key for a register number in the history.
    pub fn register_name(key: i64) -> String {
        format!("register-{key}")
    }

    /// Returns the workload's bucket.
    pub fn bucket(self) -> &'static str {
        match self {
            Self::Cart | Self::Set => CART_BUCKET,
            Self::PaperCart | Self::CasSloppy => PAPER_BUCKET,
            Self::LwwCart => LWW_BUCKET,
            Self::CasRegister | Self::Register => ATOMIC_BUCKET,
        }
    }

    /// Returns the buckets of a cluster that runs this workload, which include its own.
    pub fn buckets(self, n: u8, spread: Spread) -> Vec<Bucket> {
        let named = |name: &str, kind, conflict| Bucket {
            conflict,
            spread,
            is_atomic: name == ATOMIC_BUCKET,
            ..Bucket::new(BucketName::new(name).expect("a valid name"), kind, n)
        };
        let with_siblings =
            if self.bucket() == ATOMIC_BUCKET { ATOMIC_BUCKET } else { PAPER_BUCKET };
        vec![
            named(CART_BUCKET, Kind::Cart, Conflict::Siblings),
            named(LWW_BUCKET, Kind::Register, Conflict::LastWriteWins),
            named(with_siblings, Kind::Register, Conflict::Siblings),
        ]
    }

    /// Executes one operation on a cart, in the session of `token`. Its reads of a register are
    /// counted in `versions`.
    ///
    /// # Errors
    /// Fails if the operation failed or its outcome is unknown; see [`CallError::definite`].
    pub async fn execute(
        self,
        cluster: &dyn Cluster,
        operation: &CartValue,
        options: CallOptions,
        token: Option<Vec<u8>>,
        versions: &VersionCounts,
    ) -> Result<Completed, CallError> {
        let cart = operation.cart();
        let call = |action| Call { token, ..options.call(self.bucket(), cart, action) };
        let mut completed = Completed { value: operation.clone(), shown: None, token: None };
        if let CartValue::Read { items, .. } = &mut completed.value {
            let mut response = cluster.call(call(Action::Read)).await;
            if let Ok(CallResponse::Cart { shown, token, .. }) = &mut response {
                completed.shown = shown.take();
                completed.token = token.take();
            }
            let stored = Stored::new(response)?;
            versions.record(stored.versions);
            *items = Some(stored.items);
        } else if self.bucket() != CART_BUCKET {
            blob::change(cluster, self.bucket(), operation, options, versions).await?;
        } else if let CallResponse::Changed { token } =
            cluster.call(call(cart_change(operation))).await?
        {
            completed.token = Some(token);
        }
        Ok(completed)
    }

    /// Reads a cart from a quorum or from one node's local copy, depending on `action`. It presents
    /// no session token.
    ///
    /// # Errors
    /// Fails if the read fails. The error is always definite, because a read has no effect.
    pub async fn show(
        self,
        cluster: &dyn Cluster,
        cart: &str,
        action: Action,
        options: CallOptions,
    ) -> Result<Stored, CallError> {
        Self::read(cluster, options.call(self.bucket(), cart, action)).await
    }

    /// Like [`Workload::show`], for a call that is already built.
    pub(crate) async fn read(cluster: &dyn Cluster, call: Call) -> Result<Stored, CallError> {
        Stored::new(cluster.call(call).await)
    }
}

impl CallOptions {
    /// Returns the options of a sloppy call at any node, with the bucket's quorums.
    pub const fn new(timeout: Duration) -> Self {
        Self {
            zone: None,
            node: None,
            only: false,
            is_http: false,
            strict: false,
            r: None,
            w: None,
            timeout,
        }
    }

    /// Builds a call with these options.
    pub fn call(&self, bucket: &str, key: &str, action: Action) -> Call {
        let quorum = match &action {
            Action::Read => self.r,
            Action::ReadLocal | Action::Atomic(_) => None,
            Action::Change { .. } | Action::Put { .. } => self.w,
        };
        Call {
            zone: self.zone,
            node: self.node,
            only: self.only,
            is_http: self.is_http,
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            action,
            token: None,
            strict: self.strict,
            quorum: quorum.filter(|_| !self.strict),
            timeout: self.timeout,
        }
    }
}

/// Converts an operation into an action on the built-in cart type.
fn cart_change(operation: &CartValue) -> Action {
    match operation.clone() {
        CartValue::Add { item, .. } => Action::Change { cancel: Vec::new(), add: Some(item) },
        CartValue::Cancel { add_ids, .. } => Action::Change { cancel: add_ids, add: None },
        CartValue::Change { cancel, add, .. } => Action::Change { cancel, add },
        CartValue::Read { .. } => Action::Read,
    }
}

fn unexpected(message: &str) -> CallError {
    CallError::new(false, message)
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let unknown = || cartwheel_args::unknown_name("workload", name, &Self::ALL.map(Self::name));
        Self::named(name).ok_or_else(unknown)
    }
}

#[cfg(test)]
mod tests;
