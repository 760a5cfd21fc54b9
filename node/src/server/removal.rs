//! Removal: tells the operator of a node that the cluster has forgotten what its store still holds.
//!
//! A node that has drained is forgotten with an empty store. One that an operator has forgotten
//! hands nothing off (rule H3), and may even have acknowledged writes before it learned of that.

use std::sync::Arc;

use cartwheel_rpc::members::Standing;
use tokio::task::spawn_blocking;

use super::NodeHandle;
use crate::store::has_records;

/// Waits until the cluster has forgotten the node, and logs what to do with its store.
pub(crate) async fn advise_when_forgotten(node: Arc<NodeHandle>) {
    let mut snapshots = node.snapshot.clone();
    if snapshots.wait_for(|snapshot| snapshot.standing == Standing::Removed).await.is_err() {
        return;
    }
    let engine = node.engine.clone();
    let scan = spawn_blocking(move || has_records(engine.as_ref()).map_err(|why| why.to_string()));
    let has_records = scan.await.unwrap_or_else(|why| Err(why.to_string())).unwrap_or_else(|why| {
        tracing::warn!(why, "cannot check whether the store has records; assuming that it has");
        true
    });
    tracing::warn!("{}", advice(has_records));
}

/// Returns the advice for a forgotten node.
fn advice(has_records: bool) -> &'static str {
    if has_records {
        "this node was removed from the cluster and forgotten: it accepts no requests, and keeps \
         its records instead of handing them off. They may be the only copies of acknowledged \
         writes, so do not erase this store. Stop the node, and salvage it with `cartwheel backup \
         --from-stores`; see \"A forgotten node returns\" in docs/how-to/recovery.md"
    } else {
        "this node was removed from the cluster, and its store has no records; a restart with \
         --name, --seed and --join adds it as a new node, unless a member has its name"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_without_records_is_told_to_rejoin() {
        let kept = advice(true);
        for part in ["keeps its records", "do not erase", "backup --from-stores"] {
            assert!(kept.contains(part), "{part} is missing in: {kept}");
        }
        assert!(!kept.contains("--join"), "{kept}");
        assert!(advice(false).contains("--join"));
    }
}
