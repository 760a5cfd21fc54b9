//! Scenario files: the version of their format, and the limits of what they may ask for.

use std::{fs::File, io::Read as _, ops::RangeInclusive, path::Path};

use anyhow::{Context as _, bail, ensure};
use cartwheel_args::format_size;
use cartwheel_campaign::{fault::NodeNumber, schedule::check_version};
use cartwheel_protocol::{Config, MAX_TREE_DEPTH, bucket::Bucket, id::ClusterId, key::Partitions};
use cartwheel_simulator::{Cluster as Simulation, panics};
use serde::Deserialize;
use serde_json::Value;

use crate::{Scenario, judge::monitors::parse_monitor};

/// The size of the largest file. One with all operations of a generated scenario has a few MiB.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The most nodes, including those that faults add.
const MAX_NODES: usize = 256;
const HOUR_S: i128 = 3_600;
const DAY_S: i128 = 24 * HOUR_S;

/// The field that the files of all versions have in common.
#[derive(Deserialize)]
#[serde(expecting = "a scenario")]
struct Header {
    version: Option<u64>,
}

impl Scenario {
    /// The version of the format that this build writes.
    pub const VERSION: u64 = 1;

    /// Reads a scenario file. This runs no code of the replicas.
    ///
    /// # Errors
    /// The file is unreadable or malformed, has a newer version, or asks for more than can be run.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let mut bytes = Vec::new();
            File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
            let limit = format_size(MAX_FILE_BYTES);
            ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "a scenario may have at most {limit}");
            Self::parse(&cartwheel_text::decode(&bytes)?)
        };
        read().with_context(|| path.display().to_string())
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        // The version explains an unknown field or fault, even if it comes after them.
        if let Some(version) = serde_json::from_str::<Header>(text)?.version {
            check_version("scenario", version, Self::VERSION).map_err(anyhow::Error::msg)?;
        }
        let scenario: Self = serde_json::from_str(text)?;
        check_numbers("", &serde_json::to_value(&scenario)?)?;
        for name in &scenario.require {
            parse_monitor(name).map_err(anyhow::Error::msg)?;
        }
        scenario.check_cluster()?;
        scenario.check_operations()?;
        Ok(scenario)
    }

    fn check_cluster(&self) -> anyhow::Result<()> {
        let partitions = self.cluster.partitions;
        ensure!(
            Partitions::new(partitions).is_some(),
            "cluster.partitions is {partitions}; expected a power of two"
        );
        let mut config = Config::new(ClusterId(0));
        for name in self.cluster.limits.keys() {
            let is_known = config.limit_mut(name).is_some();
            ensure!(is_known, "cluster.limits: unknown limit '{name}' (letter case matters)");
        }

        for (planned, number) in self.schedule.faults.iter().zip(1..) {
            let nodes = planned.fault.nodes().into_iter().chain(planned.fault.cost().joins);
            if let Some(node) = nodes.max().filter(|node| node.0 >= MAX_NODES) {
                bail!(
                    "fault {number} names {node}; the last node is {}",
                    NodeNumber(MAX_NODES - 1)
                );
            }
        }
        Ok(())
    }

    /// Refuses an operation that would be skipped, or that does not fit the workload.
    pub(super) fn check_operations(&self) -> anyhow::Result<()> {
        let workload = self.clients.workload;
        let clients = self.clients.concurrency;
        let field = if workload.is_cas() { "register" } else { "cart" };
        for operation in self.operations.iter().flatten() {
            let at_us = operation.at_us;
            let has_register = operation.register.is_some();
            ensure!(
                has_register == workload.is_cas() && has_register == operation.cart.is_empty(),
                "the operation at {at_us} µs must name only a {field} in the workload {workload}"
            );
            ensure!(
                operation.thread < clients,
                "the operation at {at_us} µs has thread {}; expected less than \
                 clients.concurrency, which is {clients}",
                operation.thread
            );
        }
        Ok(())
    }

    /// Checks that the cluster can be bootstrapped with its buckets.
    pub(super) fn check_layout(&self) -> anyhow::Result<()> {
        match panics::catch(|| Simulation::new(self.settings(None))) {
            Ok(Err(error)) => bail!("the cluster cannot be bootstrapped: {error}"),
            // The run reports a panic of the core as its failure.
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }
}

