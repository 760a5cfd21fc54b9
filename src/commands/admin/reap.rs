//! `cartwheel reap`: garbage-collects tombstones, one node at a time, and reports the space freed.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cartwheel_args::{duration_in, format_duration};
use cartwheel_client::{
    Client, Connection, ConnectionError, Error, NodeId,
    members::{MemberStatus, Members},
    reaping::{Freed, ReapEnd, ReapSeen, made_before},
};
use serde_json::{Value, json};

use crate::{
    commands::admin::member::find,
    connect::{Target, block_on, failure},
    exit::{Exit, Failure},
    output,
};

/// The pause between two polls of a run.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The pause between two lines of progress.
const PRINT_EVERY: Duration = Duration::from_secs(2);

/// Arguments of `cartwheel reap`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel reap                            # all nodes, one at a time
  cartwheel reap --older-than 1h --at n2    # only partitions whose first replica is n2
  cartwheel reap --show                     # progress, and the space freed so far

Tombstones, removed cart items and the vector-clock entries of past incarnations can be dropped only
once no replica or message still has the data that they supersede. Every member and every draining
node must therefore respond, and reaping stops at a node that is down. Restart that node, or take it
out with `member remove` (`member forget` if it is draining).

Additions older than the reaped ones are refused afterwards, so --older-than must exceed the time
for which clients retry. Nodes also reap once a day by themselves (see `serve --reap-every`).

Exit codes: 0 done, 1 a node did not finish or had to skip all its garbage, 2 timed out.")]
pub(crate) struct ReapArgs {
    /// Minimum age of the removed cart items to drop
    #[arg(long, default_value = "1d", value_name = "DURATION",
        value_parser = duration_in("0s", "3650d"))]
    older_than: Duration,
    /// Reap only on this node, by name or id; may be repeated
    #[arg(long, value_name = "NODE")]
    at: Vec<String>,
    /// Show each node's progress instead of starting a run
    #[arg(long)]
    show: bool,
    /// How long to wait for completion
    #[arg(long, default_value = "1h", value_name = "DURATION",
        value_parser = duration_in("0s", "31d"))]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

/// Runs `cartwheel reap`.
pub(crate) fn run(args: &ReapArgs) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect_to_vouch().await?;
        let members = client.members(args.target.timeout).await.map_err(failure)?;
        let rows = reapers(&members, &args.at)?;
        let reaper = Reaper { client, members: &members, args };
        if args.show {
            return reaper.show(&reaper.progress().await);
        }

        let deadline = Instant::now() + args.wait;
        let before = reaper.await_earlier_runs(deadline).await?;
        let mut runs = Vec::new();
        for row in rows {
            let seen = reaper.run_to_completion(row, deadline).await?;
            let is_done = seen.end == Some(ReapEnd::Done);
            runs.push((row, seen));
            if !is_done {
                break;
            }
        }
        let after = reaper.progress().await;
        reaper.report(&runs, freed(&after).since(freed(&before)))
    })
}

/// The members that are to reap.
fn reapers<'a>(members: &'a Members, at: &[String]) -> Result<Vec<&'a MemberStatus>, Failure> {
    if at.is_empty() {
        return Ok(members.rows.iter().filter(|row| row.is_member()).collect());
    }
    at.iter().map(|node| find(members, node)).collect()
}

/// A node and its progress, which is missing if it does not answer.
struct NodeProgress<'a> {
    row: &'a MemberStatus,
    seen: Option<ReapSeen>,
}

/// The sum of what these nodes have freed since they started.
fn freed(nodes: &[NodeProgress<'_>]) -> Freed {
    let seen = nodes.iter().filter_map(|node| node.seen.as_ref());
    seen.fold(Freed::default(), |sum, seen| sum.and(seen.freed))
}

struct Reaper<'a> {
    client: Client,
    members: &'a Members,
    args: &'a ReapArgs,
}

