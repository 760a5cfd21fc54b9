//! Text that other people and programs wrote.
//!
//! Every text file but PEM is read through [`Decoder`]. It is UTF-8, or UTF-16 with a byte-order
//! mark, as PowerShell writes it. Malformed text is an error, because a replacement character could
//! make two different values equal.
//!
//! Text on its way to a terminal or a CI log goes through [`printable`], and through
//! [`mask_credentials`] or [`mask_secrets`] if it may quote a password.

mod decode;
mod secrets;
mod terminal;

pub use decode::{Decoder, decode, read, read_toml};
pub use secrets::{mask_credentials, mask_secrets};
pub use terminal::{PrintableWriter, one_line, printable};
