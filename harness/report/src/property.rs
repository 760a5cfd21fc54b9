//! Properties: what the checkers verify, one sentence each.
//!
//! A property gets a tick only if the history is conclusive and exercised it at least once.

use cartwheel_campaign::words::{counted, thousands};
use cartwheel_checker::{Verdict, cart, set_full, writable::Writable};

use super::history::History;

/// One property, and what the checker found.
#[derive(Debug)]
pub struct Property {
    /// The sentence that is true if the property holds.
    pub(crate) claim: &'static str,
    pub(crate) status: Status,
    /// The claim and its evidence, or the violation.
    pub(crate) sentence: String,
}

/// A property that some variants of Dynamo do not promise.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Promise {
    /// Acknowledged additions stay.
    NoLoss,
    /// Removed items stay removed.
    NoResurrection,
    /// Strict reads return all earlier strict writes.
    FreshStrictReads,
    /// Writes succeed while a quorum is healthy.
    Writable,
}

/// The result of checking one property.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Status {
    Holds,
    Violated,
    /// No violation was found, but the history is inconclusive.
    Unknown,
    /// Nothing in the history exercised the property, or its checker did not run.
    NotExercised,
}

/// The counts that decide a property's status.
#[derive(Clone, Copy)]
pub(crate) struct Evidence {
    pub(crate) violations: u64,
    pub(crate) checked: u64,
    /// What `checked` counts.
    pub(crate) noun: &'static str,
    pub(crate) is_conclusive: bool,
}

impl Promise {
    /// Returns the sentence that is true if the property holds.
    pub fn claim(self) -> &'static str {
        match self {
            Self::NoLoss => "no acknowledged addition was lost",
            Self::NoResurrection => "no removed item came back",
            Self::FreshStrictReads => "no strict read was stale",
            Self::Writable => "no write failed while a quorum was healthy",
        }
    }
}

impl Status {
    pub(crate) fn mark(self) -> &'static str {
        match self {
            Self::Holds => "✓",
            Self::Violated => "✗",
            Self::Unknown => "?",
            Self::NotExercised => "-",
        }
    }
}

impl Property {
    pub(crate) fn new(claim: &'static str, evidence: Evidence, violation: String) -> Self {
        let Evidence { violations, checked, noun, is_conclusive } = evidence;
        let (status, sentence) = if violations > 0 {
            (Status::Violated, violation)
        } else if checked == 0 {
            (Status::NotExercised, format!("{claim}: not exercised"))
        } else if !is_conclusive {
            (Status::Unknown, format!("{claim}: unknown"))
        } else if claim.contains(noun) {
            (Status::Holds, format!("{claim}: {} checked", thousands(checked)))
        } else {
            (Status::Holds, format!("{claim}: {} checked", counted(checked, noun)))
        };
        Self { claim, status, sentence }
    }
}

/// The properties of the cart checker.
pub(crate) fn of_carts(check: &cart::Results, history: &History) -> Vec<Property> {
    let is_conclusive = check.error.is_none();
    let evidence =
        |violations, checked, noun| Evidence { violations, checked, noun, is_conclusive };

    let invented = check.phantom_count + check.denied_count;
    let invalid_items = [(check.duplicated_count, "duplicate item"), (invented, "phantom item")];
    let invalid_items = invalid_items.iter().filter(|(count, _)| *count > 0);
    let invalid_items: Vec<_> = invalid_items.map(|(count, noun)| counted(*count, noun)).collect();

    let lost = check.lost.len() as u64;
    let acknowledged = thousands(check.acknowledged_count);
    let mut kept = not_lost(lost, check.required_count, check.acknowledged_count, is_conclusive);
    if check.unknown_count > 0 {
        let unknown = thousands(check.unknown_count);
        kept.sentence += &if lost == 0 {
            format!(" for {unknown} of {acknowledged}")
        } else {
            format!(", and possibly {unknown} more")
        };
    } else if kept.status == Status::Holds && check.required_count < check.acknowledged_count {
        let required = thousands(check.required_count);
        let removed = thousands(check.acknowledged_count - check.required_count);
        let or_excused = if check.excused.is_some() { " or excused" } else { "" };
        kept.sentence = format!(
            "{}: {required} checked; the other {removed} were in removal requests{or_excused}",
            kept.claim
        );
    }
    if let Some(excused) = check.excused {
        kept.sentence += &format!(
            "; {} excused for overlapping a barrier",
            counted(excused.write_count, "write")
        );
    }

    let removals = history.removals.saturating_sub(check.excused.unwrap_or_default().removal_count);
    // Says how the reads that were checked differ from those of the row `reads`.
    let with_final_reads = |mut property: Property| {
        if property.status == Status::Holds && history.final_reads > 0 {
            property.sentence += &format!(", {} of them final", thousands(history.final_reads));
        }
        property
    };

    let fresh = if check.fresh_reads {
        with_final_reads(Property::new(
            "no read was stale",
            evidence(check.stale_count, history.reads, "read"),
            format!("stale reads missed a change of {}", counted(check.stale_count, "item")),
        ))
    } else {
        let missed = counted(check.stale_strict_count, "addition");
        let lost = check.stale_strict.iter().filter(|id| check.lost.binary_search(id).is_ok());
        let violation = match lost.count() as u64 {
            0 => format!("strict reads missed {missed}"),
            lost if lost == check.stale_strict_count => {
                "strict reads missed the same lost additions".to_owned()
            }
            lost => {
                format!("strict reads missed {missed}, including {} of the lost", thousands(lost))
            }
        };
        Property::new(
            Promise::FreshStrictReads.claim(),
            evidence(check.stale_strict_count, history.strict_reads(), "read"),
            violation,
        )
    };

    let diverged = check.diverged.len() as u64;
    // Replicas that could not be compared are unknown, which is worse than not exercised.
    let compared = if is_conclusive { check.compared_count } else { check.cart_count };

    let mut properties = vec![
        kept,
        Property::new(
            Promise::NoResurrection.claim(),
            evidence(check.resurrected_count, removals, "acknowledged removal request"),
            format!("{} came back", counted(check.resurrected_count, "removed item")),
        ),
        with_final_reads(Property::new(
            "no read had a duplicate or phantom item",
            evidence(check.duplicated_count + invented, history.reads, "read"),
            format!("reads returned {}", invalid_items.join(" and ")),
        )),
        fresh,
        Property::new(
            "all replicas converged",
            evidence(diverged, compared, "cart"),
            format!("the replicas of {} diverged", counted(diverged, "cart")),
        ),
    ];

    // Other stores and the register workloads have neither sessions nor lines.
    let cart::ShownCounts { line_count, session_read_count, .. } = check.shown;
    if session_read_count > 0 {
        properties.push(own_changes(check, is_conclusive));
    }
    if line_count + check.misreported_count > 0 {
        properties.push(Property::new(
            "every line had the right items and quantity",
            evidence(check.misreported_count, line_count, "line"),
            format!("reads misreported {}", counted(check.misreported_count, "item")),
        ));
    }
    properties
}

