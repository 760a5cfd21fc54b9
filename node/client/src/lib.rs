//! The Rust client for Cartwheel, a Dynamo-style key-value store.
//!
//! A [`Client`] caches the cluster layout and sends each request directly to an *owner* (a primary
//! replica) of its key. It fails over to other nodes, retries where that is safe, and reports
//! success only after a quorum has made the write durable. It requires a tokio runtime.
//!
//! # Example
//!
//! ```no_run
//! use cartwheel_client::{Client, Options};
//!
//! # async fn example() -> Result<(), cartwheel_client::Error> {
//! let client = Client::connect(["127.0.0.1:7400", "127.0.0.1:7401"]).await?;
//!
//! // A cart merges concurrent changes by itself.
//! let cart = client.cart("ann");
//! cart.add("milk", 2).await?;
//! for item in cart.show().await?.items {
//!     println!("{} × {}", item.quantity, item.sku);
//! }
//!
//! // A register returns concurrent values as siblings. A put with the read's context
//! // replaces them.
//! let options = Options::default();
//! let found = client.get("colour", &options).await?;
//! client.put("colour", Some(&found.context), b"red", &options).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The repository's `examples/` directory has complete programs, one of which merges siblings with
//! a [`Resolver`].
//!
//! # Consistency
//!
//! Requests use a *sloppy quorum* by default: a *fallback* replica stands in for an unreachable
//! owner. Writes then stay available during failures, and reads are eventually consistent. A
//! [`Cart`] handle still always shows its own changes. With
//! [`Options::strict`] only owners count, and a strict read sees every strict write that was
//! acknowledged before it began. [`Client::atomic`] builds linearizable registers on that, with
//! compare-and-swap.
//!
//! # Errors and retries
//!
//! The client retries with jittered backoff until [`Options::timeout`] expires. Hedges and retries
//! draw on a budget that all its clones share, and failover from a dead node is free. If many
//! operations are refused with [`Refusal::Overloaded`], most fail at once: send fewer. A write that
//! fails with [`Error::Unknown`] may still take effect; after any other error nothing has changed.
//!
//! | operation | retried by the client | after [`Error::Unknown`] |
//! | --- | --- | --- |
//! | reads | yes | does not occur |
//! | [`Cart::change`], [`Cart::cancel`] | yes | retry with the same ids |
//! | [`Cart::add`] | yes | retry with the addition in its [`AddError`] |
//! | [`Cart::set_quantity`] | yes | call it again, on the same handle |
//! | [`Client::put`] | only if definitely not applied | read the key again |
//! | [`Client::delete`] | only if definitely not applied | retry with the same context |
//!
//! Dropping the future of a write also leaves its outcome unknown.
//!
//! # Administration
//!
//! [`Client`] also reports the cluster's state ([`Client::members`]), changes its layout
//! ([`Client::stage`]) and waits for replication ([`Client::barrier`]). The wire types that these
//! methods use are re-exported from `cartwheel-rpc`.
//!
//! # Testing
//!
//! [`DevCluster`] starts a temporary cluster inside a test.
//!
//! # Logging
//!
//! tarpc creates a tracing span for every call, which costs about as much as the call itself. Add
//! [`TARPC_LOG_FILTER`] to the log filter to disable them.

mod add_id;
mod admin;
mod atomic;
mod attempts;
mod attributes;
mod barrier;
mod bootstrap;
mod cart;
mod client;
mod clocks;
mod connection;
mod cuts;
mod dev_cluster;
mod error;
mod expiry;
mod listing;
mod resolver;
mod route;
mod values;
#[doc(hidden)]
pub mod verdict;

pub use add_id::check_add_id;
pub use admin::NodeReport;
pub use atomic::{Atomic, AtomicError};
pub use attributes::normalize_attributes;
pub use barrier::NotConverged;
pub use bootstrap::{BootstrapError, BootstrapOptions, Bootstrapped, bootstrap_cluster};
pub use cart::{AddError, Added, Cart, CartContents};
pub use cartwheel_atomic::{Update, Versioned};
/// Protocol types that appear in this crate's API.
pub use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, SYSTEM_BUCKET, Spread},
    client::{cart::Line, retry::Ambiguity},
    id::{AddId, ClusterId, NodeId, Zone},
    limits::{MAX_ADDITIONS, MAX_ATTRIBUTES, MAX_KEY, MAX_SKU, MAX_VALUE},
    membership::bootstrap::NewCluster,
    object::Addition,
    request::{CartLimit, Refusal},
    vector_clock::Dot,
};
/// The pool of memory for transfers, which the HTTP API shares with the RPC server.
#[doc(hidden)]
pub use cartwheel_rpc::pool;
pub use cartwheel_rpc::{
    TARPC_LOG_FILTER,
    ids::{add_id_text, new_add_id, new_add_id_at, new_change_id, parse_add_id, parse_node_id},
    members::{self, Progress},
    reaping,
    service::Directory,
    tls::{Role, Tls, TlsError},
};
pub use client::{Client, ClientConfig};
pub use connection::{AddressTranslator, ConnectOptions, ConnectionError};
pub use dev_cluster::DevCluster;
pub use error::Error;
pub use expiry::Expired;
pub use listing::Listing;
pub use resolver::{Resolved, Resolver};
pub use values::{Context, Found, LocalReplica, Options, Target, Written};

// For Cartwheel's own crates. Hidden items may change in any release.
#[doc(hidden)]
pub use {
    barrier::obstacles,
    cartwheel_rpc::{
        connect::CertificateProblem,
        copies,
        error_code::ErrorCode,
        handshake, http_route,
        ids::new_put_id,
        ports, reload, service,
        tls::{read_names, read_pem},
    },
    connection::{Attempt, Connection},
    error::ConnectError,
    listing::{PageMismatch, check_page},
};
