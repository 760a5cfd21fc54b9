//! The history of a campaign: begins and ends it, checks it, and reports the verdict.

use std::collections::BTreeSet;

use anyhow::Context as _;
use cartwheel_campaign::{
    audit::Audit,
    executor::{Against, CampaignPlan, Check as _, Ending, Record, Results, Run, Setup, Totals},
    fault::NodeNumber,
    history::{FaultInterval, Recorder},
    progress::say,
    words::relative,
};
use cartwheel_checker::{Value, Verdict, cart, cas_register};
use cartwheel_report::{Explained, brief, run_dir::RunDir};

use super::{
    args::CampaignSpec,
    context::RunContext,
    key_traces::{self, KeyTraces},
    network,
};
use crate::cluster::process::{Hosts, NetworkReport};

/// The name of the history file.
pub(super) const HISTORY: &str = "history.jsonl";

/// What is known beside the history.
#[derive(Debug, Default)]
pub(super) struct Observations<'a> {
    /// The measurements of the kernel network, if there is one.
    pub(super) network: Option<NetworkReport>,
    pub(super) audit: Option<Audit>,
    pub(super) unexpected_errors: Vec<String>,
    pub(super) violation: Option<String>,
    pub(super) lost_host: Option<String>,
    pub(super) killed_nodes: BTreeSet<NodeNumber>,
    pub(super) key_traces: Option<KeyTraces<'a>>,
    pub(super) against: Option<Against>,
    /// The name of the store, if it is not Cartwheel.
    pub(super) target: Option<String>,
    /// Remarks on the campaign that have been printed, and that the HTML report repeats.
    pub(super) notices: Vec<String>,
    /// Tries the flags and seed of a failed campaign in the simulator, and describes the result.
    pub(super) reproduce: Option<fn(&CampaignSpec, u64) -> String>,
}

/// Creates the history in `dir`, with `setup` as its first event.
pub(super) fn begin_history(dir: &RunDir, setup: &Setup) -> anyhow::Result<Recorder> {
    let path = dir.join(HISTORY);
    let recorder = Recorder::create(&path).with_context(|| path.display().to_string())?;
    setup.record(&recorder);
    Ok(recorder)
}

/// Ends the history, checks it on disk, prints the verdict and writes the reports.
pub(super) fn check_history(
    spec: &CampaignSpec,
    plan: &CampaignPlan,
    context: &RunContext<'_>,
    recorder: Recorder,
    mut run: Run,
    seen: &Observations<'_>,
) -> anyhow::Result<Totals> {
    let dir = &context.dir;
    let history = dir.join(HISTORY);
    let mut unexpected_errors = seen.unexpected_errors.clone();
    if let Some(report) = &seen.network {
        network::discount_idle_faults(report, &mut run, &recorder);
        let written = dir.write_json("network.json", report);
        unexpected_errors.extend(written.err().map(|error| format!("{error:#}")));
        network::describe(report).inspect(|line| say(line));
    }
    let faults = recorder.faults();
    let violation = seen.violation.clone();
    let lost_host = seen.lost_host.clone();
    let mut ending = Ending { unexpected_errors, violation, lost_host, ..Ending::new(plan, &run) };
    ending.killed_nodes = seen.killed_nodes.clone();
    ending.observed_faults = Some(cartwheel_report::count_faults(&faults));
    ending.is_live = !spec.platform.is_simulated();
    if ending.is_live && plan.workload.has_carts() {
        let not_run = |why: &str| Audit { not_run: Some(why.to_owned()), ..Audit::default() };
        ending.audit = seen.audit.clone().or(spec.why_not_audited().map(not_run));
    }
    ending.record(&recorder);
    let written = recorder.finish();
    context.release_reserve();
    // The simulator's finding does not wait for the check of a long history.
    if let Some(what) = &ending.violation {
        let unchecked = cart::check(&[]).totals();
        context.report_violation(Totals { verdict: Verdict::Invalid, ..unchecked }, what);
    }

    let mut record = Record::read(&history, &[]);
    // The events that reached the disk may still prove a violation, and so may the lost last one.
    if let Err(error) = written {
        ending
            .missing_evidence
            .insert(0, format!("{HISTORY} was not written to the disk: {error}"));
        record.ending = ending;
    }
    // The file that was given may be another by then (through store/latest): name the copy of it.
    let mut rerun = spec.clone();
    rerun.args.schedule = spec.args.schedule.as_ref().map(|_| relative(&dir.join("schedule.json")));
    let command = rerun.command(plan.seed);
    let on_violation = |totals, what: &str| context.report_violation(totals, what);
    if plan.workload.is_cas() {
        let check = cas_register::check_file(&history, &Value::Nil);
        let judged = brief::judge(check, record, on_violation);
        return publish(spec, dir, Results::new(plan, run, judged, command), &faults, seen);
    }
    let judged = brief::judge(cart::check_file(&history), record, on_violation);
    let mut results = Results::new(plan, run, judged, command);
    if let Some(traces) = &seen.key_traces {
        results.traces = key_traces::of_anomalies(&results.judged.check, traces);
    }
    if let Some(reproduce) = seen.reproduce
        && results.judged.check.valid == Verdict::Invalid
    {
        say("trying to reproduce the failure in the simulator");
        results.simulated = Some(reproduce(spec, plan.seed));
    }
    publish(spec, dir, results, &faults, seen)
}

/// Prints the verdict, and writes the results and the reports.
fn publish<C: Explained>(
    spec: &CampaignSpec,
    dir: &RunDir,
    results: Results<C>,
    faults: &[FaultInterval],
    seen: &Observations<'_>,
) -> anyhow::Result<Totals> {
    let against = seen.against.clone();
    let target = seen.target.clone();
    let results = Results { against, target, mutant: spec.mutant(), ..results };
    let counters = seen.network.as_ref().and_then(network::describe);
    let mut notices = seen.notices.clone();
    notices.extend([spec.rate_notice(), spec.http_notice(), counters].into_iter().flatten());
    let secrets = spec.platform.hosts().map(Hosts::secrets).unwrap_or_default();
    cartwheel_report::write(
        dir,
        &results,
        (spec.platform.kind(), &secrets),
        spec.flags_beside_schedule(),
        faults,
        &notices,
        spec.args.verbose,
    )?;
    Ok(results.judged.totals())
}
