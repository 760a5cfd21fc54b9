//! Rolling upgrades: restarts nodes on another binary, and records which one each node runs.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use cartwheel_campaign::{
    cluster_api::Cluster as _,
    executor::RunningSince,
    fault::{Build, NodeNumber},
};
use parking_lot::MutexGuard;

use crate::cluster::process::ProcessCluster;

/// The minimum time between the restarts of two nodes, so that mixed versions see traffic.
const MIN_STEP: Duration = Duration::from_secs(1);

impl ProcessCluster {
    /// Restarts a node gracefully on a binary. Returns `false` if it runs that one already, or is
    /// down or paused.
    pub(crate) async fn switch_binary(&self, node: NodeNumber, to: Build) -> anyhow::Result<bool> {
        let binary = match to {
            Build::Old => &self.spec.binary,
            Build::New => self.spec.new_binary.as_ref().context("there is no second binary")?,
        };
        let has_switched = self.restart(node, Some((to, binary))).await?;
        self.record_versions().await;
        Ok(has_switched)
    }

    /// Whether a node has run its present binary for long enough for the next node to follow.
    pub(crate) fn has_run_long_enough(&self, node: NodeNumber) -> bool {
        let versions = self.versions();
        let since = versions.get(&node).and_then(|changes| changes.last());
        since.is_none_or(|since| self.now() >= Duration::from_millis(since.time_ms) + MIN_STEP)
    }

    /// Records the binary of every running node, if it has changed.
    pub(crate) async fn record_versions(&self) {
        let slots = self.slots.lock().await;
        let mut versions = self.versions();
        for slot in slots.values().filter(|slot| slot.process.is_up()) {
            let build = slot.process.build();
            let changes = versions.entry(slot.number).or_default();
            if changes.last().is_none_or(|since| since.build != build) {
                changes.push(RunningSince { time_ms: self.now().as_millis() as u64, build });
            }
        }
    }

    /// Each node's first binary and every change, in order.
    pub(crate) fn versions(&self) -> MutexGuard<'_, BTreeMap<NodeNumber, Vec<RunningSince>>> {
        self.versions.lock()
    }
}
