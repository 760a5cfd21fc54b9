//! Scheduled sweeps: before a node reaps, it deletes the expired items and deleted tables in the
//! same partitions, so that each partition is swept by one node only.
//!
//! Only the gateway understands DynamoDB items, so the embedding binary supplies the [`Sweep`].

use std::{net::SocketAddr, sync::Arc};

use cartwheel_protocol::{id::NodeId, view::View};
use cartwheel_rpc::{service::LocalNode, tls::Tls};
use futures::future::BoxFuture;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{ControlEvent, ControlInbox};

/// A callback that sweeps a node's share of the partitions, acting as a client of the cluster.
pub type Sweep = Arc<dyn Fn(SweepShare) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The partitions that a node sweeps, and how a client reaches the cluster through that node.
#[derive(Clone, Debug)]
pub struct SweepShare {
    /// Address at which the node serves clients.
    pub address: SocketAddr,
    /// In-process access to the node.
    pub local: Arc<dyn LocalNode>,
    /// Certificate with which to connect to nodes.
    pub tls: Option<Tls>,
    /// The partitions, ascending.
    pub partitions: Vec<u32>,
}

/// The task that runs sweeps on behalf of the control thread.
pub(crate) struct Sweeper {
    /// The sweep callback, if one was supplied.
    pub(crate) sweep: Option<Sweep>,
    /// A template for the callback's argument, with an empty partition list.
    pub(crate) node: SweepShare,
    pub(crate) orders: UnboundedReceiver<Vec<u32>>,
    pub(crate) control: ControlInbox,
}

impl Sweeper {
    /// Runs each requested sweep and reports its outcome, until the control thread stops.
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
