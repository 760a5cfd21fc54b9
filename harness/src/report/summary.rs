//! The verdict as `campaign` and `check` print it: at most [`MAX_LINES`] lines, and the details
//! under `--verbose`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{IsTerminal as _, stdout},
    path::Path,
};

use cartwheel_campaign::driver::{AdditionTraces, Check, Results};
use cartwheel_checker::{
    Checker, Value, Verdict, cart, cas_register,
    writable::{ClientKind, Writable},
};

use super::{
    explained::{Explained, Finished, Row},
    history::{History, Writes},
    property::{self, Property, Status},
    statistics,
    story::{self, Story},
};
use crate::{
    backend::Backend,
    progress::say,
    words::{counted, millis, percent, seconds, thousands, wrap},
    workload::Workload,
};

/// The maximum number of lines without `--verbose`.
pub(super) const MAX_LINES: usize = 15;
/// The width of the column of labels.
const LABEL_WIDTH: usize = 14;
/// The width at which explanations are wrapped, so that lines fit in 100 columns.
const TEXT_WIDTH: usize = 82;

/// A verdict and its explanation.
#[derive(Debug)]
pub struct Summary {
    pub(super) verdict: Verdict,
    /// What was checked.
    pub(super) subject: String,
    pub(super) properties: Vec<Property>,
    /// The violated invariant, and why the history is inconclusive.
    pub(super) reasons: Vec<Row>,
    pub(super) stories: Vec<Story>,
    /// Rows that are always printed, on one line each so that commands can be copied.
    pub(super) facts: Vec<Row>,
    /// Rows that only `--verbose` prints.
    pub(super) details: Vec<Row>,
}

impl Summary {
    /// Checks a history file and summarizes the results.
    ///
    /// # Errors
    /// The checker's results cannot be represented as JSON.
    pub fn of_file(checker: &Checker, path: &Path) -> serde_json::Result<Self> {
        if *checker == Checker::Cart {
            return Ok(Self::of_cart_file(path));
        }
        if let Checker::CasRegister { initial } = checker {
            return Ok(Self::of_register_file(path, initial));
        }
        let judgement = checker.check_file(path)?;
        let error = judgement.results["error"].as_str();
        let mut summary = Self::new(judgement.verdict, path.display().to_string(), error);
        summary.properties = property::of_judgement(checker, &judgement);
        if let Some(found) = judgement.duplicates.filter(|found| found.duplicated_count > 0) {
            let elements = counted(found.duplicated_count as u64, "element");
            let text = format!("{elements} read twice (Jepsen's checker allows this)");
            summary.facts.push(("duplicates", text));
        }
        for (key, value) in judgement.results.as_object().into_iter().flatten() {
            let mut text = format!("{key}: {value}");
            if let Some((end, _)) = text.char_indices().nth(TEXT_WIDTH) {
                text.replace_range(end.., "… (--json shows all)");
            }
            summary.details.push(("", text));
        }
        Ok(summary)
    }

    fn of_cart_file(path: &Path) -> Self {
        let check = cart::check_file(path);
        let mut summary =
            Self::new(check.valid, path.display().to_string(), check.error.as_deref());
        if check.cart_count == 0 {
            return summary;
        }
        let examples = story::examples(&check).into_iter().map(|anomaly| anomaly.cart.as_str());
        let carts: BTreeSet<_> = examples.chain(check.diverged.iter().map(|d| &*d.cart)).collect();
        // If the file cannot be read a second time, properties without counts are "not exercised".
        let history = History::read(path, |operation| carts.contains(operation.cart()));
        let history = history.unwrap_or_default();
        summary.properties = property::of_carts(&check, &history);
        summary.stories = story::stories(&check, &[], &history, &AdditionTraces::new());
        summary.facts.push(("nemesis", list(&history.nemesis_operations())));
        summary.facts.extend(availability(&check, &history));
        summary.details = check.details(&history);
        summary
    }

    fn of_register_file(path: &Path, initial: &Value) -> Self {
        let check = &cas_register::check_file(path, initial);
        let totals = check.totals();
        let mut summary =
            Self::new(totals.verdict, path.display().to_string(), totals.error.as_deref());
        // If the file cannot be read, the checker has already said so.
        let history = History::read(path, |_| false).unwrap_or_default();
        let writable = Writable::default();
        summary.properties = check.properties(&history, &writable);
        summary.stories = check.stories(&history, &writable, &AdditionTraces::new());
        summary.facts.push(("nemesis", list(&history.nemesis_operations())));
        summary.facts.extend(availability(check, &history));
        summary.details = check.details(&history);
        summary
    }

