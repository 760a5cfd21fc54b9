//! DynamoDB errors: an exception type, a message, and an HTTP status that tells SDKs whether to
//! retry.

use std::borrow::Cow;

use axum::{
    http::{
        HeaderName, StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER},
    },
    response::{IntoResponse, Response},
};
use cartwheel_client::{Error as ClientError, Refusal};
use serde_json::json;

use crate::{
    output::{Output, to_body},
    value::Attributes,
};

/// Media type of requests and responses.
pub(crate) const JSON: &str = "application/x-amz-json-1.0";

/// The beginning of many of DynamoDB's messages.
pub(crate) const INVALID: &str = "One or more parameter values were invalid:";

/// A request that failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{kind:?}: {message}")]
pub(crate) struct ApiError {
    pub(crate) kind: Kind,
    pub(crate) message: Cow<'static, str>,
    /// The item on which a condition failed, which the response includes; otherwise empty.
    pub(crate) item: Attributes,
}

/// Kinds of errors, of those that DynamoDB has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    /// The request can never succeed as it is.
    Validation,
    /// The body is no JSON, or a field has the wrong type.
    Serialization,
    /// The body did not arrive in time. SDKs retry the request.
    Timeout,
    /// There is no such operation.
    UnknownOperation,
    /// The request has no access key.
    NoToken,
    /// The access key does not exist, has ended, or its secret is another.
    UnknownKey,
    /// The signature is not that of the access key, or too old.
    WrongSignature,
    /// The access key does not allow it.
    Denied,
    /// There is no such table.
    NotFound,
    /// There is such a table already.
    InUse,
    /// A write's condition did not hold, and nothing was written.
    ConditionalCheckFailed,
    /// The items of one partition key are too many.
    CollectionFull,
    /// Too many writes wait for one key. Clients repeat the request by themselves, with backoff.
    Throttled,
    /// The nodes are shedding load, or a restore has closed the bucket. Clients repeat the request
    /// by themselves, with backoff.
    Overloaded,
    /// The cluster did not answer in time. Clients repeat the request by themselves.
    Internal,
    /// A record of a table was not written by a gateway. Scans and sweeps skip it.
    Undecodable,
}

/// The result of an operation.
pub(crate) type Result<T> = std::result::Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(kind: Kind, message: impl Into<Cow<'static, str>>) -> Self {
        Self { kind, message: message.into(), item: Attributes::new() }
    }

    /// Returns the error of a request that a bug has left without a result.
    pub(crate) fn bug() -> Self {
        Self::new(Kind::Internal, "The request failed because of a bug in the node")
    }

    /// Returns the error of a condition that did not hold for `item`, which is empty if missing.
    pub(crate) fn condition_failed(item: Attributes) -> Self {
        Self { item, ..Self::new(Kind::ConditionalCheckFailed, "The conditional request failed") }
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Kind::Validation, message)
    }
}

/// The outcome of a write may be unknown. To repeat it is right: a put is the later one then, and
/// an addition has the same id.
impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        Self::new(Kind::of_cause(&error), error.to_string())
    }
}

impl Kind {
    /// Returns the kind of a failure that an error of the cluster has caused.
    pub(crate) fn of_cause(cause: &ClientError) -> Self {
        let is_temporary =
            matches!(cause, ClientError::Refused(Refusal::Overloaded | Refusal::Closed));
        if is_temporary { Self::Overloaded } else { Self::Internal }
    }
}

/// Returns the header that tells a client how many seconds to back off, if `status` calls for it.
pub(crate) fn retry_after(status: StatusCode) -> Option<[(HeaderName, &'static str); 1]> {
    matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
        .then_some([(RETRY_AFTER, "1")])
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, space, name) = match self.kind {
            Kind::Validation => (400, "com.amazon.coral.validate", "ValidationException"),
            Kind::Serialization => (400, "com.amazon.coral.service", "SerializationException"),
            Kind::Timeout => (408, "com.amazon.coral.service", "RequestTimeoutException"),
            Kind::UnknownOperation => {
                (400, "com.amazon.coral.service", "UnknownOperationException")
            }
            Kind::NoToken => {
                (400, "com.amazon.coral.service", "MissingAuthenticationTokenException")
            }
            Kind::UnknownKey => (400, "com.amazon.coral.service", "UnrecognizedClientException"),
            Kind::WrongSignature => (400, "com.amazon.coral.service", "InvalidSignatureException"),
            Kind::Denied => (400, "com.amazon.coral.service", "AccessDeniedException"),
            Kind::NotFound => (400, DYNAMODB, "ResourceNotFoundException"),
            Kind::InUse => (400, DYNAMODB, "ResourceInUseException"),
            Kind::ConditionalCheckFailed => (400, DYNAMODB, "ConditionalCheckFailedException"),
            Kind::CollectionFull => (400, DYNAMODB, "ItemCollectionSizeLimitExceededException"),
            Kind::Throttled => (400, DYNAMODB, "ProvisionedThroughputExceededException"),
            Kind::Overloaded => (503, DYNAMODB, "ServiceUnavailable"),
            Kind::Internal | Kind::Undecodable => (500, DYNAMODB, "InternalServerError"),
        };
        let body = Output {
            metadata: json!({ "__type": format!("{space}#{name}"), "message": self.message }),
            item: (!self.item.is_empty()).then_some(self.item),
            ..Output::default()
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, retry_after(status), [(CONTENT_TYPE, JSON)], to_body(&body)).into_response()
    }
}

/// The name space of DynamoDB's own errors.
const DYNAMODB: &str = "com.amazonaws.dynamodb.v20120810";
