//! The flags `--network` and `--long-cut`: which faults each network can carry out.

use std::time::Duration;

use cartwheel_args::format_duration;

use super::{Backend, BadArguments, CampaignArgs};
use crate::{
    cluster::process::NetworkKind,
    fault::{ClientCut, Need, Nemesis, NodeNumber},
    schedule::{Planned, Schedule, ScheduleParams},
};

/// The time before a long cut, in which the clients connect to the nodes.
const BEFORE_LONG_CUT: Duration = Duration::from_secs(5);
/// The minimum time after a long cut. It exceeds the time for which a fault excuses failed writes.
const AFTER_LONG_CUT: Duration = Duration::from_secs(15);

/// The nemeses that a kernel network cannot carry out, and why.
const NEED_PROXY: [(&str, &str); 5] = [
    ("slow", "only the proxy delays traffic"),
    ("impostor", "the impostor's cluster runs on loopback"),
    ("readdress", "a node's namespace has one address"),
    ("clone", "a node's namespace has one address"),
    ("zone-destroy", "`init` does not spread the bucket of carts across zones"),
];

impl CampaignArgs {
    /// Checks that the network fits the other flags and can carry out these nemeses.
    pub(super) fn check_network(&self, nemeses: &[&Nemesis]) -> Result<(), BadArguments> {
        if self.network != NetworkKind::Kernel {
            return match nemeses.iter().find(|nemesis| nemesis.needs(Need::KernelNetwork)) {
                Some(name) => Err(BadArguments::Unusable(format!(
                    "{name} needs nftables: use --network kernel"
                ))),
                None => Ok(()),
            };
        }
        let is_named = |name: &str| nemeses.iter().any(|nemesis| nemesis.name == name);
        let allowed = if self.on == Backend::Simulator {
            "no such flag with --on simulator".to_owned()
        } else if self.workload.uses_gateways() {
            format!("proxy, because the clients of --workload {} do not support TLS", self.workload)
        } else if let Some((name, why)) = NEED_PROXY.iter().find(|(name, _)| is_named(name)) {
            format!("proxy, or no nemesis {name}, because {why}")
        } else {
            return Ok(());
        };
        Err(BadArguments::Field { field: "--network", value: "kernel".to_owned(), allowed })
    }

    /// Adds the fault of `--long-cut`, if that is given, to a generated schedule.
    pub(super) fn with_long_cut(
        &self,
        mut schedule: Schedule,
        params: &ScheduleParams,
    ) -> Result<Schedule, BadArguments> {
        let Some(length) = self.long_cut else { return Ok(schedule) };
        let bad = |allowed| BadArguments::Field {
            field: "--long-cut",
            value: format_duration(length),
            allowed,
        };
        let needed = BEFORE_LONG_CUT + length + AFTER_LONG_CUT;
        if self.time_limit < needed {
            let needed = format_duration(needed);
            return Err(bad(format!("a shorter cut, or --time-limit {needed} or more")));
        }
        let at_ms = BEFORE_LONG_CUT.as_millis() as u64;
        let fault = ClientCut { nodes: (0..params.nodes).map(NodeNumber).collect() }.into();
        let index = schedule.faults.partition_point(|planned| planned.at_ms < at_ms);
        schedule.faults.insert(index, Planned { at_ms, for_ms: length.as_millis() as u64, fault });
        match schedule.check(params) {
            Ok(()) => Ok(schedule),
            Err(error) => {
                Err(bad(format!("a shorter cut, or no nemesis that loses disks: {error}")))
            }
        }
    }
}
