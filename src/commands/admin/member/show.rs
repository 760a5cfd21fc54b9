//! Members, changes and plans, as lines and as JSON.

use cartwheel_client::{
    NodeId,
    members::{ChangePreview, MemberStatus, Members, StagedSeen},
};
use serde_json::{Value, json};

use super::loss::Loss;
use crate::{exit::Failure, output};

/// The number of ranges of partitions that a line lists; `--json` lists all.
const RANGES: usize = 8;

/// Prints what a change would move, and what it would lose.
pub(super) fn show_plan(
    members: &Members,
    preview: &ChangePreview,
    losses: &[Loss],
    as_json: bool,
) -> Result<(), Failure> {
    if as_json {
        return output::json(&plan_json(members, preview, losses));
    }
    output::line(format!(
        "layout {} to {}, {} partitions",
        preview.from, preview.to, preview.partitions
    ));
    for change in &preview.changes {
        output::line(format!("  {:032x} {}: {}", change.id, change.text, change.why));
    }
    for size in &preview.sizes {
        let total: u32 = size.loads.iter().map(|load| load.after).sum();
        let n = size.n;
        let moves = size.moves;
        output::line(format!("n={n}: {moves} of {total} partition replicas move"));
        for load in &size.loads {
            let node = members.name_of(load.node);
            let before = load.before;
            let after = load.after;
            let gets = load.gets.len();
            let which = ranges(&load.gets);
            output::line(format!(
                "  {node:<10} {before:>5} to {after:>5}, {gets:>5} to receive{which}"
            ));
        }
        if !size.zones_short.is_empty() {
            let short: Vec<u32> =
                size.zones_short.iter().map(|(partition, _)| *partition).collect();
            let count = short.len();
            let which = ranges(&short);
            output::line(format!("  {count} partitions span fewer zones than they could{which}"));
        }
        let counted = [
            (size.below_quorum, "have too few live replicas to change without --accept-loss"),
            (size.orphaned, "keep none of their live owners"),
        ];
        for (count, what) in counted.iter().filter(|(count, _)| *count > 0) {
            output::line(format!("  {count} partitions {what}"));
        }
    }
    for receiver in &preview.receivers {
        output::line(receiver);
    }
    for loss in losses {
        output::line(loss);
    }
    Ok(())
}

/// Partitions in ranges, after a colon: `: 0 to 3, 17, 20 to 21`; nothing if there are none.
fn ranges(partitions: &[u32]) -> String {
    let ranges: Vec<&[u32]> = partitions.chunk_by(|a, b| a + 1 == *b).collect();
    let text = |range: &&[u32]| match **range {
        [first, .., last] => format!("{first} to {last}"),
        [only] => only.to_string(),
        [] => String::new(),
    };
    let shown: Vec<String> = ranges.iter().take(RANGES).map(text).collect();
    let more = if ranges.len() > RANGES { ", … (--json lists all)" } else { "" };
    if shown.is_empty() { String::new() } else { format!(": {}{more}", shown.join(", ")) }
}

fn plan_json(members: &Members, preview: &ChangePreview, losses: &[Loss]) -> Value {
    let sizes = preview.sizes.iter().map(|size| {
        let loads = size.loads.iter().map(|load| {
            json!({ "node": NodeId(load.node).to_string(), "name": members.name_of(load.node),
                "before": load.before, "after": load.after, "gets": load.gets })
        });
        let short = size.zones_short.iter();
        let short =
            short.map(|(partition, zones)| json!({ "partition": partition, "zones": zones }));
        json!({ "n": size.n, "moves": size.moves,
            "zones_short": short.collect::<Vec<_>>(), "below_quorum": size.below_quorum,
            "orphaned": size.orphaned, "nodes": loads.collect::<Vec<_>>() })
    });
    let receivers = preview.receivers.iter().map(|receiver| {
        json!({ "node": NodeId(receiver.node).to_string(), "name": receiver.name,
            "live_bytes": receiver.live_bytes, "disk": receiver.fit })
    });
    let (sizes, changes): (Vec<_>, Vec<_>) =
        (sizes.collect(), preview.changes.iter().map(change_json).collect());
    json!({ "from": preview.from, "to": preview.to, "partitions": preview.partitions,
        "wishes": changes, "sizes": sizes, "receivers": receivers.collect::<Vec<_>>(),
        "losses": losses })
}

fn change_json(change: &StagedSeen) -> Value {
    json!({ "id": format!("{:032x}", change.id), "wish": change.text, "why": change.why })
}

/// Prints the table of nodes.
pub(crate) fn print_nodes(members: &Members) {
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let rows = members.rows.iter().map(|row| {
        let mut state = row.status.clone();
        if row.must_catch_up {
            state.push_str(if row.has_caught_up { ", caught up" } else { ", catching up" });
        }
        if row.is_suspected {
            state.push_str(", suspected");
        }
        [
            row.name.clone(),
            NodeId(row.node).to_string(),
            state,
            or_dash(row.zone.clone()),
            or_dash(row.weight.map(|weight| weight.to_string())),
            or_dash(row.view.clone()),
            row.address.clone(),
        ]
    });
    output::table(["name", "id", "state", "zone", "weight", "view", "address"], rows);
}

/// Everything that a node knows of the members.
pub(crate) fn members_json(members: &Members) -> Value {
    let row = |row: &MemberStatus| {
        json!({ "id": NodeId(row.node).to_string(), "name": row.name, "address": row.address,
            "zone": row.zone, "weight": row.weight, "status": row.status, "view": row.view,
            "must_catch_up": row.must_catch_up, "has_caught_up": row.has_caught_up,
            "suspected": row.is_suspected,
            "unreachable": members.unreachable.contains(&row.node) })
    };
    let view = members.view.as_ref().map(|view| {
        let ids = |ids: &[u64]| ids.iter().map(|id| NodeId(*id).to_string()).collect::<Vec<_>>();
        let under_way: Vec<_> = view.in_progress.iter().map(|id| format!("{id:032x}")).collect();
        json!({ "id": view.id, "layout": view.layout, "next": view.next, "under_way": under_way,
            "draining": ids(&view.draining), "zones": view.zones })
    });
    let rows: Vec<_> = members.rows.iter().map(row).collect();
    let staged: Vec<_> = members.staged.iter().map(change_json).collect();
    json!({ "node": NodeId(members.node).to_string(), "name": members.name,
        "standing": members.standing.to_string(), "view": view, "nodes": rows, "staged": staged,
        "shards": members.shards, "trees": members.trees })
}

#[cfg(test)]
mod tests {
    use super::ranges;

    #[test]
    fn partitions_are_listed_as_a_bounded_number_of_ranges() {
        assert_eq!(ranges(&[]), "");
        assert_eq!(ranges(&[0, 1, 2, 7, 9, 10]), ": 0 to 2, 7, 9 to 10");
        let scattered: Vec<u32> = (0..9).map(|at| at * 2).collect();
        assert_eq!(ranges(&scattered[..8]), ": 0, 2, 4, 6, 8, 10, 12, 14");
        assert_eq!(ranges(&scattered), ": 0, 2, 4, 6, 8, 10, 12, 14, … (--json lists all)");
    }
}
