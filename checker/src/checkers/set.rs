//! Jepsen's `set` checker: clients add unique elements, and a final read must return every
//! acknowledged element and none that was never attempted.
//!
//! Definitions and result keys are Jepsen's: the final read is the *last* read that succeeded, a
//! failed addition that is found counts as recovered, and an element returned twice goes unnoticed
//! (see [`crate::duplicates`]).
//!
//! Unlike Jepsen's, the verdict is unknown if an operation is not understood, and instead of valid
//! if no addition was acknowledged and the final read is empty.

use std::{borrow::Borrow, collections::BTreeSet, fmt::Write as _};

use serde::Serialize;

use crate::{
    checkers::set_workload::SetWorkload,
    format::at_event,
    history::{Event, EventType, Process, Value},
    verdict::Verdict,
};

/// The result of checking a set history, with Jepsen's keys.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// Whether nothing is lost or unexpected; unknown if there is an `error`.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// The reason why the verdict is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The counts; none if the history has no read or is not understood.
    #[serde(flatten)]
    pub counts: Option<Counts>,
    /// The index of the completion of the final read, which is the witness of every anomaly.
    #[serde(skip)]
    pub final_read: Option<u64>,
}

/// The counts of a set checker. The sets are written as Jepsen writes them: `#{0..2 5}`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Counts {
    /// Distinct elements whose addition was invoked.
    pub attempt_count: usize,
    /// Distinct elements whose addition was acknowledged.
    pub acknowledged_count: usize,
    /// The number of elements in `ok`.
    pub ok_count: usize,
    /// The number of elements in `lost`.
    pub lost_count: usize,
    /// The number of elements in `recovered`.
    pub recovered_count: usize,
    /// The number of elements in `unexpected`.
    pub unexpected_count: usize,
    /// Attempted elements that the final read returned.
    pub ok: String,
    /// Acknowledged elements that the final read missed.
    pub lost: String,
    /// Elements in the final read that were never attempted.
    pub unexpected: String,
    /// Elements in the final read that were attempted but not acknowledged.
    pub recovered: String,
}

/// Checks a set history.
pub fn check(events: impl IntoIterator<Item = impl Borrow<Event>>) -> Results {
    let mut attempts = BTreeSet::new();
    let mut acknowledged = BTreeSet::new();
    let mut last_read = None;
    let mut workload = SetWorkload::default();
    for item in events {
        let event: &Event = item.borrow();
        let Process::Client(_) = event.process else { continue };
        if let Err(error) = workload.observe(event) {
            return unknown(error);
        }
        match (event.f.as_str(), event.event_type) {
            ("add", EventType::Invoke) => {
                attempts.insert(event.value.clone());
            }
            ("add", EventType::Ok) => {
                acknowledged.insert(event.value.clone());
            }
            ("read", EventType::Ok) => last_read = Some(item),
            (_, _) => {}
        }
    }

    if let Err(error) = workload.finish() {
        return unknown(error);
    }

    let last_read: Option<&Event> = last_read.as_ref().map(Borrow::borrow);
    let Some(read) = last_read.filter(|read| read.value != Value::Nil) else {
        return unknown("Set was never read".to_owned());
    };
    let Some(returned) = read.value.elements() else {
        return unknown(at_event(read.index, &format!("{:#} is not a collection", read.value)));
    };

    let returned: BTreeSet<&Value> = returned.into_iter().collect();
    count(&attempts.iter().collect(), &acknowledged.iter().collect(), &returned, read.index)
        .unwrap_or_else(unknown)
}

fn count(
    attempts: &BTreeSet<&Value>,
    acknowledged: &BTreeSet<&Value>,
    returned: &BTreeSet<&Value>,
    final_read: u64,
) -> Result<Results, String> {
    let ok: BTreeSet<_> = returned.intersection(attempts).copied().collect();
    let unexpected: BTreeSet<_> = returned.difference(attempts).copied().collect();
    let lost: BTreeSet<_> = acknowledged.difference(returned).copied().collect();
    let recovered: BTreeSet<_> = ok.difference(acknowledged).copied().collect();
    let (valid, error) = if !lost.is_empty() || !unexpected.is_empty() {
        (Verdict::Invalid, None)
    } else if acknowledged.is_empty() && returned.is_empty() {
        (Verdict::Unknown, Some("no addition was acknowledged or read".to_owned()))
    } else {
        (Verdict::Valid, None)
    };
    Ok(Results {
        valid,
        error,
        final_read: Some(final_read),
        counts: Some(Counts {
            attempt_count: attempts.len(),
            acknowledged_count: acknowledged.len(),
            ok_count: ok.len(),
            lost_count: lost.len(),
            recovered_count: recovered.len(),
            unexpected_count: unexpected.len(),
            ok: intervals(&ok)?,
            lost: intervals(&lost)?,
            unexpected: intervals(&unexpected)?,
            recovered: intervals(&recovered)?,
        }),
    })
}

fn unknown(error: String) -> Results {
    Results { valid: Verdict::Unknown, error: Some(error), counts: None, final_read: None }
}

/// Formats a set of integers as ranges: `#{0..2 5 7..9}`. As in Jepsen, a set that contains nil is
/// printed verbatim, and any other non-integer is an error.
fn intervals(set: &BTreeSet<&Value>) -> Result<String, String> {
    if set.contains(&Value::Nil) {
        return Ok(Value::Set(set.iter().map(|value| (*value).clone()).collect()).to_string());
    }
    let mut runs: Vec<(i64, i64)> = Vec::new();
    for element in set {
        let Value::Int(number) = element else {
            return Err(format!("the element {element:#} is not an integer"));
        };
        match runs.last_mut() {
            Some((_, end)) if end.checked_add(1) == Some(*number) => *end = *number,
            Some(_) | None => runs.push((*number, *number)),
        }
    }
    let mut text = String::from("#{");
    for (position, (start, end)) in runs.into_iter().enumerate() {
        let gap = if position > 0 { " " } else { "" };
        let written = if start == end {
            write!(text, "{gap}{start}")
        } else {
            write!(text, "{gap}{start}..{end}")
        };
        written.map_err(|error| error.to_string())?;
    }
    text.push('}');
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::{check, intervals};
    use crate::{Event, EventType, Process, Value, Verdict};

    fn run_of(numbers: &[i64]) -> String {
        let values: Vec<_> = numbers.iter().map(|number| Value::Int(*number)).collect();
        intervals(&values.iter().collect()).expect("whole numbers")
    }

    #[test]
    fn integers_are_written_as_ranges() {
        assert_eq!(run_of(&[]), "#{}");
        assert_eq!(run_of(&[3]), "#{3}");
        assert_eq!(run_of(&[9, 0, 1, 2, 5, 7, 8]), "#{0..2 5 7..9}");
        assert_eq!(run_of(&[-2, -1, i64::MAX]), "#{-2..-1 9223372036854775807}");
    }

    #[test]
    fn non_integer_elements_give_unknown() {
        let client = Process::Client(0);
        let events = [
            Event::new(EventType::Invoke, client.clone(), "add", "a"),
            Event::new(EventType::Ok, client.clone(), "add", "a"),
            Event::new(EventType::Ok, client, "read", vec![Value::from("a")]),
        ];
        let results = check(&events);
        assert_eq!(results.valid, Verdict::Unknown);
        assert_eq!(results.error.as_deref(), Some("the element \"a\" is not an integer"));
    }
}
