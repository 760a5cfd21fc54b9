//! Nodes with corrupt or rolled-back stores.
//!
//! Such a node may keep serving, set its store aside and restart under a new id, or refuse to
//! start. An isolated node may serve from a store that its peers would reject, so the outcome is
//! known only once it is connected again.
//!
//! Whichever node answers in a slot is adopted. Its predecessor counts as a lost disk and is
//! replaced, as after a wipe.

use anyhow::Context as _;
use cartwheel_campaign::fault::{Corruption, NodeNumber, Rejoin};
use cartwheel_client::{NodeId, members::Members};

use crate::cluster::process::{Origin, Prepared, ProcessCluster, Role, supervise::NodeRun};

impl ProcessCluster {
    /// Corrupts the store of a node that is down. Returns whether there was anything to corrupt.
    pub(super) async fn corrupt_store(
        &self,
        number: NodeNumber,
        corruption: &Corruption,
    ) -> anyhow::Result<bool> {
        let mut slot = self.slot(number).await?;
        let done = super::corrupt_files::apply(corruption, &slot.data)
            .with_context(|| slot.data.display().to_string())?;
        done.iter().for_each(|done| tracing::info!("{number}: {done}"));
        slot.is_corrupt = !done.is_empty();
        Ok(slot.is_corrupt)
    }

    /// Lets the node in a slot find the cluster even if it starts with a new store. `joins` says
    /// whether it becomes a member by itself where it is none.
    pub(super) async fn start_by_seeds(
        &self,
        number: NodeNumber,
        joins: bool,
    ) -> anyhow::Result<()> {
        let seeds = self.seeds(number).await;
        let id = self.roster.node(number);
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number) else { return Ok(()) };
        let (Some(id), Role::Serves) = (id, slot.role) else { return Ok(()) };
        let node = Prepared::again(slot, NodeId(id).to_string());
        let origin = Origin::Seeds { addresses: &seeds, joins };
        slot.process = self.spec.process(&node, slot.address, origin);
        Ok(())
    }

    /// Finds out what has become of nodes with corrupt stores. Those that ended are replaced.
    pub(crate) async fn poll_corrupted(&self) -> anyhow::Result<()> {
        let mut found = Vec::new();
        for slot in self.slots.lock().await.values_mut() {
            if !slot.is_corrupt || !slot.is_in_use() {
                continue;
            }
            let refused = slot.process.poll_unexpected_exit()?.map(|exit| exit.description);
            // The fault of a node that is down has still to end.
            if refused.is_some() || slot.is_running() {
                found.push((slot.number, slot.address, refused));
            }
        }
        for (number, address, refused) in found {
            if let Some(why) = refused {
                if is_bug(&why) {
                    self.record_unexpected_error(why);
                } else {
                    tracing::info!("the corrupt store of {number} is refused: {why}");
                }
                self.operator.wipe(self, &[number], Rejoin::Replace).await?;
                continue;
            }
            // One that does not answer, or is not connected to all yet, is asked again.
            if self.check_ready(number, address).await.is_ok()
                && self.has_scanned(number).await
                && let Some(slot) = self.slots.lock().await.get_mut(&number)
            {
                tracing::info!("{number} serves after its store was corrupted");
                slot.is_corrupt = false;
            }
        }
        Ok(())
    }

    /// Returns whether a node has read all its records since it started. Until then, a corrupt
    /// block may still stop it (rule R2).
    async fn has_scanned(&self, number: NodeNumber) -> bool {
        self.reports().await.iter().any(|(run, members)| {
            run.slot == number && members.shards.iter().all(|it| !it.is_scanning_for_corruption)
        })
    }

    /// Adopts the nodes that answer in their slots and are not known there, and has them replace
    /// those that were there before.
    pub(in crate::cluster::process) async fn adopt_new_nodes(
        &self,
        answers: &[(NodeRun, Members)],
    ) -> anyhow::Result<()> {
        for (run, Members { node, .. }) in answers {
            let slot = self.slot(run.slot).await?;
            // Its process may have made room for another since it answered.
            let runs = slot.process.pid() == Some(run.pid);
            let before = self.roster.node(run.slot).filter(|before| runs && before != node);
            let Some(before) = before else { continue };
            let id = NodeId(*node).to_string();
            self.roster.maybe_put(run.slot, &id).context("a node without an id")?;
            tracing::info!("{} has come up as another node", run.slot);
            self.operator.replace(NodeId(before), self.member(&slot).context("the slot is empty")?);
        }
        Ok(())
    }
}

/// Whether the last log lines of a node tell of a panic that no corruption of its store excuses.
///
/// Guarantees: "A corrupt store counts as a lost disk"
fn is_bug(log_tail: &str) -> bool {
    let excuses = ["the store cannot be read", "the engine panicked"];
    log_tail.contains(" panicked: ") && !excuses.iter().any(|excuse| log_tail.contains(excuse))
}

#[cfg(test)]
mod tests {
    use super::is_bug;

    #[test]
    fn corruption_excuses_only_read_panics() {
        assert!(is_bug("reason=\"shard 0 panicked: index out of bounds\""));
        assert!(!is_bug("reason=\"shard 0 panicked: the store cannot be read: page 7\""));
        assert!(!is_bug("reason=\"peers have seen a newer incarnation of this node\""));
    }
}
