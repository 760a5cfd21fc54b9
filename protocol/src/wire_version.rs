//! Wire versions (rule U1): the formats that this build supports. The two sides of a handshake use
//! the highest that both support.

use core::fmt;

/// The version that introduced every encoding and command of this crate, and most of its messages.
/// The numbers 1 and 2 were never released, and are refused.
pub const BASE_VERSION: u8 = 3;
/// The version that introduced digest reads.
pub(crate) const DIGEST_READ_VERSION: u8 = 5;
/// The version that introduced the upload of a request that is longer than an RPC frame.
pub const UPLOAD_VERSION: u8 = 6;

/// An inclusive range of format versions.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Formats {
    /// The oldest version in the range.
    pub oldest: u8,
    /// The newest version in the range.
    pub newest: u8,
}

/// The error returned when two peers support no common format.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct DisjointFormats {
    /// The formats that this side supports.
    pub ours: Formats,
    /// The formats that the peer supports.
    pub theirs: Formats,
}

impl Formats {
    /// The versions that this build supports, on the wire and on disk. Version 4 changes only how a
    /// node stores large carts, version 5 adds the messages of digest reads, and version 6 uploads.
    pub const SUPPORTED: Self = Self { oldest: 3, newest: 6 };

    /// Returns the highest format in both ranges.
    ///
    /// # Errors
    /// Fails if the ranges do not overlap.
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

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn highest_common_format_is_chosen() {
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
