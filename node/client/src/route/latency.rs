//! Latency measurement: feeds handshakes, pings and responses to the client's estimator.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    id::NodeId,
    latency::Access,
    request::{Operation, Response},
};

use super::{InFlight, Routes, lock};
use crate::{members::Member, service::Directory};

/// The expected timing of a request to one address; zero if no member has that address.
#[derive(Clone, Copy, Default)]
pub(crate) struct Expected {
    /// The member at the address.
    pub(crate) node: Option<NodeId>,
    /// The network's round trip.
    pub(crate) round_trip: Duration,
    /// The response time, which includes the quorum.
    pub(crate) response: Duration,
}

impl Routes {
    /// Returns the expected timing of an operation at `address`.
    pub(crate) fn expected(&self, address: &str, operation: &Operation) -> Expected {
        let directory = self.directory();
        let mut members = directory.iter().flat_map(|directory| &directory.members);
        let Some(member) = members.find(|member| *member.address == *address) else {
            return Expected::default();
        };
        let node = member.id;
        let latencies = lock(&self.latencies);
        Expected {
            node: Some(node),
            round_trip: latencies.round_trip(node),
            response: latencies.expected(node, Access::of(operation)),
        }
    }

    /// Records the response time of a request.
    pub(crate) fn record_response(&self, node: NodeId, response: &Response, request: &InFlight) {
        let sent = request.sent - self.started;
        let now = self.started.elapsed();
        lock(&self.latencies).responded(node, response, sent, now);
    }

    /// Starts to measure the members of a directory that was fetched from `source`. The handshake
    /// with that node gives the distance of its zone before the first request.
    pub(super) fn measure_members(&self, directory: &Directory, source: &str) {
        let connection = self.endpoint(source).open_connection();
        let local = self.local.as_ref().and_then(|local| local.id());
        let members = directory.members.iter();
        let mut latencies = lock(&self.latencies);
        latencies.set_members(members.map(|member| (member.id, &*member.zone.0)));
        if let Some(local) = local {
            latencies.connected(local, Duration::ZERO);
        }
        if let Some(connection) = connection {
            latencies.connected(connection.node(), connection.round_trip);
        }
    }

    pub(super) fn sort_by_distance(&self, members: &mut [&Member]) {
        lock(&self.latencies).sort(members, |member| member.id);
    }

    /// Pings those owners in the background whose round trip is due to be measured. This also opens
    /// the connections that a failover needs.
    pub(super) fn maybe_ping(self: &Arc<Self>, owners: &[&Member], now: Instant) {
        let mut latencies = lock(&self.latencies);
        for owner in owners {
            if latencies.start_ping(owner.id, now - self.started) {
                let routes = self.clone();
                let address = owner.address.clone();
                tokio::spawn(async move {
                    if let Err(why) = routes.ping(&address).await {
                        tracing::debug!(%address, why, "a ping failed");
                    }
                });
            }
        }
    }

    async fn ping(&self, address: &str) -> Result<(), String> {
        let connection = self.member_connection(address).await?;
        let sent = Instant::now();
        connection.clock(self.connecting.handshake).await.map_err(|closed| closed.to_string())?;
        lock(&self.latencies).pinged(connection.node(), sent.elapsed());
        Ok(())
    }
}
