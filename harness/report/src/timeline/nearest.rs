//! Selection within a limit: what is nearest in time to an anomaly is kept.

use std::collections::BTreeMap;

use super::Anomaly;

/// The times at which anomalies begin and end, in ascending order.
#[derive(Debug, Default)]
pub(super) struct Focus(Vec<i64>);

/// Keeps the nearest items of a stream whose weights fit into a limit. Of equally near items it
/// keeps the earlier ones.
pub(super) struct Nearest<T> {
    /// The items and their weights, by their distances and their numbers in the stream.
    kept: BTreeMap<(u64, usize), (T, usize)>,
    seen: usize,
    weight: usize,
    max_weight: usize,
}

impl Focus {
    pub(super) fn new<'a>(anomalies: impl Iterator<Item = &'a Anomaly>) -> Self {
        let mut times: Vec<_> = anomalies.flat_map(|anomaly| [anomaly.from, anomaly.to]).collect();
        times.sort_unstable();
        Self(times)
    }

    /// Returns the distance of a period from the nearest anomaly; 0 if there are none.
    pub(super) fn distance(&self, from: i64, to: i64) -> u64 {
        let (before, after) = self.0.split_at(self.0.partition_point(|time| *time < from));
        let since = before.last().map(|time| from.abs_diff(*time));
        let until = after.first().map(|time| to.abs_diff(to.max(*time)));
        since.into_iter().chain(until).min().unwrap_or(0)
    }
}

impl<T> Nearest<T> {
    pub(super) fn new(max_weight: usize) -> Self {
        Self { kept: BTreeMap::new(), seen: 0, weight: 0, max_weight }
    }

    /// Takes the next item, and drops the farthest ones that no longer fit.
    pub(super) fn push(&mut self, item: T, distance: u64, weight: usize) {
        self.kept.insert((distance, self.seen), (item, weight));
        self.seen += 1;
        self.weight += weight;
        while self.weight > self.max_weight
            && let Some((_, (_, weight))) = self.kept.pop_last()
        {
            self.weight -= weight;
        }
    }

    /// Returns the kept items in the order of the stream.
    pub(super) fn into_items(self) -> Vec<T> {
        let mut kept: Vec<_> = self.kept.into_iter().collect();
        kept.sort_unstable_by_key(|((_, number), _)| *number);
        kept.into_iter().map(|(_, (item, _))| item).collect()
    }
}
