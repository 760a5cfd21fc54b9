//! Fault pairing: which event of the nemesis ends which fault. The availability checker and the
//! reports both pair by these rules.

use std::collections::{BTreeMap, VecDeque};

use super::{STALL, faults::known_end, is_known_fault};
use crate::{
    cart::START_WAIT,
    history::{Event, Value},
};

/// The event that ends the faults of every kind.
pub(super) const HEAL: &str = "heal";

/// Returns whether an event of the nemesis begins or ends a fault. The others report progress.
pub fn is_fault_event(f: &str) -> bool {
    !matches!(f, "quiet" | "waits-for" | START_WAIT | STALL)
}

/// Returns whether an event ends faults, whichever have begun. `start` does not: it ends a `kill`,
/// but many of Jepsen's nemeses begin with it.
pub(super) fn always_ends(f: &str) -> bool {
    f == HEAL || f.starts_with("stop")
}

/// Returns whether `end` ends the very fault that began with this name and value.
pub(super) fn is_pair((begin, value): (&str, &Value), end: &Event) -> bool {
    is_known_fault(begin, &end.f) && *value == end.value
}

/// Pairs the beginnings of faults with their ends, in amortized logarithmic time per event. The
/// caller numbers the faults.
#[derive(Debug, Default)]
pub struct Pairing {
    /// The number of the fault that each beginning began; `None` once it is not active.
    beginnings: Vec<Option<usize>>,
    /// The indexes of beginnings, oldest first, by the name of an event that can end them and by
    /// their value. Those that are not active are dropped when they are met.
    by_end: BTreeMap<String, BTreeMap<Value, VecDeque<usize>>>,
}

impl Pairing {
    /// Returns whether an event ends faults, given those that have ever begun.
    pub fn is_end(&self, f: &str) -> bool {
        always_ends(f) || self.by_end.contains_key(f)
    }

    /// Begins the fault with this number. If that is the previous number, it replaces that fault.
    pub fn begin(&mut self, number: usize, event: &Event) {
        if let Some(previous) = self.beginnings.last_mut() {
            previous.take_if(|previous| *previous == number);
        }

        // Besides the known faults, there are Jepsen's pairs of `start…` and `stop…`.
        let stop = event.f.strip_prefix("start").map(|rest| format!("stop{rest}"));
        for end in [Some(HEAL), known_end(&event.f), stop.as_deref()].into_iter().flatten() {
            let by_value = self.by_end.entry(end.to_owned()).or_default();
            by_value.entry(event.value.clone()).or_default().push_back(self.beginnings.len());
        }
        self.beginnings.push(Some(number));
    }

    /// Returns the numbers of the active faults that an event ends, in no order.
    ///
    /// Equal faults may overlap, so the event ends only the oldest fault with its value. If there
    /// is none, it ends all faults of its kind. The availability checker does not make that guess,
    /// because it would then require writes of a node that may still be down.
    pub fn end(&mut self, event: &Event) -> Vec<usize> {
        let Some(by_value) = self.by_end.get_mut(&event.f) else { return Vec::new() };
        while let Some(oldest) = by_value.get_mut(&event.value).and_then(VecDeque::pop_front) {
            if let Some(number) = self.beginnings[oldest].take() {
                return vec![number];
            }
        }
        let of_kind = std::mem::take(by_value).into_values().flatten();
        of_kind.filter_map(|index| self.beginnings[index].take()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of the faults that an event ends, among three kills and a pause.
    fn ended(f: &str, value: &str) -> Vec<usize> {
        let begun = [("pause", "n1"), ("kill", "n2"), ("kill", "n1"), ("kill", "n1")];
        let mut pairing = Pairing::default();
        for (number, (f, node)) in begun.into_iter().enumerate() {
            pairing.begin(number, &Event::nemesis(f, node));
        }
        let mut ended = pairing.end(&Event::nemesis(f, value));
        ended.sort_unstable();
        ended
    }

    #[test]
    fn fault_ends_once_and_not_after_it_was_replaced() {
        let mut pairing = Pairing::default();
        assert!(!pairing.is_end("start"), "no node was killed");
        pairing.begin(0, &Event::nemesis("kill", Value::Nil));
        pairing.begin(0, &Event::nemesis("kill", "n1"));
        pairing.begin(1, &Event::nemesis("start-flood", "n1"));
        assert!(pairing.is_end("start"));
        assert_eq!(pairing.end(&Event::nemesis("stop-flood", "n2")), [1]);
        assert_eq!(pairing.end(&Event::nemesis(HEAL, "everything")), [0]);
        assert!(pairing.end(&Event::nemesis("start", "n1")).is_empty());
    }

    #[test]
    fn event_ends_the_oldest_fault_that_it_names_or_else_all_of_its_kind() {
        assert_eq!(ended("start", "n1"), [2]);
        assert_eq!(ended("start", "all"), [1, 2, 3]);
        assert_eq!(ended(HEAL, "everything"), [0, 1, 2, 3]);
        assert!(ended("stop-partition", "n1").is_empty());
    }
}
