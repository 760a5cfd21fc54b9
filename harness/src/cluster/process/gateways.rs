//! The nodes' HTTP ports, and a client for DynamoDB's API there.

use std::net::SocketAddr;

use anyhow::Context as _;
use axum::{
    body::{Body, Bytes, to_bytes},
    http::{Request, StatusCode, request::Builder},
};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::json;
use uuid::Uuid;

use super::ProcessCluster;
use crate::fault::NodeNumber;

/// The maximum size of an HTTP response, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// An HTTP client with a connection pool.
pub(crate) type HttpClient = Client<HttpConnector, Body>;

pub(crate) fn http_client() -> HttpClient {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    Client::builder(TokioExecutor::new()).build(connector)
}

/// Sends a request and returns the body of the response. Any status but 200 is an error.
pub(crate) async fn send(
    client: &HttpClient,
    request: Builder,
    body: String,
) -> anyhow::Result<Bytes> {
    let (status, body) = exchange(client, request, body).await?;
    anyhow::ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&body));
    Ok(body)
}

/// Sends a request and returns the status and the body of the response.
pub(crate) async fn exchange(
    client: &HttpClient,
    request: Builder,
    body: String,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let response = client.request(request.body(body.into())?).await?;
    let status = response.status();
    Ok((status, to_bytes(Body::new(response.into_body()), MAX_RESPONSE_BYTES).await?))
}

/// Builds the head of a DynamoDB request. Retries use the same `invocation` id.
pub(crate) fn dynamodb_request(address: SocketAddr, operation: &str, invocation: Uuid) -> Builder {
    Request::post(format!("http://{address}/"))
        .header("x-amz-target", format!("DynamoDB_20120810.{operation}"))
        .header("amz-sdk-invocation-id", invocation.to_string())
}

/// The option with which nodes have a gateway, at a port that the system chooses.
pub(crate) fn gateway_option() -> (String, String) {
    ("http".to_owned(), "127.0.0.1:0".to_owned())
}

impl ProcessCluster {
    /// The address of a node's HTTP port in its present run.
    ///
    /// # Errors
    /// Its log names none.
    pub fn http_address(&self, node: NodeNumber) -> anyhow::Result<SocketAddr> {
        let log = std::fs::read_to_string(self.spec.logs.join(format!("{node}.log")))?;
        let address = log.rsplit_once("http=").and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(address.with_context(|| format!("{node} has no HTTP port"))?.parse()?)
    }

    /// Creates a table whose partition key is the string `key`.
    pub(crate) async fn create_table(&self, name: &str, key: &str) -> anyhow::Result<()> {
        let request = json!({
            "TableName": name,
            "KeySchema": [{ "AttributeName": key, "KeyType": "HASH" }],
            "AttributeDefinitions": [{ "AttributeName": key, "AttributeType": "S" }],
        });
        let address = self.http_address(NodeNumber(0))?;
        let head = dynamodb_request(address, "CreateTable", Uuid::new_v4());
        send(&http_client(), head, request.to_string()).await.map(drop)
    }
}
