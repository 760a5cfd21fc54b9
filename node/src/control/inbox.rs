//! Inbox of the control thread. Events that may be dropped are bounded; all other kinds are rare.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    time::Instant,
};

use cartwheel_protocol::{
    Fact,
    id::{AddId, NodeId},
    membership::{Evidence, MemberMessage, Sighting},
};
use cartwheel_rpc::{
    connect::Closed,
    handshake::{HandshakeError, Refused},
    members::{ChangePreview, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
};
use metrics::Counter;
use tokio::sync::oneshot;

use crate::{metrics::dropped, sync::Gate, transport::PeerEvents};

/// Limit of queued evidence about peers. The next request or answer repeats what is dropped.
const EVIDENCE: usize = 1_024;
/// Limit of queued gossip, which repeats itself.
const MESSAGES: usize = 1_024;
/// Limit of queued requests of clients and operators.
const REQUESTS: usize = 64;

/// Event for the control thread.
pub(crate) enum ControlEvent {
    /// A peer has answered, or was silent.
    Evidence(Evidence),
    /// A connection has opened or closed.
    Connection(Evidence),
    /// A message of another node's membership.
    Message { from: NodeId, message: MemberMessage },
    /// A shard's fact about itself.
    Fact { shard: u16, fact: Fact },
    /// Some nodes have newer views: see [`Newer`].
    Newer,
    /// A peer has dialled this node, and told its run and the address under which it is reached.
    Greeted(Sighting),
    /// A node answers at a seed's address.
    Seed(Sighting),
    /// A peer refuses this node: it knows of a run that the store lacks.
    Displaced(Sighting),
    /// Request for the members and their state.
    Members { reply: oneshot::Sender<Members> },
    /// Request to stage changes, or to preview them only.
    Stage { changes: Vec<NewChange>, only_plan: bool, reply: oneshot::Sender<StageResult> },
    /// Request for a run of reap rounds, with cancelled add_ids up to this one.
    Reap { up_to: Option<AddId>, reply: oneshot::Sender<Result<(), ReapError>> },
    /// Request for the state of that run.
    Reaping { reply: oneshot::Sender<ReapSeen> },
    /// Membership's watermark has advanced.
    Durable,
    /// The scheduled sweep has ended, complete or not.
    Swept { is_complete: bool },
    /// The node is about to stop cleanly, and saves what it knows of its peers' runs (rule I3).
    SaveRuns,
    /// The order to end, after all events before it.
    Stop,
}

/// Answer to a request to stage changes.
pub(crate) type StageResult = Result<ChangePreview, StageError>;

/// Nodes whose views are newer, as shards have found, each once however many messages say so. So
/// none is lost, and there are no more entries than nodes.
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

/// Makes an inbox.
pub(crate) fn inbox() -> (ControlInbox, ControlReceiver) {
    let (sender, receiver) = mpsc::channel();
    let gates = Arc::new(Gates {
        evidence: Gate::new(EVIDENCE),
        messages: Gate::new(MESSAGES),
        requests: Gate::new(REQUESTS),
        newer: Newer::default(),
    });
    let dropped = [dropped("evidence"), dropped("gossip")];
    (ControlInbox { sender, gates: gates.clone(), dropped }, ControlReceiver { receiver, gates })
}

impl ControlInbox {
    /// Queues a shard's fact.
    pub(crate) fn report(&self, shard: u16, fact: Fact) {
        match fact {
            Fact::Answered(node) => self.evidence(Evidence::Answered(node)),
            Fact::Silent(node) => self.evidence(Evidence::Silent(node)),
            Fact::Newer(node) => {
                let mut newer = self.gates.newer.lock().unwrap_or_else(PoisonError::into_inner);
                if newer.insert(node) {
                    self.send(ControlEvent::Newer);
                }
            }
            Fact::Adopted(_)
            | Fact::CaughtUp(_)
            | Fact::Drained(_)
            | Fact::ComparedAll(_)
            | Fact::Damaged(_)
            | Fact::Reap { .. }
            | Fact::ReapEnded { .. } => {
                self.send(ControlEvent::Fact { shard, fact });
            }
            // The shard keeps these.
            Fact::Compared { .. } | Fact::Judged { .. } | Fact::Reaped(_) => {}
        }
    }

    /// Queues a message of another node's membership. Returns false if the queue is full.
    pub(crate) fn message(&self, from: NodeId, message: MemberMessage) -> bool {
        let enters = self.gates.messages.enter(1);
        if enters {
            self.send(ControlEvent::Message { from, message });
        } else {
            self.dropped[1].increment(1);
        }
        enters
    }

    /// Queues a request of a client or operator. Returns false if too many are queued.
    pub(crate) fn request(&self, request: ControlEvent) -> bool {
        let enters = self.gates.requests.enter(1);
        if enters {
            self.send(request);
        }
        enters
    }

    /// Queues an event that is never refused, because there are few of its kind.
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
        // A node that has ended needs no events.
        let _: Result<(), mpsc::SendError<ControlEvent>> = self.sender.send(event);
    }
}

