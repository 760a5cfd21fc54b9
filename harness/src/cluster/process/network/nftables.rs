//! nftables rules for link faults.
//!
//! Each host filters the packets that it receives, so a sender gets no error from its own kernel.
//! Each fault has a named counter on every host where it has a rule.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::Context as _;
use cartwheel_campaign::fault::{Connections, Fault, NodeNumber};
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::process::{Host, Hosts};

/// The subnet of clients and nodes, from the range that RFC 2544 reserves for tests.
const SUBNET: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);

/// One end of a link.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum End {
    /// The harness, in which all clients run.
    Clients,
    Node(NodeNumber),
}

impl End {
    /// Its IP address: 198.18.0.1 for the clients, and 198.18.1.N for node nN.
    pub(super) fn address(self) -> Ipv4Addr {
        let offset = match self {
            Self::Clients => 1,
            Self::Node(node) => 257 + node.0 as u32,
        };
        Ipv4Addr::from_bits(SUBNET.to_bits() + offset)
    }
}

/// What a rule does to packets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Action {
    Drop,
    Reset,
    Lose { percent: u8 },
}

/// A fault's rule for the packets that one end receives from another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Rule {
    /// The fault's number in the schedule.
    pub(super) fault: usize,
    pub(super) to: End,
    from: End,
    action: Action,
}

impl Rule {
    /// Returns the rules of a fault, or none if it affects no link.
    pub(super) fn of(id: usize, fault: &Fault) -> Vec<Self> {
        let condition = fault.condition();
        let action = match condition.link_fault.cut {
            Some(Connections::Stall) => Action::Drop,
            Some(Connections::Reset) => Action::Reset,
            None => Action::Lose { percent: condition.link_fault.loss_percent },
        };
        let rule = |from, to, action| Self { fault: id, to, from, action };
        let mut rules = Vec::new();
        for link in condition.links {
            rules.push(rule(End::Node(link.from), End::Node(link.to), action));
        }
        for node in condition.cut_from_clients {
            rules.push(rule(End::Clients, End::Node(*node), Action::Drop));
            rules.push(rule(End::Node(*node), End::Clients, Action::Drop));
        }
        rules
    }

    /// Returns the rule in nftables' syntax. Between remote hosts it matches only the nodes' port,
    /// in either direction, so that it cannot cut ssh or any other service.
    fn statements(&self, hosts: Option<&Hosts>) -> anyhow::Result<Vec<String>> {
        let senders = match (hosts, self.from) {
            (None, from) => vec![from.address().to_string()],
            (Some(_), End::Clients) => {
                anyhow::bail!("the clients of remote hosts cannot be cut off")
            }
            (Some(hosts), End::Node(node)) => {
                let (_, from) = hosts.get(node).with_context(|| format!("{node} has no host"))?;
                let sender = |side| format!("{} tcp {side} {}", from.ip(), from.port());
                vec![sender("sport"), sender("dport")]
            }
        };
        let (filter, verdict) = match self.action {
            Action::Drop => (String::new(), "drop"),
            // The resets with which the other end rejects packets must get through.
            Action::Reset => (" tcp flags & rst == 0".to_owned(), "reject with tcp reset"),
            Action::Lose { percent: 100.. } => (String::new(), "drop"),
            Action::Lose { percent } => (format!(" numgen random mod 100 < {percent}"), "drop"),
        };
        let counter = format!("counter name fault{}", self.fault);
        let mut statements = Vec::new();
        for from in senders {
            statements.push(format!("ip saddr {from}{filter} {counter} {verdict}"));
            // Only TCP has resets, so UDP and other protocols are dropped.
            if self.action == Action::Reset && hosts.is_none() {
                statements.push(format!("ip saddr {from} meta l4proto != tcp {counter} drop"));
            }
        }
        Ok(statements)
    }
}

/// Returns the harness's table on a host. On a remote host it is named after the campaign's
/// directory, so that the lock on that directory covers it, and the next campaign there finds it.
pub(in crate::cluster::process) fn table(host: &Host) -> String {
    let directory = host.directory().unwrap_or_default();
    format!("inet cartwheel_campaign_{:016x}", xxh3_64(directory.as_bytes()))
}

