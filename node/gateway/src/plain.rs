//! Plain HTTP routes for carts and registers. Unlike the DynamoDB API, they expose siblings and
//! causal contexts.
//!
//! A register's value is the body of a `PUT`. It is returned as text if it is UTF-8, and in Base64
//! otherwise.

use std::{str::FromStr, sync::Arc};

use axum::{
    Extension,
    body::Bytes,
    extract::{Path, RawQuery, State},
    http::{
        HeaderMap, StatusCode,
        header::{CONTENT_TYPE, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use cartwheel_client::{
    Addition, Context, Error, Item, Options, Refusal, Written, add_id_text, parse_add_id,
};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value as Json, json};

use crate::{
    Gateway,
    access::{Caller, Right},
    body::Refusable,
    error::{ApiError, Kind, retry_after},
};

/// A request that failed, with its status.
#[derive(Debug)]
pub(crate) struct Failure(StatusCode, String);

/// An answer in JSON.
#[derive(Debug)]
pub(crate) struct Answer<T = Json>(pub(crate) T);

/// The answer to a read, which is refused if the node has no memory for it.
#[derive(Debug)]
pub(crate) struct ReadAnswer<T>(pub(crate) T);

type Result<T> = std::result::Result<T, Failure>;
type Shared = State<Arc<Gateway>>;
type Authenticated = Extension<Caller>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewItem {
    sku: String,
    #[serde(default = "one")]
    quantity: u32,
    /// The addition's id: with the same one it may be repeated, and counts once.
    add_id: Option<String>,
}

#[derive(Serialize)]
struct ShownCart {
    items: Vec<ShownItem>,
}

#[derive(Serialize)]
struct ShownItem {
    add_ids: Vec<String>,
    quantity: u64,
    sku: String,
}

#[derive(Serialize)]
struct ShownRegister {
    context: String,
    values: Vec<ShownValue>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum ShownValue {
    Text(String),
    #[serde(serialize_with = "in_base64")]
    Base64(Vec<u8>),
}

/// The bucket of the carts that these routes show.
const CARTS: &str = "carts";

fn one() -> u32 {
    1
}

/// These routes, for programs that make clients from it.
pub(crate) const DESCRIPTION: &str = include_str!("openapi.json");

pub(crate) async fn description() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], DESCRIPTION)
}

pub(crate) async fn show_cart(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path(cart): Path<String>,
) -> Result<impl IntoResponse> {
    caller.check_bucket(Right::Read, CARTS)?;
    let shown = gateway.client().await?.cart(cart).show().await?;
    let item = |Item { sku, quantity, additions }| {
        let add_ids = additions.iter().map(|addition| add_id_text(addition.add_id)).collect();
        ShownItem { add_ids, quantity, sku }
    };
    Ok(ReadAnswer(ShownCart { items: shown.items.into_iter().map(item).collect() }))
}

