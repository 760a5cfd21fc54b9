//! Store copies: restored later (`rollback`), or served next to the original (`clone`).

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::Context as _;
use cartwheel_campaign::fault::NodeNumber;
use cartwheel_client::ports::reserve;

use crate::cluster::process::{
    ClusterSpec, Origin, Prepared, ProcessCluster, READY_WITHIN, disks, faults::new_nodes::erase,
};

impl ProcessCluster {
    /// Copies a node's store. The node is killed for that, and starts again.
    pub(super) async fn copy_store(&self, number: NodeNumber) -> anyhow::Result<()> {
        {
            let mut slot = self.slot(number).await?;
            self.poll_unexpected_exit(&mut slot)?;
            slot.process.kill().await?;
            let copy = copy_of(&slot.data);
            erase(&copy)?;
            disks::copy(&slot.data, &copy).with_context(|| copy.display().to_string())?;
            slot.disk.iter().try_for_each(disks::Disk::sync)?;
        }
        self.enforce_on_process(number).await.map(|_| ())
    }

    /// Kills a node, puts the copy of its store back and starts it. What becomes of the node is
    /// found out as for a corrupt store.
    pub(super) async fn roll_back(&self, number: NodeNumber) -> anyhow::Result<()> {
        {
            let mut slots = self.slots.lock().await;
            let Some(slot) = slots.get_mut(&number).filter(|slot| slot.is_in_use()) else {
                return Ok(());
            };
            self.poll_unexpected_exit(slot)?;
            slot.process.kill().await?;
            erase(&slot.data)?;
            let copy = copy_of(&slot.data);
            fs::rename(&copy, &slot.data).with_context(|| copy.display().to_string())?;
            slot.is_corrupt = true;
        }
        self.start_by_seeds(number, false).await?;
        self.enforce_on_process(number).await.map(|_| ())
    }

    /// Copies a node's store and, once the node serves again, has another process serve the copy at
    /// an address of its own.
    pub(super) async fn start_clone(&self, number: NodeNumber) -> anyhow::Result<()> {
        self.copy_store(number).await?;
        // Not until it is connected to all: other faults may be in progress.
        self.wait_until_it_answers(number, Instant::now() + READY_WITHIN).await?;
        let id = self.node_id(number)?.to_string();
        let (listen, reserved) = reserve().context("there is no free port")?;
        let slot = self.slot(number).await?;
        let logs = self.spec.logs.join(format!("clone-of-{number}"));
        fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
        let spec = ClusterSpec { logs, ..self.spec.clone() };
        let data = copy_of(&slot.data);
        let node = Prepared { listen, http: None, data, ..Prepared::again(&slot, id) };
        // With seeds, a copy that is behind would become a new member, which has no slot.
        let mut process = spec.process(&node, listen, Origin::Store);
        process.start()?;
        drop(reserved);
        self.foreign_processes().entry(number).or_default().push(process);
        Ok(())
    }

    /// Ends the process that serves the copy, and erases the copy. If the node itself ended
    /// meanwhile, the copy may have taken its place.
    pub(super) async fn stop_clone(&self, number: NodeNumber) -> anyhow::Result<()> {
        self.kill_foreign_processes(number).await?;
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number).filter(|slot| slot.is_in_use()) else {
            return Ok(());
        };
        slot.is_corrupt = true;
        erase(&copy_of(&slot.data))
    }
}

/// The directory for the copy of a store.
fn copy_of(store: &Path) -> PathBuf {
    store.with_extension("copy")
}
