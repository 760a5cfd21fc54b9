//! The cart checker's rules: how each operation changes the state of a cart's additions, and which
//! anomalies a read reveals.

use super::{
    addition::{Content, ReadKind},
    results::Class,
    state::{Cart, DeferredMiss},
    timeline::{Moment, Timeline},
    tracker::Miss,
    wait::Write,
};
use crate::history::cart::Item;

/// An anomaly of one addition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Finding {
    pub(crate) class: Class,
    pub(crate) cart: u32,
    /// The addition's index in the cart.
    pub(crate) addition: u32,
    pub(crate) promised: Moment,
    /// The invocation of the read that reveals the anomaly.
    pub(crate) read: Moment,
}

/// Records the anomalies of one cart.
#[derive(Debug)]
pub(crate) struct Recorder<'a> {
    pub(crate) timeline: &'a Timeline,
    /// The anomalies found so far, at most one per addition and class.
    pub(crate) found: &'a mut Vec<Finding>,
    /// The cart that is being checked.
    pub(crate) cart: u32,
}

impl Recorder<'_> {
    pub(crate) fn record(&mut self, class: Class, addition: u32, promised: Moment, read: Moment) {
        self.found.push(Finding { class, cart: self.cart, addition, promised, read });
    }
}

/// A read that succeeded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    /// The 1-based sequence number of this read among all successful reads.
    pub(crate) number: u32,
    pub(crate) invoked: Moment,
    /// Whether the read is strict. A local read never is.
    pub(crate) strict: bool,
    pub(crate) final_read: bool,
    pub(crate) local: bool,
}

impl Read {
    /// Returns every [`ReadKind`] that applies to this read.
    fn kinds(self) -> impl Iterator<Item = ReadKind> {
        ReadKind::ALL.into_iter().filter(move |kind| match kind {
            ReadKind::Any => !self.local,
            ReadKind::Strict => self.strict,
            ReadKind::Final => self.strict && self.final_read,
        })
    }
}

impl Cart {
    /// Records an attempt to add `item`, and returns the addition's index.
    ///
    /// # Errors
    /// Fails if the add_id was attempted before with other contents.
    pub(crate) fn attempt(&mut self, item: &Item, invoked: Moment) -> Result<u32, String> {
        let add_id = &item.add_id;
        let content = Content::of(item);
        let addition = self.intern(add_id);
        let state = &mut self.additions[addition as usize];
        if state.attempts > 0 && state.content != content {
            return Err(format!("add_id {add_id} is reused with another sku or quantity"));
        }
        state.attempts += 1;
        state.attempted = state.attempted.min(invoked);
        state.content = content;
        Ok(addition)
    }

    /// Records the invocation of a cancellation, and returns the indexes of its additions. Reads
    /// that complete from now on may miss them, unless the cancellation fails.
    pub(crate) fn begin_cancel(
        &mut self,
        add_ids: &[String],
        recorder: &mut Recorder<'_>,
    ) -> Vec<u32> {
        let mut cancel = Vec::with_capacity(add_ids.len());
        for add_id in add_ids {
            let addition = self.intern(add_id);
            for kind in ReadKind::ALL {
                self.end_miss(kind, addition, recorder);
            }
            self.additions[addition as usize].open_cancels += 1;
            cancel.push(addition);
        }
        cancel
    }

    /// Records that a write was acknowledged.
    pub(crate) fn acknowledge(
        &mut self,
        add: Option<u32>,
        cancel: &[u32],
        strict: bool,
        moment: Moment,
    ) {
        for &addition in cancel {
            let state = &mut self.additions[addition as usize];
            state.open_cancels -= 1;
            state.cancelled = state.cancelled.min(moment);
            if strict {
                state.cancelled_strictly = state.cancelled_strictly.min(moment);
            }
            self.maybe_cancelled(addition);
        }

        let Some(addition) = add else { return };
        let state = &mut self.additions[addition as usize];
        let first = !state.is_acknowledged();
        let first_strict = strict && state.acknowledged_strictly == Moment::NEVER;
        state.acknowledged = state.acknowledged.min(moment);
        if first_strict {
            state.acknowledged_strictly = moment;
        }

        // No read is required to return an addition that may have been cancelled.
        if state.maybe_cancelled {
            return;
        }
        for kind in ReadKind::ALL {
            let begins = if kind == ReadKind::Strict { first_strict } else { first };
            if begins {
                self.expected[kind as usize].enter(kind, addition, &mut self.additions);
            }
        }
    }

