//! The claims that one step of a shard makes about its own storage.

use cartwheel_protocol::{
    Carried, Config, Content, Effect, Input, Message, Offer, Receipt, Report, SyncToken, Timer,
    bucket::{Bucket, Conflict, Spread},
    id::{AddId, NodeId},
    key::{Key, Partition, RecordKey},
    limits::MAX_ID_LAG_MS,
    membership::ClusterTime,
    object::{Entry, Object, Value},
    record::{Storage, Stored},
    request::{Refusal, Response},
    vector_clock::{Dot, VersionVector},
    view::{View, ViewId},
};

use super::{admission::forwards, records::coordinated_additions, records_after, require, ring};
use crate::{
    Property::{
        AcksMatchDisk, DrainedNodesAreEmpty, InadmissibleInputIsRefused, NodesAgreeOnPlacement,
        ReapFloorsAreEnforced, ReapVerdictsMatchDisk, RecordsOnlyGrow, RequestsAreForwardedOnce,
        ResponsesMatchStorage,
    },
    PropertySet, Violation,
};

/// One step of a shard, after it has run.
pub struct Step<'a, S> {
    /// The shard's node.
    pub node: NodeId,
    /// The newest view installed in the shard, up to and including this step.
    pub view: &'a View,
    /// The cluster's time as the shard was last given it.
    pub time: ClusterTime,
    /// The shard's settings.
    pub config: &'a Config,
    /// The input that the shard handled.
    pub input: &'a Input,
    /// The effects that the shard emitted.
    pub effects: &'a [Effect],
    /// The keys that the step wrote, each with its record before the step.
    pub written: &'a [(RecordKey, Stored)],
    /// The shard's storage, with the step's writes.
    pub storage: &'a S,
    /// Reads the durable version of a record, ignoring unsynced writes.
    pub durable: &'a dyn Fn(&RecordKey) -> Stored,
}

/// Reads the version of a record that an acknowledgement is checked against.
type ReadRecord<'a> = &'a dyn Fn(&RecordKey) -> Stored;