    /// Summarizes a campaign whose HTML report is at `page`.
    pub(super) fn of_campaign(campaign: &Finished<'_, impl Explained>, page: &Path) -> Self {
        let Finished { results, backend, faults, history } = *campaign;
        let check = &results.check;
        let totals = check.totals();
        let mut summary =
            Self::new(totals.verdict, subject(results, backend), totals.error.as_deref());
        let is_conclusive = totals.error.is_none();
        let writable = results.always_writable.clone().unwrap_or_default();
        summary.properties = check.properties(history, &writable);
        summary.properties.extend(results.sla.as_ref().map(statistics::sla));
        summary.reasons.extend(results.sla_error().map(|error| ("inconclusive", error)));
        if backend == Backend::Simulator {
            let is_violated = results.violation.is_some();
            summary.properties.push(property::invariants(is_violated, is_conclusive));
        }
        if let Some(violation) = &results.violation {
            summary.reasons.insert(0, ("invariant", violation.clone()));
        }
        summary.stories = check.stories(history, &writable, &results.lives);
        summary.reasons.extend(not_judged(&writable));
        summary.reasons.extend(lacking(results));
        let untested = check.never_succeeded();
        if !untested.is_empty() {
            summary.reasons.push(("not tested", untested.join(", ")));
        }
        // The cas workloads are judged alike on every cluster and store.
        let is_cart = results.workload == Workload::Cart.name();
        if is_cart && results.against.as_ref().is_some_and(|against| !against.are_faults_known) {
            let text = "failed writes are not judged: the harness injected no faults, and does not \
                        know whether anybody else did";
            summary.reasons.push(("note", text.to_owned()));
        }
        if is_cart && let Some(name) = &results.target {
            let text = if check.requires_fresh_reads() {
                format!("failed writes: the harness does not know when {name} must be available")
            } else {
                format!("failed writes, and stale reads: {name} does not declare `fresh_reads`")
            };
            summary.reasons.push(("not judged", text));
        }

        let mut by_nemesis = BTreeMap::new();
        for interval in faults {
            *by_nemesis.entry(interval.fault.nemesis().name).or_default() += 1;
        }
        summary.facts.push(("faults", list(&by_nemesis)));
        let versions = results.node_versions.as_ref();
        summary.facts.extend(versions.map(|versions| ("versions", versions.summary())));
        summary.facts.extend(availability(check, history));
        summary.facts.extend(results.shared_count.map(shared));
        summary.facts.extend(results.versions.as_ref().and_then(statistics::versions));
        summary.facts.push(("report", page.display().to_string()));
        summary.facts.push(("reproduce", results.command.clone()));
        summary.facts.extend(results.simulated.clone().map(|text| ("simulator", text)));
        summary.details = check.details(history);
        summary.details.extend(campaign_details(results));
        summary
    }

    fn new(verdict: Verdict, subject: String, error: Option<&str>) -> Self {
        Self {
            verdict,
            subject,
            properties: Vec::new(),
            reasons: error.iter().map(|error| ("inconclusive", (*error).to_owned())).collect(),
            stories: Vec::new(),
            facts: Vec::new(),
            details: Vec::new(),
        }
    }

    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Prints the summary on standard output, in colour if that is a terminal.
    pub fn print(&self, verbose: bool) {
        let colour = stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        say(&self.lines(verbose, colour).join("\n"));
    }

    pub(super) fn lines(&self, verbose: bool, colour: bool) -> Vec<String> {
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
        let mut lines = vec![format!("{verdict}: {}", self.subject)];
        for Property { status, sentence, .. } in &self.properties {
            lines.push(format!("  {} {sentence}", paint(*status, status.mark())));
        }
        // Earlier explanations get more lines, and an anomaly matters more than a caveat.
        let example = self.stories.first().map(|story| ("for example", story.text.clone()));
        let explanations: Vec<Row> = example.into_iter().chain(self.reasons.clone()).collect();
        for (at, (label, text)) in explanations.iter().enumerate() {
            let mut text = wrap(text, TEXT_WIDTH);
            let reserved = lines.len() + self.facts.len() + (explanations.len() - at - 1);
            let room = MAX_LINES.saturating_sub(reserved).max(1);
            if !verbose && text.len() > room {
                text.truncate(room);
                text[room - 1].push_str(" …");
            }
            lines.extend(paragraph(label, &text));
        }
        lines.extend(self.facts.iter().map(|(label, text)| row(label, text)));
        if verbose {
            lines.push(String::new());
            lines.extend(self.details.iter().map(|(label, text)| row(label, text)));
            lines.extend(self.stories.iter().flat_map(story_lines));
        }
        lines
    }
}

