//! Timeouts and size limits of connections.

use std::time::Duration;

/// Limits in time and space. [`Limits::default`] gives numbers to start from.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Limits {
    /// The time limit of connecting.
    pub(crate) connect: Duration,
    /// The time limit of the handshake, on either side.
    pub(crate) handshake: Duration,
    /// The time limit of a peer's acknowledgement of a batch, beside the time that the batch takes
    /// on the slowest link; after it the connection is given up.
    pub(crate) deliver: Duration,
    /// The bytes per second that a link carries at least.
    pub(crate) min_bytes_per_s: u32,
    /// The first pause before a peer is dialled again; it doubles.
    pub(crate) min_backoff: Duration,
    /// The longest pause before a peer is dialled again.
    pub(crate) max_backoff: Duration,
    /// The limit of queued messages for one peer.
    pub(crate) queued_messages: usize,
    /// The limit of queued bytes for one peer: of messages up to the length of a batch, and of
    /// longer ones as much again. A single message is queued however long it is, if no other of its
    /// kind is queued.
    pub(crate) queued_bytes: usize,
    /// The bytes of messages in one batch, if it holds more than one message.
    pub(crate) batch_bytes: usize,
    /// The limit of batches in flight to one peer.
    pub(crate) batches_in_flight: usize,
    /// The bytes in flight to one peer above which no more are sent.
    pub(crate) bytes_in_flight: usize,
    /// The bytes of a piece of a split message. Well below the limit of a frame.
    pub(crate) piece_bytes: usize,
    /// The limit of a server's connections; some more are kept for peers.
    pub(crate) connections: usize,
    /// The limit of client requests in flight; more are refused as *overloaded*.
    pub(crate) requests_in_flight: usize,
    /// The longest that a client's call may take, whatever its own deadline.
    pub(crate) request: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(1),
            deliver: Duration::from_secs(2),
            min_bytes_per_s: 128 << 10,
            min_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_millis(500),
            queued_messages: 65_536,
            queued_bytes: 64 << 20,
            batch_bytes: 256 << 10,
            batches_in_flight: 24,
            bytes_in_flight: 4 << 20,
            piece_bytes: 1 << 20,
            connections: 4_096,
            requests_in_flight: 8_192,
            request: Duration::from_secs(30),
        }
    }
}
