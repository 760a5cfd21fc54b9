//! The cart checker's rules: how each operation changes the state of a cart's additions, and which
//! anomalies a read reveals.

use super::{
    addition::ReadKind,
    batch::{Batch, NamedItem},
    results::Class,
    state::{Cart, HeldMiss},
    timeline::{Moment, Timeline},
    tracker::Miss,
};

/// A fault of an addition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Findings {
    pub(crate) class: Class,
    pub(crate) cart: u32,
    /// Its number in the cart.
    pub(crate) addition: u32,
    pub(crate) promised: Moment,
    /// The invocation of the read that shows the fault.
    pub(crate) read: Moment,
}

/// The faults found so far, and the times by which they are compared.
#[derive(Debug)]
pub(crate) struct Recorder<'a> {
    pub(crate) timeline: &'a Timeline,
    /// Each addition once in each class.
    pub(crate) found: &'a mut Vec<Findings>,
    /// The cart that is being checked.
    pub(crate) cart: u32,
}

impl Recorder<'_> {
    fn fault(&mut self, class: Class, addition: u32, promised: Moment, read: Moment) {
        self.found.push(Findings { class, cart: self.cart, addition, promised, read });
    }
}

/// A read that succeeded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    /// Its number among all reads, from 1.
    pub(crate) number: u32,
    pub(crate) invoked: Moment,
    /// An owner's own copy is never a strict answer.
    pub(crate) strict: bool,
    pub(crate) final_read: bool,
    pub(crate) local: bool,
}

impl Read {
    /// The kinds of reads that it is.
    fn kinds(self) -> impl Iterator<Item = ReadKind> {
        ReadKind::ALL.into_iter().filter(move |kind| match kind {
            ReadKind::Any => !self.local,
            ReadKind::Strict => self.strict,
            ReadKind::Final => self.strict && self.final_read,
        })
    }
}

impl Cart {
    /// Notes that a client attempts an addition, and returns its number.
    ///
    /// # Errors
    /// The add_id was attempted before, with another sku or quantity.
    pub(crate) fn attempt(&mut self, batch: &Batch, item: &NamedItem) -> Result<u32, String> {
        let add_id = batch.text(item.add_id.text);
        let addition = self.intern(item.add_id.hash, add_id);
        let state = &mut self.additions[addition as usize];
        if state.attempts > 0 && state.terms != item.terms {
            return Err(format!("add_id {add_id} is attempted again as something else"));
        }
        state.attempts += 1;
        state.terms = item.terms;
        Ok(addition)
    }

    /// Begins a cancellation: reads completed from now on need not show what it names, unless it
    /// fails. Returns the additions' numbers.
    pub(crate) fn begin_cancel(
        &mut self,
        batch: &Batch,
        items: &[NamedItem],
        recorder: &mut Recorder<'_>,
    ) -> Vec<u32> {
        let mut cancel = Vec::with_capacity(items.len());
        for item in items {
            let addition = self.intern(item.add_id.hash, batch.text(item.add_id.text));
            for kind in ReadKind::ALL {
                self.end_miss(kind, addition, recorder);
            }
            self.additions[addition as usize].open_cancels += 1;
            cancel.push(addition);
        }
        cancel
    }

    /// Notes that a write was acknowledged.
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

    /// Notes that a write did not happen.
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

    /// Counts the misses that were held back: no cancellation was the reason of them.
    fn release(&mut self, addition: u32, recorder: &mut Recorder<'_>) {
        let is_of_it = |held: &mut HeldMiss| held.addition == addition;
        let released: Vec<_> = self.held.extract_if(.., is_of_it).collect();
        for HeldMiss { kind, addition, miss } in released {
            self.note_miss(kind, addition, miss, recorder);
        }
    }

    /// Notes that a write may have happened or may still happen.
    pub(crate) fn leave_unknown(&mut self, cancel: &[u32]) {
        for &addition in cancel {
            self.additions[addition as usize].open_cancels -= 1;
            self.maybe_cancelled(addition);
        }
    }

    fn maybe_cancelled(&mut self, addition: u32) {
        self.additions[addition as usize].maybe_cancelled = true;
        self.held.retain(|held| held.addition != addition);
        for kind in ReadKind::ALL {
            self.expected[kind as usize].leave(kind, addition, &mut self.additions);
        }
    }

