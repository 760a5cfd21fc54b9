//! Group commit: one thread makes the writes of all shards durable.
//!
//! A shard keeps its uncommitted writes in an [`Overlay`] and sends each step's writes as a
//! [`Commit`]. In each *round* the committer merges all queued commits into one engine batch, adds
//! each shard's latest step number (so that a restart knows which steps survived), and commits.
//! Only then does it advance the [`Watermarks`] and wake the shards. With 64 puts in flight this
//! gives five times the throughput of one commit per step.
//!
//! Much of a round's CPU cost is fixed, so after a round with several steps the committer
//! [lingers](Config::linger) to let the next round grow.
//!
//! **Invariant:** only sending to the committer may block; this is the shards' backpressure. The
//! committer waits only for the disk, its queue and its bounded linger time, so it cannot deadlock
//! with a shard.

mod backlog;
mod overlay;
mod watermark;

use std::{
    collections::BTreeMap,
    io,
    panic::{self, AssertUnwindSafe},
    sync::{
        Arc,
        mpsc::{self, Receiver, SyncSender},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};

use self::backlog::{Backlog, Closing};
pub use self::{
    overlay::Overlay,
    watermark::{Wake, Watermarks},
};
use crate::{
    engine::{Batch, Engine, EngineError, checksum},
    sync::Gate,
};

/// First byte of the committer's keys in the engine. All other keys begin with a greater byte.
pub const STEP_PREFIX: u8 = 0;

/// Key of the number of commits that the store has taken. Every commit writes it, so that a store
/// which is rolled back tells (rule I3).
const COMMITS: &[u8] = &[STEP_PREFIX];

/// Number of times that the committer yields after lingering. On an idle CPU they take no time.
const MAX_YIELDS: usize = 16;
/// Time after lingering from which the committer yields no more.
const YIELDS_WITHIN: Duration = Duration::from_millis(3);

/// Number of a shard within its node, from 0.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ShardId(pub u16);

impl std::fmt::Display for ShardId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "shard {}", self.0)
    }
}

/// Writes of one step of a shard.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Commit {
    /// Shard that took the step.
    pub shard: ShardId,
    /// Number of the step. A shard sends its steps in order, and no number twice.
    pub step: u64,
    /// Writes in order. A step without any is a barrier: it is durable when all before it are.
    pub writes: Vec<(Bytes, Option<Bytes>)>,
}

impl Commit {
    /// Size of all keys and values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let length = |(key, value): &(Bytes, Option<Bytes>)| {
            key.len() + value.as_ref().map_or(0, Bytes::len)
        };
        self.writes.iter().map(length).sum()
    }
}

/// Limits of the committer.
#[derive(Clone, Debug)]
pub struct Config {
    /// Number of steps that may be queued; a shard that sends one more waits.
    pub queue: usize,
    /// Counts the bytes of the queued steps and of those in the running round, up to its limit; a
    /// shard with one more waits. One step is always taken.
    pub queued_bytes: Arc<Gate>,
    /// Size in bytes from which a round takes no more steps. A step is never split, so a round may
    /// be larger by one step.
    pub round_bytes: usize,
    /// Maximum linger time after a round of several steps. It is twice the duration of the round
    /// where that is less. So a quick disk is not held up, a slow one gathers steps by itself, and
    /// a lone writer never waits.
    pub linger: Duration,
}

impl Config {
    /// Returns the linger time after a round of this many steps and bytes, which took this long.
    fn linger_after(&self, steps: usize, bytes: usize, took: Duration) -> Duration {
        // After a full round there is enough queued for the next one.
        let lingers = steps > 1 && bytes < self.round_bytes;
        if lingers { (2 * took).min(self.linger) } else { Duration::ZERO }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            queue: 4096,
            queued_bytes: Arc::new(Gate::new(64 * 1024 * 1024)),
            round_bytes: 8 * 1024 * 1024,
            linger: Duration::from_micros(100),
        }
    }
}

/// Called when the engine has failed. It must not return to a state in which the process answers
/// requests: in production it logs and aborts.
pub type FailStop = Box<dyn FnOnce(EngineError) + Send>;

