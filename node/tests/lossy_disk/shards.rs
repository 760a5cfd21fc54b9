//! Two shards that write to one store across repeated power losses.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::{Buf, Bytes};
use cartwheel_driver::commit::Overlay;
use cartwheel_node::{
    EngineKind,
    committer::{CommitSender, Committer, Config, ShardId, Watermarks, Write},
    engine::{self, Engine, EngineReader, Options, Replaced, Unreadable, checksum},
};

use crate::{disk::LossyDisks, random::Random};

const SHARDS: u16 = 2;
/// Number of keys of each shard.
const KEYS: u64 = 300;
/// The maximum number of uncommitted steps per shard.
const IN_FLIGHT: u64 = 8;
/// Timeout for the committer to make progress.
const LIFE_TIMEOUT: Duration = Duration::from_secs(60);

type Contents = BTreeMap<Bytes, Bytes>;
/// A step's number and its writes.
type Step = (u64, Vec<Write>);

/// Expected state of one shard.
#[derive(Default)]
struct Known {
    /// Content of the store at the start of this life.
    contents: Contents,
    /// The steps sent in this life.
    sent: Mutex<VecDeque<Step>>,
}

/// A store across power losses. Each *life* runs from one recovery to the next power loss.
pub(crate) struct Lives<'a> {
    disks: &'a LossyDisks,
    kind: EngineKind,
    options: Options,
    life: u64,
    dir: PathBuf,
    shards: Vec<Known>,
}

impl<'a> Lives<'a> {
    pub(crate) fn begin(disks: &'a LossyDisks, kind: EngineKind, options: Options) -> Self {
        let shards = (0..SHARDS).map(|_| Known::default()).collect();
        Self { disks, kind, options, life: 0, dir: disks.format("life 0"), shards }
    }

    /// Opens the store, writes until the power fails, and verifies the recovered data.
    pub(crate) fn live_until_power_loss(&mut self, seed: u64) -> Result<(), String> {
        let engine = self.open()?;
        let (woken, watermarks) = watermarks();
        let stopping = AtomicBool::new(false);
        let committer = Committer::spawn(
            engine.clone(),
            watermarks.clone(),
            Config { queue: 4, ..Config::default() },
            Box::new(|error| panic!("the lossy disk has no errors: {error}")),
        )
        .unwrap();
        let goal = 1 + Random::new(seed).below(60);
        let acknowledged: Vec<u64> = thread::scope(|scope| {
            for (number, known) in self.shards.iter().enumerate() {
                let shard = ShardId(number as u16);
                let writer = Writer {
                    shard,
                    step_key: step_key(shard, self.life),
                    known,
                    engine: EngineReader::new(engine.clone()),
                    overlay: Overlay::new(shard),
                    sender: committer.sender(),
                    random: Random::new(seed * u64::from(SHARDS) + number as u64 + 1),
                };
                scope.spawn(|| writer.run(&watermarks, &woken, &stopping));
            }
            let so_far = || -> Vec<u64> {
                (0..SHARDS).map(|shard| watermarks.durable(ShardId(shard))).collect()
            };
            woken.wait_until(|| so_far().iter().sum::<u64>() >= goal);
            // Sample the watermarks before the power loss, while the shards keep writing.
            let acknowledged = so_far();
            self.dir = self.disks.power_loss(
                &format!("life {}", self.life),
                &format!("life {}", self.life + 1),
                seed,
            );
            stopping.store(true, Ordering::Release);
            woken.wake();
            acknowledged
        });
        committer.join();
        drop(engine);
        self.disks.discard(&format!("life {}", self.life));
        let checked = self.check(&acknowledged);
        self.life += 1;
        checked
    }

    fn open(&self) -> Result<Arc<dyn Engine>, String> {
        engine::open(self.kind, &self.dir.join("store"), &self.options)
            .map_err(|error| error.to_string())
    }

