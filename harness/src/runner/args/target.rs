//! `--target`: the defaults that a target file gives the flags, and the faults that it allows.

use cartwheel_args::format_duration;
use cartwheel_campaign::{
    fault::{Fault, Nemesis, NodeNumber, Rejoin},
    schedule::{MIN_MEMBERS, Planned, Schedule},
};

use super::{BadArguments, CampaignSpec};
use crate::cluster::third_party::{TargetFile, WORKLOADS};

impl CampaignSpec {
    /// Returns the arguments with the defaults of a target file.
    pub(super) fn with_target_applied(&self, file: &TargetFile) -> Self {
        let mut spec = self.clone();
        if !self.typed.is_given("--workload") {
            spec.workload = file.workloads()[0];
        }
        if !self.typed.is_given("--nodes") && self.args.schedule.is_none() {
            spec.nodes = file.nodes.unwrap_or(self.nodes);
        }
        let has_nemeses = self.typed.is_given("--nemesis")
            || self.args.schedule.is_some()
            || self.args.single_faults;
        if !has_nemeses && !file.faults.is_empty() {
            spec.nemesis.0.push(Nemesis::COMMAND);
        }
        // The plan needs a write quorum that fits the cluster, although no adapter sees it.
        spec.w = (spec.nodes == 1).then_some(1);
        spec
    }

    /// Checks that the target file provides for the workload and the nemeses.
    pub(super) fn check_target(&self) -> Result<(), BadArguments> {
        let Some(file) = self.platform.target() else { return Ok(()) };
        self.platform.check_nemeses(&self.nemesis.0)?;
        if !file.workloads().contains(&self.workload) {
            let names: Vec<_> = file.workloads().iter().map(|workload| workload.name()).collect();
            let mut allowed = format!("{}, given the target's `operations`", names.join(" or "));
            if let Some((workload, needed)) = WORKLOADS.iter().find(|it| it.0 == self.workload) {
                allowed += &format!("; {workload} needs {needed:?}");
            }
            return Err(BadArguments::field("--workload", self.workload, allowed));
        }
        let wipes = self.nemesis.0.contains(&Nemesis::WIPE);
        let min_nodes = MIN_MEMBERS.max(file.may_lose_disks + 1);
        let why = if wipes && file.may_lose_disks == 0 {
            "'wipe' needs `may_lose_disks` in the target file: how many lost disks the store \
             promises to survive"
                .to_owned()
        } else if wipes && usize::from(self.nodes) < min_nodes {
            format!("'wipe' needs --nodes {min_nodes} or more for this target")
        } else if self.nemesis.0.contains(&Nemesis::COMMAND) && file.faults.is_empty() {
            "'command' needs a [[fault]] table in the target file".to_owned()
        } else {
            return Ok(());
        };
        Err(BadArguments(format!("the nemesis {why}")))
    }

    /// Checks the user-defined faults of a schedule against the target file, and labels its wipes
    /// as replacements: the other ways to rejoin are Cartwheel's.
    pub(super) fn fitted_to_target(
        &self,
        mut schedule: Schedule,
    ) -> Result<Schedule, BadArguments> {
        let Some(file) = self.platform.target() else { return Ok(schedule) };
        for planned in &mut schedule.faults {
            if let Fault::Wipe(wipe) = &mut planned.fault {
                wipe.way = Rejoin::Replace;
            }
        }
        file.faults.check(&schedule).map_err(|why| {
            BadArguments(format!("--schedule does not fit the target file: {why}"))
        })?;
        Ok(schedule)
    }

    /// Whether the user-defined faults leave the other nemeses too little time for long faults.
    pub(in crate::runner) fn commands_displace_long_faults(
        &self,
        seed: u64,
    ) -> Result<bool, BadArguments> {
        let params = self.schedule_params();
        let is_generated = self.args.schedule.is_none() && !params.nemeses.is_empty();
        Ok(is_generated && params.lacks_long_faults(self.command_faults(seed)?.1))
    }

    /// Draws the user-defined faults, and returns them with the milliseconds that they take.
    ///
    /// A command may fail on a node that another fault has hit, so they run before all others. They
    /// get an equal share of the time limit, but at least enough for each to run once.
    pub(super) fn command_faults(&self, seed: u64) -> Result<(Vec<Planned>, u64), BadArguments> {
        let has_commands = self.nemesis.0.contains(&Nemesis::COMMAND);
        let Some(file) = self.platform.target().filter(|_| has_commands) else {
            return Ok((Vec::new(), 0));
        };
        let share = self.time_limit / self.nemesis.0.len() as u32;
        let time = share.max(file.faults.longest_round(self.args.fault_every)).min(self.time_limit);
        let nodes: Vec<_> = (0..self.nodes.into()).map(NodeNumber).collect();
        let faults =
            file.faults.schedule(seed, &nodes, self.args.fault_every, time).map_err(|why| {
                let allowed = format!("enough time for the target's faults: {why}");
                BadArguments::field("--time-limit", format_duration(self.time_limit), allowed)
            })?;
        Ok((faults, time.as_millis() as u64))
    }
}