/// Connections that open and close are evidence about peers too.
impl PeerEvents for ControlInbox {
    fn on_opened(&self, node: NodeId) {
        self.send(ControlEvent::Connection(Evidence::Opened(node)));
    }

    fn on_closed(&self, node: NodeId, why: &Closed) {
        if let Closed::Handshake(HandshakeError::Refused(Refused::Behind(known))) = why {
            self.send(ControlEvent::Displaced(known.clone()));
        }
        self.send(ControlEvent::Connection(Evidence::Closed(node)));
    }
}

impl ControlReceiver {
    /// Takes the next event, or waits for it until `until`; `None` if none comes.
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

    /// Takes the nodes that were found to have newer views.
    pub(crate) fn newer(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.gates.newer.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn release(&self, event: ControlEvent) -> ControlEvent {
        match &event {
            ControlEvent::Evidence(_) => self.gates.evidence.leave(1),
            ControlEvent::Message { .. } => self.gates.messages.leave(1),
            ControlEvent::Members { .. }
            | ControlEvent::Stage { .. }
            | ControlEvent::Reap { .. }
            | ControlEvent::Reaping { .. } => self.gates.requests.leave(1),
            ControlEvent::Connection(_)
            | ControlEvent::Fact { .. }
            | ControlEvent::Newer
            | ControlEvent::Greeted(_)
            | ControlEvent::Seed(_)
            | ControlEvent::Displaced(_)
            | ControlEvent::Durable
            | ControlEvent::Swept { .. }
            | ControlEvent::SaveRuns
            | ControlEvent::Stop => {}
        }
        event
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::view::ViewId;

    use super::*;

    fn waiting(receiver: &ControlReceiver) -> usize {
        std::iter::from_fn(|| receiver.receive(Some(Instant::now()))).count()
    }

    #[test]
    fn evidence_and_gossip_are_bounded_but_shard_facts_are_never_dropped() {
        let (inbox, receiver) = inbox();
        for _ in 0..2 * EVIDENCE {
            inbox.report(0, Fact::Silent(NodeId(2)));
        }
        assert_eq!(waiting(&receiver), EVIDENCE);
        let took = (0..2 * MESSAGES).filter(|_| inbox.message(NodeId(2), MemberMessage::AskView));
        assert_eq!(took.count(), MESSAGES);
        assert_eq!(waiting(&receiver), MESSAGES);
        for layout in 0..3_000 {
            inbox.report(1, Fact::Adopted(ViewId::of_layout(layout)));
        }
        assert_eq!(waiting(&receiver), 3_000);
    }

    #[test]
    fn newer_view_reports_are_deduplicated() {
        let (inbox, receiver) = inbox();
        for number in [3, 2, 3, 3, 2] {
            inbox.report(0, Fact::Newer(NodeId(number)));
        }
        assert_eq!(receiver.newer(), BTreeSet::from([NodeId(2), NodeId(3)]));
        inbox.report(0, Fact::Newer(NodeId(3)));
        assert_eq!(receiver.newer(), BTreeSet::from([NodeId(3)]));
        assert_eq!(waiting(&receiver), 3, "a poke for each");
    }
}
