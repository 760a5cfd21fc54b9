//! Purging: a shard drops the records and hints of deleted buckets (rule T1).
//!
//! A deletion is final once its layout change has finished. From that view on, a shard ends its
//! requests to the bucket, refuses messages about its keys, and merges none of its objects. Nothing
//! can then read the shard's records or bring them back, so it drops them without a reap round,
//! whatever other nodes store. A purge starts again after every restart.

use crate::{
    bucket::Bucket,
    key::{Key, Partition, RecordKey},
    record::Stored,
    replica::{
        env::Env,
        own_copy,
        repair::pages,
        step::{Effect, Freed, Report},
    },
    ring::view::View,
};

/// Returns the buckets whose deletion can no longer be aborted.
pub(crate) fn deleted_buckets(view: &View) -> impl Iterator<Item = &Bucket> {
    let layout = view.layout();
    mutant!(PurgeBeforeFinish, let layout = view.next().unwrap_or(layout));
    layout.buckets().iter().filter(|bucket| bucket.is_deleted())
}

/// Drops one page of records, beginning with `from`. Returns the start of the next page, if any.
pub(super) fn drop_page(env: &mut Env<'_>, from: RecordKey) -> Option<RecordKey> {
    let mut next = Some(from);
    let mut freed = Freed::default();
    let mut read_bytes = 0;

    for _ in 0..env.config.tree_page {
        let found = next.take().and_then(|from| env.storage.scan(&from, None, 1).pop());
        let Some((key, stored)) = found else { break };
        read_bytes += pages::size_of(&stored);
        if deleted_buckets(env.view).any(|of| of.name == key.key.bucket) {
            if let Stored::Found(record) = own_copy::inspect(env, &key, stored) {
                freed.add(&key.key, &record.object, None);
                own_copy::write(env, &key, &record.object, None);
                env.marks.forget(&key);
            }
            next = Some(key.successor());
        } else {
            next = skip_live_buckets(env, &key);
        }
        if read_bytes >= env.config.page_bytes {
            break;
        }
    }

    if freed != Freed::default() {
        env.effects.push(Effect::Report(Report::Reaped(freed)));
    }
    next
}

/// Returns the first position after `key`'s bucket at which a deleted bucket may have a record.
fn skip_live_buckets(env: &Env<'_>, key: &RecordKey) -> Option<RecordKey> {
    let names = || deleted_buckets(env.view).map(|bucket| &bucket.name);
    let (partition, name) = match names().filter(|name| **name > key.key.bucket).min() {
        Some(name) => (key.partition, name),
        None => (Partition(key.partition.0 + 1), names().min()?),
    };
    let exists = partition.0 < env.view.partitions().count();
    exists.then(|| RecordKey { partition, key: Key::start_of(name.clone(), 0) })
}
