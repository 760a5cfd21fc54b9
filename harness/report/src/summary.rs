//! The verdict as `campaign` and `check` print it: about seven lines if it is valid, otherwise
//! about one screen, and the details under `--verbose`.

use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stdout},
    mem::take,
    path::Path,
};

use cartwheel_campaign::{
    executor::{AdditionTraces, Check, Cutovers, Ending, Judged, LOW_DISK, Results},
    fault::{Nemesis, PlatformKind},
    progress::say_styled,
    words::{counted, listed, millis, percent, seconds, thousands, wrap},
};
use cartwheel_checker::{Verdict, writable::Writable};
use cartwheel_text::{mask_credentials, one_line};

use super::{
    audit, count_faults,
    explained::{Diagnosis, Explained, Finished, Row},
    history::{Counts, History},
    monitors,
    property::{self, Property, Status},
    replay,
    statistics::{self, Statistics},
    story::Story,
};

/// The maximum number of lines of an explanation without `--verbose`.
pub(crate) const MAX_LINES: usize = 5;
/// The maximum number of explanations with the same label without `--verbose`.
const MAX_ROWS: usize = 4;
/// The label of the fact that fsync was not tested, and the name of its skipped JUnit test case.
pub const FSYNC: &str = "fsync";
/// The labels of the facts that say what a campaign has left out.
pub(crate) const NOT_CHECKED: &str = "not checked";
pub(crate) const NOT_INJECTED: &str = "not injected";
/// The labels of the figures that a valid verdict has only under `--verbose`.
const FIGURES: [&str; 7] =
    ["availability", "reads", "over HTTP", "hot keys", "cutovers", "stress", audit::SLOW_COMMITS];
/// The width of the column of labels.
const LABEL_WIDTH: usize = 14;
/// The width at which explanations are wrapped, so that lines fit in 100 columns.
const TEXT_WIDTH: usize = 82;
/// The lowest rate that is suggested to a starved campaign.
const MIN_SUGGESTED_RATE: u64 = 10;
/// A suggested campaign has at least this many operations, so that enough writes can be judged.
const MIN_SUGGESTED_OPERATIONS: u64 = 900;

/// A verdict and its explanation.
#[derive(Debug)]
pub struct Summary {
    pub(crate) verdict: Verdict,
    /// What was checked.
    pub(crate) subject: String,
    pub(crate) properties: Vec<Property>,
    /// The claims of the properties that the user has asked for.
    requested: Vec<&'static str>,
    /// Whether the user has asked for the figures.
    pub(crate) is_measured: bool,
    /// The violated invariant, and why the history is inconclusive.
    pub(crate) reasons: Vec<Row>,
    pub(crate) diagnosis: Diagnosis,
    /// The figures and limits of the campaign, on one line each. Only JUnit omits some.
    pub(crate) facts: Vec<Row>,
    /// Where the report is and how to repeat the campaign, on one line each so that commands can be
    /// copied.
    pub(crate) next_steps: Vec<Row>,
    /// Rows that only `--verbose` prints.
    pub(crate) details: Vec<Row>,
}

