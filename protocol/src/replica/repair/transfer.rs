//! Transfers: a shard pushes records to their owners, digests first and under flow control (rule
//! H4). Hinted handoff, draining and barriers all send through here.
//!
//! The holder *offers* keys with their digests, and the owner sends a *receipt* for each digest. It
//! holds the object, wants it, or refuses it. An equal digest means that a merge would change
//! nothing, so it is acknowledged like a merge, after the fsync (D1). A wanted object follows in a
//! second offer. The first may include it, which saves a round trip if the owner lacks it.
//!
//! Each peer has a window of offers that await a receipt. A retransmission carries only digests.
//! It arrives behind the objects that a slow link is still delivering, so an owner asks for one
//! again only if it had writes that the holder lacks. Neither side stores any progress: after a
//! restart, the digests are compared again.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{
    id::NodeId,
    key::{Partition, RecordKey},
    message::{Body, Offer, Receipt},
    record::Stored,
    replica::{
        admission,
        env::Env,
        own_copy::{self, Merged},
        repair::pages::Backoff,
        step::Timer,
    },
    requests::request::Access,
    versions::object::{Digest, Object},
};

/// A shard's windows. A peer has one only while offers are outstanding or it is backed off.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Transfers {
    windows: BTreeMap<NodeId, Window>,
}

/// The offers that await a receipt from one peer.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Window {
    pending: BTreeMap<RecordKey, Snapshot>,
    /// The total size of the pending keys and objects.
    bytes: usize,
    backoff: Backoff,
    /// Whether the peer is suspected, has timed out or refuses. Hinted handoff then goes on without
    /// it (H2).
    is_stalled: bool,
}

/// The version of a record that is offered. Later writes do not replace it, so that the transfer of
/// a hot key finishes.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Snapshot {
    pub(crate) object: Object,
    pub(crate) digest: Digest,
    /// Whether the latest offer included the object.
    is_sent: bool,
    /// How often the digest was offered again while an earlier such offer was unanswered.
    repeats: u8,
    /// The receipts still expected for those repeats. They were offered before the object was sent,
    /// so they ask for it although it is on its way.
    stale_receipts: u8,
    /// Whether the offer is among the oldest. Receipts for later ones do not restart the timer, or
    /// else steady traffic would keep a lost offer from being repeated.
    is_timed: bool,
}

/// An offer that its receiver holds durably or has refused.
pub(crate) struct AnsweredOffer {
    pub(crate) key: RecordKey,
    pub(crate) snapshot: Snapshot,
    pub(crate) is_held: bool,
}

/// A window times out after this many expected response times without a receipt.
const TIMEOUT_ROUND_TRIPS: u32 = 4;

impl Snapshot {
    pub(crate) fn new(key: &RecordKey, object: Object) -> Self {
        let digest = object.digest(&key.key);
        Self { digest, object, is_sent: false, repeats: 0, stale_receipts: 0, is_timed: false }
    }

    /// Includes the object in the first offer, if `count` such objects are little data.
    #[must_use]
    pub(crate) fn with_object_if_small(self, env: &Env<'_>, count: usize) -> Self {
        let is_sent = self.object.size_hint().saturating_mul(count) <= env.config.eager_bytes;
        Self { is_sent, ..self }
    }

    fn offer(&self, key: &RecordKey) -> (Partition, Offer) {
        let object = self.is_sent.then(|| self.object.clone());
        (key.partition, Offer { key: key.key.clone(), digest: self.digest, object })
    }
}

impl Transfers {
    /// Forgets all offers in a new view. After a reap round, their objects could resurrect deleted
    /// data (T1).
    pub(crate) fn clear(&mut self, env: &mut Env<'_>) {
        mutant!(OfferOutlivesView, return);
        for peer in core::mem::take(&mut self.windows).into_keys() {
            env.cancel_timer(Timer::Transfer(peer));
        }
    }

    /// Returns how many more bytes the peer's window takes, or `None` if the peer is stalled. It
    /// takes none until half of it is free, so that pages do not become ever smaller.
    pub(crate) fn room(&self, env: &Env<'_>, peer: NodeId) -> Option<usize> {
        mutant!(DeadOwnerBlocksHints, if self.windows.values().any(|window| window.is_stalled) =>
            return None);
        let Some(window) = self.windows.get(&peer) else { return Some(env.config.page_bytes) };
        let size = window.backoff.shrink(env.config.page_bytes);
        let room = if window.bytes <= size / 2 { size - window.bytes } else { 0 };
        (!window.is_stalled).then_some(room)
    }

