//! The benchmark's operations through the HTTP API.

use std::net::SocketAddr;

use anyhow::ensure;
use axum::http::{Request, header::CONTENT_TYPE, request::Builder};
use serde_json::json;
use uuid::Uuid;

use super::{BenchArgs, Operation, requests::TIMEOUT};
use crate::http::HttpClient;

/// The HTTP ports of the nodes.
pub(super) struct HttpApi {
    client: HttpClient,
    addresses: Vec<SocketAddr>,
}

impl HttpApi {
    pub(super) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { client: HttpClient::new(None, None), addresses }
    }

    /// Performs one operation on a key. `number` selects the node, as a load balancer would.
    pub(super) async fn operate(
        &self,
        args: &BenchArgs,
        operation: Operation,
        key: u64,
        number: u64,
    ) -> anyhow::Result<()> {
        let address = self.addresses[number as usize % self.addresses.len()];
        // Each side has its own keys, so that it does not enlarge the other's carts or registers.
        let register = format!("http://{address}/v1/buckets/{}/keys/http-{key}", args.bucket);
        let r = args.r.map(|r| format!("r={r}"));
        let w = args.w.map(|w| format!("w={w}"));
        match operation {
            Operation::Put => {
                let value = "z".repeat(args.value_size as usize);
                self.send(Request::put(with_query(&register, w)), value).await
            }
            Operation::Get => {
                self.send(Request::get(with_query(&register, r)), String::new()).await
            }
            Operation::CartAdd => {
                let url = with_query(&format!("http://{address}/v1/carts/http-{key}/items"), w);
                let request = Request::post(url).header(CONTENT_TYPE, "application/json");
                let addition = json!({ "sku": "milk", "add_id": Uuid::now_v7().to_string() });
                self.send(request, addition.to_string()).await
            }
        }
    }

    /// Sends a request, and fails unless its response is a success.
    async fn send(&self, request: Builder, body: String) -> anyhow::Result<()> {
        let (head, body) = self.client.send(request, body, TIMEOUT).await?.into_parts();
        ensure!(head.status.is_success(), "{}: {}", head.status, String::from_utf8_lossy(&body));
        Ok(())
    }
}

/// Appends a parameter to a URL, if there is one.
fn with_query(url: &str, parameter: Option<String>) -> String {
    parameter.map_or_else(|| url.to_owned(), |parameter| format!("{url}?{parameter}"))
}
