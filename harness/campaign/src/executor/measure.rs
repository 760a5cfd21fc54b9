//! Measurements of a cluster's own work: its messages, and how long its repair takes.

use crate::{cluster_api::Messages, executor::Campaign};

/// What the repair mechanisms achieved after the last fault and operation, before those that were
/// switched off were switched on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Repair {
    /// The time until the last change of a replica was seen, in milliseconds.
    pub last_change_ms: u64,
    /// The number of carts that were left with differing owners or undelivered hints.
    pub unrepaired_cart_count: u64,
}

impl Campaign<'_> {
    /// Reads the nodes' counters of messages, if the campaign is measured.
    pub(super) async fn messages(&self) -> Option<Messages> {
        if !self.plan.is_measured {
            return None;
        }
        self.cluster.messages().await
    }

    /// Watches the replicas until they are equal or no longer change. Returns `None` if the
    /// campaign is not measured, or has no carts.
    pub(super) async fn measure_repair(&self) -> Option<Repair> {
        if !self.plan.is_measured || !self.plan.workload.has_carts() {
            return None;
        }
        let began = self.cluster.now();
        let mut survey = self.survey(self.recorder.carts()).await;
        let watched = self.watch(&mut survey, |copies| copies.problem().is_some()).await;
        let unrepaired = survey.values().filter(|copies| copies.problem().is_some());
        Some(Repair {
            last_change_ms: (watched.last_change - began).as_millis() as u64,
            unrepaired_cart_count: unrepaired.count() as u64,
        })
    }
}
