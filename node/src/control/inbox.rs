//! Inbox of the control thread. Events that may be dropped are bounded; all other kinds are rare.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    Report,
    id::{AddId, NodeId},
    membership::{Evidence, LastSeenIncarnation, Stamped},
};
use cartwheel_rpc::{
    connect::ConnectionError,
    handshake::{HandshakeError, Refused},
    members::{Command, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
};
use metrics::Counter;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Checked, Survey};
use crate::{metrics::dropped, sync::Gate, transport::PeerEvents};

/// Maximum queued failure detector events. Dropping one is safe, since later traffic repeats it.
const MAX_EVIDENCE: usize = 1_024;
/// Maximum queued gossip messages. Dropping one is safe, since gossip is periodic.
const MAX_MESSAGES: usize = 1_024;
/// Maximum queued requests from clients and operators.
const MAX_REQUESTS: usize = 64;

/// Event for the control thread.
pub(crate) enum ControlEvent {
    /// A peer responded or timed out.
    Evidence(Evidence),
    /// The connection to a peer has opened or closed.
    Connection { node: NodeId, is_open: bool },
    /// The handshake with a peer took this long.
    RoundTrip(NodeId, Duration),
    /// A membership message from a peer.
    Message { from: NodeId, message: Stamped },
    /// A shard's report on its own state.
    Report { shard: u16, report: Report },
    /// Some nodes have newer views: see [`Newer`].
    Newer,
    /// A peer has connected and announced its incarnation and address.
    Greeted(LastSeenIncarnation),
    /// A probe has found this node at the address of a seed.
    Seed(LastSeenIncarnation),
    /// No seed has this address any longer.
    SeedGone(Arc<str>),
    /// A peer refused this node because it has seen an incarnation that the local store lacks.
    Displaced(LastSeenIncarnation),
    /// Request for the members and their state.
    Members { reply: oneshot::Sender<Members> },
    /// Request to stage changes, or to preview them only.
    Stage {
        changes: Vec<NewChange>,
        only_plan: bool,
        survey: Option<Survey>,
        reply: oneshot::Sender<StageResult>,
    },
    /// This node may stage its own join.
    Join(Command),
    /// Request to start a reap run, which may collect cancelled add ids up to `up_to`.
    Reap { up_to: Option<AddId>, reply: oneshot::Sender<Result<(), ReapError>> },
    /// Request for the progress of the reap run.
    Reaping { reply: oneshot::Sender<ReapSeen> },
    /// The committer has made more of the control thread's writes durable.
    Durable,
    /// Persists the peers' last seen incarnations before a graceful shutdown (rule I3).
    SaveIncarnations,
    /// Stops the thread after all earlier events.
    Stop,
}

/// The result of a request to stage changes.
pub(crate) type StageResult = Result<Checked, StageError>;

/// Peers that shards have seen using a newer view. A set bounds the memory by the cluster size
/// without dropping any report.
type Newer = Mutex<BTreeSet<NodeId>>;

/// Sending end of the inbox, for any thread. It never blocks.
#[derive(Clone)]
pub(crate) struct ControlInbox {
    sender: Sender<ControlEvent>,
    gates: Arc<Gates>,
    dropped: [Counter; 2],
}

struct Gates {
    evidence: Gate,
    messages: Gate,
    requests: Gate,
    newer: Newer,
}

/// Receiving end of the inbox.
pub(crate) struct ControlReceiver {
    receiver: Receiver<ControlEvent>,
    gates: Arc<Gates>,
}

/// Creates both ends of the control thread's inbox.
pub(crate) fn inbox() -> (ControlInbox, ControlReceiver) {
    let (sender, receiver) = mpsc::channel();
    let gates = Arc::new(Gates {
        evidence: Gate::new(MAX_EVIDENCE),
        messages: Gate::new(MAX_MESSAGES),
        requests: Gate::new(MAX_REQUESTS),
        newer: Newer::default(),
    });
    let dropped = [dropped("evidence"), dropped("gossip")];
    (ControlInbox { sender, gates: gates.clone(), dropped }, ControlReceiver { receiver, gates })
}

impl ControlInbox {
    /// Queues a shard's report.
    pub(crate) fn report(&self, shard: u16, report: Report) {
        match report {
            Report::Responded(node) => self.evidence(Evidence::Responded(node)),
            Report::Silent(node) => self.evidence(Evidence::Silent(node)),
            Report::Newer(node) => {
                let mut newer = self.gates.newer.lock();
                if newer.insert(node) {
                    self.send(ControlEvent::Newer);
                }
            }
            Report::Adopted(_)
            | Report::CaughtUp(_)
            | Report::Drained(_)
            | Report::ComparedAll(_)
            | Report::Corrupt(_)
            | Report::Reap { .. }
            | Report::ReapEnded { .. } => {
                self.send(ControlEvent::Report { shard, report });
            }
            // The shard handles these reports itself.
            Report::Compared { .. } | Report::Judged { .. } | Report::Reaped(_) => {}
        }
    }

