//! *Read your writes* and *monotonic reads* (Terry et al., PDIS 1994) as the store alone provides
//! them, without a token. A session is here the sequence of operations of one process on one cart.
//!
//! Only additions are tracked; the `stale` and `resurrected` rules cover cancellations. A read is
//! compared with the session's previous read and with the writes made since, so the cost is
//! proportional to the size of the reads.

use hashbrown::HashTable;

use super::{
    addition::Addition,
    rules::{Read, Recorder},
    state::Cart,
};

/// The multiplier for Fibonacci hashing.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The additions of one cart that a process has written or read.
#[derive(Debug, Default)]
struct Session {
    /// The process's own acknowledged additions that have not been checked against a read yet.
    written: Vec<u32>,
    /// The additions that the process's previous read returned.
    seen: Vec<u32>,
}

/// All sessions, keyed by process and cart.
#[derive(Debug, Default)]
pub(crate) struct Sessions(HashTable<((u64, u32), Session)>);

impl Sessions {
    /// Records an acknowledged addition in the session of `process`.
    pub(crate) fn wrote(&mut self, process: u64, cart: u32, addition: u32) {
        self.session(process, cart).written.push(addition);
    }

    /// Checks a read against the session guarantees, and remembers its result.
    pub(crate) fn read(
        &mut self,
        process: u64,
        cart: &mut Cart,
        read: Read,
        returned: Vec<u32>,
        recorder: &mut Recorder<'_>,
    ) {
        let session = self.session(process, recorder.cart);
        let is_missed = |state: &Addition| state.returned_in != read.number && state.is_due();
        // An in-flight cancellation may still fail, so defer the check to the next read.
        let waits = |state: &Addition| state.returned_in != read.number && state.may_be_due();
        let written = std::mem::take(&mut session.written);
        let seen = std::mem::replace(&mut session.seen, returned);
        for addition in written {
            if is_missed(&cart.additions[addition as usize]) {
                cart.missed_own_write(addition, read, recorder);
            } else if waits(&cart.additions[addition as usize]) {
                session.written.push(addition);
            }
        }
        for addition in seen {
            if is_missed(&cart.additions[addition as usize]) {
                cart.missed_previously_read(addition, read, recorder);
            } else if waits(&cart.additions[addition as usize]) {
                session.seen.push(addition);
            }
        }
    }

    fn session(&mut self, process: u64, cart: u32) -> &mut Session {
        // hashbrown uses both the low and the high bits of a hash, so mix both inputs into all
        // bits.
        let hash = |(process, cart): (u64, u32)| {
            let mixed = (process.rotate_left(32) ^ u64::from(cart)).wrapping_mul(HASH_MULTIPLIER);
            (mixed ^ mixed >> 32).wrapping_mul(HASH_MULTIPLIER)
        };
        let key = (process, cart);
        let entry = self.0.entry(hash(key), |(other, _)| *other == key, |(other, _)| hash(*other));
        &mut entry.or_insert_with(|| (key, Session::default())).into_mut().1
    }
}
