//! The replica: one shard of one node, as a pure state machine.
//!
//! `step.rs` defines its inputs and effects, and `dispatch.rs` passes each input to its handlers.
//! `coordinator/` serves client requests with quorums, and `repair/` does the background work, such
//! as hinted handoff. Both reach the storage through `own_copy.rs`.

mod admission;
mod coordinator;
mod dispatch;
mod env;
mod own_copy;
mod repair;
mod step;
mod stopwatch;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

pub use self::{
    coordinator::availability,
    repair::barrier::{Barrier, BarrierStatus, PassScope},
    step::{
        Compared, Effect, Effects, FreeSpace, Freed, Input, ReapEnd, ReapRun, Report, SyncToken,
        Timer,
    },
    stopwatch::Stopwatch,
};
use self::{
    coordinator::{
        InFlight,
        coordinate::Actors,
        forward::Forwards,
        reply_to::{Caller, ReplyTo},
    },
    dispatch::Concerns,
    env::Env,
    repair::{
        anti_entropy::{
            AntiEntropy, tree_scan,
            trees::{TreeOwners, Trees},
        },
        barrier::passes::Passes,
        catch_up::CatchUp,
        copies,
        corruption::{self, accept_loss, loss_requests::LossRequests, marks::Marks},
        hinted_handoff::{hint_index::HintIndex, hints::Handoff},
        pages::PageLimit,
        purge,
        reaping::Reaping,
        transfer::Transfers,
    },
};
use crate::{
    config::Config,
    id::{Incarnation, NodeId, RequestId},
    invariants::debug_invariant,
    key::{Partition, Shard},
    latency::Latency,
    merkle::{KeptTrees, Sum, TreeId},
    message::Message,
    record::Storage,
    requests::{
        request::{Refusal, Request, Response},
        scan::{CopyPage, CopyQuery},
    },
    ring::view::View,
};

/// The state machine of one shard. A crash loses all of its state; durable state is in [`Storage`].
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Replica {
    id: NodeId,
    incarnation: Incarnation,
    config: Arc<Config>,
    view: Option<Arc<View>>,
    /// The peers that the failure detector suspects, sorted.
    suspected: Vec<NodeId>,
    /// The peers to which the driver has no connection.
    disconnected: BTreeSet<NodeId>,
    /// The response times of the peers that the driver has measured.
    latencies: BTreeMap<NodeId, Latency>,
    /// The level of free disk space.
    space: FreeSpace,
    actors: Actors,
    in_flight: InFlight,
    forwards: Forwards,
    handoff: Handoff,
    hints: HintIndex,
    transfers: Transfers,
    catch_up: CatchUp,
    trees: Trees,
    anti_entropy: AntiEntropy,
    passes: Passes,
    marks: Marks,
    loss_requests: LossRequests,
    reaping: Reaping,
    shard: Shard,
}

impl Replica {
    /// Creates a replica that has no view yet and is its node's only shard.
    pub fn new(id: NodeId, incarnation: Incarnation, config: impl Into<Arc<Config>>) -> Self {
        Self {
            id,
            incarnation,
            config: config.into(),
            view: None,
            suspected: Vec::new(),
            disconnected: BTreeSet::new(),
            latencies: BTreeMap::new(),
            space: FreeSpace::Ample,
            actors: Actors::default(),
            in_flight: InFlight::default(),
            forwards: Forwards::default(),
            handoff: Handoff::default(),
            hints: HintIndex::default(),
            transfers: Transfers::default(),
            catch_up: CatchUp::default(),
            trees: Trees::default(),
            anti_entropy: AntiEntropy::default(),
            passes: Passes::default(),
            marks: Marks::default(),
            loss_requests: LossRequests::default(),
            reaping: Reaping::default(),
            shard: Shard { index: 0, count: 1 },
        }
    }

    /// Makes this replica shard `index` of `count`; see [`crate::shard_of`].
    #[must_use]
    pub fn of_shard(self, index: u16, count: u16) -> Self {
        Self { shard: Shard { index, count }, ..self }
    }

