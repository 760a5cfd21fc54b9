//! Disk space (H2): below a reserve of free space the shards refuse clients' writes, long before a
//! commit could fail.
//!
//! The reserve is for what must not be refused: copies, hints and handoff from peers, views, and
//! what the engine rewrites by itself. Space is measured once a second, and by the committer before
//! each round: an engine may write several times what is committed, so counting committed bytes
//! would not do, and a measurement costs nothing beside a sync. The reserve guarantees nothing: if
//! peers go on writing to a full disk, a commit fails in the end, which stops the process.
//!
//! A commit may also hang without an error. The age of the running commit is shown, and a node
//! whose disk has not answered for [`STALL`] is unhealthy.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::task::JoinHandle;

use crate::engine::{Batch, DiskSpace, Engine, EngineError, Layer};

/// Interval of measurements while nothing is committed.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Default reserve in bytes, unless [`SHARE`] of the disk is less. It is many times what can be in
/// flight at one moment with values of some KiB, and negligible on a disk for data.
const DEFAULT_RESERVE: u64 = 256 << 20;
/// Divisor for the reserve of a small disk: below 2 GiB the reserve is an eighth.
const SHARE: u64 = 8;
/// Divisor for the margin above the reserve at which writes are accepted again. Without it, a disk
/// just at the reserve would turn writes on and off with every commit.
const MARGIN: u64 = 8;

/// Age from which a running commit counts as hanging.
pub(crate) const STALL: Duration = Duration::from_secs(10);

/// Monitor of a node's disk.
pub(crate) struct Space {
    engine: Arc<dyn Engine>,
    reserve_bytes: u64,
    /// Tells the shards whether the disk is short of space.
    notify: Box<dyn Fn(bool) + Send + Sync>,
    state: Mutex<State>,
    /// Start of the running commit.
    commit: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct State {
    /// Whether a hanging commit has been logged.
    hangs: bool,
    short: bool,
    free_bytes: u64,
    /// Whether the last measurement failed.
    failed: bool,
}

/// Last measurement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Measured {
    pub(crate) free_bytes: u64,
    pub(crate) reserve_bytes: u64,
    /// Whether clients' writes are refused.
    pub(crate) short: bool,
}

