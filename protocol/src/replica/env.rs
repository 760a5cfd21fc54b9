//! The environment of one step: the view, storage and effect list that every handler receives.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use crate::{
    bucket::Bucket,
    config::Config,
    id::{Incarnation, NodeId},
    invariants::invariant,
    key::{Partition, RecordKey, Shard},
    latency::{self, Latency},
    membership::ClusterTime,
    message::{Body, Message},
    record::Storage,
    replica::{
        coordinator::reply_to::{Receiver, ReplyTo},
        repair::{
            anti_entropy::trees::Trees,
            corruption::{loss_requests::LossRequests, marks::Marks},
            hinted_handoff::hint_index::HintIndex,
        },
        step::{Effect, Effects, FreeSpace, Report, SyncToken, Timer},
    },
    requests::request::{Access, Response},
    ring::view::View,
    versions::object::MergePolicy,
};

/// The replica's identity, view, storage and effect list, borrowed for one step.
pub(crate) struct Env<'a> {
    pub(crate) me: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) config: &'a Config,
    pub(crate) view: &'a View,
    pub(crate) shard: Shard,
    /// The suspected peers, sorted.
    pub(crate) suspected: &'a [NodeId],
    /// The peers to which there is no connection.
    pub(crate) disconnected: &'a BTreeSet<NodeId>,
    /// The response times of the peers that have been measured.
    pub(crate) latencies: &'a BTreeMap<NodeId, Latency>,
    /// The level of free disk space.
    pub(crate) space: FreeSpace,
    /// The cluster's time.
    pub(crate) time: ClusterTime,
    /// The known corrupt records. Any read may add to them.
    pub(crate) marks: &'a mut Marks,
    pub(crate) loss_requests: &'a mut LossRequests,
    pub(crate) storage: &'a mut dyn Storage,
    pub(crate) hints: &'a mut HintIndex,
    pub(crate) trees: &'a mut Trees,
    pub(crate) effects: &'a mut Effects,
}

impl<'a> Env<'a> {
    pub(crate) fn merge_policy(&self, bucket: &Bucket) -> MergePolicy {
        MergePolicy::of(bucket)
    }

