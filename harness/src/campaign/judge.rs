//! The end of every campaign: checks the history, writes the reports and prints the verdict.

use cartwheel_campaign::driver::{
    AdditionTraces, Against, CampaignPlan, Findings, Results, Run, Totals,
};
use cartwheel_checker::{Value, Verdict, cart, cas_register, writable};

use super::{
    args::CampaignArgs,
    key_traces::{self, KeyTraces},
};
use crate::{
    history::FaultInterval,
    progress::say,
    report::{self, Explained},
    run_dir::RunDir,
    words::relative,
};

/// What is known beside the history.
#[derive(Debug, Default)]
pub(super) struct Observations<'a> {
    pub(super) faults: Vec<FaultInterval>,
    pub(super) unexpected_errors: Vec<String>,
    pub(super) violation: Option<String>,
    pub(super) key_traces: Option<KeyTraces<'a>>,
    pub(super) against: Option<Against>,
    /// The name of the store, if it is not Cartwheel.
    pub(super) target: Option<String>,
    /// Whether that store promises that no read is stale.
    pub(super) fresh_reads: bool,
    /// Tries the flags and seed of a failed campaign in the simulator, and describes the result.
    pub(super) reproduce: Option<fn(&CampaignArgs, u64) -> String>,
}

/// Checks the history on disk, writes the reports and prints the verdict.
pub(super) fn check_history(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    dir: &RunDir,
    run: Run,
    judged: Observations<'_>,
) -> anyhow::Result<Totals> {
    let history = dir.join("history.jsonl");
    if plan.workload.is_cas() {
        let check = cas_register::check_file(&history, &Value::Nil);
        let mut results = Results::new(plan, run, findings(args, plan, dir, check, &judged));
        results.against = judged.against;
        results.target = judged.target;
        return publish(args, dir, &results, &judged.faults);
    }
    let mut found = findings(args, plan, dir, cart::check_file(&history), &judged);
    if judged.fresh_reads {
        found.check.require_fresh_reads();
    }
    let are_faults_known = judged.against.as_ref().is_none_or(|against| against.are_faults_known);
    let mut quorums = plan
        .quorums(args.fallback_after()?)
        .filter(|_| are_faults_known && judged.target.is_none());
    if let Some(quorums) = quorums.as_mut().filter(|_| judged.against.is_some()) {
        // The plan knows neither the zones nor the timers of a cluster that already runs.
        quorums.sloppy = None;
    }
    let always_writable = quorums.map(|quorums| writable::check_file(&history, &quorums));
    found.always_writable = always_writable.transpose()?;
    if let Some(traces) = &judged.key_traces {
        found.lives = key_traces::of_anomalies(&found.check, traces);
    }
    let mut results = Results::new(plan, run, found);
    results.against = judged.against;
    results.target = judged.target;
    if let Some(reproduce) = judged.reproduce
        && results.check.valid == Verdict::Invalid
    {
        say("trying to reproduce the failure in the simulator");
        results.simulated = Some(reproduce(args, plan.seed));
    }
    publish(args, dir, &results, &judged.faults)
}

/// Returns the findings that every workload has.
fn findings<C>(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    dir: &RunDir,
    check: C,
    judged: &Observations<'_>,
) -> Findings<C> {
    // The file that was given may be another by then (through store/latest): name the copy of it.
    let schedule = args.schedule.as_ref().map(|_| relative(&dir.join("schedule.json")));
    Findings {
        check,
        lives: AdditionTraces::new(),
        always_writable: None,
        unexpected_errors: judged.unexpected_errors.clone(),
        violation: judged.violation.clone(),
        mutant: args.mutant(),
        command: CampaignArgs { schedule, ..args.clone() }.command(plan.seed),
    }
}

/// Writes the results and the reports, and prints the verdict.
fn publish<C: Explained>(
    args: &CampaignArgs,
    dir: &RunDir,
    results: &Results<C>,
    faults: &[FaultInterval],
) -> anyhow::Result<Totals> {
    let summary = report::write(dir, results, args.on, args.flags_beside_schedule(), faults)?;
    dir.write_edn()?;
    say("");
    summary.print(args.verbose);
    Ok(results.check.totals())
}
