//! The requests that carry out the operations of the `cart` and `cas-register` workloads.

use axum::{
    body::Bytes,
    http::{
        HeaderName, Method, Response, StatusCode,
        header::{CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH},
    },
};
use cartwheel_campaign::cluster_api::{Action, AtomicAction, CallError, CallResponse};
use cartwheel_checker::cart::Item;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    Effect, Operation, Template,
    responses::{Cart, Register, Session, WithSession},
};

/// The header that carries the session token.
const SESSION: HeaderName = HeaderName::from_static("cartwheel-session");
/// The hedge delay of an atomic operation, relative to a cart's. A round takes five requests, and a
/// hedge would interrupt it.
const ATOMIC_HEDGE_FACTOR: u32 = 5;

/// An addition in the body of a request.
#[derive(Serialize)]
struct NewAddition<'a> {
    add_id: &'a str,
    sku: &'a str,
    quantity: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    setting: bool,
}

/// The body of a change.
#[derive(Serialize)]
struct Change<'a> {
    remove: &'a [String],
    add: &'a [NewAddition<'a>],
}

impl Operation<'_> {
    /// Executes the operation.
    pub(super) async fn execute(mut self) -> Result<CallResponse, CallError> {
        match &self.call.action {
            Action::Read => self.read_cart().await,
            Action::Change { cancel, add } => self.change_cart(cancel, add.as_ref()).await,
            Action::Atomic(action) => self.execute_atomic(*action).await,
            Action::ReadLocal | Action::Put { .. } => {
                Err(CallError::new(true, "HTTP clients only use carts and atomic registers"))
            }
        }
    }

    async fn read_cart(&mut self) -> Result<CallResponse, CallError> {
        let request = self.cart_request(Method::GET, "", "r");
        let response = self.send(Effect::None, &request).await?;
        let token = self.token(&response)?;
        Ok(self.body::<Cart>(&response)?.into_response(token))
    }

    /// Sends a plain addition to the route for items, and all else to the route for changes.
    async fn change_cart(
        &mut self,
        remove: &[String],
        add: Option<&Item>,
    ) -> Result<CallResponse, CallError> {
        let unencodable = |error: serde_json::Error| CallError::new(true, error.to_string());
        let add = add.map(NewAddition::new).transpose().map_err(unencodable)?;
        let (route, body) = match &add {
            Some(add) if remove.is_empty() && !add.setting => {
                ("/items", serde_json::to_string(add))
            }
            add => ("/changes", serde_json::to_string(&Change { remove, add: add.as_slice() })),
        };
        let mut request = self.cart_request(Method::POST, route, "w");
        request.headers.push((CONTENT_TYPE, b"application/json".to_vec()));
        request.body = body.map_err(unencodable)?;
        let response = self.send(Effect::Idempotent, &request).await?;
        Ok(CallResponse::Changed { token: self.token(&response)? })
    }

    /// Returns a request to a route of the cart. `quorum` is the name of its quorum parameter.
    fn cart_request(&self, method: Method, route: &str, quorum: &str) -> Template {
        let call = self.call;
        let mut query = vec![format!("bucket={}", call.bucket), format!("strict={}", call.strict)];
        query.extend(call.quorum.map(|size| format!("{quorum}={size}")));
        let headers = call.token.iter().map(|token| (SESSION, token.clone())).collect();
        let path = format!("/v1/carts/{}{route}", call.key);
        Template { method, path, query, headers, body: String::new() }
    }

    /// Returns the session's next token. The presented one came from a node, so it must be valid.
    fn token(&self, response: &Response<Bytes>) -> Result<Vec<u8>, CallError> {
        if self.body::<WithSession>(response)?.session == Session::Invalid {
            return Err(self.clients.invalid_response("a valid session token was ignored"));
        }
        self.header(response, &SESSION)
    }

    /// Reads the register, and writes it on the condition that it has not changed since. If it has,
    /// the operation starts again.
    async fn execute_atomic(&mut self, action: AtomicAction) -> Result<CallResponse, CallError> {
        self.failover.hedge_delay *= ATOMIC_HEDGE_FACTOR;
        let path = format!("/v1/buckets/{}/keys/{}", self.call.bucket, self.call.key);
        let request = |method, headers, body| Template {
            method,
            path: path.clone(),
            query: Vec::new(),
            headers,
            body,
        };
        loop {
            let get = request(Method::GET, Vec::new(), String::new());
            let found = self.send(Effect::None, &get).await?;
            let Register { values } = self.body(&found)?;
            let current = match &values[..] {
                [] => None,
                [value] => Some(value.text.as_bytes()),
                _ => return Err(self.clients.invalid_response("an atomic register has siblings")),
            };
            let new = match action.new_value(current) {
                Some(new) => String::from_utf8_lossy(&new).into_owned(),
                None if action == AtomicAction::Read => {
                    return AtomicAction::decode(current).map(CallResponse::Value);
                }
                None => return Ok(CallResponse::ConditionFailed),
            };
            let condition = match current {
                Some(_) => (IF_MATCH, self.header(&found, &ETAG)?),
                None => (IF_NONE_MATCH, b"*".to_vec()),
            };
            let put = request(Method::PUT, vec![condition], new);
            let response = self.send(Effect::AtMostOnce, &put).await?;
            if response.status() != StatusCode::PRECONDITION_FAILED {
                return Ok(CallResponse::Written);
            }
        }
    }
}

impl<'a> NewAddition<'a> {
    fn new(item: &'a Item) -> serde_json::Result<Self> {
        Ok(Self {
            add_id: &item.add_id,
            sku: &item.sku,
            quantity: item.quantity,
            attributes: item.attributes.as_deref().map(serde_json::from_str).transpose()?,
            setting: item.is_setting,
        })
    }
}