impl Space {
    /// Measures for the first time. `reserve_bytes` is the configured reserve, if any.
    ///
    /// # Errors
    /// When the file system does not report its free space.
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        reserve_bytes: Option<u64>,
        notify: impl Fn(bool) + Send + Sync + 'static,
    ) -> Result<Self, EngineError> {
        let DiskSpace { free_bytes, total_bytes } = engine.space()?;
        let reserve_bytes = reserve_bytes.unwrap_or(DEFAULT_RESERVE.min(total_bytes / SHARE));
        let state = State { hangs: false, short: false, free_bytes, failed: false };
        let notify = Box::new(notify);
        let state = Mutex::new(state);
        let commit = Mutex::default();
        let space = Self { engine, reserve_bytes, notify, state, commit };
        space.measure(0);
        Ok(space)
    }

    /// Measures once a second, until the task is aborted.
    pub(crate) async fn watch(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(MEASURE_EVERY);
        let mut measuring: Option<JoinHandle<()>> = None;
        loop {
            ticks.tick().await;
            self.log_stall();
            // One measurement at a time, and in a thread of its own: the disk may not answer.
            if measuring.as_ref().is_none_or(JoinHandle::is_finished) {
                let space = self.clone();
                measuring = Some(tokio::task::spawn_blocking(move || space.measure(0)));
            }
        }
    }

    /// Last measurement.
    pub(crate) fn measured(&self) -> Measured {
        let State { short, free_bytes, .. } = *self.lock();
        Measured { free_bytes, reserve_bytes: self.reserve_bytes, short }
    }

    /// Measures, with `coming` bytes about to be written, and tells the shards if the disk became
    /// short of space or no longer is.
    fn measure(&self, coming: u64) {
        // Not under the lock: where the disk does not answer, nobody else should wait.
        let space = self.engine.space();
        let mut state = self.lock();
        let free_bytes = match space {
            Ok(space) => space.free_bytes,
            Err(error) => {
                if !mem::replace(&mut state.failed, true) {
                    tracing::warn!(%error, "free space cannot be measured; the last value is used");
                }
                return;
            }
        };
        (state.failed, state.free_bytes) = (false, free_bytes);
        let reserve_bytes = self.reserve_bytes;
        let enough = if state.short {
            reserve_bytes.saturating_add(reserve_bytes / MARGIN)
        } else {
            reserve_bytes
        };
        let short = free_bytes.saturating_sub(coming) < enough;
        if short == mem::replace(&mut state.short, short) {
            return;
        }
        if short {
            tracing::warn!(
                free_bytes,
                reserve_bytes,
                "the disk is short of space: clients' writes are refused; reads and copies go on"
            );
        } else {
            tracing::info!(free_bytes, reserve_bytes, "there is space again: writes are taken");
        }
        // Under the lock, so that two changes are told in their order.
        (self.notify)(short);
    }

    /// Age of the running commit; zero if none is running.
    pub(crate) fn commit_age(&self) -> Duration {
        lock(&self.commit).map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Logs once that a commit hangs, and once that it has ended.
    fn log_stall(&self) {
        let age = self.commit_age();
        let hangs = age >= STALL;
        if hangs == mem::replace(&mut self.lock().hangs, hangs) {
            return;
        }
        if hangs {
            tracing::error!(
                ?age,
                "the disk does not answer: a commit hangs, and nothing is acknowledged"
            );
        } else {
            tracing::info!("the disk answers again");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Locks a mutex, also after a panic, which cannot have left these values half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        *lock(&self.space.commit) = Some(Instant::now());
        self.space.measure(batch.bytes() as u64);
        let done = self.engine.commit(batch);
        *lock(&self.space.commit) = None;
        done
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::engine::MemoryEngine;

    /// A disk whose free space the test sets; it may also fail to report it.
    struct Disk {
        records: MemoryEngine,
        free_bytes: Mutex<Option<u64>>,
        total_bytes: u64,
        /// Locked by a test to hold commits back.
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
                held: Mutex::default(),
            })
        }

        fn set(&self, free_bytes: Option<u64>) {
            *self.free_bytes.lock().expect("nobody panicked") = free_bytes;
        }
    }

    impl Layer for Disk {
        fn below(&self) -> &dyn Engine {
            &self.records
        }

        fn commit(&self, batch: Batch) -> Result<(), EngineError> {
            drop(self.held.lock());
            let mut free = self.free_bytes.lock().expect("nobody panicked");
            *free = free.map(|free| free.saturating_sub(AMPLIFIED * batch.bytes() as u64));
            self.records.commit(batch)
        }

        fn space(&self) -> Result<DiskSpace, EngineError> {
            let free = *self.free_bytes.lock().expect("nobody panicked");
            let free_bytes = free.ok_or_else(|| EngineError::Failed("no answer".into()))?;
            Ok(DiskSpace { free_bytes, total_bytes: self.total_bytes })
        }
    }

    /// A disk with this much free space, its monitor, and the changes that the monitor told.
    fn watched(
        free_bytes: u64,
        reserve_bytes: Option<u64>,
    ) -> (Arc<Disk>, WatchedEngine, Arc<Mutex<Vec<bool>>>) {
        let disk = Disk::new(100 << 30, free_bytes);
        let told = Arc::new(Mutex::new(Vec::new()));
        let hears = told.clone();
        let notify = move |short| hears.lock().expect("nobody panicked").push(short);
        let space = Space::new(disk.clone(), reserve_bytes, notify).expect("it can be measured");
        (disk.clone(), WatchedEngine { engine: disk, space: Arc::new(space) }, told)
    }

    fn told(told: &Mutex<Vec<bool>>) -> Vec<bool> {
        told.lock().expect("nobody panicked").clone()
    }

    #[test]
    fn low_space_is_reported_on_change_with_hysteresis() {
        let (disk, watched, heard) = watched(1_000, Some(800));
        for (free, expected) in [
            (800, &[][..]),
            (799, &[true]),
            (0, &[true]),
            (800, &[true]),
            (899, &[true]),
            (900, &[true, false]),
            (800, &[true, false]),
            (799, &[true, false, true]),
        ] {
            disk.set(Some(free));
            watched.space.measure(0);
            assert_eq!(told(&heard), expected, "{free} free");
        }
    }

    #[test]
    fn low_space_is_reported_at_startup_unless_the_reserve_is_zero() {
        assert_eq!(told(&watched(799, Some(800)).2), [true]);
        assert!(told(&watched(0, Some(0)).2).is_empty());
    }

    #[test]
    fn a_disk_that_does_not_answer_changes_nothing() {
        let (disk, watched, heard) = watched(0, Some(800));
        disk.set(None);
        watched.space.measure(0);
        assert_eq!(told(&heard), [true]);
        let now = Measured { free_bytes: 0, reserve_bytes: 800, short: true };
        assert_eq!(watched.space.measured(), now);
    }

    #[test]
    fn the_reserve_of_a_small_disk_is_a_share_of_it() {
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
    fn an_engine_that_writes_more_than_is_committed_does_not_use_up_the_reserve() {
        let (disk, watched, heard) = watched(40 << 20, Some(16 << 20));
        let taken = (0..1_000).take_while(|_| told(&heard).is_empty());
        taken.for_each(|_| commit(&watched, 64 << 10));
        assert_eq!(told(&heard), [true], "it is short in the end");
        let left = Layer::space(&*disk).expect("it says").free_bytes;
        assert!(left > 15 << 20, "{left} bytes are left when the first write is refused");
    }

    #[test]
    fn commit_age_is_reported_while_a_commit_hangs() {
        let (disk, watched, _) = watched(8_000, Some(2_000));
        let age = || watched.space.commit_age();
        std::thread::scope(|scope| {
            let held = disk.held.lock().expect("nobody panicked");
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
        let (_, watched, heard) = watched(3_999, Some(2_000));
        commit(&watched, 2_000);
        assert_eq!(told(&heard), [true]);
    }
}
