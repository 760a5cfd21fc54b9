//! Refusal log: counts refused connections and undecodable data, and deduplicates their warnings.
//!
//! A refused peer keeps reconnecting about twice per second, so each reason is logged only once per
//! sender. Decoding errors can differ every time, so only the first one per sender is logged. A
//! flood can vary both its address and its reason, so these warnings also have a rate limit.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use cartwheel_protocol::{id::NodeId, membership::Run};
use cartwheel_rpc::handshake::HandshakeError;
use parking_lot::Mutex;

use crate::system::log::RateLimit;

/// Maximum number of remembered warnings. At the limit the set is cleared, so warnings may repeat.
const MAX_REMEMBERED: usize = 1_024;
/// Maximum number of warnings per minute. One that is held back is logged when it recurs.
const MAX_PER_MINUTE: usize = 20;

/// The sender of a refused connection or of undecodable bytes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Sender {
    /// A client, or a connection that did not complete the handshake.
    At(IpAddr),
    /// A peer, identified by node id because several peers may share an IP address.
    Peer(NodeId),
}

impl fmt::Display for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(address) => write!(f, "{address}"),
            Self::Peer(node) => write!(f, "{node}"),
        }
    }
}

/// A server's counts of refusals, and the reasons that it has logged.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    connections: AtomicU64,
    undecodable: AtomicU64,
    logged: Mutex<Logged>,
}

#[derive(Debug, Default)]
struct Logged {
    reasons: BTreeSet<(Sender, String)>,
    rate: RateLimit<MAX_PER_MINUTE>,
}

impl Logged {
    /// Remembers a reason, and returns whether it is new.
    fn insert(&mut self, reason: (Sender, String)) -> bool {
        if self.reasons.len() >= MAX_REMEMBERED {
            self.reasons.clear();
        }
        self.reasons.insert(reason)
    }
}

/// The deduplication key shared by all decoding errors.
const UNDECODABLE: &str = "undecodable";

impl Refusals {
    /// The number of refused connections.
    pub(crate) fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// The number of times that bytes could not be decoded.
    pub(crate) fn undecodable(&self) -> u64 {
        self.undecodable.load(Ordering::Relaxed)
    }

    /// Counts a refused connection, and logs it if its sender was not refused for that reason
    /// before.
    pub(crate) fn note_connection(&self, from: SocketAddr, error: &HandshakeError) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        match error {
            HandshakeError::Io(_) => {
                tracing::debug!(%from, %error, "a connection without handshake");
            }
            HandshakeError::Timeout(_)
            | HandshakeError::Malformed(_)
            | HandshakeError::Refused(_)
            | HandshakeError::OlderRun(_)
            | HandshakeError::WrongNode { .. } => {
                if self.should_warn(Sender::At(from.ip()), error.to_string()) {
                    tracing::warn!(%from, %error, "a connection was refused");
                }
            }
        }
    }

    /// Counts a decoding error, and logs a warning if it is the sender's first.
    pub(crate) fn note_undecodable(&self, from: Sender, error: &dyn fmt::Display) {
        self.undecodable.fetch_add(1, Ordering::Relaxed);
        if self.should_warn(from, UNDECODABLE.to_owned()) {
            let note =
                "received undecodable data; further errors from this sender are only counted";
            tracing::warn!(%from, %error, "{note}");
        } else {
            tracing::debug!(%from, %error, "received undecodable data");
        }
    }

    /// Warns that another process claims this node's id, once per incarnation of that process.
    /// Only a node can cause this warning, so it is exempt from the rate limit.
    pub(crate) fn note_duplicate(&self, address: &str, run: Run) {
        let node = format!("{} at {address}", run.incarnation);
        if self.logged.lock().insert((Sender::At(IpAddr::from([0, 0, 0, 0])), node)) {
            tracing::warn!(
                address, %run,
                "another process claims this node's id and is waiting for this one to stop: its \
                 store is a copy of this one's, or it is this node's successor"
            );
        }
    }

    /// Logs that an open connection is closed, because its certificate would be refused by now.
    pub(crate) fn note_distrusted(&self, from: Sender, why: &dyn fmt::Display) {
        if self.should_warn(from, why.to_string()) {
            tracing::warn!(%from, %why, "closing a connection whose certificate is not trusted");
        }
    }

    fn should_warn(&self, from: Sender, reason: String) -> bool {
        let reason = (from, reason);
        let mut logged = self.logged.lock();
        !logged.reasons.contains(&reason)
            && logged.rate.allows(Instant::now())
            && logged.insert(reason)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, atomic::AtomicUsize};

    use tracing::{Event, Level, Metadata, Subscriber, span};

    use super::*;

    fn at(last: u8) -> Sender {
        Sender::At(IpAddr::from([10, 0, 0, last]))
    }

    /// A subscriber that counts warnings.
    #[derive(Clone, Default)]
    struct Warnings(Arc<AtomicUsize>);

    impl Subscriber for Warnings {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() == Level::WARN
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

        fn event(&self, _: &Event<'_>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }

        fn enter(&self, _: &span::Id) {}

        fn exit(&self, _: &span::Id) {}
    }

    /// Returns the number of warnings logged by `during`.
    fn warnings(during: impl FnOnce()) -> usize {
        let warnings = Warnings::default();
        tracing::subscriber::with_default(warnings.clone(), during);
        warnings.0.load(Ordering::Relaxed)
    }

    #[test]
    fn a_reason_is_new_once_for_each_sender() {
        let refusals = Refusals::default();
        assert!(refusals.should_warn(at(1), "why".to_owned()));
        assert!(!refusals.should_warn(at(1), "why".to_owned()));
        assert!(refusals.should_warn(at(2), "why".to_owned()));
        assert!(refusals.should_warn(at(1), "another".to_owned()));
        assert!(refusals.should_warn(Sender::Peer(NodeId(1)), "why".to_owned()));
    }

    #[test]
    fn the_memory_for_reasons_is_bounded() {
        let mut logged = Logged::default();
        for number in 0..3 * MAX_REMEMBERED {
            assert!(logged.insert((at(1), number.to_string())));
            assert!(logged.reasons.len() <= MAX_REMEMBERED);
        }
    }

    #[test]
    fn flood_from_many_addresses_is_counted_and_does_not_fill_the_log() {
        let refusals = Refusals::default();
        let logged = warnings(|| {
            for host in 0..5_000_u32 {
                let from = SocketAddr::from((host.to_be_bytes(), 1));
                refusals.note_connection(from, &HandshakeError::Malformed("why"));
            }
        });
        assert_eq!((refusals.connections(), logged), (5_000, MAX_PER_MINUTE));
    }

    #[test]
    fn every_refused_connection_is_counted_and_its_reason_is_logged_once() {
        let refusals = Refusals::default();
        let from = SocketAddr::from(([10, 0, 0, 1], 1));
        let logged = warnings(|| {
            for why in ["one", "one", "other"] {
                refusals.note_connection(from, &HandshakeError::Malformed(why));
            }
        });
        assert_eq!((refusals.connections(), refusals.undecodable(), logged), (3, 0, 2));
    }

    #[test]
    fn decoding_errors_are_counted_and_logged_once_per_sender() {
        let refusals = Refusals::default();
        let senders = [at(1), at(2), Sender::Peer(NodeId(1)), Sender::Peer(NodeId(2))];
        let logged = warnings(|| {
            for length in 0..5 {
                for sender in senders {
                    refusals.note_undecodable(sender, &format!("a frame of {length} bytes"));
                }
            }
        });
        assert_eq!((refusals.connections(), refusals.undecodable(), logged), (0, 20, 4));
    }
}
