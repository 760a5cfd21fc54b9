//! Access tokens, and the file from which a node reads them.
//!
//! A token is 256 random bits. The file has only its SHA-256 hash, which cannot be reversed or
//! guessed at that length, so it needs no salt and the file holds no secret:
//!
//! ```toml
//! [shop]
//! right = "write"
//! prefix = "carts"
//! expires = "2027-03-01T12:00:00Z"
//! sha256 = "5d41…"
//! ```
//!
//! The hash comes last, so that a truncated copy is invalid instead of losing a restriction.

pub(crate) mod expiry;
mod file;
pub(crate) mod reload;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::PathBuf,
    str::FromStr,
    time::{SystemTime, UNIX_EPOCH},
};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

pub use self::file::{create, read, revoke};

/// The maximum length of a token's name, and of a bucket's.
const MAX_NAME_BYTES: usize = 64;
/// The number of hexadecimal digits in a fingerprint.
const FINGERPRINT_DIGITS: usize = 12;

/// The tokens of one file.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Tokens {
    by_hash: BTreeMap<String, (String, Token)>,
}

/// One entry of a token file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// What the token allows.
    pub right: Right,
    /// The prefix of the buckets for which it is valid; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// The time from which it is refused.
    pub expires: Option<Expiry>,
    sha256: String,
}

/// What the holder of a token may do.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The operations that it may use.
    pub right: Right,
    /// The prefix of the buckets that it may use; empty for all.
    pub prefix: String,
}

/// The operations that a token allows. Each right includes the ones before it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Read carts and registers, and without a prefix also the status and the metrics.
    Read,
    /// Also change carts and registers.
    Write,
    /// Also inspect the individual replicas of a key.
    Admin,
}

/// The time at which a token expires. It is written in RFC 3339 form, in whole seconds of UTC.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(into = "String", try_from = "String")]
pub struct Expiry(SystemTime);

/// The reason why a token file was not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The file or its directory is inaccessible.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file has invalid contents.
    #[error("{}: {why}", path.display())]
    Broken {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The name or the prefix of a new token is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The file's contents do not allow the change, and stay as they are.
    #[error("{0}")]
    Refused(String),
}

impl TokenError {
    fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl Tokens {
    /// Returns the tokens by name.
    pub fn by_name(&self) -> BTreeMap<&str, &Token> {
        self.by_hash.values().map(|(name, token)| (name.as_str(), token)).collect()
    }

    /// Returns a short hash of the tokens, or `none`. It ignores order, comments and spacing.
    pub fn fingerprint(&self) -> String {
        if self.by_hash.is_empty() {
            return "none".to_owned();
        }
        sha256(&self.to_toml())[..FINGERPRINT_DIGITS].to_owned()
    }

    /// Returns the entry for a token that a client has sent. Only hashes are compared, so the time
    /// that this takes says nothing about a valid token.
    pub(crate) fn find(&self, secret: &str) -> Option<&Token> {
        self.by_hash.get(&sha256(secret)).map(|(_, token)| token)
    }

    fn parse(text: &str) -> Result<Self, String> {
        // The error's own text would quote the file, and `status` shows this one.
        let entries: BTreeMap<String, Token> = toml::from_str(text).map_err(|error| {
            let before = &text.as_bytes()[..error.span().map_or(0, |span| span.start)];
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            // The message quotes a value of the wrong type, and an unknown field.
            if error.message().contains(file::SECRET_PREFIX) {
                return format!("line {line}: expected an entry of `token create`, found a token");
            }
            format!("line {line}: {}", error.message().replace('\n', " "))
        })?;
        let mut tokens = Self::default();
        for (name, token) in entries {
            token.check(&name)?;
            // Revoking one of two such entries would leave the token valid.
            if let Some((twin, _)) = tokens.by_hash.get(&token.sha256) {
                return Err(format!("the tokens {twin} and {name} have the same sha256"));
            }
            tokens.by_hash.insert(token.sha256.clone(), (name, token));
        }
        Ok(tokens)
    }

    fn to_toml(&self) -> String {
        toml::to_string(&self.by_name()).expect("tokens consist of strings")
    }
}

impl Token {
    /// Returns whether the token is refused at `now_s`, in seconds since the Unix epoch.
    pub fn is_expired(&self, now_s: u64) -> bool {
        self.expires.is_some_and(|expires| now_s >= expires.unix_s())
    }

    pub(crate) fn grant(&self) -> Grant {
        Grant { right: self.right, prefix: self.prefix.clone() }
    }

    fn check(&self, name: &str) -> Result<(), String> {
        let is_valid = |text: &str| {
            let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
            text.len() <= MAX_NAME_BYTES && text.bytes().all(is_allowed)
        };
        let expected = format!("expected 1 to {MAX_NAME_BYTES} of a-z, 0-9, - and _");
        let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if name.is_empty() || !is_valid(name) {
            Err(format!("invalid token name {name:?}: {expected}"))
        } else if !is_valid(&self.prefix) {
            Err(format!("invalid prefix {:?} of token {name}: {expected}", self.prefix))
        } else if self.sha256.len() != 2 * SHA256.output_len() || !self.sha256.bytes().all(is_hex) {
            Err(format!("invalid sha256 of token {name}: expected 64 of 0-9 and a-f"))
        } else {
            Ok(())
        }
    }
}

impl Expiry {
    fn unix_s(self) -> u64 {
        self.0.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
    }
}

fn sha256(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Right {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Read, Self::Write, Self::Admin];
        let named = all.into_iter().find(|right| right.to_string() == text);
        named.ok_or_else(|| "expected read, write or admin".to_owned())
    }
}

impl From<Expiry> for String {
    fn from(Expiry(time): Expiry) -> Self {
        humantime::format_rfc3339_seconds(time).to_string()
    }
}

impl TryFrom<String> for Expiry {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let time = humantime::parse_rfc3339(&text);
        time.map(Self).map_err(|_| "expected a time in UTC, such as \"2027-03-01T12:00:00Z\"")
    }
}

#[cfg(test)]
mod tests;
