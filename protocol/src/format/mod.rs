//! Formats: the encodings of records, messages, requests and layouts.
//!
//! Every stored record and every frame begins with one byte, the number of its format. Each format
//! has types of its own, never the live ones: the encoding is positional, so a field that
//! is added to a live type must not move what older builds read. Golden bytes of each format are
//! committed and decoded by a test.
//!
//! Decoding is total: any bytes give a value or a [`DecodeError`] that names what is wrong, never a
//! panic, and what is decoded keeps the invariants of its type (sorted, distinct, valid names).
//!
//! Two nodes speak the highest format that both know ([`Formats::highest_common`]); only disjoint
//! ranges are refused, and the refusal names both.

mod context;
mod mirror;
mod record_key;

use core::fmt;

use crate::versions::context::DamagedContext;

pub use self::{
    mirror::*,
    record_key::{parse_record_key, record_key_bytes},
};

/// A range of formats, both ends included.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Formats {
    /// The number of the oldest format.
    pub oldest: u8,
    /// The number of the newest format.
    pub newest: u8,
}

/// The error of two sides that know no common format.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DisjointFormats {
    /// The formats that this side speaks.
    pub ours: Formats,
    /// The formats that the other side speaks.
    pub theirs: Formats,
}

/// The reason for which bytes could not be decoded.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DecodeError {
    /// There are no bytes, not even the format's number.
    Empty,
    /// The first byte names a format that this build does not read.
    Format(u8),
    /// The bytes end early, or no value has this encoding.
    Malformed {
        /// The type that was read.
        what: &'static str,
        /// The codec's error.
        why: postcard::Error,
    },
    /// Bytes are left over after the value.
    Trailing {
        /// The type that was read.
        what: &'static str,
        /// The number of bytes left.
        bytes: usize,
    },
    /// A context in the value is cut short or changed.
    DamagedContext,
    /// A value was read that breaks this invariant.
    Invalid(&'static str),
}

impl Formats {
    /// The formats that this build speaks.
    pub const SPOKEN: Self = Self { oldest: VERSION, newest: VERSION };

    /// The highest format in both ranges, or an error that names both.
    pub fn highest_common(self, theirs: Self) -> Result<u8, DisjointFormats> {
        let newest = self.newest.min(theirs.newest);
        let oldest = self.oldest.max(theirs.oldest);
        if oldest <= newest { Ok(newest) } else { Err(DisjointFormats { ours: self, theirs }) }
    }
}

impl fmt::Display for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "{}", self.oldest)
        } else {
            write!(f, "{} to {}", self.oldest, self.newest)
        }
    }
}

impl fmt::Display for DisjointFormats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no common format: this side speaks {}, the other {}", self.ours, self.theirs)
    }
}

impl core::error::Error for DisjointFormats {}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("no bytes, not even the format's number"),
            Self::Format(format) => {
                write!(f, "format {format}; this build reads {}", VERSION)
            }
            Self::Malformed { what, why } => write!(f, "not a {what}: {why}"),
            Self::Trailing { what, bytes } => write!(f, "{bytes} bytes left over after a {what}"),
            Self::DamagedContext => DamagedContext.fmt(f),
            Self::Invalid(why) => f.write_str(why),
        }
    }
}

impl core::error::Error for DecodeError {}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn two_ranges_speak_the_highest_common_format() {
        let range = |oldest, newest| Formats { oldest, newest };
        assert_eq!(range(1, 3).highest_common(range(2, 7)), Ok(3));
        assert_eq!(range(2, 7).highest_common(range(1, 3)), Ok(3));
        assert_eq!(range(1, 1).highest_common(range(1, 1)), Ok(1));
    }

    #[test]
    fn disjoint_ranges_are_refused_and_both_are_named() {
        let ours = Formats { oldest: 1, newest: 2 };
        let theirs = Formats { oldest: 3, newest: 3 };
        let refused = ours.highest_common(theirs).expect_err("1 to 2 and 3 have nothing in common");
        assert_eq!(refused, DisjointFormats { ours, theirs });
        assert_eq!(refused.to_string(), "no common format: this side speaks 1 to 2, the other 3");
    }
}
