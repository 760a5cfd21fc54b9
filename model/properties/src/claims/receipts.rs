//! Settled hints (rules H1, H3): a record loses a target only after that owner's receipt for it.
//!
//! The check follows the offers that a shard sends and the receipts that answer them, independently
//! of the shard's own tables. A record's targets before and after a step are both taken in the
//! step's view, so the targets that a view change replaces are not lost. H3 lets a node drop an
//! unreadable record, and the records of a deleted bucket.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Content, Effect, Input, Receipt, SyncToken,
    id::NodeId,
    key::{Key, RecordKey},
    object::Digest,
    record::{Storage, Stored},
    view::{View, ViewId},
};

use super::{handoff_targets, require};
use crate::{Property::HintsAwaitReceipts, Violation};

/// The ghost state of one shard: its transfers in the current view. It keeps only what may still
/// settle a hint, because anything more would multiply the states of the model.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct HintReceipts {
    view: Option<ViewId>,
    /// The latest offer of each key to each peer, until it is answered. A receipt names no key.
    offered: BTreeMap<(RecordKey, NodeId), Digest>,
    /// The receipts for stored versions whose senders are still targets.
    received: BTreeMap<(RecordKey, NodeId), Digest>,
}

impl HintReceipts {
    /// Checks a step after it has run, and returns whether it settled a hint. `written` has the
    /// keys that it wrote, each with its earlier record.
    ///
    /// # Errors
    /// Fails if a record has lost a target that has not acknowledged its digest in this view.
    pub fn check(
        &mut self,
        node: NodeId,
        view: &View,
        input: &Input,
        effects: &[Effect],
        written: &[(RecordKey, Stored)],
        storage: &impl Storage,
    ) -> Result<bool, Violation> {
        if self.view != Some(view.id()) {
            *self = Self { view: Some(view.id()), ..Self::default() };
        }
        let acknowledged = self.note_receipts(input);
        self.note_offers(effects);
        // The copy may now count towards another quorum, even if the write has changed nothing.
        if let Some(stored) = stored_write(input, effects) {
            self.received.retain(|(key, _), _| key.key != *stored);
        }

        let mut has_settled = false;
        for (key, before) in written {
            let mut settled = targets(node, view, key, before);
            if settled.is_empty() || view.is_deleted(&key.key.bucket) {
                continue;
            }
            let left = targets(node, view, key, &storage.read(key));
            settled.retain(|owner| !left.contains(owner));

            for owner in settled {
                let receipt = self.received.get(&(key.clone(), owner));
                let is_current = receipt.is_some_and(|digest| has_digest(key, before, *digest));
                require(is_current, HintsAwaitReceipts, || {
                    format!("{node} settles a hint without a receipt from {owner} for {before}")
                })?;
                has_settled = true;
            }
        }

        // Only a receipt that is new, or whose record was written, can have become useless.
        self.received.retain(|(key, owner), digest| {
            if !acknowledged.contains(key) && written.iter().all(|(other, _)| other != key) {
                return true;
            }
            let stored = storage.read(key);
            targets(node, view, key, &stored).contains(owner) && has_digest(key, &stored, *digest)
        });
        Ok(has_settled)
    }

    /// Ends the offers that an input answers, and returns the keys that it acknowledges.
    fn note_receipts(&mut self, input: &Input) -> Vec<RecordKey> {
        let mut acknowledged = Vec::new();
        let Input::Message { from, message } = input else { return acknowledged };
        let Some(Content::Receipts(receipts)) = message.content() else { return acknowledged };

        let receipts: BTreeMap<Digest, Receipt> = receipts.iter().copied().collect();
        self.offered.retain(|(key, peer), digest| {
            if peer != from {
                return true;
            }
            match receipts.get(digest) {
                Some(Receipt::Wanted) | None => return true,
                Some(Receipt::Held) if self.view == Some(message.view()) => {
                    self.received.insert((key.clone(), *peer), *digest);
                    acknowledged.push(key.clone());
                }
                Some(Receipt::Held | Receipt::Refused) => {}
            }
            false
        });
        acknowledged
    }

    fn note_offers(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Send { to, message } = effect
                && let Some(Content::Offers(offers)) = message.content()
            {
                for offer in offers {
                    let key = RecordKey { partition: message.partition(), key: offer.key.clone() };
                    self.offered.insert((key, *to), offer.digest);
                }
            }
        }
    }
}

/// Returns the key of the write that a step has coordinated or will acknowledge, if any.
fn stored_write<'a>(input: &'a Input, effects: &[Effect]) -> Option<&'a Key> {
    let counts = |effect: &Effect| {
        matches!(effect, Effect::Sync(SyncToken::Acknowledge { .. } | SyncToken::Coordinated(..)))
    };
    if !effects.iter().any(counts) {
        return None;
    }
    if let Input::Request { request, .. } = input {
        return Some(&request.key);
    }
    let Input::Message { message, .. } = input else { return None };
    message.key()
}

/// Returns the targets of a record. An unreadable one has none.
fn targets(node: NodeId, view: &View, key: &RecordKey, stored: &Stored) -> Vec<NodeId> {
    match stored {
        Stored::Found(record) => handoff_targets(node, view, key, record),
        Stored::Absent | Stored::Corrupt => Vec::new(),
    }
}

fn has_digest(key: &RecordKey, stored: &Stored, digest: Digest) -> bool {
    matches!(stored, Stored::Found(record) if record.object.digest(&key.key) == digest)
}
