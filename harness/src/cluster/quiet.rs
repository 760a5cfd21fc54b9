//! Waiting for convergence: no requests in flight, no pending hints, and identical replicas.

use std::time::{Duration, Instant};

use cartwheel_client::{Client, NodeReport, NotConverged, members::ShardSeen, obstacles};
use tokio::time::sleep;

/// The time limit of one survey of the cluster.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the cluster is *quiet*, that is, has converged:
///
/// - All nodes have the same layout, and no change is staged or in progress.
/// - No node is draining, catching up or reaping.
/// - No request is in flight, and every write is durable.
/// - No hint is pending, and no corrupt record awaits repair.
/// - If anti-entropy is enabled, all owners have compared their Merkle trees since their last write
///   and found them equal.
///
/// A cluster with clients is never quiet; see [`Client::barrier`].
///
/// `report` is called with the pending activities whenever they change.
///
/// # Errors
/// Returns [`NotConverged`] if `timeout` expires first.
pub async fn wait_until_quiet(
    client: &Client,
    timeout: Duration,
    mut report: impl FnMut(&[String]),
) -> Result<(), NotConverged> {
    let deadline = Instant::now() + timeout;
    let left = || deadline.saturating_duration_since(Instant::now());
    let mut was_quiet = false;
    let mut reported = Vec::new();
    loop {
        let waits_for = match client.survey(left().min(SURVEY_TIMEOUT)).await {
            Ok(reports) => waits_for(&reports),
            Err(error) => vec![error.to_string()],
        };
        // A hint may have arrived between the reports of its receiver and its holder, so a second
        // survey must confirm the first.
        if waits_for.is_empty() && std::mem::replace(&mut was_quiet, true) {
            return Ok(());
        }
        if waits_for.is_empty() {
            continue;
        }
        was_quiet = false;
        if waits_for != reported {
            report(&waits_for);
            reported = waits_for;
        }
        sleep(client.poll_pause().min(left())).await;
        if left().is_zero() {
            // No survey without time to answer: it would only say that nobody did.
            return Err(NotConverged { timeout, waits_for: reported });
        }
    }
}

/// Returns a sentence for each thing that is not quiet.
fn waits_for(reports: &[NodeReport]) -> Vec<String> {
    let mut waits = obstacles(reports);
    let mut views: Vec<&str> = Vec::new();
    for NodeReport { row, members } in reports {
        let name = &row.name;
        let Ok(members) = members else { continue };
        let Some(view) = &members.view else { continue };
        views.push(&view.id);
        let own = members.rows.iter().find(|row| row.node == members.node);
        if own.is_some_and(|own| own.view.as_ref() != Some(&view.id)) {
            waits.push(format!("a shard of {name} has not adopted {} yet", view.id));
        }
        if members.reaps {
            waits.push(format!("{name} is reaping"));
        }
        waits.extend(busy(name, &members.shards));
    }

    views.sort_unstable();
    views.dedup();
    if views.len() > 1 {
        waits.push(format!("nodes disagree on the view: {}", views.join(" and ")));
    }

    waits.sort_unstable();
    waits.dedup();
    if !waits.is_empty() {
        return waits;
    }

    waits = hints(reports);
    waits.extend(trees(reports));
    waits
}

/// The work in progress of a node's shards. A peer's message is in flight until it is durable and
/// acknowledged.
fn busy(name: &str, shards: &[ShardSeen]) -> Vec<String> {
    let sum = |of: fn(&ShardSeen) -> u64| shards.iter().map(of).sum::<u64>();
    let counts = [
        (sum(|shard| shard.pending), "has", "requests in flight"),
        (sum(|shard| shard.unsynced), "has", "steps not yet durable"),
        (sum(|shard| shard.catching_up), "is catching up on", "partitions"),
    ];
    let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
    counts.map(|(count, has, what)| format!("{name} {has} {count} {what}")).collect()
}

/// The nodes whose trees are not known to equal those of all other owners.
fn trees(reports: &[NodeReport]) -> Vec<String> {
    let mut waits = Vec::new();
    for NodeReport { row, members } in reports {
        let Ok(members) = members else { continue };
        let sum = |of: fn(&ShardSeen) -> u64| members.shards.iter().map(of).sum::<u64>();
        let left = sum(|shard| shard.trees_left);
        let equal = sum(|shard| shard.equal);
        let exchanges = sum(|shard| shard.exchanges);
        if left > 0 {
            waits.push(format!("{} is building the Merkle trees of {left} partitions", row.name));
        } else if equal < exchanges {
            waits.push(format!(
                "{} is comparing Merkle trees: {equal} of {exchanges} are equal",
                row.name
            ));
        }
    }
    waits
}

