//! The DynamoDB endpoint: dispatches a request to its operation by the `X-Amz-Target` header.

use std::sync::Arc;

use axum::{
    Extension,
    body::Bytes,
    extract::State,
    http::{HeaderMap, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use cartwheel_client::{Client, ClientConfig, Connecting};
use futures::FutureExt;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::{
    Gateway,
    access::{self, Caller, Right},
    call::Call,
    error::{ApiError, JSON, Kind, Result},
    operations::check_fields,
};

/// The version of the API, with which each operation's name begins.
const VERSION: &str = "DynamoDB_20120810.";
/// Operations that need agreement, or what this store does not have.
const REFUSED: [(&str, &str); 7] = [
    ("DescribeLimits", "nothing is throttled"),
    ("UpdateTable", "there are no indexes, no streams and no provisioned throughput"),
    ("TransactGetItems", TRANSACTIONS),
    ("TransactWriteItems", TRANSACTIONS),
    ("ExecuteTransaction", TRANSACTIONS),
    ("ExecuteStatement", "there is no PartiQL"),
    ("BatchExecuteStatement", "there is no PartiQL"),
];
const TRANSACTIONS: &str =
    "transactions need an agreement that an always writable store does not have";

/// Answers one request.
pub(crate) async fn dynamodb(
    State(gateway): State<Arc<Gateway>>,
    Extension(caller): access::Authenticated,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let target = text("x-amz-target").unwrap_or_default();
    match gateway.answer(&caller, target, text("amz-sdk-invocation-id"), &body).await {
        Ok(answer) => ([(CONTENT_TYPE, JSON)], answer.to_string()).into_response(),
        Err(error) => error.into_response(),
    }
}

/// Checks the caller's rights to all tables that a request names.
fn check_rights(caller: &Caller, operation: &str, request: &Json) -> Result<()> {
    let needed = match operation {
        "CreateTable" | "DeleteTable" | "UpdateTimeToLive" => Right::Admin,
        "PutItem" | "DeleteItem" | "UpdateItem" | "BatchWriteItem" => Right::Write,
        _ => Right::Read,
    };
    let one = request["TableName"].as_str();
    let many = request["RequestItems"].as_object().into_iter().flatten();
    one.into_iter()
        .chain(many.map(|(name, _)| name.as_str()))
        .try_for_each(|name| caller.check(needed, name))
}

impl Gateway {
    async fn answer(
        &self,
        caller: &Caller,
        target: &str,
        invocation: Option<&str>,
        body: &[u8],
    ) -> Result<Json> {
        let operation = target.strip_prefix(VERSION).unwrap_or_default();
        if let Some((name, why)) = REFUSED.iter().find(|(name, _)| *name == operation) {
            return Err(ApiError::invalid(format!("{name}: {why}")));
        }
        let request: Json = serde_json::from_slice(body)
            .map_err(|error| ApiError::new(Kind::Serialization, error.to_string()))?;
        if !request.is_object() {
            return Err(ApiError::new(Kind::Serialization, "a request is a JSON object"));
        }
        check_fields(&request)?;
        check_rights(caller, operation, &request)?;
        let in_detail = match request["ReturnConsumedCapacity"].as_str() {
            None | Some("NONE") => None,
            Some(wanted @ ("TOTAL" | "INDEXES")) => Some(wanted == "INDEXES"),
            Some(_) => {
                return Err(ApiError::invalid("ReturnConsumedCapacity is INDEXES, TOTAL or NONE"));
            }
        };
        let call = Call::new(self, self.client().await?, invocation, body);
        // Boxed, or every request would move a future as large as the largest of them.
        let answering = match operation {
            "CreateTable" => self.create_table(request).boxed(),
            "DeleteTable" => self.delete_table(request).boxed(),
            "DescribeTable" => self.describe_table(request).boxed(),
            "ListTables" => self.list_tables(request, caller).boxed(),
            "GetItem" => call.get_item(request).boxed(),
            "PutItem" => call.put_item(request).boxed(),
            "DeleteItem" => call.delete_item(request).boxed(),
            "UpdateItem" => call.update_item(request).boxed(),
            "Query" => call.query(request).boxed(),
            "Scan" => call.scan(request).boxed(),
            "UpdateTimeToLive" => self.update_time_to_live(request).boxed(),
            "DescribeTimeToLive" => self.describe_time_to_live(request).boxed(),
            "BatchGetItem" => call.batch_get(request).boxed(),
            "BatchWriteItem" => call.batch_write(request).boxed(),
            _ => {
                return Err(ApiError::new(
                    Kind::UnknownOperation,
                    format!("there is no {target:?}"),
                ));
            }
        };
        let mut answer = answering.await?;
        if let Some(in_detail) = in_detail {
            let mut consumed = call.into_consumed(in_detail);
            let is_batch = operation.starts_with("Batch");
            answer["ConsumedCapacity"] =
                if is_batch { consumed.into() } else { consumed.pop().into() };
        }
        Ok(answer)
    }

    /// The client of the cluster, connected when it is first needed.
    pub(crate) async fn client(&self) -> Result<&Client> {
        let connect = || {
            let connecting = Connecting { tls: self.tls.clone(), ..Connecting::default() };
            let config =
                ClientConfig { connecting, local: self.local.clone(), ..ClientConfig::default() };
            Client::connect_with([self.node.to_string()], config)
        };
        Ok(self.client.get_or_try_init(connect).await?)
    }
}

/// Reads a request's fields. JSON of the wrong shape is an error of serialization, as in DynamoDB,
/// and a value that is missing or not allowed one of validation.
pub(crate) fn parse<T: for<'a> Deserialize<'a>>(request: Json) -> Result<T> {
    serde_json::from_value(request).map_err(|error| {
        let why = error.to_string();
        let is_of_shape = why.starts_with("invalid type") || why.starts_with("Base64");
        ApiError::new(if is_of_shape { Kind::Serialization } else { Kind::Validation }, why)
    })
}
