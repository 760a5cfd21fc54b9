//! Networks: how nodes reach each other, and how faults act on their links.

mod kernel;
mod namespaces;
mod nftables;
mod proxied;
mod zones;

use std::sync::Arc;

use anyhow::ensure;
use cartwheel_campaign::{
    fault::{Fault, PlatformKind, ZoneNumber},
    operator::Conditions,
};
use cartwheel_client::AddressTranslator;
use cartwheel_environment::ZoneLatency;
use cartwheel_traffic::proxy::{Links, Proxy};

use self::zones::Zones;
use crate::cluster::process::{Hosts, HttpPort, Prepared, Roster};
pub(crate) use kernel::KernelNetwork;
pub use kernel::{FaultPackets, NetworkReport};
pub(crate) use namespaces::is_isolated;
pub use namespaces::isolate;
pub(super) use nftables::table;

/// The kind of network between the nodes of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum NetworkKind {
    /// Loopback, without link faults.
    #[value(skip)]
    Direct,
    /// Loopback, with a fault-injecting proxy in front of each node.
    Proxy,
    /// A network namespace for each node, with TLS and nftables. Call [`isolate`] first.
    Kernel,
}

/// The network of a running cluster.
pub(super) enum Network {
    Direct,
    Proxy(Arc<Links>, Arc<Zones>),
    Kernel(KernelNetwork),
}

impl Network {
    /// Creates a network without nodes. Only a proxied one has latency.
    pub(super) async fn new(kind: NetworkKind, latency: &ZoneLatency) -> anyhow::Result<Self> {
        Ok(match kind {
            NetworkKind::Direct => Self::Direct,
            NetworkKind::Proxy => Self::Proxy(Arc::default(), Zones::new(latency.clone())),
            NetworkKind::Kernel => Self::Kernel(KernelNetwork::new().await?),
        })
    }

    /// Uses the network between remote hosts, with nftables rules on each.
    pub(super) fn on_hosts(hosts: &Hosts) -> Self {
        Self::Kernel(KernelNetwork::on_hosts(hosts.clone()))
    }

    /// Connects a node. It either gets a host and an address of its own, or a proxy at `port` (0
    /// lets the system choose), which is returned.
    pub(super) async fn attach(
        &self,
        node: &mut Prepared,
        port: u16,
        roster: &Arc<Roster>,
    ) -> anyhow::Result<Option<Proxy>> {
        let proxy = match self {
            Self::Direct => None,
            Self::Proxy(links, zones) => {
                let proxy = proxied::start_proxy(port, node, links, roster)?;
                let http = node.http.iter().map(|http| http.address);
                zones.add(node.number, node.zone, http.chain([proxy.address()]), links);
                Some(proxy)
            }
            Self::Kernel(kernel) => {
                (node.host, node.listen) = kernel.add_host(node.number).await?;
                node.http = node.http.as_ref().map(|_| HttpPort::beside(node.listen));
                None
            }
        };
        if let Some(http) = &node.http {
            roster.set_http_address(node.number, http.address);
        }
        Ok(proxy)
    }

    /// Returns the translator that puts a client into a zone, if this network can delay traffic.
    pub(super) fn translator(&self, zone: ZoneNumber) -> Option<Arc<dyn AddressTranslator>> {
        match self {
            Self::Direct | Self::Kernel(_) => None,
            Self::Proxy(_, zones) => Some(zones.translator(zone)),
        }
    }

    /// Checks that this network can carry out a fault.
    pub(super) fn check(&self, fault: &Fault) -> anyhow::Result<()> {
        let condition = fault.condition();
        let nemesis = fault.nemesis();
        let is_possible = match self {
            Self::Direct => nemesis.runs_on(PlatformKind::Proxy) && condition.links.is_empty(),
            Self::Proxy(..) => nemesis.runs_on(PlatformKind::Proxy),
            Self::Kernel(_) => nemesis.runs_on(PlatformKind::Kernel),
        };
        ensure!(is_possible, "{fault}: the cluster's network cannot carry out this fault");
        Ok(())
    }

    /// Applies a fault's effect on links; `active` includes it. Returns whether a link changed.
    pub(super) async fn begin(
        &self,
        id: usize,
        fault: &Fault,
        active: &Conditions,
    ) -> anyhow::Result<bool> {
        match self {
            Self::Direct => Ok(false),
            Self::Proxy(links, _) => Ok(proxied::enforce(links, active, fault.condition().links)),
            Self::Kernel(kernel) => kernel.begin(id, fault).await,
        }
    }

    /// Removes a fault's effect on links; `active` no longer includes it.
    pub(super) async fn end(
        &self,
        id: usize,
        fault: &Fault,
        active: &Conditions,
    ) -> anyhow::Result<()> {
        match self {
            Self::Direct => {}
            Self::Proxy(links, _) => {
                proxied::enforce(links, active, fault.condition().links);
            }
            Self::Kernel(kernel) => kernel.end(id, fault).await?,
        }
        Ok(())
    }

    /// Returns what a kernel network has measured.
    pub(super) fn report(&self) -> Option<NetworkReport> {
        match self {
            Self::Direct | Self::Proxy(..) => None,
            Self::Kernel(kernel) => Some(kernel.report()),
        }
    }
}
