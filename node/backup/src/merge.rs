//! Merging of a key's replicas with the protocol's own merge function (rule V5).

use std::collections::BTreeMap;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    key::RecordKey,
    object::{MergePolicy, Object},
};

/// How the objects of each bucket merge.
#[derive(Debug)]
pub(crate) struct Merger(BTreeMap<BucketName, MergePolicy>);

/// Copies merged by key.
pub(crate) type Merged = BTreeMap<RecordKey, Object>;

impl Merger {
    /// The merger for these buckets.
    pub(crate) fn new(buckets: &[Bucket]) -> Self {
        let policy = |bucket: &Bucket| (bucket.name.clone(), MergePolicy::of(bucket));
        Self(buckets.iter().map(policy).collect())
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
