//! Authentication and authorization of HTTP requests (rule S2).

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension,
    extract::Request,
    http::{
        HeaderMap, HeaderName,
        header::{AUTHORIZATION, HOST},
    },
    middleware::Next,
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use cartwheel_client::{ErrorCode, SYSTEM_BUCKET};
use tokio::sync::watch;

use crate::{
    response::Failure,
    tokens::{Grant, Right, Tokens, expiry::ExpiredUses},
};

/// Whom an HTTP port serves.
pub(crate) enum Access {
    /// Anybody who can connect.
    Open {
        /// Whether the port listens on loopback only.
        is_local: bool,
    },
    /// The holders of these tokens. Uses of expired ones are recorded.
    Tokens(watch::Receiver<Arc<Tokens>>, Arc<ExpiredUses>),
}

/// The extractor for what the caller of a request may do.
pub(crate) type Authenticated = Extension<Grant>;

impl Access {
    /// Returns what the sender of `headers` may do at `now_s`, in seconds since the Unix epoch.
    pub(crate) fn authenticate(&self, headers: &HeaderMap, now_s: u64) -> Result<Grant, Failure> {
        let (tokens, expired_uses) = match self {
            Self::Tokens(tokens, expired_uses) => (tokens.borrow().clone(), expired_uses),
            Self::Open { is_local } => {
                if *is_local {
                    check_host(text(headers, HOST))?;
                }
                return Ok(Grant { right: Right::Admin, prefix: String::new() });
            }
        };
        let refused = |why| Failure::new(ErrorCode::Unauthorized, why);
        let secret = secret(text(headers, AUTHORIZATION)).ok_or_else(|| {
            refused("send an access token as a Bearer token, or as the Basic password")
        })?;
        match tokens.find(&secret) {
            Some(token) if token.is_expired(now_s) => {
                expired_uses.record(token, now_s);
                Err(refused("the access token has expired"))
            }
            Some(token) => Ok(token.grant()),
            None => Err(refused("the access token is not in this node's token file")),
        }
    }
}

impl Grant {
    /// Checks that the caller has the right `needed` to a bucket.
    pub(crate) fn check(&self, needed: Right, bucket: &str) -> Result<(), Failure> {
        let prefix = &self.prefix;
        let why = if bucket == SYSTEM_BUCKET {
            format!("bucket {bucket} is reserved for the cluster's own records")
        } else if !bucket.starts_with(prefix) {
            format!("bucket {bucket}: the token is for buckets whose names start with {prefix:?}")
        } else {
            return self.check_right(needed);
        };
        Err(Failure::new(ErrorCode::Forbidden, why))
    }

    /// Checks that the caller has the right `needed` to any bucket.
    pub(crate) fn check_right(&self, needed: Right) -> Result<(), Failure> {
        if self.right >= needed {
            return Ok(());
        }
        let why = format!("this needs the right {needed}, and the token has {}", self.right);
        Err(Failure::new(ErrorCode::Forbidden, why))
    }
}

/// Middleware for the routes that describe the whole cluster, and so all of its buckets.
pub(crate) async fn refuse_prefix(
    Extension(grant): Authenticated,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    if grant.prefix.is_empty() {
        return Ok(next.run(request).await);
    }
    let why = "this route describes the whole cluster, and needs a token without a prefix";
    Err(Failure::new(ErrorCode::Forbidden, why))
}

/// Rejects requests for another host name, to prevent DNS rebinding attacks on an unauthenticated
/// loopback port.
fn check_host(host: &str) -> Result<(), Failure> {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
    if name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        return Ok(());
    }
    let why = format!("host {host} is not allowed; use localhost or 127.0.0.1");
    Err(Failure::new(ErrorCode::Forbidden, why))
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the token in an `Authorization` header. Basic authentication may have any user name.
fn secret(header: &str) -> Option<String> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some(value.trim().to_owned())
    } else if scheme.eq_ignore_ascii_case("basic") {
        let credentials = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
        credentials.split_once(':').map(|(_, password)| password.to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_a_bearer_token_or_the_basic_password() {
        let basic = |credentials: &str| format!("Basic {}", STANDARD.encode(credentials));
        for header in ["Bearer cw_1", "bearer  cw_1", &basic("prometheus:cw_1"), &basic(":cw_1")] {
            assert_eq!(secret(header).as_deref(), Some("cw_1"), "{header}");
        }
        for header in ["", "cw_1", "Digest cw_1", "Basic cw_1", &basic("cw_1")] {
            assert_eq!(secret(header), None, "{header}");
        }
    }
}
