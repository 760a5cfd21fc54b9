//! Reads that went backwards: violations of monotonic reads, which sloppy quorums do not promise.

use std::collections::{HashMap, HashSet};

use super::Operation;

/// Counts the reads in which the store undid what it had returned to the same client before: an
/// addition is missing although nobody has asked to remove it, or a removed one is back.
#[derive(Debug, Default)]
pub(crate) struct Regressions {
    pub(crate) count: u64,
    /// The number of clients.
    concurrency: u64,
    /// The additions that were lost, which have their own count.
    lost: HashSet<String>,
    /// The index of the first request to remove each addition.
    removals: HashMap<String, u64>,
    /// What each client has read of each cart.
    known: HashMap<(u64, String), Known>,
}

#[derive(Debug, Default)]
struct Known {
    live: HashSet<String>,
    removed: HashSet<String>,
}

impl Regressions {
    pub(super) fn new(concurrency: u64, lost: &[String]) -> Self {
        Self { concurrency, lost: lost.iter().cloned().collect(), ..Self::default() }
    }

    /// Takes each operation in a first pass, because a removal can take effect before it completes.
    pub(super) fn note_removals(&mut self, operation: &Operation) {
        let index = operation.invoked.index;
        for add_id in operation.removed() {
            let first = self.removals.entry(add_id.clone()).or_insert(index);
            *first = index.min(*first);
        }
    }

    /// Takes the next completed operation of the second pass.
    pub(super) fn observe(&mut self, read: &Operation) {
        if !read.is_read() || !read.is_ok() || read.is_final {
            return;
        }
        let client = read.client.checked_rem(self.concurrency).unwrap_or(read.client);
        let known = self.known.entry((client, read.cart().to_owned())).or_default();
        let returned = read.returned().iter().map(|item| item.add_id.clone());
        let returned: HashSet<_> = returned.filter(|id| !self.lost.contains(id)).collect();

        let mut is_backwards = !returned.is_disjoint(&known.removed);
        for missing in known.live.difference(&returned) {
            if self.removals.get(missing).is_some_and(|index| *index < read.completed.index) {
                known.removed.insert(missing.clone());
            } else {
                is_backwards = true;
            }
        }
        known.live.extend(returned);
        self.count += u64::from(is_backwards);
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::{
        Event,
        EventType::{Invoke, Ok},
        cart::{CartValue, Item},
    };

    use super::{super::Open, *};

    /// Counts the regressions in steps such as `1:ab`, in which client 1 reads the items a and b,
    /// and `-a`, which begins to remove a.
    fn count(steps: &str, lost: &[String]) -> u64 {
        let mut events = Vec::new();
        for step in steps.split(' ') {
            if let Some((client, ids)) = step.split_once(':') {
                let client = client.parse().expect("a number");
                let items = ids.chars().map(|id| Item::new(id.to_string(), "milk", 1)).collect();
                let read = |items| CartValue::Read { cart: "c".into(), items };
                events.push(Event::cart(Invoke, client, read(None)));
                events.push(Event::cart(Ok, client, read(Some(items))));
            } else {
                let cancel =
                    CartValue::Cancel { cart: "c".into(), add_ids: vec![step[1..].into()] };
                events.push(Event::cart(Invoke, 9, cancel));
            }
        }
        let mut open = Open::default();
        let events = events.into_iter().zip(0..).map(|(event, index)| event.at(index, 0));
        let mut operations: Vec<_> = events.filter_map(|event| open.observe(event)).collect();
        operations.extend(open.0.into_values());

        let mut regressions = Regressions::new(10, lost);
        operations.iter().for_each(|operation| regressions.note_removals(operation));
        operations.iter().for_each(|operation| regressions.observe(operation));
        regressions.count
    }

    #[test]
    fn read_goes_backwards_only_against_what_its_own_client_has_read() {
        for (steps, expected) in [
            ("1:a 1:ab 1:ab", 0),
            ("1:ab 1:a 1:a 1:ab", 2),
            ("1:ab 2:a", 0),
            ("1:ab 11:a", 1),
            ("1:ab -b 1:a", 0),
            ("1:ab 1:a -b", 1),
            ("1:ab -b 1:a 1:ab", 1),
        ] {
            assert_eq!(count(steps, &[]), expected, "{steps}");
        }
        assert_eq!(count("1:ab 1:a", &["b".to_owned()]), 0);
    }
}