/// The nodes whose shards may hold hints.
fn hints(reports: &[NodeReport]) -> Vec<String> {
    let mut waits = Vec::new();
    for NodeReport { row, members } in reports {
        let Ok(members) = members else { continue };
        let hints: u64 = members.shards.iter().map(|shard| shard.hints).sum();
        if hints > 0 {
            waits.push(format!("{} holds {hints} undelivered hints", row.name));
        } else if members.shards.iter().any(|shard| shard.is_counting_hints) {
            waits.push(format!("{} is scanning for hints", row.name));
        }
    }
    waits
}

#[cfg(test)]
mod tests {
    use cartwheel_client::members::{MemberStatus, Members, Standing, ViewSeen};

    use super::*;

    fn quiet(node: u64) -> NodeReport {
        let view = ViewSeen { id: "v3".into(), layout: 3, ..ViewSeen::default() };
        let row = MemberStatus {
            node,
            name: format!("n{node}"),
            zone: Some("z1".into()),
            view: Some("v3".into()),
            ..MemberStatus::default()
        };
        let members = Members {
            node,
            standing: Standing::Member,
            view: Some(view),
            rows: vec![row.clone()],
            shards: vec![ShardSeen::default(); 2],
            ..Members::default()
        };
        NodeReport { row, members: Ok(members) }
    }

    fn answer(report: &mut NodeReport) -> &mut Members {
        report.members.as_mut().expect("it answers")
    }

    #[test]
    fn a_cluster_is_not_quiet_while_it_may_hold_hints() {
        let mut reports = [quiet(1), quiet(2)];
        answer(&mut reports[0]).shards[0].is_counting_hints = true;
        answer(&mut reports[1]).shards[1].hints = 4;
        let expected = ["n1 is scanning for hints", "n2 holds 4 undelivered hints"];
        assert_eq!(waits_for(&reports), expected);
    }

    #[test]
    fn a_cluster_is_not_quiet_while_trees_may_differ() {
        let mut reports = [quiet(1)];
        let with = |trees_left, equal| ShardSeen {
            trees_left,
            exchanges: 6,
            equal,
            ..ShardSeen::default()
        };
        answer(&mut reports[0]).shards = vec![with(2, 0), with(1, 6)];
        let builds = ["n1 is building the Merkle trees of 3 partitions"];
        assert_eq!(waits_for(&reports), builds);
        answer(&mut reports[0]).shards = vec![with(0, 5), with(0, 6)];
        assert_eq!(waits_for(&reports), ["n1 is comparing Merkle trees: 11 of 12 are equal"]);
        answer(&mut reports[0]).shards = vec![with(0, 6), with(0, 6)];
        assert_eq!(waits_for(&reports), Vec::<String>::new());
    }

    #[test]
    fn each_pending_activity_is_named_and_restarts_the_passes() {
        type Break = fn(&mut NodeReport);
        let cases: [(Break, &str); 11] = [
            (|report| report.members = Err("gone".into()), "n1 is unreachable (gone)"),
            (|report| answer(report).view = None, "n1 has no view"),
            (|report| answer(report).shards[0].pending = 2, "n1 has 2 requests in flight"),
            (|report| answer(report).shards[1].unsynced = 5, "n1 has 5 steps not yet durable"),
            (
                |report| answer(report).shards[1].catching_up = 9,
                "n1 is catching up on 9 partitions",
            ),
            (
                |report| answer(report).shards[0].unrepaired = 3,
                "n1 has 3 corrupt records to repair",
            ),
            (
                |report| answer(report).shards[1].is_scanning_for_corruption = true,
                "n1 is scanning for corrupt records",
            ),
            (
                |report| answer(report).view.as_mut().expect("a view").draining.push(7),
                "n7 is draining",
            ),
            (
                |report| answer(report).view.as_mut().expect("a view").next = Some(4),
                "changing to layout 4",
            ),
            (|report| answer(report).reaps = true, "n1 is reaping"),
            (|report| answer(report).rows[0].view = None, "a shard of n1 has not adopted v3 yet"),
        ];
        for (spoil, expected) in cases {
            assert!(waits_for(&[quiet(1)]).is_empty(), "it is quiet before");
            let mut report = quiet(1);
            spoil(&mut report);
            assert_eq!(waits_for(&[report]), [expected]);
        }
        let mut other = quiet(2);
        answer(&mut other).view.as_mut().expect("a view").id = "v2".into();
        answer(&mut other).rows[0].view = Some("v2".into());
        let waits = waits_for(&[quiet(1), other]);
        assert_eq!(waits, ["nodes disagree on the view: v2 and v3"]);
    }
}
