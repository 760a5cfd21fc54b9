//! Freshness: the chance that a read returns a write, by the time since its acknowledgement. This
//! is the t-visibility of Bailis et al., *Probabilistically Bounded Staleness*.
//!
//! Each trial writes a new key at a random owner of a simulated cluster without faults, and reads
//! it once at a random owner. With equal delays all copies would arrive together, so some are late.

use std::{panic::resume_unwind, thread};

use anyhow::{Context as _, bail, ensure};
use cartwheel_campaign::{
    executor::{CampaignPlan, Stop},
    workload::PAPER_BUCKET,
};
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::BucketName,
    id::PutId,
    key::Key,
    request::{Operation, Request, Response},
};
use cartwheel_report::comparison::{Curve, Freshness};
use cartwheel_simulator::{Cluster, DiskSpeed, Network, RequestOutcome, Span};

use super::Configuration;
use crate::runner::simulated;

/// A round trip stays below the time after which a coordinator asks a fallback.
const NETWORK: Network =
    Network { late_ppm: 500_000, late_us: Span::new(0, 20_000), ..Network::SOUND };
/// The number of intervals between the points of a curve.
const STEPS: u64 = 6;
/// The number of trials for each point.
const TRIALS: u32 = 1_000;
/// The time in which the nodes connect.
const WARM_UP_US: u64 = 2_000_000;
const TIMEOUT_MS: u32 = 10_000;

/// A cluster, and the quorums of its client.
struct Trials<'a> {
    cluster: Cluster,
    plan: &'a CampaignPlan,
    rng: Rng,
    count: u128,
}

/// States the delays of the trials.
pub(super) fn delays() -> String {
    let ms = |span: Span| format!("{} to {} ms", span.min as f64 / 1e3, span.max as f64 / 1e3);
    format!(
        "Each point is {TRIALS} writes and reads at random owners, simulated without faults. A \
         message takes {} plus any latency between zones, and {}% of those between nodes another \
         {}. An fsync takes {}. All delays are uniform.",
        ms(NETWORK.delay_us),
        NETWORK.late_ppm / 10_000,
        ms(NETWORK.late_us),
        ms(DiskSpeed::SOUND.sync_us),
    )
}

/// Returns a curve for each configuration whose quorums or cluster differ from the earlier ones.
/// The trials run this binary's core, so they say nothing about another binary's simulator.
pub(super) fn curves(
    configs: &[Configuration],
    seed: u64,
    stop: &Stop,
) -> anyhow::Result<Vec<Curve>> {
    let mut plans = Vec::new();
    let mut seen = Vec::new();
    for Configuration { name, spec, .. } in configs.iter().filter(|it| it.simulator.is_none()) {
        let plan = spec.plan(seed)?;
        let latency = plan.zone_latency.clone();
        let cluster = (spec.quorums_of_clients(), spec.nodes, spec.zones, plan.spread, latency);
        if !seen.contains(&cluster) {
            seen.push(cluster);
            plans.push((name, plan));
        }
    }

    thread::scope(|scope| {
        let threads: Vec<_> =
            plans.iter().map(|(_, plan)| scope.spawn(|| measure(plan, stop))).collect();
        let mut curves = Vec::new();
        for ((name, _), thread) in plans.iter().zip(threads) {
            let points = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
            let points = points.with_context(|| format!("the freshness of {name}"))?;
            curves.push(Curve { name: (*name).clone(), points });
        }
        Ok(curves)
    })
}

/// Measures until a little after the last copy can have arrived.
fn measure(plan: &CampaignPlan, stop: &Stop) -> anyhow::Result<Vec<Freshness>> {
    let mut settings = simulated::cluster(plan, true);
    settings.network = NETWORK;
    let mut cluster = Cluster::new(settings).context("the layout")?;
    cluster.run_until(WARM_UP_US);
    let mut trials = Trials { cluster, plan, rng: Rng::new(plan.seed), count: 0 };

    let one_way_us = plan.zone_latency.max_round_trip().as_micros() as u64 / 2;
    let step_us = (NETWORK.late_us.max + one_way_us) / (STEPS - 1);
    let mut points = Vec::new();
    for after_us in (0..=STEPS).map(|step| step * step_us) {
        let mut fresh = 0;
        for _ in 0..TRIALS {
            ensure!(!stop.is_requested(), "interrupted");
            fresh += u32::from(trials.is_fresh_after(after_us)?);
        }
        let fresh_fraction = f64::from(fresh) / f64::from(TRIALS);
        points.push(Freshness { after_ms: after_us as f64 / 1e3, fresh_fraction });
    }
    Ok(points)
}

impl Trials<'_> {
    fn is_fresh_after(&mut self, after_us: u64) -> anyhow::Result<bool> {
        self.count += 1;
        let bucket = BucketName::new(PAPER_BUCKET).expect("a valid name");
        let key = Key::new(bucket, self.count.to_be_bytes());
        let written =
            self.call(&key, Operation::put(None, PutId(self.count), b"x"), self.plan.w)?;
        ensure!(matches!(written, Response::Written { .. }), "a write failed: {written}");

        self.cluster.run_until(self.cluster.now_us() + after_us);
        let read = self.call(&key, Operation::Get, self.plan.r)?;
        let Response::Found { object, .. } = read else { bail!("a read failed: {read}") };
        Ok(!object.values().is_empty())
    }

    /// Sends a request to a random owner, and waits for its response.
    fn call(
        &mut self,
        key: &Key,
        operation: Operation,
        quorum: Option<u8>,
    ) -> anyhow::Result<Response> {
        let view = self.cluster.newest_view().context("no node has a view")?;
        let owners = view.owners(view.place(key.clone()).partition, self.plan.n);
        let host = self.rng.pick(owners).and_then(|owner| self.cluster.host_of(*owner));
        let request = Request::new(key.clone(), operation, quorum, false);
        let request = Request { timeout_ms: TIMEOUT_MS, ..request };
        self.cluster.request(host.context("the key has no owner")?, request);

        self.cluster.run_until(self.cluster.now_us() + 2_000 * u64::from(TIMEOUT_MS));
        if let Some(violation) = self.cluster.violation() {
            bail!("{}: {violation}", violation.property);
        }
        match self.cluster.take_outcomes().pop() {
            Some((_, RequestOutcome::Response(response))) => Ok(response),
            Some((_, RequestOutcome::Refused | RequestOutcome::Closed)) | None => {
                bail!("a node did not respond")
            }
        }
    }
}
