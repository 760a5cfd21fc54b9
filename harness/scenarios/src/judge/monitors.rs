//! Monitors in the simulator. They judge a scenario's history, as they do that of a campaign.

use std::collections::BTreeMap;

use cartwheel_campaign::{
    cluster_api::cart::parse_add_id,
    executor::{Monitored, Required},
    workload::CART_BUCKET,
};
use cartwheel_monitors::Guarantee;
use cartwheel_simulator::{Property, Subject};
use serde::{Deserialize, Serialize};

use super::subject;
use crate::{Failure, Kind, Scenario};

/// How much each monitor has judged in some runs, by its name.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Exercised(BTreeMap<String, Counts>);

#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
struct Counts {
    held_requests: u64,
    stopped_carts: u64,
}

impl Exercised {
    /// Returns the counts of one history.
    pub(crate) fn new(monitors: &[Monitored]) -> Self {
        let counts = monitors.iter().map(|it| {
            let counts =
                Counts { held_requests: it.checked_count, stopped_carts: it.stopped_count };
            (it.guarantee.name().to_owned(), counts)
        });
        Self(counts.collect())
    }

    /// Adds the counts of other runs.
    pub fn merge(&mut self, other: Self) {
        for (name, counts) in other.0 {
            let sum = self.0.entry(name).or_default();
            sum.held_requests += counts.held_requests;
            sum.stopped_carts += counts.stopped_carts;
        }
    }

    /// Says how often a monitor held, and whether it stopped judging.
    ///
    /// # Errors
    /// Says that no request exercised it, which is no pass.
    pub fn describe(&self, name: &str) -> Result<String, String> {
        let Counts { held_requests, stopped_carts } = self.0.get(name).copied().unwrap_or_default();
        let stopped = Monitored::stopped_clause(stopped_carts);
        if held_requests == 0 {
            return Err(format!("no request exercised '{name}'{stopped}"));
        }
        Ok(format!("{name}: held in {held_requests} requests{stopped}"))
    }
}

/// Parses the name of a monitor.
pub(crate) fn parse_monitor(name: &str) -> Result<Guarantee, String> {
    let names: Vec<_> = Guarantee::ALL.iter().map(|guarantee| guarantee.name()).collect();
    Guarantee::named(name).ok_or_else(|| cartwheel_args::unknown_name("monitor", name, &names))
}

impl Scenario {
    /// Returns the scenario with these monitors besides its own.
    pub(crate) fn requiring(mut self, guarantees: &[Guarantee]) -> Self {
        self.require.extend(guarantees.iter().map(|guarantee| guarantee.name().to_owned()));
        self
    }

    /// Returns the monitors that run. Carts in registers have none, because their clients' merges
    /// bring removed items back.
    pub(crate) fn monitors(&self) -> Vec<Required> {
        if self.clients.workload.bucket() != CART_BUCKET {
            return Vec::new();
        }
        self.require
            .iter()
            .filter_map(|name| Guarantee::named(name))
            .map(Required::Monitor)
            .collect()
    }
}

/// Returns a monitor's first violation, with its addition as the subject.
pub(crate) fn failure(scenario: &Scenario, found: &Monitored) -> Option<Failure> {
    let violation = found.violations.first()?;
    let seconds = violation.time_ns as f64 / 1e9;
    Some(Failure {
        kind: Kind::Violation(Property::Monitored(found.guarantee)),
        what: format!("in {} at {seconds:.3} s, {}", violation.cart, violation.why),
        subject: Some(Subject {
            entry: parse_add_id(&violation.add_id).map_or(0, |add_id| add_id.0),
            until_us: violation.time_ns as u64 / 1_000,
            ..subject::of_cart(scenario, &violation.cart)
        }),
    })
}