impl Summary {
    /// Summarizes what follows from a history alone.
    pub(crate) fn of_judged(
        judged: &Judged<impl Explained>,
        subject: String,
        history: &History,
        traces: &AdditionTraces,
    ) -> Self {
        let Judged { check, always_writable, ending, .. } = judged;
        let totals = judged.totals();
        let mut summary = Self::new(totals.verdict, subject, None);
        summary.note_doubts(totals.error.as_deref().unwrap_or_default(), ending);
        let writable = always_writable.clone().unwrap_or_default();
        summary.properties = check.properties(history, &writable);
        let standard = summary.properties.len();
        summary.properties.extend(statistics::objectives(judged));
        let is_conclusive = totals.error.is_none();
        summary
            .properties
            .extend(judged.monitors.iter().map(|it| monitors::property(it, is_conclusive)));
        summary.properties.extend(ending.replay.iter().map(replay::property));
        summary.requested = summary.properties[standard..].iter().map(|it| it.claim).collect();
        if totals.verdict != Verdict::Invalid {
            summary.reasons.extend(judged.undecided().map(|error| ("inconclusive", error)));
        }

        if let Some(violation) = &ending.violation {
            summary.properties.push(property::invariants(true, totals.error.is_none()));
            // A violation begins with the name of its invariant, which says the opposite.
            let text =
                violation.split_once(": ").map(|(name, how)| format!("\"{name}\" failed: {how}"));
            summary.reasons.insert(0, ("invariant", text.unwrap_or_else(|| violation.clone())));
        }

        summary.diagnosis = check.diagnose(history, &writable, traces);
        for found in &judged.monitors {
            monitors::explain(found, history, &mut summary.diagnosis);
        }
        if let Some(found) = &ending.audit {
            let after_losses = summary.properties.len().min(1);
            let properties = audit::properties(found, totals.error.is_none());
            summary.properties.splice(after_losses..after_losses, properties);
            summary.facts.extend(audit::slow_commits(found));
            summary.facts.extend(audit::stress(found));
            audit::explain(found, &mut summary.diagnosis);
        }

        summary.facts.extend(ending.cutovers.filter(|it| it.count > 0).map(cutovers));
        summary.note_excuses(&totals.not_judged, &writable);
        let untested = check.never_succeeded();
        if !untested.is_empty() {
            summary.reasons.push(("not tested", untested.join(", ")));
        }
        summary.details.splice(0..0, check.details());
        summary
    }

    /// Summarizes a campaign whose HTML report is at `page`.
    pub(crate) fn of_campaign(
        campaign: &Finished<'_, impl Explained>,
        statistics: &Statistics,
        page: &Path,
    ) -> Self {
        let Finished { results, platform, faults, history } = *campaign;
        let Judged { check, ending, .. } = &results.judged;
        let subject = subject(results, platform);
        let mut summary = Self::of_judged(&results.judged, subject, history, &results.traces);
        if platform == PlatformKind::Simulator && ending.violation.is_none() {
            summary.properties.push(property::invariants(false, check.totals().error.is_none()));
        }
        if platform != PlatformKind::Simulator && summary.verdict != Verdict::Invalid {
            summary.reasons.extend(remedy_for_stalls(results).map(|text| ("remedy", text)));
        }
        summary.reasons.extend(lacking(results));
        if let Some(name) = results.target.as_ref().filter(|_| check.allows_stale_reads()) {
            let text = format!("stale reads: {name} does not declare `fresh_reads`");
            summary.reasons.push(("not judged", text));
        }

        summary.note_faults(&count_faults(faults), history, platform != PlatformKind::Simulator);
        let versions = results.node_versions.as_ref();
        summary.facts.extend(versions.map(|versions| ("versions", versions.summary())));
        summary.facts.extend(availability(history));
        summary.facts.extend(statistics.reads());
        summary.facts.extend(over_http(history));
        summary.facts.extend(results.shared_addition_count.filter(|count| *count > 0).map(shared));
        summary.facts.extend(results.versions.as_ref().and_then(statistics::versions));
        summary.next_steps.push(("report", page.display().to_string()));
        summary.next_steps.push(("reproduce", results.command.clone()));
        summary.next_steps.extend(results.simulated.clone().map(|text| ("simulator", text)));
        summary.details.splice(0..0, statistics.details());
        summary.details.extend(campaign_details(results));
        summary
    }

    pub(crate) fn new(verdict: Verdict, subject: String, error: Option<&str>) -> Self {
        Self {
            verdict,
            subject,
            properties: Vec::new(),
            requested: Vec::new(),
            is_measured: false,
            reasons: error.iter().map(|error| ("inconclusive", (*error).to_owned())).collect(),
            diagnosis: Diagnosis::default(),
            facts: Vec::new(),
            next_steps: Vec::new(),
            details: Vec::new(),
        }
    }

