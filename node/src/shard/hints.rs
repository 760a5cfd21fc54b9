//! Hint count: the number of a shard's hints that await handoff, for `status` and the metrics.
//!
//! The core keeps no counters, so the shard's storage counts. Every handoff pass scans all hints
//! and yields a new total, and every write of a hint adjusts it. After a start or a layout change
//! the count is therefore exact from the end of the first pass.

use std::sync::Arc;

use cartwheel_protocol::{
    Input, Timer,
    id::NodeId,
    key::{Partition, RecordKey},
    record::{Record, Stored},
    view::View,
};

/// The number of a shard's pending hints: one per record and target owner.
pub(super) struct HintCount {
    me: NodeId,
    view: Option<Arc<View>>,
    /// The total of the last complete pass, adjusted for the writes since.
    total: u64,
    /// The hints that the current pass has scanned, adjusted for the writes since.
    scanned: u64,
    /// How far the current pass has scanned.
    cursor: Option<Cursor>,
    /// Whether the current step belongs to a handoff pass.
    is_handing_off: bool,
}

/// The upper bound of the key range that a handoff pass has scanned.
enum Cursor {
    Through(RecordKey),
    Before(Partition),
}

impl HintCount {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, view: None, total: 0, scanned: 0, cursor: None, is_handing_off: false }
    }

    /// Returns the number of hints.
    pub(super) fn get(&self) -> u64 {
        self.total.max(self.scanned)
    }

    /// Detects whether `input` is a handoff step, and restarts the pass count on a newer view.
    pub(super) fn begin_step(&mut self, input: &Input) {
        self.is_handing_off = matches!(input, Input::Timeout(Timer::Handoff));
        // The replica ignores a view that is not newer than its own.
        if let Input::View(view) = input
            && self.view.as_deref().map(View::id) < Some(view.id())
        {
            self.view = Some(view.clone());
            self.begin_pass();
        }
    }

    /// Counts the records that a scan from `from` to `until` has found, if it is part of a pass.
    pub(super) fn scanned(
        &mut self,
        from: &RecordKey,
        until: Option<Partition>,
        found: &[(RecordKey, Stored)],
    ) {
        if !self.is_handing_off {
            return;
        }
        if self.has_scanned(from) {
            self.begin_pass();
        }
        for (key, stored) in found {
            self.scanned += self.target_count(key, record_of(stored));
        }
        let last = found.last().map(|(key, _)| Cursor::Through(key.clone()));
        self.cursor = last.or(until.map(Cursor::Before));
    }

    /// Ends a pass, whose count becomes the total.
    pub(super) fn end_pass(&mut self) {
        self.total = self.scanned;
        self.begin_pass();
    }

    /// Returns whether a record with this key is a hint, because this node is not an owner.
    pub(super) fn is_hint(&self, key: &RecordKey) -> bool {
        self.foreign(key).is_some()
    }

    /// Adjusts the count for a write.
    pub(super) fn wrote(&mut self, key: &RecordKey, before: &Stored, after: Option<&Record>) {
        let before = self.target_count(key, record_of(before));
        let after = self.target_count(key, after);
        self.total = (self.total + after).saturating_sub(before);
        if self.has_scanned(key) {
            self.scanned = (self.scanned + after).saturating_sub(before);
        }
    }

    fn begin_pass(&mut self) {
        self.scanned = 0;
        self.cursor = None;
    }

    fn has_scanned(&self, key: &RecordKey) -> bool {
        match &self.cursor {
            None => false,
            Some(Cursor::Through(last)) => key <= last,
            Some(Cursor::Before(partition)) => key.partition < *partition,
        }
    }

    /// Returns the view and the key's replication factor, if this node does not own the key.
    fn foreign(&self, key: &RecordKey) -> Option<(&View, u8)> {
        let view = self.view.as_deref()?;
        let n = view.bucket(&key.key.bucket)?.n;
        (!view.owns(self.me, key.partition, n)).then_some((view, n))
    }

    /// Returns the number of a record's hint targets. A record from another view must be handed off
    /// to all owners (rule H1).
    fn target_count(&self, key: &RecordKey, record: Option<&Record>) -> u64 {
        let (Some((view, n)), Some(record)) = (self.foreign(key), record) else { return 0 };
        match record.hint_targets.as_ref().filter(|targets| targets.view == view.id()) {
            Some(targets) => targets.owners.len() as u64,
            None => view.all_owners(key.partition, n).count() as u64,
        }
    }
}

fn record_of(stored: &Stored) -> Option<&Record> {
    if let Stored::Found(record) = stored { Some(record) } else { None }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        bucket::{Bucket, BucketName},
        id::Zone,
        key::{Key, Partitions},
        layout::{Layout, Member},
        record::HintTargets,
    };

    use super::*;

    fn key(partition: u32) -> RecordKey {
        let bucket = BucketName::new("default").expect("a name");
        RecordKey { partition: Partition(partition), key: Key::new(bucket, b"k".as_slice()) }
    }

    fn scan(count: &mut HintCount, partition: u32, record: &Record) {
        count.begin_step(&Input::Timeout(Timer::Handoff));
        let found = [(key(partition), Stored::Found(record.clone()))];
        count.scanned(&RecordKey::start_of(Partition(partition)), None, &found);
    }

    #[test]
    fn count_follows_writes_restarted_passes_and_new_views() {
        let member = |id| Member {
            id: NodeId(id),
            name: "n".into(),
            address: "127.0.0.1:1".into(),
            zone: Zone("z1".into()),
            weight: 1,
        };
        let partitions = Partitions::new(8).expect("a power of two");
        let layout = Layout::form((1..=3).map(member), partitions, Bucket::built_in());
        let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
        let hint =
            Record { hint_targets: HintTargets::new(view.id(), [NodeId(2)]), ..Record::default() };
        let mut count = HintCount::new(NodeId(9));
        count.begin_step(&Input::View(view.clone()));

        scan(&mut count, 2, &hint);
        scan(&mut count, 2, &hint);
        assert_eq!(count.get(), 1, "a pass that starts again counts nothing twice");
        count.wrote(&key(1), &Stored::Absent, Some(&hint));
        count.wrote(&key(3), &Stored::Absent, Some(&hint));
        scan(&mut count, 3, &hint);
        count.end_pass();
        assert_eq!(count.get(), 3, "writes on both sides of the cursor count once");
        count.wrote(&key(1), &Stored::Found(hint.clone()), None);
        assert_eq!(count.get(), 2, "a delivery counts at once");

        count.begin_step(&Input::View(Arc::new(view.bumped(NodeId(1)))));
        scan(&mut count, 2, &hint);
        scan(&mut count, 3, &hint);
        count.end_pass();
        assert_eq!(count.get(), 6, "hints of an earlier view target all three owners");
    }
}
