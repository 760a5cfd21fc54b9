//! Dispatch: passes each input to the subsystems that handle it. It also chooses the coordinator of
//! each request, and responds to the puts and gets of other coordinators.

use crate::{
    bucket::Spread,
    id::{NodeId, RequestId},
    key::{Partition, RecordKey},
    merkle::TreeId,
    message::{Body, DeltaBody, Message, ReadResult, Receipt, Sender},
    replica::{
        admission,
        coordinator::{
            InFlight,
            coordinate::Actors,
            forward::{Forwards, TakenBack},
            reply_to::{Caller, ReplyTo},
        },
        env::Env,
        own_copy::{self, Merged},
        repair::{
            anti_entropy::{self, AntiEntropy, tree_scan},
            barrier::passes::Passes,
            catch_up::{self, CatchUp, PageRequest, SourcePage},
            corruption::{self, accept_loss},
            hinted_handoff::hints::{self, Handoff},
            pages::{KeyPage, KeyPageReply},
            purge,
            reaping::{self, Reaping},
            transfer::{self, Transfers},
        },
        step::{Effect, Input, Report, SyncToken, Timer},
    },
    requests::{
        request::{Access, Refusal, Request, Response},
        validate::{self, Placement},
    },
    ring::view::View,
    versions::{delta::Delta, object::Digest},
    wire_version::DIGEST_READ_VERSION,
};

/// Mutable references to a replica's subsystems, each of which owns its state.
pub(super) struct Concerns<'a> {
    pub(super) actors: &'a mut Actors,
    pub(super) in_flight: &'a mut InFlight,
    pub(super) forwards: &'a mut Forwards,
    pub(super) handoff: &'a mut Handoff,
    pub(super) transfers: &'a mut Transfers,
    pub(super) catch_up: &'a mut CatchUp,
    pub(super) anti_entropy: &'a mut AntiEntropy,
    pub(super) passes: &'a mut Passes,
    pub(super) reaping: &'a mut Reaping,
}

