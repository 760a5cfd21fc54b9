//! The kernel network: a namespace for each node, joined by a bridge in the harness's namespace,
//! or remote hosts on a network of their own.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use anyhow::{Context as _, ensure};
use cartwheel_campaign::fault::{Fault, NodeNumber};
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde::Serialize;

use super::{
    namespaces::{Namespace, is_isolated},
    nftables::{self, End, Rule},
};
use crate::cluster::process::{
    Hosts,
    host::{Host, output},
};

/// The port of every node.
const PORT: u16 = 7400;
/// The prefix length of the subnet.
const PREFIX_LENGTH: u8 = 16;

/// What a kernel network has measured: the contents of `network.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct NetworkReport {
    /// The link faults, in the order in which they ended.
    pub faults: Vec<FaultPackets>,
}

/// A link fault and its rule counters.
#[derive(Clone, Debug, Serialize)]
pub struct FaultPackets {
    /// The fault's position in the schedule.
    #[serde(skip)]
    pub id: usize,
    /// The fault.
    pub fault: Fault,
    /// The number of packets that its rules dropped or rejected.
    pub packets: u64,
}

/// The namespaces and rules of one cluster.
pub(crate) struct KernelNetwork {
    /// The remote hosts, if the nodes do not run in namespaces.
    hosts: Option<Hosts>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    namespaces: BTreeMap<NodeNumber, Namespace>,
    /// The rules of the active faults, oldest first.
    rules: Vec<Rule>,
    ended: Vec<FaultPackets>,
}

impl KernelNetwork {
    /// Creates the bridge, which has the clients' address.
    pub(crate) async fn new() -> anyhow::Result<Self> {
        ensure!(is_isolated(), "a kernel network needs a network namespace of its own");
        let harness = Host::default();
        ip(&harness, "link add name switch type bridge").await?;
        // Otherwise the bridge takes a port's MAC address, which changes when a node is added.
        ip(&harness, "link set dev switch address 02:00:00:00:00:01").await?;
        bring_up(&harness, "switch", End::Clients).await?;
        Ok(Self { hosts: None, state: Mutex::default() })
    }

    /// Uses remote hosts, which are connected already.
    pub(super) fn on_hosts(hosts: Hosts) -> Self {
        Self { hosts: Some(hosts), state: Mutex::default() }
    }

    /// Creates a node's namespace and connects it to the bridge. Returns its host and its address.
    pub(crate) async fn add_host(&self, node: NodeNumber) -> anyhow::Result<(Host, SocketAddr)> {
        if let Some(hosts) = &self.hosts {
            return hosts.get(node).with_context(|| format!("there is no host for {node}"));
        }
        let namespace = Namespace::new()?;
        let path = namespace.path();
        let harness = Host::default();
        ip(&harness, &format!("link add name {node} type veth peer name eth0 netns {path}"))
            .await?;
        ip(&harness, &format!("link set dev {node} master switch up")).await?;
        let host = Host::in_namespace(&path);
        let end = End::Node(node);
        bring_up(&host, "eth0", end).await?;
        self.state.lock().namespaces.insert(node, namespace);
        self.install(&BTreeSet::from([end])).await?;
        Ok((host, SocketAddr::from((end.address(), PORT))))
    }

    /// Installs the rules of a fault. Returns whether it has any.
    pub(crate) async fn begin(&self, id: usize, fault: &Fault) -> anyhow::Result<bool> {
        let rules = Rule::of(id, fault);
        let ends: BTreeSet<_> = rules.iter().map(|rule| rule.to).collect();
        self.state.lock().rules.extend(rules);
        self.install(&ends).await?;
        Ok(!ends.is_empty())
    }

    /// Removes the rules of a fault and reads its counters.
    pub(crate) async fn end(&self, id: usize, fault: &Fault) -> anyhow::Result<()> {
        let ends: BTreeSet<_> = Rule::of(id, fault).iter().map(|rule| rule.to).collect();
        if ends.is_empty() {
            return Ok(());
        }
        self.state.lock().rules.retain(|rule| rule.fault != id);
        self.install(&ends).await?;
        let hosts: Vec<_> = ends.iter().filter_map(|end| self.host(*end)).collect();
        let counts = try_join_all(hosts.iter().map(|host| nftables::packets(host, id))).await?;
        let packets = counts.into_iter().sum();
        self.state.lock().ended.push(FaultPackets { id, fault: fault.clone(), packets });
        Ok(())
    }

    /// Returns the measurements so far.
    pub(crate) fn report(&self) -> NetworkReport {
        NetworkReport { faults: self.state.lock().ended.clone() }
    }

    /// Brings the tables of these ends up to date.
    async fn install(&self, ends: &BTreeSet<End>) -> anyhow::Result<()> {
        let table = |end: &End| {
            let host = self.host(*end)?;
            let state = self.state.lock();
            let rules: Vec<_> =
                state.rules.iter().filter(|rule| rule.to == *end).copied().collect();
            Some((host, rules))
        };
        let tables: Vec<_> = ends.iter().filter_map(table).collect();
        let updates = tables
            .iter()
            .map(|(host, rules)| nftables::replace_rules(host, rules, self.hosts.as_ref()));
        try_join_all(updates).await.map(drop)
    }

    /// The host of an end, or `None` for a node that has not been added yet. The clients have a
    /// host only in a namespace: the machine's own rules are never changed.
    fn host(&self, end: End) -> Option<Host> {
        match (end, &self.hosts) {
            (End::Clients, None) => Some(Host::default()),
            (End::Clients, Some(_)) => None,
            (End::Node(node), None) => {
                Some(Host::in_namespace(&self.state.lock().namespaces.get(&node)?.path()))
            }
            (End::Node(node), Some(hosts)) => hosts.get(node).map(|(host, _)| host),
        }
    }
}

/// Gives an interface the address of an end, and brings it and loopback up.
async fn bring_up(host: &Host, interface: &str, end: End) -> anyhow::Result<()> {
    ip(host, &format!("address add {}/{PREFIX_LENGTH} dev {interface}", end.address())).await?;
    ip(host, &format!("link set dev {interface} up")).await?;
    ip(host, "link set dev lo up").await
}

async fn ip(host: &Host, arguments: &str) -> anyhow::Result<()> {
    output(host.command("ip").args(arguments.split(' '))).await.map(drop)
}
