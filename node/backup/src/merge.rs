//! Merging of a key's replicas with the protocol's own merge function (rule V5).

use std::collections::BTreeMap;

use cartwheel_client::service::BucketEntry;
use cartwheel_protocol::{
    bucket::BucketName,
    key::RecordKey,
    object::{MergePolicy, Object},
    rules::Rules,
};

use crate::error::BackupError;

/// How the objects of each bucket merge.
#[derive(Debug)]
pub(crate) struct Merger(BTreeMap<BucketName, MergePolicy>);

/// Copies merged by key.
pub(crate) type Merged = BTreeMap<RecordKey, Object>;

/// Returns a valid definition of `bucket`. A closed bucket reports no quorums, so it gets its
/// strict ones.
pub(crate) fn with_quorums(bucket: &BucketEntry) -> BucketEntry {
    if bucket.is_closed() {
        BucketEntry { r: bucket.strict_r, w: bucket.strict_w, ..bucket.clone() }
    } else {
        bucket.clone()
    }
}

impl Merger {
    /// The merger for these buckets.
    pub(crate) fn new(buckets: &[BucketEntry]) -> Result<Self, BackupError> {
        let policy = |entry: &BucketEntry| {
            let bucket = with_quorums(entry).to_core().map_err(BackupError::Cluster)?;
            let policy = MergePolicy::of(&bucket, Rules::sound());
            Ok((bucket.name, policy))
        };
        buckets.iter().map(policy).collect::<Result<_, _>>().map(Self)
    }

    /// Merges one more copy. One of any other bucket is left out.
    pub(crate) fn add(&self, merged: &mut Merged, key: RecordKey, object: Object) {
        let Some(policy) = self.0.get(&key.key.bucket) else { return };
        match merged.get_mut(&key) {
            Some(known) => *known = known.merge(&object, *policy),
            None => drop(merged.insert(key, object)),
        }
    }
}