impl Concerns<'_> {
    /// Handles an input that `env` already reflects. `before` is the view that a new one replaced.
    pub(super) fn input(&mut self, env: &mut Env<'_>, input: Input, before: Option<&View>) {
        match input {
            Input::Request { number, request } => {
                let caller =
                    Caller { id: request_id(env, number), reply_to: ReplyTo::client(number) };
                self.take(env, caller, request, true);
            }
            Input::Abandon { number } => {
                let id = request_id(env, number);
                self.in_flight.abandon_read(env, id);
                self.forwards.abandon_read(env, id);
            }
            Input::Message { from, message } => {
                env.report_response(from);
                if message.view > env.view.id() {
                    env.effects.push(Effect::Report(Report::Newer(from)));
                }
                mutant!(AckNoopBeforeSync, return mutants::ack_early(self, env, from, message));
                self.message(env, from, message);
            }
            Input::Timeout(timer) => self.timeout(env, timer),
            Input::Synced(token) => self.synced(env, token),
            Input::View(_) => self.adopt(env, before),
            Input::Suspect { suspected: true, .. } => self.catch_up.fail_over(env),
            Input::Suspect { node, suspected: false } => {
                self.transfers.resume(env, node);
                self.reaping.trust(env, node);
            }
            Input::Connection { node, is_open: true } => {
                self.transfers.resume(env, node);
                self.catch_up.reconnect(env, node);
                env.trees.busy.forget_partner(node);
            }
            Input::Connection { is_open: false, .. } => {
                self.in_flight.advance_waiting_gets(env);
                self.catch_up.fail_over(env);
            }
            Input::Reap(run) => self.reaping.start(env, run),
            Input::Barrier(scope) => self.passes.request(env, scope),
            Input::Latency { .. } | Input::Space(_) | Input::Time(_) => {}
        }
    }

    fn adopt(&mut self, env: &mut Env<'_>, before: Option<&View>) {
        env.effects.push(Effect::Report(Report::Adopted(env.view.id())));
        let epoch = before.map(|view| view.id().epoch());
        let is_bump = epoch == Some(env.view.id().epoch());
        self.reaping.adopt(env, before.is_none());

        // Requests in flight hold objects, which must not bring purged or reaped data back.
        let fence = before.and_then(|view| view.reaped().fence);
        let deleted = |view| purge::deleted_buckets(view).count();
        let has_deletion = deleted(env.view) > before.map_or(0, deleted);
        if has_deletion {
            self.reaping.start_purge(env);
        }
        if has_deletion || env.view.reaped().fence > fence {
            self.in_flight.forget_objects(env);
        }

        tree_scan::adopt(env, before.is_none());
        self.anti_entropy.adopt(env, is_bump);
        self.in_flight.adopt(env);
        self.transfers.clear(env);
        self.handoff.adopt(env, is_bump);

        // A bump changes no owners, so catch-up and barriers continue across it.
        if !is_bump {
            self.catch_up.start(env);
            self.passes.end_session();
        }
        if let Some(pass) = &mut self.passes.running {
            pass.repeat_offers(env);
        }
        corruption::adopt(env, before.is_none());
    }

    fn timeout(&mut self, env: &mut Env<'_>, timer: Timer) {
        match timer {
            Timer::Handoff => self.handoff.begin_scans(env, self.transfers),
            Timer::HandoffPage => self.handoff.run_page(env, self.transfers),
            Timer::Transfer(peer) => {
                self.transfers.timeout(env, peer);
                self.resume_handoff(env, 0);
            }
            Timer::CatchUp => self.catch_up.timeout(env),
            Timer::Trees => tree_scan::scan_page(env),
            Timer::AntiEntropy => self.anti_entropy.timeout(env),
            Timer::BusyTrees => env.trees.busy.end_period(),
            Timer::Recover => corruption::repair_some(env),
            Timer::Reap => self.reaping.timeout(env),
            Timer::Barrier => {
                if let Some(pass) = &mut self.passes.running {
                    pass.run_batch(env, self.transfers);
                }
            }
            Timer::Deadline(id) => {
                self.in_flight.deadline(env, id);
                self.forwards.deadline(env, id);
                accept_loss::deadline(env, id);
            }
            Timer::OwnerWait(id) => self.in_flight.end_owner_wait(env, id),
            Timer::Fallback(id) => {
                self.in_flight.ask_fallbacks(env, id);
                let back = self.forwards.take_back(env, id);
                self.take_back(env, back);
            }
        }
    }

    fn synced(&mut self, env: &mut Env<'_>, token: SyncToken) {
        match token {
            SyncToken::Coordinated(id, view) => self.in_flight.own_copy_synced(env, id, view),
            SyncToken::Acknowledge { to, message } => {
                env.effects.push(Effect::Send { to, message })
            }
            SyncToken::Drained(view) => env.effects.push(Effect::Report(Report::Drained(view))),
            SyncToken::LossAccepted(id) => accept_loss::synced(env, id),
            SyncToken::Judged(view) => self.reaping.synced(env, view),
            SyncToken::Barrier(pass) => self.passes.synced(env, pass),
            SyncToken::Merged { tree, source, view } => {
                self.catch_up.synced(env, tree, source, view)
            }
        }
    }

    /// Validates a request from a client or peer, then coordinates or forwards it.
    fn take(&mut self, env: &mut Env<'_>, caller: Caller, request: Request, may_forward: bool) {
        let id = caller.id;
        let key = env.view.place(request.key.clone());
        mutant!(HashDependsOnNode, let key = mutants::place_by_node(env, key));
        let is_accepting = env.loss_requests.contains(id);
        if is_accepting || self.in_flight.contains(id) || self.forwards.contains(id) {
            return;
        }

        match self.route(env, key.clone(), &request, may_forward) {
            Err(refusal) => env.reply(caller.reply_to, &key, Response::Refused(refusal)),
            Ok((placement, Some(owner))) => {
                self.forwards.start(env, caller, owner, placement, request);
            }
            Ok((placement, None)) => {
                self.in_flight.start(env, self.actors, caller, placement, &request);
            }
        }
    }

    /// Validates a request. Returns its placement and the owner to forward it to, or `None` to
    /// coordinate it locally.
    fn route<'a>(
        &self,
        env: &Env<'a>,
        key: RecordKey,
        request: &Request,
        may_forward: bool,
    ) -> Result<(Placement<'a>, Option<NodeId>), Refusal> {
        let bytes = self.in_flight.object_bytes() + self.forwards.object_bytes();
        if self.in_flight.waiting() + self.forwards.waiting() >= env.config.max_pending
            || bytes >= env.config.max_object_bytes
        {
            return Err(Refusal::Overloaded);
        }

        let bucket = env.bucket(&key).ok_or(Refusal::UnknownBucket)?;
        let quorum = validate::quorum_of(request, bucket, env.config)?;

        // The cancellation of an add_id at or below the floor may have been reaped, so a retry
        // could resurrect the addition.
        let floor = env.view.reaped().floor;
        mutant!(ReapWithoutFloor, let floor = None);
        if let Some(floor) = floor
            && request.operation.oldest_addition().is_some_and(|id| id <= floor)
        {
            return Err(Refusal::TooOld(floor));
        }

        let is_member = env.view.is_member(env.me);
        let is_local = request.operation.is_local();
        if !is_member && env.view.lists(env.me) && !is_local {
            // This node was removed and is draining, so it accepts no requests.
            return Err(Refusal::NotReady);
        }

        let is_own = env.owns(&key, bucket) || is_local;
        let owners = env.view.owners(key.partition, bucket.n);
        let is_write = !request.operation.is_read() && !is_local;
        if bucket.spread == Spread::Zone && is_write {
            let zones = env.view.zones(owners.iter().copied()) as u8;
            if zones < quorum {
                return Err(Refusal::TooFewZones { asked: quorum, zones });
            }
        }

        // A non-owner prefers to forward the request to the nearest owner that it does not suspect.
        // Without fallbacks only an owner may coordinate a write, even if all owners are suspected.
        let needs_owner = !env.config.fallbacks && is_write && !is_own;
        let mut owner = None;
        if may_forward && !is_own {
            let access = Access::of(&request.operation);
            let trusted = owners.iter().copied().filter(|owner| !env.is_suspected(*owner));
            owner = trusted.min_by_key(|owner| env.distance(*owner, owners, access));
            if owner.is_none() && needs_owner {
                owner = owners.first().copied();
            }
        }

        if owner.is_none() {
            if needs_owner || (!is_member && !is_own) {
                return Err(Refusal::NotReady);
            }
            // Forwarding stores nothing here, so it needs no space.
            if !admission::has_space_for_request(env.space, request) {
                return Err(Refusal::DiskFull);
            }
        }
        Ok((Placement { key, bucket, quorum }, owner))
    }

    /// Coordinates a request locally after forwarding has failed.
    fn take_back(&mut self, env: &mut Env<'_>, back: Option<TakenBack>) {
        if let Some(TakenBack { caller, request }) = back {
            self.take(env, caller, request, false);
        }
    }

    /// Coordinates a request that another node has forwarded.
    fn forwarded(&mut self, env: &mut Env<'_>, from: NodeId, request: RequestId, asked: Request) {
        let coordinator = env.incarnation;
        mutant!(ReuseRequestIds, let coordinator = crate::id::Incarnation(0));
        let id = RequestId { coordinator, ..request };
        let caller = Caller { id, reply_to: ReplyTo::peer(from, request) };
        mutant!(ForwardedAgain, return self.take(env, caller, asked, true));
        self.take(env, caller, asked, false);
    }

    fn message(&mut self, env: &mut Env<'_>, node: NodeId, message: Message) {
        let Message { view, partition, body } = message;
        let from = Sender { node, view };
        if !admission::admit(env, from, partition, &body) {
            return;
        }

        let placed = |key| RecordKey { partition, key };
        let tree = |n| TreeId { partition, n };
        match body {
            Body::Put { request, slot, key, object } => {
                let key = placed(key);
                let ok = Body::PutOk { request, slot };
                if let Merged::Held = own_copy::merge(env, &key, &object, Some(slot)) {
                    env.acknowledge(node, env.message(partition, ok));
                }
            }
            Body::PutOk { request, slot } => self.in_flight.put_ok(env, from, request, slot),
            Body::Get { request, key } => {
                let result = own_copy::read_result(env, &placed(key));
                env.send(node, partition, Body::GetOk { request, result });
            }
            Body::GetOk { request, result } => self.in_flight.get_ok(env, from, request, result),
            Body::Delta(body) => self.receive_delta(env, from, partition, body),
            Body::Repair { key, object } => own_copy::repair(env, &placed(key), &object),
            Body::Handoff { offers } => transfer::receive_offers(env, node, partition, &offers),
            Body::HandoffOk { receipts } => self.receive_receipts(env, from, partition, &receipts),
            Body::Sync { n, requester, after, until, known } => {
                let request = PageRequest { id: tree(n), requester, after, until, known };
                catch_up::send_page(env, from, request);
            }
            Body::SyncPage { n, requester, after, objects, next } => {
                let page = SourcePage { id: tree(n), requester, after, objects, next };
                self.catch_up.merge_page(env, from, page);
            }
            Body::Compare { n, sums, is_nonce } => {
                anti_entropy::compare(env, node, tree(n), &sums, is_nonce);
            }
            Body::CompareOk { n, of, differing } => {
                self.anti_entropy.compared(env, node, tree(n), of, differing.as_deref());
                if let Some(pass) = &mut self.passes.running {
                    pass.compared(env, node, tree(n), of, differing.as_deref());
                }
            }
            Body::Keys { n, leaves, after, until, keys } => {
                let page = KeyPage { id: tree(n), leaves, after, until, keys };
                anti_entropy::compare_keys(env, node, &page);
            }
            Body::KeysOk { n, after, next, objects, wanted } => {
                let reply = KeyPageReply { id: tree(n), after, next, objects, wanted };
                self.anti_entropy.merge_reply(env, node, reply);
            }
            Body::Forward { request, asked } => self.forwarded(env, node, request, asked),
            Body::ForwardOk { request, response } if self.in_flight.contains(request) => {
                self.in_flight.relay_late_read(env, request, response);
            }
            Body::ForwardOk { request, response } => {
                let back = self.forwards.respond(env, node, request, response);
                self.take_back(env, back);
            }
            Body::Recover { key } => corruption::send_copy(env, node, placed(key)),
            Body::RecoverOk { key, object, corrupt } => {
                corruption::merge_copy(env, from, &placed(key), &object, corrupt);
            }
            Body::Judge => {
                mutant!(ReapVerdictOnRequest, if self.reaping.judge_late(env, from) => return);
                self.reaping.repeat_verdict(env, from, partition);
            }
            Body::JudgeOk { fit, incarnation } => {
                self.reaping.add_verdict(env, from, fit, incarnation);
            }
            Body::Reap { floor, items } => {
                reaping::drop_items(env, partition, floor, &items);
            }
            Body::Outdated => {} // The sender's newer view has already been reported.
        }
    }

    /// Handles a peer's receipts. An acknowledgement counts for the hint, for the in-flight writes
    /// that the hint includes, and for a barrier.
    fn receive_receipts(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        partition: Partition,
        receipts: &[(Digest, Receipt)],
    ) {
        let mut moved = 0;
        for offer in self.transfers.receive_receipts(env, from.node, partition, receipts) {
            moved += offer.snapshot.object.size_hint();
            if hints::record_receipt(env, from, &offer) {
                self.in_flight.count_handoff_ack(env, from, &offer.key, &offer.snapshot.object);
            }
            if let Some(pass) = self.passes.running.as_mut().filter(|_| offer.is_held) {
                pass.acknowledged(env, from, &offer.key, offer.snapshot.digest);
            }
        }
        self.resume_handoff(env, moved);
    }

    /// Lets hinted handoff go on after a window has changed, by `moved` bytes if offers have ended.
    fn resume_handoff(&mut self, env: &mut Env<'_>, moved: usize) {
        hints::apply_receipts(env, |key| !self.transfers.expects_receipt(key));
        self.handoff.resume(env, self.transfers, moved);
    }

    fn receive_delta(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        partition: Partition,
        body: DeltaBody,
    ) {
        let node = from.node;
        let placed = |key| RecordKey { partition, key };
        let respond = |env: &mut Env<'_>, request, slot, key, merged| match merged {
            Some(Merged::Held) => {
                let ok = env.message(partition, Body::PutOk { request, slot });
                env.acknowledge(node, ok);
            }
            Some(Merged::UnknownBucket | Merged::NoSpace) => {}
            None => env.send(node, partition, DeltaBody::PutLacks { request, slot, key }.into()),
        };

        match body {
            DeltaBody::Put { request, slot, key, delta } => {
                let key = placed(key);
                let merged = own_copy::merge_delta(env, &key, &delta, Some(slot));
                respond(env, request, slot, key.key, merged);
            }
            DeltaBody::Change { request, slot, key, change } => {
                let key = placed(key);
                let merged = own_copy::merge_change(env, &key, &change, slot);
                respond(env, request, slot, key.key, merged);
            }
            DeltaBody::PutLacks { request, slot, key } => {
                self.in_flight.resend_whole_object(env, node, request, slot, placed(key));
            }
            DeltaBody::Get { request, key, seen } => {
                let body = match own_copy::read_result(env, &placed(key)) {
                    ReadResult::Found(object) => {
                        DeltaBody::GetOk { request, delta: Delta::new(&object, &seen) }.into()
                    }
                    result @ (ReadResult::Absent | ReadResult::Corrupt) => {
                        Body::GetOk { request, result }
                    }
                };
                env.send(node, partition, body);
            }
            DeltaBody::GetOk { request, delta } => {
                self.in_flight.get_delta_ok(env, from, request, &delta);
            }
            DeltaBody::GetIfDifferent { request, key, digest } => {
                let key = placed(key);
                let may_confirm = env.view.wire_version() >= DIGEST_READ_VERSION;
                let equal = DeltaBody::GetEqual { request, digest }.into();
                if may_confirm && env.storage.is_known_to_have(&key, digest) {
                    return env.send(node, partition, equal);
                }

                let result = own_copy::read_result(env, &key);
                let is_equal = match &result {
                    ReadResult::Found(own) => env.storage.digest(&key, own) == digest,
                    ReadResult::Absent | ReadResult::Corrupt => false,
                };
                mutant!(DigestNotCompared, let is_equal = matches!(result, ReadResult::Found(_)));
                let body =
                    if is_equal && may_confirm { equal } else { Body::GetOk { request, result } };
                env.send(node, partition, body);
            }
            DeltaBody::GetEqual { request, digest } => {
                self.in_flight.get_equal(env, from, request, digest);
            }
            DeltaBody::Repair { key, delta } => {
                // If the delta's base is missing, the record has since been corrupted or lost, and
                // other mechanisms repair it.
                let _: Option<Merged> = own_copy::merge_delta(env, &placed(key), &delta, None);
            }
        }
    }
}

