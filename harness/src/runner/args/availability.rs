//! Whether the flags allow availability to be judged, and the flags `--require` and
//! `--max-write-gap`.

use std::time::Duration;

use cartwheel_args::{format_duration, parse_duration};
use cartwheel_campaign::executor::{CampaignPlan, Required, Setup};
use cartwheel_checker::writable::Quorums;
use cartwheel_protocol::{Config, id::ClusterId};

use super::{BadArguments, CampaignSpec, Platform};

/// The number of writes that must be due within the limit of `--max-write-gap`. They are sent at
/// random times, so with fewer the clients themselves might leave such a gap.
const MIN_WRITES_PER_GAP: f64 = 20.0;
/// The smallest fraction of writes among the operations of a workload of registers.
const REGISTER_WRITE_FRACTION: f64 = 0.4;

impl CampaignSpec {
    /// Returns how the history of a campaign with this plan is judged.
    pub(in crate::runner) fn setup(&self, plan: &CampaignPlan) -> Setup {
        Setup {
            require: self.args.require.clone(),
            max_write_gap_ms: self.args.max_write_gap.map(|limit| limit.as_millis() as u64),
            is_remote: matches!(self.platform, Platform::Hosts(_) | Platform::Running(_)),
            ..Setup::new(plan, self.quorums(plan))
        }
    }

    /// Checks that the required properties can be judged at all.
    pub(super) fn check_required(&self, plan: &CampaignPlan) -> Result<(), BadArguments> {
        if self.args.require.contains(&Required::Availability)
            && let Err(why) = self.quorums(plan)
        {
            return Err(BadArguments(format!(
                "--require availability cannot be met, because {why}"
            )));
        }
        if self.args.require.contains(&Required::Copies)
            && let Some(why) = self.why_not_audited()
        {
            return Err(BadArguments(format!("--require copies cannot be met, because {why}")));
        }
        if self.args.require.iter().any(Required::is_monitor) && !plan.workload.has_carts() {
            return Err(BadArguments("--require with a monitor needs a workload of carts".into()));
        }
        Ok(())
    }

    /// Checks that a healthy store can meet `--max-write-gap`, and that an outage can exceed it.
    pub(super) fn check_write_gap(&self) -> Result<(), BadArguments> {
        let Some(limit) = self.args.max_write_gap else { return Ok(()) };
        let fraction =
            if self.workload.is_cas() { REGISTER_WRITE_FRACTION } else { self.args.add_fraction };
        let writes_per_s = self.rate() as f64 * fraction;
        let allowed = if writes_per_s == 0.0 {
            "no such flag with --add-fraction 0".to_owned()
        } else if limit.as_secs_f64() * writes_per_s < MIN_WRITES_PER_GAP {
            let min =
                Duration::from_millis((1e3 * MIN_WRITES_PER_GAP / writes_per_s).ceil() as u64);
            let min = format_duration(min);
            format!("at least {min}, or a higher --rate, because the clients write too seldom")
        } else if limit >= self.time_limit {
            format!("less than {}, the --time-limit", format_duration(self.time_limit))
        } else {
            return Ok(());
        };
        Err(BadArguments::field("--max-write-gap", format_duration(limit), allowed))
    }

    /// Returns the quorums by which availability is judged, or the reason why it cannot be.
    fn quorums(&self, plan: &CampaignPlan) -> Result<Quorums, String> {
        if plan.workload.is_cas() {
            // Guarantees: "The promise of availability does not cover them"
            return Err("atomic registers promise no availability".to_owned());
        }
        if let Some(why) = self.platform.availability_obstacle() {
            return Err(why.to_owned());
        }
        plan.quorums(self.fallback_after()?).ok_or_else(|| {
            let min = format_duration(CampaignPlan::min_timeout(&plan.zone_latency));
            format!("--timeout is below {min}")
        })
    }

    /// How long the nodes wait for an owner before they try a fallback.
    fn fallback_after(&self) -> Result<Duration, String> {
        let mut options = self.args.node_option.iter();
        match options.rfind(|(name, _)| name.replace('_', "-") == "fallback-after") {
            Some((_, value)) => {
                parse_duration(value).map_err(|why| format!("fallback-after: {why}"))
            }
            None => Ok(Duration::from_millis(Config::new(ClusterId(0)).fallback_after_ms.into())),
        }
    }
}