fn row(label: &str, text: &str) -> String {
    format!("  {label:<LABEL_WIDTH$}{text}")
}

/// Formats lines as rows, of which only the first has the label.
fn paragraph(label: &str, lines: &[String]) -> Vec<String> {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| row(label, line)).collect()
}

fn story_lines(story: &Story) -> Vec<String> {
    let mut text = wrap(&story.text, TEXT_WIDTH);
    text.extend(story.add_id.iter().map(|add_id| format!("add_id {add_id}")));
    for step in &story.steps {
        let time = if step.from_ns < 0 { String::new() } else { seconds(step.from_ns) };
        text.push(format!("{time:>9}  {:<11} {}", step.who, step.what));
    }
    let mut lines = vec![String::new()];
    lines.extend(paragraph(story.class, &text));
    lines
}

fn subject(results: &Results<impl Check>, backend: Backend) -> String {
    let Results { workload, time_limit_s, seed, .. } = results;
    let node = match backend {
        Backend::Simulator => "simulated node",
        Backend::Processes if results.against.is_some() => "running node",
        Backend::Processes => "node",
    };
    let mut nodes = counted(results.nodes as u64, node);
    nodes.extend(results.target.as_ref().map(|name| format!(" of {name}")));
    let mutant = results.mutant.as_ref().map(|name| format!(", mutant {name}")).unwrap_or_default();
    format!("{workload} workload, {nodes}, {time_limit_s} s, seed {seed}{mutant}")
}

/// Reports how many acknowledged additions each node lacks, if the carts did not converge.
fn lacking(results: &Results<impl Check>) -> Option<Row> {
    let nodes = results.lacking.iter().map(|(node, count)| match count {
        Some(count) => format!("{node} lacks {}", thousands(*count)),
        None => format!("{node} did not answer"),
    });
    let nodes: Vec<_> = nodes.collect();
    (!nodes.is_empty()).then(|| ("additions", nodes.join(", ")))
}

/// Reports how many additions the nodes merged into shared changes.
fn shared(count: u64) -> Row {
    ("hot keys", format!("{} acknowledged in shared changes", counted(count, "addition")))
}

/// Formats counts by name: `3 kill, 2 pause`.
fn list(counts: &BTreeMap<&str, u64>) -> String {
    let counts: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}

/// Reports the failed writes that stalls explain, by cause.
fn not_judged(writable: &Writable) -> Option<Row> {
    let causes = writable.stalled.iter().map(|(cause, count)| (cause.as_str(), *count)).collect();
    let count = writable.stalled.values().sum();
    let writes = counted(count, "write");
    let text = format!("{writes} that failed while the machine stalled: {}", list(&causes));
    (count > 0).then_some(("not judged", text))
}

/// Reports the share of acknowledged writes. For carts, the headline figure is that of the sloppy
/// clients that may fail over, and the other kinds follow. The latency is that of all clients.
fn availability(check: &impl Check, history: &History) -> Option<Row> {
    let (headline, noun) = history.headline_writes(&check.totals());
    let share = |writes: &Writes| percent(writes.ok, writes.attempted);
    let others: Vec<_> = [(ClientKind::Strict, "strict"), (ClientKind::Pinned, "pinned")]
        .iter()
        .filter_map(|(kind, name)| Some(format!("{name} {}", share(history.writes.get(kind)?))))
        .collect();
    let rest = if others.is_empty() {
        "acknowledged".to_owned()
    } else {
        format!("({})", others.join(", "))
    };
    let mut text = format!("{} of {} {rest}", share(&headline), counted(headline.attempted, noun));
    text.extend(history.latency_ms(0.999).map(|ms| format!(", p99.9 latency {}", millis(ms))));
    (headline.attempted > 0).then_some(("availability", text))
}

fn campaign_details(results: &Results<impl Check>) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some(ms) = results.quiet_after_ms {
        rows.push(("convergence", format!("{} ms after the faults were healed", thousands(ms))));
    }
    if let Some(count) = results.under_replicated_count {
        let additions = counted(count, "addition");
        rows.push((
            "replication",
            format!("{additions} on fewer than W nodes before repair (allowed)"),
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
    rows.push(("version", format!("Cartwheel {}", results.version)));
    rows
}
