//! The benchmark's operations through the HTTP API.

use std::net::SocketAddr;

use anyhow::ensure;
use axum::{
    body::Bytes,
    http::{Request, header::CONTENT_TYPE, request::Builder},
};
use cartwheel_campaign::workload::CART_BUCKET;
use cartwheel_client::add_id_text;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use uuid::Uuid;

use super::{
    hot_carts::Replacement,
    workload::{NOT_FOUND, Operation, SKU, TIMEOUT, Workload},
};
use crate::http::HttpClient;

/// The HTTP ports of the nodes.
pub struct HttpApi {
    client: HttpClient,
    addresses: Vec<SocketAddr>,
}

/// The part of a register's response that a benchmark needs.
#[derive(Deserialize)]
struct Register {
    values: Vec<IgnoredAny>,
    context: Option<String>,
}

impl HttpApi {
    /// Creates a client of these ports, without TLS or an access token.
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { client: HttpClient::new(None, None), addresses }
    }

    /// Performs one operation on a key. `number` selects the node, as a load balancer would.
    pub(super) async fn operate(
        &self,
        workload: &Workload<'_>,
        operation: Operation,
        key: u64,
        number: u64,
    ) -> anyhow::Result<()> {
        let address = self.address(number);
        let key = workload.name(key);
        let register = format!("http://{address}/v1/buckets/{}/keys/{key}", workload.bucket);
        let r = workload.r.map(|r| format!("r={r}"));
        let w = workload.w.map(|w| format!("w={w}"));
        let get = || self.read(with_query(&register, workload, &[&r]));
        let put = |context: Option<String>| {
            let context = context.map(|context| format!("context={context}"));
            let request = Request::put(with_query(&register, workload, &[&w, &context]));
            self.send(request, workload.value())
        };

        match operation {
            Operation::Put => put(None).await?,
            Operation::Get if workload.bucket == CART_BUCKET => {
                let url = with_query(&format!("http://{address}/v1/carts/{key}"), workload, &[&r]);
                let cart = self.send(Request::get(url), String::new()).await?;
                // Parsing all of a cart would cost more than the node's work.
                ensure!(cart.starts_with(br#"{"items":[{"#), NOT_FOUND);
                return Ok(());
            }
            Operation::Get => return get().await.map(drop),
            Operation::Update => put(get().await?.context).await?,
            Operation::CartAdd => {
                let url =
                    with_query(&format!("http://{address}/v1/carts/{key}/items"), workload, &[&w]);
                let request = Request::post(url).header(CONTENT_TYPE, "application/json");
                let addition = json!({ "sku": SKU, "add_id": Uuid::now_v7().to_string() });
                self.send(request, addition.to_string()).await?
            }
        };
        Ok(())
    }

    /// Adds to a cart and removes an older addition, as one change.
    pub(super) async fn replace(
        &self,
        workload: &Workload<'_>,
        number: u64,
        Replacement { cart, added, removed }: Replacement,
    ) -> anyhow::Result<()> {
        let url =
            format!("http://{}/v1/carts/{}/changes", self.address(number), workload.name(cart));
        let url = with_query(&url, workload, &[&workload.w.map(|w| format!("w={w}"))]);
        let request = Request::post(url).header(CONTENT_TYPE, "application/json");
        let change = json!({
            "remove": Vec::from_iter(removed.map(add_id_text)),
            "add": [{ "sku": SKU, "add_id": add_id_text(added) }],
        });
        self.send(request, change.to_string()).await.map(drop)
    }

    fn address(&self, number: u64) -> SocketAddr {
        self.addresses[number as usize % self.addresses.len()]
    }

    /// Reads a register, which must have a value.
    async fn read(&self, url: String) -> anyhow::Result<Register> {
        let body = self.send(Request::get(url), String::new()).await?;
        let register: Register = serde_json::from_slice(&body)?;
        ensure!(!register.values.is_empty(), NOT_FOUND);
        Ok(register)
    }

    /// Sends a request and returns the body of a successful response.
    async fn send(&self, request: Builder, body: String) -> anyhow::Result<Bytes> {
        let (head, body) = self.client.send(request, body, TIMEOUT).await?.into_parts();
        ensure!(head.status.is_success(), "{}: {}", head.status, String::from_utf8_lossy(&body));
        Ok(body)
    }
}

/// Appends the parameters that are present to a URL, and `strict` if the workload is.
fn with_query(url: &str, workload: &Workload<'_>, parameters: &[&Option<String>]) -> String {
    let mut present: Vec<&str> = parameters.iter().filter_map(|it| it.as_deref()).collect();
    if workload.strict {
        present.push("strict=true");
    }
    if present.is_empty() { url.to_owned() } else { format!("{url}?{}", present.join("&")) }
}
