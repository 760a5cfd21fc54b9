//! In-process access to the node for its own HTTP API, without a connection.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use cartwheel_protocol::{id::NodeId, request::Request};
use cartwheel_rpc::service::{LocalNode, LocalResponse, RequestError};
use tokio::sync::OwnedSemaphorePermit;

use super::Pages;
use crate::{load::memory::Part, server::NodeService, shard::Router, system::clock::WallClock};

/// The HTTP API's handle to its own node. [`Pages`] owns the API, so a strong reference would
/// form a cycle.
#[derive(Debug)]
pub(crate) struct OwnNode {
    pub(crate) pages: Weak<Pages>,
    pub(crate) clock: WallClock,
}

impl OwnNode {
    /// Applies the RPC server's admission control to an in-process request.
    fn admit(&self) -> Result<(Arc<Router>, OwnedSemaphorePermit), RequestError> {
        let pages = self.pages.upgrade().ok_or(RequestError::ShuttingDown)?;
        let (node, server) = pages.serving().ok_or(RequestError::ShuttingDown)?;
        node.refusal().map_or_else(|| Ok((node.router.clone(), server.admit_request()?)), Err)
    }
}

impl LocalNode for OwnNode {
    fn id(&self) -> Option<NodeId> {
        self.pages.upgrade()?.serving().map(|(node, _)| node.id())
    }

    fn clock(&self) -> Duration {
        self.clock.since_1970()
    }

    fn request(&self, request: Request) -> LocalResponse {
        let admitted = self.admit();
        Box::pin(async move {
            let (router, _permit) = admitted?;
            Ok(router.request(request).await.response)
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
