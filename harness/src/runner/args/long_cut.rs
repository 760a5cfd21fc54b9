//! The flag `--long-cut`.

use std::time::Duration;

use cartwheel_args::format_duration;
use cartwheel_campaign::{
    fault::{ClientCut, NodeNumber},
    schedule::{Planned, Schedule, ScheduleParams},
};

use super::{BadArguments, CampaignSpec};

/// The time before a long cut, in which the clients connect to the nodes.
const BEFORE_LONG_CUT: Duration = Duration::from_secs(5);
/// The minimum time after a long cut. It exceeds the time for which a fault excuses failed writes.
const AFTER_LONG_CUT: Duration = Duration::from_secs(15);

impl CampaignSpec {
    /// Adds the fault of `--long-cut`, if that is given, to a generated schedule.
    pub(super) fn with_long_cut(
        &self,
        mut schedule: Schedule,
        params: &ScheduleParams,
    ) -> Result<Schedule, BadArguments> {
        let Some(length) = self.args.long_cut else { return Ok(schedule) };
        let bad =
            |allowed: String| BadArguments::field("--long-cut", format_duration(length), allowed);
        let needed = BEFORE_LONG_CUT + length + AFTER_LONG_CUT;
        if self.time_limit < needed {
            let needed = format_duration(needed);
            return Err(bad(format!("a shorter cut, or --time-limit {needed} or more")));
        }
        let at_ms = BEFORE_LONG_CUT.as_millis() as u64;
        let fault = ClientCut { nodes: (0..params.nodes).map(NodeNumber).collect() }.into();
        let index = schedule.faults.partition_point(|planned| planned.at_ms < at_ms);
        schedule.faults.insert(index, Planned::new(at_ms, length.as_millis() as u64, fault));
        match schedule.check(params) {
            Ok(()) => Ok(schedule),
            Err(error) => {
                Err(bad(format!("a shorter cut, or no nemesis that loses disks: {error}")))
            }
        }
    }
}