    /// Reuses the Merkle trees of the previous incarnation, which avoids a full scan. The storage
    /// MUST be exactly as that incarnation's last step left it, and `tree_depth` MUST be unchanged.
    #[must_use]
    pub fn with_trees(self, kept: &KeptTrees) -> Self {
        if self.config.anti_entropy_every_ms == 0 {
            return self;
        }
        Self { trees: Trees::from_kept(kept, self.shard), ..self }
    }

    /// Consumes the replica and returns its Merkle trees for [`Replica::with_trees`].
    pub fn into_trees(self) -> KeptTrees {
        self.trees.into_kept()
    }

    /// Processes one input and appends its effects. The same state and input always give the same
    /// effects.
    ///
    /// An invalid request gets a typed refusal, an invalid peer message is ignored, and a violated
    /// invariant panics. One step's writes to `storage` form one atomic batch.
    pub fn step(&mut self, storage: &mut dyn Storage, input: Input, effects: &mut Effects) {
        match input {
            Input::View(view) => self.adopt(storage, view, effects),
            Input::Suspect { node, suspected } => self.suspect(storage, node, suspected, effects),
            Input::Connection { node, is_open: true } => self.connect(storage, node, effects),
            Input::Connection { node, is_open: false } => self.disconnect(storage, node, effects),
            Input::Request { number, request } => self.request(storage, number, request, effects),
            Input::Abandon { number } => self.abandon(storage, number, effects),
            Input::Message { from, message } => self.message(storage, from, message, effects),
            Input::Timeout(timer) => self.timeout(storage, timer, effects),
            Input::Synced(token) => self.synced(storage, token, effects),
            Input::Latency { node, latency } => {
                self.latencies.insert(node, latency);
            }
            Input::Space(space) => {
                if core::mem::replace(&mut self.space, space) != space {
                    self.trees.busy.end_period();
                }
            }
            Input::Reap(run) => self.reap(storage, run, effects),
            Input::Barrier(scope) => self.barrier(storage, scope, effects),
        }

        // Any read may find a corrupt record, whose writes a barrier may already have counted.
        if self.marks.len() > 0 {
            self.passes.end_session();
        }
        self.assert_invariants();
    }

    /// Asserts the invariants that hold between steps.
    fn assert_invariants(&self) {
        debug_invariant!(!self.suspected.contains(&self.id), "a node never suspects itself");
        debug_invariant!(self.suspected.is_sorted_by(|a, b| a < b), "suspects are sorted");
        self.in_flight.assert_invariants();
        self.marks.assert_invariants();
        if let Some(view) = &self.view {
            self.catch_up.assert_invariants(view);
        }
    }

    /// The id of the replica's node.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The replica's settings.
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Returns the number of requests that await their reply, including forwarded and accept-loss
    /// requests.
    pub fn pending(&self) -> usize {
        self.in_flight.waiting() + self.forwards.waiting() + self.loss_requests.len()
    }

    /// Returns the approximate size of the objects of in-flight requests, in bytes.
    pub fn object_bytes(&self) -> usize {
        self.in_flight.object_bytes() + self.forwards.object_bytes()
    }

    /// Returns the number of hints that await handoff: one per record and owner that may lack it.
    pub fn hints(&self) -> usize {
        self.hints.len()
    }

    /// Returns whether [`Replica::hints`] may be wrong, because partitions are yet to be counted.
    pub fn is_counting_hints(&self) -> bool {
        !self.hints.is_complete() && self.view.as_ref().is_some_and(|view| view.lists(self.id))
    }

    /// Returns the number of known corrupt records that await repair.
    pub fn unrepaired(&self) -> usize {
        self.marks.len()
    }

    /// Returns whether the shard still has records to scan for corruption.
    pub fn is_scanning_for_corruption(&self) -> bool {
        self.marks.has_more()
    }

    /// Returns whether the shard may still store records of deleted buckets.
    pub fn is_purging(&self) -> bool {
        self.reaping.is_purging()
    }

    /// Returns the current partition of the reap run, if one is in progress.
    pub fn reaps_at(&self) -> Option<Partition> {
        self.reaping.partition()
    }