impl<S: Storage> Step<'_, S> {
    /// Checks every claim of the step.
    ///
    /// # Errors
    /// Returns the first false claim as a violation.
    pub fn check(&self) -> Result<(), Violation> {
        // A view bump leaves the layouts as they are.
        if matches!(self.input, Input::View(_)) && self.view.id().bump.number == 0 {
            ring::check_view(self.view)?;
        }
        for effect in self.effects {
            match effect {
                Effect::Send { to, message } => {
                    ring::check_route(self.view, self.input, self.node, *to, message)?;
                    self.check_message(message, self.durable)?;
                }
                // The message is sent after the fsync, so check it against unsynced writes too.
                Effect::Sync(SyncToken::Acknowledge { message, .. }) => {
                    self.check_message(message, &|key| self.storage.read(key))?;
                }
                Effect::Reply { response: Response::Refused(Refusal::TooOld(floor)), .. } => {
                    self.check_refusal(*floor)?;
                }
                Effect::Reply { response, .. } => self.check_response(response)?,
                Effect::Report(report) => self.check_report(report)?,
                Effect::Sync(_) | Effect::SetTimer { .. } | Effect::CancelTimer(_) => {}
            }
        }
        self.check_removal_limits()?;
        self.check_admission()?;
        self.written.iter().try_for_each(|(key, before)| {
            self.check_floor(key, before)?;
            self.check_record(key, before)
        })
    }

    /// Returns the properties that the step exercises, because it makes a claim about its records.
    pub fn exercised(&self) -> PropertySet {
        let mut exercised = PropertySet::default();
        if self.written.iter().any(|(_, before)| matches!(before, Stored::Found(_))) {
            exercised |= RecordsOnlyGrow;
        }
        if self.reason_to_refuse().is_some() {
            exercised |= InadmissibleInputIsRefused;
        }
        for effect in self.effects {
            if forwards(effect) {
                exercised |= RequestsAreForwardedOnce;
            } else if let Effect::Send { message, .. } = effect {
                match message.content() {
                    Some(Content::Write { .. } | Content::Read(_)) => {
                        exercised |= NodesAgreeOnPlacement
                    }
                    Some(Content::WriteHeld { .. } | Content::Receipts(_)) => {
                        exercised |= AcksMatchDisk;
                    }
                    Some(
                        Content::Offers(_)
                        | Content::Copy(_)
                        | Content::CopyDigest(_)
                        | Content::Known(_)
                        | Content::Page { .. },
                    ) => {
                        exercised |= ResponsesMatchStorage;
                    }
                    None => {}
                }
            } else if *effect == Effect::Report(Report::Drained(self.view.id())) {
                exercised |= DrainedNodesAreEmpty;
            } else if *effect == Effect::Report(Report::Judged { fit: true }) {
                exercised |= ReapVerdictsMatchDisk;
            }
        }
        exercised
    }

    /// The content of the message that the step handles.
    pub(super) fn received(&self) -> Option<Content<'_>> {
        let Input::Message { message, .. } = self.input else { return None };
        message.content()
    }

    fn check_message(
        &self,
        message: &Message,
        read_record: ReadRecord<'_>,
    ) -> Result<(), Violation> {
        let node = self.node;
        if let Input::Synced(SyncToken::Acknowledge { message: prepared, .. }) = self.input
            && prepared == message
        {
            // The message was checked in the step that prepared it.
            return Ok(());
        }

        require(message.view() == self.view.id(), ResponsesMatchStorage, || {
            format!("{node} is in {}, and sends {message} in {}", self.view.id(), message.view())
        })?;
        // A verdict that is repeated later describes the storage when the view was adopted.
        if message.claims_fitness() && matches!(self.input, Input::View(_)) {
            self.check_fit(read_record)?;
        }

        let Some(content) = message.content() else { return Ok(()) };
        let partition = message.partition();
        let place = |key: &Key| RecordKey { partition, key: key.clone() };
        let mismatch = || format!("{node} sends {message}, which does not match what it received");
        match (content, self.received()) {
            (Content::WriteHeld { request, slot }, received) => {
                let Some(Content::Write { request: asked, slot: wanted, key, carried }) = received
                else {
                    return require(false, AcksMatchDisk, mismatch);
                };
                require(request == asked && slot == wanted, AcksMatchDisk, mismatch)?;
                self.check_held(message, &place(key), carried, Some(slot), read_record)
            }
            (Content::Receipts(receipts), received) => {
                let Some(Content::Offers(offers)) = received else {
                    return require(false, AcksMatchDisk, mismatch);
                };
                let mut held = receipts.iter().filter(|(_, receipt)| *receipt == Receipt::Held);
                held.try_for_each(|(digest, _)| {
                    let Some(offer) = offers.iter().find(|offer| offer.digest == *digest) else {
                        return require(false, AcksMatchDisk, mismatch);
                    };
                    let key = place(&offer.key);
                    if let Some(object) = &offer.object {
                        require(*digest == object.digest(&key.key), AcksMatchDisk, mismatch)?;
                        return self.check_held(message, &key, object.into(), None, read_record);
                    }
                    let stored = read_record(&key);
                    let is_equal = object_of(&stored).digest(&key.key) == *digest;
                    require(is_equal, AcksMatchDisk, || {
                        format!("{node} acknowledges with {message}, and its record is {stored}")
                    })
                })
            }
            (Content::Offers(offers), _) => {
                offers.iter().try_for_each(|offer| self.check_offer(message, offer))
            }
            (Content::Known(known), _) => {
                let mut unmatched = known.to_vec();
                for (key, stored) in records_after(self.storage, partition, None) {
                    if unmatched.is_empty() {
                        break;
                    }
                    let digest = object_of(&stored).digest(&key.key);
                    unmatched.retain(|known| *known != digest);
                }
                require(unmatched.is_empty(), ResponsesMatchStorage, || {
                    format!("{node} sends {message}, and has no record with one of the digests")
                })
            }
            (Content::Copy(copy), Some(Content::Read(key))) => {
                self.check_readable(message, &place(key))?;
                self.check_copy(message, &place(key), copy)
            }
            (Content::CopyDigest(digest), received) => {
                let Some(Content::Read(key)) = received else {
                    return require(false, ResponsesMatchStorage, mismatch);
                };
                self.check_readable(message, &place(key))?;
                let stored = self.storage.read(&place(key));
                require(object_of(&stored).digest(key) == digest, ResponsesMatchStorage, || {
                    format!("{node} sends {message}, and its record is {stored}")
                })
            }
            (Content::Page { n, after, until, objects }, _) => {
                self.check_page(message, n, after, until, objects)
            }
            (Content::Write { .. } | Content::Read(_) | Content::Copy(_), _) => Ok(()),
        }
    }

    /// Checks that a record may be the response to a read.
    fn check_readable(&self, message: &Message, key: &RecordKey) -> Result<(), Violation> {
        let node = self.node;
        require(!is_corrupt(&self.storage.read(key)), ResponsesMatchStorage, || {
            format!("{node} sends {message}, and its record is corrupt")
        })?;
        require(!self.view.is_deleted(&key.key.bucket), ResponsesMatchStorage, || {
            format!("{node} sends {message}, and its bucket is deleted")
        })
    }

    pub(super) fn owns(&self, key: &RecordKey) -> bool {
        let bucket = self.view.bucket(&key.key.bucket);
        bucket.is_some_and(|bucket| self.view.owns(self.node, key.partition, bucket.n))
    }

    /// The record of a key before the step.
    fn before(&self, key: &RecordKey) -> Stored {
        let written = self.written.iter().find(|(written, _)| written == key);
        written.map_or_else(|| self.storage.read(key), |(_, before)| before.clone())
    }

    /// Checks that an acknowledged object is merged into the record (rule D1), and that a node that
    /// does not own the key will hand it off (rule H1).
    fn check_held(
        &self,
        message: &Message,
        key: &RecordKey,
        carried: Carried<'_>,
        slot: Option<NodeId>,
        read_record: ReadRecord<'_>,
    ) -> Result<(), Violation> {
        let node = self.node;
        let stored = read_record(key);
        let why = || {
            let record = if stored == self.storage.read(key) { "record" } else { "durable record" };
            format!("{node} acknowledges with {message}, and its {record} is {stored}")
        };
        let Some(bucket) = self.view.bucket(&key.key.bucket) else {
            return require(false, AcksMatchDisk, why);
        };

        let before = object_of(&self.before(key));
        let is_merged = has_merged(&object_of(&stored), &before, carried, bucket);
        require(is_merged, AcksMatchDisk, why)?;

        // A hint without a target list from this view is handed off to all owners.
        let Stored::Found(record) = &stored else { return Ok(()) };
        let Some(targets) =
            record.hint_targets.as_ref().filter(|targets| targets.view == self.view.id())
        else {
            return Ok(());
        };

        let owners = || self.view.all_owners(key.partition, bucket.n);
        let is_same_zone =
            |owner| bucket.spread == Spread::Node || self.view.zone(owner) == self.view.zone(node);
        let slot = slot.filter(|slot| is_same_zone(*slot) && owners().any(|owner| owner == *slot));
        let mut due = owners().filter(|owner| slot.is_none_or(|slot| slot == *owner));
        let is_hinted = self.owns(key) || due.all(|owner| targets.owners.contains(&owner));
        require(is_hinted, AcksMatchDisk, why)
    }

    /// Checks that a new offer is of the stored object. The record may have changed before an offer
    /// is retransmitted or its object is wanted, so then the object need only match its digest.
    fn check_offer(&self, message: &Message, offer: &Offer) -> Result<(), Violation> {
        let node = self.node;
        let Offer { key, digest, object } = offer;
        let is_intact = object.as_ref().is_none_or(|object| object.digest(key) == *digest);
        require(is_intact, ResponsesMatchStorage, || {
            format!("{node} sends {message}, in which an object does not match its digest")
        })?;

        if let Some(Content::Receipts(receipts)) = self.received() {
            return require(
                receipts.contains(&(*digest, Receipt::Wanted)),
                ResponsesMatchStorage,
                || format!("{node} sends {message}, which was not wanted"),
            );
        }
        if let Input::Timeout(Timer::Transfer(_))
        | Input::Suspect { suspected: false, .. }
        | Input::Connection { is_open: true, .. } = self.input
        {
            return Ok(());
        }

        let key = RecordKey { partition: message.partition(), key: key.clone() };
        let stored = self.storage.read(&key);
        let is_stored = object.as_ref().map_or_else(
            || object_of(&stored).digest(&key.key) == *digest,
            |object| *object == object_of(&stored),
        );
        require(is_stored, ResponsesMatchStorage, || {
            format!("{node} sends {message}, and its record is {stored}")
        })
    }

    /// Checks that a copy is the stored object. `None` claims that there is no record.
    fn check_copy(
        &self,
        message: &Message,
        key: &RecordKey,
        copy: Option<Carried<'_>>,
    ) -> Result<(), Violation> {
        let stored = self.storage.read(key);
        let object = object_of(&stored);
        let is_true = copy.map_or(object.is_new(), |Carried { object: sent, omitted, .. }| {
            let (known, new): (Vec<_>, Vec<_>) =
                object.entries().iter().partition(|(dot, _)| omitted.binary_search(dot).is_ok());
            sent.seen() == object.seen()
                && sent.cancelled() == object.cancelled()
                && known.len() == omitted.len()
                && new.into_iter().eq(sent.entries())
        });
        require(is_true, ResponsesMatchStorage, || {
            format!("{} sends {message}, and its record is {stored}", self.node)
        })
    }

    /// Checks that a catch-up page contains every record in its range that the requester does not
    /// know, and that none of them is corrupt (rules L3, W1).
    fn check_page(
        &self,
        message: &Message,
        n: u8,
        after: Option<&Key>,
        until: Option<&Key>,
        objects: &[(Key, Object)],
    ) -> Result<(), Violation> {
        let known = if let Some(Content::Known(known)) = self.received() { known } else { &[] };
        let in_range = records_after(self.storage, message.partition(), after)
            .take_while(|(key, _)| until.is_none_or(|until| key.key <= *until));
        let has_n = |key: &Key| self.view.bucket(&key.bucket).is_some_and(|bucket| bucket.n == n);
        for (RecordKey { key, .. }, stored) in in_range.filter(|(key, _)| has_n(&key.key)) {
            let sent = objects.iter().find(|(sent, _)| *sent == key).map(|(_, object)| object);
            let object = object_of(&stored);
            let is_known = || known.contains(&object.digest(&key));
            let is_sent =
                !is_corrupt(&stored) && sent.map_or_else(is_known, |sent| *sent == object);
            require(is_sent, ResponsesMatchStorage, || {
                format!("{} sends {message}, and its record of {key} is {stored}", self.node)
            })?;
        }
        Ok(())
    }

    /// Checks that the response to a read includes the copy that completed its quorum: its vector
    /// clock, and its removals, which need not have changed that clock.
    fn check_response(&self, response: &Response) -> Result<(), Violation> {
        let (Response::Found { object, .. }, Some(Content::Copy(Some(copy)))) =
            (response, self.received())
        else {
            return Ok(());
        };

        let is_included = copy.object.seen().dots().iter().all(|dot| has_seen(object, *dot))
            && !has_removed_entry(object, copy)
            && has_cancellations(object, copy.object);
        require(is_included, ResponsesMatchStorage, || {
            format!("{} counts the copy {}, but responds {response}", self.node, copy.object)
        })
    }

    fn check_report(&self, report: &Report) -> Result<(), Violation> {
        let now = self.view.id();
        let why = || format!("{} is in {now}, and reports {report}", self.node);
        match report {
            Report::Adopted(view) | Report::ComparedAll(view) | Report::Reap { view, .. } => {
                require(*view == now, ResponsesMatchStorage, why)
            }
            Report::CaughtUp(view) | Report::Corrupt(view) => {
                require(*view <= now, ResponsesMatchStorage, why)
            }
            Report::Drained(view) => self.check_drained(*view),
            Report::Judged { fit: true } => self.check_fit(&|key| self.storage.read(key)),
            Report::Reaped(_) => self.check_reaped(),
            Report::Judged { fit: false }
            | Report::Responded(_)
            | Report::Silent(_)
            | Report::Newer(_)
            | Report::ReapEnded { .. }
            | Report::Compared { .. } => Ok(()),
        }
    }

    /// Checks that a shard that has drained in `view` stores nothing (rule H3).
    fn check_drained(&self, view: ViewId) -> Result<(), Violation> {
        let node = self.node;
        // A newer view may have made the node a member again while the report waited for its fsync.
        if view < self.view.id() {
            return Ok(());
        }
        require(!self.view.is_member(node), DrainedNodesAreEmpty, || {
            format!("{node} reports that it has drained in {view}, and is a member")
        })?;
        let first = self.storage.scan(&RecordKey::start_of(Partition(0)), None, 1).pop();
        let Some((key, stored)) = first else { return Ok(()) };
        require(false, DrainedNodesAreEmpty, || {
            format!("{node} reports that it has drained, and stores {} {stored}", key.key)
        })
    }

    /// Checks that an owner stores exactly the versions listed in the view's reap round, and that a
    /// non-owner has no copy of them (rule T1).
    fn check_fit(&self, read_record: ReadRecord<'_>) -> Result<(), Violation> {
        let node = self.node;
        let Some(page) = self.view.page() else {
            return require(false, ReapVerdictsMatchDisk, || {
                format!("{node} claims to be fit in {}, which begins no round", self.view.id())
            });
        };
        page.items.iter().try_for_each(|item| {
            let key = RecordKey { partition: page.partition, key: item.key.clone() };
            let stored = read_record(&key);
            let is_fit = if self.owns(&key) {
                !is_corrupt(&stored) && object_of(&stored).digest(&item.key) == item.digest
            } else {
                stored == Stored::Absent
            };
            require(is_fit, ReapVerdictsMatchDisk, || {
                format!("{node} claims to be fit to reap {item}, and its record is {stored}")
            })
        })
    }

    /// Checks that no cancellation above the floor was reaped: a retry of its addition would be
    /// accepted (rule T1).
    fn check_reaped(&self) -> Result<(), Violation> {
        let is_live = |key: &Key| self.view.bucket(&key.bucket).is_some_and(|of| !of.is_deleted());
        for (key, before) in self.written.iter().filter(|(key, _)| is_live(&key.key)) {
            let after = object_of(&self.storage.read(key));
            for add_id in object_of(before).cancelled() {
                require(
                    self.is_refused(*add_id) || is_cancelled(&after, *add_id),
                    ReapFloorsAreEnforced,
                    || format!("{} reaps the cancellation of {add_id} above its floor", self.node),
                )?;
            }
        }
        Ok(())
    }

    /// Checks that a refusal leaves ids with the current time acceptable (rule C1).
    fn check_refusal(&self, floor: AddId) -> Result<(), Violation> {
        let is_fair = floor.time_ms() <= self.time.unix_ms || self.is_refused(floor);
        require(is_fair, ResponsesMatchStorage, || {
            format!("{} refuses the ids up to {floor}, which is ahead of its time", self.node)
        })
    }

    /// Checks that the step has coordinated no addition whose cancellation the cart may have
    /// forgotten: one at or below the reap floor (rule T1), or older than a full list (rule C1).
    fn check_floor(&self, key: &RecordKey, before: &Stored) -> Result<(), Violation> {
        let oldest_remembered = self.oldest_in_full_list(key, before);
        if self.view.reaped().floor.is_none() && oldest_remembered.is_none() {
            return Ok(());
        }
        let Stored::Found(record) = self.storage.read(key) else { return Ok(()) };
        for added in coordinated_additions(before, &record) {
            let is_refused =
                self.is_refused(added.add_id) || Some(added.add_id) < oldest_remembered;
            require(!is_refused, ReapFloorsAreEnforced, || {
                format!("{} accepts {}, which is not above its floor", self.node, added.add_id)
            })?;
        }
        Ok(())
    }

    /// Returns the oldest id of the full list that 0.11.0 would have kept of a record's cancelled
    /// ids. The oldest id that a client may just have generated stands in for one from the future.
    fn oldest_in_full_list(&self, key: &RecordKey, stored: &Stored) -> Option<AddId> {
        let Stored::Found(record) = stored else { return None };
        let cancelled = record.object.cancelled();
        let bound = self.view.bucket(&key.key.bucket)?.cancelled_bound as usize;
        let oldest = *cancelled.iter().nth_back(bound.checked_sub(1)?)?;
        let recent = AddId::first_at(self.time.unix_ms.saturating_sub(MAX_ID_LAG_MS));
        Some(if oldest.time_ms() <= self.time.unix_ms { oldest } else { recent })
    }

    /// Whether the view's floor requires that an addition be refused.
    fn is_refused(&self, add_id: AddId) -> bool {
        Some(add_id) <= self.view.reaped().floor
    }
}

