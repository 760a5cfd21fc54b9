//! Response times of a shard's peers.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::{
    id::{NodeId, RequestId},
    latency::{Latency, Samples},
    message::{Body, DeltaBody, Message},
    replica::step::Input,
    requests::request::Access,
};

/// A timed request counts as lost after this long, and the next one is timed instead.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// Times one read and one write per peer at a time, and turns the results into [`Input::Latency`].
///
/// A driver keeps one next to each replica, and passes times since any fixed instant. A response
/// counts even if its request has timed out or ended, or else a timer that is too short would never
/// grow. The deltas of large objects are not timed, because timers allow for size separately.
#[derive(Clone, Debug, Default)]
pub struct Stopwatch {
    peers: BTreeMap<NodeId, Peer>,
}

/// The measurements of one peer. The arrays are indexed by [`Access`].
#[derive(Clone, Debug, Default)]
struct Peer {
    samples: [Samples; 2],
    /// The request that is being timed, and when it was first sent.
    timed: [Option<(RequestId, Duration)>; 2],
    reported: Option<Latency>,
    /// The shortest time of all handshakes and responses.
    round_trip: Option<Duration>,
}

impl Stopwatch {
    /// Records the round trip of a connection's handshake, and returns the input for the replica if
    /// an estimate has changed. A reconnection never raises one: it may have waited out a pause.
    pub fn connected(&mut self, node: NodeId, round_trip: Duration) -> Option<Input> {
        let peer = self.peers.entry(node).or_default();
        peer.timed = [None; 2];
        peer.record_round_trip(round_trip);
        for samples in &mut peer.samples {
            samples.record_if_shorter(round_trip);
        }
        peer.report(node)
    }

    /// Observes a message that the replica sends.
    pub fn sent(&mut self, to: NodeId, message: &Message, now: Duration) {
        let (Body::Get { request, .. }
        | Body::Put { request, .. }
        | Body::Delta(
            DeltaBody::Change { request, .. } | DeltaBody::GetIfDifferent { request, .. },
        )) = message.body
        else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let timed = &mut peer.timed[access(message) as usize];
        if timed.is_none_or(|(_, sent)| now >= sent + LOST_AFTER) {
            *timed = Some((request, now));
        }
    }

    /// Observes a message for the replica, and returns the input to pass first if an estimate has
    /// changed.
    pub fn received(&mut self, from: NodeId, message: &Message, now: Duration) -> Option<Input> {
        let (Body::GetOk { request, .. }
        | Body::PutOk { request, .. }
        | Body::Delta(
            DeltaBody::PutLacks { request, .. } | DeltaBody::GetEqual { request, .. },
        )) = message.body
        else {
            return None;
        };
        let peer = self.peers.get_mut(&from)?;
        let access = access(message) as usize;
        let (_, sent) = peer.timed[access].take_if(|(timed, _)| *timed == request)?;
        let took = now.saturating_sub(sent);
        // A request for the whole object has waited for no fsync. That object is timed instead.
        if took < LOST_AFTER && !matches!(message.body, Body::Delta(DeltaBody::PutLacks { .. })) {
            peer.samples[access].record(took);
            // Reads avoid a peer that seems distant, so let its writes correct that.
            peer.samples[Access::Read as usize].record_if_shorter(took);
        }
        peer.record_round_trip(took);
        peer.report(from)
    }

    /// Returns the shortest round trip to the sender of an input, or zero if it is no message.
    /// Unlike the estimates, this does not grow with the load.
    pub fn round_trip_of(&self, input: &Input) -> Duration {
        let Input::Message { from, .. } = input else { return Duration::ZERO };
        self.peers.get(from).and_then(|peer| peer.round_trip).unwrap_or_default()
    }
}

impl Peer {
    fn record_round_trip(&mut self, took: Duration) {
        self.round_trip = Some(self.round_trip.map_or(took, |shortest| shortest.min(took)));
    }

    fn report(&mut self, node: NodeId) -> Option<Input> {
        let [read_ms, write_ms] = self.samples.each_ref().map(|of| of.estimate.as_millis() as u32);
        let latency = Latency { read_ms, write_ms };
        let has_changed = self.reported.replace(latency) != Some(latency);
        has_changed.then_some(Input::Latency { node, latency })
    }
}

fn access(message: &Message) -> Access {
    if message.read_id().is_some() { Access::Read } else { Access::Write }
}
