//! Accepting the loss of a single record (rule W1).
//!
//! A record with too few intact replicas cannot be repaired. It stays marked as corrupt, and strict
//! reads of it fail as *unavailable* until an operator accepts the loss at one owner. That owner
//! merges the copies of all other owners in the current layout, including marked ones. As in a
//! repair, the responses must come from a view newer than the one in which the corruption was
//! found. So the record contains all surviving data when its mark is cleared, and no write can
//! later reach its quorum with an acknowledgement from before the corruption. The other owners then
//! repair their copies from this one.
//!
//! No loss is accepted while an owner is unresponsive, because it may have the only intact copy. A
//! permanently failed owner must first be replaced, or declared lost in the change that removes it
//! (L3). If enough intact copies turn up, the record is repaired and there is no loss to accept.

use alloc::vec::Vec;

use crate::{
    id::{NodeId, RequestId},
    key::RecordKey,
    record::Record,
    replica::{
        coordinator::reply_to::Caller,
        env::Env,
        own_copy,
        repair::corruption::{self, Marked},
        step::{Effect, SyncToken, Timer},
    },
    requests::request::{Refusal, Response},
};

/// Starts an operator's request to accept the loss of a record.
pub(crate) fn start(env: &mut Env<'_>, caller: Caller, key: RecordKey, timeout_ms: u32) {
    if env.loss_requests.is_full(env.config.max_loss_requests) {
        return env.reply(caller.reply_to, &key, Response::Refused(Refusal::Overloaded));
    }
    env.loss_requests.insert(caller.id, caller.reply_to, key.clone(), env.view.id().epoch());
    env.set_timer(Timer::Deadline(caller.id), timeout_ms);
    corruption::request_copies(env, &key);
    drop_mark_if_due(env, &key);
}

/// Records that another owner's copy is corrupt too.
pub(crate) fn add_lost(env: &mut Env<'_>, owner: NodeId, key: &RecordKey) {
    env.loss_requests.add_lost(key, owner, env.view.id().epoch());
    drop_mark_if_due(env, key);
}

/// Accepts the loss by clearing the corruption mark, once all other owners have responded. Requests
/// for a record that is no longer marked are refused.
pub(crate) fn drop_mark_if_due(env: &mut Env<'_>, key: &RecordKey) {
    for id in env.loss_requests.open_for(key) {
        let Some(Marked { record, found, others, .. }) = corruption::marked(env, key) else {
            end(env, id, Response::Refused(Refusal::NotCorrupt));
            continue;
        };
        let needs_bump = !corruption::is_newer(env.view.id(), found);
        let all_responded = count_responses(env, id, &others) == others.len();
        mutant!(AcceptLossBeforeMerge, let all_responded = true);
        if !needs_bump && all_responded {
            drop_mark(env, id, key, record);
        }
    }
}

/// Clears the corruption mark. The client gets its response after the fsync.
fn drop_mark(env: &mut Env<'_>, id: RequestId, key: &RecordKey, record: Record) {
    let before = record.object.clone();
    env.marks.forget(key);
    own_copy::write(env, key, &before, Some(Record { corrupt: None, ..record }));
    env.loss_requests.set_written(id);
    env.effects.push(Effect::Sync(SyncToken::LossAccepted(id)));
}

/// Counts the other owners that have responded in this epoch, with an intact or a corrupt copy.
fn count_responses(env: &Env<'_>, id: RequestId, others: &[NodeId]) -> usize {
    let epoch = env.view.id().epoch();
    let Some(request) = env.loss_requests.get(id) else { return 0 };
    let merged = env.marks.merged(&request.key);
    let has_responded =
        |owner: &&NodeId| merged.contains(owner) || request.has_lost(**owner, epoch);
    others.iter().filter(has_responded).count()
}

/// Responds to the client once the cleared mark is fsynced.
pub(crate) fn synced(env: &mut Env<'_>, id: RequestId) {
    let Some(request) = env.loss_requests.get(id) else { return };
    let key = request.key.clone();
    if let Some(bucket) = env.bucket(&key) {
        let response = own_copy::respond_locally(env, &key, bucket);
        end(env, id, response);
    }
}

/// Fails a request at its deadline, unless it has cleared the mark and only awaits the fsync.
pub(crate) fn deadline(env: &mut Env<'_>, id: RequestId) {
    let Some(request) = env.loss_requests.get(id).filter(|request| !request.is_written) else {
        return;
    };
    let key = request.key.clone();
    let others = corruption::marked(env, &key).map_or_else(Vec::new, |marked| marked.others);
    let answered = count_responses(env, id, &others) as u8;
    let owners = others.len() as u8;
    end(env, id, Response::Refused(Refusal::OwnersSilent { answered, owners }));
}

fn end(env: &mut Env<'_>, id: RequestId, response: Response) {
    if let Some(request) = env.loss_requests.remove(id) {
        env.cancel_timer(Timer::Deadline(id));
        env.reply(request.reply_to, &request.key, response);
    }
}
