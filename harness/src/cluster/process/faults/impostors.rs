//! Impostors: nodes of other clusters that listen where members did.

use std::time::{Duration, Instant};

use anyhow::bail;
use cartwheel_campaign::{fault::NodeNumber, workload::CART_BUCKET};
use cartwheel_client::{Client, ConnectOptions, Options};

use crate::cluster::process::{ClusterSpec, NodeProcess, Origin, ProcessCluster, RETRY_EVERY};

/// The nodes of an impostor's cluster: as many as acknowledge a write by default, so that what goes
/// into it seems to be safe.
const NODES: usize = 2;
/// Timeout for its first acknowledged write.
const READY_WITHIN: Duration = Duration::from_secs(30);

impl ProcessCluster {
    /// Starts another cluster, one node of which listens at the address of this slot, whose own
    /// process is down. On return it takes writes. `id` is the fault's number.
    pub(super) async fn start_impostor(&self, id: usize, number: NodeNumber) -> anyhow::Result<()> {
        let (listen, address) = {
            let slot = self.slot(number).await?;
            (slot.listen, slot.address)
        };

        let name = format!("impostor-{}", id + 1);
        let spec = ClusterSpec {
            data: self.spec.data.join(&name),
            logs: self.spec.logs.join(&name),
            ..ClusterSpec::in_dir(&self.spec.binary, NODES, &self.spec.data)
        };

        let mut prepared = spec.prepare().await?;
        let seeds: Vec<_> = prepared.iter().map(|node| node.listen).collect();
        let origin = Origin::Bootstrap(&seeds);
        let mut processes: Vec<_> =
            prepared.iter().map(|node| spec.process(node, node.listen, origin)).collect();
        processes.iter_mut().try_for_each(NodeProcess::start)?;
        spec.bootstrap(seeds[0], &ConnectOptions::default(), processes.iter_mut().collect())
            .await?;

        // It moves only now: `init` refuses a node whose address another cluster dials.
        processes[0].kill().await?;
        prepared[0].listen = listen;
        processes[0] = spec.process(&prepared[0], address, Origin::Store);
        processes[0].start()?;

        let deadline = Instant::now() + READY_WITHIN;
        while let Err(why) = takes_writes(&address.to_string()).await {
            for process in &mut processes {
                if let Some(exit) = process.poll_unexpected_exit()? {
                    bail!("the impostor at {number}: {}", exit.description);
                }
            }
            if Instant::now() >= deadline {
                bail!("the impostor at {number} takes no write within {READY_WITHIN:?}: {why}");
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }

        self.foreign_processes().insert(number, processes);
        Ok(())
    }

    /// Ends the processes that have the address of this slot, or a copy of its store.
    pub(super) async fn kill_foreign_processes(&self, number: NodeNumber) -> anyhow::Result<()> {
        let processes = self.foreign_processes().remove(&number).unwrap_or_default();
        for mut process in processes {
            process.kill().await?;
        }
        Ok(())
    }
}

/// Checks that whoever answers at this address acknowledges an addition.
async fn takes_writes(address: &str) -> Result<(), cartwheel_client::Error> {
    let client = Client::connect([address]).await?;
    let cart = client.cart_with("impostor", Options::bucket(CART_BUCKET));
    cart.add("tea", 1).await?;
    Ok(())
}