/// Handle of the committer's thread.
pub struct Committer {
    sender: SyncSender<Commit>,
    backlog: Arc<Backlog>,
    watermarks: Arc<Watermarks>,
    thread: JoinHandle<()>,
}

impl Committer {
    /// Starts the thread. It advances the shards' `watermarks`. `fail_stop` is called at most once,
    /// in the committer's thread, and nothing is acknowledged after it.
    ///
    /// # Errors
    /// When the operating system refuses a thread.
    pub fn spawn(
        engine: Arc<dyn Engine>,
        watermarks: Arc<Watermarks>,
        config: Config,
        fail_stop: FailStop,
    ) -> io::Result<Self> {
        let (sender, receiver) = mpsc::sync_channel(config.queue);
        let marks = watermarks.clone();
        let backlog = Arc::new(Backlog::new(config.queued_bytes.clone()));
        let closing = Closing(backlog.clone());
        let thread = std::thread::Builder::new().name("committer".into()).spawn(move || {
            // Dropped before the receiver: whoever waits finds that nobody takes the step.
            let Closing(backlog) = &closing;
            let rounds = || run(&receiver, engine.as_ref(), &marks, backlog, &config);
            let error = match panic::catch_unwind(AssertUnwindSafe(rounds)) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => EngineError::Failed("the engine panicked in a commit".into()),
            };
            fail_stop(error);
        })?;
        Ok(Self { sender, backlog, watermarks, thread })
    }

    /// A new sender for a shard.
    #[must_use]
    pub fn sender(&self) -> CommitSender {
        CommitSender { sender: self.sender.clone(), backlog: self.backlog.clone() }
    }

    /// The shards' watermarks: the newest durable step of each.
    #[must_use]
    pub fn watermarks(&self) -> &Arc<Watermarks> {
        &self.watermarks
    }

    /// Waits until all senders are dropped and everything sent is durable, or the engine has
    /// failed.
    pub fn join(self) {
        drop(self.sender);
        if let Err(panic) = self.thread.join() {
            panic::resume_unwind(panic);
        }
    }
}

/// Sends a shard's steps to the committer.
#[derive(Clone, Debug)]
pub struct CommitSender {
    sender: SyncSender<Commit>,
    backlog: Arc<Backlog>,
}

/// The committer has stopped, because the engine failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the committer has stopped")]
pub struct Stopped;

impl CommitSender {
    /// Sends a step; blocks while the committer's queue is full, in number or in bytes.
    ///
    /// # Errors
    /// [`Stopped`]; the step will never be durable.
    pub fn send(&self, commit: Commit) -> Result<(), Stopped> {
        self.backlog.enter(commit.bytes());
        self.sender.send(commit).map_err(|_| Stopped)
    }
}

/// One round: makes all of `commits` durable, then advances the watermarks.
///
/// # Errors
/// The engine's; then no watermark has advanced.
#[doc(hidden)]
pub fn commit_round(
    engine: &(impl Engine + ?Sized),
    watermarks: &Watermarks,
    commits: Vec<Commit>,
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    let mut steps: Vec<(ShardId, u64)> = Vec::with_capacity(commits.len());
    let mut wrote_last = BTreeMap::new();
    for Commit { shard, step, writes } in commits {
        if !writes.is_empty() {
            wrote_last.insert(shard, step);
        }
        for (key, value) in writes {
            batch.write(key, value);
        }
        steps.push((shard, step));
    }
    for (shard, step) in wrote_last {
        let key = step_key(shard);
        let value = checksum::seal(&key, &step.to_be_bytes());
        batch.write(key, Some(value));
    }
    // Without writes these steps are durable already: the rounds before this one have ended.
    if !batch.is_empty() {
        let count = watermarks.commits() + 1;
        let key = Bytes::from_static(COMMITS);
        batch.write(key, Some(checksum::seal(COMMITS, &count.to_be_bytes())));
        let bytes = batch.bytes();
        let began = Instant::now();
        engine.commit(batch)?;
        watermarks.set_commits(count);
        metrics::histogram!("cartwheel_commit_seconds").record(began.elapsed());
        metrics::counter!("cartwheel_commit_bytes_total").increment(bytes as u64);
    }
    metrics::counter!("cartwheel_commit_steps_total").increment(steps.len() as u64);
    // The last step of a shard stands for those before it.
    steps.sort_unstable();
    for pair in steps.chunk_by(|a, b| a.0 == b.0) {
        if let Some(&(shard, step)) = pair.last() {
            watermarks.advance(shard, step);
        }
    }
    Ok(())
}

