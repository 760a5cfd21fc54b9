//! Reap rounds and in-flight requests: puts and gets discard their objects when a round begins
//! (rule T1).

use alloc::vec::Vec;

use super::{InFlight, ask_missing_owners, send_again, send_get};
use crate::{
    env::Env, id::RequestId, message::Answer, record::Storage, records, rules::Mutant, step::Timer,
};

impl InFlight {
    /// Forgets every object that is held in memory: it may be what the round makes certain is
    /// nowhere (T1). Writes go on with what is stored here, reads ask again, and a read whose
    /// client has its reply ends.
    pub(crate) fn forget_objects<S: Storage>(&mut self, env: &mut Env<'_, S>) {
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

    /// Sends what is stored here in place of what the puts began with. Returns the puts that must
    /// end.
    fn restart_puts<S: Storage>(&mut self, env: &mut Env<'_, S>) -> Vec<RequestId> {
        let mut ended = Vec::new();
        for (id, (_, put)) in &mut self.puts {
            match records::answer(env, &put.key) {
                _ if env.mutant(Mutant::ReapKeepsWritesInMemory) => {}
                Answer::Found(object) => put.replace_object(object),
                // The copy was handed over to all owners since, or damaged.
                Answer::Absent | Answer::Damaged => {
                    ended.push(*id);
                    continue;
                }
            }
            if put.is_strict() && !put.replied {
                // It counts anew, and all owners are asked, as at any change of the view.
                continue;
            }
            send_again(env, *id, put);
        }
        ended
    }

    /// Asks again whoever has answered a get. Returns the gets that end.
    fn restart_gets<S: Storage>(&mut self, env: &mut Env<'_, S>) -> Vec<RequestId> {
        let mut ended = Vec::new();
        for (id, (_, get)) in &mut self.gets {
            if env.mutant(Mutant::ReapKeepsReadsInMemory) {
                continue;
            }
            if get.replied {
                ended.push(*id);
                continue;
            }
            if get.is_strict() {
                continue;
            }
            get.forget_answers();
            get.count(env.me, records::answer(env, &get.key), env.view.id(), env.config.rules);
            ask_missing_owners(env, *id, get);
            for fallback in get.fallbacks().to_vec() {
                if fallback != env.me {
                    send_get(env, fallback, *id, get);
                }
            }
        }
        ended
    }

    /// Ends a request in the middle. If its client has no reply yet, its outcome is unknown.
    fn abandon<S: Storage>(&mut self, env: &mut Env<'_, S>, id: RequestId) {
        if let Some((reply_to, put)) = self.puts.remove(&id)
            && !put.replied
        {
            let response = put.response(env.me, env.view, env.config.rules);
            env.reply(reply_to, &put.key, response);
        }
        self.gets.remove(&id);
        self.sizes.remove(id);
        self.forget_reply(id);
        env.cancel_timer(Timer::Fallback(id));
        env.cancel_timer(Timer::Deadline(id));
    }
}
