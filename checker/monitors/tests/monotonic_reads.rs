//! The monitor of monotonic reads, compared with a definition over whole histories.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_monitors::{Finding, Guarantee, Id, Outcome, Request, Watcher};
use proptest::{collection::vec, prelude::*};

/// A successful strict read, with the positions of its two events.
struct Read {
    began: usize,
    ended: usize,
    items: BTreeSet<Id>,
}

/// Whether a read lacks an item that an earlier one returned, and either nobody had begun to remove
/// it or a later read returns it.
fn is_violated(reads: &[Read], first_removals: &BTreeMap<Id, usize>) -> bool {
    let after = |position| reads.iter().filter(move |read| read.began > position);
    reads.iter().any(|first| {
        after(first.ended).any(|second| {
            first.items.difference(&second.items).any(|id| {
                first_removals.get(id).is_none_or(|position| *position > second.ended)
                    || after(second.ended).any(|third| third.items.contains(id))
            })
        })
    })
}

/// Returns those of two items that the lowest bits select.
fn items(bits: u8) -> impl Iterator<Item = Id> {
    [(1, "a"), (2, "b")].into_iter().filter(move |(bit, _)| bits & bit != 0).map(|it| it.1.into())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    /// In each step, a client begins or ends a request. A repeated addition is a retry.
    #[test]
    fn monitor_agrees_with_the_definition(steps in vec((0..3u64, 0..10u8, 0..4u8), 0..40)) {
        let mut watcher = Watcher::new(Guarantee::monotonic_reads);
        let mut open = BTreeMap::new();
        let mut added = BTreeSet::new();
        let mut first_removals = BTreeMap::new();
        let mut reads = Vec::new();
        for (position, (client, choice, bits)) in steps.into_iter().enumerate() {
            let Some((began, request)) = open.remove(&client) else {
                let mut request = Request { client, is_strict: choice != 9, ..Request::default() };
                match choice {
                    0 | 1 => request.adds.extend(items(bits)),
                    2 | 3 => request.removes.extend(items(bits)),
                    _ => request.is_read = true,
                }
                added.extend(request.adds.iter().cloned());
                for id in &request.removes {
                    first_removals.entry(id.clone()).or_insert(position);
                }
                watcher.invoke("cart", request.clone());
                open.insert(client, (position, request));
                continue;
            };

            let outcome = match choice {
                0 => Outcome::Failed,
                1 => Outcome::Unknown,
                _ if request.is_read => Outcome::Read(&items(bits).collect() & &added),
                _ => Outcome::Written,
            };
            let finding = watcher.complete(client, &outcome, false);
            let is_found = matches!(finding, Finding::Violated { .. });
            if let Outcome::Read(items) = outcome && request.is_strict {
                reads.push(Read { began, ended: position, items });
            }
            prop_assert_eq!(is_found, is_violated(&reads, &first_removals), "step {}", position);
            if is_found {
                break;
            }
        }
    }
}