    /// Returns the record's bucket. It may be unknown if the key came from a peer with a newer
    /// view.
    pub(crate) fn bucket(&self, key: &RecordKey) -> Option<&'a Bucket> {
        self.view.bucket(&key.key.bucket)
    }

    /// Whether this node owns the record in some layout of its view.
    pub(crate) fn owns(&self, key: &RecordKey, bucket: &Bucket) -> bool {
        self.view.owns(self.me, key.partition, bucket.n)
    }

    /// Returns the partition's fallbacks, in the order in which they are tried.
    pub(crate) fn fallbacks(&self, partition: Partition, n: u8) -> Vec<NodeId> {
        let mut fallbacks: Vec<NodeId> = self.view.fallbacks(partition, n).collect();
        let first = self.config.first_fallback.min(fallbacks.len());
        fallbacks.rotate_left(first);
        fallbacks
    }

    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        self.suspected.binary_search(&node).is_ok()
    }

    /// Returns whether a message can still reach a node. A suspected node may just be slow.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        !self.disconnected.contains(&node)
    }

    /// Returns a node's expected response time; zero for this node and for unmeasured peers.
    pub(crate) fn latency(&self, node: NodeId, access: Access) -> Duration {
        self.latencies.get(&node).map_or(Duration::ZERO, |latency| latency.of(access))
    }

    /// Returns the longest expected response time of the peers among `nodes`. Suspected ones count
    /// only if there are no others, so that a failed peer does not delay the detection of the next.
    pub(crate) fn slowest(&self, nodes: impl Iterator<Item = NodeId>, access: Access) -> Duration {
        let peers = nodes.filter(|node| *node != self.me);
        let ranked = peers.map(|peer| (!self.is_suspected(peer), self.latency(peer, access)));
        ranked.max().map_or(Duration::ZERO, |(_, latency)| latency)
    }

    /// Returns a sort key that is zero for the nearest unsuspected peers among `owners`.
    pub(crate) fn distance(&self, node: NodeId, owners: &[NodeId], access: Access) -> Duration {
        let peers = owners.iter().filter(|owner| **owner != self.me && !self.is_suspected(**owner));
        let nearest = peers.map(|peer| self.latency(*peer, access)).min().unwrap_or_default();
        latency::distance(self.latency(node, access), nearest)
    }

    /// Returns how long to wait for a response that is expected after `expected`, in milliseconds.
    pub(crate) fn fallback_delay_ms(&self, expected: Duration) -> u32 {
        let floor = Duration::from_millis(self.config.fallback_after_ms.into());
        latency::fallback_delay(expected, floor).as_millis() as u32
    }

    pub(crate) fn message(&self, partition: Partition, body: Body) -> Message {
        invariant!(
            body.wire_version() <= self.view.wire_version(),
            "a message is sent only if the cluster uses its wire version (U1)"
        );
        Message { view: self.view.id(), partition, body }
    }

    pub(crate) fn send(&mut self, to: NodeId, partition: Partition, body: Body) {
        debug_assert_ne!(to, self.me, "a replica never sends to itself");
        mutant!(ReplicaWithoutCancelled, let body = mutants::put_without_cancelled(body));
        mutant!(HintWithoutCancelled, let body = mutants::handoff_without_cancelled(body));
        let message = self.message(partition, body);
        self.effects.push(Effect::Send { to, message });
    }

    /// Sends the response to the client, or to the node that forwarded the request.
    pub(crate) fn reply(&mut self, to: ReplyTo, key: &RecordKey, response: Response) {
        let response = to.weaken(response);
        match to.receiver {
            Receiver::Client(number) => self.effects.push(Effect::Reply { number, response }),
            Receiver::Peer(node, request) => {
                self.send(node, key.partition, Body::ForwardOk { request, response });
            }
        }
    }

    /// Sends an acknowledgement after this step's fsync, even if the step changed nothing (D1).
    pub(crate) fn acknowledge(&mut self, to: NodeId, message: Message) {
        mutant!(AckBeforeSync, return self.effects.push(Effect::Send { to, message }));
        self.effects.push(Effect::Sync(SyncToken::Acknowledge { to, message }));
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

    /// Reports that a peer has responded, if it is suspected.
    pub(crate) fn report_response(&mut self, node: NodeId) {
        if self.is_suspected(node) {
            self.effects.push(Effect::Report(Report::Responded(node)));
        }
    }

    /// Reports that a peer has timed out, unless it is already suspected.
    pub(crate) fn report_silence(&mut self, node: NodeId) {
        if !self.is_suspected(node) {
            self.effects.push(Effect::Report(Report::Silent(node)));
        }
    }

    /// Schedules a rebuild of a partition's Merkle trees, if anti-entropy is enabled.
    pub(crate) fn rebuild_trees(&mut self, partition: Partition) {
        let has_trees = self.config.anti_entropy_every_ms > 0;
        if has_trees && self.trees.queue(partition) {
            self.set_timer(Timer::Trees, 0);
        }
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    //! Omitting the cancelled add_ids looks safe, since their entries are gone anyway, and saves up
    //! to 32 KB per message. But a retried addition may exist at another owner under a different
    //! dot, and only its add_id shows that it was cancelled (C1).
    //!
    //! Read repair, anti-entropy and catch-up have no such mutant: their data also arrives by other
    //! paths, so the omission would only delay convergence.

    use alloc::sync::Arc;

    use super::*;
    use crate::id::AddId;

    const ALL: Option<AddId> = Some(AddId(u128::MAX));

    /// `replica-without-cancelled`: strips the cancelled add_ids from a replicated write.
    pub(super) fn put_without_cancelled(mut body: Body) -> Body {
        if let Body::Put { object, .. } = &mut body {
            *object = object.reaped(ALL, &[]);
        }
        body
    }

    /// `hint-without-cancelled`: strips the cancelled add_ids from handed-off hints.
    pub(super) fn handoff_without_cancelled(mut body: Body) -> Body {
        if let Body::Handoff { offers } = &mut body {
            let offers = Arc::make_mut(offers).iter_mut();
            for object in offers.filter_map(|offer| offer.object.as_mut()) {
                *object = object.reaped(ALL, &[]);
            }
        }
        body
    }
}
