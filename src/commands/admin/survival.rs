//! The lines of `cartwheel status` that say which losses a write survives.
//!
//! They describe new writes at each bucket's default W. Only `cartwheel wait` can tell that
//! older writes have the same protection.

use std::collections::BTreeMap;

use cartwheel_client::{
    members::{MemberStatus, Members, ViewSeen},
    verdict::Answer,
};
use cartwheel_protocol::{
    bucket::{Bucket, SYSTEM_BUCKET, Spread},
    id::Zone,
};

/// Returns the number of members in each zone.
pub(crate) fn zone_sizes(members: &Members) -> BTreeMap<&str, usize> {
    let voters = members.view.iter().flat_map(|view| &view.voters);
    let mut sizes = BTreeMap::new();
    for zone in voters.filter_map(|node| members.row(*node)?.zone.as_deref()) {
        *sizes.entry(zone).or_default() += 1;
    }
    sizes
}

/// Says what new writes survive, and how to improve on that.
pub(crate) fn survival(members: &Members, answers: &[(MemberStatus, Answer)]) -> String {
    let Some(view) = members.view.as_ref().filter(|view| view.next.is_none()) else {
        return "what new writes survive is unknown until the layout has settled".to_owned();
    };
    let claim = claim(view, &zone_sizes(members));
    // A node with another layout may acknowledge writes by weaker rules.
    let has_layout = |(_, answer): &(MemberStatus, Answer)| {
        let seen = answer.as_ref().ok().and_then(|(_, members)| members.view.as_ref());
        seen.is_some_and(|seen| seen.layout == view.layout)
    };
    if answers.iter().all(has_layout) {
        claim
    } else {
        format!("once all nodes are up with layout {}, {claim}", view.layout)
    }
}

/// Returns a warning if the cluster has fewer members than a bucket's N.
pub(crate) fn shortage(view: &ViewSeen) -> Option<String> {
    let members = view.voters.len();
    let is_short = |bucket: &&Bucket| !bucket.is_deleted() && usize::from(bucket.n) > members;
    let short = || view.buckets.iter().filter(is_short);
    let n = short().map(|bucket| bucket.n).max()?;
    let w = short().map(|bucket| usize::from(bucket.w)).max()?;
    let outage = match members.checked_sub(w) {
        Some(spare) => format!("writes can fail with {} down", count(spare + 1, "member")),
        None => format!("writes that need {w} copies fail"),
    };
    Some(format!(
        "buckets have N = {n}, but the cluster has only {}: each key has only {}, and {outage}",
        count(members, "member"),
        count(members, "replica"),
    ))
}

fn claim(view: &ViewSeen, zones: &BTreeMap<&str, usize>) -> String {
    let open = view.buckets.iter().filter(|bucket| !bucket.is_closed());
    let (replicated, unreplicated): (Vec<_>, Vec<_>) = open.partition(|bucket| bucket.w > 1);
    let quorums = || replicated.iter().map(|bucket| usize::from(bucket.w));
    let disks = quorums().min().unwrap_or(1).min(view.voters.len());
    if disks <= 1 {
        return "new writes may not survive the loss of a disk".to_owned();
    }
    let mut subject = "new writes".to_owned();
    if !unreplicated.is_empty() {
        subject += &format!(" (except to {}, where W is 1)", names(unreplicated));
    }

    if let Some((one, other)) = similar_zones(zones) {
        return format!(
            "{subject} survive the loss of {} but no zone, because {one:?} and {other:?} may be \
             the same one; spell them alike or rename one (`cartwheel member zone`)",
            count(disks - 1, "disk")
        );
    }

    let written = replicated.iter().map(|bucket| zones_written(view, bucket)).min().unwrap_or(1);
    if written > 1 {
        let lost = written - 1;
        let mut sizes: Vec<usize> = zones.values().copied().collect();
        sizes.sort_unstable();
        sizes.truncate(zones.len().saturating_sub(lost));
        let caveat = if quorums().any(|w| w > sizes.len()) {
            ", but that loss would stop further writes"
        } else if 2 * sizes.iter().sum::<usize>() <= view.voters.len() {
            ", but that loss could leave no majority to replace the members"
        } else {
            ""
        };
        let all = Vec::from_iter(zones.keys().copied()).join(", ");
        return format!("{subject} survive the loss of {} (of {all}){caveat}", count(lost, "zone"));
    }

    let exposed = || replicated.iter().copied().filter(|bucket| zones_written(view, bucket) <= 1);
    let needed = exposed().map(|bucket| bucket.w.max(bucket.strict_w) + 1).max().unwrap_or(0);
    let remedy = if zones.len() < usize::from(needed) {
        if exposed().count() < replicated.len() {
            subject += &format!(" to {}", names(exposed()));
        }
        format!("use {needed} zones (`cartwheel member zone`)")
    } else {
        format!("run `cartwheel bucket set NAME --spread zone` for {}", names(exposed()))
    };
    format!("{subject} survive the loss of {} but no zone; {remedy}", count(disks - 1, "disk"))
}

