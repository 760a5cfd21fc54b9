//! Nodes that come and go: new and wiped ones, and former members.

use std::{io, net::SocketAddr, path::Path};

use anyhow::Context as _;
use cartwheel_campaign::fault::{NodeNumber, ZoneNumber};
use cartwheel_client::{NodeId, Zone, members::Member};
use cartwheel_traffic::proxy::Proxy;

use crate::cluster::process::{
    NodeSlot, Origin, Prepared, ProcessCluster, Role, SEEDS, STOP_WITHIN,
};

impl ProcessCluster {
    /// Starts a node in a new slot. It knows some members; with `joins` it stages its own join.
    ///
    /// # Errors
    /// Its store cannot be formatted, or it cannot be started.
    pub async fn start_fresh(
        &self,
        number: NodeNumber,
        zone: ZoneNumber,
        joins: bool,
    ) -> anyhow::Result<()> {
        let seeds = self.seeds(number).await;
        let mut node = self.spec.prepare_fresh(number, zone).await?;
        self.roster.maybe_put(number, &node.id).context("a store without an id")?;
        let proxy = self.network.attach(&mut node, 0, &self.roster).await?;
        let address = proxy.as_ref().map_or(node.listen, Proxy::address);
        let origin = Origin::Seeds { addresses: &seeds, joins };
        let process = self.spec.process(&node, address, origin);
        let mut slot = NodeSlot::new(node, process, proxy);
        slot.process.start()?;
        self.slots.lock().await.insert(number, slot);
        Ok(())
    }

    /// Kills all these nodes, and then erases their disks.
    pub(super) async fn erase_disks(&self, numbers: &[NodeNumber]) -> anyhow::Result<()> {
        for number in numbers {
            self.kill(*number).await?;
        }
        let slots = self.slots.lock().await;
        numbers.iter().filter_map(|number| slots.get(number)).try_for_each(|slot| erase(&slot.data))
    }

    /// Erases the disk of a slot whose process is down, and formats a new store there.
    pub(super) async fn reformat(&self, number: NodeNumber, joins: bool) -> anyhow::Result<()> {
        let seeds = self.seeds(number).await;
        let mut slot = self.slot(number).await?;
        erase(&slot.data)?;
        let id = self.spec.format(&slot.data, number).await?;
        self.roster.maybe_put(number, &id).context("a store without an id")?;
        let node = Prepared::again(&slot, id);
        let origin = Origin::Seeds { addresses: &seeds, joins };
        slot.process = self.spec.process(&node, slot.address, origin);
        slot.is_corrupt = false;
        Ok(())
    }

    /// Stops a former member that has drained.
    pub(super) async fn retire(&self, number: NodeNumber) -> anyhow::Result<()> {
        let mut slot = self.slot(number).await?;
        if let Some(exit) = slot.process.stop(STOP_WITHIN).await? {
            self.record_exit(number, exit);
        }
        slot.role = Role::Over;
        self.roster.remove(number);
        Ok(())
    }

    /// Kills a node that does not come back, and erases its disk.
    pub(super) async fn discard(&self, number: NodeNumber) -> anyhow::Result<()> {
        self.roster.remove(number);
        let mut slot = self.slot(number).await?;
        slot.process.kill().await?;
        slot.role = Role::Over;
        erase(&slot.data)
    }

    /// Addresses of some members, without the fresh node's own.
    pub(super) async fn seeds(&self, fresh: NodeNumber) -> Vec<SocketAddr> {
        let members = self.roster.members();
        let slots = self.slots.lock().await;
        let others = members.iter().filter(|member| **member != fresh);
        others.filter_map(|member| Some(slots.get(member)?.address)).take(SEEDS).collect()
    }

    /// The node in a slot, as a layout lists it when it joins.
    pub(super) fn member(&self, slot: &NodeSlot) -> Option<Member> {
        Some(Member {
            id: NodeId(self.roster.node(slot.number)?),
            name: slot.number.to_string().into(),
            address: slot.address.to_string().into(),
            zone: Zone(slot.zone.to_string().into()),
            weight: 1,
        })
    }

    /// The id of the node in a slot.
    pub(crate) fn node_id(&self, number: NodeNumber) -> anyhow::Result<NodeId> {
        self.roster
            .node(number)
            .map(NodeId)
            .with_context(|| format!("the slot of {number} is empty"))
    }
}

pub(in crate::cluster::process) fn erase(dir: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("{} cannot be erased", dir.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