fn own_changes(check: &cart::Results, is_conclusive: bool) -> Property {
    let cart::ShownCounts { judged_count, corrected_count, excused_count, .. } = check.shown;
    let violations = check.unseen_count;
    let mut property = Property::new(
        "every client saw its own changes",
        Evidence { violations, checked: judged_count, noun: "read", is_conclusive },
        format!("clients missed their own change of {}", counted(violations, "item")),
    );
    if property.status == Status::Holds {
        property.sentence += &format!(", {} needed the session token", thousands(corrected_count));
        if excused_count > 0 {
            property.sentence += &format!(", {} excused", thousands(excused_count));
        }
    }
    property
}

fn not_lost(lost: u64, checked: u64, all: u64, is_conclusive: bool) -> Property {
    let verb = if lost == 1 { "was" } else { "were" };
    Property::new(
        Promise::NoLoss.claim(),
        Evidence { violations: lost, checked, noun: "addition", is_conclusive },
        format!("{} of {} {verb} lost", thousands(lost), counted(all, "acknowledged addition")),
    )
}

/// The property of the availability checker.
pub(crate) fn writable(found: &Writable, is_conclusive: bool) -> Property {
    let claim = Promise::Writable.claim();
    if let Some(why) = &found.not_judged {
        let sentence = format!("{claim}: not judged, because {why}");
        return Property { claim, status: Status::NotExercised, sentence };
    }
    let violations = found.refused_count;
    let mut property = Property::new(
        claim,
        Evidence { violations, checked: found.judged_count, noun: "write", is_conclusive },
        format!("{} failed while a quorum was healthy", counted(violations, "write")),
    );
    if property.status == Status::Holds && found.sloppy_count > 0 {
        let percent = 100 * found.sloppy_judged_count / found.sloppy_count;
        property.sentence += &format!(", including {percent}% of the sloppy writes");
        if let Some(after) = found.after_overload {
            property.sentence += &format!(" and {} after overload", after.ok_count);
        }
    }
    property
}

/// The invariants that the simulator checks after every step.
pub(crate) fn invariants(is_violated: bool, is_conclusive: bool) -> Property {
    let claim = "the protocol's invariants held at every step";
    let (status, sentence) = match (is_violated, is_conclusive) {
        (true, _) => (Status::Violated, "a step violated an invariant of the protocol".to_owned()),
        (false, true) => (Status::Holds, claim.to_owned()),
        (false, false) => (Status::Unknown, format!("{claim}: unknown")),
    };
    Property { claim, status, sentence }
}

/// The properties of `set-full` with these options, or else of `set`, from results under Jepsen's
/// keys.
pub(crate) fn of_set(
    full: Option<set_full::Options>,
    verdict: Verdict,
    results: &serde_json::Value,
) -> Vec<Property> {
    let count = |key: &str| results[key].as_u64().unwrap_or(0);
    let is_conclusive = verdict != Verdict::Unknown && results["error"].is_null();
    let evidence =
        |violations, checked| Evidence { violations, checked, noun: "element", is_conclusive };
    let lost = count("lost-count");

    let Some(options) = full else {
        let unexpected = count("unexpected-count");
        let acknowledged = count("acknowledged-count");
        return vec![
            not_lost(lost, acknowledged, acknowledged, is_conclusive),
            Property::new(
                "the final read had no phantom element",
                evidence(unexpected, count("ok-count")),
                format!("the final read had {}", counted(unexpected, "phantom element")),
            ),
        ];
    };

    let stable = count("stable-count");
    let mut properties = vec![Property::new(
        "no element was lost",
        evidence(lost, stable),
        format!("the set lost {} of {}", thousands(lost), counted(stable + lost, "element")),
    )];
    if options.linearizable {
        let stale = count("stale-count");
        let violation = format!("stale reads missed {}", counted(stale, "element"));
        properties.push(Property::new("no read was stale", evidence(stale, stable), violation));
    }
    properties
}
