//! In-process access to the node for its own HTTP API, without a connection.

use std::sync::{Arc, Weak};

use cartwheel_protocol::{id::NodeId, request::Request};
use cartwheel_rpc::service::{ClusterTime, LocalNode, LocalResponse, RequestError};
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;

use super::Pages;
use crate::{
    control::SharedClock,
    load::memory::Part,
    server::{NodeHandle, NodeService, blame_stalled_disk},
    system::clock::WallClock,
};

/// The HTTP API's handle to its own node. [`Pages`] owns the API, so a strong reference would
/// form a cycle.
#[derive(Debug)]
pub(crate) struct OwnNode {
    pub(crate) pages: Weak<Pages>,
    pub(crate) clock: WallClock,
}

impl OwnNode {
    /// Returns the node's estimate of the cluster's time, or `None` while it is not serving.
    fn shared_clock(&self) -> Option<Arc<SharedClock>> {
        self.pages.upgrade()?.serving().map(|(node, _)| node.clock.clone())
    }

    /// Applies the RPC server's admission control to an in-process request.
    fn admit(&self) -> Result<(Arc<NodeHandle>, OwnedSemaphorePermit), RequestError> {
        let pages = self.pages.upgrade().ok_or(RequestError::ShuttingDown)?;
        let (node, server) = pages.serving().ok_or(RequestError::ShuttingDown)?;
        node.refusal().map_or_else(|| Ok((node.clone(), server.admit_request()?)), Err)
    }
}

impl LocalNode for OwnNode {
    fn id(&self) -> Option<NodeId> {
        self.pages.upgrade()?.serving().map(|(node, _)| node.id())
    }

    fn cluster_time(&self) -> ClusterTime {
        match self.shared_clock() {
            Some(clock) => clock.now(),
            None => ClusterTime {
                unix_ms: self.clock.since_1970().as_millis() as u64,
                is_agreed: false,
            },
        }
    }

    fn await_cluster_time(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(clock) = self.shared_clock() {
                clock.await_agreement().await;
            }
        })
    }

    fn request(&self, request: Request) -> LocalResponse {
        let admitted = self.admit();
        let pages = self.pages.clone();
        Box::pin(async move {
            let result = match admitted {
                Ok((node, _permit)) => Ok(node.execute(request).await),
                Err(rejected) => Err(rejected),
            };
            let commit_age = || Some(pages.upgrade()?.serving()?.0.commit_age());
            let reply = blame_stalled_disk(result, || commit_age().unwrap_or_default())?;
            Ok(reply.response)
        })
    }

    fn count_body(&self, bytes: usize) -> Option<Box<dyn Send + Sync>> {
        let pages = self.pages.upgrade()?;
        let (node, _) = pages.serving()?;
        Some(Box::new(node.router.memory().hold(Part::Bodies, bytes)))
    }

    fn report_memory_shortage(&self) {
        if let Some(pages) = self.pages.upgrade()
            && let Some((node, _)) = pages.serving()
        {
            node.memory().report_shortage();
        }
    }
}