    /// Lists why the history is inconclusive. `doubts` begins with the unexpected errors, each of
    /// which gets a row of its own, because it may end with an excerpt of a log.
    fn note_doubts(&mut self, mut doubts: &str, ending: &Ending) {
        for error in &ending.unexpected_errors {
            let Some(rest) = doubts.strip_prefix(error) else { break };
            self.reasons.push(("inconclusive", error.clone()));
            doubts = rest.trim_start_matches("; ");
        }
        if !doubts.is_empty() {
            // The exits of nodes that were stopped from outside say less than that fact.
            let at = if ending.killed_nodes.is_empty() { self.reasons.len() } else { 0 };
            self.reasons.insert(at, ("inconclusive", doubts.to_owned()));
        }
    }

    /// Lists the faults, and the important ones that were not injected. It says so if a simulated
    /// campaign had no audit, and if a live one neither checked a commit nor lost power.
    pub(crate) fn note_faults(
        &mut self,
        counts: &BTreeMap<String, u64>,
        history: &History,
        is_live: bool,
    ) {
        self.facts.push(("faults", list(counts)));
        // That an anomaly needed no such fault is no limit of the result.
        if self.verdict != Verdict::Invalid {
            self.facts.extend(not_injected(counts, history));
        }
        if !is_live {
            let text = "copies on W disks and fsync, because only real nodes have a disk audit";
            self.facts.push((NOT_CHECKED, text.to_owned()));
        }

        let has_checked = self.properties.iter().any(|it| it.claim == audit::FSYNC_CLAIM);
        if is_live && !has_checked && !counts.contains_key(Nemesis::POWER.name) {
            let text =
                "not tested: no commit could be checked, and the nemesis `power` did not run";
            self.facts.push((FSYNC, text.to_owned()));
        }
    }

    /// Returns the fact that fsync was not tested, which every report must show.
    pub(crate) fn untested_fsync(&self) -> Option<&Row> {
        self.facts.iter().find(|(label, _)| *label == FSYNC)
    }

    /// Says in the first line what was not judged, and reports the writes in stalls.
    pub(crate) fn note_excuses(&mut self, not_judged: &[String], writable: &Writable) {
        self.subject.extend(not_judged.iter().map(|note| format!("; {note}")));
        let causes = writable.stalled.iter().map(|(cause, count)| (&**cause, *count)).collect();
        let count = writable.stalled.values().sum();
        if count > 0 && self.verdict != Verdict::Invalid {
            let text = format!("{} during stalls of the machine", counted(count, "write"));
            self.reasons.push(("not judged", text));
            let rows =
                if self.verdict == Verdict::Valid { &mut self.details } else { &mut self.facts };
            rows.push(("stalls", list(&causes)));
        }
    }

    /// Adds the numbers among a checker's results to the details, under their keys.
    pub(crate) fn list_results(&mut self, results: &serde_json::Value) {
        let mut label = "results";
        for (key, value) in results.as_object().into_iter().flatten() {
            let entries = value.as_object().into_iter().flatten();
            let numbers = entries.filter(|(_, value)| value.is_number());
            let mut numbers: Vec<_> = numbers.map(|(key, it)| format!("{key} → {it}")).collect();
            numbers.extend(value.as_number().map(ToString::to_string));
            if !numbers.is_empty() {
                self.details.push((take(&mut label), format!("{key}: {}", numbers.join(", "))));
            }
        }
    }

    /// Keeps only the verdict and its reasons, for a history of which nothing could be read.
    pub(crate) fn clear_findings(&mut self) {
        self.properties.clear();
        self.facts.clear();
        self.details.clear();
    }

