//! The verdict of a campaign, computed from its history alone.
//!
//! The history begins with a [`Setup`] and ends with an [`Ending`], which contain whatever the
//! operations and faults do not show. A campaign, a later check of its history and a seed of
//! `cartwheel simulate` all get their findings from [`Judged::new`], so they cannot disagree.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    str::FromStr,
};

use cartwheel_checker::{
    Event, Process, ReadError, Verdict, cart, cas_register,
    writable::{self, Quorums, Writable},
};
use cartwheel_monitors::Guarantee;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    audit::Audit,
    executor::{
        CampaignPlan, Check, Cutovers, Monitored, Run, SlaResults, Totals, WriteGapResults,
        evidence, write_gap::Gaps,
    },
    fault::NodeNumber,
    history::{History, Recorder, read_events},
    workload::Workload,
};

/// The event whose value is a [`Setup`].
const SETUP: &str = "setup";
/// The event whose value is an [`Ending`].
const END: &str = "end";
/// Why nothing follows from the events of a campaign's history that skips an index.
const LOST_EVENT: &str = "the history has lost an event";
/// Why a monitor has no verdict.
const NOT_EXERCISED: &str = "no request exercised it";

/// A property that must have been judged for a valid verdict.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "&str")]
pub enum Required {
    /// Writes succeed whenever a quorum is available.
    Availability,
    /// Every acknowledged addition is on W disks.
    Copies,
    /// The guarantee of a monitor, which runs only if it is required.
    Monitor(Guarantee),
}

/// How a history must be judged. It is decided before the first operation.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub struct Setup {
    /// The workload of the clients.
    pub workload: Option<Workload>,
    /// The number of clients; 0 if unknown. Process `p` belongs to client `p` modulo this number.
    pub concurrency: u64,
    /// The timeout of the clients' operations, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The minimum number of acknowledged additions or register writes for a valid verdict.
    pub min_additions: u64,
    /// Whether the store promises that no read is stale.
    pub fresh_reads: bool,
    /// The properties that must have been judged.
    pub require: Vec<Required>,
    /// The longest allowed time between two acknowledged writes, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_write_gap_ms: Option<u64>,
    /// The members, zones and quorums by which availability is judged.
    pub quorums: Option<Quorums>,
    /// Why there are no `quorums`, although the workload has carts.
    pub not_judged: Option<String>,
    /// Whether the nodes may be on other machines, whose stalls the history lacks.
    #[serde(rename = "remote?", skip_serializing_if = "std::ops::Not::not")]
    pub is_remote: bool,
}

/// What the harness observed besides operations and faults.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub struct Ending {
    /// The reasons why the history is inconclusive.
    pub missing_evidence: Vec<String>,
    /// Unexpected node exits and errors.
    pub unexpected_errors: Vec<String>,
    /// The property that a step of a simulated cluster or of a replay has violated.
    pub violation: Option<String>,
    /// Why the harness lost a remote host. That may have happened at any time, so neither
    /// availability nor the SLA is judged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_host: Option<String>,
    /// The nodes that another program has ended, such as a CI runner or the OOM killer. No fault in
    /// the history excuses that, so neither availability nor the SLA is judged.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub killed_nodes: BTreeSet<NodeNumber>,
    /// The largest step of the machine's wall clock, in seconds. Nodes may then refuse the
    /// clients' add_ids, so neither availability nor the SLA is judged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_step_s: Option<u64>,
    /// Whether the SLA was met, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sla: Option<SlaResults>,
    /// The findings of the disk audit, in a live campaign with carts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<Audit>,
    /// The number of faults that took effect, by nemesis name. The events also show the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_faults: Option<BTreeMap<String, u64>>,
    /// The layout changes that took effect, on a live cluster that the harness started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutovers: Option<Cutovers>,
    /// Whether the nodes were real processes.
    #[serde(rename = "live?", skip_serializing_if = "std::ops::Not::not")]
    pub is_live: bool,
    /// How the nodes compared with the model, if they followed one of its paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replayed>,
}

/// How real nodes compared with the model on one of its paths.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub struct Replayed {
    /// The number of steps after which they matched, with those before and after the path itself.
    pub step_count: u64,
    /// Whether that was every step.
    #[serde(rename = "complete?")]
    pub is_complete: bool,
    /// Where a saved path ended early, because its next step no longer exists.
    pub ended_early: Option<String>,
    /// The first difference.
    pub difference: Option<Difference>,
}

