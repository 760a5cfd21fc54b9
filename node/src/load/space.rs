//! Disk budget (H2): reports the [level of free space](FreeSpace) to the shards, which refuse
//! writes long before a commit could fail.
//!
//! The reserve has two parts: what the engine's next compaction may need, and a configured
//! *headroom* above that. Clients' writes that add data are refused below the reserve. The headroom
//! is for replication, hints and handoff, which are refused only when it is used up. While space is
//! short, the engine is asked to return the space of removed records to the file system.
//!
//! Free space is measured once per second and before each commit. Counting committed bytes would
//! miss write amplification, and a measurement is cheap compared with an fsync. If another program
//! fills the disk, a commit can still fail, which stops the process.
//!
//! A commit may also hang without an error. The node reports the age of the running commit, and is
//! unhealthy once that age reaches [`STALL`].

use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::FreeSpace;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::engine::{Batch, DiskSpace, Engine, EngineError, Layer};

/// Interval of the periodic free-space measurement.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Default headroom, in bytes; small disks get less (see [`SMALL_DISK_DIVISOR`]). It far exceeds
/// the data in flight with values of a few KiB, and is negligible on a typical data disk.
const DEFAULT_HEADROOM: u64 = 256 << 20;
/// Divisor for the headroom of a small disk: below 2 GiB it is an eighth.
const SMALL_DISK_DIVISOR: u64 = 8;
/// Divisor for the margin above a threshold at which writes are accepted again. Without it, a disk
/// just at the threshold would turn writes on and off with every commit.
const MARGIN: u64 = 8;
/// The largest margin, in bytes.
const MAX_MARGIN: u64 = 16 << 20;

/// Age at which a running commit counts as stalled.
pub(crate) const STALL: Duration = Duration::from_secs(10);

/// Monitor of a node's disk.
pub(crate) struct Space {
    engine: Arc<dyn Engine>,
    headroom_bytes: u64,
    /// Reports a new level to the shards.
    notify: Box<dyn Fn(FreeSpace) + Send + Sync>,
    state: Mutex<State>,
    /// Start of the running commit.
    commit: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct State {
    level: FreeSpace,
    free_bytes: u64,
    reserve_bytes: u64,
    /// Whether the last measurement failed.
    failed: bool,
}

/// The result of a free-space measurement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Measured {
    pub(crate) free_bytes: u64,
    pub(crate) reserve_bytes: u64,
    pub(crate) level: FreeSpace,
}

impl Measured {
    /// Returns whether clients' writes are refused.
    pub(crate) fn is_short(&self) -> bool {
        self.level != FreeSpace::Ample
    }

    /// Describes the shortage to an operator, if there is one.
    pub(crate) fn problem(&self) -> Option<String> {
        let refused = match self.level {
            FreeSpace::Ample => return None,
            FreeSpace::Short => "client writes",
            FreeSpace::Critical => "client writes and replication",
        };
        Some(format!(
            "the disk is short of space: {refused} are refused; add space, or see \"A disk is \
             full\" in docs/how-to/recovery.md"
        ))
    }
}