    /// What the anomalies have in common, the first of them, and the reasons.
    pub(crate) fn explanations(&self) -> Vec<Row> {
        let Diagnosis { pattern, stories, .. } = &self.diagnosis;
        let pattern = pattern.clone().map(|text| ("in common", text));
        let example = stories.first().map(|story| ("for example", story.text.clone()));
        pattern.into_iter().chain(example).chain(self.reasons.clone()).collect()
    }

    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Prints the summary on standard output, in colour if that is a terminal.
    pub fn print(&self, verbose: bool) {
        let colour = stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        say_styled(&self.lines(verbose, colour).join("\n"));
    }

    /// Returns the lines for a terminal. All text in them is escaped, and credentials are masked.
    pub(crate) fn lines(&self, verbose: bool, colour: bool) -> Vec<String> {
        let paint = |status, text: &str| {
            let code = match status {
                Status::Holds => "1;32",
                Status::Violated => "1;31",
                Status::Unknown => "1;33",
                Status::NotExercised => "2",
            };
            if colour { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
        };

        let status = match self.verdict {
            Verdict::Valid => Status::Holds,
            Verdict::Invalid => Status::Violated,
            Verdict::Unknown => Status::Unknown,
        };
        let verdict = paint(status, &self.verdict.to_string().to_uppercase());
        let mut lines = vec![format!("{verdict}: {}", one_line(&self.subject))];
        let is_brief = self.verdict == Verdict::Valid && !verbose;
        let (named, others) = self.partition_properties(is_brief);
        let mut marked: Vec<_> = named.iter().map(|it| (it.status, it.sentence.clone())).collect();
        if others > 0 {
            let at = marked.partition_point(|(status, _)| *status == Status::Holds);
            let noun = if others == 1 { "property" } else { "properties" };
            marked
                .insert(at, (Status::Holds, format!("{others} other {noun} held (see --verbose)")));
        }
        for (status, sentence) in marked {
            lines.push(format!("  {} {}", paint(status, status.mark()), one_line(&sentence)));
        }

        for rows in self.explanations().chunk_by(|one, next| one.0 == next.0) {
            let shown = if verbose { rows.len() } else { rows.len().min(MAX_ROWS) };
            for (label, text) in &rows[..shown] {
                let text = if verbose { wrap(text, TEXT_WIDTH) } else { shorten(text) };
                lines.extend(paragraph(label, &text));
            }
            if shown < rows.len() {
                lines.push(row("", &format!("and {} more (see --verbose)", rows.len() - shown)));
            }
        }

        let is_shown =
            |(label, _): &&Row| !is_brief || self.is_measured || !FIGURES.contains(label);
        let rows = self.facts.iter().filter(is_shown).chain(&self.next_steps);
        lines.extend(rows.map(|(label, text)| row(label, text)));
        if verbose {
            lines.push(String::new());
            lines.extend(self.details.iter().map(|(label, text)| row(label, text)));
            lines.extend(self.diagnosis.stories.iter().flat_map(story_lines));
        }
        lines.iter().map(|line| mask_credentials(line)).collect()
    }

    /// Returns the properties that get a line, and the number of the others. A brief verdict names
    /// the first, which is the workload's promise, the requested ones, and last all without a tick.
    fn partition_properties(&self, is_brief: bool) -> (Vec<&Property>, usize) {
        let mut named: Vec<_> = self.properties.iter().collect();
        if is_brief && let Some(promise) = self.properties.first() {
            named.retain(|Property { claim, status, .. }| {
                *claim == promise.claim
                    || self.requested.contains(claim)
                    || *status != Status::Holds
            });
            named.sort_by_key(|property| property.status != Status::Holds);
        }
        let others = self.properties.len() - named.len();
        (named, others)
    }
}

/// Wraps an explanation, and cuts it short. The lines after its first are an excerpt of a log, of
/// which the last ones are kept, because they say why the process has exited.
fn shorten(text: &str) -> Vec<String> {
    let cut = |line| {
        let mut lines = wrap(line, TEXT_WIDTH);
        if lines.len() > MAX_LINES {
            lines.truncate(MAX_LINES);
            lines[MAX_LINES - 1].push_str(" …");
        }
        lines
    };

    let (first, excerpt) = text.split_once('\n').unwrap_or((text, ""));
    let mut last = Vec::new();
    for line in excerpt.lines().rev().map(cut) {
        if last.len() + line.len() > MAX_LINES {
            break;
        }
        last.splice(0..0, line);
    }
    [cut(first), last].concat()
}

fn row(label: &str, text: &str) -> String {
    one_line(&format!("  {label:<LABEL_WIDTH$}{text}"))
}

/// Formats lines as rows, of which only the first has the label.
fn paragraph(label: &str, lines: &[String]) -> Vec<String> {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| row(label, line)).collect()
}

