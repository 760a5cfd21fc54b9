//! The duplicates checker: finds elements that one read of a set returns more than once.
//!
//! Jepsen's `set` and `set-full` do not detect this. It is a separate checker so that their results
//! stay comparable with Jepsen's.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, HashMap},
};

use serde::Serialize;

use crate::{
    history::{Event, EventType, Value},
    verdict::Verdict,
};

/// The duplicates that were found.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// Valid if there are no duplicates; unknown if no read succeeded.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// The number of distinct elements that some read returned more than once.
    pub duplicated_count: usize,
    /// Each duplicated element, with its highest multiplicity in a single read.
    pub duplicated: BTreeMap<String, u64>,
}

/// Looks for duplicates in all reads that succeeded.
pub fn check(events: impl IntoIterator<Item = impl Borrow<Event>>) -> Results {
    let mut duplicated = BTreeMap::new();
    let mut read = false;
    for event in events {
        let event: &Event = event.borrow();
        let is_read = event.f == "read" && event.event_type == EventType::Ok;
        let Some(elements) = event.value.elements().filter(|_| is_read) else { continue };
        read = true;
        for (element, count) in repeated(elements) {
            let most: &mut u64 = duplicated.entry(element.to_string()).or_default();
            *most = count.max(*most);
        }
    }
    let valid = if read { Verdict::from_bool(duplicated.is_empty()) } else { Verdict::Unknown };
    Results { valid, duplicated_count: duplicated.len(), duplicated }
}

/// Returns the elements that occur more than once, with their counts. It is not generic, so that it
/// is optimized with this crate.
fn repeated(elements: Vec<&Value>) -> Vec<(&Value, u64)> {
    let mut frequencies: HashMap<&Value, u64> = HashMap::with_capacity(elements.len());
    for element in elements {
        *frequencies.entry(element).or_default() += 1;
    }
    frequencies.into_iter().filter(|(_, count)| *count > 1).collect()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::{Event, EventType, Process, Value, Verdict};

    fn read(numbers: &[i64]) -> Event {
        let elements: Vec<_> = numbers.iter().map(|number| Value::Int(*number)).collect();
        Event::new(EventType::Ok, Process::Client(0), "read", elements)
    }

    #[test]
    fn an_element_shown_twice_in_one_read_is_a_duplicate() {
        let results = check([read(&[7, 8, 7]), read(&[7, 7, 7]), read(&[8])]);
        assert_eq!(results.valid, Verdict::Invalid);
        assert_eq!(results.duplicated, [("7".to_owned(), 3)].into());
    }

    #[test]
    fn the_same_element_in_two_reads_is_not_a_duplicate() {
        assert_eq!(check([read(&[7]), read(&[7])]).valid, Verdict::Valid);
        assert_eq!(check(Vec::<Event>::new()).valid, Verdict::Unknown);
    }
}
