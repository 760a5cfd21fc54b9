//! The DynamoDB endpoint: dispatches a request to its operation by the `X-Amz-Target` header.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Extension,
    body::Bytes,
    extract::State,
    http::{HeaderMap, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use cartwheel_client::{Client, ClientConfig, ConnectOptions, Tls, service::LocalNode};
use futures::{FutureExt, TryFutureExt};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::{
    Gateway,
    access::{self, Caller, Right},
    body::Refusable,
    call::Call,
    error::{ApiError, JSON, Kind, Result},
    fields::Operation,
    output::{Output, to_body},
    tables::name_in_arn,
};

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
        Ok(answer) => answer,
        Err(error) => error.into_response(),
    }
}

/// Checks the caller's rights to all tables that a request names.
fn check_rights(caller: &Caller, operation: Operation, request: &Json) -> Result<()> {
    let named = request["TableName"].as_str();
    let tagged = request["ResourceArn"].as_str().map(name_in_arn).transpose()?;
    let batched = request["RequestItems"].as_object().into_iter().flatten();
    let mut tables = named.into_iter().chain(tagged).chain(batched.map(|(name, _)| name.as_str()));
    tables.try_for_each(|name| caller.check(operation.right(), name))
}

impl Gateway {
    async fn answer(
        &self,
        caller: &Caller,
        target: &str,
        invocation: Option<&str>,
        body: &[u8],
    ) -> Result<Response> {
        let operation = Operation::from_target(target)?;
        let mut request: Json = serde_json::from_slice(body)
            .map_err(|error| ApiError::new(Kind::Serialization, error.to_string()))?;
        // Rights come first, so that no error tells a caller about a table that is not theirs.
        check_rights(caller, operation, &request)?;
        operation.check_fields(&mut request)?;
        let capacity = request["ReturnConsumedCapacity"].as_str().filter(|kind| *kind != "NONE");
        let in_detail = capacity.map(|kind| kind == "INDEXES");
        let call = Call::new(self, self.client().await?, invocation, body);
        self.await_first_poll().await;
        // Without boxing, every request would move a future as large as the largest operation's.
        let answering = match operation {
            Operation::CreateTable => self.create_table(request).map_ok(Output::from).boxed(),
            Operation::DeleteTable => self.delete_table(request).map_ok(Output::from).boxed(),
            Operation::DescribeTable => self.describe_table(request).map_ok(Output::from).boxed(),
            Operation::ListTables => self.list_tables(request, caller).map_ok(Output::from).boxed(),
            Operation::GetItem => call.get_item(request).boxed(),
            Operation::PutItem => call.put_item(request).boxed(),
            Operation::DeleteItem => call.delete_item(request).boxed(),
            Operation::UpdateItem => call.update_item(request).boxed(),
            Operation::Query => call.query(request).boxed(),
            Operation::Scan => call.scan(request).boxed(),
            Operation::UpdateTimeToLive => {
                self.update_time_to_live(request).map_ok(Output::from).boxed()
            }
            Operation::DescribeTimeToLive => {
                self.describe_time_to_live(request).map_ok(Output::from).boxed()
            }
            Operation::BatchGetItem => call.batch_get(request).boxed(),
            Operation::BatchWriteItem => call.batch_write(request).boxed(),
            Operation::UpdateTable => self.update_table(request).map_ok(Output::from).boxed(),
            Operation::TagResource => self.tag_resource(request).map_ok(Output::from).boxed(),
            Operation::UntagResource => self.untag_resource(request).map_ok(Output::from).boxed(),
            Operation::ListTagsOfResource => self.list_tags(request).map_ok(Output::from).boxed(),
            Operation::DescribeContinuousBackups | Operation::UpdateContinuousBackups => {
                self.describe_continuous_backups(request).map_ok(Output::from).boxed()
            }
        };
        let mut answer = answering.await?;
        if let Some(in_detail) = in_detail {
            let mut consumed = call.into_consumed(in_detail);
            let is_batch = matches!(operation, Operation::BatchGetItem | Operation::BatchWriteItem);
            answer.metadata["ConsumedCapacity"] =
                if is_batch { consumed.into() } else { consumed.pop().into() };
        }
        let refusable = (operation.right() == Right::Read).then_some(Extension(Refusable));
        Ok(([(CONTENT_TYPE, JSON)], refusable, to_body(&answer)).into_response())
    }

    /// The client of the cluster, connected when it is first needed.
    pub(crate) async fn client(&self) -> Result<&Client> {
        self.client
            .get_or_try_init(|| connect(self.node, self.local.clone(), self.tls.clone()))
            .await
    }
}

/// Connects to the cluster through the node at `address`, which is `local` if it runs in this
/// process.
pub(crate) async fn connect(
    address: SocketAddr,
    local: Option<Arc<dyn LocalNode>>,
    tls: Option<Tls>,
) -> Result<Client> {
    let connecting = ConnectOptions { tls, ..ConnectOptions::default() };
    let config = ClientConfig { connecting, local, ..ClientConfig::default() };
    Ok(Client::connect_with([address.to_string()], config).await?)
}

/// Deserializes a request. As in DynamoDB, a wrong JSON type is a `SerializationException`, and a
/// missing or invalid value is a `ValidationException`.
pub(crate) fn parse<T: for<'a> Deserialize<'a>>(request: Json) -> Result<T> {
    serde_json::from_value(request).map_err(|error| {
        let why = error.to_string();
        let is_of_shape = why.starts_with("invalid type") || why.starts_with("Base64");
        ApiError::new(if is_of_shape { Kind::Serialization } else { Kind::Validation }, why)
    })
}
