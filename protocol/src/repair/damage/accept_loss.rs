//! Accepting the loss of a single record (rule W1).
//!
//! A record that more owners have lost than leave enough to repair it from stays marked: strict
//! reads of it are answered *unavailable* for good. An operator may end that at one owner, who
//! gives up what the corruption destroyed. That owner asks all other owners in the present layout
//! and merges what each holds, even if its copy is marked too. The answers must come from a view
//! newer than the one in which the damage was found here, as when a record is repaired. So all that
//! is left anywhere is in its record when the mark goes, and no write is acknowledged later that
//! counted what the damaged copy had answered before. The other owners repair theirs from it.
//!
//! While an owner is silent nothing is given up: it may hold what all others have lost. One that is
//! lost for good is replaced first, or named as lost in the change that takes it out (L3). When
//! enough owners turn out to hold the record, it is repaired, and there is no loss to accept.

use alloc::vec::Vec;

use crate::{
    env::Env,
    id::{NodeId, RequestId},
    key::RecordKey,
    record::{Record, Storage},
    records,
    repair::damage::{self, Marked},
    requests::{
        reply_to::Caller,
        request::{Refusal, Response},
    },
    rules::Mutant,
    step::{Effect, Ticket, Timer},
};

/// Begins to carry out an operator's request to accept the loss of a record.
pub(crate) fn start<S: Storage>(
    env: &mut Env<'_, S>,
    caller: Caller,
    key: RecordKey,
    timeout_ms: u32,
) {
    if env.loss_requests.is_full(env.config.max_loss_requests) {
        return env.reply(caller.reply_to, &key, Response::Refused(Refusal::Overloaded));
    }
    env.loss_requests.insert(caller.id, caller.reply_to, key.clone(), env.view.id().era());
    env.set_timer(Timer::Deadline(caller.id), timeout_ms);
    damage::ask_owners(env, &key);
    drop_mark_if_due(env, &key);
}

/// Notes that another owner's copy is damaged too.
pub(crate) fn add_lost<S: Storage>(env: &mut Env<'_, S>, owner: NodeId, key: &RecordKey) {
    env.loss_requests.add_lost(key, owner, env.view.id().era());
    drop_mark_if_due(env, key);
}

/// Drops the mark of a record whose loss is to be accepted, if all other owners have told what they
/// hold. Whoever asked for the same is told that there is no loss to accept any more.
pub(crate) fn drop_mark_if_due<S: Storage>(env: &mut Env<'_, S>, key: &RecordKey) {
    for id in env.loss_requests.open_for(key) {
        let Some(Marked { record, found, others, .. }) = damage::marked(env, key) else {
            end(env, id, Response::Refused(Refusal::NotDamaged));
            continue;
        };
        let is_late = env.view.id() <= found && !env.mutant(Mutant::RecoverWithoutRaise);
        let all_told = count_told(env, id, &others) == others.len();
        if !is_late && (all_told || env.mutant(Mutant::LossAcceptedUnread)) {
            drop_mark(env, id, key, record);
        }
    }
}

/// Drops the mark; the client is told when that is durable.
fn drop_mark<S: Storage>(env: &mut Env<'_, S>, id: RequestId, key: &RecordKey, record: Record) {
    let before = record.object.clone();
    env.marks.forget(key);
    records::write(env, key, &before, Some(Record { damaged: None, ..record }));
    env.loss_requests.set_written(id);
    env.effects.push(Effect::Sync(Ticket::LossAccepted(id)));
}

/// Counts the other owners that have told, in this era, what they hold or that they have lost it
/// too.
fn count_told<S>(env: &Env<'_, S>, id: RequestId, others: &[NodeId]) -> usize {
    let era = env.view.id().era();
    let Some(request) = env.loss_requests.get(id) else { return 0 };
    let merged = env.marks.merged(&request.key);
    let has_told = |owner: &&NodeId| merged.contains(owner) || request.has_lost(**owner, era);
    others.iter().filter(has_told).count()
}

/// Tells the client: that the mark is gone is durable.
pub(crate) fn synced<S: Storage>(env: &mut Env<'_, S>, id: RequestId) {
    let Some(request) = env.loss_requests.get(id) else { return };
    let key = request.key.clone();
    if let Some(bucket) = env.bucket(&key) {
        let response = records::respond_locally(env, &key, bucket);
        end(env, id, response);
    }
}

/// Ends a request whose client waits no longer. A mark that is gone already is told when that is
/// durable.
pub(crate) fn deadline<S: Storage>(env: &mut Env<'_, S>, id: RequestId) {
    let Some(request) = env.loss_requests.get(id).filter(|request| !request.is_written) else {
        return;
    };
    let key = request.key.clone();
    let others = damage::marked(env, &key).map_or_else(Vec::new, |marked| marked.others);
    let answered = count_told(env, id, &others) as u8;
    let owners = others.len() as u8;
    end(env, id, Response::Refused(Refusal::OwnersSilent { answered, owners }));
}

fn end<S: Storage>(env: &mut Env<'_, S>, id: RequestId, response: Response) {
    if let Some(request) = env.loss_requests.remove(id) {
        env.cancel_timer(Timer::Deadline(id));
        env.reply(request.reply_to, &request.key, response);
    }
}