/// Newest durable step of `shard`, 0 if it never wrote. The shard numbers its steps from there.
///
/// # Errors
/// The engine's, and [`EngineError::Damaged`].
pub fn durable_step(engine: &dyn Engine, shard: ShardId) -> Result<u64, EngineError> {
    read_number(engine, &step_key(shard), || format!("the step number of {shard}"))
}

/// Number of commits that a store has taken in all its runs.
///
/// # Errors
/// The engine's, and [`EngineError::Damaged`].
pub(crate) fn durable_commits(engine: &dyn Engine) -> Result<u64, EngineError> {
    read_number(engine, COMMITS, || "the number of commits".to_owned())
}

/// Reads a sealed number, 0 if there is none.
fn read_number(
    engine: &dyn Engine,
    key: &[u8],
    what: impl Fn() -> String,
) -> Result<u64, EngineError> {
    let Some(sealed) = engine.read(key)? else { return Ok(0) };
    let damaged = || EngineError::Damaged(what());
    let number = checksum::open(key, &sealed).map_err(|_| damaged())?;
    Ok(u64::from_be_bytes(number.as_ref().try_into().map_err(|_| damaged())?))
}

/// Checks that the number of commits and the step numbers of all shards can be read.
///
/// # Errors
/// As [`durable_step`].
pub(crate) fn check_steps(engine: &dyn Engine) -> Result<(), EngineError> {
    durable_commits(engine)?;
    let all = usize::from(u16::MAX) + 2;
    for (key, _) in engine.scan(&[STEP_PREFIX], Some(&[STEP_PREFIX + 1]), all)? {
        if let [_, high, low] = key[..] {
            durable_step(engine, ShardId(u16::from_be_bytes([high, low])))?;
        }
    }
    Ok(())
}

fn run(
    receiver: &Receiver<Commit>,
    engine: &dyn Engine,
    watermarks: &Watermarks,
    backlog: &Backlog,
    config: &Config,
) -> Result<(), EngineError> {
    let mut linger_until = None;
    while let Ok(first) = receiver.recv() {
        if let Some(until) = linger_until {
            gather(until);
        }
        let began = Instant::now();
        let mut bytes = first.bytes();
        let mut commits = vec![first];
        while bytes < config.round_bytes {
            let Ok(next) = receiver.try_recv() else { break };
            bytes += next.bytes();
            commits.push(next);
        }
        let steps = commits.len();
        commit_round(engine, watermarks, commits)?;
        backlog.leave(bytes);
        let ended = Instant::now();
        let linger = config.linger_after(steps, bytes, ended - began);
        linger_until = (!linger.is_zero()).then(|| ended + linger);
    }
    Ok(())
}

/// Lets steps gather: until the linger time is over, and then while other threads want this CPU. A
/// longer sleep would leave it idle once all clients wait for this round.
fn gather(linger_until: Instant) {
    // A sleep, not a wait on the queue: that would wake this thread with each step.
    std::thread::sleep(linger_until.saturating_duration_since(Instant::now()));
    for _ in (0..MAX_YIELDS).take_while(|_| linger_until.elapsed() < YIELDS_WITHIN) {
        std::thread::yield_now();
    }
}

fn step_key(shard: ShardId) -> Bytes {
    let mut key = BytesMut::with_capacity(3);
    key.put_u8(STEP_PREFIX);
    key.put_u16(shard.0);
    key.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linger_is_bounded_and_skipped_after_single_steps_and_full_rounds() {
        let config =
            Config { round_bytes: 100, linger: Duration::from_millis(4), ..Config::default() };
        let ms = Duration::from_millis;
        assert_eq!(config.linger_after(1, 10, ms(1)), ms(0));
        assert_eq!(config.linger_after(2, 10, ms(1)), ms(2));
        assert_eq!(config.linger_after(9, 99, ms(3)), ms(4), "at most");
        assert_eq!(config.linger_after(9, 100, ms(1)), ms(0), "full");
    }
}
