//! Whether the flags allow availability to be judged, and the flag `--require`.

use std::time::Duration;

use cartwheel_args::{format_duration, parse_duration};
use cartwheel_campaign::driver::{CampaignPlan, Required, Setup};
use cartwheel_checker::writable::Quorums;
use cartwheel_protocol::{Config, id::ClusterId};

use super::{BadArguments, CampaignSpec, Platform};

impl CampaignSpec {
    /// Returns how the history of a campaign with this plan is judged.
    pub(in crate::runner) fn setup(&self, plan: &CampaignPlan) -> Setup {
        Setup {
            require: self.args.require.clone(),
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
        Ok(())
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
