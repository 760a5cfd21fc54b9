//! Isolation: detects that a member cannot reach any other member, or none reaches it, and names
//! the most likely cause. An isolated node keeps serving, so this could otherwise go unnoticed.

use std::{sync::Arc, time::Duration};

use cartwheel_rpc::members::Standing;
use tokio::time::Instant;

use super::{Counter, NodeHandle};

/// How long a node must be isolated before that is a problem, since its peers may be starting.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// Tracks how long the node has been isolated.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    since: Option<Instant>,
}

/// Connections between this node and the other members.
#[derive(Debug, Default)]
struct Connections {
    /// Number of other members.
    others: usize,
    /// Number of outgoing peer connections.
    outgoing: usize,
    /// Number of incoming peer connections.
    incoming: u64,
    /// This node's advertised address.
    address: Arc<str>,
    /// The address and last connection error of each unreachable peer.
    connect_errors: Vec<(Arc<str>, String)>,
}

impl Connections {
    fn of(node: &NodeHandle, server: &Counter) -> Self {
        let snapshot = node.snapshot();
        let view = snapshot.view.filter(|_| snapshot.standing == Standing::Member);
        let members = view.as_deref().map_or(0, |view| view.layout().members().len());
        Self {
            others: members.saturating_sub(1),
            outgoing: node.peers.connected().len(),
            incoming: server.counts().peers,
            address: node.address.clone(),
            connect_errors: node.peers.connect_errors(),
        }
    }

    /// Describes the isolation with its likeliest reason; `None` if the node is not isolated.
    fn isolation(&self) -> Option<String> {
        let Self { others, outgoing, incoming, address, connect_errors } = self;
        if *others == 0 || *outgoing > 0 && *incoming > 0 {
            return None;
        }
        if *outgoing > 0 {
            return Some(format!(
                "this node reaches others, and none of the {others} other members reaches it at \
                 {address}; set --advertise to an address that they can connect to"
            ));
        }
        let why = connect_errors.first().map_or_else(
            || "it knows no address for any of them".to_owned(),
            |(address, why)| format!("at {address}: {why}"),
        );
        let inbound = if *incoming > 0 { "though some reach it" } else { "and none reaches it" };
        Some(format!(
            "this node reaches none of the {others} other members, {inbound}; {why}; if they have \
             moved, start this node with --seed and the address of one"
        ))
    }
}

impl Isolation {
    /// Describes the node's isolation, once every check for [`REPORT_AFTER`] has found it.
    pub(super) fn check(&mut self, node: &NodeHandle, server: &Counter) -> Option<String> {
        let Some(isolation) = Connections::of(node, server).isolation() else {
            self.since = None;
            return None;
        };
        (self.since.get_or_insert_with(Instant::now).elapsed() >= REPORT_AFTER).then_some(isolation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_node_names_the_likeliest_reason() {
        let message = |others, outgoing, incoming| {
            let refused = "connection refused".to_owned();
            let connect_errors = vec![("10.0.0.2:7400".into(), refused)];
            let address = "10.0.0.1:7400".into();
            Connections { others, outgoing, incoming, address, connect_errors }.isolation()
        };
        assert_eq!(message(0, 0, 0), None, "a node alone is not isolated");
        assert_eq!(message(4, 1, 1), None);
        let unheard = message(4, 4, 0).expect("nobody reaches it");
        assert!(unheard.contains("at 10.0.0.1:7400; set --advertise"), "{unheard}");
        let alone = message(4, 0, 0).expect("it reaches nobody");
        assert!(alone.contains("at 10.0.0.2:7400: connection refused"), "{alone}");
        assert!(alone.contains("--seed"), "{alone}");
        assert!(message(4, 0, 2).is_some_and(|message| message.contains("though some reach it")));
        let lost = Connections { others: 2, ..Connections::default() }.isolation();
        assert!(lost.is_some_and(|message| message.contains("knows no address")));
    }
}
