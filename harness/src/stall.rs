//! Stall detection: finds the times when the machine kept the harness or a node from running.
//!
//! The evidence comes from the harness's own timer and from the kernel's scheduler, never from a
//! node's answers. A node that hangs or drops requests sleeps or computes, which is not a stall.
//! Without Linux's `/proc`, only the timer is measured. A nearly full disk counts as a stall too,
//! because nodes then refuse writes. The `disk-full` nemesis fills only disks of the nodes' own.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    pin::pin,
    time::{Duration, Instant},
};

use cartwheel_campaign::{cluster_api::Cluster, executor::LOW_DISK, history::Recorder};
use cartwheel_checker::writable::Stall;
use rustix::{
    fs::{StatVfs, statvfs},
    process::{getpid, getpriority_process},
};

/// The time between two samples.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// The shortest stall that is recorded. Healthy machines have shorter ones.
const MIN_STALL: Duration = Duration::from_millis(200);
/// The factor by which stalls can extend a [`timeout`].
const MAX_EXTENSION: u32 = 8;
/// The free space below which a disk is nearly full, unless that is over a quarter of its size. It
/// is twice the default reserve of a node.
const MIN_FREE_BYTES: u64 = 512 << 20;
/// A node also keeps room for a compaction: as much as its store has, up to this size.
const MAX_COMPACTION_BYTES: u64 = 3 << 29;
/// The interval at which a nearly full disk is recorded. It may stay so, and the final phase must
/// know.
const RECORD_LOW_DISK_EVERY: Duration = Duration::from_millis(500);
/// How much nicer than the harness its background threads are.
const BACKGROUND_NICENESS: i32 = 5;

/// The evidence for a stall.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Cause {
    /// The harness's timer fired late.
    HarnessLag,
    /// A thread was runnable and had no CPU.
    CpuWait,
    /// A thread was in uninterruptible sleep.
    DiskWait,
    /// A signal that no nemesis sent has stopped a node.
    StoppedNode,
    /// The disk with the nodes' data is nearly full.
    LowDisk,
    /// The audit froze the nodes.
    Snapshot,
}

impl Cause {
    fn name(self) -> &'static str {
        match self {
            Self::HarnessLag => "harness-lag",
            Self::CpuWait => "cpu-wait",
            Self::DiskWait => "disk-wait",
            Self::StoppedNode => "stopped-node",
            Self::LowDisk => LOW_DISK,
            Self::Snapshot => "snapshot",
        }
    }
}

/// Runs `work`, and records in the history the stalls that occur meanwhile. `disk` is a path on
/// the disk that has the nodes' data.
pub(crate) async fn record_during<T>(
    cluster: &dyn Cluster,
    recorder: &Recorder,
    disk: Option<&Path>,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    let mut sampler = Sampler::new();
    let mut current = OpenStall::after(cluster.now());
    let mut pids = Vec::new();
    let is_nearly_full = disk.and_then(watch_disk);
    loop {
        pids = cluster.running_pids().unwrap_or(pids);
        let frozen_before = cluster.frozen_for();
        // Reading `/proc` on another thread does not delay the clients.
        let mut sample = pin!(sampler.next(&pids));
        let (cause, output) = tokio::select! {
            cause = &mut sample => (cause, None),
            output = &mut work => (sample.await, Some(output)),
        };

        // A snapshot delays the sample, but must not turn a shorter delay into a stall.
        let now = cluster.now();
        let frozen = cluster.frozen_for() - frozen_before;
        let cause = cause.filter(|_| frozen.is_zero() || now - current.from >= MIN_STALL + frozen);

        let is_low = is_nearly_full.as_ref().is_some_and(|check| check());
        let cause = if is_low { Some(Cause::LowDisk) } else { cause };
        if let Some(cause) = cause {
            current.extend(now, cause);
        }
        let is_due = is_low && now - current.from >= RECORD_LOW_DISK_EVERY;
        if cause.is_none() || is_due || output.is_some() {
            let ended = std::mem::replace(&mut current, OpenStall::after(now));
            if let Some(stall) = ended.finish() {
                recorder.stall(now, stall);
            }
        }
        if let Some(output) = output {
            return output;
        }
    }
}

/// Records a snapshot's freeze if it was long enough to be a stall, and returns whether it was.
pub(crate) fn record_freeze(recorder: &Recorder, from: Duration, to: Duration) -> bool {
    let mut freeze = OpenStall::after(from);
    freeze.extend(to, Cause::Snapshot);
    freeze.finish().map(|stall| recorder.stall(to, stall)).is_some()
}

