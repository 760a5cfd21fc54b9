//! Access keys. They are stored in one register, so every node can read them.
//!
//! Verifying a signature requires the secret, so secrets are stored unhashed. The register's key is
//! reserved: with TLS, reading it requires an admin certificate.

use std::{
    collections::BTreeMap,
    fmt,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cartwheel_client::{Client, Error, Options, Resolver};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The key of the register.
pub(super) const KEYS: &[u8] = b"\0cartwheel/keys";

/// What an access key allows.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// To read.
    Read,
    /// To write too.
    Write,
    /// To create and delete tables too.
    Admin,
}

/// An access key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct AccessKey {
    /// What it allows.
    pub right: Right,
    /// How the names of tables and buckets begin for which it is valid; empty for all.
    pub prefix: String,
    /// The second, since 1970, in which it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_s: Option<u64>,
    /// Its secret; `None` once it is revoked.
    pub(super) secret: Option<String>,
}

impl AccessKey {
    /// Whether it can be used at this second.
    pub fn is_valid(&self, now_s: u64) -> bool {
        self.secret.is_some() && self.expires_s.is_none_or(|expires| now_s < expires)
    }
}

/// All access keys, by id. None is ever taken out: a revoked one that another copy still had would
/// come back.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Keys(pub(super) BTreeMap<String, AccessKey>);

/// Merges what two operators did at once.
pub(super) struct KeysResolver;

impl Resolver for KeysResolver {
    type Value = Keys;

    fn decode(&self, bytes: &[u8]) -> Result<Keys, String> {
        serde_json::from_slice(bytes).map_err(|error| format!("invalid access keys: {error}"))
    }

    fn encode(&self, keys: &Keys) -> Vec<u8> {
        serde_json::to_vec(keys).unwrap_or_default()
    }

    fn merge(&self, mut left: Keys, right: Keys) -> Keys {
        for (id, key) in right.0 {
            let known = left.0.entry(id).or_insert_with(|| key.clone());
            if key.secret.is_none() {
                known.secret = None;
            }
        }
        left
    }
}

/// Makes an access key. Returns its id and its secret, which is shown this once.
///
/// # Errors
/// The cluster did not take it.
pub async fn create_key(
    client: &Client,
    right: Right,
    prefix: String,
    lives_for: Option<Duration>,
) -> Result<(String, String), Error> {
    // 122 random bits each; the secret has two.
    let random = || URL_SAFE_NO_PAD.encode(Uuid::new_v4().as_bytes());
    let id = format!("CW{}", Uuid::new_v4().simple().to_string()[..18].to_uppercase());
    let secret = random() + &random();
    let expires_s = lives_for.map(|time| now_s() + time.as_secs());
    let key = AccessKey { right, prefix, expires_s, secret: Some(secret.clone()) };
    change(client, Keys([(id.clone(), key)].into())).await?;
    Ok((id, secret))
}

/// Returns all access keys by id, those that are revoked or have expired too.
///
/// # Errors
/// The cluster does not answer.
pub async fn list_keys(client: &Client) -> Result<BTreeMap<String, AccessKey>, Error> {
    let found = client.resolve(KEYS, &KeysResolver, &Options::default()).await?;
    Ok(found.value.unwrap_or_default().0)
}

/// Revokes an access key. Nodes know it within seconds. Returns whether there was one.
///
/// # Errors
/// The cluster did not take it.
pub async fn revoke_key(client: &Client, id: &str) -> Result<bool, Error> {
    let Some(mut key) = list_keys(client).await?.remove(id) else { return Ok(false) };
    key.secret = None;
    change(client, Keys([(id.to_owned(), key)].into())).await?;
    Ok(true)
}

async fn change(client: &Client, new: Keys) -> Result<(), Error> {
    let change = |known: Option<Keys>| KeysResolver.merge(known.unwrap_or_default(), new);
    client.update(KEYS, &KeysResolver, &Options::default(), change).await.map(drop)
}

/// The seconds since 1970.
pub(super) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_wins_every_merge() {
        let key = |secret: Option<&str>| {
            let secret = secret.map(str::to_owned);
            let key =
                AccessKey { right: Right::Read, prefix: String::new(), expires_s: None, secret };
            Keys([("CW1".to_owned(), key)].into())
        };
        let valid = key(Some("s"));
        let revoked = key(None);
        assert_eq!(KeysResolver.merge(valid.clone(), revoked.clone()), revoked);
        assert_eq!(KeysResolver.merge(revoked.clone(), valid), revoked);
    }
}
