//! The gateway: DynamoDB's JSON API, for applications in any language.
//!
//! It is a client of the cluster like any other, so every node answers for every key. It keeps
//! nothing of its own but a connection.
//!
//! | DynamoDB | here |
//! | --- | --- |
//! | a table | a line in one register, the catalogue |
//! | an item | a register; its siblings are merged attribute by attribute |
//! | the items of a partition key, with a sort key | a cart; each write is an addition |
//! | `UpdateItem` and `PutItem` | a read, and a put with the context of that read |
//! | `ADD` of a number | an entry under an id that a retry repeats: each counts once |
//! | `ConsistentRead` | a strict read |
//!
//! Beside it there are plain routes to carts and registers.
//!
//! Nothing here needs agreement, and what would need it is refused by name: conditions,
//! transactions, indexes and streams (`docs/dynamodb.md`).

mod access;
mod api;
mod batch;
mod cached;
mod call;
mod console;
mod error;
mod expression;
mod operations;
mod plain;
mod scan;
mod storage;
mod sweep;
mod tables;
mod value;

use std::{
    net::{IpAddr, SocketAddr},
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
use cartwheel_client::{Client, Tls, service::LocalNode};
use tokio::sync::{OnceCell, Semaphore};

pub use self::access::{AccessKey, Right, create_key, list_keys, revoke_key};
pub use self::sweep::{Swept, sweep_partition};
use self::{access::Keys, cached::Cached, tables::Catalogue};

/// The longest request, in bytes: DynamoDB's own limit for a batch.
const MAX_BYTES: usize = 16 << 20;

/// The memory for requests' bodies, in bytes: one more waits.
const BODIES: usize = 64 << 20;

/// Where a gateway finds its cluster, and whom it serves.
#[derive(Debug)]
pub struct Site {
    /// The address of its node.
    pub node: SocketAddr,
    /// The node itself, if it is in this process.
    pub local: Option<Arc<dyn LocalNode>>,
    /// The certificate that it shows there.
    pub tls: Option<Tls>,
    /// Whether only programs on this machine can reach it.
    pub is_local: bool,
    /// Whether callers must show an access key.
    pub needs_keys: bool,
    /// Further pages, for known callers.
    pub pages: Router,
}

/// The gateway of one node.
struct Gateway {
    node: SocketAddr,
    local: Option<Arc<dyn LocalNode>>,
    tls: Option<Tls>,
    is_local: bool,
    needs_keys: bool,
    client: OnceCell<Client>,
    keys: Cached<Keys>,
    catalogue: Cached<Catalogue>,
    bodies: Arc<Semaphore>,
}

/// The routes of a gateway. It sweeps in a task of the present runtime as long as they exist.
pub fn routes(site: Site) -> Router {
    let Site { node, local, tls, is_local, needs_keys, pages } = site;
    let gateway = Arc::new(Gateway {
        node,
        local,
        tls,
        is_local,
        needs_keys,
        client: OnceCell::new(),
        keys: Cached::default(),
        catalogue: Cached::default(),
        bodies: Arc::new(Semaphore::new(BODIES)),
    });
    tokio::spawn(sweep::keep_sweeping(Arc::downgrade(&gateway)));
    let limit = DefaultBodyLimit::max(MAX_BYTES);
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

/// Lets a request of a known caller in.
async fn admit(State(gateway): State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    match check_host(&gateway, &request) {
        Ok(()) => access::identify(&gateway, request, next).await,
        Err(why) => (StatusCode::FORBIDDEN, why).into_response(),
    }
}

/// Refuses requests for another host: a page of any site can have its name lead to this machine,
/// and would read and write here with its visitor's browser. Where access keys are needed
/// it has none, and beyond loopback nodes have names of their own.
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
        let mut router =
            routes(Site { node, local: None, tls, is_local: false, needs_keys: false, pages });
        let described: Json = serde_json::from_str(plain::DESCRIPTION).expect("it is JSON");
        let paths = described["paths"].as_object().expect("there are paths");
        assert!(methods(&mut router, "/v1/nothing").await.is_empty());
        for (path, operations) in paths {
            let there = methods(&mut router, path).await;
            let operations = operations.as_object().expect("an object");
            for method in operations.keys().filter(|name| *name != "parameters") {
                let method = method.to_uppercase();
                assert!(there.split(',').any(|known| known == method), "{method} {path}: {there}");
            }
        }
    }
}
