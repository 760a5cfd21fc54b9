//! The cluster's time (rule K1), by which the API mints add_ids, refuses those from the future and
//! expires tokens.

use std::time::{Duration, UNIX_EPOCH};

use cartwheel_client::{
    AddId, ErrorCode, check_add_id, new_add_id_at,
    service::{ClusterTime, LocalNode},
};

use crate::{Api, response::Failure};

/// Returns the cluster's time as the local node knows it, or else this machine's.
pub(crate) fn cluster_time(local: Option<&dyn LocalNode>) -> ClusterTime {
    let Some(node) = local else {
        let unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        return ClusterTime { unix_ms, is_agreed: false };
    };
    node.cluster_time()
}

impl Api {
    /// Returns the best estimate of the cluster's time since the Unix epoch.
    pub(crate) fn now(&self) -> Duration {
        Duration::from_millis(self.cluster_time().unix_ms)
    }

    /// Generates an id for a cart addition.
    pub(crate) async fn new_add_id(&self) -> AddId {
        self.await_cluster_time().await;
        new_add_id_at(self.cluster_time().unix_ms)
    }

    /// Validates a caller's add_id. The node's own clock may be wrong, so it never refuses one.
    pub(crate) async fn check_add_id(&self, add_id: AddId) -> Result<(), Failure> {
        if check_add_id(add_id, Some(self.now())).is_ok() {
            return Ok(());
        }
        self.await_cluster_time().await;
        let ClusterTime { unix_ms, is_agreed } = self.cluster_time();
        check_add_id(add_id, is_agreed.then_some(Duration::from_millis(unix_ms)))
            .map_err(|error| Failure::new(ErrorCode::AddIdInvalid, error.to_string()))
    }

    fn cluster_time(&self) -> ClusterTime {
        cluster_time(self.local.as_deref())
    }

    async fn await_cluster_time(&self) {
        if let Some(node) = &self.local {
            node.await_cluster_time().await;
        }
    }
}