pub(crate) async fn add_item(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path(cart): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Answer> {
    caller.check_bucket(Right::Write, CARTS)?;
    // A form of another site can send a body, but not with this type.
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.starts_with("application/json") {
        return Err(bad_request("content-type: allowed is application/json"));
    }
    let NewItem { sku, quantity, add_id } =
        serde_json::from_slice(&body).map_err(|error| bad_request(&error.to_string()))?;
    let cart = gateway.client().await?.cart(cart);
    let Some(text) = add_id else {
        let added = cart.add_with_fresh_id(gateway.now().add_id(), &sku, quantity).await?;
        return Ok(Answer(
            json!({ "add_id": add_id_text(added.add_id), "written": written(added.written) }),
        ));
    };
    let example = add_id_text(gateway.now().add_id());
    let why = || bad_request(&format!("add_id: {text:?} is no UUID such as {example}"));
    let add_id = parse_add_id(&text).ok_or_else(why)?;
    let addition = Addition { add_id, sku: sku.into(), quantity };
    let held = cart.change(&[], &[addition]).await?;
    Ok(Answer(json!({ "add_id": add_id_text(add_id), "written": written(held) })))
}

pub(crate) async fn remove_item(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path((cart, sku)): Path<(String, String)>,
) -> Result<Answer> {
    caller.check_bucket(Right::Write, CARTS)?;
    let removed = gateway.client().await?.cart(cart).remove(&sku).await?;
    let ids = removed.cancelled.into_iter().map(add_id_text).collect::<Vec<_>>();
    Ok(Answer(json!({ "cancelled": ids, "written": removed.written.map(written) })))
}

pub(crate) async fn get_key(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
) -> Result<impl IntoResponse> {
    caller.check_bucket(Right::Read, &bucket)?;
    let client = gateway.client().await?;
    let found = client.get(key.as_bytes(), &Options::bucket(bucket)).await?;
    let value = |bytes| match String::from_utf8(bytes) {
        Ok(text) => ShownValue::Text(text),
        Err(error) => ShownValue::Base64(error.into_bytes()),
    };
    let values = found.values.into_iter().map(value).collect();
    Ok(ReadAnswer(ShownRegister { context: found.context.to_string(), values }))
}

pub(crate) async fn put_key(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Answer> {
    caller.check_bucket(Right::Write, &bucket)?;
    let context = context(query.as_deref())?;
    let options = Options::bucket(bucket);
    let client = gateway.client().await?;
    let held = client.put(key.as_bytes(), context.as_ref(), &body, &options).await?;
    Ok(Answer(json!({ "written": written(held) })))
}

pub(crate) async fn delete_key(
    State(gateway): Shared,
    Extension(caller): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<Answer> {
    caller.check_bucket(Right::Write, &bucket)?;
    let context = context(query.as_deref())?;
    let options = Options::bucket(bucket);
    let client = gateway.client().await?;
    let held = client.delete(key.as_bytes(), context.as_ref(), &options).await?;
    Ok(Answer(json!({ "written": written(held) })))
}

/// The context that a query names: the write replaces what it covers.
fn context(query: Option<&str>) -> Result<Option<Context>> {
    let Some(query) = query.filter(|query| !query.is_empty()) else { return Ok(None) };
    let text = query.strip_prefix("context=");
    let text =
        text.ok_or_else(|| bad_request("the query: allowed is context=…, as a GET shows it"))?;
    Ok(Some(Context::from_str(text)?))
}

fn written(Written { slots, nodes, zones }: Written) -> Json {
    json!({ "slots": slots, "nodes": nodes, "zones": zones })
}

fn in_base64<S: Serializer>(bytes: &[u8], serializer: S) -> std::result::Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

fn bad_request(why: &str) -> Failure {
    Failure(StatusCode::BAD_REQUEST, why.to_owned())
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match &error {
            Error::Refused(
                Refusal::Overloaded
                | Refusal::NotReady
                | Refusal::Corrupt
                | Refusal::DiskFull
                | Refusal::Closed,
            ) => StatusCode::SERVICE_UNAVAILABLE,
            Error::Refused(_)
            | Error::CorruptContext
            | Error::BucketName(_)
            | Error::Invalid(_) => StatusCode::BAD_REQUEST,
            Error::Forbidden => StatusCode::FORBIDDEN,
            Error::Unavailable { .. } | Error::Unreachable(_) | Error::Contended => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Error::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            Error::Unexpected(_) | Error::BadValue(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.to_string())
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let status = match error.kind {
            Kind::Validation | Kind::Serialization | Kind::UnknownOperation => {
                StatusCode::BAD_REQUEST
            }
            Kind::NoToken | Kind::UnknownKey | Kind::WrongSignature => StatusCode::UNAUTHORIZED,
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::Throttled => StatusCode::TOO_MANY_REQUESTS,
            Kind::Timeout => StatusCode::REQUEST_TIMEOUT,
            Kind::NotFound
            | Kind::InUse
            | Kind::ConditionalCheckFailed
            | Kind::CollectionFull
            | Kind::Overloaded
            | Kind::Internal => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.message.into_owned())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"cartwheel\"")];
        let challenge = (self.0 == StatusCode::UNAUTHORIZED).then_some(challenge);
        let body = Answer(json!({ "error": self.1 }));
        (self.0, challenge, retry_after(self.0), body).into_response()
    }
}

impl<T: Serialize> IntoResponse for Answer<T> {
    fn into_response(self) -> Response {
        let mut text = serde_json::to_vec(&self.0).expect("the maps of an answer have string keys");
        text.push(b'\n');
        ([(CONTENT_TYPE, "application/json")], text.into_boxed_slice()).into_response()
    }
}

impl<T: Serialize> IntoResponse for ReadAnswer<T> {
    fn into_response(self) -> Response {
        (Extension(Refusable), Answer(self.0)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_is_a_503_with_retry_after_in_both_apis() {
        let overloaded = || Error::Refused(Refusal::Overloaded);
        let plain = Failure::from(overloaded()).into_response();
        let dynamodb = ApiError::from(overloaded()).into_response();
        for response in [plain, dynamodb] {
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(response.headers()["retry-after"], "1");
        }
        assert!(!bad_request("invalid").into_response().headers().contains_key("retry-after"));
    }

    #[test]
    fn closed_bucket_is_a_503_in_both_apis() {
        let closed = || Error::Refused(Refusal::Closed);
        let plain = Failure::from(closed()).into_response();
        let dynamodb = ApiError::from(closed()).into_response();
        assert_eq!([plain.status(), dynamodb.status()], [StatusCode::SERVICE_UNAVAILABLE; 2]);
    }

    #[test]
    fn refusal_that_a_retry_can_overcome_is_not_a_bad_request() {
        let status = |refusal| Failure::from(Error::Refused(refusal)).0;
        assert_eq!(status(Refusal::DiskFull), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(status(Refusal::Overloaded), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(status(Refusal::UncoveredEntry), StatusCode::BAD_REQUEST);
    }
}
