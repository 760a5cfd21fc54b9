//! The HTTP API for carts and registers, and the web console.
//!
//! The API runs inside a node's process but is an ordinary client of the cluster, so every node
//! serves every key. It stores nothing. [`start`] returns the axum router that a node serves.
//!
//! A request is authenticated by its access token ([`tokens`]) before its body is read. Its route
//! then checks the token's right to the bucket, and the response counts against the node's memory
//! until it is sent.

mod access;
mod add_ids;
mod body;
mod carts;
mod console;
mod json;
mod listing;
mod parameters;
mod preconditions;
mod registers;
mod response;
mod shown_cart;
mod time;
pub mod tokens;

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::{RawQuery, Request, State},
    http::header::CONTENT_TYPE,
    middleware::from_fn,
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use cartwheel_client::{
    Bucket, Client, ClientConfig, ConnectOptions, Error, Kind, Options, Refusal, Tls,
    service::{LocalNode, TokenReport},
};
use tokio::sync::{OnceCell, watch};
use tower_service::Service;

use self::{
    access::Access,
    body::{Bodies, Buffered},
    parameters::Parameters,
    response::Failure,
    tokens::{Right, expiry::ExpiredUses},
};
pub use self::{console::console_page, shown_cart::ShownCart};

/// The OpenAPI description of the routes.
const DESCRIPTION: &str = include_str!("openapi.json");

/// The configuration of the API: how it reaches the cluster, and whom it serves.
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
    /// Whether requests must carry an access token.
    pub needs_tokens: bool,
    /// The token file. Without one, no token is valid.
    pub token_file: Option<PathBuf>,
    /// The memory for the bodies of requests and responses, in bytes.
    pub body_budget_bytes: usize,
    /// Additional routes, which need a token without a prefix.
    pub pages: Router,
}

/// The state that the routes of one node share.
struct Api {
    node: SocketAddr,
    local: Option<Arc<dyn LocalNode>>,
    tls: Option<Tls>,
    access: Access,
    client: OnceCell<Client>,
    bodies: Bodies,
}

/// Starts the API, and returns its router and its report on the token file. That file is reloaded
/// until the router is dropped.
pub fn start(site: Site) -> (Router, watch::Receiver<TokenReport>) {
    let Site { node, local, tls, is_local, needs_tokens, token_file, body_budget_bytes, pages } =
        site;
    let (access, report) = if needs_tokens {
        let expired_uses = Arc::<ExpiredUses>::default();
        let node = local.clone();
        let now_s = move || time::cluster_time(node.as_deref()).unix_ms / 1_000;
        let (tokens, report) = tokens::reload::start(token_file, expired_uses.clone(), now_s);
        (Access::Tokens(tokens, expired_uses), report)
    } else {
        let report = TokenReport::new("not required".to_owned());
        (Access::Open { is_local }, watch::channel(report).1)
    };
    let bodies = Bodies::new(body_budget_bytes, local.as_ref());
    let api = Arc::new(Api { node, local, tls, access, client: OnceCell::new(), bodies });
    (routes(api, pages), report)
}

fn routes(api: Arc<Api>, pages: Router) -> Router {
    let of_cluster = Router::new()
        .route("/v1/status", get(console::status))
        .with_state(api.clone())
        .merge(console_page())
        .merge(pages)
        .route_layer(from_fn(access::refuse_prefix));
    let keys = get(registers::get).put(registers::put).delete(registers::delete);
    let routes = Router::new()
        .route("/v1/openapi.json", get(description))
        .route("/v1/copies/{bucket}/{key}", get(console::copies))
        .route("/v1/carts/{cart}", get(carts::show))
        .route("/v1/carts/{cart}/items", post(carts::add))
        .route("/v1/carts/{cart}/changes", post(carts::change))
        .route("/v1/carts/{cart}/items/{sku}", delete(carts::remove))
        .route("/v1/buckets/{bucket}/keys", get(listing::page))
        .route("/v1/buckets/{bucket}/keys/{key}", keys)
        .with_state(api.clone())
        .merge(of_cluster);
    // A layer on `routes` itself would not see the `Allow` header, which axum adds last.
    Router::new().fallback(admit).with_state((api, routes))
}

/// Authenticates a request, reads its body, routes it, and counts the memory of its response (rule
/// O4).
async fn admit(
    State((api, mut routes)): State<(Arc<Api>, Router)>,
    request: Request,
) -> Result<Response, Failure> {
    let (mut head, body) = request.into_parts();
    let caller = body::take_caller(&mut head);
    let authenticate = || api.access.authenticate(&head.headers, api.now().as_secs());
    // Only writers may take memory for a large body.
    authenticate()?.check_right(if head.method.is_safe() { Right::Read } else { Right::Write })?;
    let Buffered { bytes, reservation } = api.bodies.receive(&head, &caller, body).await?;
    // A slow body must not carry a request past the revocation or expiry of its token.
    let grant = authenticate()?;
    head.extensions.insert(grant);
    let Ok(response) = routes.call(Request::from_parts(head, Body::from(bytes))).await;
    drop(reservation);
    api.bodies.respond(&caller, response::with_error_code(response).await).await
}

async fn description(RawQuery(query): RawQuery) -> Result<impl IntoResponse, Failure> {
    Parameters::parse(query.as_deref(), &[])?;
    Ok(([(CONTENT_TYPE, "application/json")], DESCRIPTION))
}

impl Api {
    /// Returns the client of the cluster, which connects when it is first needed.
    async fn client(&self) -> Result<&Client, Error> {
        let connect = || {
            let connecting = self.connecting();
            let local = self.local.clone();
            let config = ClientConfig { connecting, local, ..ClientConfig::default() };
            Client::connect_with([self.node.to_string()], config)
        };
        self.client.get_or_try_init(connect).await
    }

    /// Returns the options for every connection that the API opens to a node.
    fn connecting(&self) -> ConnectOptions {
        let origin = Some(self.node.to_string());
        ConnectOptions { tls: self.tls.clone(), origin, ..ConnectOptions::default() }
    }

    /// Returns the bucket of `options`, which must be of this kind. A read would not notice the
    /// wrong kind if its key is missing.
    async fn bucket(&self, options: &Options, kind: Kind) -> Result<Bucket, Error> {
        let bucket = self.client().await?.bucket(options).await?;
        if bucket.kind != kind {
            return Err(Error::Refused(Refusal::WrongKind(bucket.kind)));
        }
        Ok(bucket)
    }
}

#[cfg(test)]
mod tests;