/// The messages, replies and records in which real nodes differed from the model.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Difference {
    /// The step after which they did.
    pub step: String,
    /// What only the model had.
    pub model: Vec<String>,
    /// What only the nodes had.
    pub nodes: Vec<String>,
}

/// Everything in a history that the verdict needs besides the workload's checker. The default
/// stands for a history without a [`Setup`].
#[derive(Debug, Default)]
pub struct Record {
    /// The first event.
    pub setup: Setup,
    /// The last event.
    pub ending: Ending,
    /// The results of the availability checker; `None` if the setup does not call for it.
    pub writable: Option<Writable>,
    /// The gaps between acknowledged writes; `None` if the setup does not limit them.
    pub write_gap: Option<WriteGapResults>,
    /// The results of the required monitors.
    pub monitors: Vec<Monitored>,
    /// Why the history is malformed or incomplete.
    pub error: Option<String>,
    /// Whether a campaign's history skips an index. The lost event may have been the one that
    /// proves an anomaly, or the one that excuses it.
    pub has_lost_event: bool,
}

/// The overall verdict on a history, and the findings behind it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Judged<C = cart::Results> {
    /// The results of the workload's checker, with the overall verdict.
    #[serde(flatten)]
    pub check: C,
    /// Whether writes succeeded whenever a quorum was reachable; `None` if nothing claims that.
    pub always_writable: Option<Writable>,
    /// Whether the gaps between acknowledged writes stayed within their limit, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_gap: Option<WriteGapResults>,
    /// The results of the required monitors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub monitors: Vec<Monitored>,
    /// The harness's observations.
    #[serde(flatten)]
    pub ending: Ending,
    /// The properties that had to be judged.
    pub require: Vec<Required>,
}

/// The verdict on an in-memory history, by the checker that its workload calls for.
#[derive(Debug)]
pub enum Judgement {
    /// The workload has carts.
    Carts(Box<Judged<cart::Results>>),
    /// The workload has registers.
    Registers(Box<Judged<cas_register::Results>>),
}

impl Required {
    /// Returns the clause with which a headline says that this property was not judged.
    pub fn note(self, why: &str) -> String {
        match self {
            Self::Availability => format!("availability was not judged: {why}"),
            Self::Copies => format!("copies were not judged: {why}"),
            Self::Monitor(guarantee) => format!("'{}' was not judged: {why}", guarantee.name()),
        }
    }

    /// Whether it is the guarantee of a monitor.
    pub fn is_monitor(&self) -> bool {
        matches!(self, Self::Monitor(_))
    }
}

impl From<Required> for &str {
    fn from(property: Required) -> Self {
        match property {
            Required::Availability => "availability",
            Required::Copies => "copies",
            Required::Monitor(guarantee) => guarantee.name(),
        }
    }
}

impl FromStr for Required {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let monitors = Guarantee::ALL.iter().copied().map(Self::Monitor);
        let mut all = [Self::Availability, Self::Copies].into_iter().chain(monitors);
        let names: Vec<&str> = all.clone().map(Into::into).collect();
        all.find(|property| <&str>::from(*property) == name)
            .ok_or_else(|| cartwheel_args::unknown_name("property", name, &names))
    }
}

impl TryFrom<String> for Required {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        name.parse()
    }
}

impl Setup {
    /// Returns the setup that an event records; `None` for other or malformed events.
    pub fn from_event(event: &Event) -> Option<Self> {
        parse(event, SETUP)?.ok()
    }

    /// Returns the setup of a campaign, with its quorums or the reason why it has none.
    pub fn new(plan: &CampaignPlan, quorums: Result<Quorums, String>) -> Self {
        Self {
            workload: Some(plan.workload),
            concurrency: plan.concurrency,
            timeout_ms: Some(plan.timeout.as_millis() as u64),
            min_additions: plan.min_additions,
            not_judged: quorums.clone().err().filter(|_| plan.workload.has_carts()),
            quorums: quorums.ok(),
            ..Self::default()
        }
    }

    /// Records the first event of a history.
    pub fn record(&self, recorder: &Recorder) {
        record(recorder, SETUP, self);
    }
}

