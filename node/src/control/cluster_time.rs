//! The cluster's time (rule K1): the core's [`ClusterClock`], which the control thread feeds and
//! requests read.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    bucket::Bucket,
    expiry,
    id::{Incarnation, NodeId},
    membership::{ClusterClock, ClusterTime, LocalTime, MemberMessage, Stamp, Stamped},
    request::{Operation, Refusal, Request},
    view::View,
};
use metrics::gauge;
use tokio::{sync::watch, time::timeout_at};

use crate::system::clock::WallClock;

/// The time after its first view during which a node's requests wait for an agreed time.
const STARTUP_WAIT: Duration = Duration::from_secs(2);

/// A node's [`ClusterClock`] and the system's clocks that it needs.
#[derive(Debug)]
pub(crate) struct SharedClock {
    clock: watch::Sender<ClusterClock>,
    wall: WallClock,
    started: Instant,
    first_view: OnceLock<Instant>,
}

impl SharedClock {
    pub(crate) fn new(me: NodeId, incarnation: Incarnation, wall: WallClock) -> Self {
        let clock = watch::Sender::new(ClusterClock::new(me, incarnation));
        Self { clock, wall, started: Instant::now(), first_view: OnceLock::new() }
    }

    /// Returns the cluster's time.
    pub(crate) fn now(&self) -> ClusterTime {
        self.clock.borrow().time(self.local())
    }

    /// Returns the time that the shards give to their replicas.
    pub(crate) fn replica_time(&self) -> ClusterTime {
        self.clock.borrow().replica_time(self.local())
    }

    /// Waits until the time is agreed, for at most [`STARTUP_WAIT`] after the first view, so that a
    /// starting node does not use its own clock although it could know better.
    pub(crate) async fn await_agreement(&self) {
        let deadline = self.first_view.get().map(|at| *at + STARTUP_WAIT);
        if let Some(deadline) = deadline.filter(|deadline| Instant::now() < *deadline) {
            let mut clock = self.clock.subscribe();
            let agreed = clock.wait_for(|clock| clock.time(self.local()).is_agreed);
            // After a timeout, the caller finds that the time is not agreed.
            drop(timeout_at(deadline.into(), agreed).await);
        }
    }

    /// Stamps a client's request, and checks it against the cluster's time (rule E1). This is the
    /// only place where a clock enters stored values.
    pub(crate) fn admit(&self, request: &mut Request, bucket: &Bucket) -> Result<(), Refusal> {
        if let Operation::Put { time_us, .. } = &mut request.operation {
            *time_us = u64::try_from(self.wall.since_1970().as_micros()).unwrap_or(u64::MAX);
        }
        expiry::admit(request, bucket, &self.clock.borrow(), self.local())
    }

    pub(super) fn set_view(&self, view: &View) {
        self.first_view.get_or_init(Instant::now);
        self.clock.send_modify(|clock| clock.set_view(view, self.local()));
    }

    pub(super) fn observe(&self, from: NodeId, stamp: Stamp) {
        self.clock.send_modify(|clock| clock.observe(from, stamp, self.local()));
    }

    pub(super) fn stamp(&self, to: NodeId, message: MemberMessage) -> Stamped {
        self.clock.borrow().stamp(to, message, self.local())
    }

    pub(super) fn query(&self) -> Option<MemberMessage> {
        self.clock.borrow().query(self.local())
    }

    /// Updates the gauges, and logs when the node's own clock leaves or rejoins the cluster's time.
    /// Returns whether it is now far from that time.
    pub(super) fn report_skew(&self, was_skewed: bool) -> bool {
        let local = self.local();
        let time = self.clock.borrow().time(local);
        gauge!("cartwheel_cluster_time_known").set(f64::from(u8::from(time.is_agreed)));
        if !time.is_agreed {
            return was_skewed;
        }
        let skew_s = (local.wall_ms as f64 - time.unix_ms as f64) / 1_000.0;
        gauge!("cartwheel_clock_skew_seconds").set(skew_s);
        let is_skewed = local.wall_ms.abs_diff(time.unix_ms) > ClusterClock::TOLERANCE_MS;
        if is_skewed && !was_skewed {
            tracing::warn!(skew_s, "this node's clock is far from the cluster's time; check NTP");
        } else if was_skewed && !is_skewed {
            tracing::info!("this node's clock agrees with the cluster's time again");
        }
        is_skewed
    }

    fn local(&self) -> LocalTime {
        LocalTime {
            wall_ms: self.wall.since_1970().as_millis() as u64,
            monotonic_ms: self.started.elapsed().as_millis() as u64,
        }
    }
}
