//! Corrupt records: detection, and repair from other owners (rule W1).
//!
//! The step that reads a record with a checksum mismatch replaces it with a *mark* (`records.rs`):
//! an empty record that names the view in which the corruption was found. A marked record answers
//! reads and scans with an error. Writes are still merged into it and acknowledged.
//!
//! A mark requests a newer view. In that view the node merges the copies of enough other intact
//! owners of the present layout to intersect every strict write quorum that included the corrupt
//! copy. Their answers must come from a newer view too. Otherwise a write could still be
//! acknowledged with an earlier answer of the corrupt copy, although none of the merged owners
//! stores it. For the same reason a strict write counts only answers from exactly its view. A key
//! without another owner cannot be repaired: it returns an error until an operator accepts the loss
//! ([`accept_loss`]).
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
    env::Env,
    id::NodeId,
    key::RecordKey,
    layout::view::ViewId,
    message::{Body, Sender},
    record::{Record, Storage, Stored},
    records,
    repair::pages,
    rules::Mutant,
    step::{Effect, Fact, Timer},
    versions::object::Object,
};

/// The pause between two pages of a search, in milliseconds: foreground requests come in between.
const PAGE_GAP_MS: u32 = 5;

/// A marked record and what repairs it.
pub(crate) struct Marked<'a> {
    pub(crate) record: Record,
    /// The view in which the damage was found.
    pub(crate) found: ViewId,
    bucket: &'a Bucket,
    /// The other owners in the present layout, without those that the operator has named as lost.
    pub(crate) others: Vec<NodeId>,
    /// The number of other owners whose copies must be merged.
    need: usize,
}

/// Asks about marks anew in a new view, in which they may be repaired. After a start all records
/// are searched.
pub(crate) fn adopt<S: Storage>(env: &mut Env<'_, S>, is_first: bool) {
    if is_first {
        env.marks.search();
    }
    env.marks.adopt(env.view.id().era());
    if env.marks.is_searching() {
        // Marks have their turn when the search is over; clients who accept a loss need not wait
        // for that.
        env.loss_requests.open_keys().iter().for_each(|key| ask_owners(env, key));
    }
    if env.marks.has_more() || env.marks.len() > 0 {
        env.marks.disarm_timer();
        records::schedule_repair(env, 0);
    }
}

/// Searches a page of records, and asks about some of the marks.
pub(crate) fn repair_some<S: Storage>(env: &mut Env<'_, S>) {
    env.marks.disarm_timer();
    search_page(env);
    let was_searching = env.marks.is_searching();
    let mut marks = env.marks.take_turn(env.config.repair_parallel, env.config.max_marks);
    if env.marks.is_searching() && !was_searching {
        // Others that read a record which cannot be repaired remember its mark again. The room that
        // was made is for the marks that the search meets.
        search_page(env);
        marks = env.marks.take_turn(env.config.repair_parallel, env.config.max_marks);
    }
    // The pages of a search come soon after each other.
    if !env.marks.is_searching() {
        ask_for_acceptances(env, &marks);
    }
    for key in marks {
        ask_owners(env, &key);
    }
    let again = env.marks.len() > 0 && !env.mutant(Mutant::MarkAskedOnce);
    if env.marks.is_searching() {
        env.marks.arm_timer();
        env.pause(Timer::Recover, PAGE_GAP_MS);
    } else if again || env.marks.has_more() {
        records::schedule_repair(env, env.config.repair_retry_ms);
    }
}

/// Asks about the records whose loss is to be accepted, apart from those that are asked about
/// anyway.
fn ask_for_acceptances<S: Storage>(env: &mut Env<'_, S>, asked: &[RecordKey]) {
    for key in env.loss_requests.open_keys() {
        if !asked.contains(&key) {
            ask_owners(env, &key);
        }
        accept_loss::drop_mark_if_due(env, &key);
    }
}

fn search_page<S: Storage>(env: &mut Env<'_, S>) {
    let Some(from) = env.marks.next_page() else { return };
    let page =
        pages::read(env.storage, from, pages::PageLimit::new(env.config, env.config.handoff_page));
    let max = env.config.max_marks;
    let mut next = page.last.map(RecordKey::successor);
    for (key, stored) in page.records {
        let stored = records::inspect(env, &key, stored);
        let is_marked = matches!(&stored, Stored::Found(record) if record.damaged.is_some());
        // The search goes on with the first mark that there was no room for, and not after its
        // page: marks that cannot be repaired would keep the others of that page from their turn.
        if is_marked && env.marks.is_full(max) && !env.marks.contains(&key) {
            next = Some(key);
            break;
        }
    }
    env.marks.end_page(next, max);
}

