//! Histories and verdicts.
//!
//! A history is a list of [`Event`]s in Jepsen's sense: the operations of clients, their outcomes,
//! and the doings of the nemesis. It is stored as JSON lines (ours) or EDN (Jepsen's). Four
//! checkers give a verdict on it: [`cart`] (additions to shopping carts, with removals),
//! [`writable`] (whether writes were taken whenever they could be), [`set`] and [`set_full`]
//! (Jepsen's own, with their definitions, result keys and blind spots).
//!
//! This package depends on no other of the workspace, so that it cannot share a bug with the
//! protocol that it checks.

mod checkers;
mod format;
mod history;
mod verdict;

pub use checkers::{Checker, Judgement, cart, duplicates, set, set_full, writable};
pub use format::{Format, HistoryWriter, JsonLines, ReadError, read_history, write_edn};
pub use history::{Event, EventType, Float, Process, Value};
pub use verdict::Verdict;
