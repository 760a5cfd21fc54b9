//! The results of a campaign, as `results.json` and as a table.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use cartwheel_checker::{Verdict, cart, writable::Writable};
use serde::Serialize;

use crate::{
    driver::{CampaignPlan, Run, evidence},
    fault::NEMESES,
};

/// The number of items that the table names of a list.
const MAX_NAMED: usize = 3;

/// Per-node traces of additions, by add_id.
pub type AdditionTraces = BTreeMap<String, Vec<String>>;

/// The contents of `results.json`: the checker's results and the campaign that they are about.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// The results of the checker `cart`. The verdict is the campaign's: if something is `missing`,
    /// or a node ended by itself, a valid history becomes an unknown one.
    #[serde(flatten)]
    pub check: cart::Results,
    /// Whether writes were taken whenever there was a quorum for them; missing if that was not
    /// judged. It is part of the verdict.
    pub always_writable: Option<Writable>,
    /// The seed from which everything random followed.
    pub seed: u64,
    /// The workload of the clients.
    pub workload: &'static str,
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// How long clients worked, in seconds.
    pub time_limit_s: u64,
    /// How many faults of each nemesis changed something, and how many membership changes were
    /// completed: `joins-completed` and so on.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of quiet points that were reached.
    pub quiet_points: u64,
    /// The time from healing to quiet, in milliseconds.
    pub quiet_after_ms: Option<u64>,
    /// The number of acknowledged additions that were on fewer nodes than their quorum right after
    /// healing, before hints were handed over; missing if that could not be seen, or if disks were
    /// lost or members changed. It is no part of the verdict, which rests on what is lost in the
    /// end.
    #[serde(rename = "thin-count")]
    pub under_replicated_count: Option<u64>,
    /// Why the history cannot tell whether the promise was kept.
    pub missing: Vec<String>,
    /// Nodes that ended although no fault ended them.
    pub mishaps: Vec<String>,
    /// The property that a step of a simulated cluster has violated.
    pub violation: Option<String>,
    /// What became of the first additions with which something is wrong, node by node, by add_id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lives: AdditionTraces,
    /// Whether simulated clusters fail with the same flags: the command that shows it, or how many
    /// were tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub simulated: Option<String>,
    /// The rule that the nodes broke on purpose.
    pub mutant: Option<String>,
    /// The command that repeats the campaign.
    pub command: String,
}

/// Everything that is known of a campaign beside its plan and its course.
#[derive(Debug)]
pub struct Findings {
    /// The results of the checker `cart`.
    pub check: cart::Results,
    /// The results of the checker `writable`, if writes are judged by it.
    pub always_writable: Option<Writable>,
    /// Nodes that ended although no fault ended them.
    pub mishaps: Vec<String>,
    /// The property that a step of a simulated cluster has violated.
    pub violation: Option<String>,
    /// What became of the first additions with which something is wrong.
    pub lives: AdditionTraces,
    /// The rule that the nodes broke on purpose.
    pub mutant: Option<String>,
    /// The command that repeats the campaign.
    pub command: String,
}

impl Results {
    /// Puts everything together, and reaches the verdict.
    pub fn new(plan: &CampaignPlan, run: Run, found: Findings) -> Self {
        let Findings { mut check, always_writable, mishaps, violation, lives, mutant, command } =
            found;
        let mut missing = run.final_phase.missing;
        if missing.is_empty() {
            missing = evidence::missing_evidence(plan, &run.faults, check.acknowledged_count);
        }
        let doubts: Vec<_> = missing.iter().chain(&mishaps).cloned().collect();
        if !doubts.is_empty() {
            check.valid = check.valid.and(Verdict::Unknown);
            let error = check.error.into_iter().chain(doubts).collect::<Vec<_>>().join("; ");
            check.error = Some(error);
        }
        let is_refused = always_writable.as_ref().is_some_and(|found| found.refused_count > 0);
        if is_refused || violation.is_some() {
            check.valid = Verdict::Invalid;
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            check,
            always_writable,
            seed: plan.seed,
            workload: plan.workload.name(),
            nodes: plan.schedule.nodes,
            time_limit_s: plan.time_limit.as_secs(),
            faults: NEMESES
                .iter()
                .map(|nemesis| (nemesis.name, 0))
                .chain(run.faults)
                .chain(run.completed)
                .collect(),
            quiet_points: run.quiet_points,
            under_replicated_count: run.final_phase.under_replicated,
            quiet_after_ms: run.final_phase.quiet_after.map(millis),
            missing,
            mishaps,
            violation,
            lives,
            simulated: None,
            mutant,
            command,
        }
    }

