//! Disk survey: measures this node's disk and collects the other nodes' reports, for the capacity
//! check of a layout change (rule I8).

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    view::ViewId,
    wire_version::Formats,
};
use cartwheel_rpc::{
    codec::Frames,
    connect::dial,
    handshake::{Hello, Kind, Welcome},
    members::{DiskError, DiskReport},
    service::ClientApiClient,
    tls::Tls,
};
use futures::future::join_all;
use tarpc::{client, context};

use super::NodeHandle;
use crate::{
    control::Survey,
    load::space::{Measured, STALL},
    store::live_bytes,
    transport::Limits,
};

/// The time that a node has to report. A client waits 5 s for the whole check.
const TIMEOUT: Duration = Duration::from_secs(3);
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
    pub(super) async fn measure_disk(&self) -> Result<DiskReport, DiskError> {
        if self.space.commit_age() >= STALL {
            return Err(DiskError::Stalled);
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
                let live_bytes =
                    live_bytes::estimate(engine.as_ref(), me, &view).map_err(failed)?;
                let until = Instant::now() + REUSE_FACTOR * began.elapsed();
                *latest = Estimate { live_bytes, valid: Some((view.id(), until)) };
            }
            let overhead_bytes = engine.overhead_bytes();
            let live_bytes = latest.live_bytes.clone();
            Ok(DiskReport { free_bytes, reserve_bytes, overhead_bytes, live_bytes })
        });
        measuring.await.map_err(failed)?
    }

    /// Requests the reports of the nodes at these addresses, concurrently. That takes a connection
    /// to each, so surveys run one at a time.
    pub(super) async fn survey(&self, nodes: BTreeMap<NodeId, Arc<str>>) -> Survey {
        let _turn = self.survey_turn.lock().await;
        let asking = nodes.into_iter().map(|(node, address)| async move {
            let report = tokio::time::timeout(TIMEOUT, self.disk_of(node, &address)).await;
            (
                node,
                report.unwrap_or_else(|_| Err(failed(format!("no response within {TIMEOUT:?}")))),
            )
        });
        join_all(asking).await.into_iter().collect()
    }

    async fn disk_of(&self, node: NodeId, address: &str) -> Result<DiskReport, DiskError> {
        if node == self.id() {
            return self.measure_disk().await;
        }
        let tls = self.tls.as_ref();
        let (client, welcome) =
            connect(address, &self.address, Some(self.cluster), tls).await.map_err(failed)?;
        if welcome.node != node {
            return Err(failed(format!("node {} has its address", welcome.node)));
        }
        client.disk(context::current()).await.map_err(failed)?
    }
}

fn failed(why: impl ToString) -> DiskError {
    DiskError::Failed(why.to_string())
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
