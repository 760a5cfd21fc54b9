//! `cartwheel reap`: garbage-collects tombstones, one node at a time, and reports the space freed.

use std::time::{Duration, Instant, SystemTime};

use cartwheel_client::{
    Client, Error,
    members::{Members, RowSeen},
    reaping::{Freed, ReapEnd, ReapSeen, made_before},
};
use serde_json::{Value, json};

use crate::{
    connect::{MAX_WAIT_S, Target, block_on, failure},
    exit::{Exit, Failure},
    member::find,
    output,
};

/// The pause between two polls of a run.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The pause between two lines of progress.
const PRINT_EVERY: Duration = Duration::from_secs(2);

/// Arguments of `cartwheel reap`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel reap                              (all nodes in turn, what was cancelled a day ago)
  cartwheel reap --older-than 3600 --at n2    (of what n2 is the first owner, older than an hour)
  cartwheel reap --show                       (how far every node is, and what was freed so far)

A deleted register, a cancelled addition and the clock entries of ended runs of nodes are kept
until a reap round has made certain that what they hide is nowhere: on no disk, in no message, in
no node's memory. For that every member must answer, and every removed node that is not drained
yet: a node that is away may hold an old copy, and would bring back what was removed. So a run
ends at a node that is away. Bring it back, or take it out: `member remove`, and `member forget`
for a node that drains.

An addition whose id is older than what was reaped is refused from then on: let --older-than be
longer than any client may hold on to an addition that it retries. `serve --reap-every-s` does the
same on a schedule.

Exit codes: 0 every node has come through, 1 one has not, 2 it took too long.")]
pub(crate) struct ReapArgs {
    /// How old cancelled additions must be, in seconds
    #[arg(long, default_value_t = 86_400, value_name = "SECONDS")]
    older_than: u64,
    /// Only at this node, by name or id; may be repeated
    #[arg(long, value_name = "NODE")]
    at: Vec<String>,
    /// Begin nothing: say how far every node is
    #[arg(long)]
    show: bool,
    /// How long to wait until all is done, in seconds
    #[arg(long, default_value_t = 3_600, value_name = "SECONDS",
        value_parser = clap::value_parser!(u64).range(..=MAX_WAIT_S))]
    wait: u64,
    #[command(flatten)]
    target: Target,
}

/// Runs `cartwheel reap`.
pub(crate) fn run(args: &ReapArgs) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect().await?;
        let members = client.members(args.target.within()).await.map_err(failure)?;
        let rows = reapers(&members, &args.at)?;
        let reaper = Reaper { client, members: &members, args };
        let before = reaper.progress(members.rows.iter().filter(|row| row.is_member())).await;
        if args.show {
            return reaper.show(&before);
        }
        for NodeProgress { row, seen } in &before {
            if seen.as_ref().is_some_and(|seen| seen.permille.is_some()) {
                let name = &row.name;
                let why =
                    format!("{name} reaps already; `cartwheel reap --show` says how far it is");
                return Err(Failure::new(Exit::Failed, why));
            }
        }
        let deadline = Instant::now() + Duration::from_secs(args.wait);
        let mut runs = Vec::new();
        for row in rows {
            let seen = reaper.run_to_completion(row, deadline).await?;
            let is_done = seen.end == Some(ReapEnd::Done);
            runs.push((row, seen));
            if !is_done {
                break;
            }
        }
        let after = reaper.progress(before.iter().map(|node| node.row)).await;
        reaper.report(&runs, freed(&after).since(freed(&before)))
    })
}

/// The members that are to reap.
fn reapers<'a>(members: &'a Members, at: &[String]) -> Result<Vec<&'a RowSeen>, Failure> {
    if at.is_empty() {
        return Ok(members.rows.iter().filter(|row| row.is_member()).collect());
    }
    at.iter().map(|node| find(members, node)).collect()
}

