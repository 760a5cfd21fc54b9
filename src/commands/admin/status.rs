//! `cartwheel status`: the health of the cluster, and one row per node.

use cartwheel_client::{
    ClusterId, NodeId,
    members::{MemberStatus, Members, TreeRange, ZoneRange},
    service::Status,
    verdict::{Answer, Verdict, verdict},
};
use serde_json::{Value, json};

use crate::{
    commands::admin::{
        member::{members_json, print_nodes},
        survival::{shortage, survival},
    },
    connect::{Target, block_on, failure},
    exit::{Exit, Failure},
    output,
};

/// The number of partition ranges that `--verbose` shows.
const RANGES: usize = 12;
/// The least reclaimable space that the table shows, in bytes.
const MIN_RECLAIMABLE_BYTES: u64 = 1 << 20;
const COLUMNS: [&str; 7] = ["name", "state", "zone", "address", "hints", "disk", "version"];

/// Arguments of `cartwheel status`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel status
  cartwheel status --json --node 10.0.0.1:7400,10.0.0.2:7400

The cluster is healthy if every node responds, reaches all others, and can read and write every
bucket at its default quorums, and nothing needs an operator. Otherwise the first line says which
buckets work, if that is known, and the reasons follow the table. A cut link is named after 5 s. The
second line says which losses a write survives at its bucket's default W. Older writes have the same
protection once `cartwheel wait` has succeeded.

The column `disk` has the store's size, and an upper bound on removed data yet to be freed.

Exit codes: 0 healthy, 1 not healthy or health unknown, 2 most addresses are silent and not members,
255 no node responded.")]
pub(crate) struct Args {
    /// Also show the layout, staged changes, and each node's counters and Merkle trees
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    target: Target,
}

/// Prints the state of every node.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let (doubt, (members, answers)) = block_on(async {
        let client = args.target.connect().await?;
        let doubt = args.target.doubt(&client).await?;
        Ok((doubt, client.states(args.target.timeout).await.map_err(failure)?))
    })?;
    let Verdict { mut is_healthy, mut summary, mut headline, details } =
        verdict(&members, &answers);
    if is_healthy && doubt.is_some() {
        is_healthy = false;
        summary = "health unknown: all nodes answer, but this may be the wrong cluster".to_owned();
        headline.clone_from(&summary);
    }
    let survives = survival(&members, &answers);
    let warning = members.view.as_ref().and_then(shortage);
    if args.target.json {
        let nodes: Vec<Value> = answers.iter().map(|node| node_json(&members, node)).collect();
        output::json(&json!({ "healthy": is_healthy, "summary": summary, "survives": survives,
            "warning": warning, "nodes": nodes }))?;
    } else {
        output::line(headline);
        output::line(survives);
        warning.iter().for_each(output::warning);
        output::table(COLUMNS, answers.iter().map(|(row, answer)| cells(&members, row, answer)));
        if !details.is_empty() {
            output::line(format!("\n{}", details.join("\n")));
        }
        if args.verbose {
            print_details(&members, &answers);
        } else {
            print_errors(&answers);
        }
    }
    if let Some(doubt) = doubt {
        return Err(Failure::new(Exit::Unknown, doubt));
    }
    Ok(if is_healthy { Exit::Done } else { Exit::Failed })
}

fn node_json(members: &Members, (row, answer): &(MemberStatus, Answer)) -> Value {
    match answer {
        Ok((status, seen)) => {
            let mut node = json!(status);
            node["membership"] = members_json(seen);
            node
        }
        Err(why) => {
            json!({ "name": row.name, "error": why, "reported_up": members.reports_up(row.node) })
        }
    }
}

/// Prints why each unreachable node did not respond, for example because its certificate expired.
fn print_errors(answers: &[(MemberStatus, Answer)]) {
    let errors = answers
        .iter()
        .filter_map(|(row, answer)| Some(format!("\n{}: {}", row.name, answer.as_ref().err()?)));
    let text: String = errors.collect();
    if !text.is_empty() {
        output::line(text);
    }
}

