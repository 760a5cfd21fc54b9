//! Chunking: splits long messages for transmission and reassembles them.
//!
//! Merges are never refused, so objects of any size must be transferable. A long message is sent as
//! a sequence of chunks and processed when the last one arrives. An [`Assembler`] buffers one
//! message at a time, and allocates only for chunks that it has received.

use cartwheel_rpc::{codec::Bytes, service::Chunk};

/// Splits an encoded message into chunks of at most `chunk_bytes`.
pub(crate) fn split(message: Vec<u8>, chunk_bytes: usize) -> Vec<Chunk> {
    if message.len() <= chunk_bytes {
        return vec![Chunk::Whole(message.into())];
    }
    let mut chunker = Chunker::new(message, chunk_bytes);
    let mut chunks = Vec::new();
    while !chunker.is_done() {
        chunks.push(chunker.next_chunk());
    }
    chunks
}

/// A long message that is being sent. Chunks are copied out on demand.
#[derive(Debug)]
pub(crate) struct Chunker {
    message: Vec<u8>,
    chunk_bytes: usize,
    /// The number of chunks sent so far.
    parts: u32,
}

impl Chunker {
    pub(crate) fn new(message: Vec<u8>, chunk_bytes: usize) -> Self {
        Self { message, chunk_bytes, parts: 0 }
    }

    /// The whole message.
    pub(crate) fn message(&self) -> &[u8] {
        &self.message
    }

    /// Returns whether all chunks have been sent.
    pub(crate) fn is_done(&self) -> bool {
        self.sent_bytes() >= self.message.len()
    }

    /// Returns the next chunk, or an empty one past the end of the message.
    pub(crate) fn next_chunk(&mut self) -> Chunk {
        let rest = self.message.get(self.sent_bytes()..).unwrap_or_default();
        let bytes = Bytes(rest[..rest.len().min(self.chunk_bytes)].to_vec());
        let number = self.parts;
        self.parts += 1;
        if self.is_done() { Chunk::Last { number, bytes } } else { Chunk::Part { number, bytes } }
    }

    /// Starts again at the first chunk.
    pub(crate) fn rewind(&mut self) {
        self.parts = 0;
    }

    fn sent_bytes(&self) -> usize {
        self.parts as usize * self.chunk_bytes
    }
}

/// Reassembles the chunked messages of one connection.
#[derive(Debug, Default)]
pub(crate) struct Assembler {
    parts: u32,
    bytes: Vec<u8>,
}

impl Assembler {
    /// Adds a chunk, and returns the message if it is now complete.
    pub(crate) fn add(&mut self, chunk: Chunk) -> Result<Option<Vec<u8>>, OutOfOrder> {
        let (number, bytes, is_last) = match chunk {
            Chunk::Whole(Bytes(message)) => return Ok(Some(message)),
            Chunk::Part { number, bytes } => (number, bytes, false),
            Chunk::Last { number, bytes } => (number, bytes, true),
        };
        if number != self.parts {
            return Err(OutOfOrder { expected: self.parts, found: number });
        }
        self.bytes.extend_from_slice(&bytes.0);
        self.parts += 1;
        if !is_last {
            return Ok(None);
        }
        self.parts = 0;
        Ok(Some(std::mem::take(&mut self.bytes)))
    }
}

/// A chunk was skipped or duplicated.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("expected chunk {expected} of a message, got chunk {found}")]
pub(crate) struct OutOfOrder {
    expected: u32,
    found: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(len: usize) -> Vec<u8> {
        (0..len).map(|at| at as u8).collect()
    }

    #[test]
    fn split_message_is_reassembled_at_its_last_part() {
        for len in [0, 1, 9, 10, 11, 20, 95] {
            let mut assembler = Assembler::default();
            let mut chunks = split(message(len), 10);
            let last = chunks.pop().expect("there is always a chunk");
            assert_eq!(chunks.len(), len.saturating_sub(1) / 10);
            for chunk in chunks {
                assert_eq!(assembler.add(chunk), Ok(None));
                let short = Chunk::Whole(message(3).into());
                assert_eq!(assembler.add(short), Ok(Some(message(3))), "others pass in between");
            }
            assert_eq!(assembler.add(last), Ok(Some(message(len))));
        }
    }

    #[test]
    fn missing_or_duplicate_chunk_is_rejected() {
        let chunks = split(message(30), 10);
        let mut assembler = Assembler::default();
        assert_eq!(assembler.add(chunks[0].clone()), Ok(None));
        let refused = Err(OutOfOrder { expected: 1, found: 2 });
        assert_eq!(assembler.add(chunks[2].clone()), refused);
        let refused = Err(OutOfOrder { expected: 1, found: 0 });
        assert_eq!(assembler.add(chunks[0].clone()), refused);
    }
}
