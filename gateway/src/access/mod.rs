//! Authentication and authorization of HTTP requests by access key.
//!
//! AWS SDKs sign their requests (Signature Version 4); other clients use Basic or Bearer
//! authentication. The body of a request is not read until its access key has been found.

mod keys;
mod signature;

use std::sync::Arc;

use axum::{
    Extension,
    body::{Body, to_bytes},
    extract::Request,
    http::{
        HeaderMap, StatusCode,
        header::{AUTHORIZATION, CONTENT_LENGTH, TRANSFER_ENCODING, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::hmac;
use tokio::sync::OwnedSemaphorePermit;

pub(crate) use self::keys::Keys;
pub use self::keys::{AccessKey, Right, create_key, list_keys, revoke_key};
use self::{
    keys::{KEYS, KeysResolver},
    signature::{Signature, Signed},
};
use crate::{
    Gateway, MAX_BYTES,
    error::{ApiError, Kind},
    plain,
    storage::{CARTS, REGISTERS},
};

/// What a request may do.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    right: Right,
    prefix: Arc<str>,
}

/// A request's share of the memory budget for bodies.
type BodyPermit = Option<OwnedSemaphorePermit>;

/// Bodies up to this size bypass the memory budget, so that stalled large uploads cannot block
/// them. The connection limit bounds their total.
const SMALL_BYTES: usize = 64 << 10;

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

    /// Checks a right to a key of a bucket. Keys of tables' items begin with the table's name.
    ///
    /// # Errors
    /// The access key does not allow it, or nobody may.
    pub(crate) fn check_key(&self, needed: Right, bucket: &str, key: &str) -> Result<(), ApiError> {
        match key.split_once('\0') {
            Some(("", _)) => Err(ApiError::new(Kind::Denied, "the key is the gateway's own")),
            Some((table, _)) if [REGISTERS, CARTS].contains(&bucket) => self.check(needed, table),
            Some(_) | None => self.check(needed, bucket),
        }
    }

    /// Whether the access key is valid for a name.
    pub(crate) fn sees(&self, name: &str) -> bool {
        name.starts_with(&*self.prefix)
    }
}

/// Authenticates a request and passes it on, or responds with an error.
pub(crate) async fn identify(gateway: &Gateway, request: Request, next: Next) -> Response {
    let is_sdk = request.headers().contains_key("x-amz-target");
    match gateway.check(request).await {
        Ok((caller, _permit, mut request)) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(error) if is_sdk => error.into_response(),
        Err(error) if !error.kind.is_client_error() => plain::Failure::from(error).into_response(),
        Err(error) => {
            let asks = [(WWW_AUTHENTICATE, "Basic realm=\"cartwheel\"")];
            (StatusCode::UNAUTHORIZED, asks, format!("{}\n", error.message)).into_response()
        }
    }
}

impl Gateway {
    /// Authenticates the caller and reserves memory for the request's body.
    async fn check(&self, request: Request) -> Result<(Caller, BodyPermit, Request), ApiError> {
        if !self.needs_keys {
            let anybody = Caller { right: Right::Admin, prefix: "".into() };
            let permit = self.reserve_body(request.headers()).await?;
            return Ok((anybody, permit, request));
        }
        let header = authorization(request.headers()).to_owned();
        if header.is_empty() {
            return Err(ApiError::new(Kind::NoToken, "there is no access key in the request"));
        }
        let signature = Signature::read(&header);
        let password = password(&header);
        let id = match (&signature, &password) {
            (Some(signature), _) => signature.id,
            (None, Some((id, _))) => id.as_str(),
            (None, None) => {
                let why = "Authorization: allowed are AWS4-HMAC-SHA256, Basic ID:SECRET in Base64, \
                           and Bearer ID.SECRET";
                return Err(ApiError::new(Kind::NoToken, why));
            }
        };
        let keys = self.keys.get(self.client().await?, KEYS, &KeysResolver).await?;
        let unknown = || ApiError::new(Kind::UnknownKey, "the access key is not valid");
        let key =
            keys.0.get(id).filter(|key| key.is_valid(self.now().seconds())).ok_or_else(unknown)?;
        let secret = key.secret.as_deref().ok_or_else(unknown)?;
        let caller = Caller { right: key.right, prefix: key.prefix.as_str().into() };
        let Some(signature) = signature else {
            let is_right = password.is_some_and(|(_, shown)| constant_time_eq(&shown, secret));
            if !is_right {
                return Err(unknown());
            }
            return Ok((caller, self.reserve_body(request.headers()).await?, request));
        };
        let permit = self.reserve_body(request.headers()).await?;
        let (parts, body) = request.into_parts();
        let body = to_bytes(body, MAX_BYTES).await;
        let body = body.map_err(|error| ApiError::invalid(error.to_string()))?;
        let signed =
            Signed { method: &parts.method, uri: &parts.uri, headers: &parts.headers, body: &body };
        let wrong = |why| ApiError::new(Kind::WrongSignature, why);
        signature.check(secret, &signed, self.now().seconds()).map_err(wrong)?;
        Ok((caller, permit, Request::from_parts(parts, Body::from(body))))
    }

    /// Waits until there is memory for a request's body.
    async fn reserve_body(&self, headers: &HeaderMap) -> Result<BodyPermit, ApiError> {
        let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
        let is_chunked = headers.contains_key(TRANSFER_ENCODING);
        let length = length.and_then(|length| length.parse().ok());
        let bytes = length.unwrap_or(if is_chunked { MAX_BYTES } else { 0 });
        if bytes > MAX_BYTES {
            return Err(ApiError::invalid(format!("a request has at most {MAX_BYTES} bytes")));
        }
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let permit = self.bodies.clone().acquire_many_owned(bytes as u32).await;
        permit.map(Some).map_err(|_| ApiError::new(Kind::Internal, "the gateway has ended"))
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
