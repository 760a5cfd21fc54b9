//! Monitors in the simulator. They judge a scenario's history, as they do that of a campaign.

use std::collections::BTreeMap;

use cartwheel_campaign::{
    cluster_api::cart::parse_add_id,
    executor::{Monitored, Required},
    workload::CART_BUCKET,
};
use cartwheel_monitors::Guarantee;
use cartwheel_simulator::{Property, Subject};

use super::subject;
use crate::{Failure, Kind, Scenario};

/// The number of requests that exercised each monitor and met it, by its name.
pub(crate) type Exercised = BTreeMap<&'static str, u64>;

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