impl Space {
    /// Creates the monitor and takes a first measurement. `headroom_bytes` overrides the default.
    ///
    /// # Errors
    /// Fails if the file system does not report its free space.
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        headroom_bytes: Option<u64>,
        notify: impl Fn(FreeSpace) + Send + Sync + 'static,
    ) -> Result<Self, EngineError> {
        let DiskSpace { free_bytes, total_bytes } = engine.space()?;
        let headroom_bytes =
            headroom_bytes.unwrap_or(DEFAULT_HEADROOM.min(total_bytes / SMALL_DISK_DIVISOR));
        let state = Mutex::new(State {
            level: FreeSpace::Ample,
            free_bytes,
            reserve_bytes: headroom_bytes,
            failed: false,
        });
        let notify = Box::new(notify);
        let commit = Mutex::default();
        let space = Self { engine, headroom_bytes, notify, state, commit };
        space.measure(0);
        Ok(space)
    }

    /// Measures the free space once per second, until the task is aborted.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(MEASURE_EVERY);
        let mut measuring: Option<JoinHandle<()>> = None;
        loop {
            ticks.tick().await;
            // The disk may hang, so measure on a blocking thread, one measurement at a time.
            if measuring.as_ref().is_none_or(JoinHandle::is_finished) {
                let space = self.clone();
                measuring = Some(tokio::task::spawn_blocking(move || space.measure(0)));
            }
        }
    }

    /// Returns the latest measurement.
    pub(crate) fn measured(&self) -> Measured {
        let State { level, free_bytes, reserve_bytes, .. } = *self.state.lock();
        Measured { free_bytes, reserve_bytes, level }
    }

    /// Measures the free space minus `pending_bytes`, and notifies the shards if the level changed.
    fn measure(&self, pending_bytes: u64) {
        // Query the disk before locking, so that a hung disk does not block other threads.
        let space = self.engine.space();
        let compaction_bytes = self.engine.compaction_bytes();
        let mut state = self.state.lock();
        let free_bytes = match space {
            Ok(space) => space.free_bytes,
            Err(error) => {
                if !mem::replace(&mut state.failed, true) {
                    tracing::warn!(%error, "free space cannot be measured; the last value is used");
                }
                return;
            }
        };

        let reserve_bytes = compaction_bytes.saturating_add(self.headroom_bytes);
        let before = state.level;
        // Recovering from a level takes a margin, so that the level does not flap at its threshold.
        let is_below = |threshold: u64, level| {
            let margin = if before >= level { (threshold / MARGIN).min(MAX_MARGIN) } else { 0 };
            free_bytes.saturating_sub(pending_bytes) < threshold.saturating_add(margin)
        };
        let level = if is_below(compaction_bytes, FreeSpace::Critical) {
            FreeSpace::Critical
        } else if is_below(reserve_bytes, FreeSpace::Short) {
            FreeSpace::Short
        } else {
            FreeSpace::Ample
        };

        if state.failed {
            tracing::info!("problem ended: free space cannot be measured");
        }
        *state = State { level, free_bytes, reserve_bytes, failed: false };
        self.engine.set_short_of_space(level != FreeSpace::Ample);

        if level == before {
            return;
        }
        // Notify under the lock, so that the shards receive level changes in order.
        (self.notify)(level);
    }

    /// Age of the running commit; zero if none is running.
    pub(crate) fn commit_age(&self) -> Duration {
        self.commit.lock().map_or(Duration::ZERO, |began| began.elapsed())
    }
}

/// An engine whose commits are monitored.
pub(crate) struct WatchedEngine {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) space: Arc<Space>,
}