impl Ending {
    /// Returns what the executor observed in a run.
    pub fn new(plan: &CampaignPlan, run: &Run) -> Self {
        let mut missing = run.final_phase.missing.clone();
        if missing.is_empty() {
            missing = evidence::missing_evidence(plan, run);
        }
        let mut sla = plan.sla.map(|sla| sla.judge(&run.samples));
        if sla.is_some() && run.clock_step_s.is_some() {
            sla = None;
            missing.push("the SLA was not judged, because the wall clock stepped".to_owned());
        }
        Self {
            missing_evidence: missing,
            clock_step_s: run.clock_step_s,
            sla,
            cutovers: run.cutovers,
            ..Self::default()
        }
    }

    /// Records the last event of a history.
    pub fn record(&self, recorder: &Recorder) {
        record(recorder, END, self);
    }

    /// Returns how the cluster was disturbed from outside, if it was: briefly, and in detail.
    fn interference(&self) -> Option<(&'static str, String)> {
        if let Some(why) = &self.lost_host {
            return Some(("a host was lost", why.clone()));
        }
        if self.killed_nodes.is_empty() {
            return None;
        }
        let nodes: Vec<_> = self.killed_nodes.iter().map(ToString::to_string).collect();
        let why = format!("another program seems to have stopped {}", nodes.join(", "));
        Some(("a node was stopped from outside", why))
    }

    /// Returns why copies were not judged, if they were not.
    fn copies_not_judged(&self) -> Option<String> {
        match &self.audit {
            Some(audit) => audit.not_judged(),
            None => Some("the history has no disk audit".to_owned()),
        }
    }
}

impl Record {
    /// Reads a history file, and requires these properties besides those of its setup. If that
    /// fails, `error` says why.
    pub fn read(path: &Path, require: &[Required]) -> Self {
        let record = read_events(path).map_err(|error| error.to_string()).map(Self::new);
        let mut record = record.unwrap_or_else(Self::malformed);
        record.setup.require.retain(|property| !require.contains(property));
        record.setup.require.extend(require);
        // The workload's checker reports an event that cannot be read.
        record.run_monitors(|| read_events(path).into_iter().flatten().map_while(Result::ok));
        record
    }

    /// Collects the record of these events, and checks their availability.
    pub fn new<E: Borrow<Event>>(events: impl IntoIterator<Item = Result<E, ReadError>>) -> Self {
        Self::parse(events.into_iter()).unwrap_or_else(Self::malformed)
    }

    /// Returns the results of the availability checker, or why it could not run.
    pub fn availability(&self) -> Writable {
        let unjudged = || Writable::unjudged("the history has no setup event with quorums");
        self.writable.clone().unwrap_or_else(unjudged)
    }

    /// Runs each required monitor in a pass of its own, so that other histories cost nothing.
    fn run_monitors<I: Iterator<Item = Event>>(&mut self, events: impl Fn() -> I) {
        for &guarantee in Guarantee::ALL {
            if self.setup.require.contains(&Required::Monitor(guarantee)) {
                self.monitors.push(Monitored::new(guarantee, &events));
            }
        }
    }

    /// Returns the verdict on the gaps, as far as the rest of the history supports it.
    fn supported_write_gap(&self) -> Option<WriteGapResults> {
        let mut found = self.write_gap.clone()?;
        if let Some((what, _)) = self.ending.interference() {
            found.doubt(what);
        } else if self.ending.clock_step_s.is_some() {
            found.doubt("the wall clock stepped");
        } else if self.error.is_some() {
            found.doubt("the history is incomplete");
        } else if found.valid == Verdict::Valid && !self.ending.missing_evidence.is_empty() {
            found.doubt("the campaign is inconclusive");
        }
        Some(found)
    }

    fn malformed(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }

    fn parse<E: Borrow<Event>>(
        mut events: impl Iterator<Item = Result<E, ReadError>>,
    ) -> Result<Self, String> {
        let first = events.next().transpose().map_err(|error| error.to_string())?;
        let Some(first) = first else { return Ok(Self::default()) };
        let Some(setup) = parse::<Setup>(first.borrow(), SETUP) else {
            // Only an end event shows that a history without its beginning is a campaign's.
            let is_end = |event: E| parse::<Ending>(event.borrow(), END).is_some();
            let has_lost_event =
                first.borrow().index > 0 && events.map_while(Result::ok).any(is_end);
            return Ok(Self { has_lost_event, ..Self::default() });
        };
        let setup = setup?;

        let mut ending =
            Err("the history has no end event: its campaign did not finish".to_owned());
        let mut unreadable = None;
        let mut gaps = setup.max_write_gap_ms.map(Gaps::new);
        let events = events.map_while(|event| event.map_err(|why| unreadable = Some(why)).ok());
        let mut last_index = 0;
        let mut has_lost_event = false;
        let events = events.inspect(|event| {
            let index = event.borrow().index;
            has_lost_event |= index.saturating_sub(last_index) > 1;
            last_index = index;
            if let Some(parsed) = parse(event.borrow(), END) {
                ending = parsed;
            }
            if let Some(gaps) = &mut gaps {
                gaps.observe(event.borrow());
            }
        });

        // The end event is found in passing, so the events are consumed even without a check.
        let mut writable = if let Some(quorums) = &setup.quorums {
            let mut found = writable::check(events, quorums);
            if setup.is_remote {
                found.allow_for_unseen_stalls();
            }
            Some(found)
        } else {
            events.for_each(drop);
            setup.not_judged.as_ref().map(Writable::unjudged)
        };
        if let Ok(Ending { clock_step_s: Some(step), .. }) = &ending
            && let Some(found) = &mut writable
        {
            let why = format!("the machine's wall clock stepped by {step} s");
            *found = Writable { after_overload: found.after_overload, ..Writable::unjudged(why) };
        }

        let mut write_gap = gaps.map(Gaps::judge);
        if has_lost_event {
            writable = writable.map(|_| Writable::unjudged(LOST_EVENT));
            write_gap.iter_mut().for_each(|found| found.doubt(LOST_EVENT));
        }

        // A stall is recorded only when it is over, so an incomplete history may lack an excuse.
        Ok(match unreadable.map_or(ending, |error| Err(error.to_string())) {
            Ok(ending) => {
                Self { setup, ending, writable, write_gap, has_lost_event, ..Self::default() }
            }
            Err(error) => {
                let writable = writable.map(|_| Writable::unjudged("the history is incomplete"));
                Self { setup, writable, write_gap, has_lost_event, ..Self::malformed(error) }
            }
        })
    }
}

impl<C: Check> Judged<C> {
    /// Combines the results of the workload's checker with the rest of the history.
    pub fn new(mut check: C, mut record: Record) -> Self {
        let write_gap = record.supported_write_gap();
        if let Some((what, why)) = record.ending.interference() {
            record.writable = record.writable.map(|_| Writable::unjudged(what));
            record.ending.sla = None;
            record.ending.missing_evidence.insert(0, why);
        }

        let needs_availability = record.setup.require.contains(&Required::Availability);
        let always_writable =
            if needs_availability { Some(record.availability()) } else { record.writable };
        let Record { setup, mut ending, mut monitors, error: malformed, has_lost_event, .. } =
            record;
        if has_lost_event {
            ending.missing_evidence.insert(0, LOST_EVENT.to_owned());
        }
        if check.has_refused_carts() {
            monitors.clear();
        }
        if setup.fresh_reads {
            check.require_fresh_reads();
        }

        let totals = check.totals();
        if ending.missing_evidence.is_empty() {
            ending
                .missing_evidence
                .extend(evidence::too_few_additions(&setup, totals.acknowledged));
            let doubt = always_writable.as_ref().and_then(Writable::recovery_doubt);
            ending.missing_evidence.extend(doubt.map(str::to_owned));
        }
        if ending.missing_evidence.is_empty() {
            ending.missing_evidence.extend(ending.audit.as_ref().and_then(|it| it.error.clone()));
        }
        // The workload's checker has read the same events, and may have said why it could not.
        ending
            .missing_evidence
            .extend(malformed.filter(|error| totals.error.as_ref() != Some(error)));

        let doubts: Vec<_> =
            ending.unexpected_errors.iter().chain(&ending.missing_evidence).collect();
        let mut verdict = totals.verdict;
        if !doubts.is_empty() {
            verdict = verdict.and(Verdict::Unknown);
            let reasons: Vec<_> = doubts.into_iter().chain(&totals.error).cloned().collect();
            *check.conclusion_mut().1 = Some(reasons.join("; "));
        }

        if let Some(found) = &always_writable
            && (needs_availability || found.verdict() == Verdict::Invalid)
        {
            verdict = verdict.and(found.verdict());
        }
        if setup.require.contains(&Required::Copies) && ending.copies_not_judged().is_some() {
            verdict = verdict.and(Verdict::Unknown);
        }
        verdict = verdict.and(write_gap.as_ref().map_or(Verdict::Valid, |gap| gap.valid));
        verdict = monitors.iter().map(Monitored::verdict).fold(verdict, Verdict::and);
        if has_lost_event {
            verdict = Verdict::Unknown;
        }

        // What the harness has observed does not depend on the other events.
        verdict = verdict.and(Verdict::from_bool(ending.violation.is_none()));
        verdict = verdict.and(Verdict::from_bool(!ending.audit.iter().any(Audit::has_violation)));
        let differs = ending.replay.iter().any(|replay| replay.difference.is_some());
        verdict = verdict.and(Verdict::from_bool(!differs));
        verdict = verdict.and(ending.sla.as_ref().map_or(Verdict::Valid, |sla| sla.valid));

        *check.conclusion_mut().0 = verdict;
        Self { check, always_writable, write_gap, monitors, ending, require: setup.require }
    }