/// The object of a record; empty if there is none, or if it cannot be read.
pub(super) fn object_of(stored: &Stored) -> Object {
    match stored {
        Stored::Found(record) => record.object.clone(),
        Stored::Absent | Stored::Corrupt => Object::new(),
    }
}

pub(super) fn is_corrupt(stored: &Stored) -> bool {
    match stored {
        Stored::Found(record) => record.corrupt.is_some(),
        Stored::Absent => false,
        Stored::Corrupt => true,
    }
}

pub(super) fn has_seen(object: &Object, dot: Dot) -> bool {
    let dots = object.seen().dots();
    let at = dots.binary_search_by_key(&dot.actor, |seen| seen.actor);
    at.is_ok_and(|at| dots[at].counter >= dot.counter)
}

fn is_live(object: &Object, dot: Dot) -> bool {
    object.entries().binary_search_by_key(&dot, |(live, _)| *live).is_ok()
}

fn is_cancelled(object: &Object, add_id: AddId) -> bool {
    object.cancelled().binary_search(&add_id).is_ok()
}

/// Whether `object` has an entry that the sender of `carried` has seen and no longer has.
fn has_removed_entry(object: &Object, carried: Carried<'_>) -> bool {
    let Carried { object: sent, omitted, base } = carried;
    object.entries().iter().any(|(dot, _)| {
        has_seen(sent, *dot)
            && !base.is_some_and(|base| base.covers(*dot))
            && !is_live(sent, *dot)
            && omitted.binary_search(dot).is_err()
    })
}

