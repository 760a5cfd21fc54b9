//! The HTTP gateway: DynamoDB's JSON API, plain routes for carts and registers, and the web
//! console.
//!
//! The gateway is an ordinary client of the cluster, so every node serves every key. Its only
//! persistent state is a copy of the cluster's tables and access keys. [`start`] returns the axum
//! router that a node serves.
//!
//! | DynamoDB | Cartwheel |
//! | --- | --- |
//! | a table | an atomic register in the reserved bucket `system` |
//! | an item | a register whose siblings are merged attribute by attribute |
//! | the items of a partition key, in a table with a sort key | a cart; each write is an addition |
//! | `UpdateItem` and `PutItem` | a read, then a put with that read's causal context |
//! | `ADD` of a number | an entry under an id that retries reuse, so it is idempotent |
//! | `ConsistentRead` | a strict quorum read |
//!
//! That describes *available* tables, the default. An *atomic* table keeps each partition key in an
//! atomic register, and so supports conditional writes. Transactions, indexes and streams are
//! rejected with an error that names them (see `docs/reference/dynamodb.md`).

mod access;
mod api;
mod batch;
mod body;
mod call;
mod catalogue;
mod clock;
mod conditional;
mod console;
mod error;
mod expression;
mod fields;
mod items;
mod mutants;
mod operations;
mod output;
mod parameters;
mod plain;
mod scan;
mod storage;
mod sweep;
mod table_size;
mod tables;
mod value;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use axum::{
    Router,
    extract::{DefaultBodyLimit, Request, State},
    http::{StatusCode, header::HOST},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use cartwheel_client::{Client, Tls, catalogue::CatalogueCopy, service::LocalNode};
use tokio::sync::OnceCell;

pub use self::access::{AccessKey, Revocation, Right, create_key, list_keys, revoke_key};
pub use self::catalogue::{
    KeyOutcome, RestoreError, SavedCatalogue, TableRestore, abort_table_restores,
};
pub use self::clock::cluster_time;
pub use self::sweep::{Swept, sweep_cluster, sweep_partitions};
use self::{body::Bodies, catalogue::LocalCatalogue};

/// The configuration of a gateway: how it reaches the cluster, and whom it serves.
#[derive(Debug)]
pub struct Site {
    /// The address of the node that it connects to first.
    pub node: SocketAddr,
    /// That node, if it runs in this process.
    pub local: Option<Arc<dyn LocalNode>>,
    /// The certificate with which it connects to nodes.
    pub tls: Option<Tls>,
    /// Whether the HTTP port listens on loopback only.
    pub is_local: bool,
    /// Whether requests must carry an access key.
    pub needs_keys: bool,
    /// A table that it creates without a mode tag is atomic if its name has one of these prefixes.
    pub atomic_prefixes: Vec<String>,
    /// The memory for the bodies of requests and responses, in bytes.
    pub body_budget_bytes: usize,
    /// The file in which it keeps its copy of tables and access keys.
    pub catalogue_file: PathBuf,
    /// Additional routes, served behind the same authentication.
    pub pages: Router,
}

/// The gateway of one node.
struct Gateway {
    node: SocketAddr,
    local: Option<Arc<dyn LocalNode>>,
    tls: Option<Tls>,
    is_local: bool,
    needs_keys: bool,
    atomic_prefixes: Vec<String>,
    client: OnceCell<Client>,
    clock: clock::SharedClock,
    table_sizes: Arc<table_size::TableSizes>,
    catalogue: LocalCatalogue,
    bodies: Bodies,
    queues: Arc<storage::Queues>,
}

impl Gateway {
    /// Returns the cluster's wire version, which limits what the gateway may store (rule U1).
    fn wire_version(&self) -> u8 {
        self.local.as_ref().and_then(|node| node.wire_version()).unwrap_or(1)
    }
}

/// Starts a gateway, and returns its router and its copy of the catalogue. Its background tasks run
/// on the current tokio runtime until both are dropped.
pub fn start(site: Site) -> (Router, Arc<dyn CatalogueCopy>) {
    let Site {
        node,
        local,
        tls,
        is_local,
        needs_keys,
        atomic_prefixes,
        body_budget_bytes,
        catalogue_file,
        pages,
    } = site;
    let bodies = Bodies::new(body_budget_bytes, local.as_ref());
    let gateway = Arc::new(Gateway {
        node,
        local,
        tls,
        is_local,
        needs_keys,
        atomic_prefixes,
        client: OnceCell::new(),
        clock: clock::SharedClock::default(),
        table_sizes: Arc::default(),
        queues: Arc::default(),
        catalogue: LocalCatalogue::open(catalogue_file),
        bodies,
    });
    tokio::spawn(clock::follow_cluster_time(Arc::downgrade(&gateway)));
    tokio::spawn(catalogue::maintain(Arc::downgrade(&gateway)));
    (routes(gateway.clone(), pages), gateway)
}

fn routes(gateway: Arc<Gateway>, pages: Router) -> Router {
    // `admit` has already read the body, within its own limits.
    let limit = DefaultBodyLimit::disable();
    let keys = get(plain::get_key).put(plain::put_key).delete(plain::delete_key);
    Router::new()
        .route("/", get(console::page).post(api::dynamodb))
        .route("/v1/openapi.json", get(plain::description))
        .route("/v1/status", get(console::status))
        .route("/v1/copies/{bucket}/{key}", get(console::copies))
        .route("/v1/carts/{cart}", get(plain::show_cart))
        .route("/v1/carts/{cart}/items", post(plain::add_item))
        .route("/v1/carts/{cart}/items/{sku}", delete(plain::remove_item))
        .route("/v1/buckets/{bucket}/keys/{key}", keys)
        .with_state(gateway.clone())
        .merge(pages)
        .layer((from_fn_with_state(gateway, admit), limit))
}

/// Middleware that checks the `Host` header and authenticates the caller.
async fn admit(State(gateway): State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    match check_host(&gateway, &request) {
        Ok(()) => access::identify(&gateway, request, next).await,
        Err(why) => (StatusCode::FORBIDDEN, why).into_response(),
    }
}

/// Rejects requests for another host name, to prevent DNS rebinding attacks on an unauthenticated
/// loopback port. Other gateways need no check: they require access keys.
fn check_host(gateway: &Gateway, request: &Request) -> Result<(), String> {
    if gateway.needs_keys || !gateway.is_local {
        return Ok(());
    }
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
    let is_here = name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if is_here {
        return Ok(());
    }
    Err(format!("host: {host} is not this one; allowed are localhost and 127.0.0.1\n"))
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, http::header::ALLOW};
    use serde_json::Value as Json;
    use tower_service::Service;

