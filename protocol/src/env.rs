//! The environment of one step: the view, storage and effect list that every handler receives.

use crate::{
    bucket::Bucket,
    config::Config,
    id::{Incarnation, NodeId},
    key::{Partition, RecordKey, Shard},
    layout::view::View,
    message::{Body, Message},
    repair::{
        anti_entropy::trees::Trees,
        damage::{loss_requests::LossRequests, marks::Marks},
    },
    requests::{
        reply_to::{Receiver, ReplyTo},
        request::Response,
    },
    rules::Mutant,
    step::{Effect, Effects, Fact, FreeSpace, Ticket, Timer},
    versions::object::Merging,
};

/// Who the replica is, its view, its store, and the list of effects.
pub(crate) struct Env<'a, S> {
    pub(crate) me: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) config: &'a Config,
    pub(crate) view: &'a View,
    pub(crate) shard: Shard,
    /// The suspected peers, sorted.
    pub(crate) suspected: &'a [NodeId],
    /// The level of free disk space.
    pub(crate) space: FreeSpace,
    /// Damaged records: whoever reads one adds to them.
    pub(crate) marks: &'a mut Marks,
    pub(crate) loss_requests: &'a mut LossRequests,
    pub(crate) storage: &'a mut S,
    pub(crate) trees: &'a mut Trees,
    pub(crate) effects: &'a mut Effects,
}

impl<'a, S> Env<'a, S> {
    /// Whether to take the wrong way that a mutant stands for: `false` in a normal build.
    #[inline(always)]
    pub(crate) fn mutant(&self, mutant: Mutant) -> bool {
        self.config.rules.mutant(mutant)
    }

    pub(crate) fn merging(&self, bucket: &Bucket) -> Merging {
        Merging::of(bucket, self.config.rules)
    }

    /// The bucket of a record. A peer in a newer view may name one that this view does not have.
    pub(crate) fn bucket(&self, key: &RecordKey) -> Option<&'a Bucket> {
        self.view.bucket(&key.key.bucket)
    }

    /// Whether this node owns the record in some layout of its view.
    pub(crate) fn owns(&self, key: &RecordKey, bucket: &Bucket) -> bool {
        self.view.owns(self.me, key.partition, bucket.n)
    }

    /// The nodes that may stand in for a silent owner, in the order in which they are asked.
    pub(crate) fn fallbacks(
        &self,
        partition: Partition,
        n: u8,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let view = self.view;
        let first = self.config.first_fallback;
        view.fallbacks(partition, n).skip(first).chain(view.fallbacks(partition, n).take(first))
    }

    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        self.suspected.binary_search(&node).is_ok()
    }

    pub(crate) fn message(&self, partition: Partition, body: Body) -> Message {
        Message { view: self.view.id(), partition, body }
    }

    pub(crate) fn send(&mut self, to: NodeId, partition: Partition, body: Body) {
        debug_assert_ne!(to, self.me, "a replica never writes to itself");
        let message = self.message(partition, body.leave_out(self.config.rules));
        self.effects.push(Effect::Send { to, message });
    }

    /// Sends the response to whoever waits for it.
    pub(crate) fn reply(&mut self, to: ReplyTo, key: &RecordKey, response: Response) {
        let response = to.weaken(response);
        match to.receiver {
            Receiver::Client(number) => self.effects.push(Effect::Reply { number, response }),
            Receiver::Peer(node, request) => {
                self.send(node, key.partition, Body::ForwardOk { request, response });
            }
        }
    }

    /// Sends an acknowledgement at the barrier of this step, also when the step changed nothing
    /// (D1).
    pub(crate) fn acknowledge(&mut self, to: NodeId, message: Message, changed: bool) {
        if self.acknowledges_at_once(changed) {
            self.effects.push(Effect::Send { to, message });
        } else {
            self.effects.push(Effect::Sync(Ticket::Acknowledge { to, message }));
        }
    }

    /// The mutants of D1: acknowledgements do not wait for the barrier.
    pub(crate) fn acknowledges_at_once(&self, changed: bool) -> bool {
        self.mutant(Mutant::AckBeforeSync) || (!changed && self.mutant(Mutant::AckUnchangedAtOnce))
    }

    pub(crate) fn set_timer(&mut self, timer: Timer, after_ms: u32) {
        self.effects.push(Effect::SetTimer { timer, after_ms, yields: false });
    }

    /// Pauses background work: the driver may make the pause longer, never shorter.
    pub(crate) fn pause(&mut self, timer: Timer, after_ms: u32) {
        self.effects.push(Effect::SetTimer { timer, after_ms, yields: true });
    }

    pub(crate) fn cancel_timer(&mut self, timer: Timer) {
        self.effects.push(Effect::CancelTimer(timer));
    }

    /// Reports a suspected peer that has answered.
    pub(crate) fn report_answer(&mut self, node: NodeId) {
        if self.is_suspected(node) {
            self.effects.push(Effect::Report(Fact::Answered(node)));
        }
    }

    /// Reports a peer that was silent for too long, unless it is suspected already.
    pub(crate) fn report_silence(&mut self, node: NodeId) {
        if !self.is_suspected(node) {
            self.effects.push(Effect::Report(Fact::Silent(node)));
        }
    }

    /// Has the trees of a partition built again, if there are trees.
    pub(crate) fn rebuild_trees(&mut self, partition: Partition) {
        let has_trees = self.config.anti_entropy_every_ms > 0;
        if has_trees && self.trees.queue(partition) {
            self.set_timer(Timer::Trees, 0);
        }
    }
}
