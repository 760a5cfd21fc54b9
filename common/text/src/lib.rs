//! Text that other people and programs wrote.
//!
//! Every text file but PEM is read through [`Decoder`]. It is UTF-8, or UTF-16 with a byte-order
//! mark, as PowerShell writes it. Malformed text is an error, because a replacement character could
//! make two different values equal.
//!
//! Text on its way to a terminal or a CI log goes through [`printable`].

mod decode;
mod terminal;

pub use decode::{Decoder, decode, read, read_toml};
pub use terminal::{PrintableWriter, one_line, printable};