/// A record if it is marked, and what repairs it. A mark that is gone is forgotten.
pub(crate) fn marked<'a, S: Storage>(env: &mut Env<'a, S>, key: &RecordKey) -> Option<Marked<'a>> {
    let stored = records::read(env, key);
    let bucket = env.bucket(key).filter(|bucket| env.owns(key, bucket));
    let (Stored::Found(record), Some(bucket)) = (stored, bucket) else {
        env.marks.forget(key);
        return None;
    };
    let Some(found) = record.damaged else {
        env.marks.forget(key);
        return None;
    };
    let owners = env.view.owners(key.partition, bucket.n);
    let is_lost =
        |owner: NodeId| env.view.names_lost(owner) && !env.mutant(Mutant::RecoverAwaitsTheLost);
    let others = owners.iter().copied().filter(|owner| *owner != env.me && !is_lost(*owner));
    let mut others: Vec<NodeId> = others.collect();
    let quorum = (owners.len() + 1).saturating_sub(bucket.strict_w.into()).max(1);
    let need = quorum.min(others.len());
    if env.mutant(Mutant::RepairFromFallback) {
        others.extend(env.view.fallbacks(key.partition, bucket.n));
    }
    Some(Marked { record, found, bucket, others, need })
}

/// Asks the other owners for their copies of a marked record; in the view in which the damage was
/// found, asks for a newer view instead.
pub(crate) fn ask_owners<S: Storage>(env: &mut Env<'_, S>, key: &RecordKey) {
    let Some(Marked { found, others, .. }) = marked(env, key) else { return };
    if env.view.id() <= found && !env.mutant(Mutant::RecoverWithoutRaise) {
        env.marks.want_view();
        return env.effects.push(Effect::Report(Fact::Damaged(found)));
    }
    let merged = env.marks.merged(key).to_vec();
    for owner in others.into_iter().filter(|owner| !merged.contains(owner)) {
        env.send(owner, key.partition, Body::Recover { key: key.key.clone() });
    }
}

/// Sends this node's copy to an owner that repairs its own. A marked record is sent too: it holds
/// the writes that were acknowledged since the corruption.
pub(crate) fn send_copy<S: Storage>(env: &mut Env<'_, S>, to: NodeId, key: RecordKey) {
    let (object, damaged) = match records::read(env, &key) {
        Stored::Absent => (Object::new(), false),
        Stored::Found(record) => (record.object, record.damaged.is_some()),
        Stored::Damaged => (Object::new(), true),
    };
    env.send(to, key.partition, Body::RecoverOk { key: key.key, object, damaged });
}

/// Merges another owner's copy into a marked record, and removes the mark in the same step once
/// enough intact copies are merged. A damaged copy counts only towards accepting the loss.
pub(crate) fn merge_copy<S: Storage>(
    env: &mut Env<'_, S>,
    from: Sender,
    key: &RecordKey,
    copy: &Object,
    is_damaged: bool,
) {
    let Some(Marked { record, found, bucket, others, need }) = marked(env, key) else { return };
    if !counts(env, from, found) || !others.contains(&from.node) {
        return;
    }
    let before = record.object.clone();
    let object = before.merge(copy, env.merging(bucket));
    if is_damaged && !env.mutant(Mutant::DamagedSourceCounts) {
        if object != before && !env.mutant(Mutant::LossIgnoresLaterWrites) {
            records::write(env, key, &before, Some(Record { object, ..record }));
        }
        return accept_loss::add_lost(env, from.node, key);
    }
    env.marks.remember(key, env.loss_requests.awaits(key), env.config.max_marks);
    let Some(merged) = env.marks.add_merged(key, from.node) else { return };
    let need = if env.mutant(Mutant::RecoverFromOne) { need.min(1) } else { need };
    let is_repaired = merged >= need;
    let damaged = record.damaged.filter(|_| !is_repaired);
    if is_repaired {
        env.marks.forget(key);
    }
    records::write(env, key, &before, Some(Record { object, damaged, ..record }));
    accept_loss::drop_mark_if_due(env, key);
}

/// Whether an owner's answer counts for damage that was found in that view: it must have been given
/// in a newer one, of this era, and have come to a newer one.
fn counts<S>(env: &Env<'_, S>, from: Sender, found: ViewId) -> bool {
    let mine = env.view.id();
    let is_late = mine <= found && !env.mutant(Mutant::RecoverWithoutRaise);
    let is_old = from.view <= found
        && !env.mutant(Mutant::RecoverWithoutRaise)
        && !env.mutant(Mutant::RecoverCountsOlderView);
    !is_late && !is_old && from.view.era() == mine.era()
}
