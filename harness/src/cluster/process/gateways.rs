//! Carts through DynamoDB's API, as an SDK whose answers get lost would write them.
//!
//! A cart is a partition key, and each addition an item under its add_id that is written by `ADD`.
//! Every addition is sent twice with one invocation id, to two nodes: half of them one after the
//! other, the others at once. An item that counts more than one `ADD` is shown as often.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::SocketAddr,
    sync::{Mutex, PoisonError},
};

use anyhow::Context as _;
use axum::{
    body::{Body, Bytes, to_bytes},
    http::{Request, StatusCode, request::Builder},
};
use cartwheel_checker::cart::Item;
use futures::future::join;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::{Value as Json, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::ProcessCluster;
use crate::{
    cluster::{Action, Answer, Call, CallError, Cluster},
    fault::NodeNumber,
    workload::{CART_BUCKET, CART_TABLE},
};

/// The number of nodes that are asked for one request, each for its share of the time.
const ATTEMPTS: u32 = 3;
/// The maximum size of an HTTP response, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The HTTP addresses of the nodes, as far as they were looked up.
pub(super) type Gateways = Mutex<BTreeMap<NodeNumber, SocketAddr>>;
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
    let response = client.request(request.body(body.into())?).await?;
    let status = response.status();
    let body = to_bytes(Body::new(response.into_body()), MAX_RESPONSE_BYTES).await?;
    anyhow::ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&body));
    Ok(body)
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

/// The key of the cart in which the gateway stores a partition key's items.
pub(super) fn record_of(cart: &str) -> String {
    format!("{CART_TABLE}\0{}\0{cart}", 0)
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

    /// Creates a table whose keys are texts: a partition key, and maybe a sort key.
    pub(crate) async fn create_table(&self, name: &str, keys: &[&str]) -> anyhow::Result<()> {
        let key = |(name, role)| json!({ "AttributeName": name, "KeyType": role });
        let text = |name| json!({ "AttributeName": name, "AttributeType": "S" });
        let request = json!({
            "TableName": name,
            "KeySchema": keys.iter().zip(["HASH", "RANGE"]).map(key).collect::<Json>(),
            "AttributeDefinitions": keys.iter().map(text).collect::<Json>(),
        });
        self.ask_gateway(NodeNumber(0), "CreateTable", Uuid::new_v4(), &request).await.map(drop)
    }

    /// Executes a call on a cart of [`CART_TABLE`].
    pub(super) async fn call_gateway(&self, call: Call) -> Result<Answer, CallError> {
        let unknown = |error: anyhow::Error| CallError::new(false, format!("{error:#}"));
        let copy = match &call.action {
            Action::Read => None,
            // Only the gateway can decode a copy. Owners are compared by their digests.
            Action::ReadLocal => {
                let bucket = CART_BUCKET.to_owned();
                let key = record_of(&call.key);
                let own = self.client.call(Call { bucket, key, ..call.clone() }).await?;
                if let Answer::Cart { copy, .. } = own { copy } else { None }
            }
            Action::Change { cancel, add } => {
                for add_id in cancel {
                    self.delete_item(&call, add_id).await.map_err(unknown)?;
                }
                if let Some(item) = add {
                    self.add_twice(&call, item).await.map_err(unknown)?;
                }
                return Ok(Answer::Written);
            }
            Action::Put { .. } => return Err(CallError::new(true, "a table has no registers")),
        };
        Ok(Answer::Cart { items: self.query(&call).await.map_err(unknown)?, copy })
    }

    async fn add_twice(&self, call: &Call, item: &Item) -> anyhow::Result<()> {
        let request = json!({
            "TableName": CART_TABLE,
            "Key": { "cart": { "S": call.key }, "id": { "S": item.add_id } },
            "UpdateExpression": "SET sku = :sku, quantity = :quantity ADD counted :one",
            "ExpressionAttributeValues": {
                ":sku": { "S": item.sku },
                ":quantity": { "N": item.quantity.to_string() },
                ":one": { "N": "1" },
            },
        });
        let id = Uuid::new_v4();
        let attempt = |attempts| self.invoke(call, attempts, "UpdateItem", id, &request);
        let lost = attempt(0..1);
        let retried = attempt(1..ATTEMPTS);
        let at_once = item.quantity.is_multiple_of(2);
        let (_lost, answer) =
            if at_once { join(lost, retried).await } else { (lost.await, retried.await) };
        answer.map(drop)
    }

    /// A deletion removes what its own read shows. If that is nothing, the item may be elsewhere.
    async fn delete_item(&self, call: &Call, add_id: &str) -> anyhow::Result<()> {
        let key = json!({ "cart": { "S": call.key }, "id": { "S": add_id } });
        let request = json!({ "TableName": CART_TABLE, "Key": key, "ReturnValues": "ALL_OLD" });
        let answer = self.invoke(call, 0..ATTEMPTS, "DeleteItem", Uuid::new_v4(), &request).await?;
        answer.get("Attributes").map(drop).context("the deletion found no item")
    }

    async fn query(&self, call: &Call) -> anyhow::Result<Vec<Item>> {
        let request = json!({
            "TableName": CART_TABLE,
            "KeyConditionExpression": "cart = :cart",
            "ExpressionAttributeValues": { ":cart": { "S": call.key } },
            "ConsistentRead": call.strict,
        });
        let answer = self.invoke(call, 0..ATTEMPTS, "Query", Uuid::new_v4(), &request).await?;
        let shown = |item: &Json| {
            let text = |name: &str| Some(item[name]["S"].as_str()?.to_owned());
            let number = |name: &str| item[name]["N"].as_str()?.parse::<u32>().ok();
            let one =
                Item { add_id: text("id")?, sku: text("sku")?, quantity: number("quantity")? };
            Some(vec![one; number("counted")? as usize])
        };
        let items: Option<Vec<_>> =
            answer["Items"].as_array().and_then(|items| items.iter().map(shown).collect());
        Ok(items.with_context(|| format!("half an item: {answer}"))?.concat())
    }

    /// Makes these attempts of a request until one is answered, each at the next member.
    async fn invoke(
        &self,
        call: &Call,
        attempts: std::ops::Range<u32>,
        operation: &str,
        id: Uuid,
        request: &Json,
    ) -> anyhow::Result<Json> {
        let members = self.members();
        let first = members.iter().position(|member| Some(*member) == call.node);
        let first = first.unwrap_or_else(|| usize::from(id.as_bytes()[0]));
        let mut answer = Err(anyhow::anyhow!("there is no member"));
        for attempt in attempts {
            let place = first + if call.only { 0 } else { attempt as usize };
            let Some(node) = members.iter().cycle().nth(place) else { break };
            let asked = self.ask_gateway(*node, operation, id, request);
            answer = timeout(call.timeout / ATTEMPTS, asked).await.context("no answer").flatten();
            if answer.is_ok() {
                break;
            }
            // Its next run has another port.
            self.gateways.lock().unwrap_or_else(PoisonError::into_inner).remove(node);
        }
        answer
    }

    async fn ask_gateway(
        &self,
        node: NodeNumber,
        operation: &str,
        id: Uuid,
        request: &Json,
    ) -> anyhow::Result<Json> {
        let address = match self.gateways.lock().unwrap_or_else(PoisonError::into_inner).entry(node)
        {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(self.http_address(node)?),
        };
        let head = dynamodb_request(address, operation, id);
        let answer = send(&self.http, head, request.to_string()).await?;
        Ok(serde_json::from_slice(&answer)?)
    }
}
