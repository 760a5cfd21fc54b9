//! The routes for carts. The caller keeps its session (rule C3) as a token, which it sends and
//! receives in a header. Every write is one atomic change.

use std::sync::Arc;

use axum::{
    Extension,
    body::Bytes,
    extract::{Path, RawQuery, State},
    http::{HeaderMap, HeaderName},
    response::{IntoResponse, Response},
};
use cartwheel_client::{
    AddId, Addition, Cart, Error, ErrorCode, Kind, MAX_ADDITIONS, Options, Refusal, Written,
    add_id_text,
};
use serde::Deserialize;
use serde_json::{Value as Json, json, value::RawValue};

use crate::{
    Api, ShownCart,
    access::Authenticated,
    add_ids,
    json::{self, Object, refuse_body, written},
    parameters::Parameters,
    preconditions,
    response::{Answer, Failure, Refusable, bad_request, json_response},
    tokens::Right,
};

const SESSION: HeaderName = HeaderName::from_static("cartwheel-session");
const READ_PARAMETERS: &[&str] = &["bucket", "r", "strict", "timeout_ms"];
const WRITE_PARAMETERS: &[&str] = &["bucket", "w", "strict", "timeout_ms"];

type Result<T> = std::result::Result<T, Failure>;

/// A cart with the session of one request.
struct Session<'a> {
    api: &'a Api,
    cart: Cart,
    /// Whether the request had a token that was ignored.
    is_invalid: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewAddition {
    sku: String,
    #[serde(default = "one")]
    quantity: u32,
    attributes: Option<Box<RawValue>>,
    /// With the same id the addition may be repeated, and counts once.
    add_id: Option<String>,
    setting: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Change {
    remove: Vec<String>,
    add: Vec<Object<NewAddition>>,
}

pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path(cart): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response> {
    let options = Parameters::parse(query.as_deref(), READ_PARAMETERS)?.cart_options();
    grant.check(Right::Read, &options.bucket)?;
    let session = Session::resume(&api, &cart, options, &headers).await?;
    let contents = session.cart.show().await?;
    let shown = ShownCart::new(&contents, session.state());
    Ok((session.header(), Extension(Refusable), json_response(shown.to_json())).into_response())
}

pub(crate) async fn add(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path(cart): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    let options = Parameters::parse(query.as_deref(), WRITE_PARAMETERS)?.cart_options();
    grant.check(Right::Write, &options.bucket)?;
    let new: NewAddition = json::parse(&headers, &body)?;
    if new.setting.is_some() {
        return Err(bad_request("a setting removes the ids that it replaces; POST it to /changes"));
    }
    let session = Session::resume(&api, &cart, options, &headers).await?;
    let (add_ids, held) = session.change(&[], vec![new]).await?;
    Ok(session.acknowledge(json!({ "add_id": add_ids[0] }), held))
}

pub(crate) async fn change(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path(cart): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    let options = Parameters::parse(query.as_deref(), WRITE_PARAMETERS)?.cart_options();
    grant.check(Right::Write, &options.bucket)?;
    let Change { remove, add } = json::parse(&headers, &body)?;
    if add.len() > MAX_ADDITIONS {
        return Err(Error::Refused(Refusal::TooManyAdditions(add.len())).into());
    }
    let remove = remove.into_iter().map(|id| add_ids::parse(&id)).collect::<Result<Vec<_>>>()?;
    let add = add.into_iter().map(|Object(new)| new).collect();
    let session = Session::resume(&api, &cart, options, &headers).await?;
    let (add_ids, held) = session.change(&remove, add).await?;
    Ok(session.acknowledge(json!({ "add_ids": add_ids }), held))
}

pub(crate) async fn remove(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path((cart, sku)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    let parameters =
        Parameters::parse(query.as_deref(), &[&["add_ids"], WRITE_PARAMETERS].concat())?;
    let options = parameters.cart_options();
    grant.check(Right::Write, &options.bucket)?;
    refuse_body(&body, "add_ids")?;
    let remove = parameters.add_ids.ok_or_else(|| {
        let why = format!(
            "a removal must name the additions that its client saw, or a late attempt could erase \
             a newer one: take the item's add_ids from GET /v1/carts/{cart}, and send \
             DELETE /v1/carts/{cart}/items/{sku}?add_ids=ID,ID"
        );
        Failure::new(ErrorCode::AddIdsRequired, why)
    })?;
    let session = Session::resume(&api, &cart, options, &headers).await?;
    add_ids::check_sku(&session.cart, &sku, &remove).await?;
    let (_, held) = session.change(&remove, Vec::new()).await?;
    let cancelled = Vec::from_iter(remove.into_iter().map(add_id_text));
    Ok(session.acknowledge(json!({ "cancelled": cancelled }), held))
}

impl<'a> Session<'a> {
    /// Resumes the session of the request's token. Without a valid one, a new session begins.
    async fn resume(
        api: &'a Api,
        name: &str,
        options: Options,
        headers: &HeaderMap,
    ) -> Result<Self> {
        preconditions::refuse(headers)?;
        api.bucket(&options, Kind::Cart).await?;
        let cart = api.client().await?.cart_with(name, options);
        let token = headers.get(SESSION).filter(|token| !token.is_empty());
        let is_invalid = token.is_some_and(|token| {
            !token.to_str().is_ok_and(|token| cart.resume_session(token).is_ok())
        });
        Ok(Self { api, cart, is_invalid })
    }

    /// Validates and makes a change, and returns the ids of its additions.
    async fn change(
        &self,
        remove: &[AddId],
        new: Vec<NewAddition>,
    ) -> Result<(Vec<String>, Written)> {
        let Self { api, cart, .. } = self;
        let has_given_ids = new.iter().any(|new| new.add_id.is_some());
        let mut add = Vec::with_capacity(new.len());
        for new in new {
            add.push(new.into_addition(api).await?);
        }
        let mut add = Cart::canonicalize(&add)?;
        add_ids::check_distinct(remove, &add)?;
        add_ids::check_removable(api, cart, remove).await?;
        let held = if !has_given_ids {
            cart.change_with_fresh_ids(remove, &mut add).await?
        } else if let ([], [only]) = (remove, &add[..]) {
            cart.add_with_id(only).await.map_err(add_ids::reuse_failure)?
        } else {
            // A refused change must have no effect, so this check cannot run concurrently.
            add_ids::check_reuse(cart, &add).await?;
            cart.change(remove, &add).await?
        };
        Ok((add.iter().map(|added| add_id_text(added.add_id)).collect(), held))
    }

    /// Returns the response to a write, with the fields of `body`.
    fn acknowledge(&self, mut body: Json, held: Written) -> Response {
        body["written"] = written(held);
        body["session"] = self.state().into();
        (self.header(), Answer(body)).into_response()
    }

    fn header(&self) -> [(HeaderName, String); 1] {
        [(SESSION, self.cart.session_token().expect("the bucket has served a request"))]
    }

    fn state(&self) -> &'static str {
        if self.is_invalid {
            "invalid"
        } else if self.cart.is_session_truncated() {
            "truncated"
        } else {
            "complete"
        }
    }
}

impl NewAddition {
    /// Validates the caller's id, or mints one.
    async fn into_addition(self, api: &Api) -> Result<Addition> {
        let add_id = match &self.add_id {
            Some(text) => {
                let add_id = add_ids::parse(text)?;
                api.check_add_id(add_id).await?;
                add_id
            }
            None => api.new_add_id().await,
        };
        Ok(Addition {
            attributes: self.attributes.map(|json| json.get().into()),
            is_setting: self.setting.unwrap_or(false),
            ..Addition::new(add_id, self.sku, self.quantity)
        })
    }
}

fn one() -> u32 {
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes_in(body: &str) -> Option<String> {
        let Object(new): Object<NewAddition> = serde_json::from_str(body).expect(body);
        new.attributes.map(|json| json.get().to_owned())
    }

    #[test]
    fn attributes_pass_through_unparsed_and_null_means_none() {
        let odd = r#"{"z": 1.50, "a":"\u00e9", "z":1e400}"#;
        let body = format!(r#"{{"sku": "shirt", "attributes":  {odd} }}"#);
        assert_eq!(attributes_in(&body).as_deref(), Some(odd));
        assert_eq!(attributes_in(r#"{"sku": "shirt", "attributes": null}"#), None);
    }
}