/// Returns two zones that count as distinct, although their names resemble each other.
fn similar_zones<'a>(zones: &BTreeMap<&'a str, usize>) -> Option<(&'a str, &'a str)> {
    let mut pairs = zones.keys().flat_map(|one| zones.keys().map(move |other| (*one, *other)));
    pairs.find(|&(one, other)| Zone(one.into()).resembles(&Zone(other.into())))
}

/// Returns the least number of zones in which an acknowledged write stays.
fn zones_written(view: &ViewSeen, bucket: &Bucket) -> usize {
    let ranges = view.zones.iter().filter(|range| range.n == bucket.n);
    let spanned = ranges.map(|range| range.zones).min().unwrap_or(1);
    // Writes to the reserved bucket are strict, so no fallback counts for them.
    let has_distinct_zones = bucket.name.as_str() == SYSTEM_BUCKET && spanned == bucket.n;
    if bucket.spread == Spread::Zone || has_distinct_zones {
        bucket.w.min(spanned).into()
    } else {
        1
    }
}

fn names<'a>(buckets: impl IntoIterator<Item = &'a Bucket>) -> String {
    buckets.into_iter().map(|bucket| bucket.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("one {noun}") } else { format!("{number} {noun}s") }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::{members::ZoneRange, service::Status};
    use cartwheel_protocol::bucket::{
        BucketName, Kind,
        Spread::{Node, Zone},
    };

    use super::*;

    /// A cluster with a member for each letter of `zones`, and buckets given by name, spread and W.
    fn cluster(zones: &str, buckets: &[(&str, Spread, u8)]) -> Members {
        let row = |(node, zone): (u64, char)| MemberStatus {
            node,
            zone: Some(zone.into()),
            ..MemberStatus::default()
        };
        let rows: Vec<MemberStatus> = (1..).zip(zones.chars()).map(row).collect();
        let entry = |&(name, spread, w): &(&str, Spread, u8)| {
            let name = BucketName::new(name).expect("a valid name");
            Bucket { spread, w, ..Bucket::new(name, Kind::Cart, 3) }
        };
        let spanned = "abc".chars().filter(|zone| zones.contains(*zone)).count() as u8;
        let view = ViewSeen {
            layout: 2,
            voters: rows.iter().map(|row| row.node).collect(),
            buckets: buckets.iter().map(entry).collect(),
            zones: vec![ZoneRange { n: 3, first: 0, last: 7, zones: spanned }],
            ..ViewSeen::default()
        };
        Members { rows, view: Some(view), ..Members::default() }
    }

    #[test]
    fn weakest_bucket_decides_what_is_survived() {
        let check = |zones, buckets: &[_], ending: &str| {
            let said = survival(&cluster(zones, buckets), &[]);
            assert!(said.ends_with(ending), "{zones} {buckets:?}: {said}");
        };
        let carts = ("carts", Zone, 2);
        let system = ("system", Node, 2);
        let needs_zones = "one disk but no zone; use 3 zones (`cartwheel member zone`)";
        check("abc", &[carts, system], "new writes survive the loss of one zone (of a, b, c)");
        check("abc", &[carts, ("old", Node, 2), system], "--spread zone` for old");
        check("abc", &[carts, ("x", Zone, 1)], "W is 1) survive the loss of one zone (of a, b, c)");
        check(
            "abc",
            &[("x", Zone, 3)],
            "2 zones (of a, b, c), but that loss would stop further writes",
        );
        check("aabc", &[carts], "no majority to replace the members");
        check("aab", &[carts], "one zone (of a, b), but that loss would stop further writes");
        check("aab", &[carts, system], &format!("to system survive the loss of {needs_zones}"));
        check("aaa", &[carts], needs_zones);
        check("abcA", &[carts], "spell them alike or rename one (`cartwheel member zone`)");
        check("a", &[system], "may not survive the loss of a disk");
    }

    #[test]
    fn fewer_members_than_n_get_a_warning() {
        let warning =
            |zones, w| shortage(&cluster(zones, &[("carts", Node, w)]).view.expect("a view"));
        assert_eq!(warning("aaa", 2), None);
        for (zones, w, part) in [
            ("aa", 2, "only 2 replicas, and writes can fail with one member down"),
            ("aa", 1, "writes can fail with 2 members down"),
            ("a", 2, "only one replica, and writes that need 2 copies fail"),
        ] {
            assert!(warning(zones, w).is_some_and(|said| said.contains(part)), "{zones} {w}");
        }
    }

    #[test]
    fn claim_is_conditional_while_a_node_may_have_another_layout() {
        let members = cluster("abc", &[("carts", Zone, 2)]);
        let with_view = |change: fn(&mut ViewSeen)| {
            let mut changed = members.clone();
            changed.view.iter_mut().for_each(change);
            changed
        };
        let said = |answer| survival(&members, &[(MemberStatus::default(), answer)]);
        assert!(said(Ok((Status::default(), members.clone()))).starts_with("new writes"));
        let behind = with_view(|view| view.layout = 1);
        assert!(said(Ok((Status::default(), behind))).starts_with("once all nodes"));
        assert!(said(Err("timed out".into())).starts_with("once all nodes"));
        assert!(survival(&with_view(|view| view.next = Some(3)), &[]).contains("unknown"));
    }
}
