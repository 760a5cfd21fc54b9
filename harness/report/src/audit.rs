//! The report's view of the disk audit: its properties, and the stories of its findings.

use cartwheel_campaign::{
    audit::{Audit, Shortfall},
    fault::NodeNumber,
    words::{counted, listed, percent, seconds, thousands},
};

use super::{
    explained::{Diagnosis, Row},
    property::{Evidence, Property, Status},
    story::{MAX_PER_CLASS, Story},
    timeline::{Anchor, Finding},
};

/// The class of the audit's stories.
pub(crate) const CLASS: &str = "disk audit";
pub(crate) const CLAIM: &str = "every acknowledged addition was on W disks";
pub(crate) const FSYNC_CLAIM: &str = "commits were fsynced";
/// The label of the fact that the audit delayed commits.
pub(crate) const SLOW_COMMITS: &str = "slow commits";

/// Returns the property of the copies, and those of commits if any was checked.
pub(crate) fn properties(audit: &Audit, is_conclusive: bool) -> impl Iterator<Item = Property> {
    let of_commits = [fsync(audit, is_conclusive), atomicity(audit, is_conclusive)];
    std::iter::once(copies(audit, is_conclusive)).chain(of_commits.into_iter().flatten())
}

fn atomicity(audit: &Audit, is_conclusive: bool) -> Option<Property> {
    let violations = audit.split.len() as u64;
    let property = Property::new(
        "commits were atomic",
        Evidence { violations, checked: audit.padded_commits, noun: "large commit", is_conclusive },
        format!("commits were not atomic on {}: the engine split a batch", names(&audit.split)),
    );
    (property.status != Status::NotExercised).then_some(property)
}

fn fsync(audit: &Audit, is_conclusive: bool) -> Option<Property> {
    let counts = &audit.synced_commits;
    let checked = counts.values().copied().fold(0, u64::saturating_add);
    let violations = audit.unsynced.len() as u64;
    let mut property = Property::new(
        FSYNC_CLAIM,
        Evidence { violations, checked, noun: "commit", is_conclusive },
        format!(
            "commits were not fsynced on {}: the journal had dirty pages",
            names(&audit.unsynced)
        ),
    );
    if property.status == Status::Holds {
        property.sentence = format!(
            "{FSYNC_CLAIM}: at least {} checked on {} of {}; not directory syncs or torn writes",
            thousands(checked),
            counts.values().filter(|count| **count > 0).count(),
            counted(counts.len() as u64, "node")
        );
    }
    (property.status != Status::NotExercised).then_some(property)
}

/// Returns the row that keeps a reader from taking the delay of commits for the store's latency.
pub(crate) fn slow_commits(audit: &Audit) -> Option<Row> {
    let [from, to] = audit.slow_commits_ns?.map(|ns| ns / 1_000_000_000);
    let text = format!(
        "the audit delayed commits from {from} to {to} s; latencies and rates include that"
    );
    Some((SLOW_COMMITS, text))
}

/// Returns the row that says what the audit did to the engines.
pub(crate) fn stress(audit: &Audit) -> Option<Row> {
    let text = "the audit shrank fjall's memtables, padded commits, and withheld ledger writes";
    (audit.padded_commits > 0).then(|| ("stress", text.to_owned()))
}

fn copies(audit: &Audit, is_conclusive: bool) -> Property {
    if let Some(why) = audit.not_judged() {
        let sentence = format!("{CLAIM}: not judged, because {why}");
        return Property { claim: CLAIM, status: Status::NotExercised, sentence };
    }

    let Audit { short_count, snapshot_count, checked_count, full_count, .. } = *audit;
    let checked = audit.full_snapshot_count;
    let mut property = Property::new(
        CLAIM,
        Evidence { violations: short_count, checked, noun: "snapshot", is_conclusive },
        format!(
            "the disk audit found too few copies of {} in {}",
            counted(short_count, "acknowledged addition"),
            counted(snapshot_count, "snapshot")
        ),
    );
    if property.status == Status::Holds {
        if checked < snapshot_count {
            property.sentence = format!("{CLAIM}: {checked} of {snapshot_count} snapshots checked");
        }
        if audit.counts_zones {
            property.sentence += ", counting zones";
        }
        if full_count < checked_count {
            let full = percent(full_count, checked_count);
            property.sentence += &format!("; lost disks excused copies, so {full} needed all W");
        }
    }
    property
}

/// Adds the audit's findings to the anomalies that the clients saw.
pub(crate) fn explain(audit: &Audit, diagnosis: &mut Diagnosis) {
    diagnosis.times_ns.extend(audit.short.iter().map(|short| short.time_ns));
    let finding = |short: &Shortfall| Finding::new(CLASS, Anchor::Item(short.add_id.clone()));
    diagnosis.findings.extend(audit.short.iter().map(finding));
    diagnosis.stories.extend(audit.short.iter().take(MAX_PER_CLASS).map(|short| Story {
        class: CLASS,
        text: describe(short, audit.counts_zones),
        anchor: Anchor::Item(short.add_id.clone()),
        steps: Vec::new(),
        picture: Some(String::new()),
    }));
}

fn names(nodes: &[NodeNumber]) -> String {
    listed(&nodes.iter().map(ToString::to_string).collect::<Vec<_>>(), "and")
}

fn describe(short: &Shortfall, counts_zones: bool) -> String {
    let Shortfall { add_id, cart, time_ns, faults, required, holders, lost_without } = short;
    let found = if holders.is_empty() {
        "no node had it".to_owned()
    } else if holders.iter().all(|holder| lost_without.contains(holder)) {
        format!("only {} had it", names(holders))
    } else {
        let except = if lost_without.is_empty() { "" } else { " except " };
        let lost = names(lost_without);
        format!("although {} had it, a merge of all stores{except}{lost} drops it", names(holders))
    };

    let time = seconds(*time_ns);
    let needed = counted(*required as u64, if counts_zones { "zone" } else { "disk" });
    let faults = if faults.is_empty() { "none".to_owned() } else { faults.join(", ") };
    format!(
        "In the snapshot at {time}, the acknowledged addition {add_id} to {cart} needed {needed}, \
         but {found}. Active faults: {faults}."
    )
}