fn story_lines(story: &Story) -> Vec<String> {
    let mut text = wrap(&story.text, TEXT_WIDTH);
    text.extend(story.add_id().map(|add_id| format!("add_id {add_id}")));
    for step in &story.steps {
        let time = if step.from_ns < 0 { String::new() } else { seconds(step.from_ns) };
        text.push(format!("{time:>9}  {:<11} {}", step.who, step.what));
    }
    let mut lines = vec![String::new()];
    lines.extend(paragraph(story.class, &text));
    lines
}

fn subject(results: &Results<impl Check>, platform: PlatformKind) -> String {
    let Results { workload, time_limit_s, seed, .. } = results;
    let node = match platform {
        PlatformKind::Simulator => "simulated node",
        PlatformKind::Running => "running node",
        PlatformKind::Proxy | PlatformKind::Kernel | PlatformKind::Hosts | PlatformKind::Target => {
            "node"
        }
    };
    let mut nodes = counted(results.nodes as u64, node);
    nodes.extend(results.target.as_ref().map(|name| format!(" of {name}")));
    let mutant = results.mutant.as_ref().map(|name| format!(", mutant {name}")).unwrap_or_default();
    format!("{workload} workload, {nodes}, {time_limit_s} s, seed {seed}{mutant}")
}

/// Names the faults that a reader may take for granted, but which did not happen. `counts` has
/// the nemeses whose faults took effect.
fn not_injected(counts: &BTreeMap<String, u64>, history: &History) -> Option<Row> {
    let has_run = |nemesis: &&Nemesis| counts.get(nemesis.name).is_some_and(|count| *count > 0);
    // These include `membership`, and the others replace the node whose disk they destroy.
    let disk_losses: Vec<_> = Nemesis::all().filter(|nemesis| nemesis.costs_disks).collect();
    // Not every fault of theirs costs a disk: a join does not.
    let has_lost_disk = history.faults.all().iter().any(|fault| fault.is_disk_loss());
    let kinds: [(_, &[&Nemesis]); 6] = [
        ("disk loss", if has_lost_disk { &disk_losses } else { &[] }),
        ("power loss", &[Nemesis::POWER]),
        ("full disk", &[Nemesis::DISK_FULL]),
        ("clock skew", &[Nemesis::CLOCK]),
        ("packet loss", &[Nemesis::LOSS]),
        ("membership change", &disk_losses),
    ];
    let missing = kinds.iter().filter(|(_, nemeses)| !nemeses.iter().any(has_run));
    let missing: Vec<_> = missing.map(|(kind, _)| *kind).collect();
    if missing.is_empty() {
        return None;
    }

    let proviso = if has_run(&Nemesis::COMMAND) { ", unless by your own faults" } else { "" };
    Some((NOT_INJECTED, format!("no {}{proviso}", listed(&missing, "or"))))
}

/// Suggests a quarter of the load, if the machine was too slow for availability to be judged.
fn remedy_for_stalls(results: &Results<impl Check>) -> Option<String> {
    let writable = results.judged.always_writable.as_ref()?;
    if !writable.is_starved() || writable.stalled.contains_key(LOW_DISK) {
        return None;
    }
    let rate = results.rate / 4;
    if rate < MIN_SUGGESTED_RATE {
        return Some("try a machine with less load".to_owned());
    }

    let mut flags = format!("--rate {rate}");
    let min_time_s = MIN_SUGGESTED_OPERATIONS.div_ceil(rate);
    if results.time_limit_s < min_time_s {
        flags += &format!(" --time-limit {min_time_s}s");
    }
    Some(format!("try {flags}, or a machine with less load"))
}

