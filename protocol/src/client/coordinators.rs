//! Round trips and response times of the nodes that a client calls.

use alloc::{collections::BTreeMap, string::String};
use core::time::Duration;

use crate::{
    id::NodeId,
    latency::{NEAR, Samples, distance},
    request::Response,
    requests::request::Access,
};

/// The assumed round trip to a zone in which no node has been measured.
const UNKNOWN_ROUND_TRIP: Duration = Duration::from_millis(100);
/// With fewer round trips than this, a node counts as being as near as its zone.
const MIN_ROUND_TRIPS: usize = 3;
/// Fewer response times than this are ignored, because a single one may be a pause.
const MIN_RESPONSES: usize = 2;
/// The minimum interval between pings of one node.
const PING_EVERY: Duration = Duration::from_secs(2);
/// Response times that are this much older than those of a comparable node are ignored.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// A client's measurements of a cluster. Times are durations since any fixed instant.
///
/// Owners are ranked by round trip, and timers follow response times. Ranking by response time
/// would make all clients chase the least loaded owner, and never measure the others again.
#[derive(Clone, Debug, Default)]
pub struct Coordinators {
    nodes: BTreeMap<NodeId, Node>,
}

#[derive(Clone, Debug, Default)]
struct Node {
    zone: String,
    round_trips: Samples,
    /// The shortest round trip to any node of the zone.
    zone_round_trip: Option<Duration>,
    next_ping: Duration,
    /// Indexed by [`Access`].
    responses: [Responses; 2],
}

#[derive(Clone, Debug, Default)]
struct Responses {
    samples: Samples,
    /// The time at which the latest sample ended.
    sampled: Duration,
}

impl Coordinators {
    /// Sets the members and their zones, and forgets all other nodes.
    pub fn set_members<'a>(&mut self, members: impl IntoIterator<Item = (NodeId, &'a str)>) {
        let mut before = core::mem::take(&mut self.nodes);
        for (id, zone) in members {
            let known = before.remove(&id).unwrap_or_default();
            self.nodes.insert(id, Node { zone: zone.into(), ..known });
        }
        self.update_zones();
    }

    /// Records the round trip of a handshake, if it is the first to this node.
    pub fn connected(&mut self, node: NodeId, round_trip: Duration) {
        if self.nodes.get(&node).is_some_and(|node| node.round_trips.len == 0) {
            self.pinged(node, round_trip);
        }
    }

    /// Returns whether the caller should ping a node now. Nodes on the local network need no pings.
    pub fn start_ping(&mut self, node: NodeId, now: Duration) -> bool {
        let Some(node) = self.nodes.get_mut(&node) else { return false };
        let is_due = now >= node.next_ping && node.round_trip().max(node.round_trips.min) > NEAR;
        if is_due {
            node.next_ping = now + PING_EVERY;
        }
        is_due
    }

    /// Records the round trip of a ping.
    pub fn pinged(&mut self, node: NodeId, round_trip: Duration) {
        if let Some(node) = self.nodes.get_mut(&node) {
            node.round_trips.record(round_trip);
            self.update_zones();
        }
    }

    /// Records the response to a request that was sent at `sent`, if it has waited for a quorum and
    /// does not overlap the previous sample.
    pub fn responded(&mut self, node: NodeId, response: &Response, sent: Duration, now: Duration) {
        let access = match response {
            Response::Found { .. } => Access::Read,
            Response::Written { .. } => Access::Write,
            Response::Held { .. } | Response::Refused(_) => return,
        };
        let Some(node) = self.nodes.get_mut(&node) else { return };
        let responses = &mut node.responses[access as usize];
        if sent >= responses.sampled {
            responses.samples.record(now.saturating_sub(sent));
            responses.sampled = now;
        }
    }

    /// Returns the network's round trip to a member; zero for any other node.
    pub fn round_trip(&self, node: NodeId) -> Duration {
        self.nodes.get(&node).map_or(Duration::ZERO, Node::round_trip)
    }

    /// Sorts nodes by distance, nearest first. Equally near ones keep their order.
    pub fn sort<T>(&self, nodes: &mut [T], id: impl Fn(&T) -> NodeId) {
        let round_trip = |node: &T| self.round_trip(id(node));
        let nearest = nodes.iter().map(round_trip).min().unwrap_or_default();
        nodes.sort_by_key(|node| distance(round_trip(node), nearest));
    }

    /// Returns the time in which a node should respond: that of the fastest equally near node, so
    /// that a slow node does not set its own standard. Until one is known, it is the round trip to
    /// the node, plus the longest round trip for its quorum.
    pub fn expected(&self, node: NodeId, access: Access) -> Duration {
        let round_trip = self.round_trip(node);
        let comparable = self.nodes.values().filter_map(|other| {
            let Responses { samples, sampled } = &other.responses[access as usize];
            let is_equally_near = other.round_trip().abs_diff(round_trip) <= NEAR;
            (is_equally_near && samples.len >= MIN_RESPONSES)
                .then_some((*sampled, samples.estimate))
        });
        let latest = comparable.clone().map(|(sampled, _)| sampled).max().unwrap_or_default();
        let recent = comparable.filter(|(sampled, _)| *sampled + STALE_AFTER >= latest);
        recent.map(|(_, estimate)| estimate).min().unwrap_or_else(|| {
            round_trip + self.nodes.values().map(Node::round_trip).max().unwrap_or_default()
        })
    }

    fn update_zones(&mut self) {
        let mut zones: BTreeMap<String, Duration> = BTreeMap::new();
        for node in self.nodes.values().filter(|node| node.round_trips.len > 0) {
            let shortest = zones.entry(node.zone.clone()).or_insert(Duration::MAX);
            *shortest = node.round_trips.min.min(*shortest);
        }
        for node in self.nodes.values_mut() {
            node.zone_round_trip = zones.get(&node.zone).copied();
        }
    }
}

impl Node {
    fn round_trip(&self) -> Duration {
        if self.round_trips.len >= MIN_ROUND_TRIPS {
            return self.round_trips.min;
        }
        self.zone_round_trip.unwrap_or(UNKNOWN_ROUND_TRIP)
    }
}
