//! Bundle: several reads of a busy client in one call.
//!
//! A call has one answer, so its reads wait for each other. A node therefore gives up those that
//! take much longer than the first, and the client sends them again alone. A write cannot be given
//! up or sent again, and always has a call of its own.

use serde::{Deserialize, Serialize};

use crate::{
    codec::{Answer, Bytes},
    service::RequestError,
};

/// The limit of reads in a bundle. A node ignores what follows them.
pub const MAX_READS: usize = 32;

/// Encoded reads, each after its length. They stay one piece on the wire, so that a frame of a
/// million empty ones takes no more memory than its bytes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Bundle(Bytes);

/// The answers to a bundle's reads, in their order; `None` for a read that was given up.
pub type BundleAnswers = Vec<Option<Result<Answer, RequestError>>>;

impl Bundle {
    /// Bundles encoded reads, each shorter than 64 KiB.
    ///
    /// # Panics
    /// If one is longer.
    pub fn of<'a>(reads: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut bytes = Vec::new();
        for read in reads {
            let length = u16::try_from(read.len()).expect("a long read goes alone");
            bytes.extend_from_slice(&length.to_be_bytes());
            bytes.extend_from_slice(read);
        }
        Self(Bytes(bytes))
    }

    /// Lists the reads, up to [`MAX_READS`] or to one that is cut short.
    pub fn reads(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.0.0.as_slice();
        let next = move || {
            let (length, after) = rest.split_first_chunk()?;
            let read;
            (read, rest) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
            Some(read)
        };
        std::iter::from_fn(next).take(MAX_READS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_fixed_and_only_whole_reads_within_the_limit_are_listed() {
        let reads = [&b"ab"[..], b"", b"c"];
        let mut bundle = Bundle::of(reads);
        assert_eq!(postcard::to_allocvec(&bundle), Ok(b"\x09\0\x02ab\0\0\0\x01c".to_vec()));
        assert!(bundle.reads().eq(reads));
        bundle.0.0.pop();
        assert!(bundle.reads().eq(reads.into_iter().take(2)));
        assert_eq!(Bundle(Bytes(vec![0; 1_000])).reads().count(), MAX_READS);
    }
}
