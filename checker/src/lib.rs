//! Jepsen-style histories, and the checkers that give a verdict on them.
//!
//! A history is a list of [`Event`]s: client invocations, their completions, and the operations of
//! the nemesis. It is stored as JSON or as Jepsen's EDN; [`read_events`] streams both. Each
//! checker returns a [`Verdict`] of valid, invalid or unknown:
//!
//! | checker | property |
//! | --- | --- |
//! | [`cart`] | no acknowledged cart addition is lost, and removed ones stay removed |
//! | [`cas_register`] | reads, writes and compare-and-set operations are linearizable |
//! | [`writable`] | writes succeed whenever a quorum is available |
//! | [`set`], [`set_full`] | Jepsen's checkers of these names, with the same result keys |
//! | [`duplicates`] | no read returns an element twice |
//!
//! The modules import downwards: `checkers` → `format` → `history`, and `checkers` → `verdict`. The
//! crate depends on no other crate of the workspace, so it cannot share a bug with the protocol
//! that it checks. It reads plain UTF-8, unless a [`HistoryFile`] comes with a decoder.
//!
//! # Example
//!
//! A client adds an item to a cart and gets an acknowledgement, so the final read must return it:
//!
//! ```
//! use cartwheel_checker::{
//!     Event, EventType, Verdict,
//!     cart::{self, CartValue, Item},
//! };
//!
//! let milk = Item::new("a1", "milk", 1);
//! let add = CartValue::Add { cart: "alice".into(), item: milk.clone() };
//! let read = |items| CartValue::Read { cart: "alice".into(), items };
//! let history = |final_items: Vec<Item>| {
//!     [
//!         Event::cart(EventType::Invoke, 0, add.clone()),
//!         Event::cart(EventType::Ok, 0, add.clone()),
//!         Event::cart(EventType::Invoke, 1, read(None)).with_final(),
//!         Event::cart(EventType::Ok, 1, read(Some(final_items))).with_final(),
//!     ]
//! };
//!
//! let complete = history(vec![milk]);
//! assert_eq!(cart::check(&complete).valid, Verdict::Valid);
//!
//! // An empty final read means that the acknowledged addition was lost.
//! let results = cart::check(&history(Vec::new()));
//! assert_eq!(results.valid, Verdict::Invalid);
//! assert_eq!(results.lost, ["a1"]);
//!
//! // Without a final read, the history is inconclusive.
//! assert_eq!(cart::check(&complete[..2]).valid, Verdict::Unknown);
//! ```

mod checkers;
mod format;
mod history;
mod verdict;

pub use checkers::{cart, cas_register, duplicates, set, set_full, writable};
pub use format::{
    Decode, Events, HistoryFile, HistoryWriter, JsonLines, ReadError, limits, read_events,
    read_history, write_edn,
};
pub use history::{Event, EventType, Float, Process, Value};
pub use verdict::Verdict;
