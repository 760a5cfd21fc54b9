//! Responses: JSON answers, and failures with their error code.

use axum::{
    Extension,
    body::to_bytes,
    http::{
        StatusCode,
        header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use cartwheel_client::{AddId, AtomicError, Error, ErrorCode, Kind, Refusal};
use serde::Serialize;
use serde_json::{Value as Json, json};

/// An answer in JSON, which no cache may store.
#[derive(Debug)]
pub(crate) struct Answer<T = Json>(pub(crate) T);

/// The answer to a read, which is refused if the node has no memory for it.
#[derive(Debug)]
pub(crate) struct ReadAnswer<T>(pub(crate) T);

/// A request that failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
    /// For an add_id that is too old, the timestamp that a new one must exceed.
    floor_ms: Option<u64>,
}

/// An extension of a response: its request has changed nothing, so an error may replace it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusable;

impl Failure {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), floor_ms: None }
    }
}

/// Returns the failure of a request that is malformed or out of range.
pub(crate) fn bad_request(why: &str) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}

/// Returns the response for an [`Answer`] that is already encoded.
pub(crate) fn json_response(mut text: Vec<u8>) -> Response {
    text.push(b'\n');
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, text.into_boxed_slice()).into_response()
}

/// Converts an error that is not a [`Failure`], from axum or the node's own pages, into one.
pub(crate) async fn with_error_code(response: Response) -> Response {
    let status = response.status();
    if status.as_u16() < 400 || response.extensions().get::<ErrorCode>().is_some() {
        return response;
    }
    if let Some(allow) = response.headers().get(ALLOW) {
        let methods = String::from_utf8_lossy(allow.as_bytes()).replace(',', ", ");
        let failure =
            Failure::new(ErrorCode::MethodNotAllowed, format!("this route takes {methods}"));
        return ([(ALLOW, allow)], failure).into_response();
    }
    let (code, default) = match status {
        StatusCode::NOT_FOUND => (
            ErrorCode::NotFound,
            "no such route; see /v1/openapi.json, and write a / in a key as %2F",
        ),
        StatusCode::SERVICE_UNAVAILABLE => (ErrorCode::Unavailable, "the node is not ready"),
        _ if status.is_client_error() => (ErrorCode::InvalidRequest, "invalid request"),
        _ => (ErrorCode::Internal, "internal error"),
    };
    let body = to_bytes(response.into_body(), usize::MAX).await.expect("a buffer can be read");
    let message = String::from_utf8_lossy(body.trim_ascii());
    Failure::new(code, if message.is_empty() { default } else { &message }).into_response()
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Refused(refusal) if refusal.is_overload() => ErrorCode::Overloaded,
            Error::Refused(refusal) if refusal.is_node_specific() => ErrorCode::Unavailable,
            Error::Refused(Refusal::UnknownBucket) | Error::BucketName(_) => {
                ErrorCode::UnknownBucket
            }
            Error::Refused(Refusal::WrongKind(_)) => ErrorCode::WrongBucketKind,
            Error::Refused(Refusal::TooOld(_)) => ErrorCode::AddIdTooOld,
            Error::Refused(Refusal::CartFull(_)) => ErrorCode::CartFull,
            Error::Refused(Refusal::TooManySiblings(_)) => ErrorCode::TooManySiblings,
            Error::Refused(Refusal::ForeignContext) | Error::CorruptContext => {
                ErrorCode::ContextInvalid
            }
            Error::Refused(_) | Error::Invalid(_) => ErrorCode::InvalidRequest,
            Error::Forbidden => ErrorCode::Forbidden,
            Error::Unavailable { .. } | Error::Unreachable(_) | Error::Contended => {
                ErrorCode::Unavailable
            }
            Error::Unknown(_) => ErrorCode::UnknownOutcome,
            Error::Unexpected(_) | Error::BadValue(_) | _ => ErrorCode::Internal,
        };
        let advice = if error == Error::Refused(Refusal::WrongKind(Kind::Cart)) {
            "; use /v1/carts/CART?bucket=BUCKET"
        } else if error == Error::Refused(Refusal::WrongKind(Kind::Register)) {
            "; use /v1/buckets/BUCKET/keys/KEY"
        } else if error == Error::Refused(Refusal::UnknownBucket) {
            "; `cartwheel bucket list` shows the buckets"
        } else {
            ""
        };
        let floor_ms = error.floor().map(AddId::time_ms);
        Self { floor_ms, ..Self::new(code, format!("{error}{advice}")) }
    }
}

/// The variant decides the code, because its cause describes only the last of several requests.
impl From<AtomicError> for Failure {
    fn from(error: AtomicError) -> Self {
        let code = match &error {
            AtomicError::Rejected(cause) => return cause.clone().into(),
            AtomicError::ConditionFailed(_) => ErrorCode::PreconditionFailed,
            AtomicError::Unavailable(Error::Refused(refusal)) if refusal.is_overload() => {
                ErrorCode::Overloaded
            }
            AtomicError::Unavailable(_) => ErrorCode::Unavailable,
            AtomicError::Unknown(_) | _ => ErrorCode::UnknownOutcome,
        };
        Self::new(code, error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Self { code, message, floor_ms } = self;
        let status = StatusCode::from_u16(code.status()).expect("every code has a valid status");
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"cartwheel\"")];
        let challenge = (status == StatusCode::UNAUTHORIZED).then_some(challenge);
        let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(RETRY_AFTER, "1")]);
        // The message may quote much of an invalid request.
        let refusable = status.is_client_error().then_some(Extension(Refusable));
        let mut body = json!({ "code": code.name(), "error": message });
        if let Some(floor_ms) = floor_ms {
            body["floor_ms"] = floor_ms.into();
        }
        (status, challenge, retry, refusable, Extension(code), Answer(body)).into_response()
    }
}

impl<T: Serialize> IntoResponse for Answer<T> {
    fn into_response(self) -> Response {
        json_response(serde_json::to_vec(&self.0).expect("the maps of an answer have string keys"))
    }
}

impl<T: Serialize> IntoResponse for ReadAnswer<T> {
    fn into_response(self) -> Response {
        (Extension(Refusable), Answer(self.0)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::Ambiguity;

    use super::*;

    #[test]
    fn refusal_that_a_retry_can_overcome_is_a_503_with_retry_after() {
        let response = |refusal| Failure::from(Error::Refused(refusal)).into_response();
        for temporary in
            [Refusal::Overloaded, Refusal::DiskStalled, Refusal::Closed, Refusal::DiskFull]
                .map(response)
        {
            assert_eq!(temporary.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(temporary.headers()[RETRY_AFTER], "1");
        }
        let permanent = response(Refusal::UncoveredEntry);
        assert_eq!(permanent.status(), StatusCode::BAD_REQUEST);
        assert!(!permanent.headers().contains_key(RETRY_AFTER));
    }

    #[test]
    fn outcome_of_an_atomic_update_does_not_depend_on_its_last_request() {
        let lost_promise = Error::Unknown(Ambiguity::Unavailable { have: 1, need: 2 });
        let code = |error: AtomicError| Failure::from(error).code;
        assert_eq!(code(AtomicError::Unavailable(lost_promise)), ErrorCode::Unavailable);
        let refused_final_get = Error::Refused(Refusal::Overloaded);
        assert_eq!(code(AtomicError::Unknown(refused_final_get)), ErrorCode::UnknownOutcome);
    }
}
