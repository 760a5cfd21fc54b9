//! Session guarantees: *read your writes* and *monotonic reads* (Terry et al., PDIS 1994). A
//! session is the sequence of operations of one process on one cart.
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

/// For multiplicative hashing.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The additions of a cart that a process knows of.
#[derive(Debug, Default)]
struct Session {
    /// Its own that were acknowledged, and that no read of its own has shown or missed since.
    written: Vec<u32>,
    /// Those that its last read of the cart showed.
    seen: Vec<u32>,
}

/// All sessions, by the numbers of process and cart.
#[derive(Debug, Default)]
pub(crate) struct Sessions(HashTable<((u64, u32), Session)>);

impl Sessions {
    /// Notes that the process was told of its addition's success.
    pub(crate) fn wrote(&mut self, process: u64, cart: u32, addition: u32) {
        self.session(process, cart).written.push(addition);
    }

    /// Notes that the process has read these additions, and which ones it missed.
    pub(crate) fn read(
        &mut self,
        process: u64,
        cart: &mut Cart,
        read: Read,
        shown: Vec<u32>,
        recorder: &mut Recorder<'_>,
    ) {
        let session = self.session(process, recorder.cart);
        let is_missed = |state: &Addition| state.shown_in != read.number && state.is_due();
        // Whether it is missed cannot be told while a cancellation is in flight, which may fail.
        let waits = |state: &Addition| state.shown_in != read.number && state.may_be_due();
        let written = std::mem::take(&mut session.written);
        let seen = std::mem::replace(&mut session.seen, shown);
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
        // The table goes by the lowest bits and the highest: both halves must reach both.
        let hash = |(process, cart): (u64, u32)| {
            let mixed = (process.rotate_left(32) ^ u64::from(cart)).wrapping_mul(HASH_MULTIPLIER);
            (mixed ^ mixed >> 32).wrapping_mul(HASH_MULTIPLIER)
        };
        let key = (process, cart);
        let entry = self.0.entry(hash(key), |(other, _)| *other == key, |(other, _)| hash(*other));
        &mut entry.or_insert_with(|| (key, Session::default())).into_mut().1
    }
}