    /// Returns the overall verdict and the main counts.
    pub fn totals(&self) -> Totals {
        let mut totals = self.check.totals();
        // A caveat would only distract from the anomaly.
        if totals.verdict == Verdict::Invalid {
            return totals;
        }

        totals
            .not_judged
            .extend(self.availability_not_judged().map(|why| Required::Availability.note(why)));
        // A simulator or a workload without carts has no audit.
        let expects_copies =
            self.ending.audit.is_some() || self.require.contains(&Required::Copies);
        if expects_copies {
            let why = self.ending.copies_not_judged();
            totals.not_judged.extend(why.map(|why| Required::Copies.note(&why)));
        }
        let idle = self.monitors.iter().filter(|found| found.verdict() == Verdict::Unknown);
        let note = |found: &Monitored| Required::Monitor(found.guarantee).note(NOT_EXERCISED);
        totals.not_judged.extend(idle.map(note));
        totals
    }

    /// Returns why availability was not judged, if it was not.
    fn availability_not_judged(&self) -> Option<&str> {
        self.always_writable.as_ref()?.not_judged.as_deref()
    }

    /// Returns why the SLA, the write gap or a required property is undecided. The overall verdict
    /// is then unknown, although the other checks stay conclusive.
    pub fn undecided(&self) -> Option<String> {
        let required = self.require.iter().find_map(|property| match property {
            Required::Availability => {
                Some(format!("--require availability, but {}", self.availability_not_judged()?))
            }
            Required::Copies => {
                Some(format!("--require copies, but {}", self.ending.copies_not_judged()?))
            }
            Required::Monitor(guarantee) => {
                let found = self.monitors.iter().find(|found| found.guarantee == *guarantee)?;
                let is_idle = found.verdict() == Verdict::Unknown;
                is_idle.then(|| format!("--require '{}', but {NOT_EXERCISED}", guarantee.name()))
            }
        });
        required
            .or_else(|| self.ending.sla.as_ref()?.error.clone())
            .or_else(|| self.write_gap.as_ref()?.error.clone())
    }
}

impl Judgement {
    /// Judges a history that begins with a [`Setup`] and ends with an [`Ending`].
    pub fn of(history: &History) -> Self {
        let mut record = Record::new(history.outline().map(Ok));
        record.run_monitors(|| history.to_events().into_iter());
        if record.setup.workload.is_some_and(Workload::is_cas) {
            let check = cas_register::check(&history.to_events());
            Self::Registers(Box::new(Judged::new(check, record)))
        } else {
            Self::Carts(Box::new(Judged::new(history.check(), record)))
        }
    }

    /// Returns the overall verdict.
    pub fn verdict(&self) -> Verdict {
        match self {
            Self::Carts(judged) => judged.check.valid,
            Self::Registers(judged) => judged.check.valid,
        }
    }
}

fn record(recorder: &Recorder, f: &str, value: &impl Serialize) {
    let value = serde_json::to_value(value).and_then(serde_json::from_value);
    recorder.harness(f, value.expect("the events of the harness are plain JSON"));
}

/// Parses the value of the harness's event `f`. Returns `None` for any other event.
fn parse<T: DeserializeOwned>(event: &Event, f: &str) -> Option<Result<T, String>> {
    (event.f == f && event.process == Process::harness()).then(|| {
        let parsed = serde_json::to_value(&event.value).and_then(serde_json::from_value);
        parsed.map_err(|error| format!("event {}: invalid {f}: {error}", event.index))
    })
}
