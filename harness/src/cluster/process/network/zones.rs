//! Zone latency on the proxied network: standing delays between nodes, and from clients to nodes.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use cartwheel_campaign::fault::{Link, NodeNumber, ZoneNumber};
use cartwheel_client::AddressTranslator;
use cartwheel_environment::ZoneLatency;
use cartwheel_traffic::proxy::{Links, Proxy};
use parking_lot::Mutex;

/// The zones of the nodes, and the latency between them.
#[derive(Debug)]
pub(in crate::cluster::process) struct Zones {
    latency: ZoneLatency,
    /// The nodes, by their advertised and their HTTP addresses.
    nodes: Mutex<BTreeMap<SocketAddr, (NodeNumber, ZoneNumber)>>,
}

/// The routes of one zone's clients, which reach each distant node through a delaying proxy.
#[derive(Debug)]
struct ClientRoutes {
    zone: ZoneNumber,
    zones: Arc<Zones>,
    /// The proxies, by target and delay: an address can be reused in another zone.
    proxies: Mutex<BTreeMap<(SocketAddr, Duration), Proxy>>,
}

impl Zones {
    pub(super) fn new(latency: ZoneLatency) -> Arc<Self> {
        Arc::new(Self { latency, nodes: Mutex::default() })
    }

    /// Puts a node into a zone, and sets the latency of its links to all earlier nodes.
    pub(super) fn add(
        &self,
        node: NodeNumber,
        zone: ZoneNumber,
        addresses: impl IntoIterator<Item = SocketAddr>,
        links: &Links,
    ) {
        let mut nodes = self.nodes.lock();
        for (peer, peer_zone) in nodes.values() {
            let latency = self.latency.one_way(zone.0, peer_zone.0);
            for (from, to) in [(node, *peer), (*peer, node)] {
                links.change(Link { from, to }, |state| state.latency = latency);
            }
        }
        nodes.extend(addresses.into_iter().map(|address| (address, (node, zone))));
    }

    /// Returns the translator that puts a client into a zone.
    pub(super) fn translator(self: &Arc<Self>, zone: ZoneNumber) -> Arc<dyn AddressTranslator> {
        Arc::new(ClientRoutes { zone, zones: Arc::clone(self), proxies: Mutex::default() })
    }

    fn one_way(&self, from: ZoneNumber, to: SocketAddr) -> Duration {
        let nodes = self.nodes.lock();
        nodes.get(&to).map_or(Duration::ZERO, |(_, zone)| self.latency.one_way(from.0, zone.0))
    }
}

impl AddressTranslator for ClientRoutes {
    fn translate(&self, address: &str) -> io::Result<String> {
        let target = address.parse().map_err(io::Error::other)?;
        let latency = self.zones.one_way(self.zone, target);
        if latency.is_zero() {
            return Ok(address.to_owned());
        }
        let mut proxies = self.proxies.lock();
        let proxy = match proxies.entry((target, latency)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Proxy::delaying(target, latency)?),
        };
        Ok(proxy.address().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_traffic_between_zones_is_delayed() {
        let zones = Zones::new(ZoneLatency(vec![70, 130, 140]));
        let links = Links::default();
        for node in 0..4 {
            let address = ([127, 0, 0, 1], node as u16 + 1).into();
            zones.add(NodeNumber(node), ZoneNumber(node % 3), [address], &links);
        }
        let one_way_ms = |(from, to)| {
            links.state(Link { from: NodeNumber(from), to: NodeNumber(to) }).latency.as_millis()
        };
        assert_eq!([(0, 1), (1, 0), (2, 3), (1, 2), (0, 3)].map(one_way_ms), [35, 35, 65, 70, 0]);
        let routes = zones.translator(ZoneNumber(0));
        let is_direct = |address| routes.translate(address).expect("a route") == address;
        assert!(is_direct("127.0.0.1:4") && !is_direct("127.0.0.1:2"));
    }
}