/// Whether `object` has every cancellation of `other`, and none of those additions.
fn has_cancellations(object: &Object, other: &Object) -> bool {
    let has_ids = object.cancelled() == other.cancelled()
        || other.cancelled().iter().all(|add_id| is_cancelled(object, *add_id));
    has_ids && !has_cancelled_addition(object, other)
}

/// Whether `object` has an addition that `other` has cancelled.
fn has_cancelled_addition(object: &Object, other: &Object) -> bool {
    let mut entries = object.entries().iter();
    !other.cancelled().is_empty()
        && entries
            .any(|(_, it)| matches!(it, Entry::Addition(it) if is_cancelled(other, it.add_id)))
}

/// Whether merging `other` into `object` would add nothing. It does not call the core's merge.
pub fn includes(object: &Object, other: &Object, bucket: &Bucket) -> bool {
    has_merged(object, object, other.into(), bucket)
}

/// Whether `after` has everything that merging `carried` into `before` must bring: its version
/// vector, its cancellations, its removals, and the new entries, unless they are cancelled or lose
/// to a later value under last-write-wins. A cart's change brings nothing that its base covers, so
/// `before` must have seen that (rule V3).
fn has_merged(after: &Object, before: &Object, carried: Carried<'_>, bucket: &Bucket) -> bool {
    let Carried { object, base, .. } = carried;
    let has_lost = |value: &Value| {
        let stamp = |value: &Value| (value.time_us, value.put_id);
        after.values().into_iter().any(|winner| stamp(winner) >= stamp(value))
    };
    let is_kept = |(dot, entry): &(Dot, Entry)| {
        has_seen(before, *dot)
            || is_live(after, *dot)
            || match entry {
                Entry::Value(value) => {
                    bucket.conflict == Conflict::LastWriteWins && has_lost(value)
                }
                Entry::Addition(added) => {
                    is_cancelled(before, added.add_id) || is_cancelled(object, added.add_id)
                }
            }
    };

    let is_change_applied = |base: &VersionVector| {
        base.dots().iter().all(|dot| has_seen(before, *dot) && has_seen(after, *dot))
    };

    base.is_none_or(is_change_applied)
        && object.seen().dots().iter().all(|dot| has_seen(after, *dot))
        && has_cancellations(after, object)
        && object.entries().iter().all(is_kept)
        && !has_removed_entry(after, carried)
}
