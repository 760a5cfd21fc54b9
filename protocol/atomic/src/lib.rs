//! Atomic registers: linearizable reads and read-modify-write over Dynamo's strict get and put.
//!
//! This crate is the proposer of [CASPaxos] as a pure state machine, without I/O, clocks or
//! randomness. The client library and the simulator [`drive`] it against a cluster, and the model
//! checker steps it against an abstract register.
//!
//! There are no acceptors, and the nodes do not know that a key is atomic. The proposer needs only
//! two properties of the store: a strict get sees every strict put that was acknowledged before it
//! began, and a put replaces only the siblings that its causal context covers.
//!
//! # A round
//!
//! The key holds a [`Record`]: a promised ballot, an accepted ballot and a value. Siblings merge to
//! the highest promise and the value of the highest accepted ballot. A round takes five requests
//! (rule A1):
//!
//! 1. **Get** the record, and choose a ballot above its promise.
//! 2. **Put** that ballot as the promise, repeating the accepted ballot and the value.
//! 3. **Get** again. Unless there is a higher promise, compute the new value from this read.
//! 4. **Put** the new value, accepted at the ballot.
//! 5. **Get** again. Unless there is a higher promise, the value is decided.
//!
//! A Paxos acceptor checks its promise before it writes. A Dynamo replica stores every put, so the
//! proposer checks afterwards. If step 5 shows no higher promise, then any such promise is
//! acknowledged after step 4 was, and its proposer sees the new value in its own step 3. This holds
//! only for *acknowledged* puts: one that a get merely shows may be on a single replica, which the
//! next get misses.
//!
//! # Reads and failed conditions
//!
//! For the same reason, a value that was only read may still vanish. A read or a failed condition
//! therefore finishes a round with the unchanged value, and then marks the value as decided. Later
//! reads take a single get, and so do failed conditions while no other round has begun (A2).
//!
//! # Retries
//!
//! A proposer that loses its round in step 5 cannot tell whether the winner built on its value. The
//! record therefore lists the ballots of its latest [`KEPT_WRITES`] writes. In its next round the
//! proposer either finds its write there, or knows that it was not applied, or, if the list no
//! longer reaches back far enough, reports an unknown outcome (A4). It needs no further round if
//! its write is listed in a value that is marked as decided.
//!
//! # Caveats
//!
//! - Nothing else may write or delete the key, and its bucket must keep siblings (A3).
//! - A deleted value keeps its record, because its ballots still fence off older rounds (A5).
//! - There is no progress without a strict quorum (A6), and competing proposers can interrupt each
//!   other indefinitely. [`drive`] makes that unlikely: it waits for a round that is under way, and
//!   backs off at [`Step::Retry`]. Safety depends on neither.
//!
//! [CASPaxos]: https://arxiv.org/abs/1802.07000

#![no_std]

extern crate alloc;

mod config;
mod executor;
mod pacing;
mod proposer;
mod record;

pub use config::{Config, Mutant};
pub use executor::{Failure, Store, drive};
pub use proposer::{Outcome, Proposer, ProposerId, Step, Update};
pub use record::{DecodeError, KEPT_WRITES, MAX_OVERHEAD, Record, Versioned};

/// The path and text of each source file of this build. Only `cargo verify` links them.
#[doc(hidden)]
pub const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));