/// Checks each number in `value`, which is at `path` in the file, against its [`range`].
fn check_numbers(path: &str, value: &Value) -> anyhow::Result<()> {
    match value {
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields
                .iter()
                .try_for_each(|(name, it)| check_numbers(&format!("{path}{dot}{name}"), it))
        }
        Value::Array(items) => items.iter().try_for_each(|item| check_numbers(path, item)),
        Value::Number(number) => {
            let range = range(path);
            let is_within = number.as_i128().is_none_or(|number| range.contains(&number));
            ensure!(is_within, "{path} is {number}; expected {} to {}", range.start(), range.end());
            Ok(())
        }
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

/// Returns the numbers that a field may have, far beyond those of generated scenarios. Most follow
/// from the unit at the end of its name, so that a new field has a limit too.
fn range(path: &str) -> RangeInclusive<i128> {
    // The bounds of a span have the unit of its name.
    let path = path.trim_end_matches(".min").trim_end_matches(".max");
    let name = path.rsplit('.').next().unwrap_or(path);
    match name {
        "seed" | "number" | "register" => i64::MIN.into()..=u64::MAX.into(),
        "nodes" | "zones" => 1..=MAX_NODES as i128,
        "machine" => 0..=63,
        "n" | "other_n" => 1..=Bucket::MAX_N.into(),
        "partitions" => 1..=4_096,
        "shards" => 1..=64,
        "tree_depth" => 0..=MAX_TREE_DEPTH.into(),
        "retransmit_doublings" => 0..=16,
        "concurrency" | "carts" | "max_burst" | "suspect_after" => 1..=1_000,
        "turn_inputs" | "min_cached_records" | "batch_chunks" | "max_reads" => 1..=1_000,
        "chunk_bytes" => 16..=1 << 20,
        "rate" | "cart_size" => 1..=100_000,
        "pinned" | "bursts_per_s" | "cold_values_per_s" => 0..=1_000,
        "adds" | "removes" | "strict" | "settings" | "attributes" => 0..=100,
        "attribute_bytes" => 0..=1 << 20,
        "bytes_per_s" => 1..=1 << 40,
        // These decide how long a run lasts.
        "time_limit_ms" => 1..=HOUR_S * 1_000,
        "at_ms" | "for_ms" | "quiet_at_ms" => 0..=HOUR_S * 1_000,
        "at_us" => 0..=HOUR_S * 1_000_000,
        // A timer without a period would fire for ever at one point in time.
        "fallback_after_ms" | "retry_ms" => 1..=DAY_S * 1_000,
        _ if name.ends_with("every_ms") => 1..=DAY_S * 1_000,
        _ if name.ends_with("_ms") => 0..=DAY_S * 1_000,
        _ if name.ends_with("_us") => 0..=DAY_S * 1_000_000,
        _ if name.ends_with("_s") => -3_650 * DAY_S..=3_650 * DAY_S,
        _ => 0..=u32::MAX.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::play;

    /// A scenario that release 0.10.0 has saved.
    const RELEASED: &str = include_str!("../tests/released.json");

    fn read(bytes: impl AsRef<[u8]>) -> anyhow::Result<Scenario> {
        let name = format!("cartwheel-scenario-{}.json", uuid::Uuid::new_v4());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, bytes)?;
        let scenario = Scenario::read(&path);
        std::fs::remove_file(path)?;
        scenario
    }

    #[test]
    fn a_file_without_a_version_opens_whole_and_is_saved_with_one() {
        let scenario = read(RELEASED).expect("a scenario");
        let mut saved = json!(scenario);
        assert_eq!(read(saved.to_string()).expect("a scenario"), scenario);
        assert_eq!(saved["version"], 1);

        let mut released: Value = serde_json::from_str(RELEASED).expect("JSON");
        for file in [&mut saved, &mut released] {
            (file["version"], file["schedule"]["version"]) = (Value::Null, Value::Null);
        }
        assert_eq!(saved, released);
    }

    #[test]
    fn another_version_is_refused_before_its_unknown_fields() {
        for (version, expected) in [(2, "version 2 and needs a newer"), (0, "begin at 1")] {
            let error = read(format!(r#"{{"racks": 2, "version": {version}}}"#)).expect_err("new");
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }

    #[test]
    fn a_file_from_windows_gives_the_same_scenario() {
        let text = format!("\u{feff}{}", RELEASED.replace('\n', "\r\n"));
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [utf16, text.into_bytes()] {
            assert_eq!(read(bytes).expect("a scenario"), read(RELEASED).expect("a scenario"));
        }
        let error = read(b"\x7fELF\0\xff").expect_err("a binary");
        assert!(format!("{error:#}").contains("not text"), "{error:#}");
    }

    #[test]
    fn what_cannot_run_as_written_is_refused() {
        let late = json!([{"at_us": 1, "thread": 999, "cart": "c1"}]);
        let join = json!({"kind": "join", "node": "n99999999999", "zone": "z1"});
        let span = json!({"min": 1, "max": u64::MAX});
        let disk = json!({"sync_us": span, "slow_ppm": 0, "slow_us": span});
        for (pointer, value, expected) in [
            ("/schedule/nodes", json!(u64::MAX), "schedule.nodes is 18446744073709551615"),
            ("/schedule/zones", json!(0), "schedule.zones is 0; expected 1 to 256"),
            ("/schedule/faults", json!([{"at_ms": 1, "for_ms": 1, "fault": join}]), "last node"),
            ("/cluster/gossip_every_ms", json!(0), "gossip_every_ms is 0"),
            ("/cluster/partitions", json!(3), "a power of two"),
            ("/cluster/limits", json!({"tree-pages": 1}), "unknown limit 'tree-pages'"),
            ("/cluster/disk", disk, "_us.max is 18446744073709551615"),
            (
                "/cluster/quorums",
                json!({"r": 9, "w": 9, "strict_r": 9, "strict_w": 9}),
                "bootstrap",
            ),
            ("/clients/adds", json!(101), "expected 0 to 100"),
            ("/operations", late, "has thread 999"),
        ] {
            let mut file: Value = serde_json::from_str(RELEASED).expect("JSON");
            *pointer.split('/').skip(1).fold(&mut file, |object, name| &mut object[name]) = value;
            let checked = Scenario::parse(&file.to_string()).and_then(|it| it.check_layout());
            let error = checked.expect_err(pointer).to_string();
            assert!(error.contains(expected), "{pointer}: {error}");
        }
    }

    #[test]
    fn generated_recorded_and_saved_scenarios_are_within_the_limits() {
        let recorded = [1, 7, 8]
            .map(Scenario::draw)
            .map(|scenario| scenario.with_history(&play(&scenario, None).history.to_events()));
        for scenario in (0..1_000).map(Scenario::draw).chain(recorded) {
            let again = Scenario::parse(&json!(scenario).to_string()).map_err(|it| it.to_string());
            assert_eq!(again.as_ref(), Ok(&scenario));
        }
        let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../model/simulator/seeds");
        for file in std::fs::read_dir(seeds).expect("the directory exists") {
            let scenario = Scenario::read(&file.expect("an entry").path()).expect("a scenario");
            scenario.check_layout().expect("a layout");
        }
    }
}
