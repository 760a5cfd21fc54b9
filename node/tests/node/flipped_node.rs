//! Bit flips in a stopped node's data directory. A flip is either harmless, makes the node fail
//! with an error, or corrupts records that are then repaired. No strict read misses an acknowledged
//! write.
//!
//! Two of three owners have all keys, and the third has none. The corrupted node runs with only
//! that third owner, so a strict read can find acknowledged writes nowhere else. The node must
//! therefore return every record that it does not report as corrupt.

use std::{
    fs,
    io::Write as _,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_node::{
    EngineKind, Options,
    engine::{Batch, Engine, SledEngine},
};
use cartwheel_protocol::request::{Refusal, Request, Response};

use crate::{
    cluster::{Client, Cluster, TIMEOUT, get, get_local, polling::until, put},
    flips::{Random, copy, flip},
};

const SEED: u64 = 0x5eed_f11b;
const KEYS: usize = 60;
/// Number of flips anywhere in the directory.
const ANYWHERE: usize = 120;
/// Number of rounds in which bits of stored values are flipped, which sled itself does not notice.
const VALUE_ROUNDS: usize = 8;
/// Number of values in each of these rounds.
const VALUES: usize = 15;
/// The owner without any key, the other one with all keys, and the one whose bits are flipped.
const EMPTY: usize = 0;
const COMPLETE: usize = 1;
const FLIPPED: usize = 2;

fn name(number: usize) -> String {
    format!("k{number}")
}

fn value(number: usize) -> Vec<u8> {
    // One value is large enough to be chunked.
    let length = if number == 7 { 150_000 } else { 20 + number % 200 };
    format!("value {number} ").into_bytes().into_iter().cycle().take(length).collect()
}

/// The cluster, and copies of the owners' directories, which are restored before each flip.
struct World {
    cluster: Cluster,
    saved: tempfile::TempDir,
    random: Random,
}

/// Counts of the flips' effects.
#[derive(Debug, Default)]
struct Effects {
    /// Flips after which the node refused to start.
    refused: usize,
    /// Flips after which the node detected corruption at runtime and stopped.
    stopped: usize,
    /// Records that were corrupted and then repaired.
    recovered: usize,
    /// Flips without an effect.
    nothing: usize,
}

impl World {
    /// Writes every key while one owner is down. Fallbacks and anti-entropy are off, so that owner
    /// stays empty.
    async fn new() -> Self {
        let mut cluster = Cluster::start_with(3, EngineKind::Sled, |_, config| {
            config.fallbacks = false;
            config.anti_entropy_every_ms = 0;
        })
        .await;
        cluster.kill(EMPTY).await;
        let client = cluster.client(COMPLETE).await;
        for number in 0..KEYS {
            client.write(&strictly(put(&name(number), &value(number)))).await;
        }
        cluster.kill(COMPLETE).await;
        cluster.kill(FLIPPED).await;
        let saved = tempfile::tempdir().expect("a directory");
        for number in [EMPTY, COMPLETE, FLIPPED] {
            copy(&cluster.configs[number].data, &saved.path().join(number.to_string()));
        }
        Self { cluster, saved, random: Random(SEED) }
    }

    /// Restores the directory of a stopped node.
    fn restore(&self, number: usize) {
        let data = &self.cluster.configs[number].data;
        fs::remove_dir_all(data).expect("a stopped node's directory");
        copy(&self.saved.path().join(number.to_string()), data);
    }

    /// Flips a bit in each of `count` stored values. It writes through sled, so only our own
    /// checksums can detect the flips.
    fn flip_in_values(&mut self, dir: PathBuf, count: usize) -> String {
        let engine = SledEngine::open(&dir.join("sled")).expect("an intact store");
        let mut records = engine.scan(&[0x11], Some(&[0x12]), 2 * KEYS).expect("it can be listed");
        assert_eq!(records.len(), KEYS);
        let mut batch = Batch::new();
        let mut what = Vec::new();
        for _ in 0..count {
            let chosen = self.random.below(records.len() as u64) as usize;
            let (key, value) = records.swap_remove(chosen);
            let mut bytes = value.expect("it can be read").to_vec();
            let at = self.random.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << self.random.below(8);
            what.push(format!("{} byte {at} of its value", key.escape_ascii()));
            batch.write(key, Some(Bytes::from(bytes)));
        }
        engine.commit(batch).expect("it commits");
        what.join(", ")
    }

    /// Flips a bit and observes its effect.
    async fn flip(&mut self, number: usize, effects: &mut Effects) {
        self.restore(FLIPPED);
        let dir = self.cluster.configs[FLIPPED].data.clone();
        let what = if number < ANYWHERE {
            flip(&dir, number, &mut self.random)
        } else {
            self.flip_in_values(dir.clone(), VALUES)
        };
        let what = format!("flip {number} of seed {SEED:#x}, {what}");
        let failed = Arc::new(AtomicBool::new(false));
        let fails = failed.clone();
        let on_failure = Box::new(move |_: &str| fails.store(true, Ordering::Relaxed));
        let options = Options { on_failure: Some(on_failure), ..Options::default() };
        if let Err(error) = self.cluster.restart_with(FLIPPED, options).await {
            let text = error.to_string();
            let dir = dir.display().to_string();
            assert!(text.contains(&dir), "{what}: {text} does not name {dir}");
            effects.refused += 1;
            return;
        }
        self.restore(EMPTY);
        self.cluster.restart(EMPTY).await.expect("its store is intact");
        let corrupt = self.corrupt_keys(&what, &failed).await;
        if number >= ANYWHERE {
            assert_eq!(corrupt.len(), VALUES, "{what}: each is found, and nothing else");
        }
        if failed.load(Ordering::Relaxed) {
            effects.stopped += 1;
        } else if corrupt.is_empty() {
            effects.nothing += 1;
        } else {
            self.repairs(&what, &corrupt).await;
            effects.recovered += corrupt.len();
        }
        self.cluster.kill(EMPTY).await;
        self.cluster.kill(FLIPPED).await;
    }

    /// Reads every key strictly, and returns the numbers of the corrupt ones.
    async fn corrupt_keys(&self, what: &str, failed: &AtomicBool) -> Vec<usize> {
        let both = |number: usize| self.cluster.node(number).status().connected.len() == 1;
        let is_settled = || failed.load(Ordering::Relaxed) || both(EMPTY) && both(FLIPPED);
        until(&format!("{what}: they connect"), is_settled).await;
        let clients = [self.cluster.client(EMPTY).await, self.cluster.client(FLIPPED).await];
        let reads = (0..KEYS).map(|number| {
            let client = clients[number % 2].clone();
            async move { (number, strict_read(&client, number).await) }
        });
        let mut corrupt = Vec::new();
        for (number, read) in futures::future::join_all(reads).await {
            match read {
                Some(values) => assert_eq!(values, [value(number)], "{what}: {}", name(number)),
                None if failed.load(Ordering::Relaxed) => {}
                // If the record is not corrupt, the read merely timed out.
                None if self.is_corrupt(number).await => corrupt.push(number),
                None => {
                    let local = clients[1].values(&get_local(&name(number))).await;
                    assert_eq!(local, [value(number)], "{what}: {}", name(number));
                }
            }
        }
        corrupt
    }

    async fn is_corrupt(&self, number: usize) -> bool {
        let client = self.cluster.client(FLIPPED).await;
        client.answer(&get_local(&name(number))).await == Response::Refused(Refusal::Corrupt)
    }

    /// Starts the owner with all keys, and waits until the corrupt records are repaired.
    async fn repairs(&mut self, what: &str, corrupt: &[usize]) {
        // Restore this node too, or it would refuse its restored peers as rolled back.
        self.restore(COMPLETE);
        self.cluster.restart(COMPLETE).await.expect("its store is intact");
        let client = self.cluster.client(FLIPPED).await;
        let began = Instant::now();
        for number in corrupt {
            let local = get_local(&name(*number));
            while client.answer(&local).await == Response::Refused(Refusal::Corrupt) {
                assert!(began.elapsed() < TIMEOUT, "{what}: {} is not recovered", name(*number));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            assert_eq!(client.values(&local).await, [value(*number)], "{what}");
        }
        self.cluster.kill(COMPLETE).await;
    }
}

/// Reads a key's values strictly; `None` if too few owners responded.
async fn strict_read(client: &Client, number: usize) -> Option<Vec<Vec<u8>>> {
    let request = Request { timeout_ms: 400, ..strictly(get(&name(number))) };
    let asked = tokio::time::timeout(Duration::from_secs(2), client.send(&request)).await;
    match asked {
        Ok(Ok(Ok(Response::Found { object, .. }))) => {
            Some(object.values().iter().map(|value| value.bytes.to_vec()).collect())
        }
        Ok(Ok(Ok(Response::Refused(
            Refusal::Unavailable { .. }
            | Refusal::Corrupt
            | Refusal::NotReady
            | Refusal::Overloaded
            | Refusal::DiskStalled,
        )))) => None,
        Ok(Ok(Ok(
            other @ (Response::Held { .. } | Response::Written { .. } | Response::Refused(_)),
        ))) => panic!("{request}: {other}"),
        // The node may have stopped on the corruption.
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => None,
    }
}

fn strictly(request: Request) -> Request {
    Request { strict: true, ..request }
}

#[tokio::test]
#[ignore = "slow: restarts a node after each of many flips"]
async fn flipped_bit_in_a_data_directory_hides_no_acknowledged_write() {
    let mut world = World::new().await;
    let mut effects = Effects::default();
    for number in 0..ANYWHERE + VALUE_ROUNDS {
        world.flip(number, &mut effects).await;
    }
    // Written directly, since libtest hides the output of a passing test.
    let message = writeln!(std::io::stderr(), "seed {SEED:#x}: {effects:?}");
    message.expect("stderr is writable");
    assert!(effects.refused > 0 && effects.nothing > 0, "too few outcomes seen: {effects:?}");
}