/// Returns the id of a request that a client has sent to this node.
fn request_id(env: &Env<'_>, number: u64) -> RequestId {
    let coordinator = env.incarnation;
    mutant!(ReuseRequestIds, let coordinator = crate::id::Incarnation(0));
    RequestId { coordinator, caller: coordinator, number }
}

#[cfg(feature = "mutants")]
mod mutants {
    use alloc::vec::Vec;

    use super::*;
    use crate::{
        key::Key,
        record::{Record, Stored},
    };

    /// `hash-depends-on-node`: moves a key to a partition that depends on this node's id.
    pub(super) fn place_by_node(env: &Env<'_>, mut key: RecordKey) -> RecordKey {
        key.partition.0 ^= env.me.0 as u32 % env.view.partitions().count();
        key
    }

    /// `ack-noop-before-sync`: handles a message, and skips the fsync if it changes no record.
    pub(super) fn ack_early(
        concerns: &mut Concerns<'_>,
        env: &mut Env<'_>,
        from: NodeId,
        message: Message,
    ) {
        let Some(keys) = written_keys(&message) else {
            return concerns.message(env, from, message);
        };
        let before = contents(env, &keys);
        let first_effect = env.effects.len();
        concerns.message(env, from, message);
        if contents(env, &keys) != before {
            return;
        }
        for effect in &mut env.effects[first_effect..] {
            if let Effect::Sync(SyncToken::Acknowledge { to, message }) = effect {
                *effect = Effect::Send { to: *to, message: message.clone() };
            }
        }
    }

    /// Returns the keys that a replicated write or a handoff merges; `None` for other messages.
    fn written_keys(message: &Message) -> Option<Vec<RecordKey>> {
        let placed = |key: &Key| RecordKey { partition: message.partition, key: key.clone() };
        if let Body::Put { key, .. }
        | Body::Delta(DeltaBody::Put { key, .. } | DeltaBody::Change { key, .. }) = &message.body
        {
            return Some(alloc::vec![placed(key)]);
        }
        let Body::Handoff { offers } = &message.body else { return None };
        let merged = offers.iter().filter(|offer| offer.object.is_some());
        Some(merged.map(|offer| placed(&offer.key)).collect())
    }

    /// Reads records without their corruption marks, which are set by reads and not by merges.
    fn contents(env: &Env<'_>, keys: &[RecordKey]) -> Vec<Record> {
        let read = |key: &RecordKey| match env.storage.read(key) {
            Stored::Found(record) => Record { corrupt: None, ..record },
            Stored::Absent | Stored::Corrupt => Record::default(),
        };
        keys.iter().map(read).collect()
    }
}