    /// Withdraws the acknowledgement of a write. Earlier reads that missed it still count, and so
    /// does an earlier acknowledgement of the same addition or cancellation.
    pub(crate) fn excuse(&mut self, write: &Write, recorder: &mut Recorder<'_>) {
        let withdraw = |moment: &mut Moment| {
            if *moment == write.acknowledged {
                *moment = Moment::NEVER;
            }
        };
        for &addition in &write.cancel {
            let state = &mut self.additions[addition as usize];
            withdraw(&mut state.cancelled);
            withdraw(&mut state.cancelled_strictly);
        }
        let Some(addition) = write.add else { return };
        for kind in ReadKind::ALL {
            if self.additions[addition as usize].promised(kind) == write.acknowledged {
                self.end_miss(kind, addition, recorder);
                self.expected[kind as usize].leave(kind, addition, &mut self.additions);
            }
        }
        let state = &mut self.additions[addition as usize];
        withdraw(&mut state.acknowledged);
        withdraw(&mut state.acknowledged_strictly);
        state.excused = true;
    }

    /// Records that a write definitely failed.
    pub(crate) fn fail(&mut self, add: Option<u32>, cancel: &[u32], recorder: &mut Recorder<'_>) {
        if let Some(addition) = add {
            self.additions[addition as usize].failed_attempts += 1;
        }
        for &addition in cancel {
            let state = &mut self.additions[addition as usize];
            state.open_cancels -= 1;
            if state.open_cancels == 0 {
                self.release(addition, recorder);
            }
        }
    }

    /// Records the deferred misses of `addition`, because all its cancellations have failed.
    fn release(&mut self, addition: u32, recorder: &mut Recorder<'_>) {
        let is_match = |deferred: &mut DeferredMiss| deferred.addition == addition;
        let released: Vec<_> = self.deferred.extract_if(.., is_match).collect();
        for DeferredMiss { kind, addition, miss } in released {
            match kind {
                Some(kind) => self.record_miss(kind, addition, miss, recorder),
                None => self.unseen(addition, miss, recorder),
            }
        }
    }

    /// Records that the cancellation of these additions has an unknown outcome.
    pub(crate) fn leave_unknown(&mut self, cancel: &[u32]) {
        for &addition in cancel {
            self.additions[addition as usize].open_cancels -= 1;
            self.maybe_cancelled(addition);
        }
    }

    fn maybe_cancelled(&mut self, addition: u32) {
        self.additions[addition as usize].maybe_cancelled = true;
        self.deferred.retain(|deferred| deferred.addition != addition);
        for kind in ReadKind::ALL {
            self.expected[kind as usize].leave(kind, addition, &mut self.additions);
        }
    }

    /// Checks a read's result against the expected additions. Returns the indexes of its additions.
    pub(crate) fn read(
        &mut self,
        items: &[Item],
        read: Read,
        recorder: &mut Recorder<'_>,
    ) -> Vec<u32> {
        let mut returned = Vec::with_capacity(items.len());
        for item in items {
            let addition = self.intern(&item.add_id);
            self.check_returned(read, addition, Content::of(item), recorder);
            returned.push(addition);
        }
        for kind in read.kinds() {
            let additions = &mut self.additions;
            self.expected[kind as usize].complete_read(kind, read.number, read.invoked, additions);
        }
        if read.final_read {
            self.last_final_read = self.last_final_read.max(Some(read.invoked));
        }
        returned
    }

