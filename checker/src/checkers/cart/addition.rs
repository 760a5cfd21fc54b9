//! The state of one cart addition, and the kinds of reads that must return it.

use super::{batch::NameHash, timeline::Moment};

/// The state of one add_id in one cart.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct Addition {
    pub(crate) hash: NameHash,
    /// The end of its add_id in the names of its cart.
    pub(crate) name_end: usize,
    /// The hash of sku and quantity as attempted; 0 before any attempt.
    pub(crate) terms: u64,
    pub(crate) attempts: u32,
    pub(crate) failed_attempts: u32,
    /// Cancellations in flight that name it.
    pub(crate) open_cancels: u32,
    /// The last read that showed it.
    pub(crate) shown_in: u32,
    /// The first acknowledgement, and the first of a strict write.
    pub(crate) acknowledged: Moment,
    pub(crate) acknowledged_strictly: Moment,
    /// The first acknowledgement of a cancellation, and the first of a strict one.
    pub(crate) cancelled: Moment,
    pub(crate) cancelled_strictly: Moment,
    pub(crate) watches: [Watch; 3],
    /// The longest staleness so far: promise and read.
    pub(crate) stale: Option<(Moment, Moment)>,
    pub(crate) shown: bool,
    pub(crate) shown_finally: bool,
    /// A cancellation that names it happened or may have happened.
    pub(crate) maybe_cancelled: bool,
    pub(crate) duplicated: bool,
    pub(crate) phantom: bool,
    pub(crate) resurrected: bool,
    pub(crate) stale_strict: bool,
    /// Some process missed it after having written it, or after having seen it.
    pub(crate) own_write_missed: bool,
    pub(crate) missed_again: bool,
}

impl Addition {
    /// The moment from which reads of this kind must show it.
    pub(crate) fn promised(&self, kind: ReadKind) -> Moment {
        match kind {
            ReadKind::Any | ReadKind::Final => self.acknowledged,
            ReadKind::Strict => self.acknowledged_strictly,
        }
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        self.acknowledged != Moment::NEVER
    }

    /// No cancellation has happened, may have happened, or is in flight.
    pub(crate) fn is_due(&self) -> bool {
        !self.maybe_cancelled && self.open_cancels == 0
    }

    /// The same should every cancellation in flight fail.
    pub(crate) fn may_be_due(&self) -> bool {
        !self.maybe_cancelled
    }

    pub(crate) fn new(hash: NameHash, name_end: usize) -> Self {
        Self {
            hash,
            name_end,
            terms: 0,
            attempts: 0,
            failed_attempts: 0,
            open_cancels: 0,
            shown_in: 0,
            acknowledged: Moment::NEVER,
            acknowledged_strictly: Moment::NEVER,
            cancelled: Moment::NEVER,
            cancelled_strictly: Moment::NEVER,
            watches: [Watch::Off; 3],
            stale: None,
            shown: false,
            shown_finally: false,
            maybe_cancelled: false,
            duplicated: false,
            phantom: false,
            resurrected: false,
            stale_strict: false,
            own_write_missed: false,
            missed_again: false,
        }
    }
}

/// Kinds of reads, by what they must show.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReadKind {
    /// Every read, everything acknowledged: what is missing is stale, no more.
    Any,
    /// Strict reads, what was acknowledged strictly.
    Strict,
    /// Strict final reads, everything acknowledged.
    Final,
}

impl ReadKind {
    pub(crate) const ALL: [Self; 3] = [Self::Any, Self::Strict, Self::Final];
}

/// Whether reads of one kind must show an addition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Watch {
    /// They need not.
    #[default]
    Off,
    /// They must: it is at this place of its cart's list.
    Expected(u32),
    /// They must, but it is missing from the read of this number and from all completed since.
    Missing(u32),
}
