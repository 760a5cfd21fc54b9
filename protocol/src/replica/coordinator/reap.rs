//! Reap rounds and in-flight requests: puts and gets discard their objects when a round begins
//! (rule T1).

use alloc::vec::Vec;

use super::{
    InFlight,
    reads::{ask_missing_owners, ask_silent_fallbacks, cancel_owner_wait, count_own_copy},
    writes::{includes, retransmit},
};
use crate::{
    id::RequestId,
    key::RecordKey,
    message::ReadResult,
    replica::{coordinator::quorum::write::Put, env::Env, own_copy},
    requests::request::{Refusal, Response},
};

impl InFlight {
    /// Discards all in-memory objects, because they could resurrect deleted data after the reap
    /// round (T1). Writes continue with the stored object, and reads query their replicas again.
    /// Reads that have already replied are ended, as are all requests to a deleted bucket.
    pub(crate) fn forget_objects(&mut self, env: &mut Env<'_>) {
        let mut ended = self.restart_puts(env);
        ended.extend(self.restart_gets(env));
        for id in ended {
            self.abandon(env, id);
        }
        for (id, (_, put)) in &self.puts {
            self.sizes.set(*id, put.bytes(), env.config);
        }
        for (id, (_, get)) in &self.gets {
            self.sizes.set(*id, get.bytes(), env.config);
        }
    }

    /// Replaces each put's object with the stored one and retransmits it. Returns the puts that
    /// must end instead.
    fn restart_puts(&mut self, env: &mut Env<'_>) -> Vec<RequestId> {
        let mut ended = Vec::new();
        for (id, (_, put)) in &mut self.puts {
            if is_deleted(env, &put.key) || !reload_object(env, put) {
                ended.push(*id);
                continue;
            }
            if put.is_strict() && !put.replied {
                // `adopt` restarts strict writes and resends them to all owners, as after any view
                // change.
                continue;
            }
            retransmit(env, *id, put);
        }
        ended
    }

    /// Discards the responses of sloppy gets and queries their replicas again. Returns the gets
    /// that must end instead.
    fn restart_gets(&mut self, env: &mut Env<'_>) -> Vec<RequestId> {
        let mut ended = Vec::new();
        for (id, (_, get)) in &mut self.gets {
            mutant!(ReapKeepsReadsInMemory, continue);
            if get.replied || is_deleted(env, &get.key) {
                ended.push(*id);
                continue;
            }
            if get.is_strict() {
                continue;
            }
            get.clear_results();
            count_own_copy(env, get);
            ask_missing_owners(env, *id, get);
            ask_silent_fallbacks(env, *id, get);
        }
        ended
    }

    /// Ends a request early. A write without a reply has an unknown outcome. A read without a reply
    /// is ended only if its bucket is deleted.
    fn abandon(&mut self, env: &mut Env<'_>, id: RequestId) {
        if let Some((reply_to, put)) = self.puts.remove(&id)
            && !put.replied
        {
            let response = put.response(env.me, env.view);
            env.reply(reply_to, &put.key, response);
        }
        if let Some((reply_to, mut get)) = self.gets.remove(&id)
            && !get.replied
        {
            cancel_owner_wait(env, id, &mut get);
            env.reply(reply_to, &get.key, Response::Refused(Refusal::UnknownBucket));
        }
        self.release(env, id);
    }
}

/// Replaces a put's object with the stored one, and returns whether that includes the write. A
/// record that was handed off or corrupted in the meantime may since have been written by nodes
/// that never saw it.
fn reload_object(env: &mut Env<'_>, put: &mut Put) -> bool {
    let stored = own_copy::read_result(env, &put.key);
    mutant!(ReapKeepsWritesInMemory, return true);
    let ReadResult::Found(object) = stored else { return false };
    let has_write = includes(env, &object, put);
    mutant!(ReapDropsPendingWrite, let has_write = true);
    if has_write {
        put.replace_object(object);
    }
    has_write
}

/// Whether the key's bucket is deleted, so that its records are purged.
fn is_deleted(env: &Env<'_>, key: &RecordKey) -> bool {
    mutant!(DeletedBucketServes, return false);
    env.view.is_deleted(&key.key.bucket)
}
