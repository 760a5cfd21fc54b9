//! The manifest, `backup.json`: the source of a backup, its parts and its coverage.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, SYSTEM_BUCKET},
    ring::Layout,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::{BackupError, Fault},
    part::{FORMAT, Part},
};

/// The prefix of a key in [`Coverage::corrupt`] that names a bucket. No node's name has a space.
const OMITTED: &str = "omitted bucket ";

/// The source of a backup.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The number of the cluster's partitions.
    pub partitions: u32,
}

/// The copies that a backup could not read in full (rule I6). Nodes are given by name and id.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Coverage {
    /// The nodes that were unreachable at some time, or whose stores were absent, and the
    /// directories that a salvage left out.
    pub unavailable: BTreeSet<String>,
    /// The nodes whose stores were corrupt, truncated or rolled back, each with the reason. The
    /// format is frozen, so the [omitted buckets](Self::omit) are stored here too.
    #[serde(rename = "damaged")] // Format 3 froze this key.
    pub corrupt: BTreeMap<String, String>,
    /// The largest number of nodes that were unavailable or corrupt for the same key range.
    pub max_incomplete: usize,
    /// Whether a key range was read while the nodes had different views. A record that moved at
    /// that moment may be missing. A salvage sets it if it omits a bucket.
    pub is_unsettled: bool,
    /// The buckets that an unfinished restore had closed. The backup has their records only as far
    /// as that restore had written them.
    pub closed: BTreeSet<String>,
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
    pub ended_unix_s: u64,
    /// The cluster, or the stores, that it is of.
    pub origin: Origin,
    /// The definitions of the buckets.
    pub buckets: Vec<Bucket>,
    /// The parts, in the order of their partitions.
    pub parts: Vec<Part>,
    /// The copies that could not be read in full.
    pub coverage: Coverage,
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

impl Coverage {
    /// Records that a salvage has omitted records of a bucket. Its stores had different views, so
    /// it is unsettled, which gives the same exit code in releases that know no omitted buckets.
    pub fn omit(&mut self, bucket: &BucketName, reason: String) {
        self.corrupt.insert(format!("{OMITTED}{bucket}"), reason);
        self.is_unsettled = true;
    }

    /// Returns the reason for each omitted bucket.
    pub fn omitted(&self) -> BTreeMap<&str, &str> {
        let entries = self.corrupt.iter();
        entries.filter_map(|(key, why)| Some((key.strip_prefix(OMITTED)?, why.as_str()))).collect()
    }

    /// Returns the reason for each corrupt node.
    pub fn corrupt_nodes(&self) -> BTreeMap<&str, &str> {
        let nodes = self.corrupt.iter().filter(|(key, _)| !key.starts_with(OMITTED));
        nodes.map(|(node, why)| (node.as_str(), why.as_str())).collect()
    }
}

impl Manifest {
    /// The number of records.
    pub fn records(&self) -> u64 {
        self.parts.iter().map(|part| part.records).sum()
    }

    /// The length of all parts, in bytes.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// The buckets of which acknowledged writes may be missing, because at least as many copies
    /// were incomplete as their write quorum, or because they were being restored or were omitted
    /// (rule I6).
    pub fn buckets_at_risk(&self) -> Vec<&str> {
        let Coverage { max_incomplete, is_unsettled, .. } = self.coverage;
        let is_at_risk = |w: u8| is_unsettled || max_incomplete >= usize::from(w);
        let buckets = self.buckets.iter().filter(|bucket| {
            is_at_risk(bucket.w) || self.coverage.closed.contains(bucket.name.as_str())
        });
        let mut names: BTreeSet<_> = buckets.map(|bucket| bucket.name.as_str()).collect();
        names.extend(self.coverage.omitted().into_keys());
        names.into_iter().collect()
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

/// Returns the buckets to back up: all, or the one named `only`. The reserved bucket is never among
/// them, because its records mean nothing to another cluster or to a later restore.
///
/// # Errors
/// [`BackupError::Refused`] if `only` names no such bucket.
pub fn select_buckets(layout: &Layout, only: Option<&str>) -> Result<Vec<Bucket>, BackupError> {
    let allowed = || layout.live_buckets().filter(|bucket| bucket.name.as_str() != SYSTEM_BUCKET);
    let Some(only) = only else { return Ok(allowed().cloned().collect()) };
    let bucket = allowed().find(|bucket| bucket.name.as_str() == only).ok_or_else(|| {
        let names = allowed().map(|bucket| bucket.name.as_str()).collect::<Vec<_>>().join(", ");
        BackupError::Refused(format!("no bucket {only} can be backed up; expected one of {names}"))
    })?;
    Ok(vec![bucket.clone()])
}

pub(crate) fn now_unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
