//! Fault pairing: which event of the nemesis ends which fault. The availability checker and the
//! reports both pair by these rules.

use super::{STALL, is_known_fault};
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
pub fn always_ends(f: &str) -> bool {
    f == HEAL || f.starts_with("stop")
}

/// Returns whether the event `end` can end a fault that began with the event `begin`. Besides the
/// known faults, these are Jepsen's pairs of `start…` and `stop…`.
pub fn can_end(begin: &str, end: &str) -> bool {
    let stopped = end.strip_prefix("stop");
    end == HEAL
        || is_known_fault(begin, end)
        || stopped.is_some() && stopped == begin.strip_prefix("start")
}

/// Returns whether `end` ends the very fault that began with this name and value.
pub(super) fn is_pair((begin, value): (&str, &Value), end: &Event) -> bool {
    can_end(begin, &end.f) && *value == end.value
}

/// Returns the `active` faults that an event ends. `beginning` returns the name and the value of
/// the event that began a fault.
///
/// Equal faults may overlap, so the event ends only the oldest fault with its value. If there is
/// none, it ends all faults of its kind. The availability checker does not make that guess, because
/// it would then require writes of a node that may still be down.
pub fn ended_by<'a, F>(
    end: &Event,
    active: impl Iterator<Item = &'a mut F>,
    beginning: impl Fn(&F) -> (&str, &Value),
) -> Vec<&'a mut F> {
    let mut of_kind: Vec<_> = active.filter(|fault| can_end(beginning(fault).0, &end.f)).collect();
    match of_kind.iter().position(|fault| is_pair(beginning(fault), end)) {
        Some(oldest) => vec![of_kind.swap_remove(oldest)],
        None => of_kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of the faults that an event ends, among three kills and a pause.
    fn ended(f: &str, value: &str) -> Vec<usize> {
        let begun = [("pause", "n1"), ("kill", "n2"), ("kill", "n1"), ("kill", "n1")];
        let mut active: Vec<_> =
            begun.into_iter().map(|(f, node)| Event::nemesis(f, node)).enumerate().collect();
        let end = Event::nemesis(f, value);
        let ended = ended_by(&end, active.iter_mut(), |(_, begin)| (&begin.f, &begin.value));
        ended.into_iter().map(|(number, _)| *number).collect()
    }

    #[test]
    fn event_ends_the_oldest_fault_that_it_names_or_else_all_of_its_kind() {
        assert_eq!(ended("start", "n1"), [2]);
        assert_eq!(ended("start", "all"), [1, 2, 3]);
        assert_eq!(ended(HEAL, "everything"), [0, 1, 2, 3]);
        assert!(ended("stop-partition", "n1").is_empty());
    }
}