fn cells(members: &Members, row: &MemberStatus, answer: &Answer) -> [String; COLUMNS.len()] {
    let status = answer.as_ref().ok().map(|(status, _)| status);
    let count = |name: &str| status.and_then(|status| status.count(name));
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let version = |status: &Status| match &status.mutant {
        Some(mutant) => format!("{} ({mutant})", status.version),
        None => status.version.clone(),
    };
    let disk = |bytes| match count(Status::RECLAIMABLE_BYTES) {
        Some(dead @ MIN_RECLAIMABLE_BYTES..) => {
            format!("{} ({} to free)", output::size(bytes), output::size(dead))
        }
        Some(_) | None => output::size(bytes),
    };
    let unreachable =
        if members.reports_up(row.node) { "unreachable from here" } else { "unreachable" };
    // A replaced node is listed beside its successor, often under the same name.
    let state = match status {
        Some(_) => row.status.clone(),
        None if row.is_member() => unreachable.to_owned(),
        None => format!("{}, {unreachable}", row.status),
    };
    [
        row.name.clone(),
        state,
        or_dash(row.zone.clone()),
        row.address.clone(),
        or_dash(count("hints").map(|hints| hints.to_string())),
        or_dash(count(Status::STORE_BYTES).map(disk)),
        or_dash(status.map(version)),
    ]
}

fn print_details(members: &Members, answers: &[(MemberStatus, Answer)]) {
    output::line("");
    print_cluster(members);
    for (row, answer) in answers {
        output::line("");
        match answer {
            Ok((status, seen)) => {
                print_status(members, status);
                print_trees(seen);
            }
            Err(why) => output::line(format!("{} {}: {why}", row.name, NodeId(row.node))),
        }
    }
}

/// Prints the cluster as one node knows it.
fn print_cluster(members: &Members) {
    let Some(view) = &members.view else {
        return output::line(format!("{} has no view yet", members.name));
    };
    match view.next {
        None => output::line(format!("layout {}", view.layout)),
        Some(next) => {
            output::line(format!("layout {}, changing to {next}", view.layout));
        }
    }
    print_nodes(members);
    for node in &view.draining {
        output::line(format!("  waiting: {}", members.draining_text(*node)));
    }
    for change in &members.staged {
        output::line(format!("  staged {:032x} {}: {}", change.id, change.text, change.why));
    }
    for range in view.zones.iter().take(RANGES) {
        let ZoneRange { n, first, last, zones } = range;
        output::line(format!("  n={n} partitions {first} to {last}: in {zones} zones"));
    }
    if let Some(more) = view.zones.len().checked_sub(RANGES).filter(|more| *more > 0) {
        output::line(format!("  and {more} more ranges (--json shows all)"));
    }
}

/// Prints the state of a node.
fn print_status(members: &Members, status: &Status) {
    let name = |node: &u64| members.name_of(*node);
    let names = |nodes: &[u64]| nodes.iter().map(name).collect::<Vec<_>>().join(" ");
    output::line(format!("{} {}", status.name, NodeId(status.node)));
    output::line(format!("  cluster    {}", ClusterId(status.cluster)));
    output::line(format!("  version    {}", status.version));
    if let Some(mutant) = &status.mutant {
        output::line(format!("  MUTANT     {mutant}"));
    }
    output::line(format!("  view       {}, engine {}", status.view, status.engine));
    if let Some(tokens) = &status.tokens {
        output::line(format!("  tokens     {tokens}"));
    }
    output::line(format!("  connected  {}", names(&status.connected)));
    if !status.suspected.is_empty() {
        output::line(format!("  suspects   {}", names(&status.suspected)));
    }
    for (what, count) in &status.counts {
        output::line(format!("  {count:>9}  {what}"));
    }
}

/// Prints the node's trees, and its exchanges with other owners.
fn print_trees(members: &Members) {
    let left: u64 = members.shards.iter().map(|shard| shard.trees_left).sum();
    if left > 0 {
        output::line(format!("  building the Merkle trees of {left} partitions"));
    }
    for TreeRange { first, last, trees, compared, oldest_ms, repaired } in &members.trees {
        let seconds = *oldest_ms as f64 / 1_000.0;
        let when = match (trees, compared) {
            (0, _) => continue,
            (_, 0) => "never".to_owned(),
            (trees, compared) if compared < trees => {
                format!("{compared} of them, {seconds:.1} s ago")
            }
            _ => format!("at most {seconds:.1} s ago"),
        };
        output::line(format!(
            "  partitions {first} to {last}: {trees} trees, full exchange {when}, \
             {repaired} keys repaired"
        ));
    }
}
