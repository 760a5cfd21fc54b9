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

/// The additions of a cart that reads of one kind must return.
#[derive(Debug, Default)]
pub(crate) struct Expected {
    additions: Vec<u32>,
    /// The invocation moments of completed reads, by read number.
    reads: SuffixMax<Moment>,
}

/// An acknowledged addition that reads failed to return.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Miss {
    /// When the addition was acknowledged.
    pub(crate) promised: Moment,
    /// When the last read that missed it was invoked.
    pub(crate) read: Moment,
}

impl Expected {
    /// Adds `addition` to the list that reads must return.
    pub(crate) fn enter(&mut self, kind: ReadKind, addition: u32, additions: &mut [Addition]) {
        additions[addition as usize].watches[kind as usize] =
            Watch::Expected(self.additions.len() as u32);
        self.additions.push(addition);
    }

    /// Closes and returns the open miss of `addition`, if any. Called when a read returns the
    /// addition, or when a cancellation of it is invoked.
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

    /// Returns the open miss of an addition, if it is currently missing.
    pub(crate) fn miss(&self, kind: ReadKind, state: &Addition) -> Option<Miss> {
        match state.watches[kind as usize] {
            Watch::Missing(first) => {
                let read = self.reads.since(first)?;
                Some(Miss { promised: state.promised(kind), read })
            }
            Watch::Expected(_) | Watch::Off => None,
        }
    }

    /// Stops expecting `addition`, because it has been or may have been cancelled.
    pub(crate) fn leave(&mut self, kind: ReadKind, addition: u32, additions: &mut [Addition]) {
        let watch = &mut additions[addition as usize].watches[kind as usize];
        if let Watch::Expected(position) = std::mem::take(watch) {
            self.remove(kind, position, additions);
        }
    }

    /// Marks the expected additions that `read` did not return as missing. The caller must have set
    /// `returned_in` to `read` on those that it did return.
    pub(crate) fn complete_read(
        &mut self,
        kind: ReadKind,
        read: u32,
        invoked: Moment,
        additions: &mut [Addition],
    ) {
        let mut position = 0;
        while let Some(&addition) = self.additions.get(position as usize) {
            let state = &mut additions[addition as usize];
            if state.returned_in == read || state.promised(kind) > invoked {
                position += 1;
            } else {
                state.watches[kind as usize] = Watch::Missing(read);
                self.remove(kind, position, additions);
            }
        }
        self.reads.push(read, invoked);
    }

    fn remove(&mut self, kind: ReadKind, position: u32, additions: &mut [Addition]) {
        self.additions.swap_remove(position as usize);
        if let Some(&moved) = self.additions.get(position as usize) {
            additions[moved as usize].watches[kind as usize] = Watch::Expected(position);
        }
    }
}
