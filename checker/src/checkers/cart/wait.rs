//! The excuse for writes that overlap a `wait` after which W or more disks are destroyed.
//!
//! The excused *span* lasts from a [`START_WAIT`] event to the last [`DESTROY_DISKS`] before its
//! [`STOP_WAIT`]. An acknowledged write that overlaps it counts as one with an unknown outcome,
//! from the destruction on. A `wait` without a destruction, and the reverse, excuse nothing.
//!
//! Guarantees: "every write that was acknowledged before it began is durable on all its owners"

use super::{results::Excused, timeline::Moment};

/// The nemesis event that precedes a barrier.
pub const START_WAIT: &str = "start-wait";
/// The nemesis event that precedes and follows the destruction of disks after a barrier.
pub const DESTROY_DISKS: &str = "destroy-disks";
/// The nemesis event that follows the last destruction, or a barrier that has failed.
pub const STOP_WAIT: &str = "stop-wait";

/// One of these three events.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitEvent {
    Start,
    Destroy,
    Stop,
}

impl WaitEvent {
    pub(crate) fn named(f: &str) -> Option<Self> {
        match f {
            START_WAIT => Some(Self::Start),
            DESTROY_DISKS => Some(Self::Destroy),
            STOP_WAIT => Some(Self::Stop),
            _ => None,
        }
    }
}

/// An acknowledged write, with the indexes of its cart and of the additions that it affects.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) cart: u32,
    pub(crate) add: Option<u32>,
    pub(crate) cancel: Vec<u32>,
    pub(crate) invoked: Moment,
    pub(crate) acknowledged: Moment,
}

/// Decides which writes are excused.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The writes that the next destruction would excuse; `None` outside a `wait`.
    at_risk: Option<Vec<Write>>,
    /// The last destruction during a `wait`.
    destroyed: Option<Moment>,
    /// The writes excused so far; `None` until the first such destruction.
    pub(crate) excused: Option<Excused>,
}

impl Waits {
    /// Applies an event, and returns the writes that it excuses.
    pub(crate) fn observe(&mut self, event: WaitEvent, moment: Moment) -> Vec<Write> {
        match (event, &mut self.at_risk) {
            (WaitEvent::Start, _) => self.at_risk = Some(Vec::new()),
            (WaitEvent::Stop, _) => self.at_risk = None,
            (WaitEvent::Destroy, None) => {}
            (WaitEvent::Destroy, Some(writes)) => {
                let writes = std::mem::take(writes);
                self.destroyed = Some(moment);
                self.count(&writes);
                return writes;
            }
        }
        Vec::new()
    }

    /// Takes a write that has just been acknowledged, and returns it if it is already excused.
    pub(crate) fn acknowledged(&mut self, write: Write) -> Option<Write> {
        if self.destroyed.is_some_and(|destroyed| write.invoked < destroyed) {
            self.count(std::slice::from_ref(&write));
            return Some(write);
        }
        self.at_risk.as_mut()?.push(write);
        None
    }

    fn count(&mut self, writes: &[Write]) {
        let excused = self.excused.get_or_insert_default();
        excused.write_count += writes.len() as u64;
        excused.removal_count += writes.iter().filter(|it| !it.cancel.is_empty()).count() as u64;
    }
}
