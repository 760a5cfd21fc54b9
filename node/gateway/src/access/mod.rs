//! Authentication and authorization of HTTP requests by access key.
//!
//! AWS SDKs sign their requests (Signature Version 4); other clients use Basic or Bearer
//! authentication. The body of a request is not read until its access key has been found, and not
//! inflated or parsed until the caller has proved that it has the secret.

mod keys;
mod signature;

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::Request,
    http::{HeaderMap, header::AUTHORIZATION, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use cartwheel_client::{catalogue::SYSTEM_BUCKET, service::KnownConnection};
use ring::hmac;

pub use self::keys::{AccessKey, Revocation, Right, create_key, list_keys, revoke_key};
use self::signature::{Signature, Signed};
use crate::{
    Gateway,
    body::{Buffered, Sender},
    error::{ApiError, Kind},
    plain,
};

/// What a request may do.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    right: Right,
    prefix: Arc<str>,
}

/// The extractor for the authenticated caller of a request.
pub(crate) type Authenticated = Extension<Caller>;

impl Caller {
    /// Checks a right to a table or a bucket.
    ///
    /// # Errors
    /// The access key does not allow it.
    pub(crate) fn check(&self, needed: Right, name: &str) -> Result<(), ApiError> {
        if self.right >= needed && name.starts_with(&*self.prefix) {
            return Ok(());
        }
        let Self { right, prefix } = self;
        let why = if self.sees(name) {
            format!("{name}: that needs the right {needed}, and the access key has {right}")
        } else {
            format!("{name}: the access key is for names that begin with {prefix:?}")
        };
        Err(ApiError::new(Kind::Denied, why))
    }

    /// Checks a right to a bucket, for a plain route. The keys of such routes are UTF-8, so they
    /// never name a table's record (rule G7).
    ///
    /// # Errors
    /// The access key does not allow it, or the bucket is reserved.
    pub(crate) fn check_bucket(&self, needed: Right, bucket: &str) -> Result<(), ApiError> {
        if bucket == SYSTEM_BUCKET {
            let why = format!("bucket {bucket} is reserved for tables and access keys");
            return Err(ApiError::new(Kind::Denied, why));
        }
        self.check(needed, bucket)
    }

    /// Whether the access key is valid for a name.
    pub(crate) fn sees(&self, name: &str) -> bool {
        name.starts_with(&*self.prefix)
    }
}

/// Authenticates a request, reads its body and passes it on, or responds with an error. The
/// response of every route counts against the memory budget.
pub(crate) async fn identify(gateway: &Gateway, request: Request, next: Next) -> Response {
    let (mut request, body) = request.into_parts();
    let is_dynamodb = request.headers.contains_key("x-amz-target");
    let result = match gateway.authenticate(&request, body).await {
        Ok((caller, Buffered { bytes, reservation })) => {
            request.extensions.insert(caller);
            let response = next.run(Request::from_parts(request, bytes.into())).await;
            drop(reservation);
            gateway.bodies.respond(response).await
        }
        Err(error) => Err(error),
    };
    match result {
        Ok(response) => response,
        Err(error) if is_dynamodb => error.into_response(),
        Err(error) => plain::Failure::from(error).into_response(),
    }
}

impl Gateway {
    /// Returns the caller of a request, and its decoded body.
    async fn authenticate(
        &self,
        request: &Parts,
        body: Body,
    ) -> Result<(Caller, Buffered), ApiError> {
        if !self.needs_keys {
            let anybody = Caller { right: Right::Admin, prefix: "".into() };
            let body = self.bodies.receive(body, Sender::Known).await?;
            return Ok((anybody, self.bodies.decode(request, body).await?));
        }
        let header = authorization(&request.headers);
        if header.is_empty() {
            return Err(ApiError::new(Kind::NoToken, "there is no access key in the request"));
        }
        let signature = Signature::read(header);
        let password = password(header);
        let id = match (&signature, &password) {
            (Some(signature), _) => signature.id,
            (None, Some((id, _))) => id.as_str(),
            (None, None) => {
                let why = "Authorization: allowed are AWS4-HMAC-SHA256, Basic ID:SECRET in Base64, \
                           and Bearer ID.SECRET";
                return Err(ApiError::new(Kind::NoToken, why));
            }
        };
        let unknown = || ApiError::new(Kind::UnknownKey, "the access key is not valid");
        let key = self.valid_key(id).await?.ok_or_else(unknown)?;
        let secret = key.secret.as_deref().ok_or_else(unknown)?;
        let body = match (&signature, &password) {
            (Some(signature), _) => self.receive_signed(request, body, signature, secret).await?,
            (None, Some((_, shown))) if constant_time_eq(shown, secret) => {
                self.bodies.receive(body, Sender::Known).await?
            }
            (None, _) => return Err(unknown()),
        };
        let body = self.bodies.decode(request, body).await?;
        // A slow body must not carry a request past the revocation of its key (rule G4).
        self.valid_key(id).await?.ok_or_else(unknown)?;
        Ok((Caller { right: key.right, prefix: key.prefix.as_str().into() }, body))
    }

    /// Returns the access key with this id, unless it is unknown, revoked or expired.
    async fn valid_key(&self, id: &str) -> Result<Option<Arc<AccessKey>>, ApiError> {
        Ok(self.access_key(id).await?.filter(|key| key.is_valid(self.now().seconds())))
    }

    /// Reads a body and verifies the signature that covers it. Until then the sender has only
    /// shown a key's id, which is no secret.
    async fn receive_signed(
        &self,
        request: &Parts,
        body: Body,
        signature: &Signature<'_>,
        secret: &str,
    ) -> Result<Buffered, ApiError> {
        let sender = match request.extensions.get::<KnownConnection>() {
            Some(_) => Sender::Known,
            None => Sender::Unknown,
        };
        let body = self.bodies.receive(body, sender).await?;
        let Parts { method, uri, headers, .. } = request;
        let signed = Signed { method, uri, headers, body: &body.bytes };
        let wrong = |why| ApiError::new(Kind::WrongSignature, why);
        signature.check(secret, &signed, self.now().seconds()).map_err(wrong)?;
        Ok(body)
    }
}

fn authorization(headers: &HeaderMap) -> &str {
    headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The id and the secret of a header that has both.
fn password(header: &str) -> Option<(String, String)> {
    let (scheme, value) = header.split_once(' ')?;
    let both = if scheme.eq_ignore_ascii_case("basic") {
        String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?.replacen(':', ".", 1)
    } else if scheme.eq_ignore_ascii_case("bearer") {
        value.trim().to_owned()
    } else {
        return None;
    };
    both.split_once('.').map(|(id, secret)| (id.to_owned(), secret.to_owned()))
}

/// Compares secrets in a time that does not depend on where they differ.
fn constant_time_eq(shown: &str, secret: &str) -> bool {
    let [shown, secret] =
        [shown, secret].map(|text| hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes()));
    hmac::verify(&secret, b"", hmac::sign(&shown, b"").as_ref()).is_ok()
}
