//! Responses: JSON answers, and failures with their HTTP status.

use axum::{
    Extension,
    http::{
        StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use cartwheel_client::{Error, Refusal};
use serde::Serialize;
use serde_json::{Value as Json, json};

/// An answer in JSON.
#[derive(Debug)]
pub(crate) struct Answer<T = Json>(pub(crate) T);

/// The answer to a read, which is refused if the node has no memory for it.
#[derive(Debug)]
pub(crate) struct ReadAnswer<T>(pub(crate) T);

/// A request that failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

/// An extension of a response: its request has changed nothing, so an error may replace it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusable;

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

/// Returns the failure of a request that can never succeed as it is.
pub(crate) fn bad_request(why: &str) -> Failure {
    Failure::new(StatusCode::BAD_REQUEST, why)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match &error {
            Error::Refused(
                Refusal::Overloaded
                | Refusal::DiskStalled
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
            Error::Unexpected(_) | Error::BadValue(_) | _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Self { status, message } = self;
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"cartwheel\"")];
        let challenge = (status == StatusCode::UNAUTHORIZED).then_some(challenge);
        let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(RETRY_AFTER, "1")]);
        // The message may quote much of an invalid request.
        let refusable = status.is_client_error().then_some(Extension(Refusable));
        (status, challenge, retry, refusable, Answer(json!({ "error": message }))).into_response()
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
}
