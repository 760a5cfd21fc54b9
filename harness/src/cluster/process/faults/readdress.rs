//! Address changes: nodes restart on new ports.

use anyhow::Context as _;
use cartwheel_campaign::fault::NodeNumber;
use cartwheel_client::ports::reserve;

use crate::cluster::process::{NodeSlot, Prepared, ProcessCluster, Role};

impl ProcessCluster {
    /// Kills these nodes and starts them at new addresses. Returns whether there was any. If all
    /// that run have moved, clients are told where to.
    pub(super) async fn readdress(&self, nodes: &[NodeNumber]) -> anyhow::Result<bool> {
        // Restarted with `--join`, a pending replacement would join instead of replacing.
        let is_replacement = |slot: &NodeSlot| {
            let node = self.node_id(slot.number);
            node.is_ok_and(|node| self.operator.changes().awaits_replacement_by(node))
        };
        let serves = |slot: &NodeSlot| {
            slot.role == Role::Serves && !slot.is_corrupt && !is_replacement(slot)
        };

        let mut moved = Vec::new();
        {
            let mut slots = self.slots.lock().await;
            // A node with an unusable store finds its peers only through its seeds, which are fixed
            // addresses here. If they all moved, it would never learn of its own replacement.
            if slots.values().any(|slot| slot.is_corrupt && slot.is_in_use()) {
                return Ok(false);
            }
            for number in nodes {
                let Some(slot) = slots.get_mut(number).filter(|slot| serves(slot)) else {
                    continue;
                };
                self.poll_unexpected_exit(slot)?;
                slot.process.kill().await?;
                self.move_slot(slot).await?;
                moved.push(*number);
            }
        }

        for number in &moved {
            // One whose join is not decided yet goes on with it.
            self.start_by_seeds(*number, true).await?;
        }
        for number in &moved {
            self.enforce_on_process(*number).await?;
        }

        let slots = self.slots.lock().await;
        // Clients cannot learn the new addresses from a node that is dead, corrupt or leaving.
        let has_stayed =
            |slot: &NodeSlot| serves(slot) && slot.is_running() && !moved.contains(&slot.number);
        if !slots.values().any(has_stayed) {
            let addresses = moved.iter().filter_map(|number| slots.get(number));
            let addresses: Vec<_> = addresses.map(|slot| slot.address.to_string()).collect();
            for client in self.zone_clients.iter().chain([&self.client]) {
                client.library.reconnect(addresses.clone());
            }
        }
        Ok(!moved.is_empty())
    }

    /// Gives a slot, whose process is down, another port and another proxy.
    async fn move_slot(&self, slot: &mut NodeSlot) -> anyhow::Result<()> {
        let id = self.node_id(slot.number)?.to_string();
        let (listen, reserved) = reserve().context("there is no free port")?;
        let mut node = Prepared { listen, ..Prepared::again(slot, id) };
        let proxy = self.network.attach(&mut node, 0, &self.roster).await?;
        slot.move_to(listen, reserved, proxy);
        Ok(())
    }
}
