//! A cluster that already runs, and that the harness only uses as a client.
//!
//! Every key gets a random prefix, so a campaign never touches the data of other clients. Nothing
//! here needs an admin certificate. The only faults are the user's own [`Commands`].

mod commands;
mod fault_file;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use cartwheel_campaign::{
    cluster_api::{Action, Call, CallError, CallResponse, Cluster},
    executor::Stop,
    fault::{Fault, NodeNumber},
    workload::{CART_BUCKET, CallOptions, PAPER_BUCKET},
};
use cartwheel_client::{
    Client, ConnectOptions, NodeId, NodeReport, Tls, members::Member, service::Directory,
};
use futures::future::LocalBoxFuture;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::cluster::process::{Roster, SharedClient};
pub use commands::Commands;
pub(super) use commands::Place;
pub use fault_file::FaultFile;

/// The timeout of one survey of the nodes.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the first survey is retried, because a handshake can time out on a busy machine.
const START_WITHIN: Duration = Duration::from_secs(10);
/// The pause between two surveys while a node does not respond.
const SURVEY_EVERY: Duration = Duration::from_millis(200);

/// Returns the bucket of a running cluster that stands in for a workload's, because only the
/// built-in buckets are known to exist there. None of them can stand in for the atomic one.
pub fn built_in_bucket(of_workload: &str) -> &str {
    if of_workload == PAPER_BUCKET { "default" } else { of_workload }
}

/// A connection to a running cluster, restricted to one key prefix.
pub struct RunningCluster {
    began: Instant,
    prefix: String,
    shared: SharedClient,
    /// The client inside `shared`.
    client: Client,
    roster: Arc<Roster>,
    /// Every member seen so far. The index is its [`NodeNumber`].
    seats: Mutex<Vec<Member>>,
    commands: Option<Commands>,
    /// How long the nodes may take to respond after a fault.
    ready_within: Duration,
    stop: Stop,
}

impl RunningCluster {
    /// Connects through any of `addresses` and draws a key prefix. After a fault the nodes must
    /// respond within `ready_within`, unless `stop` is requested.
    ///
    /// # Errors
    /// No node returns a layout, or a member does not respond: that would be an unrecorded fault.
    pub async fn connect(
        addresses: Vec<String>,
        tls: Option<Tls>,
        ready_within: Duration,
        stop: Stop,
    ) -> anyhow::Result<Self> {
        let roster = Arc::new(Roster::default());
        let connecting = ConnectOptions { tls, ..ConnectOptions::default() };
        let shared = SharedClient::with_roster(addresses, Arc::clone(&roster), connecting);
        let cluster = Self {
            began: Instant::now(),
            prefix: format!("campaign-{:016x}/", Uuid::new_v4().as_u64_pair().1),
            client: shared.library.connect().await?,
            shared,
            roster,
            seats: Mutex::default(),
            commands: None,
            ready_within,
            stop,
        };
        let ready = cluster.wait_until_ready(START_WITHIN).await;
        ready.context("every member must be up at the start")?;
        cluster.update_roster()?;
        Ok(cluster)
    }

    /// Lets these commands carry out the faults.
    pub fn with_commands(self, commands: Commands) -> Self {
        Self { commands: Some(commands), ..self }
    }

    /// The prefix of all keys that this connection reads and writes.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The most recent layout that the client has seen.
    ///
    /// # Errors
    /// It has seen none.
    pub fn layout(&self) -> anyhow::Result<Arc<Directory>> {
        self.client.directory().context("no layout is known")
    }

    /// The name and address of every member seen so far, by its name in the history.
    pub fn nodes(&self) -> Vec<(NodeNumber, String)> {
        let describe = |seat: &Member| format!("{} at {}", seat.name, seat.address);
        (0..).map(NodeNumber).zip(self.seats().iter().map(describe)).collect()
    }