impl Layer for WatchedEngine {
    fn below(&self) -> &dyn Engine {
        &*self.engine
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        *self.space.commit.lock() = Some(Instant::now());
        self.space.measure(batch.bytes() as u64);
        let done = self.engine.commit(batch);
        *self.space.commit.lock() = None;
        done
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{FreeSpace::*, *};
    use crate::engine::MemoryEngine;

    /// A disk whose free space the test sets; it may also fail to report it.
    struct Disk {
        records: MemoryEngine,
        free_bytes: Mutex<Option<u64>>,
        total_bytes: u64,
        compaction_bytes: Mutex<u64>,
        /// A test holds this lock to block commits.
        held: Mutex<()>,
    }

    /// Bytes written to the disk for each committed byte.
    const AMPLIFIED: u64 = 4;

    impl Disk {
        fn new(total_bytes: u64, free_bytes: u64) -> Arc<Self> {
            let free_bytes = Mutex::new(Some(free_bytes));
            Arc::new(Self {
                records: MemoryEngine::new(),
                free_bytes,
                total_bytes,
                compaction_bytes: Mutex::default(),
                held: Mutex::default(),
            })
        }

        fn set(&self, free_bytes: Option<u64>) {
            *self.free_bytes.lock() = free_bytes;
        }
    }

    impl Layer for Disk {
        fn below(&self) -> &dyn Engine {
            &self.records
        }

        fn commit(&self, batch: Batch) -> Result<(), EngineError> {
            drop(self.held.lock());
            let mut free = self.free_bytes.lock();
            *free = free.map(|free| free.saturating_sub(AMPLIFIED * batch.bytes() as u64));
            self.records.commit(batch)
        }

        fn space(&self) -> Result<DiskSpace, EngineError> {
            let free = *self.free_bytes.lock();
            let free_bytes = free.ok_or_else(|| EngineError::Failed("no response".into()))?;
            Ok(DiskSpace { free_bytes, total_bytes: self.total_bytes })
        }

        fn compaction_bytes(&self) -> u64 {
            *self.compaction_bytes.lock()
        }
    }

    /// Returns a fake disk, a monitored engine on it, and the log of reported level changes.
    fn watched(
        free_bytes: u64,
        reserve_bytes: Option<u64>,
    ) -> (Arc<Disk>, WatchedEngine, Arc<Mutex<Vec<FreeSpace>>>) {
        let disk = Disk::new(100 << 30, free_bytes);
        let reported = Arc::new(Mutex::new(Vec::new()));
        let sink = reported.clone();
        let notify = move |level| sink.lock().push(level);
        let space = Space::new(disk.clone(), reserve_bytes, notify).expect("it can be measured");
        (disk.clone(), WatchedEngine { engine: disk, space: Arc::new(space) }, reported)
    }

    fn reported(reported: &Mutex<Vec<FreeSpace>>) -> Vec<FreeSpace> {
        reported.lock().clone()
    }

    #[test]
    fn low_space_is_reported_on_change_with_hysteresis() {
        let (disk, watched, levels) = watched(1_000, Some(800));
        for (free, expected) in [
            (800, &[][..]),
            (799, &[Short]),
            (0, &[Short]),
            (800, &[Short]),
            (899, &[Short]),
            (900, &[Short, Ample]),
            (800, &[Short, Ample]),
            (799, &[Short, Ample, Short]),
        ] {
            disk.set(Some(free));
            watched.space.measure(0);
            assert_eq!(reported(&levels), expected, "{free} free");
        }
    }

    #[test]
    fn reserve_includes_space_for_the_next_compaction() {
        let (disk, watched, _) = watched(10_000, Some(800));
        *disk.compaction_bytes.lock() = 1_600;
        for (free, level) in
            [(2_400, Ample), (2_399, Short), (1_599, Critical), (1_799, Critical), (1_800, Short)]
        {
            disk.set(Some(free));
            watched.space.measure(0);
            let expected = Measured { free_bytes: free, reserve_bytes: 2_400, level };
            assert_eq!(watched.space.measured(), expected);
        }
    }

    #[test]
    fn low_space_is_reported_at_startup_unless_the_reserve_is_zero() {
        assert_eq!(reported(&watched(799, Some(800)).2), [Short]);
        assert!(reported(&watched(0, Some(0)).2).is_empty());
    }

    #[test]
    fn failed_measurement_keeps_the_previous_state() {
        let (disk, watched, levels) = watched(0, Some(800));
        disk.set(None);
        watched.space.measure(0);
        assert_eq!(reported(&levels), [Short]);
        let now = Measured { free_bytes: 0, reserve_bytes: 800, level: Short };
        assert_eq!(watched.space.measured(), now);
    }

    #[test]
    fn reserve_scales_down_on_small_disks() {
        let reserve = |total_bytes| {
            let disk = Disk::new(total_bytes, total_bytes);
            let space = Space::new(disk, None, |_| {}).expect("it can be measured");
            space.measured().reserve_bytes >> 20
        };
        assert_eq!([64 << 20, 2 << 30, 100 << 30].map(reserve), [8, 256, 256]);
    }

    fn commit(watched: &WatchedEngine, bytes: u64) {
        let mut batch = Batch::new();
        let value = Bytes::from(vec![0; bytes as usize - 1]);
        batch.write(Bytes::from_static(b"k"), Some(value));
        Engine::commit(watched, batch).expect("it fits");
    }

    #[test]
    fn write_amplification_does_not_exhaust_the_reserve() {
        let (disk, watched, levels) = watched(40 << 20, Some(16 << 20));
        let taken = (0..1_000).take_while(|_| reported(&levels).is_empty());
        taken.for_each(|_| commit(&watched, 64 << 10));
        assert_eq!(reported(&levels), [Short], "low space is eventually reported");
        let left = Layer::space(&*disk).expect("the free space").free_bytes;
        assert!(left > 15 << 20, "{left} bytes are left when the first write is refused");
    }

    #[test]
    fn commit_age_is_reported_while_a_commit_hangs() {
        let (disk, watched, _) = watched(8_000, Some(2_000));
        let age = || watched.space.commit_age();
        std::thread::scope(|scope| {
            let held = disk.held.lock();
            let commits = scope.spawn(|| commit(&watched, 10));
            let began = Instant::now();
            let least = Duration::from_millis(5);
            while age() < least {
                assert!(began.elapsed() < STALL, "no commit runs");
                std::thread::yield_now();
            }
            drop(held);
            commits.join().expect("it ends");
        });
        assert_eq!(age(), Duration::ZERO);
    }

    #[test]
    fn pending_commit_counts_as_used_space() {
        let (_, watched, levels) = watched(3_999, Some(2_000));
        commit(&watched, 2_000);
        assert_eq!(reported(&levels), [Short]);
    }
}