    /// Returns the digest of the key's offer that awaits the peer's receipt.
    pub(crate) fn pending(&self, peer: NodeId, key: &RecordKey) -> Option<Digest> {
        Some(self.windows.get(&peer)?.pending.get(key)?.digest)
    }

    /// Returns whether a receipt for the key is expected soon, from a peer that is not stalled.
    pub(crate) fn expects_receipt(&self, key: &RecordKey) -> bool {
        self.windows.values().any(|window| !window.is_stalled && window.pending.contains_key(key))
    }

    /// Offers records to a peer, except for versions that are pending already. The caller bounds
    /// their size.
    pub(crate) fn offer(
        &mut self,
        env: &mut Env<'_>,
        to: NodeId,
        records: Vec<(RecordKey, Snapshot)>,
    ) {
        let window = self.windows.entry(to).or_default();
        if window.pending.is_empty() {
            window.set_timer(env, to);
        }
        window.is_stalled |= env.is_suspected(to);
        let mut offers = Vec::new();
        for (key, snapshot) in records {
            if window.pending.get(&key).is_none_or(|pending| pending.digest != snapshot.digest) {
                offers.push(snapshot.offer(&key));
                window.remove(&key);
                window.bytes += key.key.name.len() + snapshot.object.size_hint();
                window.pending.insert(key, snapshot);
            }
        }
        send(env, to, offers);
    }

    /// Handles a peer's receipts: sends the wanted objects, and returns the offers that have ended.
    pub(crate) fn receive_receipts(
        &mut self,
        env: &mut Env<'_>,
        from: NodeId,
        partition: Partition,
        receipts: &[(Digest, Receipt)],
    ) -> Vec<AnsweredOffer> {
        let Some(window) = self.windows.get_mut(&from) else { return Vec::new() };
        let receipts: BTreeMap<Digest, Receipt> = receipts.iter().copied().collect();
        let mut wanted = Vec::new();
        let mut answered = Vec::new();
        let mut is_oldest_answered = false;
        let pending = window.pending.range_mut(RecordKey::start_of(partition)..);
        for (key, snapshot) in pending.take_while(|(key, _)| key.partition == partition) {
            match receipts.get(&snapshot.digest) {
                Some(Receipt::Wanted) if snapshot.stale_receipts > 0 => {
                    snapshot.stale_receipts -= 1;
                    continue;
                }
                Some(Receipt::Wanted) if !snapshot.is_sent => {
                    snapshot.is_sent = true;
                    snapshot.stale_receipts = core::mem::take(&mut snapshot.repeats);
                    wanted.push(snapshot.offer(key));
                }
                Some(Receipt::Wanted) | None => continue,
                Some(Receipt::Held) => answered.push((key.clone(), true)),
                Some(Receipt::Refused) => answered.push((key.clone(), false)),
            }
            is_oldest_answered |= snapshot.is_timed;
        }

        if wanted.is_empty() && answered.is_empty() {
            return Vec::new();
        }
        window.is_stalled = wanted.is_empty() && answered.iter().all(|(_, is_held)| !is_held);
        window.backoff.relax();
        send(env, from, wanted);
        let end =
            |(key, is_held)| Some(AnsweredOffer { snapshot: window.remove(&key)?, key, is_held });
        let answered = answered.into_iter().filter_map(end).collect();

        // Answers to newer offers must not postpone the retransmission of an older one.
        if !window.is_stalled && window.pending.is_empty() {
            env.cancel_timer(Timer::Transfer(from));
            self.forget_if_unused(from);
        } else if is_oldest_answered || !window.has_timed_offer() {
            window.set_timer(env, from);
        }
        answered
    }

    /// Handles a peer's timer: offers the pending digests again, or ends the pause after a refusal.
    pub(crate) fn timeout(&mut self, env: &mut Env<'_>, peer: NodeId) {
        let Some(window) = self.windows.get_mut(&peer) else { return };
        window.backoff.raise(env.config.retransmit_doublings);
        self.retransmit(env, peer);
    }

    /// Retransmits without delay to a stalled peer that has recovered, unless the latest offers
    /// carried objects.
    pub(crate) fn resume(&mut self, env: &mut Env<'_>, peer: NodeId) {
        let Some(window) = self.windows.get_mut(&peer) else { return };
        if window.is_stalled && window.pending.values().all(|snapshot| !snapshot.is_sent) {
            window.backoff = Backoff::default();
            self.retransmit(env, peer);
        }
    }

