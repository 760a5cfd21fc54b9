//! Histories: the events that a test records, independent of any file format or checker.
//!
//! An [`Event`] is an operation in Jepsen's sense: an invocation, or its completion with type `ok`,
//! `fail` or `info`. Its payload is an untyped [`Value`]; [`cart`] is the typed form of the payload
//! of cart operations, and [`cas_register`] that of operations on registers.

pub(crate) mod cart;
pub(crate) mod cas_register;
mod event;
mod value;

pub use event::{Event, EventType, Process};
pub(crate) use value::duplicate_key;
pub use value::{Float, Value};