    /// Compares what a read showed with what it had to show. Returns the additions that it showed.
    pub(crate) fn read(
        &mut self,
        batch: &Batch,
        items: &[NamedItem],
        read: Read,
        recorder: &mut Recorder<'_>,
    ) -> Vec<u32> {
        let mut shown = Vec::with_capacity(items.len());
        for item in items {
            let addition = self.intern(item.add_id.hash, batch.text(item.add_id.text));
            self.show(read, addition, item.terms, recorder);
            shown.push(addition);
        }
        for kind in read.kinds() {
            let additions = &mut self.additions;
            self.expected[kind as usize].complete_read(kind, read.number, read.invoked, additions);
        }
        if read.final_read {
            self.read_finally = self.read_finally.max(Some(read.invoked));
        }
        shown
    }

    fn show(&mut self, read: Read, addition: u32, terms: u64, recorder: &mut Recorder<'_>) {
        let state = &mut self.additions[addition as usize];
        if state.shown_in == read.number {
            if !std::mem::replace(&mut state.duplicated, true) {
                recorder.fault(Class::Duplicated, addition, Moment::NEVER, read.invoked);
            }
            return;
        }
        state.shown_in = read.number;
        state.shown = true;
        state.shown_finally |= read.final_read;
        let unknown = state.attempts == 0 || state.terms != terms;
        if unknown && !std::mem::replace(&mut state.phantom, true) {
            recorder.fault(Class::Phantom, addition, Moment::NEVER, read.invoked);
        }
        let forbidden = match (read.final_read, read.strict) {
            (true, _) => state.cancelled,
            (false, true) => state.cancelled_strictly,
            (false, false) => Moment::NEVER,
        };
        let cancelled = state.cancelled;
        if forbidden < read.invoked {
            if !std::mem::replace(&mut state.resurrected, true) {
                recorder.fault(Class::Resurrected, addition, forbidden, read.invoked);
            }
        } else if cancelled < read.invoked && !read.local {
            self.stale(addition, cancelled, read.invoked, recorder);
        }
        for kind in read.kinds() {
            self.end_miss(kind, addition, recorder);
        }
    }

    /// Ends a time in which an addition was missing, if there was one, and counts it.
    fn end_miss(&mut self, kind: ReadKind, addition: u32, recorder: &mut Recorder<'_>) {
        let expected = &mut self.expected[kind as usize];
        let Some(miss) = expected.end_miss(kind, addition, &mut self.additions) else { return };
        if self.additions[addition as usize].open_cancels > 0 {
            self.held.push(HeldMiss { kind, addition, miss });
        } else {
            self.note_miss(kind, addition, miss, recorder);
        }
    }

    /// Counts what is missing at the end, unless a cancellation in flight may be the reason.
    pub(crate) fn end_all_misses(&mut self, recorder: &mut Recorder<'_>) {
        for addition in 0..self.additions.len() as u32 {
            for kind in ReadKind::ALL {
                let state = &self.additions[addition as usize];
                let miss = self.expected[kind as usize].miss(kind, state);
                if let Some(miss) = miss.filter(|_| state.open_cancels == 0) {
                    self.note_miss(kind, addition, miss, recorder);
                }
            }
        }
    }

    fn note_miss(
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
                    recorder.fault(Class::StaleStrict, addition, promised, read);
                }
            }
        }
    }

    /// Notes that a process misses what it wrote itself.
    pub(crate) fn missed_own_write(
        &mut self,
        addition: u32,
        read: Read,
        recorder: &mut Recorder<'_>,
    ) {
        let state = &mut self.additions[addition as usize];
        if !std::mem::replace(&mut state.own_write_missed, true) {
            recorder.fault(Class::ReadYourWrites, addition, state.acknowledged, read.invoked);
        }
    }

    /// Notes that a process misses what it had seen.
    pub(crate) fn missed_previously_read(
        &mut self,
        addition: u32,
        read: Read,
        recorder: &mut Recorder<'_>,
    ) {
        let state = &mut self.additions[addition as usize];
        if !std::mem::replace(&mut state.missed_again, true) {
            recorder.fault(Class::MonotonicReads, addition, state.acknowledged, read.invoked);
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
