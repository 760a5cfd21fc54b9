//! Disk survey: measures this node's disk and collects the other nodes' reports, for the capacity
//! check of a layout change (rule I8).

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
    view::ViewId,
};
use cartwheel_rpc::{
    codec::Frames,
    connect::dial,
    handshake::{Hello, Kind, Welcome},
    members::DiskReport,
    service::ClientApiClient,
    tls::Tls,
};
use futures::future::join_all;
use tarpc::{client, context};

use super::NodeHandle;
use crate::{
    control::Survey,
    load::{space::Measured, stall},
    store::live_bytes,
    transport::Limits,
};

/// The time that a node has to report. A client waits 5 s for the whole check.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a suspected node, which is unlikely to respond.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an estimate is reused, as a multiple of the time that it took. Frequent plans therefore
/// cannot keep a disk busy.
const REUSE_FACTOR: u32 = 10;

/// The latest estimate of this node's live bytes.
#[derive(Default)]
pub(crate) struct Estimate {
    live_bytes: BTreeMap<(u32, u8), u64>,
    /// The view in which the estimate may be reused, and until when.
    valid: Option<(ViewId, Instant)>,
}

impl NodeHandle {
    /// Measures this node's disk. One estimate runs at a time, and it ends even if its caller does
    /// not wait.
    pub(super) async fn measure_disk(&self) -> Result<DiskReport, String> {
        if let Some(problem) = stall::problem(self.space.commit_age()) {
            return Err(problem);
        }
        let mut latest = self.estimate.clone().lock_owned().await;
        let view = self.snapshot().view;
        let engine = self.engine.clone();
        let me = self.id();
        let Measured { free_bytes, reserve_bytes, .. } = self.space.measured();
        let measuring = tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            if let Some(view) = view
                && latest.valid.is_none_or(|(id, until)| id != view.id() || until <= began)
            {
                let live_bytes = live_bytes::estimate(engine.as_ref(), me, &view)
                    .map_err(|error| error.to_string())?;
                let until = Instant::now() + REUSE_FACTOR * began.elapsed();
                *latest = Estimate { live_bytes, valid: Some((view.id(), until)) };
            }
            let overhead_bytes = engine.overhead_bytes();
            let live_bytes = latest.live_bytes.clone();
            Ok(DiskReport { free_bytes, reserve_bytes, overhead_bytes, live_bytes })
        });
        measuring.await.map_err(|error| error.to_string())?
    }

    /// Requests the reports of the nodes at these addresses, concurrently.
    pub(super) async fn survey(&self, nodes: BTreeMap<NodeId, Arc<str>>) -> Survey {
        let suspected = &self.snapshot().suspected;
        let asking = nodes.into_iter().map(|(node, address)| async move {
            let limit = if suspected.contains(&node) { SUSPECT_TIMEOUT } else { TIMEOUT };
            let report = tokio::time::timeout(limit, self.disk_of(node, &address)).await;
            (node, report.unwrap_or_else(|_| Err(format!("no response within {limit:?}"))))
        });
        join_all(asking).await.into_iter().collect()
    }

    async fn disk_of(&self, node: NodeId, address: &str) -> Result<DiskReport, String> {
        if node == self.id() {
            return self.measure_disk().await;
        }
        let tls = self.tls.as_ref();
        let (client, welcome) = connect(address, &self.address, Some(self.cluster), tls).await?;
        if welcome.node != node {
            return Err(format!("node {} has its address", welcome.node));
        }
        client.disk(context::current()).await.map_err(|error| error.to_string())?
    }
}

/// Connects to the node at `address` as a client, from the node at `origin`. It must belong to
/// `cluster` if that is given.
pub(crate) async fn connect(
    address: &str,
    origin: &str,
    cluster: Option<ClusterId>,
    tls: Option<&Tls>,
) -> Result<(ClientApiClient, Welcome), String> {
    let kind = Kind::Client { origin: Some(origin.to_owned()) };
    let hello = Hello { kind, cluster, formats: Formats::SUPPORTED };
    let Limits { connect, handshake, .. } = Limits::default();
    let dialled = dial(address, &hello, tls, connect, handshake).await;
    let (stream, welcome) = dialled.map_err(|closed| closed.to_string())?;
    let transport = Frames::of_dialler(welcome.format).over(stream);
    Ok((ClientApiClient::new(client::Config::default(), transport).spawn(), welcome))
}
