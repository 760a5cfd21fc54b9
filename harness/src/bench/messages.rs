//! Counts the messages between nodes, to report how many one operation costs.
//!
//! Each node counts what it sends to each peer. The counts of all nodes are read before and after a
//! measurement, and the difference is divided by the number of operations in between. Background
//! work is included. Gossip is not: it has a path of its own and does not depend on operations.

use std::time::Duration;

use cartwheel_client::{ConnectOptions, Connection as NodeConnection, service::Status};

use crate::cluster::process::SharedClient;

/// Timeout for a node's answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// The prefix of the counters that are summed; a peer's id follows it.
const SENT_TO: &str = "sent-to-";

/// Connections to all members, open during a measurement.
pub(super) struct Messages {
    nodes: Vec<NodeConnection>,
}

/// The counts of all members at one time.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Sent(Vec<SentByNode>);

/// The count of one member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct SentByNode {
    /// The run of the node's process, which began to count at 0.
    incarnation: u64,
    messages: u64,
}

impl Messages {
    /// Connects to all members of a cluster; `None` if one cannot be reached.
    pub(super) async fn of(client: &SharedClient) -> Option<Self> {
        let members = client.connect().await.ok()?.members(STATUS_TIMEOUT).await.ok()?;
        let mut nodes = Vec::new();
        for row in members.rows.iter().filter(|row| row.is_member()) {
            nodes.push(NodeConnection::open(&row.address, &ConnectOptions::default()).await.ok()?);
        }
        Some(Self { nodes })
    }

    /// Reads the counts of all members; `None` if one does not answer.
    pub(super) async fn sent(&self) -> Option<Sent> {
        let asked = self.nodes.iter().map(|node| node.status(STATUS_TIMEOUT));
        let statuses = futures::future::join_all(asked).await;
        statuses
            .iter()
            .map(|status| status.as_ref().ok().map(sent_by))
            .collect::<Option<_>>()
            .map(Sent)
    }
}

fn sent_by(status: &Status) -> SentByNode {
    let counts = status.counts.iter().filter(|(name, _)| name.starts_with(SENT_TO));
    let messages = counts.map(|(_, count)| count).sum();
    SentByNode { incarnation: status.incarnation, messages }
}

impl Sent {
    /// The number of messages sent since `before`; `None` if a node has restarted in between.
    pub(super) fn since(&self, before: &Self) -> Option<u64> {
        let pairs = self.0.iter().zip(&before.0);
        let sent = pairs.map(|(now, then)| {
            let is_same_run = now.incarnation == then.incarnation;
            now.messages.checked_sub(then.messages).filter(|_| is_same_run)
        });
        sent.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_summed_over_peers_and_nodes() {
        let counts = [("sent-to-n2", 30), ("dropped-to-n2", 5), ("steps", 900), ("sent-to-n3", 12)];
        let counts = counts.map(|(name, count)| (name.to_owned(), count)).into();
        let status = Status { incarnation: 7, counts, ..Status::default() };
        let node = |incarnation, messages| SentByNode { incarnation, messages };
        assert_eq!(sent_by(&status), node(7, 42));
        let before = Sent(vec![node(7, 42), node(8, 10)]);
        assert_eq!(Sent(vec![node(7, 50), node(8, 11)]).since(&before), Some(9));
        assert_eq!(Sent(vec![node(7, 50), node(9, 11)]).since(&before), None, "a node restarted");
    }
}