    use super::*;

    /// The methods of a path, as the router names them to whoever uses another.
    async fn methods(router: &mut Router, path: &str) -> String {
        let request = Request::builder().method("TRACE").uri(path).body(Body::empty());
        let answer = router.call(request.expect("a request")).await.expect("an answer");
        let allowed = answer.headers().get(ALLOW).and_then(|allowed| allowed.to_str().ok());
        allowed.unwrap_or_default().to_owned()
    }

    #[tokio::test]
    async fn every_route_that_is_described_is_there() {
        let node = SocketAddr::from(([127, 0, 0, 1], 0));
        let tls = None;
        let pages = Router::new();
        let directory = tempfile::tempdir().expect("a directory");
        let catalogue_file = directory.path().join("catalogue");
        let (mut router, _) = start(Site {
            node,
            local: None,
            tls,
            is_local: false,
            needs_keys: false,
            atomic_prefixes: Vec::new(),
            body_budget_bytes: 1 << 20,
            catalogue_file,
            pages,
        });
        let described: Json = serde_json::from_str(plain::DESCRIPTION).expect("it is JSON");
        let paths = described["paths"].as_object().expect("there are paths");
        assert!(methods(&mut router, "/v1/nothing").await.is_empty());
        // The node serves its probes itself, even before it has a gateway.
        let is_probe = |path: &str| ["/health", "/ready"].contains(&path);
        for (path, operations) in paths.iter().filter(|(path, _)| !is_probe(path)) {
            let there = methods(&mut router, path).await;
            let operations = operations.as_object().expect("an object");
            for method in operations.keys().filter(|name| *name != "parameters") {
                let method = method.to_uppercase();
                assert!(there.split(',').any(|known| known == method), "{method} {path}: {there}");
            }
        }
    }
}
