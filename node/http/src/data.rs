//! The routes for carts and registers, which expose siblings and causal contexts.
//!
//! A register's value is the body of a `PUT`. It is returned as text if it is printable UTF-8, and
//! in Base64 otherwise.

use std::sync::Arc;

use axum::{
    Extension,
    body::Bytes,
    extract::{Path, RawQuery, State},
    http::{HeaderMap, header::CONTENT_TYPE},
    response::IntoResponse,
};
use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use cartwheel_client::{
    AddId, Addition, Cart, Line, Removed, Written, add_id_text, new_add_id_at, parse_add_id,
};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value as Json, json};

use crate::{
    Api,
    access::Authenticated,
    parameters::Parameters,
    response::{Answer, Failure, ReadAnswer, bad_request},
    tokens::Right,
};

type Result<T> = std::result::Result<T, Failure>;
type Shared = State<Arc<Api>>;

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

impl From<Vec<u8>> for ShownValue {
    /// JSON needs six bytes for most control characters, so a value with one is not sent as text.
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.iter().any(|byte| *byte < b' ' && !b"\t\n\r".contains(byte)) {
            return Self::Base64(bytes);
        }
        String::from_utf8(bytes).map_or_else(|error| Self::Base64(error.into_bytes()), Self::Text)
    }
}

fn one() -> u32 {
    1
}

/// The OpenAPI description of the routes.
pub(crate) const DESCRIPTION: &str = include_str!("openapi.json");

pub(crate) async fn description(RawQuery(query): RawQuery) -> Result<impl IntoResponse> {
    Parameters::parse(query.as_deref(), &[])?;
    Ok(([(CONTENT_TYPE, "application/json")], DESCRIPTION))
}

