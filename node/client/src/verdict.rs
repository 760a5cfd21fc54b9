//! Cluster health: the status of every node, and the verdict that `cartwheel status` prints.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_protocol::bucket::{Bucket, Spread};
use cartwheel_rpc::{
    members::{Disposition, MemberStatus, Members, ShardSeen, Standing, ViewSeen},
    service::Status,
};
use futures::future::BoxFuture;

use crate::{
    admin::is_listed,
    client::Client,
    connection::{ConnectOptions, Connection},
    cuts::cuts,
    error::Error,
};

/// One node's status and view of the cluster, or the reason why it did not respond.
pub type Answer = Result<(Status, Members), String>;

/// The cluster's membership, and each node with its answer.
pub type States = (Members, Vec<(MemberStatus, Answer)>);

/// The health of a cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Verdict {
    /// Whether every bucket can be read and written at its default quorums, and nothing needs an
    /// operator (rule I7).
    pub is_healthy: bool,
    /// One line, which starts with `healthy`, or with `not healthy` and the problems found. It
    /// starts with `health unknown` if the only finding is that no advertised address is reachable.
    pub summary: String,
    /// A short line, which starts like `summary` and says which buckets work, if that is known.
    pub headline: String,
    /// The parts of `summary` that `headline` leaves out.
    pub details: Vec<String>,
}

/// The number of nodes or buckets that a reason names.
const MAX_NAMED: usize = 3;

