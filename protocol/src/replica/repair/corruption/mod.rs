//! Corrupt records: detection, and repair from other owners (rule W1).
//!
//! The step that reads a record with a checksum mismatch replaces it with a *mark* (`own_copy.rs`):
//! an empty record that names the view in which the corruption was found. A marked record answers
//! reads and scans with an error. Writes are still merged into it and acknowledged.
//!
//! A mark requests a view bump. In the new view the node merges the copies of enough other intact
//! owners of the current layout to intersect every strict write quorum that included the corrupt
//! copy. Their responses must come from a newer view too. Otherwise a write could still reach its
//! quorum with an earlier acknowledgement from the corrupt replica, although none of the merged
//! owners stores it. For the same reason a strict write counts only responses from exactly its
//! view. A key without another owner cannot be repaired: it returns an error until an operator
//! accepts the loss ([`accept_loss`]).
//!
//! An owner that the operator has declared lost in the current layout change (L3) is neither
//! counted nor waited for. If that leaves no quorum, all remaining owners suffice, as they do for a
//! node that catches up. Otherwise the change would deadlock: the dead node's replacement waits for
//! the corrupt owner, which waits for the dead node.
//!
//! Marks are discovered by reads and by a paged scan of all records after startup. A bounded number
//! of them is retried until each is repaired ([`marks`]).

pub(crate) mod accept_loss;
pub(crate) mod loss_requests;
pub(crate) mod marks;

use alloc::vec::Vec;

use crate::{
    bucket::Bucket,
    id::NodeId,
    key::RecordKey,
    message::{Body, Sender},
    record::{Record, Stored},
    replica::{
        env::Env,
        own_copy,
        repair::pages,
        step::{Effect, Report, Timer},
    },
    ring::view::ViewId,
    versions::object::Object,
};

/// The pause between two pages of a search, in milliseconds, which lets foreground requests run.
const PAGE_GAP_MS: u32 = 5;

/// A record that is marked as corrupt, with the sources and the quorum for its repair.
pub(crate) struct Marked<'a> {
    pub(crate) record: Record,
    /// The view in which the corruption was found.
    pub(crate) found: ViewId,
    bucket: &'a Bucket,
    /// The other owners in the current layout, except those that the operator has declared lost.
    pub(crate) others: Vec<NodeId>,
    /// The number of other owners whose copies must be merged.
    quorum: usize,
}

/// Retries repairs in a new view, which may unblock them. The first view after startup also starts
/// a search of all records for corruption marks.
pub(crate) fn adopt(env: &mut Env<'_>, is_first: bool) {
    if is_first {
        env.marks.search();
    }
    env.marks.adopt(env.view.id().epoch());
    if env.marks.is_searching() {
        // Repairs are retried only after the search, but accept-loss requests should not wait.
        env.loss_requests.open_keys().iter().for_each(|key| request_copies(env, key));
    }
    if env.marks.has_more() || env.marks.len() > 0 {
        env.marks.disarm_timer();
        own_copy::schedule_repair(env, 0);
    }
}

/// Searches one page of records for corruption marks, and attempts the next batch of repairs.
pub(crate) fn repair_some(env: &mut Env<'_>) {
    env.marks.disarm_timer();
    search_page(env);
    let was_searching = env.marks.is_searching();
    let mut marks = env.marks.next_batch(env.config.repair_parallel, env.config.max_marks);
    if env.marks.is_searching() && !was_searching {
        // Use the freed table space now, before reads of unrepairable records fill it again.
        search_page(env);
        marks = env.marks.next_batch(env.config.repair_parallel, env.config.max_marks);
    }
    // During a search this timer fires too often to retransmit every time.
    if !env.marks.is_searching() {
        retry_loss_requests(env, &marks);
    }
    for key in marks {
        request_copies(env, &key);
    }
    let again = env.marks.len() > 0;
    mutant!(RecoverNeverRetried, let again = false);
    if env.marks.is_searching() {
        env.marks.arm_timer();
        env.pause(Timer::Recover, PAGE_GAP_MS);
    } else if again || env.marks.has_more() {
        own_copy::schedule_repair(env, env.config.repair_retry_ms);
    }
}

/// Retries the pending accept-loss requests. Copies of the keys in `batch` are not requested here,
/// because the caller does that.
fn retry_loss_requests(env: &mut Env<'_>, batch: &[RecordKey]) {
    for key in env.loss_requests.open_keys() {
        if !batch.contains(&key) {
            request_copies(env, &key);
        }
        accept_loss::drop_mark_if_due(env, &key);
    }
}

fn search_page(env: &mut Env<'_>) {
    let Some(from) = env.marks.next_page() else { return };
    let page =
        pages::read(env.storage, from, pages::PageLimit::new(env.config, env.config.handoff_page));
    let max = env.config.max_marks;
    let mut next = page.last.map(RecordKey::successor);
    for (key, stored) in page.records {
        let stored = own_copy::inspect(env, &key, stored);
        let is_marked = matches!(&stored, Stored::Found(record) if record.corrupt.is_some());
        // Resume at the first marked record that did not fit, not at the next page. Otherwise
        // unrepairable records would starve the rest of their page.
        if is_marked && env.marks.is_full(max) && !env.marks.contains(&key) {
            next = Some(key);
            break;
        }
    }
    env.marks.end_page(next, max);
}

