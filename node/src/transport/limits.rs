//! Timeouts and size limits of connections.

use std::time::Duration;

use cartwheel_protocol::limits::MIN_BYTES_PER_S;

/// Timeouts and size limits for the transport and the RPC server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Limits {
    /// The TCP connect timeout.
    pub(crate) connect: Duration,
    /// The handshake timeout, on either side.
    pub(crate) handshake: Duration,
    /// The acknowledgement timeout of a batch, in addition to its transfer time at
    /// `min_bytes_per_s`. On expiry the connection is closed.
    pub(crate) deliver: Duration,
    /// The idle time after which a connection to a peer is probed with an empty batch.
    pub(crate) probe: Duration,
    /// The minimum supported link bandwidth.
    pub(crate) min_bytes_per_s: u32,
    /// The initial reconnect delay, which doubles after each failure.
    pub(crate) min_backoff: Duration,
    /// The maximum reconnect delay.
    pub(crate) max_backoff: Duration,
    /// Maximum queued messages per peer.
    pub(crate) queued_messages: usize,
    /// Maximum queued bytes per peer, applied separately to messages up to `batch_bytes` and to
    /// longer ones. A message may exceed the limit if no other message of its class is queued.
    pub(crate) queued_bytes: usize,
    /// Maximum size of a batch with more than one message.
    pub(crate) batch_bytes: usize,
    /// Maximum batches in flight per peer, for every 10 ms of its round trip.
    pub(crate) batches_in_flight: usize,
    /// Sending to a peer pauses when this many bytes are in flight.
    pub(crate) bytes_in_flight: usize,
    /// The chunk size for long messages, well below the maximum frame size.
    pub(crate) chunk_bytes: usize,
    /// Number of established incoming connections from which new clients are refused.
    pub(crate) connections: usize,
    /// Additional incoming connections: half for peers, and half for handshakes. At least 2.
    pub(crate) spare_connections: usize,
    /// Maximum client requests in flight; more are refused as *overloaded*.
    pub(crate) requests_in_flight: usize,
    /// Upper bound on the timeout of a client request.
    pub(crate) request: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(1),
            deliver: Duration::from_secs(2),
            probe: Duration::from_secs(10),
            min_bytes_per_s: MIN_BYTES_PER_S,
            min_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_millis(500),
            queued_messages: 65_536,
            queued_bytes: 64 << 20,
            batch_bytes: 256 << 10,
            batches_in_flight: 48,
            bytes_in_flight: 4 << 20,
            chunk_bytes: 1 << 20,
            connections: 4_096,
            spare_connections: 1_024,
            requests_in_flight: 8_192,
            request: Duration::from_secs(30),
        }
    }
}
