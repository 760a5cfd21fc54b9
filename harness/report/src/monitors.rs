//! The report's view of the required monitors: a property for each, and its violations.

use cartwheel_campaign::{
    executor::{MonitorViolation, Monitored},
    words::counted,
};

use super::{
    explained::Diagnosis,
    history::History,
    property::{Evidence, Property},
    story::{MAX_PER_CLASS, MONITOR, Sources},
    timeline::{Anchor, Finding},
};

pub(crate) fn property(found: &Monitored, is_conclusive: bool) -> Property {
    let claim = found.guarantee.name();
    let violations = found.violations.len() as u64;
    let mut property = Property::new(
        claim,
        Evidence { violations, checked: found.checked_count, noun: "request", is_conclusive },
        format!("\"{claim}\" failed in {}", counted(violations, "cart")),
    );
    property.sentence += &Monitored::stopped_clause(found.stopped_count);
    property
}

/// Adds a monitor's violations to the other anomalies. If there are any, it reads the history.
pub(crate) fn explain(found: &Monitored, history: &History, diagnosis: &mut Diagnosis) {
    for MonitorViolation { add_id, time_ns, why, witnesses, .. } in &found.violations {
        diagnosis.times_ns.push(*time_ns);
        diagnosis.findings.push(Finding {
            witnesses: witnesses.clone(),
            remark: why.clone(),
            ..Finding::new(MONITOR, Anchor::Item(add_id.clone()))
        });
    }

    let examples = &found.violations[..found.violations.len().min(MAX_PER_CLASS)];
    if examples.is_empty() {
        return;
    }
    let operations = history.select(|it| examples.iter().any(|example| example.cart == it.cart()));
    let sources = Sources { operations: &operations, faults: &history.faults };
    diagnosis.stories.extend(examples.iter().map(|example| sources.violation(example)));
}