impl Client {
    /// Returns the cluster's membership, and the [`Answer`] of every node that has not been
    /// removed. The timeout `timeout` applies to each of the two steps.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node responds.
    #[doc(hidden)]
    pub fn states(&self, timeout: Duration) -> BoxFuture<'_, Result<States, Error>> {
        Box::pin(async move {
            let members = self.members(timeout).await?;
            let rows = members.rows.iter().filter(|row| row.status != "removed").cloned();
            let asking = rows.map(async |row| {
                let answer = state_of(&row, &self.config.connecting, timeout).await;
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
/// Returns a message if the node does not respond within `timeout`, or if a different
/// node is at its address.
pub async fn state_of(row: &MemberStatus, how: &ConnectOptions, timeout: Duration) -> Answer {
    how.await_names(&[&row.address], 1).await;
    let asking = async {
        let open = Connection::open(&row.address, how).await;
        let connection = open.map_err(|error| error.to_string())?;
        let status = connection.status(timeout).await.map_err(|error| error.to_string())?;
        if connection.node().0 != row.node {
            // That node may be in no list, so only this error can show its problems.
            let conflict = format!("node {} has that address", connection.node());
            return Err([vec![conflict], status.problems].concat().join(": "));
        }
        let members = connection.members(timeout).await.map_err(|error| error.to_string())?;
        Ok((status, members))
    };
    tokio::time::timeout(timeout, asking).await.unwrap_or_else(|_| Err("timed out".to_owned()))
}

/// Judges the result of [`Client::states`].
pub fn verdict(members: &Members, answers: &[(MemberStatus, Answer)]) -> Verdict {
    let Some(view) = &members.view else {
        let summary = format!("not healthy: {} has no layout yet", members.name);
        let headline = summary.clone();
        return Verdict { is_healthy: false, summary, headline, details: Vec::new() };
    };
    // A node that stopped before it ever joined has no data, and no command can unlist it.
    let matters = |(row, of): &&(MemberStatus, Answer)| {
        of.is_ok() || row.status != "joining" || row.is_member()
    };
    let mut answers: Vec<_> = answers.iter().filter(matters).cloned().collect();
    for (row, answer) in &mut answers {
        if answer.is_err() && has_successor(row, members) {
            row.name.insert_str(0, "the former ");
        }
    }
    let answers = answers.as_slice();

    let named = |is_so: &dyn Fn(u64, &Answer) -> bool| {
        let rows = answers.iter().filter(|(row, of)| is_so(row.node, of)).map(|(row, _)| row);
        names(&rows.collect::<Vec<_>>())
    };
    let answers_us = |node: &u64| answers.iter().any(|(row, of)| row.node == *node && of.is_ok());
    let is_corrupt = |(_, members): &(Status, Members)| sum(members, |shard| shard.unrepaired) > 0;
    let down = named(&|node, answer| answer.is_err() && !members.reports_up(node));
    let unverified = named(&|node, answer| answer.is_err() && members.reports_up(node));
    let corrupt = named(&|_, answer| answer.as_ref().is_ok_and(is_corrupt));

    let mut reasons: Vec<String> = Vec::new();
    reasons.extend(down.map(|nodes| format!("no answer from {nodes}")));
    if let Some(nodes) = unverified {
        reasons.push(format!(
            "no answer from {nodes} (up according to {}: either the advertised addresses are \
             unreachable from here, or a failure is not detected yet)",
            members.name
        ));
    }
    reasons.extend(corrupt.map(|nodes| format!("corrupt records on {nodes}")));
    let listed = answers.iter().filter(|(row, _)| is_listed(row, members));
    reasons.extend(cuts(listed.filter_map(|(row, of)| Some((row, &of.as_ref().ok()?.1)))));
    reasons.extend(problems(answers));
    reasons.extend(differing_tokens(answers));
    reasons.extend(unavailable_buckets(view));
    let is_stuck = |of| matches!(of, Disposition::Blocked | Disposition::Refused);
    let stuck = members.staged.iter().filter(|change| is_stuck(change.disposition));
    reasons.extend(stuck.map(|change| format!("staged change '{}' {}", change.text, change.why)));
    reasons.extend(lost_majority(view, |node| answers_us(node) || members.reports_up(*node)));

    let mut in_progress = vec![format!("layout {}", view.layout)];
    in_progress.extend(view.next.map(|next| format!("changing to layout {next}")));
    let drains: Vec<_> = view.draining.iter().map(|node| members.name_of(*node)).collect();
    in_progress.extend((!drains.is_empty()).then(|| format!("{} draining", drains.join(", "))));
    let pending: u64 = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok())
        .map(|(_, members)| sum(members, |shard| shard.hints))
        .sum();
    in_progress.extend((pending > 0).then(|| format!("{pending} hints pending")));

    let Some(first) = reasons.first() else {
        let summary = match answers.len() {
            1 => format!("healthy: the only node answers; {}", in_progress.join("; ")),
            nodes => format!("healthy: all {nodes} nodes answer; {}", in_progress.join("; ")),
        };
        let headline = summary.clone();
        return Verdict { is_healthy: true, summary, headline, details: Vec::new() };
    };
    let is_outside = !answers.is_empty()
        && answers.iter().all(|(row, of)| of.is_err() && members.reports_up(row.node));
    let health = if is_outside && reasons.len() == 1 { "health unknown" } else { "not healthy" };
    let lead = match named(&|_, answer| answer.is_err()) {
        Some(nodes) => format!("no answer from {nodes}"),
        // Advice follows the first semicolon.
        None => first.split_once("; ").map_or(first.as_str(), |(what, _)| what).to_owned(),
    };
    let headline = [vec![format!("{health}: {lead}")], availability(view, answers)].concat();
    let mut details = [reasons, in_progress].concat();
    let summary = format!("{health}: {}", details.join("; "));
    details.retain(|detail| *detail != lead);
    Verdict { is_healthy: false, summary, headline: headline.join("; "), details }
}

/// Says which buckets work at their default quorums, and which do not, according to the members
/// that answer. Says nothing if they have not noticed every silent node yet, or if anything but a
/// missing quorum might make requests fail.
fn availability(view: &ViewSeen, answers: &[(MemberStatus, Answer)]) -> Vec<String> {
    let silent = || answers.iter().filter(|(row, of)| of.is_err() && row.is_member());
    let answered = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let serving: Vec<_> = answered.filter(|(_, seen)| seen.standing == Standing::Member).collect();
    let is_reliable = |(status, seen): &&(Status, Members)| {
        silent().all(|(row, _)| status.suspected.contains(&row.node))
            && sum(seen, |shard| shard.unrepaired) == 0
    };
    if serving.is_empty()
        || !serving.iter().all(is_reliable)
        || !unavailable_buckets(view).is_empty()
    {
        return Vec::new();
    }

    let mut without_quorum = Vec::new();
    for problem in serving.iter().flat_map(|(status, _)| &status.problems) {
        let Some((_, buckets)) = problem.split_once(" quorum for keys of ") else {
            return Vec::new();
        };
        without_quorum.extend(buckets.split(", "));
    }
    let buckets = view.buckets.iter().map(|bucket| bucket.name.as_str());
    let (failing, working): (Vec<_>, Vec<_>) = buckets.partition(|it| without_quorum.contains(it));
    let working = list(&working).map(|names| format!("reads and writes work in {names}"));
    let failing = list(&failing).map(|names| format!("requests can fail in {names}"));
    working.into_iter().chain(failing).collect()
}

/// Returns whether a newer node of the same name is up, as when a lost disk is being replaced.
pub(crate) fn has_successor(row: &MemberStatus, members: &Members) -> bool {
    let votes = |node| members.view.as_ref().is_some_and(|view| view.voters.contains(&node));
    members.rows.iter().any(|other| {
        let is_newer = members.drains(row.node) || votes(row.node) && !votes(other.node);
        other.name == row.name
            && is_newer
            && members.reports_up(other.node)
            && !members.drains(other.node)
    })
}

/// Returns advice for the operator if too few members are up to decide on a layout change.
pub fn lost_majority(view: &ViewSeen, is_up: impl Fn(&u64) -> bool) -> Option<String> {
    let all = view.voters.len();
    let up = view.voters.iter().filter(|node| is_up(node)).count();
    (2 * up <= all).then(|| {
        format!(
            "no majority: {up} of {all} members are up, so the layout cannot change and no node \
             can join; reconnect or restart the others on their own disks or, if those are lost, \
             follow \"A majority of the disks is lost\" in docs/how-to/recovery.md"
        )
    })
}

/// Returns the larger of a bucket's default quorums.
fn quorum(bucket: &Bucket) -> usize {
    bucket.r.max(bucket.w).into()
}

/// Returns the reasons for which buckets refuse or fail requests even when every member is up.
fn unavailable_buckets(view: &ViewSeen) -> Vec<String> {
    let lacks_zones = |bucket: &Bucket| {
        let mut ranges = view.zones.iter().filter(|range| range.n == bucket.n);
        bucket.spread == Spread::Zone && ranges.any(|range| range.zones < bucket.w)
    };
    let named = |what: &str, is_so: &dyn Fn(&Bucket) -> bool| {
        let buckets = view.buckets.iter().filter(|bucket| is_so(bucket));
        let names = list(&buckets.map(|bucket| bucket.name.as_str()).collect::<Vec<_>>())?;
        Some(format!("{what} {names}"))
    };
    let reasons = [
        named("too few members for the quorums of", &|bucket| quorum(bucket) > view.voters.len()),
        named("too few zones for the write quorum of", &lacks_zones),
        named("closed until a restore is finished or aborted:", &Bucket::is_closed),
    ];
    reasons.into_iter().flatten().collect()
}

/// Returns the problems that the nodes report, each once, after the names of those nodes.
fn problems(answers: &[(MemberStatus, Answer)]) -> Vec<String> {
    let mut reporters: BTreeMap<&str, Vec<&MemberStatus>> = BTreeMap::new();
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

/// Returns which nodes have which access tokens, unless all HTTP ports accept the same ones. A
/// revocation is incomplete until they do.
fn differing_tokens(answers: &[(MemberStatus, Answer)]) -> Option<String> {
    let mut holders: BTreeMap<&str, Vec<&MemberStatus>> = BTreeMap::new();
    for (row, answer) in answers {
        if let Ok((Status { tokens: Some(tokens), .. }, _)) = answer {
            holders.entry(tokens).or_default().push(row);
        }
    }
    let groups =
        holders.iter().filter_map(|(tokens, rows)| Some(format!("{} ({tokens})", names(rows)?)));
    let groups: Vec<String> = groups.collect();
    (groups.len() > 1).then(|| format!("access tokens differ between {}", groups.join(" and ")))
}

fn sum(members: &Members, of: fn(&ShardSeen) -> u64) -> u64 {
    members.shards.iter().map(of).sum()
}

/// Lists the nodes' names, like [`list`].
fn names(rows: &[&MemberStatus]) -> Option<String> {
    list(&rows.iter().map(|row| row.name.as_str()).collect::<Vec<_>>())
}

/// Lists the first names and counts the others. Returns `None` if there are none.
fn list(names: &[&str]) -> Option<String> {
    let first = &names[..names.len().min(MAX_NAMED)];
    match names.len() {
        0 => None,
        count if count > MAX_NAMED => {
            Some(format!("{} and {} more", first.join(", "), count - MAX_NAMED))
        }
        _ => Some(first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::bucket::RestoreId;
    use cartwheel_rpc::members::{StagedSeen, ZoneRange};

    use super::*;
    use crate::{admin::NodeReport, barrier::obstacles};

    fn cluster() -> Members {
        let row = |node: u64| MemberStatus {
            node,
            name: format!("n{node}"),
            status: "up".into(),
            zone: Some("z1".into()),
            weight: Some(1),
            ..MemberStatus::default()
        };
        let buckets = Bucket::built_in();
        let view =
            ViewSeen { layout: 2, voters: (1..=5).collect(), buckets, ..ViewSeen::default() };
        let shards = vec![ShardSeen::default(); 2];
        let rows = (1..=5).map(row).collect();
        Members { name: "n1".into(), view: Some(view), rows, shards, ..Members::default() }
    }

    fn suspecting(nodes: &[u64]) -> Members {
        let mut members = cluster();
        for row in &mut members.rows {
            row.is_suspected = nodes.contains(&row.node);
        }
        members
    }

    fn judged_from_outside(members: &Members) -> String {
        judged_in(members, |_, answer| *answer = Err("the DNS lookup failed".into()))
    }

    fn judged(change: impl Fn(u64, &mut Answer)) -> String {
        judged_in(&cluster(), change)
    }

    fn judged_in(members: &Members, change: impl Fn(u64, &mut Answer)) -> String {
        verdict_in(members, change).summary
    }

    fn verdict_in(members: &Members, change: impl Fn(u64, &mut Answer)) -> Verdict {
        let answer = |row: &MemberStatus| {
            let status = Status { node: row.node, ..Status::default() };
            let mut answer = Ok((status, members.clone()));
            change(row.node, &mut answer);
            answer
        };
        let answers: Vec<_> = members.rows.iter().map(|row| (row.clone(), answer(row))).collect();
        let verdict = verdict(members, &answers);
        assert_eq!(verdict.is_healthy, verdict.summary.starts_with("healthy"), "{verdict:?}");
        verdict
    }

    #[test]
    fn headline_claims_no_availability_that_the_members_cannot_confirm() {
        let members = Members { standing: Standing::Member, ..suspecting(&[5]) };
        let headline = |suspected: &[u64], problem: &str| {
            let change = |node, answer: &mut Answer| match (node, answer) {
                (1..=4, Ok((status, _))) => {
                    status.suspected = suspected.to_vec();
                    status.problems = vec![problem.to_owned()];
                }
                (_, answer) => *answer = Err("silence".into()),
            };
            verdict_in(&members, change).headline
        };
        let no_quorum = "no read quorum for keys of default";
        assert!(headline(&[5], no_quorum).ends_with("work in carts; requests can fail in default"));
        assert_eq!(headline(&[], no_quorum), "not healthy: no answer from n5");
        assert_eq!(headline(&[5], "the disk is full"), "not healthy: no answer from n5");
    }

    #[test]
    fn replaced_node_is_told_from_its_successor() {
        let mut members = suspecting(&[3]);
        members.rows.push(MemberStatus { node: 6, is_suspected: false, ..members.rows[2].clone() });
        let answer = |node| if node == 3 { Err("gone".to_owned()) } else { Ok(members.clone()) };
        let report =
            |row: &MemberStatus| NodeReport { row: row.clone(), members: answer(row.node) };
        let reports: Vec<_> = members.rows.iter().map(report).collect();
        assert_eq!(obstacles(&reports), ["the new n3 has not replaced the former one yet"]);
        let said = judged_in(&members, |node, of| *of = answer(node).and(of.clone()));
        assert!(said.starts_with("not healthy: no answer from the former n3;"), "{said}");

        members.rows[2].is_suspected = false;
        assert!(!has_successor(&members.rows[5], &members), "the successor is the newer one");
    }

    #[test]
    fn cluster_is_not_healthy_while_a_bucket_is_unavailable() {
        let with_view = |change: fn(&mut ViewSeen)| {
            let mut members = cluster();
            members.view.iter_mut().for_each(change);
            judged_in(&members, |_, _| {})
        };
        assert!(with_view(|view| view.voters.truncate(2)).starts_with("healthy"));
        assert_eq!(
            with_view(|view| view.voters.truncate(1)),
            "not healthy: too few members for the quorums of carts, default; layout 2"
        );
        let said = with_view(|view| {
            view.buckets[0].spread = Spread::Zone;
            view.zones = vec![ZoneRange { n: 3, first: 0, last: 7, zones: 1 }];
        });
        assert_eq!(said, "not healthy: too few zones for the write quorum of carts; layout 2");
        let said = with_view(|view| view.buckets[1].restore = RestoreId::new(1));
        assert!(said.contains("finished or aborted: default"), "{said}");
    }

    #[test]
    fn change_that_cannot_proceed_needs_an_operator() {
        let with_staged = |disposition| {
            let change = StagedSeen { disposition, ..StagedSeen::default() };
            judged_in(&Members { staged: vec![change], ..cluster() }, |_, _| {})
        };
        assert!(with_staged(Disposition::Next).starts_with("healthy"));
        assert!(with_staged(Disposition::Refused).starts_with("not healthy: staged change"));
    }

    #[test]
    fn only_cuts_between_members_and_draining_nodes_count() {
        let cut_off_n6 = |node, answer: &mut Answer| {
            if let Ok((_, members)) = answer {
                members.unreachable = if node == 6 { (1..=5).collect() } else { vec![6] };
            }
        };
        let mut members = cluster();
        members.rows.push(MemberStatus { node: 6, name: "n6".into(), ..MemberStatus::default() });
        assert_eq!(judged_in(&members, cut_off_n6), "healthy: all 6 nodes answer; layout 2");
        members.view.iter_mut().for_each(|view| view.draining = vec![6]);
        let said = judged_in(&members, cut_off_n6);
        assert!(said.contains("no connection from n6 to all other nodes or back"), "{said}");
    }

    #[test]
    fn summary_names_what_needs_attention() {
        assert_eq!(judged(|_, _| {}), "healthy: all 5 nodes answer; layout 2");
        let said = judged(|node, answer| {
            if let (1, Ok((_, members))) = (node, answer) {
                members.shards[1].hints = 4;
            }
        });
        assert_eq!(said, "healthy: all 5 nodes answer; layout 2; 4 hints pending");
        let said = judged_in(&suspecting(&[3, 4, 5]), |node, answer| match (node, answer) {
            (1, Ok((_, members))) => members.unreachable = vec![2, 3, 4, 5],
            (2, Ok((_, members))) => members.shards[0].unrepaired = 1,
            (_, answer) => *answer = Err("silence".into()),
        });
        let expected = "not healthy: no answer from n3, n4, n5; corrupt records on n2; \
                        no connection from n1 to n2; no majority: 2 of 5 members are up";
        assert!(said.starts_with(expected), "{said}");
        let said = judged(|_, answer| *answer = Err("silence".into()));
        assert!(said.contains("no answer from n1, n2, n3 and 2 more"), "{said}");
        let said = judged(|node, answer| {
            if let (1..=3, Ok((status, _))) = (node, answer) {
                status.tokens = Some(if node == 3 { "none" } else { "5d41" }.into());
            }
        });
        assert_eq!(
            said,
            "not healthy: access tokens differ between n1, n2 (5d41) and n3 (none); layout 2"
        );
        let said = judged(|node, answer| {
            if let (1 | 2, Ok((status, _))) = (node, answer) {
                status.problems = vec!["the certificate has expired".into()];
            }
        });
        assert_eq!(said, "not healthy: n1, n2: the certificate has expired; layout 2");
        let newcomer = Members { name: "n9".into(), ..Members::default() };
        assert_eq!(verdict(&newcomer, &[]).summary, "not healthy: n9 has no layout yet");
    }

    #[test]
    fn nodes_that_are_only_unreachable_from_here_are_neither_healthy_nor_lost() {
        let said = judged_from_outside(&cluster());
        assert!(said.starts_with("health unknown: no answer from n1, n2, n3"), "{said}");
        assert!(said.contains("up according to n1") && !said.contains("majority"), "{said}");
    }

    #[test]
    fn nodes_that_are_down_are_reported_from_outside() {
        let said = judged_from_outside(&suspecting(&[4, 5]));
        assert!(said.starts_with("not healthy: no answer from n4, n5; "), "{said}");
        assert!(!said.contains("majority"), "{said}");
        let said = judged_from_outside(&Members { unreachable: vec![3], ..suspecting(&[4, 5]) });
        assert!(said.contains("no majority: 2 of 5 members are up"), "{said}");
    }

    #[test]
    fn node_that_stopped_before_it_joined_needs_no_operator() {
        let mut members = cluster();
        let status = "joining".into();
        members.rows.push(MemberStatus { node: 6, status, ..MemberStatus::default() });
        let said = judged_in(&members, |node, answer| {
            if node == 6 {
                *answer = Err("silence".into());
            }
        });
        assert_eq!(said, "healthy: all 5 nodes answer; layout 2");
    }
}
