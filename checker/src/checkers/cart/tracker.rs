//! Tracking of the additions that a cart's next read must return, and of those that reads missed.
//!
//! Comparing every read with every addition would be quadratic when additions are lost. Instead, a
//! missed addition leaves the expected list and re-enters it when a read returns it. Each
//! comparison is thus amortized over an acknowledgement or an add_id in a read, and the check is
//! linear in the size of the history. (Reads that are concurrent with an acknowledgement compare it
//! once each.)

use super::{
    addition::{Addition, ReadKind, Watch},
    timeline::Moment,
};
use crate::checkers::suffix_max::SuffixMax;

/// The additions of a cart that reads of one kind must show.
#[derive(Debug, Default)]
pub(crate) struct Expected {
    additions: Vec<u32>,
    /// The invocations of the reads that are complete, by their numbers.
    reads: SuffixMax<Moment>,
}

/// An addition was missing from a read although it had been promised.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Miss {
    /// The acknowledgement of the addition.
    pub(crate) promised: Moment,
    /// The invocation of the last read that missed it.
    pub(crate) read: Moment,
}

impl Expected {
    /// From now on reads must show this addition.
    pub(crate) fn enter(&mut self, kind: ReadKind, addition: u32, additions: &mut [Addition]) {
        additions[addition as usize].watches[kind as usize] =
            Watch::Expected(self.additions.len() as u32);
        self.additions.push(addition);
    }

    /// Ends and returns the time in which an addition was missing, if it was: a read shows it, or a
    /// cancellation of it begins.
    pub(crate) fn end_miss(
        &mut self,
        kind: ReadKind,
        addition: u32,
        additions: &mut [Addition],
    ) -> Option<Miss> {
        let miss = self.miss(kind, &additions[addition as usize]);
        if let Watch::Missing(_) = additions[addition as usize].watches[kind as usize] {
            self.enter(kind, addition, additions);
        }
        miss
    }

    /// The miss of an addition that is missing now.
    pub(crate) fn miss(&self, kind: ReadKind, state: &Addition) -> Option<Miss> {
        match state.watches[kind as usize] {
            Watch::Missing(first) => {
                let read = self.reads.since(first)?;
                Some(Miss { promised: state.promised(kind), read })
            }
            Watch::Expected(_) | Watch::Off => None,
        }
    }

    /// From now on no read need show this addition: it is, or may be, cancelled.
    pub(crate) fn leave(&mut self, kind: ReadKind, addition: u32, additions: &mut [Addition]) {
        let watch = &mut additions[addition as usize].watches[kind as usize];
        if let Watch::Expected(place) = std::mem::take(watch) {
            self.remove(kind, place, additions);
        }
    }

    /// Completes a read: expected additions that it did not show are missing from now on. What it
    /// showed has its number in `shown_in`.
    pub(crate) fn complete_read(
        &mut self,
        kind: ReadKind,
        read: u32,
        invoked: Moment,
        additions: &mut [Addition],
    ) {
        let mut place = 0;
        while let Some(&addition) = self.additions.get(place as usize) {
            let state = &mut additions[addition as usize];
            if state.shown_in == read || state.promised(kind) > invoked {
                place += 1;
            } else {
                state.watches[kind as usize] = Watch::Missing(read);
                self.remove(kind, place, additions);
            }
        }
        self.reads.push(read, invoked);
    }

    fn remove(&mut self, kind: ReadKind, place: u32, additions: &mut [Addition]) {
        self.additions.swap_remove(place as usize);
        if let Some(&moved) = self.additions.get(place as usize) {
            additions[moved as usize].watches[kind as usize] = Watch::Expected(place);
        }
    }
}