    /// Queues a membership message from a peer. Returns false if the queue is full.
    pub(crate) fn message(&self, from: NodeId, message: Stamped) -> bool {
        let is_admitted = self.gates.messages.enter(1);
        if is_admitted {
            self.send(ControlEvent::Message { from, message });
        } else {
            self.dropped[1].increment(1);
        }
        is_admitted
    }

    /// Queues a request of a client or operator. Returns false if too many are queued.
    pub(crate) fn request(&self, request: ControlEvent) -> bool {
        let is_admitted = self.gates.requests.enter(1);
        if is_admitted {
            self.send(request);
        }
        is_admitted
    }

    /// Queues a low-volume event, bypassing the limits.
    pub(crate) fn notify(&self, event: ControlEvent) {
        self.send(event);
    }

    fn evidence(&self, evidence: Evidence) {
        if self.gates.evidence.enter(1) {
            self.send(ControlEvent::Evidence(evidence));
        } else {
            self.dropped[0].increment(1);
        }
    }

    fn send(&self, event: ControlEvent) {
        // The control thread may have stopped already.
        let _: Result<(), mpsc::SendError<ControlEvent>> = self.sender.send(event);
    }
}

/// Feeds connection events to the failure detector.
impl PeerEvents for ControlInbox {
    fn on_opened(&self, node: NodeId, round_trip: Duration) {
        self.send(ControlEvent::RoundTrip(node, round_trip));
        self.send(ControlEvent::Connection { node, is_open: true });
    }

    fn on_closed(&self, node: NodeId, why: &ConnectionError) {
        if let ConnectionError::Handshake(HandshakeError::Refused(Refused::Behind(known))) = why {
            self.send(ControlEvent::Displaced(known.clone()));
        }
        self.send(ControlEvent::Connection { node, is_open: false });
    }
}

impl ControlReceiver {
    /// Returns the next event, blocking until the deadline `until`. Returns `None` on timeout.
    pub(crate) fn receive(&self, until: Option<Instant>) -> Option<ControlEvent> {
        let got = match until {
            None => self.receiver.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(until) => {
                self.receiver.recv_timeout(until.saturating_duration_since(Instant::now()))
            }
        };
        match got {
            Ok(event) => Some(self.release(event)),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(ControlEvent::Stop),
        }
    }

    /// Returns and clears the set of peers with newer views.
    pub(crate) fn newer(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.gates.newer.lock())
    }

    fn release(&self, event: ControlEvent) -> ControlEvent {
        match &event {
            ControlEvent::Evidence(_) => self.gates.evidence.leave(1),
            ControlEvent::Message { .. } => self.gates.messages.leave(1),
            ControlEvent::Members { .. }
            | ControlEvent::Stage { .. }
            | ControlEvent::Reap { .. }
            | ControlEvent::Reaping { .. } => self.gates.requests.leave(1),
            ControlEvent::Connection { .. }
            | ControlEvent::RoundTrip(..)
            | ControlEvent::Report { .. }
            | ControlEvent::Newer
            | ControlEvent::Greeted(_)
            | ControlEvent::Join(_)
            | ControlEvent::Seed(_)
            | ControlEvent::SeedGone(_)
            | ControlEvent::Displaced(_)
            | ControlEvent::Durable
            | ControlEvent::SaveIncarnations
            | ControlEvent::Stop => {}
        }
        event
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{membership::MemberMessage, view::ViewId};

    use super::*;

    fn waiting(receiver: &ControlReceiver) -> usize {
        std::iter::from_fn(|| receiver.receive(Some(Instant::now()))).count()
    }

    #[test]
    fn evidence_and_gossip_are_bounded_but_shard_reports_are_never_dropped() {
        let (inbox, receiver) = inbox();
        for _ in 0..2 * MAX_EVIDENCE {
            inbox.report(0, Report::Silent(NodeId(2)));
        }
        assert_eq!(waiting(&receiver), MAX_EVIDENCE);
        let took = (0..2 * MAX_MESSAGES)
            .filter(|_| inbox.message(NodeId(2), MemberMessage::AskView.into()));
        assert_eq!(took.count(), MAX_MESSAGES);
        assert_eq!(waiting(&receiver), MAX_MESSAGES);
        for layout in 0..3_000 {
            inbox.report(1, Report::Adopted(ViewId::of_layout(layout)));
        }
        assert_eq!(waiting(&receiver), 3_000);
    }

    #[test]
    fn newer_view_reports_are_deduplicated() {
        let (inbox, receiver) = inbox();
        for number in [3, 2, 3, 3, 2] {
            inbox.report(0, Report::Newer(NodeId(number)));
        }
        assert_eq!(receiver.newer(), BTreeSet::from([NodeId(2), NodeId(3)]));
        inbox.report(0, Report::Newer(NodeId(3)));
        assert_eq!(receiver.newer(), BTreeSet::from([NodeId(3)]));
        assert_eq!(waiting(&receiver), 3, "one event per insertion");
    }
}
