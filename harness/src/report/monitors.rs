//! The report's view of the required monitors: a property for each, and its violations.

use cartwheel_campaign::driver::{MonitorViolation, Monitored};

use super::{
    explained::Diagnosis,
    property::{Evidence, Property},
    story::{MAX_PER_CLASS, Story, at},
    timeline::{Anchor, Finding, Proof},
};
use crate::words::counted;

/// The class of every monitor's anomalies.
const CLASS: &str = "monitor";

pub(super) fn property(found: &Monitored, is_conclusive: bool) -> Property {
    let claim = found.guarantee.name();
    let violations = found.violations.len() as u64;
    Property::new(
        claim,
        Evidence { violations, checked: found.checked_count, noun: "request", is_conclusive },
        format!("\"{claim}\" failed in {}", counted(violations, "cart")),
    )
}

/// Adds a monitor's violations to the other anomalies.
pub(super) fn explain(found: &Monitored, diagnosis: &mut Diagnosis) {
    for (number, violation) in found.violations.iter().enumerate() {
        let MonitorViolation { cart, add_id, index, time_ns, why } = violation;
        let anchor = Anchor::Item(add_id.clone());
        diagnosis.times_ns.push(*time_ns);
        diagnosis.findings.push(Finding {
            proof: Proof::Read(*index),
            remark: why.clone(),
            ..Finding::new(CLASS, anchor.clone())
        });
        if number < MAX_PER_CLASS {
            let text = format!("In {cart}{}, {why}.", at(*time_ns));
            let story = Story { class: CLASS, text, anchor, steps: Vec::new(), picture: None };
            diagnosis.stories.push(story);
        }
    }
}