    /// Returns the zone of every member seen so far, as the number of that zone's first member.
    pub fn zones(&self) -> Vec<usize> {
        let seats = self.seats();
        let first = |seat: &Member| seats.iter().take_while(|it| it.zone != seat.zone).count();
        seats.iter().map(first).collect()
    }

    /// Measures the time in which all members respond, as the shortest of three surveys.
    ///
    /// # Errors
    /// A member does not respond.
    pub async fn round_trip(&self) -> anyhow::Result<Duration> {
        let mut shortest = Duration::MAX;
        for _ in 0..3 {
            let began = Instant::now();
            self.check_ready().await?;
            shortest = shortest.min(began.elapsed());
        }
        Ok(shortest)
    }

    /// Removes all items from a cart, and verifies that with a strict read.
    ///
    /// # Errors
    /// A request fails, or the cart is not empty afterwards.
    pub async fn empty_cart(&self, cart: &str, timeout: Duration) -> anyhow::Result<()> {
        let options = CallOptions { strict: true, ..CallOptions::new(timeout) };
        let call = |action| self.call(options.call(CART_BUCKET, cart, action));
        let add_ids = async || -> anyhow::Result<Vec<String>> {
            let CallResponse::Cart { items, .. } = call(Action::Read).await? else {
                bail!("{cart} is not a cart");
            };
            Ok(items.into_iter().map(|item| item.add_id).collect())
        };
        let cancel = add_ids().await?;
        if !cancel.is_empty() {
            call(Action::Change { cancel, add: None }).await?;
            ensure!(add_ids().await?.is_empty(), "{cart} still has items");
        }
        Ok(())
    }

    fn seats(&self) -> MutexGuard<'_, Vec<Member>> {
        self.seats.lock()
    }

    /// Follows membership changes that others make. New members are numbered in the order of their
    /// names.
    fn update_roster(&self) -> anyhow::Result<()> {
        let mut members = self.layout()?.members.clone();
        members.sort_by_key(|seat| (seat.name.len(), seat.name.clone()));
        let mut seats = self.seats();
        for seat in &members {
            if let Some(NodeNumber(number)) = self.roster.slot(seat.id.0) {
                seats[number] = seat.clone();
            } else {
                let id = seat.id.to_string();
                self.roster.maybe_put(NodeNumber(seats.len()), &id).context("invalid node id")?;
                seats.push(seat.clone());
            }
        }
        self.roster.set_members(|node| members.iter().any(|seat| seat.id.0 == node));
        Ok(())
    }

    /// Returns the reasons why the placement of keys is not settled, after one survey.
    async fn survey(&self) -> anyhow::Result<Vec<String>> {
        let reports = self.client.survey(SURVEY_TIMEOUT).await?;
        self.client.refresh().await?;
        self.update_roster()?;
        Ok(unsettled_placement(&reports))
    }

    /// Surveys the members until all respond. After `within`, returns the last survey's error.
    async fn wait_until_ready(&self, within: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + within;
        loop {
            let checked = self.check_ready().await;
            if checked.is_ok() || Instant::now() >= deadline {
                return checked;
            }
            tokio::time::sleep(SURVEY_EVERY).await;
        }
    }

    /// Checks that every member responds.
    async fn check_ready(&self) -> anyhow::Result<()> {
        for NodeReport { row, members } in self.client.survey(SURVEY_TIMEOUT).await? {
            if let Err(why) = members {
                bail!("{} does not respond: {why}", row.name);
            }
        }
        Ok(())
    }
}

