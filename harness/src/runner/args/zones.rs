//! The flags `--zone-latency` and `--spread`.

use cartwheel_args::{duration_in, format_duration};
use cartwheel_campaign::{
    executor::{CampaignPlan, majority},
    fault::Nemesis,
};
use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::bucket::Spread;

use super::{BadArguments, CampaignSpec};
use crate::cluster::process::NetworkKind;

impl CampaignSpec {
    /// Returns the spread of the buckets: that of `--spread`, or the default of `init`.
    pub(super) fn expected_spread(&self) -> Spread {
        let zones = self.zones.min(self.nodes).into();
        self.args.spread.unwrap_or_else(|| Spread::default_for(majority(self.args.n), zones))
    }

    /// Checks that the round-trip times fit the zones, the network and the timeout.
    pub(super) fn check_zone_latency(&self) -> Result<(), BadArguments> {
        let Some(latency) = &self.args.zone_latency else { return Ok(()) };
        let ZoneLatency(round_trips) = latency;
        let min_timeout = CampaignPlan::min_timeout(latency);
        let pairs = ZoneLatency::pairs(self.zones.into());
        let allowed = if pairs == 0 {
            "no such flag, or --zones 2 or more".to_owned()
        } else if self.platform.network() == NetworkKind::Kernel {
            "no such flag with --network kernel, because only the proxy delays traffic".to_owned()
        } else if ![1, pairs].contains(&round_trips.len()) {
            format!("one round-trip time, or as many as there are pairs of zones ({pairs})")
        } else if self.args.timeout < min_timeout {
            format!("shorter round trips, or --timeout {} or more", format_duration(min_timeout))
        } else {
            return Ok(());
        };
        let values: Vec<_> = round_trips.iter().map(|ms| format!("{ms}ms")).collect();
        Err(BadArguments::field("--zone-latency", values.join(","), allowed))
    }

    /// Checks that the spread fits the cluster, and that no zone is destroyed by accident where
    /// nothing is promised.
    pub(super) fn check_spread(&self) -> Result<(), BadArguments> {
        let Some(spread) = self.args.spread else {
            let destroys_zones = self.nemesis.0.contains(&Nemesis::ZONE_DESTROY);
            if destroys_zones && self.expected_spread() == Spread::Node {
                let why = "with so few zones, writes do not survive zone-destroy by default";
                return Err(BadArguments(format!(
                    "{why}: use more --zones or --spread zone, or --spread node to see them lost"
                )));
            }
            return Ok(());
        };
        if self.zones > 1 {
            return Ok(());
        }
        Err(BadArguments::field("--spread", spread, "no such flag, or --zones 2 or more"))
    }
}

/// Parses round-trip times. The maximum leaves time for a handshake, which times out after 1 s.
pub(super) fn parse_latency(text: &str) -> Result<ZoneLatency, String> {
    let parse = duration_in("1ms", "500ms");
    let round_trips = text.split(',').map(|part| parse(part).map(|time| time.as_millis() as u32));
    round_trips.collect::<Result<_, _>>().map(ZoneLatency)
}

pub(super) fn parse_spread(text: &str) -> Result<Spread, String> {
    let spread = [Spread::Node, Spread::Zone].into_iter().find(|it| it.to_string() == text);
    spread.ok_or_else(|| "expected node or zone".to_owned())
}
