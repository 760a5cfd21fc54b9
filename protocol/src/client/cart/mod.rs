//! What a client sees of a shopping cart: its lines, and its own recent changes.
//!
//! Replicas store and merge only additions and cancelled ids. A client groups the additions of a
//! read into [`Line`]s (rule C2), after its [`Session`] has filled in what the read missed (rule
//! C3). Neither changes what is stored.

mod line;
mod session;

pub use self::{
    line::{Line, lines},
    session::{InvalidToken, MAX_TOKEN_BYTES, Session, SessionRead},
};