pub(crate) async fn show_cart(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path(cart): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse> {
    let options = Parameters::parse(query.as_deref(), &["bucket", "r", "strict"])?.cart_options();
    grant.check(Right::Read, &options.bucket)?;
    let shown = api.client().await?.cart_with(cart, options).show().await?;
    let item = |Line { sku, quantity, additions, .. }| {
        let add_ids = additions.iter().map(|addition| add_id_text(addition.add_id)).collect();
        ShownItem { add_ids, quantity, sku: sku.to_string() }
    };
    Ok(ReadAnswer(ShownCart { items: shown.items.into_iter().map(item).collect() }))
}

pub(crate) async fn add_item(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path(cart): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Answer> {
    let options = Parameters::parse(query.as_deref(), &["bucket", "w", "strict"])?.cart_options();
    grant.check(Right::Write, &options.bucket)?;
    // A form of another site can send a body, but not with this type.
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.starts_with("application/json") {
        return Err(bad_request("content-type: allowed is application/json"));
    }
    let NewItem { sku, quantity, add_id } =
        serde_json::from_slice(&body).map_err(|error| bad_request(&error.to_string()))?;
    let cart = api.client().await?.cart_with(cart, options);
    let Some(text) = add_id else {
        let mut add = [Addition::new(api.new_add_id().await, sku, quantity)];
        let held = cart.change_with_fresh_ids(&[], &mut add).await?;
        return Ok(Answer(
            json!({ "add_id": add_id_text(add[0].add_id), "written": written(held) }),
        ));
    };
    let add_id = parse_add_id(&text).ok_or_else(|| {
        let example = add_id_text(new_add_id_at(api.now().as_millis() as u64));
        bad_request(&format!("add_id {text:?} is not a version 7 UUID such as {example}"))
    })?;
    api.check_add_id(add_id).await?;
    let addition = Addition::new(add_id, sku, quantity);
    let held = cart.add_with_id(&addition).await?;
    Ok(Answer(json!({ "add_id": add_id_text(add_id), "written": written(held) })))
}

pub(crate) async fn remove_item(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path((cart, sku)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Answer> {
    let parameters =
        Parameters::parse(query.as_deref(), &["bucket", "add_ids", "r", "w", "strict"])?;
    let options = parameters.cart_options();
    grant.check(Right::Write, &options.bucket)?;
    refuse_body(&body, "add_ids")?;
    let cart = api.client().await?.cart_with(cart, options);
    let removed = match parameters.add_ids {
        Some(add_ids) => remove_additions(&api, &cart, &sku, add_ids).await?,
        None => cart.remove(&sku).await?,
    };
    let ids = removed.cancelled.into_iter().map(add_id_text).collect::<Vec<_>>();
    Ok(Answer(json!({ "cancelled": ids, "written": removed.written.map(written) })))
}

/// Cancels exactly `add_ids`, including those that the read misses. The read only validates them.
async fn remove_additions(
    api: &Api,
    cart: &Cart,
    sku: &str,
    add_ids: Vec<AddId>,
) -> Result<Removed> {
    let contents = cart.show().await?;
    for &add_id in &add_ids {
        if contents.addition(add_id).is_some_and(|added| *added.sku != *sku) {
            let id = add_id_text(add_id);
            return Err(bad_request(&format!("add_id {id} belongs to another item than {sku:?}")));
        }
        // Whatever is in the cart can be removed, even under an invalid id.
        if !contents.knows(add_id) {
            api.check_add_id(add_id).await?;
        }
    }
    let written = cart.cancel(&add_ids).await?;
    Ok(Removed { cancelled: add_ids, written: Some(written), degraded: contents.degraded })
}

pub(crate) async fn get_key(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse> {
    grant.check(Right::Read, &bucket)?;
    let options = Parameters::parse(query.as_deref(), &["r", "strict"])?.options(bucket);
    let client = api.client().await?;
    let found = client.get(key.as_bytes(), &options).await?;
    let values = found.values.into_iter().map(ShownValue::from).collect();
    Ok(ReadAnswer(ShownRegister { context: found.context.to_string(), values }))
}

pub(crate) async fn put_key(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Answer> {
    grant.check(Right::Write, &bucket)?;
    let parameters = Parameters::parse(query.as_deref(), &["context", "w", "strict"])?;
    let options = parameters.options(bucket);
    let client = api.client().await?;
    let held = client.put(key, parameters.context.as_ref(), &body, &options).await?;
    Ok(Answer(json!({ "written": written(held) })))
}

pub(crate) async fn delete_key(
    State(api): Shared,
    Extension(grant): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Answer> {
    grant.check(Right::Write, &bucket)?;
    refuse_body(&body, "context")?;
    let parameters = Parameters::parse(query.as_deref(), &["context", "r", "w", "strict"])?;
    let options = parameters.options(bucket);
    let client = api.client().await?;
    let held = client.delete(key, parameters.context.as_ref(), &options).await?;
    Ok(Answer(json!({ "written": written(held) })))
}

/// Refuses the body of a `DELETE`. If it was meant to limit the deletion, ignoring it loses data.
fn refuse_body(body: &[u8], parameter: &str) -> Result<()> {
    if body.is_empty() {
        return Ok(());
    }
    Err(bad_request(&format!("a DELETE takes no body; send {parameter} in the query")))
}

fn written(Written { slots, nodes, zones }: Written) -> Json {
    json!({ "slots": slots, "nodes": nodes, "zones": zones })
}

fn in_base64<S: Serializer>(bytes: &[u8], serializer: S) -> std::result::Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_more_than_doubles_in_json() {
        let json = |bytes: Vec<u8>| serde_json::to_string(&ShownValue::from(bytes)).expect("JSON");
        for byte in 0..=u8::MAX {
            assert!(json(vec![byte; 1_000]).len() <= 2_020, "{byte}");
        }
        assert_eq!(json("thé\n".into()), r#"{"text":"thé\n"}"#);
        assert_eq!(json(vec![0]), r#"{"base64":"AA=="}"#);
    }
}
