//! The manifest, `backup.json`: the source of a backup and its completed parts.

use std::time::{SystemTime, UNIX_EPOCH};

use cartwheel_client::{new_change_id, service::BucketEntry};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::Fault,
    part::{FORMAT, Part},
};

/// What a backup is of. One that goes on after an interruption must be of the same.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The number of the cluster's partitions.
    pub partitions: u32,
    /// The only bucket, or all of them.
    pub only: Option<String>,
}

/// A node that was away while partitions were read.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Away {
    /// The node's name and id.
    pub node: String,
    /// The number of partitions of which it sent nothing, or not all.
    pub partitions: u32,
}

/// The content of `backup.json`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The format of this file and of the parts.
    pub format: u32,
    /// The backup's own id, in hexadecimal.
    pub id: String,
    /// The version of the program that began it.
    pub program: String,
    /// The time at which it was begun, in seconds since 1970: what was acknowledged by then and not
    /// removed since is in it.
    pub began_unix_s: u64,
    /// The time at which it was complete.
    pub ended_unix_s: Option<u64>,
    /// The cluster, or the stores, that it is of.
    pub origin: Origin,
    /// The definitions of the buckets.
    pub buckets: Vec<BucketEntry>,
    /// The finished parts, in the order of their partitions.
    pub parts: Vec<Part>,
}

#[derive(Deserialize, Serialize)]
struct Checksummed<M> {
    checksum: String,
    backup: M,
}

/// The part of any `backup.json` that tells its format.
#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

impl Manifest {
    /// A backup that begins now.
    pub fn new(origin: Origin, buckets: Vec<BucketEntry>) -> Self {
        Self {
            format: FORMAT,
            id: format!("{:032x}", new_change_id()),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            began_unix_s: now_unix_s(),
            ended_unix_s: None,
            origin,
            buckets,
            parts: Vec::new(),
        }
    }

    /// The first partition that no finished part has.
    pub fn next_partition(&self) -> u32 {
        self.parts.last().map_or(0, |part| part.last + 1)
    }

    /// Whether it has all partitions.
    pub fn is_complete(&self) -> bool {
        self.ended_unix_s.is_some()
    }

    /// The number of records.
    pub fn records(&self) -> u64 {
        self.parts.iter().map(|part| part.records).sum()
    }

    /// The length of all parts, in bytes.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// The number of damaged copies that were met.
    pub fn damaged(&self) -> u64 {
        self.parts.iter().map(|part| part.damaged).sum()
    }

    /// The number of pages that were read across different views.
    pub fn unsettled(&self) -> u64 {
        self.parts.iter().map(|part| part.unsettled).sum()
    }

    /// Each node that was away, with the number of partitions of which it sent nothing, or not all.
    pub fn away(&self) -> Vec<Away> {
        let mut sums: Vec<Away> = Vec::new();
        for away in self.parts.iter().flat_map(|part| &part.away) {
            match sums.iter_mut().find(|sum| sum.node == away.node) {
                Some(sum) => sum.partitions += away.partitions,
                None => sums.push(away.clone()),
            }
        }
        sums
    }

    pub(crate) fn encode(&self) -> String {
        let sealed = Checksummed { checksum: self.checksum(), backup: self };
        let text = serde_json::to_string_pretty(&sealed);
        text.expect("texts, numbers and lists are JSON") + "\n"
    }

    pub(crate) fn decode(text: &str) -> Result<Self, Fault> {
        let undecodable = |error: serde_json::Error| Fault::Undecodable(error.to_string());
        let numbered: Checksummed<FormatHeader> =
            serde_json::from_str(text).map_err(undecodable)?;
        if numbered.backup.format != FORMAT {
            return Err(Fault::Format(numbered.backup.format));
        }
        let sealed: Checksummed<Self> = serde_json::from_str(text).map_err(undecodable)?;
        let is_sound = sealed.checksum == sealed.backup.checksum();
        if is_sound { Ok(sealed.backup) } else { Err(Fault::Edited) }
    }

    /// The xxh3 of the content, whatever the spaces in the file.
    fn checksum(&self) -> String {
        let text = serde_json::to_string(self).expect("texts, numbers and lists are JSON");
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }
}

pub(crate) fn now_unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
