//! Cluster health: the status of every node, and the one-line summary that `cartwheel status`
//! prints.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_rpc::{
    members::{Members, RowSeen, ShardSeen},
    service::Status,
};
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::{
    client::Client,
    connection::{Connecting, Connection},
    error::Error,
};

/// One node's status and view of the cluster, or the reason why it did not respond.
pub type Answer = Result<(Status, Members), String>;

/// The cluster's membership, and each node with its answer.
pub type States = (Members, Vec<(RowSeen, Answer)>);

/// The number of nodes that a reason names.
const MAX_NAMED: usize = 3;

impl Client {
    /// Returns the cluster's membership, and the [`Answer`] of every node that has not been
    /// removed. The timeout `within` applies to each of the two steps.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node responds.
    pub fn states(&self, within: Duration) -> BoxFuture<'_, Result<States, Error>> {
        Box::pin(async move {
            let members = self.members(within).await?;
            let rows = members.rows.iter().filter(|row| row.status != "removed").cloned();
            let asking = rows.map(async |row| {
                let answer = state_of(&row, &self.config.connecting, within).await;
                (row, answer)
            });
            let answers = futures::future::join_all(asking).await;
            Ok((members, answers))
        })
    }
}

/// Fetches one node's status and view of the cluster over a new connection.
///
/// # Errors
/// Returns a message if the node does not respond before the timeout `within`, or if a different
/// node is at its address.
pub async fn state_of(row: &RowSeen, how: &Connecting, within: Duration) -> Answer {
    let asking = async {
        let open = Connection::open(&row.address, how).await;
        let connection = open.map_err(|error| error.to_string())?;
        if connection.node().0 != row.node {
            return Err(format!("node {} has that address", connection.node()));
        }
        let status = connection.status(within).await.map_err(|error| error.to_string())?;
        let members = connection.members(within).await.map_err(|error| error.to_string())?;
        Ok((status, members))
    };
    timeout(within, asking).await.unwrap_or_else(|_| Err("timed out".to_owned()))
}

/// Summarizes the result of [`Client::states`] in one line, which starts with `healthy` or with
/// `not healthy` and the problems found.
pub fn verdict(members: &Members, answers: &[(RowSeen, Answer)]) -> String {
    let Some(view) = &members.view else {
        return format!("not healthy: {} has no layout yet", members.name);
    };
    let named = |is_so: &dyn Fn(&Answer) -> bool| {
        let rows = answers.iter().filter(|(_, answer)| is_so(answer)).map(|(row, _)| row);
        names(&rows.collect::<Vec<_>>())
    };
    let answered = |is_so: fn(&Status, &Members) -> bool| {
        named(&|answer| answer.as_ref().is_ok_and(|(status, members)| is_so(status, members)))
    };
    let is_isolated = |status: &Status, members: &Members| {
        members.lists(status.node)
            && status.connected.is_empty()
            && members.rows.iter().any(|row| row.node != status.node && row.is_member())
    };
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let unconfirmed: Vec<&u64> = statuses.flat_map(|(status, _)| &status.unconfirmed).collect();
    let rows = answers.iter().map(|(row, _)| row);
    let awaited: Vec<&RowSeen> = rows.filter(|row| unconfirmed.contains(&&row.node)).collect();
    let reasons = [
        (named(&|answer| answer.is_err()), "no answer from"),
        (answered(is_isolated), "connected to no other node:"),
        (answered(|status, _| status.count("short-of-space") > Some(0)), "short of disk space:"),
        (answered(|_, members| sum(members, |shard| shard.unmended) > 0), "corrupt records on"),
        (names(&awaited), "a table deletion or key revocation waits for"),
    ];
    let reasons =
        reasons.into_iter().filter_map(|(nodes, what)| Some(format!("{what} {}", nodes?)));
    let mut reasons: Vec<String> = reasons.collect();
    reasons.extend(problems(answers));
    let mut under_way = Vec::new();
    under_way.extend(view.next.map(|next| format!("changing to layout {next}")));
    let drains: Vec<_> = view.draining.iter().map(|node| members.name_of(*node)).collect();
    under_way.extend((!drains.is_empty()).then(|| format!("{} draining", drains.join(", "))));
    let owed: u64 = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok())
        .map(|(_, members)| sum(members, |shard| shard.handed_over))
        .sum();
    under_way.extend((owed > 0).then(|| format!("{owed} hints pending")));
    let health = match answers.len() {
        _ if !reasons.is_empty() => format!("not healthy: {}", reasons.join("; ")),
        1 => "healthy: the only node answers".to_owned(),
        nodes => format!("healthy: all {nodes} nodes answer"),
    };
    [health, format!("layout {}", view.layout)]
        .into_iter()
        .chain(under_way)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Returns the problems that the nodes report, each once, after the names of those nodes.
