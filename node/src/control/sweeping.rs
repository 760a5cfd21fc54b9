//! Scheduled sweeps: before a node reaps, it deletes the expired items and deleted tables in the
//! same partitions, so that each partition is swept by one node only.
//!
//! Items belong to the gateway, so the node's caller supplies the [`Sweep`].

use std::{net::SocketAddr, sync::Arc};

use cartwheel_protocol::{id::NodeId, view::View};
use cartwheel_rpc::{service::LocalNode, tls::Tls};
use futures::future::BoxFuture;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{ControlEvent, ControlInbox};

/// Sweeps a node's share of the partitions as a client of the cluster, or says why it could not.
pub type Sweep = Arc<dyn Fn(SweepShare) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The partitions that a node sweeps, and how a client reaches the cluster through that node.
#[derive(Clone, Debug)]
pub struct SweepShare {
    /// Address at which the node serves clients.
    pub address: SocketAddr,
    /// The node itself, for requests that need no connection.
    pub local: Arc<dyn LocalNode>,
    /// Certificate with which to connect to nodes.
    pub tls: Option<Tls>,
    /// The partitions, ascending.
    pub partitions: Vec<u32>,
}

/// The task that runs the sweeps that the control thread orders.
pub(crate) struct Sweeper {
    /// `None` if the node's caller has nothing to sweep.
    pub(crate) sweep: Option<Sweep>,
    /// The node, with no partitions yet.
    pub(crate) node: SweepShare,
    pub(crate) orders: UnboundedReceiver<Vec<u32>>,
    pub(crate) control: ControlInbox,
}

impl Sweeper {
    /// Runs each sweep and reports its end, until the control thread has ended.
    pub(crate) async fn run(mut self) {
        while let Some(partitions) = self.orders.recv().await {
            let swept = match &self.sweep {
                Some(sweep) => sweep(SweepShare { partitions, ..self.node.clone() }).await,
                None => Ok(()),
            };
            if let Err(why) = &swept {
                tracing::warn!(why, "the scheduled sweep is incomplete; it is repeated later");
            }
            self.control.notify(ControlEvent::Swept { is_complete: swept.is_ok() });
        }
    }
}

/// The partitions of which `node` is the first owner.
pub(super) fn share(node: NodeId, view: &View) -> Vec<u32> {
    let is_first = |partition: &_| view.layout().owners(*partition).next() == Some(node);
    view.partitions().iter().filter(is_first).map(|partition| partition.0).collect()
}