    /// Returns the progress of the reap run in thousandths, if one is in progress.
    pub fn reaped_permille(&self) -> Option<u32> {
        let partitions = u64::from(self.view.as_ref()?.partitions().count());
        let at = u64::from(self.reaps_at()?.0).min(partitions);
        Some((at * 1_000 / partitions) as u32)
    }

    /// Returns the number of partitions that this shard must still catch up on before the
    /// membership change can finish.
    pub fn catching_up(&self) -> usize {
        self.catch_up.left()
    }

    /// Returns the roots of the complete Merkle trees. Owners with the same data have equal roots.
    pub fn trees(&self) -> impl Iterator<Item = (TreeId, Sum)> + '_ {
        self.trees.roots(self.config.tree_depth)
    }

    /// The number of partitions that are still to be scanned before all trees are complete.
    pub fn trees_left(&self) -> usize {
        self.trees.left()
    }

    /// Reads a page of this shard's records for a backup or a listing. Returns `None` before the
    /// first view. This is read-only: a corrupt record is marked only by the next regular read.
    pub fn copies(&self, storage: &dyn Storage, query: &CopyQuery) -> Option<CopyPage> {
        let view = self.view.as_deref()?;
        let limit = PageLimit::new(&self.config, self.config.backup_page);
        Some(copies::read(self.id, view, storage, query, limit))
    }

    /// Returns the number of exchanges in a full anti-entropy cycle in the current view: one per
    /// tree and partner.
    pub fn exchanges(&self) -> usize {
        let Some(view) = self.view.as_ref().filter(|_| self.config.anti_entropy_every_ms > 0)
        else {
            return 0;
        };
        let owners = TreeOwners { view, me: self.id };
        owners.own(self.shard).map(|id| owners.partners(id).len()).sum()
    }

    /// Returns how many of the [`Replica::exchanges`] found equal trees in the current view, with
    /// no change of the local tree since. It is 0 without [`Config::anti_entropy_skips_equal`].
    pub fn equal_exchanges(&self) -> usize {
        self.trees.equal_pairs()
    }

    /// Returns the state of this shard's barrier passes (B1), or `None` before the first view.
    pub fn barrier_status(&self) -> Option<BarrierStatus> {
        let incarnation = self.incarnation;
        mutant!(BarrierIgnoresRestarts, let incarnation = Incarnation(0));
        Some(self.passes.status(self.id, incarnation, self.view.as_deref()?))
    }

    fn adopt(&mut self, storage: &mut dyn Storage, view: Arc<View>, effects: &mut Effects) {
        if self.view.as_ref().is_some_and(|mine| mine.id() >= view.id()) {
            return;
        }

        let before = self.view.replace(view);
        if let Some((mut env, concerns)) = self.split(storage, effects) {
            env.effects.push(Effect::Report(Report::Adopted(env.view.id())));
            let epoch = before.as_ref().map(|view| view.id().epoch());
            let is_bump = epoch == Some(env.view.id().epoch());
            concerns.reaping.adopt(&mut env, before.is_none());

            // Requests in flight hold objects, which must not bring purged or reaped data back.
            let fence = before.as_ref().and_then(|view| view.reaped().fence);
            let deleted = |view| purge::deleted_buckets(view).count();
            let has_deletion = deleted(env.view) > before.as_deref().map_or(0, deleted);
            if has_deletion {
                concerns.reaping.start_purge(&mut env);
            }
            if has_deletion || env.view.reaped().fence > fence {
                concerns.in_flight.forget_objects(&mut env);
            }

            tree_scan::adopt(&mut env, before.is_none());
            concerns.anti_entropy.adopt(&mut env, is_bump);
            concerns.in_flight.adopt(&mut env);
            concerns.transfers.clear(&mut env);
            concerns.handoff.adopt(&mut env, is_bump);

            // A bump changes no owners, so catch-up and barriers continue across it.
            if !is_bump {
                concerns.catch_up.start(&mut env);
                concerns.passes.end_session();
            }
            if let Some(pass) = &mut concerns.passes.running {
                pass.repeat_offers(&mut env);
            }
            corruption::adopt(&mut env, before.is_none());
        }
    }

    fn suspect(
        &mut self,
        storage: &mut dyn Storage,
        node: NodeId,
        suspected: bool,
        effects: &mut Effects,
    ) {
        match self.suspected.binary_search(&node) {
            Err(at) if suspected && node != self.id => {
                self.suspected.insert(at, node);
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.catch_up.fail_over(&mut env);
                }
            }
            Ok(at) if !suspected => {
                self.suspected.remove(at);
                self.trees.busy.forget_partner(node);
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.transfers.resume(&mut env, node);
                    concerns.reaping.trust(&mut env, node);
                }
            }
            Ok(_) | Err(_) => {}
        }
    }

    /// Retries the transfers with a peer whose lost connection is open again.
    fn connect(&mut self, storage: &mut dyn Storage, node: NodeId, effects: &mut Effects) {
        if self.disconnected.remove(&node)
            && let Some((mut env, concerns)) = self.split(storage, effects)
        {
            concerns.transfers.resume(&mut env, node);
            concerns.catch_up.reconnect(&mut env, node);
            env.trees.busy.forget_partner(node);
        }
    }

    fn disconnect(&mut self, storage: &mut dyn Storage, node: NodeId, effects: &mut Effects) {
        self.disconnected.insert(node);
        if let Some((mut env, concerns)) = self.split(storage, effects) {
            concerns.in_flight.advance_waiting_gets(&mut env);
            concerns.catch_up.fail_over(&mut env);
        }
    }

    fn request(
        &mut self,
        storage: &mut dyn Storage,
        number: u64,
        request: Request,
        effects: &mut Effects,
    ) {
        let id = self.request_id(number);
        match self.split(storage, effects) {
            Some((mut env, mut concerns)) => {
                let caller = Caller { id, reply_to: ReplyTo::client(number) };
                concerns.take(&mut env, caller, request, true);
            }
            None => {
                let response = Response::Refused(Refusal::NotReady);
                effects.push(Effect::Reply { number, response });
            }
        }
    }

    fn request_id(&self, number: u64) -> RequestId {
        let coordinator = self.incarnation;
        mutant!(ReuseRequestIds, let coordinator = Incarnation(0));
        RequestId { coordinator, caller: coordinator, number }
    }

    fn abandon(&mut self, storage: &mut dyn Storage, number: u64, effects: &mut Effects) {
        let id = self.request_id(number);
        if let Some((mut env, concerns)) = self.split(storage, effects) {
            concerns.in_flight.abandon_read(&mut env, id);
            concerns.forwards.abandon_read(&mut env, id);
        }
    }

    fn reap(&mut self, storage: &mut dyn Storage, run: ReapRun, effects: &mut Effects) {
        if let Some((mut env, concerns)) = self.split(storage, effects) {
            concerns.reaping.start(&mut env, run);
        }
    }

    fn barrier(&mut self, storage: &mut dyn Storage, scope: PassScope, effects: &mut Effects) {
        if let Some((mut env, concerns)) = self.split(storage, effects) {
            concerns.passes.request(&mut env, scope);
        }
    }

    fn message(
        &mut self,
        storage: &mut dyn Storage,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) {
        // Messages that arrive before the first view are dropped, like any lost message.
        if let Some((mut env, mut concerns)) = self.split(storage, effects) {
            env.report_response(from);
            if message.view > env.view.id() {
                env.effects.push(Effect::Report(Report::Newer(from)));
            }
            mutant!(AckNoopBeforeSync, return mutants::ack_early(concerns, env, from, message));
            concerns.message(&mut env, from, message);
        }
    }

    fn timeout(&mut self, storage: &mut dyn Storage, timer: Timer, effects: &mut Effects) {
        let Some((mut env, mut concerns)) = self.split(storage, effects) else { return };
        match timer {
            Timer::Handoff => concerns.handoff.begin_scans(&mut env, concerns.transfers),
            Timer::HandoffPage => concerns.handoff.run_page(&mut env, concerns.transfers),
            Timer::Transfer(peer) => {
                concerns.transfers.timeout(&mut env, peer);
                concerns.resume_handoff(&mut env, 0);
            }
            Timer::CatchUp => concerns.catch_up.timeout(&mut env),
            Timer::Trees => tree_scan::scan_page(&mut env),
            Timer::AntiEntropy => concerns.anti_entropy.timeout(&mut env),
            Timer::BusyTrees => env.trees.busy.end_period(),
            Timer::Recover => corruption::repair_some(&mut env),
            Timer::Reap => concerns.reaping.timeout(&mut env),
            Timer::Barrier => {
                if let Some(pass) = &mut concerns.passes.running {
                    pass.run_batch(&mut env, concerns.transfers);
                }
            }
            Timer::Deadline(id) => {
                concerns.in_flight.deadline(&mut env, id);
                concerns.forwards.deadline(&mut env, id);
                accept_loss::deadline(&mut env, id);
            }
            Timer::OwnerWait(id) => concerns.in_flight.end_owner_wait(&mut env, id),
            Timer::Fallback(id) => {
                concerns.in_flight.ask_fallbacks(&mut env, id);
                let back = concerns.forwards.take_back(&mut env, id);
                concerns.take_back(&mut env, back);
            }
        }
    }

    fn synced(&mut self, storage: &mut dyn Storage, token: SyncToken, effects: &mut Effects) {
        match token {
            SyncToken::Acknowledge { to, message } => effects.push(Effect::Send { to, message }),
            SyncToken::Drained(view) => effects.push(Effect::Report(Report::Drained(view))),
            SyncToken::LossAccepted(id) => {
                if let Some((mut env, _)) = self.split(storage, effects) {
                    accept_loss::synced(&mut env, id);
                }
            }
            SyncToken::Judged(view) => {
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.reaping.synced(&mut env, view);
                }
            }
            SyncToken::Barrier(pass) => {
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.passes.synced(&mut env, pass);
                }
            }
            SyncToken::Merged { tree, source, view } => {
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.catch_up.synced(&mut env, tree, source, view);
                }
            }
            SyncToken::Coordinated(id, view) => {
                if let Some((mut env, concerns)) = self.split(storage, effects) {
                    concerns.in_flight.own_copy_synced(&mut env, id, view);
                }
            }
        }
    }

    /// Borrows the step's environment and the subsystems separately. Returns `None` before the
    /// first view.
    fn split<'a>(
        &'a mut self,
        storage: &'a mut dyn Storage,
        effects: &'a mut Effects,
    ) -> Option<(Env<'a>, Concerns<'a>)> {
        let env = Env {
            me: self.id,
            incarnation: self.incarnation,
            config: &self.config,
            view: self.view.as_deref()?,
            shard: self.shard,
            suspected: &self.suspected,
            disconnected: &self.disconnected,
            latencies: &self.latencies,
            space: self.space,
            marks: &mut self.marks,
            loss_requests: &mut self.loss_requests,
            storage,
            hints: &mut self.hints,
            trees: &mut self.trees,
            effects,
        };

        let concerns = Concerns {
            actors: &mut self.actors,
            in_flight: &mut self.in_flight,
            forwards: &mut self.forwards,
            handoff: &mut self.handoff,
            transfers: &mut self.transfers,
            catch_up: &mut self.catch_up,
            anti_entropy: &mut self.anti_entropy,
            passes: &mut self.passes,
            reaping: &mut self.reaping,
        };
        Some((env, concerns))
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;
    use crate::{
        key::{Key, RecordKey},
        message::{Body, DeltaBody},
        record::{Record, Stored},
    };

    /// `ack-noop-before-sync`: handles a message, and skips the fsync if it changes no record.
    pub(super) fn ack_early(
        mut concerns: Concerns<'_>,
        mut env: Env<'_>,
        from: NodeId,
        message: Message,
    ) {
        let Some(keys) = written_keys(&message) else {
            return concerns.message(&mut env, from, message);
        };
        let before = contents(&env, &keys);
        let first_effect = env.effects.len();
        concerns.message(&mut env, from, message);
        if contents(&env, &keys) != before {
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
