//! The barrier: waits until all earlier writes are durable on all their owners (rule B1).

use std::time::{Duration, Instant};

use cartwheel_protocol::{Barrier, BarrierStatus, PassScope, id::NodeId};
use tokio::time::sleep;

use crate::{
    admin::{NodeReport, ONE_NODE_TIMEOUT, left},
    client::Client,
    connection::Connection,
    members::MemberStatus,
    quiet::{NotQuiet, obstacles},
};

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
    /// The node of this name is too old to run barriers.
    Unsupported(String),
}

impl Client {
    /// Waits until every write that was acknowledged before this call is durable on all its owners.
    /// Clients may go on writing, and any number of barriers may run at once.
    ///
    /// The barrier begins when no layout change is staged or in progress and no node is draining.
    /// An unreachable node, a corrupt record or an owner without disk space blocks it, and after a
    /// restart or a layout change it begins again. If a node runs version 0.1.0, this call waits
    /// until the cluster is [quiet](Client::quiet) instead.
    ///
    /// `report` is called with the reasons for waiting whenever they change.
    ///
    /// # Errors
    /// Returns [`NotQuiet`] if `timeout` expires first.
    pub async fn barrier(
        &self,
        timeout: Duration,
        mut report: impl FnMut(&[String]),
    ) -> Result<(), NotQuiet> {
        let deadline = Instant::now() + timeout;
        let mut caller = Caller::default();
        let mut reported = Vec::new();
        loop {
            match caller.poll(self, deadline).await {
                Round::Complete => return Ok(()),
                Round::Waiting(waits_for) => {
                    // A round that the deadline cut short would only say that nobody answered.
                    let is_cut_short = left(deadline).is_zero() && !reported.is_empty();
                    if !waits_for.is_empty() && waits_for != reported && !is_cut_short {
                        report(&waits_for);
                        reported = waits_for;
                    }
                }
                Round::Unsupported(name) => {
                    let why = vec![format!("{name} runs an old version, so clients must be idle")];
                    report(&why);
                    let ended = self.quiet(left(deadline), report).await;
                    return ended.map_err(|not| NotQuiet {
                        timeout,
                        waits_for: [why, not.waits_for].concat(),
                    });
                }
            }
            sleep(self.poll_pause().min(left(deadline))).await;
            if left(deadline).is_zero() {
                return Err(NotQuiet { timeout, waits_for: reported });
            }
        }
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
            Ok(statuses) => self.observe(&statuses.concat()),
            Err(round) => {
                // The node may have a new address, or may have been removed.
                self.nodes.clear();
                round
            }
        }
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
        Round::Waiting(waits_for)
    }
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
    match client.call_at(&row.address, timeout, call).await {
        Ok(Some(shards)) if shards.first().is_some_and(|of| of.node.0 == row.node) => Ok(shards),
        Ok(Some(_)) => Err(Round::Waiting(vec![format!("{name} is not serving")])),
        Ok(None) => Err(Round::Unsupported(name.clone())),
        Err(why) => Err(Round::Waiting(vec![format!("{name} is unreachable ({why})")])),
    }
}
