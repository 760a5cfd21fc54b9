//! The responses of the HTTP API, and what they say about the outcome of a request.
//!
//! These types follow the API's reference and share no code with the server.

use axum::{
    body::Bytes,
    http::{Response, StatusCode},
};
use cartwheel_campaign::cluster_api::{CallError, CallResponse};
use cartwheel_checker::{
    cart::{self, Item, Shown},
    writable::ErrorKind,
};
use cartwheel_traffic::http::SendError;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::failover::Failed;

/// The field that every successful response of a cart route has.
#[derive(Deserialize)]
pub(super) struct WithSession {
    pub(super) session: Session,
}

/// The state of a session after a request.
#[derive(Clone, Copy, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Session {
    Complete,
    Truncated,
    Invalid,
}

/// The response to a read of a cart.
#[derive(Deserialize)]
pub(super) struct Cart {
    items: Vec<Line>,
    /// The additions that the store returned and the session has removed.
    hidden: Vec<Hidden>,
    degraded: bool,
    session: Session,
}

#[derive(Deserialize)]
struct Line {
    sku: String,
    attributes: Option<Box<RawValue>>,
    quantity: u64,
    add_ids: Vec<String>,
    additions: Vec<Addition>,
}

#[derive(Deserialize)]
struct Addition {
    add_id: String,
    quantity: u32,
    setting: bool,
    from_session: bool,
}

#[derive(Deserialize)]
struct Hidden {
    add_id: String,
    sku: String,
    attributes: Option<Box<RawValue>>,
    quantity: u32,
    setting: bool,
}

/// The response to a read of a register.
#[derive(Deserialize)]
pub(super) struct Register {
    pub(super) values: Vec<Value>,
}

/// A printable value of a register.
#[derive(Deserialize)]
pub(super) struct Value {
    pub(super) text: String,
}

/// The body of an error.
#[derive(Deserialize)]
struct ErrorBody {
    code: String,
    error: String,
    floor_ms: Option<u64>,
}

impl Cart {
    /// Separates what the store returned from what the client was shown.
    pub(super) fn into_response(self, token: Vec<u8>) -> CallResponse {
        let text = |attributes: Option<Box<RawValue>>| attributes.map(|json| json.get().to_owned());
        let mut items = Vec::new();
        let mut lines = Vec::new();
        for Line { sku, attributes, quantity, add_ids, additions } in self.items {
            let attributes = text(attributes);
            let stored = additions.into_iter().filter(|addition| !addition.from_session);
            items.extend(stored.map(|Addition { add_id, quantity, setting, .. }| Item {
                add_id,
                sku: sku.clone(),
                quantity,
                attributes: attributes.clone(),
                is_setting: setting,
            }));
            lines.push(cart::Line { sku, attributes, quantity, add_ids });
        }
        for Hidden { add_id, sku, attributes, quantity, setting } in self.hidden {
            let attributes = text(attributes);
            items.push(Item { add_id, sku, quantity, attributes, is_setting: setting });
        }
        let is_truncated = self.session == Session::Truncated;
        let shown = Shown { lines, is_degraded: self.degraded, is_truncated };
        CallResponse::Cart { items, shown: Some(shown), token: Some(token), copy: None }
    }
}

/// Returns the failure that a response reports; `None` for a success or a failed precondition.
///
/// # Errors
/// No valid request may get this response.
pub(super) fn failure(response: &Response<Bytes>) -> Result<Option<Failed>, String> {
    let status = response.status();
    if status.is_success() || status == StatusCode::PRECONDITION_FAILED {
        return Ok(None);
    }
    let unexpected = || format!("{status}: {}", String::from_utf8_lossy(response.body()).trim());
    let ErrorBody { code, error, floor_ms } =
        serde_json::from_slice(response.body()).map_err(|_| unexpected())?;
    let (definite, kind) = match (status.as_u16(), code.as_str()) {
        (400, "add_id_too_old") => (true, Some(ErrorKind::TooOld)),
        (400, "add_id_invalid") => (true, Some(ErrorKind::InvalidId)),
        (503, "overloaded") => (true, Some(ErrorKind::Overloaded)),
        (400, "cart_full") | (503, _) => (true, None),
        (408 | 504, _) => (false, None),
        _ => return Err(unexpected()),
    };
    let message = format!("{} {code}: {error}", status.as_u16());
    let error = CallError { definite, kind, floor_ms, message };
    Ok(Some(Failed { error, is_final: status == StatusCode::BAD_REQUEST }))
}

impl From<SendError> for Failed {
    fn from(error: SendError) -> Self {
        let (definite, kind) = match error {
            SendError::NotSent(_) => (true, ErrorKind::Unreachable),
            SendError::Unanswered(_) => (false, ErrorKind::Unanswered),
        };
        let error = CallError { kind: Some(kind), ..CallError::new(definite, error.to_string()) };
        Self { error, is_final: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_are_definite() {
        let is_definite = |status: u16, code| {
            let body = Bytes::from(format!(r#"{{"code": "{code}", "error": ""}}"#));
            let response = Response::builder().status(status).body(body).expect("a response");
            failure(&response).ok().map(|failed| failed.expect("a failure").error.definite)
        };
        assert_eq!(is_definite(503, "unavailable"), Some(true));
        assert_eq!(is_definite(400, "add_id_too_old"), Some(true));
        assert_eq!(is_definite(504, "unknown_outcome"), Some(false));
        assert_eq!(is_definite(408, "timeout"), Some(false));
        assert_eq!(is_definite(400, "add_id_reused"), None);
        assert_eq!(is_definite(500, "internal"), None);
    }

    #[test]
    fn the_store_is_credited_with_hidden_additions_and_not_with_the_sessions() {
        let cart = r#"{"degraded": true, "session": "truncated",
            "hidden": [{"add_id": "c", "sku": "tea", "quantity": 1, "setting": false}],
            "items": [{"sku": "shirt", "attributes": {"size":  "M"}, "quantity": 5,
                "add_ids": ["a", "b"], "additions": [
                {"add_id": "a", "quantity": 2, "setting": true, "from_session": false},
                {"add_id": "b", "quantity": 3, "setting": false, "from_session": true}]}]}"#;
        let response = serde_json::from_str::<Cart>(cart).expect("a cart").into_response(vec![]);
        let CallResponse::Cart { items, shown: Some(shown), .. } = response else {
            panic!("{response:?}");
        };
        let attributes = Some(r#"{"size":  "M"}"#.to_owned());
        let shirt = Item { attributes, is_setting: true, ..Item::new("a", "shirt", 2) };
        assert_eq!(items, [shirt, Item::new("c", "tea", 1)]);
        assert_eq!(shown.lines[0].add_ids, ["a", "b"]);
        assert!(shown.is_degraded && shown.is_truncated);
    }
}
