//! The keys that a timeline embeds, and their operations.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde::Serialize;

use super::{
    Anchor, Anomaly,
    entries::{self, Entry, Model},
    excerpt, key_name,
    nearest::{Focus, Nearest},
};
use crate::history::History;

/// The number of operations that the keys with anomalies share, besides those that show one.
pub(super) const MAX_OF_ANOMALOUS_KEYS: usize = 30_000;
/// The number of operations that the other keys share.
pub(super) const MAX_OF_OTHER_KEYS: usize = 5_000;
/// The share of a key with anomalies. If there are too many such keys, the last ones get none.
const MIN_SHARE: usize = 100;
/// The number of ranges in [`Operation::returned`] that take as much space as an operation.
const RANGES_PER_OPERATION: usize = 16;

/// What the first pass learns about all operations.
#[derive(Default)]
pub(super) struct Census {
    /// The position of each key's first completed operation, and the number of its operations.
    keys: HashMap<String, (usize, usize)>,
    pub(super) nodes: BTreeSet<String>,
    /// The times of the first and the last event of a client.
    pub(super) span: Option<[i64; 2]>,
}

/// A key with some or all of its operations, in the order of their invocations.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) operations: Vec<Operation>,
    pub(super) operation_count: usize,
}

/// An operation as the page shows it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Operation {
    pub(super) position: usize,
    client: u64,
    from: i64,
    /// `None` if it never completed.
    to: Option<i64>,
    outcome: &'static str,
    is_write: bool,
    label: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    served_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The anomalies whose items a read returned, as inclusive ranges of their numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    returned: Option<Vec<[usize; 2]>>,
}

/// The operations of one key that are kept so far.
struct Selection {
    focus: Focus,
    /// Those that show an anomaly.
    essential: Vec<Operation>,
    others: Nearest<Operation>,
}

impl Census {
    /// Takes the next operation.
    pub(super) fn observe(&mut self, entry: &Entry) {
        self.keys.entry(entry.content.key.clone()).or_insert((entry.position, 0)).1 += 1;
        self.nodes.extend(entry.node().into_iter().chain(entry.served_by()));
        let [from, to] = entry.span();
        let [first, last] = self.span.unwrap_or([from, to]);
        self.span = Some([first.min(from), last.max(to)]);
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    fn operation_count(&self, key: &str) -> usize {
        self.keys.get(key).map_or(0, |(_, count)| *count)
    }

    /// Returns the keys to embed, each with the number of operations that it may have.
    fn shares<'a>(&'a self, anomalies: &'a [Anomaly]) -> Vec<(&'a str, usize)> {
        let mut seen = HashSet::new();
        let anomalous = anomalies.iter().map(|anomaly| anomaly.key.as_str());
        let anomalous: Vec<_> = anomalous.filter(|key| seen.insert(*key)).collect();
        let fair_share = (MAX_OF_ANOMALOUS_KEYS / anomalous.len().max(1)).max(MIN_SHARE);
        let mut shares = Vec::new();
        let mut left = MAX_OF_ANOMALOUS_KEYS;
        for key in anomalous {
            let share = fair_share.min(left);
            left -= share;
            shares.push((key, share));
        }

        let mut others: Vec<_> =
            self.keys.iter().filter(|(key, _)| !seen.contains(key.as_str())).collect();
        others.sort_unstable_by_key(|(_, (first, _))| *first);
        let mut left = MAX_OF_OTHER_KEYS;
        for (key, (_, count)) in others {
            let share = left.min(*count);
            if share == 0 {
                break;
            }
            left -= share;
            shares.push((key, share));
        }
        shares
    }
}

/// Collects the operations of the keys that fit, in a pass over the history.
pub(super) fn select(
    history: &History,
    model: Model,
    census: &Census,
    anomalies: &[Anomaly],
) -> Vec<Key> {
    let mut by_key: HashMap<_, Vec<_>> = HashMap::new();
    let mut by_item: HashMap<_, Vec<_>> = HashMap::new();
    for (number, anomaly) in anomalies.iter().enumerate() {
        by_key.entry(anomaly.key.as_str()).or_default().push(anomaly);
        if let Anchor::Item(item) = &anomaly.anchor {
            by_item.entry(item.as_str()).or_default().push(number);
        }
    }
    let essential: HashSet<_> = anomalies.iter().flat_map(|it| &it.operations).collect();

    let shares = census.shares(anomalies);
    let mut selections = BTreeMap::new();
    for (key, share) in &shares {
        let focus = Focus::new(by_key.remove(key).into_iter().flatten());
        let others = Nearest::new(*share);
        selections.insert(*key, Selection { focus, essential: Vec::new(), others });
    }

    entries::scan(history, model, |entry| {
        let Some(selection) = selections.get_mut(entry.content.key.as_str()) else { return };
        let operation = Operation::new(&entry, &by_item);
        if essential.contains(&entry.position) {
            selection.essential.push(operation);
        } else {
            let [from, to] = entry.span();
            let weight = 1 + operation.returned.as_ref().map_or(0, Vec::len) / RANGES_PER_OPERATION;
            selection.others.push(operation, selection.focus.distance(from, to), weight);
        }
    });

    let mut keys = Vec::new();
    for (key, _) in shares {
        let Some(Selection { essential, others, .. }) = selections.remove(key) else { continue };
        let mut operations = others.into_items();
        operations.extend(essential);
        operations.sort_unstable_by_key(|operation| operation.position);
        let operation_count = census.operation_count(key);
        keys.push(Key { name: key_name(key), operations, operation_count });
    }
    keys
}

impl Operation {
    /// `by_item` has the numbers of the anomalies of each item.
    fn new(entry: &Entry, by_item: &HashMap<&str, Vec<usize>>) -> Self {
        let [from, to] = entry.span();
        let error = entry.completion.as_ref().and_then(|event| event.error.as_ref());
        let error =
            error.map(|error| error.name().map_or_else(|| format!("{error:#}"), str::to_owned));
        let returned = entry.content.returned.as_ref().map(|items| {
            ranges(items.iter().filter_map(|item| by_item.get(item.as_str())).flatten().collect())
        });
        Self {
            position: entry.position,
            client: entry.client,
            from,
            to: entry.completion.as_ref().map(|_| to),
            outcome: entry.outcome().name(),
            is_write: entry.invocation.f != "read",
            label: excerpt(&entry.content.label),
            node: entry.node(),
            served_by: entry.served_by(),
            error: error.as_deref().map(excerpt),
            returned,
        }
    }
}

/// Returns the runs of consecutive numbers, each as its first and its last.
fn ranges(numbers: BTreeSet<&usize>) -> Vec<[usize; 2]> {
    let numbers: Vec<_> = numbers.into_iter().copied().collect();
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    runs.map(|run| [run[0], run[run.len() - 1]]).collect()
}