/// Reads an owned record that is marked as corrupt. For any other record, removes its key from the
/// repair table and returns `None`.
pub(crate) fn marked<'a>(env: &mut Env<'a>, key: &RecordKey) -> Option<Marked<'a>> {
    let stored = own_copy::read(env, key);
    let bucket = env.bucket(key).filter(|bucket| env.owns(key, bucket));
    let (Stored::Found(record), Some(bucket)) = (stored, bucket) else {
        env.marks.forget(key);
        return None;
    };
    let Some(found) = record.corrupt else {
        env.marks.forget(key);
        return None;
    };
    let owners = env.view.owners(key.partition, bucket.n);
    let is_lost = |owner: NodeId| {
        mutant!(RecoverAwaitsLostOwner, return false);
        env.view.is_declared_lost(owner)
    };
    let others = owners.iter().copied().filter(|owner| *owner != env.me && !is_lost(*owner));
    let others: Vec<NodeId> = others.collect();
    let full_quorum = (owners.len() + 1).saturating_sub(bucket.strict_w.into()).max(1);
    let quorum = full_quorum.min(others.len());
    mutant!(RepairFromFallback, let others = mutants::with_fallbacks(env, key, bucket, others));
    Some(Marked { record, found, bucket, others, quorum })
}

/// Requests the other owners' copies of a marked record. In the view in which the corruption was
/// found, requests a view bump instead.
pub(crate) fn request_copies(env: &mut Env<'_>, key: &RecordKey) {
    let Some(Marked { found, others, .. }) = marked(env, key) else { return };
    if !is_newer(env.view.id(), found) {
        env.marks.want_view();
        return env.effects.push(Effect::Report(Report::Corrupt(found)));
    }
    let merged = env.marks.merged(key).to_vec();
    for owner in others.into_iter().filter(|owner| !merged.contains(owner)) {
        env.send(owner, key.partition, Body::Recover { key: key.key.clone() });
    }
}

/// Sends this node's copy to an owner that repairs its own. A marked record is sent too: it holds
/// the writes that were acknowledged since the corruption.
pub(crate) fn send_copy(env: &mut Env<'_>, to: NodeId, key: RecordKey) {
    let (object, corrupt) = match own_copy::read(env, &key) {
        Stored::Absent => (Object::new(), false),
        Stored::Found(record) => (record.object, record.corrupt.is_some()),
        Stored::Corrupt => (Object::new(), true),
    };
    env.send(to, key.partition, Body::RecoverOk { key: key.key, object, corrupt });
}

/// Merges another owner's copy into a marked record, and removes the mark in the same step once
/// enough intact copies are merged. A corrupt copy counts only towards accepting the loss.
pub(crate) fn merge_copy(
    env: &mut Env<'_>,
    from: Sender,
    key: &RecordKey,
    copy: &Object,
    is_corrupt: bool,
) {
    let Some(Marked { record, found, bucket, others, quorum }) = marked(env, key) else { return };
    if !counts(env, from, found) || !others.contains(&from.node) {
        return;
    }
    let before = record.object.clone();
    let object = before.merge(copy, env.merge_policy(bucket));
    mutant!(CorruptSourceCounts, let is_corrupt = false);
    if is_corrupt {
        if object != before {
            mutant!(LossIgnoresLaterWrites, return accept_loss::add_lost(env, from.node, key));
            own_copy::write(env, key, &before, Some(Record { object, ..record }));
        }
        return accept_loss::add_lost(env, from.node, key);
    }
    env.marks.remember(key, env.loss_requests.awaits(key), env.config.max_marks);
    let Some(merged) = env.marks.add_merged(key, from.node) else { return };
    mutant!(RecoverFromOneOwner, let quorum = quorum.min(1));
    let is_repaired = merged >= quorum;
    let corrupt = record.corrupt.filter(|_| !is_repaired);
    if is_repaired {
        env.marks.forget(key);
    }
    own_copy::write(env, key, &before, Some(Record { object, corrupt, ..record }));
    accept_loss::drop_mark_if_due(env, key);
}

/// Returns whether a response counts towards repairing corruption detected in view `found`. The
/// sender's and the local view must both be newer than `found`, and in the same epoch.
fn counts(env: &Env<'_>, from: Sender, found: ViewId) -> bool {
    let mine = env.view.id();
    if !is_newer(mine, found) || from.view.epoch() != mine.epoch() {
        return false;
    }
    mutant!(RecoverCountsOlderView, return true);
    is_newer(from.view, found)
}

/// Returns whether `view` is newer than `found`, the view in which the corruption was detected.
fn is_newer(view: ViewId, found: ViewId) -> bool {
    mutant!(RecoverWithoutBump, return true);
    view > found
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `repair-from-fallback`: adds the key's fallbacks to the sources of its repair.
    pub(super) fn with_fallbacks(
        env: &Env<'_>,
        key: &RecordKey,
        bucket: &Bucket,
        mut sources: Vec<NodeId>,
    ) -> Vec<NodeId> {
        sources.extend(env.view.fallbacks(key.partition, bucket.n));
        sources
    }
}
