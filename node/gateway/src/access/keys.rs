//! Access keys: their creation, listing and revocation. Each is a record of the catalogue.
//!
//! Verifying a signature requires the secret, so secrets are stored unhashed. With TLS, reading the
//! catalogue's bucket requires an admin certificate.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cartwheel_client::{Client, Error, Options};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    catalogue::{Entry, Registry, access_key_record},
    clock::cluster_time,
};

/// The prefix of every access key's id.
const ID_PREFIX: &str = "CW";
/// The number of hexadecimal digits that follow it.
const ID_DIGITS: usize = 18;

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

/// The outcome of [`revoke_key`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Revocation {
    /// Every node refuses the key.
    Done,
    /// The revocation is stored, but the nodes with these names have not confirmed it and may still
    /// accept the key. Gateways complete it when those nodes answer.
    Unconfirmed(Vec<String>),
    /// No key ever had this id.
    NoSuchKey,
}

impl AccessKey {
    /// Returns whether the key can be used at `now_s`, in seconds since 1970.
    pub fn is_valid(&self, now_s: u64) -> bool {
        !self.is_revoked() && self.expires_s.is_none_or(|expires| now_s < expires)
    }

    /// Returns whether the key was revoked.
    pub fn is_revoked(&self) -> bool {
        self.secret.is_none()
    }

    /// Returns whether `text` has the form of an access key's id.
    pub(crate) fn is_id(text: &str) -> bool {
        text.strip_prefix(ID_PREFIX).is_some_and(|digits| {
            digits.len() == ID_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        })
    }
}

/// Creates an access key, and returns its id and its secret. `lives_for` is measured in the
/// cluster's time.
///
/// # Errors
/// Fails without a strict quorum, or without an admin certificate.
pub async fn create_key(
    client: &Client,
    right: Right,
    prefix: String,
    lives_for: Option<Duration>,
) -> Result<(String, String), Error> {
    // A UUID has 122 random bits, and the secret has two of them.
    let random = || URL_SAFE_NO_PAD.encode(Uuid::new_v4().as_bytes());
    let digits = Uuid::new_v4().simple().to_string().to_uppercase();
    let id = format!("{ID_PREFIX}{}", &digits[..ID_DIGITS]);
    let secret = random() + &random();
    let expires_s = match lives_for {
        Some(lifetime) => {
            let now = cluster_time(client, Options::default().timeout).await;
            Some((now.map_err(Error::Unreachable)? + lifetime).as_secs())
        }
        None => None,
    };
    let key = Arc::new(AccessKey { right, prefix, expires_s, secret: Some(secret.clone()) });
    let place = access_key_record(&id).expect("the id is well formed");
    let create = |current: Option<Entry>| match current {
        None => Ok(Some(Entry::AccessKey(key.clone()))),
        Some(_) => Err(Error::Unexpected(format!("the random id {id} is taken"))),
    };
    let record = Registry(client).change(&place, create).await??;
    Registry(client).announce(record.revision(&place)).await;
    Ok((id, secret))
}

/// Returns all access keys by id, including expired ones and those whose revocation is unconfirmed.
///
/// # Errors
/// Fails if some partition has no strict quorum, or without an admin certificate.
pub async fn list_keys(client: &Client) -> Result<BTreeMap<String, AccessKey>, Error> {
    Ok(Registry(client).access_keys().await?.into_iter().collect())
}

/// Revokes an access key, and gives each node the time `within` to confirm. This is idempotent.
///
/// # Errors
/// Fails without a strict quorum, or without an admin certificate. After [`Error::Unknown`] the
/// revocation may have been stored.
pub async fn revoke_key(client: &Client, id: &str, within: Duration) -> Result<Revocation, Error> {
    let registry = Registry(client);
    let Some(place) = access_key_record(id) else { return Ok(Revocation::NoSuchKey) };
    if registry.read(&place).await?.version == 0 {
        return Ok(Revocation::NoSuchKey);
    }
    let revoke = |current: Option<Entry>| match current.and_then(Entry::into_access_key) {
        Some(mut key) => {
            Arc::make_mut(&mut key).secret = None;
            Ok(Some(Entry::AccessKey(key)))
        }
        // The record is cleared only after every node has confirmed.
        None => Err(Revocation::Done),
    };
    let record = match registry.change(&place, revoke).await? {
        Ok(record) => record,
        Err(outcome) => return Ok(outcome),
    };
    if let Err(absent) = registry.confirm(&[record.revision(&place)], within).await {
        return Ok(Revocation::Unconfirmed(absent.into_iter().map(|peer| peer.name).collect()));
    }
    if let Err(error) = registry.clear(&place, &record).await {
        tracing::debug!(%error, "a gateway will clear the record of the revoked key");
    }
    Ok(Revocation::Done)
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