/// Replaces the rules of a host in one transaction. Counters keep their values.
pub(super) async fn replace_rules(
    host: &Host,
    rules: &[Rule],
    hosts: Option<&Hosts>,
) -> anyhow::Result<()> {
    let table = table(host);
    let mut script = vec![
        format!("add table {table}"),
        format!("add chain {table} input {{ type filter hook input priority 0; }}"),
        format!("flush chain {table} input"),
    ];
    // The newest rule comes first, so that an older fault on the same link does not hide it.
    for rule in rules.iter().rev() {
        script.push(format!("add counter {table} fault{}", rule.fault));
        for statement in rule.statements(hosts)? {
            script.push(format!("add rule {table} input {statement}"));
        }
    }
    host.run(&["nft", &script.join("; ")]).await.map(drop)
}

/// Returns the number of packets that a fault's rules have matched on a host.
pub(super) async fn packets(host: &Host, fault: usize) -> anyhow::Result<u64> {
    let list = format!("list counter {} fault{fault}", table(host));
    let listed = host.run(&["nft", "--json", &list]).await?;
    let listed: BTreeMap<String, Vec<serde_json::Value>> = serde_json::from_slice(&listed)?;
    let count = listed.values().flatten().find_map(|item| item["counter"]["packets"].as_u64());
    count.with_context(|| format!("`nft {list}` shows no packet count"))
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::{ClientCut, Kill, Link, Loss, Partition, Shape};

    use super::*;

    fn rules(fault: impl Into<Fault>) -> Vec<String> {
        let rules = Rule::of(7, &fault.into());
        let text = |rule: &Rule| rule.statements(None).expect("a rule").join("; ");
        rules.iter().map(|rule| format!("{}: {}", rule.to.address(), text(rule))).collect()
    }

    #[test]
    fn campaigns_share_a_table_only_if_they_share_the_locked_directory() {
        let of = |prefix: &str, dir: &str| {
            table(&Host::remote(String::new(), vec![prefix.into()], dir.into()))
        };
        assert_ne!(of("ssh", "/a"), of("ssh", "/b"));
        assert_eq!(of("ssh", "/a"), of("docker", "/a"));
    }

    #[test]
    fn rules_on_remote_hosts_match_only_the_port_of_the_nodes() {
        let hosts = Hosts::parse("[[host]]\ncommand = ['ssh']\naddress = '192.0.2.1'");
        let links = vec![Link { from: NodeNumber(0), to: NodeNumber(1) }];
        let rules = Rule::of(7, &Loss { percent: 100, links }.into());
        assert_eq!(
            rules[0].statements(Some(&hosts.expect("a valid file"))).expect("a rule"),
            [
                "ip saddr 192.0.2.1 tcp sport 7400 counter name fault7 drop",
                "ip saddr 192.0.2.1 tcp dport 7400 counter name fault7 drop"
            ]
        );
    }

    #[test]
    fn receivers_filter_by_sender() {
        let links = vec![Link { from: NodeNumber(0), to: NodeNumber(2) }];
        let cut = |connections| Partition { shape: Shape::OneWay, connections, cut: links.clone() };
        let link = "198.18.1.3: ip saddr 198.18.1.1";
        assert_eq!(rules(cut(Connections::Stall)), [format!("{link} counter name fault7 drop")]);
        assert_eq!(
            rules(cut(Connections::Reset)),
            [format!(
                "{link} tcp flags & rst == 0 counter name fault7 reject with tcp reset; \
                 ip saddr 198.18.1.1 meta l4proto != tcp counter name fault7 drop"
            )]
        );
        assert_eq!(
            rules(Loss { percent: 20, links }),
            [format!("{link} numgen random mod 100 < 20 counter name fault7 drop")]
        );
        assert_eq!(
            rules(ClientCut { nodes: vec![NodeNumber(1)] }),
            [
                "198.18.1.2: ip saddr 198.18.0.1 counter name fault7 drop",
                "198.18.0.1: ip saddr 198.18.1.2 counter name fault7 drop"
            ]
        );
        assert!(rules(Kill { node: NodeNumber(0) }).is_empty());
    }
}
