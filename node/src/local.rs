//! The node as its own gateway reaches it: without a connection.

use std::sync::{Arc, Weak};

use cartwheel_protocol::{id::NodeId, request::Request};
use cartwheel_rpc::service::{LocalAnswer, LocalNode, RequestError};

use crate::{http::Pages, server::NodeService, service::NodeHandle};

/// The node behind these pages. They hold the gateway, so a strong reference would be a cycle.
#[derive(Debug)]
pub(crate) struct OwnNode(pub(crate) Weak<Pages>);

impl OwnNode {
    fn handle(&self) -> Option<Arc<NodeHandle>> {
        self.0.upgrade()?.node()
    }
}

impl LocalNode for OwnNode {
    fn id(&self) -> Option<NodeId> {
        Some(self.handle()?.id())
    }

    fn request(&self, request: Request) -> LocalAnswer {
        let node = self.handle().ok_or(RequestError::ShuttingDown);
        let router =
            node.and_then(|node| node.refuses().map_or_else(|| Ok(node.router.clone()), Err));
        Box::pin(async move { Ok(router?.request(request).await.response) })
    }
}
