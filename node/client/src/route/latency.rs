//! Latency measurement: feeds handshakes, pings and responses to the client's estimator.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    client::retry::Expected,
    request::{Access, Operation, Response},
};

use super::{InFlight, Route, Routes};
use crate::{members::Member, service::Directory};

impl Routes {
    /// Returns the expected timing of an operation at a node; zero for a seed.
    pub(crate) fn expected(&self, route: &Route, operation: &Operation) -> Expected {
        let Some(node) = route.member else { return Expected::default() };
        let latencies = self.latencies.lock();
        Expected {
            round_trip: latencies.round_trip(node),
            response: latencies.expected(node, Access::of(operation)),
        }
    }

    /// Records the response time of a request.
    pub(crate) fn record_response(&self, response: &Response, request: &InFlight) {
        if let Some(node) = request.route.member {
            let sent = request.sent - self.started;
            self.latencies.lock().responded(node, response, sent, self.now());
        }
    }

    /// Starts to measure the members of a directory that was fetched from `source`. The handshake
    /// with that node gives the distance of its zone before the first request.
    pub(super) fn measure_members(&self, directory: &Directory, source: &str) {
        let connection = self.endpoint(source).open_connection();
        let local = self.local.as_ref().and_then(|local| local.id());
        let members = directory.members.iter();
        let mut latencies = self.latencies.lock();
        latencies.set_members(members.map(|member| (member.id, &*member.zone.0)));
        if let Some(local) = local {
            latencies.connected(local, Duration::ZERO);
        }
        if let Some(connection) = connection {
            latencies.connected(connection.node(), connection.round_trip);
        }
    }

    pub(super) fn sort_by_distance(&self, members: &mut [&Member]) {
        self.latencies.lock().sort(members, |member| member.id);
    }

    /// Pings those owners in the background whose round trip is due to be measured. This also opens
    /// the connections that a failover needs.
    pub(super) fn maybe_ping(self: &Arc<Self>, owners: &[&Member], now: Instant) {
        let mut latencies = self.latencies.lock();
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
        let connection = self.member_connection(address, None).await?;
        let sent = Instant::now();
        connection.clock(self.connecting.handshake).await.map_err(|closed| closed.to_string())?;
        self.latencies.lock().pinged(connection.node(), sent.elapsed());
        Ok(())
    }
}