impl Reaper<'_> {
    /// Asks every member how far it is.
    async fn progress(&self) -> Vec<NodeProgress<'_>> {
        let mut nodes = Vec::new();
        for row in self.members.rows.iter().filter(|row| row.is_member()) {
            let seen =
                self.call(row, async |node| node.reaping(self.args.target.timeout).await).await;
            nodes.push(NodeProgress { row, seen: seen.ok() });
        }
        nodes
    }

    /// Waits until no member is reaping, and returns their progress. An earlier run, such as that
    /// of an interrupted command, cannot replace ours: it may have another `--older-than`.
    async fn await_earlier_runs(
        &self,
        deadline: Instant,
    ) -> Result<Vec<NodeProgress<'_>>, Failure> {
        let is_reaping = |node: &&NodeProgress<'_>| {
            node.seen.as_ref().is_some_and(|seen| seen.permille.is_some())
        };
        let mut awaited = None;
        loop {
            let nodes = self.progress().await;
            let Some(NodeProgress { row, .. }) = nodes.iter().find(is_reaping) else {
                return Ok(nodes);
            };
            let name = &row.name;
            if Instant::now() >= deadline {
                let why = format!("nothing was started: {name} is still busy with an earlier run");
                return Err(Failure::new(Exit::Unknown, why));
            }
            if awaited != Some(row.node) {
                awaited = Some(row.node);
                self.print(|| format!("{name}: waiting for an earlier run to end"));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Has one node carry through all its rounds.
    async fn run_to_completion(
        &self,
        row: &MemberStatus,
        deadline: Instant,
    ) -> Result<ReapSeen, Failure> {
        let within = self.args.target.timeout;
        let name = &row.name;

        // The nodes before it may have had nothing to reap, and then have not found out that it is
        // away.
        let away = ReapSeen { end: Some(ReapEnd::Away(row.node)), ..ReapSeen::default() };
        let begin = async {
            // The node derives the minimum age from `up_to`, so a fast clock here must not count.
            let clocks = self.call(row, async |node| node.clock(within).await).await?;
            let clock = UNIX_EPOCH + clocks.wall;
            let up_to = made_before(clock.min(SystemTime::now()), self.args.older_than);
            self.call(row, async |node| node.reap(Some(up_to), within).await).await
        };
        match begin.await {
            Err(Error::Unreachable(_)) => return Ok(away),
            begun => begun.map_err(failure)?.map_err(|why| {
                Failure::new(Exit::Failed, format!("{name} could not start reaping: {why}"))
            })?,
        }

        let mut said = Instant::now();
        let mut silent_since = None;
        loop {
            let seen = match self.call(row, async |node| node.reaping(within).await).await {
                // A single late answer does not mean that the node is away.
                Err(Error::Unreachable(_)) => {
                    if silent_since.get_or_insert_with(Instant::now).elapsed() >= within {
                        return Ok(away);
                    }
                    tokio::time::sleep(POLL_EVERY).await;
                    continue;
                }
                seen => seen.map_err(failure)?,
            };
            silent_since = None;

            let Some(permille) = seen.permille else {
                self.print(|| format!("{name}: {}", self.summary(&seen)));
                return Ok(seen);
            };

            if Instant::now() >= deadline {
                let why = format!(
                    "{name} is still reaping after {}; see `cartwheel reap --show`",
                    format_duration(self.args.wait)
                );
                return Err(Failure::new(Exit::Unknown, why));
            }
            if said.elapsed() >= PRINT_EVERY {
                said = Instant::now();
                self.print(|| format!("{name}: {} % of the partitions", permille / 10));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Makes one call at the node of `row`, and at no other node that has its address (I1).
    async fn call<T>(
        &self,
        row: &MemberStatus,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Error> {
        let node = Some(NodeId(row.node));
        self.client.call_at(&row.address, node, self.args.target.timeout, call).await
    }

    fn print(&self, line: impl Fn() -> String) {
        if !self.args.target.json {
            output::line(line());
        }
    }

    fn summary(&self, seen: &ReapSeen) -> String {
        let ReapSeen { rounds, given_up, .. } = seen;
        let end = seen.end.map_or("not started".to_owned(), |end| self.end_text(end));
        format!("{end}; rounds: {rounds}, pages with skipped keys: {given_up}")
    }

    fn end_text(&self, end: ReapEnd) -> String {
        let ReapEnd::Away(node) = end else { return end.to_string() };
        if self.members.drains(node) {
            return self.members.draining_text(node);
        }
        let Some(row) = self.members.row(node) else { return end.to_string() };
        format!("{} is unreachable at {}", row.name, row.address)
    }

    /// Prints how far every node is.
    fn show(&self, nodes: &[NodeProgress<'_>]) -> Result<Exit, Failure> {
        if self.args.target.json {
            let line =
                |node: &NodeProgress<'_>| json!({ "node": node.row.name, "reaping": node.seen });
            output::json(&nodes.iter().map(line).collect::<Vec<_>>())?;
        }
        for NodeProgress { row, seen } in nodes {
            self.print(|| match seen {
                None => format!("{}: unreachable", row.name),
                Some(seen) => {
                    let how = seen.permille.map_or_else(
                        || self.summary(seen),
                        |permille| format!("reaping, {} % of the partitions", permille / 10),
                    );
                    format!("{}: {how}; freed {}", row.name, seen.freed)
                }
            });
        }
        let all_answer = nodes.iter().all(|node| node.seen.is_some());
        Ok(if all_answer { Exit::Done } else { Exit::Failed })
    }

    /// Prints what the runs came to, and what they freed.
    fn report(&self, runs: &[(&MemberStatus, ReapSeen)], freed: Freed) -> Result<Exit, Failure> {
        let stopped = runs.iter().find(|(_, seen)| seen.end != Some(ReapEnd::Done));
        if self.args.target.json {
            let run = |(row, seen): &(&MemberStatus, ReapSeen)| -> Value {
                let end = seen.end.map(|end| self.end_text(end));
                json!({ "node": row.name, "end": end, "rounds": seen.rounds,
                    "given_up": seen.given_up })
            };
            let runs: Vec<Value> = runs.iter().map(run).collect();
            output::json(&json!({ "runs": runs, "freed": freed }))?;
        } else {
            output::line(format!("freed on all nodes: {freed}"));
            let age = format_duration(self.args.older_than);
            output::line(format!(
                "removals of items added in the last {age} are kept (--older-than)"
            ));
            if runs.iter().any(|(_, seen)| seen.given_up > 0) {
                output::line(
                    "keys are skipped while they keep changing, their replicas differ or a clock \
                     is far behind; retry after `cartwheel wait`",
                );
            }
        }
        match stopped {
            None => match runs.iter().find(|(_, seen)| !seen.is_complete()) {
                None => Ok(Exit::Done),
                Some((row, _)) => {
                    let why = format!("{} had to skip all the garbage that it found", row.name);
                    Err(Failure::new(Exit::Failed, why))
                }
            },
            Some((row, seen)) => {
                let end = seen.end.map_or("not started".to_owned(), |end| self.end_text(end));
                let why = format!("stopped at {}: {end} (see `cartwheel help reap`)", row.name);
                Err(Failure::new(Exit::Failed, why))
            }
        }
    }
}