/// Returns what keeps the final reads from seeing every replica: unreachable nodes and layout
/// changes. Requests, hints and Merkle trees are ignored, because other clients may keep them busy
/// forever. The final phase checks the convergence of the campaign's own keys one by one.
fn unsettled_placement(reports: &[NodeReport]) -> Vec<String> {
    let mut reasons = BTreeSet::new();
    let mut views = BTreeSet::new();
    for NodeReport { row, members } in reports {
        match members.as_ref().map(|members| &members.view) {
            Err(why) => reasons.extend([format!("{} is unreachable ({why})", row.name)]),
            Ok(None) => reasons.extend([format!("{} has no view", row.name)]),
            Ok(Some(view)) => {
                views.insert(&view.id);
                reasons.extend(view.next.map(|next| format!("layout {next} is being applied")));
                let draining = view.draining.iter();
                reasons.extend(draining.map(|node| format!("{} is draining", NodeId(*node))));
            }
        }
    }
    reasons.extend((views.len() > 1).then(|| "nodes disagree on the view".to_owned()));
    reasons.into_iter().collect()
}

impl Cluster for RunningCluster {
    fn members(&self) -> Vec<NodeNumber> {
        self.roster.members()
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn sleep_until(&self, at: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep_until((self.began + at).into()))
    }

    fn clients_clock_ms(&self) -> i64 {
        0
    }

    fn call(&self, call: Call) -> LocalBoxFuture<'_, Result<CallResponse, CallError>> {
        let bucket = built_in_bucket(&call.bucket).to_owned();
        let key = format!("{}{}", self.prefix, call.key);
        Box::pin(self.shared.call(Call { bucket, key, ..call }))
    }

    fn begin<'a>(&'a self, _: usize, fault: &'a Fault) -> LocalBoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move {
            let (Fault::Command(fault), Some(commands)) = (fault, &self.commands) else {
                bail!("a running cluster has no faults but those of --faults");
            };
            let place =
                fault.nodes.first().and_then(|node| self.seats().get(node.0).map(Place::from));
            commands.begin(&fault.name, place.context("the node is unknown")?).await?;
            Ok(true)
        })
    }

    /// A fault lasts until all nodes respond again: a heal command may return long before that.
    fn end(&self, _: usize) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.heal().await?;
            self.stop.unless(self.ready()).await.unwrap_or(Ok(()))
        })
    }

    fn poll(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move { self.update_roster() })
    }

    fn unsettled<'a>(
        &'a self,
        _: Duration,
        _: &'a mut dyn FnMut(&[String]),
    ) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async move { self.survey().await.unwrap_or_else(|why| vec![format!("{why:#}")]) })
    }

    fn completed(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::new()
    }

    fn heal(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let Some(commands) = &self.commands else { return Ok(()) };
            commands.heal().await
        })
    }

    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let ready = self.wait_until_ready(self.ready_within).await;
            ready.context("the cluster is not ready within --quiet-within")
        })
    }

    fn owners<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Vec<NodeNumber>>> {
        Box::pin(async move { self.shared.owners(bucket, &format!("{}{key}", self.prefix)).await })
    }

    fn reports_repair(&self) -> bool {
        false
    }

    fn unexpected_errors(&self) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::members::{MemberStatus, Members, ShardSeen, ViewSeen};

    use super::*;

    fn report(view: ViewSeen) -> NodeReport {
        let busy = ShardSeen { pending: 9, unsynced: 9, hints: 9, ..ShardSeen::default() };
        let members = Members { view: Some(view), shards: vec![busy], ..Members::default() };
        NodeReport { row: MemberStatus::default(), members: Ok(members) }
    }

    #[test]
    fn layout_changes_delay_the_final_reads_and_other_traffic_does_not() {
        let stable = ViewSeen::default;
        assert!(unsettled_placement(&[report(stable()), report(stable())]).is_empty());
        let others = [
            report(ViewSeen { next: Some(4), ..stable() }),
            report(ViewSeen { draining: vec![7], ..stable() }),
            report(ViewSeen { id: "v9".to_owned(), ..stable() }),
            NodeReport { members: Err("timeout".to_owned()), ..report(stable()) },
        ];
        for other in others {
            assert_eq!(unsettled_placement(&[report(stable()), other]).len(), 1);
        }
    }
}
