//! The client library: operations on keys and carts, and what operators ask of a cluster.
//!
//! An application uses [`Client`]: it goes straight to an owner of the key, retries what may be
//! retried, and never reports success without an acknowledgement. `examples/` shows a cart, a
//! session and a catalogue.
//!
//! The client knows the layout, so a request needs no hop of its own to find an owner. What goes
//! over the wire is in `cartwheel-rpc`; the parts of it that callers need are here under the same
//! names.
//!
//! tarpc writes a tracing span for every call; run with the filter `tarpc=warn`
//! ([`TARPC_LOG_FILTER`]), for its spans cost about as much as the calls.

mod admin;
mod attempts;
mod bootstrap;
mod cart;
mod client;
mod connection;
mod error;
mod listing;
mod quiet;
mod resolver;
mod route;
mod values;
pub mod verdict;

pub use admin::NodeReport;
pub use bootstrap::bootstrap_cluster;
pub use cart::{Added, Cart, Item, Removed, Shown};
/// The core's types that this crate's functions take and return.
pub use cartwheel_protocol::{
    id::{AddId, NodeId},
    limits::MAX_SKU,
    object::Addition,
    request::Refusal,
    requests::retry::Ambiguity,
};
pub use cartwheel_rpc::{
    TARPC_LOG_FILTER, copies, handshake,
    ids::{add_id_text, new_add_id, new_change_id, new_put_id, parse_add_id, parse_node_id},
    members::{self, Progress},
    reaping, service,
    tls::{Role, Tls, TlsError},
};
pub use client::{Client, ClientConfig};
pub use connection::{Attempt, Closed, Connecting, Connection};
pub use error::Error;
pub use quiet::NotQuiet;
pub use resolver::{Resolved, Resolver};
pub use values::{Context, Found, Held, Options, Target, Written};