    fn retransmit(&mut self, env: &mut Env<'_>, peer: NodeId) {
        let Some(window) = self.windows.get_mut(&peer) else { return };
        window.is_stalled = !window.pending.is_empty();
        if !window.is_stalled {
            env.cancel_timer(Timer::Transfer(peer));
            return self.forget_if_unused(peer);
        }
        mutant!(HintSentOnce, return);
        let offers = window.pending.iter_mut().map(|(key, snapshot)| {
            // An offer may also be lost, so only as many count as the backoff has steps.
            let repeats = snapshot.repeats.saturating_add(u8::from(!snapshot.is_sent));
            snapshot.repeats = repeats.min(env.config.retransmit_doublings);
            snapshot.is_sent = false;
            mutant!(TimeoutResendsObjects, snapshot.is_sent = true);
            snapshot.offer(key)
        });
        let offers = offers.collect();
        send(env, peer, offers);
        window.set_timer(env, peer);
    }

    fn forget_if_unused(&mut self, peer: NodeId) {
        if self.windows.get(&peer) == Some(&Window::default()) {
            self.windows.remove(&peer);
        }
    }
}

impl Window {
    fn remove(&mut self, key: &RecordKey) -> Option<Snapshot> {
        let snapshot = self.pending.remove(key)?;
        self.bytes -= key.key.name.len() + snapshot.object.size_hint();
        Some(snapshot)
    }

    fn has_timed_offer(&self) -> bool {
        self.pending.values().any(|snapshot| snapshot.is_timed)
    }

    fn set_timer(&mut self, env: &mut Env<'_>, peer: NodeId) {
        if !self.has_timed_offer() {
            self.pending.values_mut().for_each(|snapshot| snapshot.is_timed = true);
        }
        let measured = env.latency(peer, Access::Write) * TIMEOUT_ROUND_TRIPS;
        let timeout = measured.max(Duration::from_millis(env.config.transfer_timeout_ms.into()));
        env.set_timer(Timer::Transfer(peer), self.backoff.stretch(timeout.as_millis() as u32));
    }
}

/// Sends offers, in one message per run of the same partition.
fn send(env: &mut Env<'_>, to: NodeId, offers: Vec<(Partition, Offer)>) {
    let mut offers = offers.into_iter().peekable();
    while let Some(&(partition, _)) = offers.peek() {
        let run = core::iter::from_fn(|| offers.next_if(|(of, _)| *of == partition));
        env.send(to, partition, Body::Handoff { offers: run.map(|(_, offer)| offer).collect() });
    }
}

/// Answers a peer's offers. If it acknowledges any, the response waits for the fsync (D1).
pub(crate) fn receive_offers(
    env: &mut Env<'_>,
    from: NodeId,
    partition: Partition,
    offers: &[Offer],
) {
    let receipts: Vec<(Digest, Receipt)> =
        offers.iter().map(|offer| (offer.digest, receive_offer(env, partition, offer))).collect();
    let needs_sync = receipts.iter().any(|(_, receipt)| *receipt == Receipt::Held);
    mutant!(AckDigestBeforeSync, let needs_sync = needs_sync && mutants::has_object(offers));
    let body = Body::HandoffOk { receipts: receipts.into() };
    if needs_sync {
        env.acknowledge(from, env.message(partition, body));
    } else {
        env.send(from, partition, body);
    }
}

/// Merges an offer's object, or compares its digest if it has none.
fn receive_offer(env: &mut Env<'_>, partition: Partition, offer: &Offer) -> Receipt {
    let key = RecordKey { partition, key: offer.key.clone() };
    if !admission::accepts_offer(env, &key) {
        return Receipt::Refused;
    }
    let Some(object) = &offer.object else { return compare(env, &key, offer.digest) };
    let merged = own_copy::merge(env, &key, object, None);
    mutant!(UnstoredHintAcked, let merged = Merged::Held);
    match merged {
        Merged::Held => Receipt::Held,
        Merged::NoSpace | Merged::UnknownBucket => Receipt::Refused,
    }
}

/// Compares an offered digest with the record. A Merkle tree would not do, because it says
/// nothing about corrupt records (W1).
fn compare(env: &mut Env<'_>, key: &RecordKey, digest: Digest) -> Receipt {
    let Stored::Found(record) = own_copy::read(env, key) else { return Receipt::Wanted };
    mutant!(AckAnyDigest, return Receipt::Held);
    if record.object.digest(&key.key) == digest { Receipt::Held } else { Receipt::Wanted }
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `ack-digest-before-sync`: returns whether any offer carries more than a digest.
    pub(super) fn has_object(offers: &[Offer]) -> bool {
        offers.iter().any(|offer| offer.object.is_some())
    }
}
