//! Power loss: nodes are killed, and their disks drop every write that was not fsynced.

use anyhow::Context as _;
use cartwheel_campaign::fault::NodeNumber;

use crate::cluster::process::{Disk, NodeSlot, ProcessCluster};

impl ProcessCluster {
    /// Cuts the power of these nodes at the same moment. Returns whether any of them exists.
    ///
    /// The nodes stay down, but their disks are remounted at once, so that overlapping faults never
    /// find a disk missing.
    pub(super) async fn cut_power(&self, nodes: &[NodeNumber]) -> anyhow::Result<bool> {
        // A clone keeps its store on the disk of its original.
        for node in nodes {
            self.kill_foreign_processes(*node).await?;
        }
        let mut slots = self.slots.lock().await;
        let is_hit = |slot: &&mut NodeSlot| slot.is_in_use() && nodes.contains(&slot.number);
        let mut hit: Vec<_> = slots.values_mut().filter(is_hit).collect();
        // The nodes are stopped first: without power they could not react to I/O errors.
        for slot in &mut hit {
            self.poll_unexpected_exit(slot)?;
            slot.process.pause(true).await?;
        }
        for slot in &mut hit {
            disk(slot)?.ext4()?.shut_down()?;
        }
        for slot in &mut hit {
            slot.process.kill().await?;
            disk(slot)?.ext4()?.remount()?;
        }
        Ok(!hit.is_empty())
    }
}

fn disk(slot: &mut NodeSlot) -> anyhow::Result<&mut Disk> {
    slot.disk.as_mut().with_context(|| format!("{} has no disk of its own", slot.number))
}