    fn check_returned(
        &mut self,
        read: Read,
        addition: u32,
        content: Content,
        recorder: &mut Recorder<'_>,
    ) {
        let state = &mut self.additions[addition as usize];
        if state.returned_in == read.number {
            if !std::mem::replace(&mut state.duplicated, true) {
                recorder.record(Class::Duplicated, addition, Moment::NEVER, read.invoked);
            }
            return;
        }

        state.returned_in = read.number;
        if !std::mem::replace(&mut state.returned, true) {
            state.first_returned_in = read.number;
        }
        state.in_final_read |= read.final_read;

        let unknown = state.attempts == 0 || state.content != content;
        if unknown && !std::mem::replace(&mut state.phantom, true) {
            recorder.record(Class::Phantom, addition, Moment::NEVER, read.invoked);
        }

        // Guarantees: "Once replicas have converged, a removed addition stays removed."
        let forbidden = match (read.final_read, read.strict) {
            (true, _) => state.cancelled,
            (false, true) => state.cancelled_strictly,
            (false, false) => Moment::NEVER,
        };
        let cancelled = state.cancelled;
        if forbidden < read.invoked {
            if read.strict {
                self.strict_resurrections.entry(addition).or_insert(read.invoked);
            }
            if !std::mem::replace(&mut state.resurrected, true) {
                recorder.record(Class::Resurrected, addition, forbidden, read.invoked);
            }
        } else if cancelled < read.invoked && !read.local {
            self.stale(addition, cancelled, read.invoked, recorder);
        }

        for kind in read.kinds() {
            self.end_miss(kind, addition, recorder);
        }
    }

    /// Closes the interval in which reads missed `addition`, if any. The miss is recorded, or
    /// deferred while a cancellation is in flight.
    fn end_miss(&mut self, kind: ReadKind, addition: u32, recorder: &mut Recorder<'_>) {
        let expected = &mut self.expected[kind as usize];
        let Some(miss) = expected.end_miss(kind, addition, &mut self.additions) else { return };
        if self.additions[addition as usize].open_cancels > 0 {
            self.deferred.push(DeferredMiss { kind: Some(kind), addition, miss });
        } else {
            self.record_miss(kind, addition, miss, recorder);
        }
    }

    /// Records the misses still open at the end, unless an in-flight cancellation may explain them.
    pub(crate) fn end_all_misses(&mut self, recorder: &mut Recorder<'_>) {
        for addition in 0..self.additions.len() as u32 {
            for kind in ReadKind::ALL {
                let state = &self.additions[addition as usize];
                let miss = self.expected[kind as usize].miss(kind, state);
                if let Some(miss) = miss.filter(|_| state.open_cancels == 0) {
                    self.record_miss(kind, addition, miss, recorder);
                }
            }
        }
    }

    fn record_miss(
        &mut self,
        kind: ReadKind,
        addition: u32,
        miss: Miss,
        recorder: &mut Recorder<'_>,
    ) {
        let Miss { promised, read } = miss;
        match kind {
            ReadKind::Any => self.stale(addition, promised, read, recorder),
            ReadKind::Strict | ReadKind::Final => {
                let state = &mut self.additions[addition as usize];
                if !std::mem::replace(&mut state.stale_strict, true) {
                    recorder.record(Class::StaleStrict, addition, promised, read);
                }
            }
        }
    }

    /// Records that a read did not show its session's addition or removal of `addition`.
    pub(crate) fn unseen(&mut self, addition: u32, miss: Miss, recorder: &mut Recorder<'_>) {
        if !std::mem::replace(&mut self.additions[addition as usize].unseen, true) {
            recorder.record(Class::Unseen, addition, miss.promised, miss.read);
        }
    }

    /// Keeps the longest staleness of an addition.
    fn stale(&mut self, addition: u32, promised: Moment, read: Moment, recorder: &Recorder<'_>) {
        let latency = |(promised, read)| recorder.timeline.between(promised, read);
        let stale = &mut self.additions[addition as usize].stale;
        if stale.is_none_or(|worst| latency(worst) < latency((promised, read))) {
            *stale = Some((promised, read));
        }
    }
}