/// Reports how many acknowledged additions each node lacks, if the carts did not converge.
fn lacking(results: &Results<impl Check>) -> Option<Row> {
    let nodes = results.missing_by_node.iter().filter(|(_, count)| **count != Some(0));
    let nodes = nodes.map(|(node, count)| match count {
        Some(count) => format!("{node} lacks {}", thousands(*count)),
        None => format!("{node} did not answer"),
    });
    let nodes: Vec<_> = nodes.collect();
    (!nodes.is_empty())
        .then(|| ("replicas", format!("of the acknowledged additions, {}", nodes.join(", "))))
}

/// Reports the operations that went through the HTTP API, if there were any.
fn over_http(history: &History) -> Option<Row> {
    let Counts { attempted, ok } = history.over_http;
    let operations = counted(attempted, "operation");
    (attempted > 0).then(|| {
        ("over HTTP", format!("{operations}, of which {} succeeded", percent(ok, attempted)))
    })
}

/// Reports how many layout changes took effect, and how many of them met a write.
fn cutovers(Cutovers { count, near_write_count }: Cutovers) -> Row {
    let changes = counted(count, "layout change");
    ("cutovers", format!("{changes} took effect, {near_write_count} within a second of a write"))
}

/// Reports how many additions the nodes merged into shared changes.
fn shared(count: u64) -> Row {
    ("hot keys", format!("{} in batches with others to the same cart", counted(count, "addition")))
}

/// Formats counts by name: `3 kill, 2 pause`.
pub(crate) fn list(counts: &BTreeMap<impl AsRef<str>, u64>) -> String {
    let counts: Vec<_> =
        counts.iter().map(|(name, count)| format!("{count} {}", name.as_ref())).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}

/// Reports the availability of writes. For carts, the headline figure is that of the sloppy clients
/// that may fail over, and the other kinds follow. The gap is that of all clients.
pub(crate) fn availability(history: &History) -> Option<Row> {
    if history.availability.is_ambiguous() {
        return None;
    }
    let writable = history.availability.writes().percent()?;
    let mut text = format!("writable {writable} of the time {}", history.availability.limit());
    text.extend(history.availability.other_writes().map(|others| format!(" ({others})")));
    let gap = history.availability.longest_gap_ms;
    text.extend(gap.map(|ms| format!(", longest gap {}", millis(ms))));
    Some(("availability", text))
}

fn campaign_details(results: &Results<impl Check>) -> Vec<Row> {
    let mut rows = Vec::new();
    // Lost additions are on too few nodes as well, but that is not allowed.
    let is_intact = results.judged.check.totals().lost.is_none_or(|lost| lost == 0);

    if let Some(ms) = results.quiet_after_ms {
        rows.push(("convergence", format!("{} ms after the faults were healed", thousands(ms))));
    }
    if let Some(count) = results.under_replicated_count.filter(|_| is_intact) {
        let additions = counted(count, "addition");
        rows.push((
            "replication",
            format!("{additions} seen on fewer than W nodes after healing (not judged)"),
        ));
    }
    if results.quiet_points > 0 {
        let pauses = counted(results.quiet_points, "pause");
        rows.push(("quiet points", format!("{pauses} for the cluster to converge")));
    }

    let mut completed = results.faults.clone();
    completed.retain(|name, count| name.ends_with("-completed") && *count > 0);
    if !completed.is_empty() {
        rows.push(("membership", list(&completed)));
    }

    if let Some(against) = &results.against {
        rows.extend(against.nodes.iter().map(|(name, node)| ("node", format!("{name} is {node}"))));
        rows.push(("key prefix", against.key_prefix.clone()));
    }
    rows.push(("harness", format!("Cartwheel {}", results.version)));
    rows
}