    /// Checks that the store holds exactly a prefix of each shard's steps, with all acknowledged
    /// ones.
    fn check(&mut self, acknowledged: &[u64]) -> Result<(), String> {
        let engine = self.open()?;
        for (number, known) in self.shards.iter_mut().enumerate() {
            let shard = ShardId(number as u16);
            let found = engine.read(&step_key(shard, self.life));
            let found = found.map_err(|error| format!("{shard}: {error}"))?;
            let found = found.map_or(0, |mut step| step.get_u64());
            let steps = std::mem::take(&mut known.sent).into_inner().unwrap();
            for (step, writes) in steps {
                // An empty step is never written to disk, so it cannot be lost.
                if step > found && step <= acknowledged[number] && !writes.is_empty() {
                    return Err(format!("{shard} lost step {step}, found {found}"));
                }
                for Write { key, value, .. } in writes.into_iter().filter(|_| step <= found) {
                    match value {
                        Some(value) => known.contents.insert(key, value),
                        None => known.contents.remove(&key),
                    };
                }
            }
            let from = [1, number as u8];
            let until = [1, number as u8 + 1];
            let pairs = engine
                .scan(&from, Some(&until), usize::MAX)
                .map_err(|error| format!("{shard}: {error}"))?;
            let entry = |(key, value)| Ok::<_, Unreadable>((key, value?));
            let pairs: Contents = pairs
                .into_iter()
                .map(entry)
                .collect::<Result<_, _>>()
                .map_err(|error| format!("{shard}: {error}"))?;
            if pairs != known.contents {
                return Err(format!("{shard} differs from its steps up to {found}"));
            }
        }
        Ok(())
    }
}

/// Returns the key under which a shard stores the number of its last step that wrote in a life.
fn step_key(shard: ShardId, life: u64) -> Bytes {
    [&[1, shard.0 as u8, u8::MAX][..], &life.to_be_bytes()].concat().into()
}

/// Wakes threads that wait for a watermark.
#[derive(Default)]
struct Woken {
    lock: Mutex<()>,
    moved: Condvar,
}

impl Woken {
    fn wake(&self) {
        drop(self.lock.lock().unwrap());
        self.moved.notify_all();
    }

    fn wait_until(&self, mut done: impl FnMut() -> bool) {
        let guard = self.lock.lock().unwrap();
        let waited = self.moved.wait_timeout_while(guard, LIFE_TIMEOUT, |()| !done()).unwrap();
        assert!(!waited.1.timed_out(), "the store made no progress in {LIFE_TIMEOUT:?}");
    }
}

fn watermarks() -> (Arc<Woken>, Arc<Watermarks>) {
    let woken = Arc::new(Woken::default());
    let wake = woken.clone();
    (woken, Arc::new(Watermarks::new(SHARDS.into(), Box::new(move |_, _| wake.wake()))))
}

/// Thread of a shard.
struct Writer<'a> {
    shard: ShardId,
    step_key: Bytes,
    known: &'a Known,
    engine: EngineReader,
    overlay: Overlay,
    sender: CommitSender,
    random: Random,
}

impl Writer<'_> {
    fn run(mut self, watermarks: &Watermarks, woken: &Woken, stopping: &AtomicBool) {
        while !stopping.load(Ordering::Acquire) {
            let step = self.overlay.step();
            for _ in 0..self.random.below(6) {
                self.write();
                let number = Some(step.to_be_bytes().to_vec().into());
                self.overlay.write(Write::new(self.step_key.clone(), number));
            }
            self.overlay.end_step();
            let commit = self.overlay.take_commit().unwrap();
            self.known.sent.lock().unwrap().push_back((step, commit.writes.clone()));
            self.sender.send(commit).unwrap();
            woken.wait_until(|| {
                stopping.load(Ordering::Acquire) || watermarks.take(self.shard) + IN_FLIGHT >= step
            });
            self.overlay.trim(watermarks.take(self.shard));
        }
    }

    fn write(&mut self) {
        let mut key = vec![1, self.shard.0 as u8];
        key.extend_from_slice(&self.random.below(KEYS).to_be_bytes());
        let size = match self.random.below(40) {
            0 => 60_000 + self.random.below(150_000),
            1..10 => self.random.below(3_000),
            _ => self.random.below(100),
        };
        let fill = self.random.below(0xff) as u8;
        let value =
            (self.random.below(5) > 0).then(|| checksum::seal(&key, &vec![fill; size as usize]));
        let old_bytes = self.overlay.read(&self.engine, &key).unwrap().map_or(0, |old| old.len());
        self.overlay.write(Write { key: key.into(), value, replaced: Replaced::AtMost(old_bytes) });
    }
}
