//! `--schedule`: reads a schedule file, and adopts its seed, cluster and time limit.

use std::path::Path;

use anyhow::{Context as _, ensure};
use cartwheel_campaign::schedule::Schedule;

use super::{BadArguments, CampaignSpec, MAX_NODES, MAX_ZONES, Nemeses, parse_time_limit};

impl CampaignSpec {
    /// Returns the arguments with the values of the schedule file, if there is one.
    pub(super) fn with_schedule_applied(&self) -> Result<Self, BadArguments> {
        let Some(path) = &self.args.schedule else { return Ok(self.clone()) };
        Schedule::read(path)
            .and_then(|file| self.with_cluster_of(&file))
            .map_err(|why| unusable(path, &why))
    }

    /// Returns the arguments with a schedule's nemeses, and with its seed, nodes, zones and time
    /// limit unless flags set them.
    pub(in crate::runner) fn with_cluster_of(&self, schedule: &Schedule) -> anyhow::Result<Self> {
        let count = |field: &str, count: usize, max: u16| {
            ensure!((1..=max.into()).contains(&count), "{field} is {count}; expected 1 to {max}");
            Ok(count as u16)
        };
        let mut spec = self.clone();
        spec.schedule_file = Some(schedule.clone());
        spec.seed = self.seed.or(Some(schedule.seed));
        spec.nemesis = Nemeses(schedule.nemeses());
        if !self.typed.is_given("--nodes") {
            spec.nodes = count("nodes", schedule.nodes, MAX_NODES)?;
        }
        if !self.typed.is_given("--zones") {
            spec.zones = count("zones", schedule.zones, MAX_ZONES)?;
        }
        if !self.typed.is_given("--time-limit") {
            let limit = parse_time_limit(&format!("{}ms", schedule.time_limit_ms));
            spec.time_limit = limit.map_err(anyhow::Error::msg).context("time_limit_ms")?;
        }
        Ok(spec)
    }

    /// Returns the schedule of a file, with the seed and the time limit of this run.
    pub(super) fn replayed(
        &self,
        path: &Path,
        schedule: &Schedule,
        seed: u64,
    ) -> Result<Schedule, BadArguments> {
        let params = self.schedule_params();
        schedule.check(&params).map_err(|why| unusable(path, &why.into()))?;
        Ok(Schedule { seed, time_limit_ms: params.time_limit_ms, ..schedule.clone() })
    }
}

fn unusable(path: &Path, why: &anyhow::Error) -> BadArguments {
    let allowed = format!("a readable schedule.json that fits this cluster ({why:#})");
    BadArguments::field("--schedule", path.display(), allowed)
}