/// Lowers the priority of this thread and of those that it starts. No request depends on them, so
/// their waits are not stalls. Only Linux has a priority per thread.
pub(crate) fn move_to_background() {
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(BACKGROUND_NICENESS)
    {
        tracing::warn!("cannot lower the priority of a background thread: {error}");
    }
}

/// Returns a function that says whether the disk of `path` is nearly full. The limit stays the same
/// if the disk is resized, as the nodes' reserve does. It rises with the use of the disk, which
/// includes the growth of the stores. A failed measurement is no evidence.
fn watch_disk(path: &Path) -> Option<impl Fn() -> bool> {
    let used_bytes = |disk: &StatVfs| disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize;
    let first = statvfs(path).ok()?;
    let min_free_bytes = MIN_FREE_BYTES.min(first.f_blocks * first.f_frsize / 4);
    Some(move || {
        statvfs(path).is_ok_and(|disk| {
            let grown_bytes = used_bytes(&disk).saturating_sub(used_bytes(&first));
            disk.f_bavail * disk.f_frsize < min_free_bytes + grown_bytes.min(MAX_COMPACTION_BYTES)
        })
    })
}

/// Waits for `work`, which depends on the process `pid`. Returns `None` after `limit`, not counting
/// stalls, which extend the limit at most [`MAX_EXTENSION`] times.
pub(crate) async fn timeout<T>(
    limit: Duration,
    pid: Option<u32>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let expiry = async {
        let samples = limit.div_duration_f64(SAMPLE_EVERY).ceil() as u32;
        let mut sampler = Sampler::new();
        let mut healthy = 0;
        for _ in 0..samples.saturating_mul(MAX_EXTENSION) {
            healthy += u32::from(sampler.next(pid.as_slice()).await.is_none());
            if healthy == samples {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        output = work => Some(output),
        () = expiry => None,
    }
}

/// Consecutive samples that showed a stall.
struct OpenStall {
    from: Duration,
    to: Duration,
    /// The time attributed to each cause.
    causes: BTreeMap<Cause, Duration>,
}

impl OpenStall {
    fn after(from: Duration) -> Self {
        Self { from, to: from, causes: BTreeMap::new() }
    }

    fn extend(&mut self, to: Duration, cause: Cause) {
        *self.causes.entry(cause).or_default() += to - self.to;
        self.to = to;
    }

    /// Returns the stall with its main cause, unless it is too short.
    fn finish(self) -> Option<Stall> {
        let (cause, _) = self.causes.into_iter().max_by_key(|(_, time)| *time)?;
        let ns = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        let stall = Stall { from: ns(self.from), to: ns(self.to), cause: cause.name().to_owned() };
        (self.to - self.from >= MIN_STALL).then_some(stall)
    }
}

/// Compares each sample of the threads with the previous one.
struct Sampler {
    sampled: Instant,
    threads: BTreeMap<PathBuf, Thread>,
}

impl Sampler {
    fn new() -> Self {
        Self { sampled: Instant::now(), threads: BTreeMap::new() }
    }

    /// Waits for the next sample of the harness and these processes. Returns a cause if one of
    /// their threads was held up for at least half of the time since the previous sample.
    async fn next(&mut self, pids: &[u32]) -> Option<Cause> {
        tokio::time::sleep_until((self.sampled + SAMPLE_EVERY).into()).await;
        let pids = [pids, &[std::process::id()]].concat();
        let read = move || pids.into_iter().flat_map(threads_of).collect();
        let threads = tokio::task::spawn_blocking(read).await.expect("reading does not panic");
        let before = std::mem::replace(&mut self.threads, threads);
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.sampled, now);
        let held_up = |(path, thread): (_, &Thread)| thread.held_up(before.get(path)?, elapsed);
        let lag = (elapsed >= 2 * SAMPLE_EVERY).then_some(Cause::HarnessLag);
        self.threads.iter().filter_map(held_up).max().or(lag)
    }
}

/// The scheduler's statistics of one thread.
#[derive(Clone, Copy, Debug)]
struct Thread {
    /// What keeps it from running, unless it sleeps by its own choice.
    waits: Option<Cause>,
    /// Its CPU time.
    ran: Duration,
    /// Its time on a run queue. The kernel adds a wait only when it is over.
    queued: Duration,
}

impl Thread {
    /// Parses a thread's `stat` and `schedstat` files; see proc(5).
    fn parse(stat: &str, schedstat: &str) -> Option<Self> {
        let (_, after_name) = stat.rsplit_once(") ")?;
        let waits = match after_name.chars().next()? {
            'R' => Some(Cause::CpuWait),
            'D' => Some(Cause::DiskWait),
            'T' => Some(Cause::StoppedNode),
            _ => None,
        };
        let mut times = schedstat.split(' ').map(|ns| ns.parse().ok().map(Duration::from_nanos));
        let ran = times.next()??;
        let queued = times.next()??;
        // A kernel that keeps no statistics reports zeros, which are no evidence.
        (!ran.is_zero()).then_some(Self { waits, ran, queued })
    }

    /// Returns what held the thread up for at least half of the time since `before`.
    fn held_up(&self, before: &Self, elapsed: Duration) -> Option<Cause> {
        if self.ran == before.ran && self.waits.is_some() && before.waits.is_some() {
            return self.waits;
        }
        (self.queued.saturating_sub(before.queued) >= elapsed / 2).then_some(Cause::CpuWait)
    }
}

/// Reads the threads of a process. Those that have ended meanwhile are left out, and so are the
/// harness's [background threads](move_to_background).
fn threads_of(pid: u32) -> Vec<(PathBuf, Thread)> {
    let own = getpriority_process(Some(getpid())).ok().filter(|_| pid == std::process::id());
    let read = |task: &Path| {
        let file = |name| fs::read_to_string(task.join(name)).ok();
        let stat = file("stat")?;
        let niceness: i32 = stat.rsplit_once(") ")?.1.split(' ').nth(16)?.parse().ok()?;
        Thread::parse(&stat, &file("schedstat")?).filter(|_| own.is_none_or(|own| niceness <= own))
    };
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    tasks.filter_map(|task| Some((task.path(), read(&task.path())?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares two samples 100 ms apart: a state, and milliseconds of running and of queueing.
    fn held_up(before: (char, u64, u64), after: (char, u64, u64)) -> Option<Cause> {
        let thread = |(state, ran, queued)| {
            let stat = format!("7 (a) S b) {state} 1 7");
            Thread::parse(&stat, &format!("{ran}000000 {queued}000000 3\n")).expect("a thread")
        };
        thread(after).held_up(&thread(before), SAMPLE_EVERY)
    }

    #[test]
    fn thread_that_cannot_run_is_stalled() {
        assert_eq!(held_up(('R', 5, 0), ('R', 5, 0)), Some(Cause::CpuWait));
        assert_eq!(held_up(('S', 5, 0), ('S', 9, 60)), Some(Cause::CpuWait));
        assert_eq!(held_up(('D', 5, 0), ('D', 5, 0)), Some(Cause::DiskWait));
        assert_eq!(held_up(('T', 5, 0), ('T', 5, 0)), Some(Cause::StoppedNode));
    }

    #[test]
    fn thread_that_hangs_or_works_is_not_stalled() {
        assert_eq!(held_up(('S', 5, 0), ('S', 5, 0)), None, "a deadlock");
        assert_eq!(held_up(('R', 5, 0), ('R', 95, 10)), None, "an endless loop");
        assert_eq!(held_up(('D', 5, 0), ('D', 6, 0)), None, "one fsync after another");
        assert_eq!(held_up(('S', 5, 0), ('R', 5, 0)), None, "just woken");
        assert!(Thread::parse("7 (a) R 1", "0 0 0\n").is_none(), "no statistics");
    }

    #[test]
    fn short_stall_is_dropped_and_long_one_has_its_main_cause() {
        let stall = |samples: &[(u64, Cause)]| {
            let mut stall = OpenStall::after(Duration::from_secs(1));
            samples.iter().for_each(|(ms, cause)| stall.extend(Duration::from_millis(*ms), *cause));
            stall.finish()
        };
        assert_eq!(stall(&[]), None);
        assert_eq!(stall(&[(1_100, Cause::CpuWait)]), None);
        let long = Stall { from: 1_000_000_000, to: 4_100_000_000, cause: "harness-lag".into() };
        assert_eq!(stall(&[(4_000, Cause::HarnessLag), (4_100, Cause::CpuWait)]), Some(long));
    }

    #[tokio::test]
    async fn blocked_harness_is_stalled() {
        let mut sampler = Sampler::new();
        sampler.sampled -= Duration::from_secs(1);
        assert_eq!(sampler.next(&[]).await, Some(Cause::HarnessLag));
    }
}
