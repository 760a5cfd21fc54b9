//! Pieces: long messages are cut for the wire and put together again.
//!
//! Merges are never refused, so nothing bounds an object, and whatever a merge yields must be
//! transferable. A message longer than a piece is cut, sent in order, and handled whole when the
//! last part has arrived. A receiver holds the parts of at most one message for each connection,
//! and only parts that arrived.

use cartwheel_rpc::{codec::Bytes, service::Piece};

/// Cuts an encoded message into pieces of at most `piece_bytes`.
pub(crate) fn split(message: Vec<u8>, piece_bytes: usize) -> Vec<Piece> {
    if message.len() <= piece_bytes {
        return vec![Piece::Whole(message.into())];
    }
    let mut cut = Cut::new(message, piece_bytes);
    let mut pieces = Vec::new();
    while !cut.is_over() {
        pieces.push(cut.next_part());
    }
    pieces
}

/// A long message that is being sent. Each part is copied when its turn has come.
#[derive(Debug)]
pub(crate) struct Cut {
    message: Vec<u8>,
    piece_bytes: usize,
    /// The number of parts that were sent.
    parts: u32,
}

impl Cut {
    pub(crate) fn new(message: Vec<u8>, piece_bytes: usize) -> Self {
        Self { message, piece_bytes, parts: 0 }
    }

    /// The whole message.
    pub(crate) fn message(&self) -> &[u8] {
        &self.message
    }

    /// Whether all parts were sent.
    pub(crate) fn is_over(&self) -> bool {
        self.sent_bytes() >= self.message.len()
    }

    /// The next part; an empty one after the last.
    pub(crate) fn next_part(&mut self) -> Piece {
        let rest = self.message.get(self.sent_bytes()..).unwrap_or_default();
        let bytes = Bytes(rest[..rest.len().min(self.piece_bytes)].to_vec());
        let number = self.parts;
        self.parts += 1;
        if self.is_over() { Piece::Last { number, bytes } } else { Piece::Part { number, bytes } }
    }

    fn sent_bytes(&self) -> usize {
        self.parts as usize * self.piece_bytes
    }
}

/// Puts the parts of one connection's messages together.
#[derive(Debug, Default)]
pub(crate) struct Assembler {
    parts: u32,
    bytes: Vec<u8>,
}

impl Assembler {
    /// Adds a piece; returns a message if it is complete now.
    pub(crate) fn add(&mut self, piece: Piece) -> Result<Option<Vec<u8>>, OutOfOrder> {
        let (number, bytes, is_last) = match piece {
            Piece::Whole(Bytes(message)) => return Ok(Some(message)),
            Piece::Part { number, bytes } => (number, bytes, false),
            Piece::Last { number, bytes } => (number, bytes, true),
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

/// A part is missing, or one came twice.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("part {found} of a message came where part {expected} should be")]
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
            let mut pieces = split(message(len), 10);
            let last = pieces.pop().expect("there is always a piece");
            assert_eq!(pieces.len(), len.saturating_sub(1) / 10);
            for piece in pieces {
                assert_eq!(assembler.add(piece), Ok(None));
                let short = Piece::Whole(message(3).into());
                assert_eq!(assembler.add(short), Ok(Some(message(3))), "others pass in between");
            }
            assert_eq!(assembler.add(last), Ok(Some(message(len))));
        }
    }

    #[test]
    fn a_part_that_is_missing_or_comes_twice_is_refused() {
        let pieces = split(message(30), 10);
        let mut assembler = Assembler::default();
        assert_eq!(assembler.add(pieces[0].clone()), Ok(None));
        let refused = Err(OutOfOrder { expected: 1, found: 2 });
        assert_eq!(assembler.add(pieces[2].clone()), refused);
        let refused = Err(OutOfOrder { expected: 1, found: 0 });
        assert_eq!(assembler.add(pieces[0].clone()), refused);
    }
}
