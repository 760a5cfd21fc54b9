//! Cuts: lasting outages of the links between nodes that answer, as `status` and `wait` name them
//! (rule I7).

use std::collections::BTreeSet;

use cartwheel_rpc::members::{MemberStatus, Members, name_order};

/// Directed links, as indexes into the list of nodes.
type Links = BTreeSet<(usize, usize)>;

/// Describes every cut between these nodes, each of which is given with its own report. Nodes that
/// miss the same peers share a sentence.
pub(crate) fn cuts<'a>(
    answered: impl Iterator<Item = (&'a MemberStatus, &'a Members)>,
) -> Vec<String> {
    let mut nodes: Vec<_> = answered.collect();
    nodes.sort_by(|(a, _), (b, _)| name_order(&a.name, &b.name));
    let mut down = Links::new();
    for (from, (_, source)) in nodes.iter().enumerate() {
        for (to, (row, target)) in nodes.iter().enumerate() {
            // The outage of a node that has just started was its own, and its peers are redialling.
            if source.unreachable.contains(&row.node) && !target.is_starting {
                down.insert((from, to));
            }
        }
    }
    let rows: Vec<&MemberStatus> = nodes.iter().map(|(row, _)| *row).collect();
    let (mutual, one_way): (Links, Links) =
        down.iter().partition(|(from, to)| down.contains(&(*to, *from)));
    let mut sentences = Vec::new();
    for (mut links, ending) in [(mutual, " or back"), (one_way, "")] {
        while let Some((sources, targets)) = take_group(&mut links, rows.len()) {
            let from = describe(&sources, &targets, &rows);
            let to = describe(&targets, &sources, &rows);
            sentences.push(format!("no connection from {from} to {to}{ending}"));
        }
    }
    sentences
}

/// Finds the node that misses the most peers, and all nodes that miss the same ones. Removes the
/// links between these two sides, in both directions, and returns the sides.
fn take_group(links: &mut Links, nodes: usize) -> Option<(Vec<usize>, Vec<usize>)> {
    let missed_by = |from| Vec::from_iter(links.range((from, 0)..(from + 1, 0)).map(|(_, to)| *to));
    let targets = (0..nodes).rev().map(missed_by).max_by_key(Vec::len)?;
    if targets.is_empty() {
        return None;
    }
    let sources: Vec<usize> = (0..nodes).filter(|from| missed_by(*from) == targets).collect();
    for from in &sources {
        for to in &targets {
            links.remove(&(*from, *to));
            links.remove(&(*to, *from));
        }
    }
    Some((sources, targets))
}

/// Names one side of a cut: its whole zones, and then its remaining nodes.
fn describe(side: &[usize], other_side: &[usize], rows: &[&MemberStatus]) -> String {
    if side.len() > other_side.len() && side.len() + other_side.len() == rows.len() {
        return "all other nodes".to_owned();
    }
    let mut zones = BTreeSet::new();
    let mut names = Vec::new();
    for row in side.iter().map(|at| rows[*at]) {
        let in_zone = || (0..rows.len()).filter(|at| rows[*at].zone == row.zone);
        let is_whole = in_zone().count() > 1 && in_zone().all(|at| side.contains(&at));
        match &row.zone {
            Some(zone) if is_whole => drop(zones.insert(format!("zone {zone}"))),
            Some(_) | None => names.push(row.name.clone()),
        }
    }
    zones.into_iter().chain(names).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a node for each letter of `zones`, of which `from` cannot reach `to` if `is_down`.
    fn nodes(zones: &str, is_down: fn(u64, u64) -> bool) -> Vec<(MemberStatus, Members)> {
        let node = |(node, zone): (u64, char)| {
            let name = format!("n{node}");
            let row = MemberStatus { node, name, zone: Some(zone.into()), ..Default::default() };
            let peers = (1..=zones.len() as u64).filter(|to| *to != node && is_down(node, *to));
            (row, Members { unreachable: peers.collect(), ..Members::default() })
        };
        (1..).zip(zones.chars()).map(node).collect()
    }

    fn named(nodes: &[(MemberStatus, Members)]) -> String {
        let cuts = cuts(nodes.iter().rev().map(|(row, members)| (row, members)));
        cuts.join("; ").replace("no connection ", "")
    }

    #[test]
    fn every_cut_is_named_once_with_its_direction() {
        let check = |zones: &str, is_down, expected| {
            assert_eq!(named(&nodes(zones, is_down)), expected);
        };
        check("abcabc", |_, _| false, "");
        check("abcabc", |from, to| (from, to) == (5, 2), "from n5 to n2");
        check("abcabc", |from, to| from * to == 10, "from n2 to n5 or back");
        check("abcabc", |_, to| to == 3, "from all other nodes to n3");
        check("abcabc", |from, to| from == 1 && to > 2, "from n1 to zone c, n4, n5");
        check("abc", |_, _| true, "from n1 to all other nodes or back; from n2 to n3 or back");
        let large = "abc".repeat(33);
        check(&large, |from, to| (from % 3, to % 3) == (1, 2), "from zone a to zone b");
        check(
            &large,
            |from, to| (from % 3 == 0) != (to % 3 == 0) || (from, to) == (10, 2),
            "from zone c to all other nodes or back; from n10 to n2",
        );
    }

    #[test]
    fn outage_of_a_node_that_is_down_or_has_just_started_is_no_cut() {
        let mut nodes = nodes("abc", |_, to| to == 3);
        assert_eq!(named(&nodes[..2]), "");
        nodes[2].1.is_starting = true;
        assert_eq!(named(&nodes), "");
    }
}