    /// The verdict and what it rests on, one line each.
    pub fn table(&self) -> String {
        let check = &self.check;
        let mut table = String::new();
        let mut row = |name: &str, value: String| {
            // Writing to a string cannot fail.
            let _ = writeln!(table, "  {name:<14} {value}");
        };
        row("verdict", check.valid.to_string().to_uppercase());
        row("additions", {
            let acknowledged = check.acknowledged_count;
            let attempts = check.attempt_count;
            format!(
                "{acknowledged} acknowledged of {attempts} attempted, {} carts",
                check.cart_count
            )
        });
        for (name, count, list) in [
            ("lost", check.lost_count, &check.lost),
            ("resurrected", check.resurrected_count, &check.resurrected),
            ("duplicated", check.duplicated_count, &check.duplicated),
            ("phantom", check.phantom_count, &check.phantom),
            ("denied", check.denied_count, &check.denied),
            ("stale strict", check.stale_strict_count, &check.stale_strict),
        ] {
            row(name, named(count, list));
        }
        let diverged: Vec<_> = check.diverged.iter().map(|cart| cart.cart.clone()).collect();
        row("diverged", named(check.diverged_count, &diverged));
        row("stale", {
            let worst = check.worst_stale_latency_ms;
            format!("{} in sloppy reads, the worst for {worst} ms (allowed)", check.stale_count)
        });
        row("sessions", {
            let written = check.read_your_writes_count;
            let seen = check.monotonic_reads_count;
            format!("{written} missed by who wrote them, {seen} by who had seen them (allowed)")
        });
        row("recovered", format!("{} of unknown outcome (allowed)", check.recovered_count));
        let faults: Vec<_> = self
            .faults
            .iter()
            .filter(|(_, n)| **n > 0)
            .map(|(name, n)| format!("{n} {name}"))
            .collect();
        row("faults", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") });
        if self.quiet_points > 0 {
            row("quiet points", self.quiet_points.to_string());
        }
        row("availability", {
            let fraction = check.availability.ok_fraction.unwrap_or(0.0) * 100.0;
            let gap = check.availability.longest_gap_ms.unwrap_or(0.0);
            format!("{fraction:.2} % of writes acknowledged, longest gap {gap:.0} ms")
        });
        if let Some(Writable { judged_count, refused_count, .. }) = &self.always_writable {
            let quorum = "writes for which a quorum was there";
            row("refused", format!("{refused_count} of {judged_count} {quorum}"));
        }
        if let Some(ms) = self.quiet_after_ms {
            row("quiet after", format!("{ms} ms"));
        }
        if let Some(under_replicated) = self.under_replicated_count {
            row(
                "thin",
                format!(
                    "{under_replicated} on fewer nodes than their quorum before quiet (allowed)"
                ),
            );
        }
        self.reasons(&mut row);
        row("again", self.command.clone());
        table
    }

    /// Why the verdict is what it is, and how the failure comes about.
    fn reasons(&self, row: &mut impl FnMut(&str, String)) {
        if let Some(violation) = &self.violation {
            row("violation", violation.clone());
        }
        if let Some(error) = &self.check.error {
            row("because", error.clone());
        }
        if let Some((add_id, entry_events)) = self.lives.first_key_value() {
            row("life", format!("of {add_id}, node by node"));
            entry_events.iter().for_each(|line| row("", line.clone()));
        }
        if let Some(simulated) = &self.simulated {
            row("simulated", simulated.clone());
        }
    }
}

/// A count with the first items that it is of.
fn named(count: u64, list: &[String]) -> String {
    if count == 0 {
        return "0".to_owned();
    }
    let more = if list.len() > MAX_NAMED { ", …" } else { "" };
    format!(
        "{count}: {}{more}",
        list.iter().take(MAX_NAMED).cloned().collect::<Vec<_>>().join(", ")
    )
}
