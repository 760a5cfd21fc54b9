//! The barrier: waits until all earlier writes are durable on all their owners (rule B1).

use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

use cartwheel_protocol::{Barrier, BarrierStatus, PassScope, id::NodeId};
use tokio::time::sleep;

use crate::{
    admin::{NodeReport, ONE_NODE_TIMEOUT, deadline_after, left},
    client::Client,
    connection::Connection,
    cuts::cuts,
    members::{Disposition, MemberStatus},
    service::Status,
    verdict::has_successor,
};

/// The minimum pause between two polls of the cluster.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// The pause per member. Every node reports on every other, so surveys of a large cluster would
/// otherwise slow down the work that they wait for.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);

/// The error of [`Client::barrier`]: the cluster did not converge in time.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("not converged within {timeout:.1?}: {}", waits_for.join("; "))]
pub struct NotConverged {
    /// The timeout that expired.
    pub timeout: Duration,
    /// A description of each activity that was still pending.
    pub waits_for: Vec<String>,
}

/// The state of one call of [`Client::barrier`].
#[derive(Default)]
struct Caller {
    barrier: Barrier,
    /// The listed nodes, sorted by id; empty if they must be surveyed again.
    nodes: Vec<MemberStatus>,
}

/// The outcome of polling every node once.
enum Round {
    Complete,
    /// The barrier waits for these things, or is about to request its next pass.
    Waiting(Vec<String>),
    /// As `Waiting`, and the owner of this name refuses the writes that it lacks (rule H2).
    DiskFull(String, Vec<String>),
}

impl Client {
    /// Waits until every write that was acknowledged before this call is durable on all its owners.
    /// Clients may go on writing, and any number of barriers may run at once.
    ///
    /// The barrier begins when no layout change is staged or in progress and no node is draining.
    /// An unreachable node, a cut link, a corrupt record or an owner without disk space blocks it,
    /// and after a restart or a layout change it begins again.
    ///
    /// `report` is called with the reasons for waiting whenever they change.
    ///
    /// # Errors
    /// Returns [`NotConverged`] if `timeout` expires first.
    pub async fn barrier(
        &self,
        timeout: Duration,
        report: impl FnMut(&[String]),
    ) -> Result<(), NotConverged> {
        self.barrier_until(timeout, report, |_| ControlFlow::Continue(())).await
    }

    /// Like [`Client::barrier`], but passes the name of an owner whose full disk blocks the barrier
    /// to `on_full_disk`, which may end the wait with an error.
    pub(crate) async fn barrier_until<E: From<NotConverged>>(
        &self,
        timeout: Duration,
        mut report: impl FnMut(&[String]),
        on_full_disk: impl Fn(&str) -> ControlFlow<E>,
    ) -> Result<(), E> {
        let deadline = deadline_after(timeout);
        let mut caller = Caller::default();
        let mut reported = Vec::new();
        loop {
            let waits_for = match caller.poll(self, deadline).await {
                Round::Complete => return Ok(()),
                Round::Waiting(waits_for) => waits_for,
                Round::DiskFull(owner, waits_for) => match on_full_disk(&owner) {
                    ControlFlow::Break(error) => return Err(error),
                    ControlFlow::Continue(()) => waits_for,
                },
            };
            // A round that the deadline cut short would only say that nobody answered.
            let is_cut_short = left(deadline).is_zero() && !reported.is_empty();
            if !waits_for.is_empty() && waits_for != reported && !is_cut_short {
                report(&waits_for);
                reported = waits_for;
            }
            sleep(self.poll_pause().min(left(deadline))).await;
            if left(deadline).is_zero() {
                return Err(NotConverged { timeout, waits_for: reported }.into());
            }
        }
    }

    /// Returns a pause between two polls of all nodes that suits the size of the cluster.
    pub fn poll_pause(&self) -> Duration {
        let members = self.directory().map_or(0, |directory| directory.members.len());
        MIN_PAUSE.max(PAUSE_PER_MEMBER * members as u32)
    }
}

impl Caller {
    async fn poll(&mut self, client: &Client, deadline: Instant) -> Round {
        let timeout = || left(deadline).min(ONE_NODE_TIMEOUT);
        if self.nodes.is_empty() || !self.barrier.has_begun() {
            let reports = match client.survey(timeout()).await {
                Ok(reports) => reports,
                Err(error) => return Round::Waiting(vec![error.to_string()]),
            };
            let waits_for = obstacles(&reports);
            if !waits_for.is_empty() {
                return Round::Waiting(waits_for);
            }
            self.nodes = reports.into_iter().map(|NodeReport { row, .. }| row).collect();
            self.nodes.sort_by_key(|row| row.node);
        }
        let request = self.barrier.request();
        let calls = self.nodes.iter().map(|row| poll_node(client, row, request, timeout()));
        match futures::future::try_join_all(calls).await {
            Ok(statuses) => {
                let statuses = statuses.concat();
                let full = self.full_owner(client, &statuses, timeout()).await;
                match (self.observe(&statuses), full) {
                    (Round::Waiting(waits_for), Some(owner)) => Round::DiskFull(owner, waits_for),
                    (round, _) => round,
                }
            }
            Err(round) => {
                // The node may have a new address, or may have been removed.
                self.nodes.clear();
                round
            }
        }
    }