fn problems(answers: &[(RowSeen, Answer)]) -> Vec<String> {
    let mut reporters: BTreeMap<&str, Vec<&RowSeen>> = BTreeMap::new();
    for (row, answer) in answers {
        for problem in answer.iter().flat_map(|(status, _)| &status.problems) {
            reporters.entry(problem).or_default().push(row);
        }
    }
    reporters
        .into_iter()
        .filter_map(|(problem, rows)| Some(format!("{}: {problem}", names(&rows)?)))
        .collect()
}

fn sum(members: &Members, of: fn(&ShardSeen) -> u64) -> u64 {
    members.shards.iter().map(of).sum()
}

/// The nodes' names, or how many they are beyond the first; `None` if there are none.
fn names(rows: &[&RowSeen]) -> Option<String> {
    let first: Vec<&str> = rows.iter().take(MAX_NAMED).map(|row| row.name.as_str()).collect();
    match rows.len() {
        0 => None,
        count if count > MAX_NAMED => {
            Some(format!("{} and {} more", first.join(", "), count - MAX_NAMED))
        }
        _ => Some(first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_rpc::members::ViewSeen;

    use super::*;

    fn cluster() -> Members {
        let row = |node: u64| RowSeen {
            node,
            name: format!("n{node}"),
            status: "up".into(),
            zone: Some("z1".into()),
            weight: Some(1),
            ..RowSeen::default()
        };
        let view = ViewSeen { layout: 2, ..ViewSeen::default() };
        let shards = vec![ShardSeen::default(); 2];
        let rows = (1..=5).map(row).collect();
        Members { name: "n1".into(), view: Some(view), rows, shards, ..Members::default() }
    }

    fn judged(change: impl Fn(u64, &mut Answer)) -> String {
        let members = cluster();
        let answer = |row: &RowSeen| {
            let status = Status { node: row.node, connected: vec![9], ..Status::default() };
            let mut answer = Ok((status, members.clone()));
            change(row.node, &mut answer);
            answer
        };
        let answers: Vec<_> = members.rows.iter().map(|row| (row.clone(), answer(row))).collect();
        verdict(&members, &answers)
    }

    #[test]
    fn summary_names_what_needs_attention() {
        assert_eq!(judged(|_, _| {}), "healthy: all 5 nodes answer; layout 2");
        let said = judged(|node, answer| {
            if let (1, Ok((_, members))) = (node, answer) {
                members.shards[1].handed_over = 4;
            }
        });
        assert_eq!(said, "healthy: all 5 nodes answer; layout 2; 4 hints pending");
        let said = judged(|node, answer| match (node, answer) {
            (1, Ok((status, _))) => status.connected.clear(),
            (2, Ok((_, members))) => members.shards[0].unmended = 1,
            (_, answer) => *answer = Err("silence".into()),
        });
        let expected = "not healthy: no answer from n3, n4, n5; connected to no other node: n1; \
                        corrupt records on n2; layout 2";
        assert_eq!(said, expected);
        let said = judged(|_, answer| *answer = Err("silence".into()));
        assert!(said.contains("no answer from n1, n2, n3 and 2 more"), "{said}");
        let said = judged(|node, answer| {
            if let (1 | 2, Ok((status, _))) = (node, answer) {
                status.unconfirmed = vec![4];
            }
        });
        assert_eq!(said, "not healthy: a table deletion or key revocation waits for n4; layout 2");
        let said = judged(|node, answer| {
            if let (1 | 2, Ok((status, _))) = (node, answer) {
                status.problems = vec!["the certificate has expired".into()];
            }
        });
        assert_eq!(said, "not healthy: n1, n2: the certificate has expired; layout 2");
        let newcomer = Members { name: "n9".into(), ..Members::default() };
        assert_eq!(verdict(&newcomer, &[]), "not healthy: n9 has no layout yet");
    }
}