/// A node and its progress, which is missing if it does not answer.
struct NodeProgress<'a> {
    row: &'a RowSeen,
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
    /// Asks these nodes how far they are.
    async fn progress<'b>(&self, rows: impl Iterator<Item = &'b RowSeen>) -> Vec<NodeProgress<'b>> {
        let mut nodes = Vec::new();
        for row in rows {
            let seen = self.client.reaping_at(&row.address, self.args.target.within()).await;
            nodes.push(NodeProgress { row, seen: seen.ok() });
        }
        nodes
    }

    /// Has one node carry through all its rounds.
    async fn run_to_completion(
        &self,
        row: &RowSeen,
        deadline: Instant,
    ) -> Result<ReapSeen, Failure> {
        let within = self.args.target.within();
        let name = &row.name;
        let older_than = Duration::from_secs(self.args.older_than);
        let up_to = made_before(SystemTime::now(), older_than);
        // The nodes before it may have had nothing to reap, and then have not found out that it is
        // away.
        let away = ReapSeen { end: Some(ReapEnd::Away(row.node)), ..ReapSeen::default() };
        match self.client.reap_at(&row.address, Some(up_to), within).await {
            Err(Error::Unreachable(_)) => return Ok(away),
            begun => begun.map_err(failure)?.map_err(|why| {
                Failure::new(Exit::Failed, format!("{name} did not begin to reap: {why}"))
            })?,
        }
        let mut said = Instant::now();
        let mut silent_since = None;
        loop {
            let seen = match self.client.reaping_at(&row.address, within).await {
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
                    "{name} has not come through within {} s; it goes on: `cartwheel reap --show`",
                    self.args.wait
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

    fn print(&self, line: impl Fn() -> String) {
        if !self.args.target.json {
            output::line(line());
        }
    }

    fn summary(&self, seen: &ReapSeen) -> String {
        let ReapSeen { rounds, given_up, .. } = seen;
        let end = seen.end.map_or("not begun".to_owned(), |end| self.end_text(end));
        format!("{end}; {rounds} rounds, {given_up} pages given up")
    }

    fn end_text(&self, end: ReapEnd) -> String {
        let ReapEnd::Away(node) = end else { return end.to_string() };
        if self.members.drains(node) {
            return self.members.draining_text(node);
        }
        let row = self.members.rows.iter().find(|row| row.node == node);
        row.map_or_else(|| end.to_string(), |row| format!("{} is away", row.name))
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
                None => format!("{}: does not answer", row.name),
                Some(seen) => {
                    let how = seen.permille.map_or_else(
                        || self.summary(seen),
                        |permille| format!("reaps, {} % of the partitions", permille / 10),
                    );
                    format!("{}: {how}; freed {}", row.name, seen.freed)
                }
            });
        }
        let all_answer = nodes.iter().all(|node| node.seen.is_some());
        Ok(if all_answer { Exit::Done } else { Exit::Failed })
    }

    /// Prints what the runs came to, and what they freed.
    fn report(&self, runs: &[(&RowSeen, ReapSeen)], freed: Freed) -> Result<Exit, Failure> {
        let stopped = runs.iter().find(|(_, seen)| seen.end != Some(ReapEnd::Done));
        if self.args.target.json {
            let run = |(row, seen): &(&RowSeen, ReapSeen)| -> Value {
                let end = seen.end.map(|end| self.end_text(end));
                json!({ "node": row.name, "end": end, "rounds": seen.rounds,
                    "given_up": seen.given_up })
            };
            let runs: Vec<Value> = runs.iter().map(run).collect();
            output::json(&json!({ "runs": runs, "freed": freed }))?;
        } else {
            output::line(format!("freed on all nodes: {freed}"));
            if runs.iter().any(|(_, seen)| seen.given_up > 0) {
                output::line(
                    "pages are given up where owners differ or a client writes: try again after \
                     `cartwheel quiet`",
                );
            }
        }
        match stopped {
            None => Ok(Exit::Done),
            Some((row, seen)) => {
                let end = seen.end.map_or("not begun".to_owned(), |end| self.end_text(end));
                let why =
                    format!("stopped at {}: {end} (`cartwheel reap --help` says why)", row.name);
                Err(Failure::new(Exit::Failed, why))
            }
        }
    }
}