    /// Returns the name of an owner that a pass is waiting for, and that refuses replication.
    async fn full_owner(
        &self,
        client: &Client,
        statuses: &[BarrierStatus],
        timeout: Duration,
    ) -> Option<String> {
        let is_overdue =
            |row: &&MemberStatus| statuses.iter().any(|of| of.overdue == Some(NodeId(row.node)));
        let calls = self.nodes.iter().filter(is_overdue).map(async |row| {
            let status = client.status_at(&row.address, timeout).await.ok()?;
            (status.count(Status::REFUSES_REPLICATION)? > 0).then(|| row.name.clone())
        });
        futures::future::join_all(calls).await.into_iter().flatten().next()
    }

    fn observe(&mut self, statuses: &[BarrierStatus]) -> Round {
        if self.barrier.observe(statuses) {
            return Round::Complete;
        }

        let name = |node: NodeId| {
            let row = self.nodes.iter().find(|row| row.node == node.0);
            row.map_or_else(|| node.to_string(), |row| row.name.clone())
        };
        let describe = |status: &BarrierStatus| {
            let node = name(status.node);
            match (status.overdue.map(name), self.barrier.scope()) {
                (Some(owner), _) => {
                    format!("{node} waits for {owner}, which is slow, cut off or out of disk space")
                }
                (None, PassScope::Nothing) => format!("{node} is syncing its disk"),
                (None, PassScope::Hints) => format!("{node} is handing off hints"),
                (None, PassScope::Everything) => format!("{node} is comparing Merkle trees"),
            }
        };

        let mut waits_for: Vec<String> = self.barrier.unfinished(statuses).map(describe).collect();
        for status in statuses.iter().filter(|status| status.session.is_none()) {
            waits_for.push(format!("{} is scanning its records", name(status.node)));
        }
        if waits_for.is_empty() && !self.barrier.has_begun() {
            waits_for.push("a node has restarted or has another layout".to_owned());
        }
        waits_for.sort_unstable();
        waits_for.dedup();

        if statuses.iter().any(|status| status.overdue.is_some()) {
            // The next survey names the cause, if it is a cut.
            self.nodes.clear();
        }
        Round::Waiting(waits_for)
    }
}

/// Returns a sentence for each cut, unreachable node, pending layout change and sign of corruption.
/// A barrier begins only when there are none.
pub fn obstacles(reports: &[NodeReport]) -> Vec<String> {
    let answered = || reports.iter().filter_map(|of| Some((&of.row, of.members.as_ref().ok()?)));
    let mut waits = Vec::new();
    for NodeReport { row, members } in reports {
        let name = &row.name;
        let members = match members {
            Ok(members) => members,
            Err(why) => {
                match answered().find(|(_, seen)| has_successor(row, seen)) {
                    // That report adds a sentence of its own.
                    Some((_, seen)) if seen.drains(row.node) => {}
                    Some(_) => {
                        waits.push(format!("the new {name} has not replaced the former one yet"));
                    }
                    None => waits.push(format!("{name} is unreachable ({why})")),
                }
                continue;
            }
        };
        let Some(view) = &members.view else {
            waits.push(format!("{name} has no view"));
            continue;
        };
        if let Some(next) = view.next {
            waits.push(members.progress_towards(next).to_string());
        }
        for node in &view.draining {
            waits.push(members.draining_text(*node));
        }
        for change in members.staged.iter().filter(|change| change.disposition != Disposition::Done)
        {
            waits.push(format!("staged: {} ({})", change.text, change.why));
        }
        let unrepaired: u64 = members.shards.iter().map(|shard| shard.unrepaired).sum();
        if unrepaired > 0 {
            waits.push(format!("{name} has {unrepaired} corrupt records to repair"));
        }
        if members.shards.iter().any(|shard| shard.is_scanning_for_corruption) {
            waits.push(format!("{name} is scanning for corrupt records"));
        }
    }
    if reports.is_empty() {
        waits.push("no node has a layout yet".to_owned());
    }
    waits.sort_unstable();
    waits.dedup();
    [cuts(answered()), waits].concat()
}

/// Returns the statuses of a node's shards, or else the outcome of the whole round.
async fn poll_node(
    client: &Client,
    row: &MemberStatus,
    request: Option<PassScope>,
    timeout: Duration,
) -> Result<Vec<BarrierStatus>, Round> {
    let name = &row.name;
    let call = async |connection: &Connection| connection.barrier(request, timeout).await;
    match client.call_at(&row.address, Some(NodeId(row.node)), timeout, call).await {
        Ok(shards) if shards.first().is_some_and(|of| of.node.0 == row.node) => Ok(shards),
        Ok(_) => Err(Round::Waiting(vec![format!("{name} is not serving")])),
        Err(why) => Err(Round::Waiting(vec![format!("{name} is unreachable ({why})")])),
    }
}
