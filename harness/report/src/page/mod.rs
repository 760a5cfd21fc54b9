//! The HTML report: one page that needs no other file. It shows the totals and the terminal's
//! summary first, then the charts, the anomalies, the timeline and the details. Only the timeline
//! needs a script.

mod anomalies;
mod faults;

use cartwheel_campaign::{
    executor::Judged,
    words::{escape, millis, thousands},
};

use super::{
    audit,
    explained::{Explained, Finished, Headline, Row},
    history::History,
    property::{Property, Status},
    summary::{FSYNC, NOT_CHECKED, NOT_INJECTED, Summary},
    svg::chart::Charts,
    timeline::{Model, Timeline},
};
use crate::log_times::log_names;

pub(super) const STYLE: &str = include_str!("style.css");
/// A copy of [`STYLE`] beside a campaign's page, for servers that forbid inline styles, as Jenkins
/// does.
pub(super) const STYLE_FILE: &str = "report.css";
/// The files that every campaign writes beside the page.
const FILES: [&str; 4] = ["history.jsonl", "results.json", "schedule.json", "junit.xml"];
/// The labels of the facts that limit what was tested. They are highlighted like the explanations.
const LIMITS: [&str; 4] = [NOT_INJECTED, NOT_CHECKED, FSYNC, audit::SLOW_COMMITS];

/// The parts in which the page of a campaign differs from that of a history alone, as HTML.
#[derive(Default)]
struct Parts {
    head: String,
    totals: String,
    notices: String,
    charts: String,
    details: String,
}

/// Renders the page of a campaign. `notices` are the remarks that the terminal showed before the
/// summary. The `secrets` are masked in the logs.
///
/// # Errors
/// The timeline cannot be serialized, which would be a bug.
pub(super) fn of_campaign<C: Explained>(
    campaign: &Finished<'_, C>,
    summary: &Summary,
    notices: &[String],
    secrets: &[String],
) -> anyhow::Result<String> {
    let Finished { results, faults, history, .. } = *campaign;
    let mut anomalies = summary.diagnosis.times_ns.clone();
    // A simulation stops at the step that violates an invariant.
    anomalies.extend(results.judged.ending.violation.as_ref().map(|_| i64::MAX));
    let audit = results.judged.ending.audit.as_ref();
    let charts = Charts::new(history, anomalies, audit.and_then(|it| it.slow_commits_ns));

    let parts = Parts {
        head: format!(r#"<link rel="stylesheet" href="{STYLE_FILE}">"#),
        totals: totals(&results.judged, history, faults.len()),
        notices: notices.iter().map(|notice| row("note", &escape(notice))).collect(),
        charts: charts.faults(results.nodes, faults) + &charts.throughput() + &charts.latency(),
        details: details(campaign, &log_names(&history.logs_dir()).unwrap_or_default()),
    };
    let timeline =
        Timeline::new(history, C::MODEL, &summary.diagnosis.findings, Some(faults), secrets);
    render(summary, history, &timeline, &parts)
}

/// Renders the page of a history that was checked alone.
///
/// # Errors
/// The timeline cannot be serialized, which would be a bug.
pub(super) fn of_history(
    summary: &Summary,
    history: &History,
    model: Model,
) -> anyhow::Result<String> {
    let mut parts = Parts::default();
    if history.has_times() {
        let charts = Charts::new(history, summary.diagnosis.times_ns.clone(), None);
        parts.charts = charts.throughput() + &charts.latency();
    }
    let timeline = Timeline::new(history, model, &summary.diagnosis.findings, None, &[]);
    render(summary, history, &timeline, &parts)
}

fn render(
    summary: &Summary,
    history: &History,
    timeline: &Timeline,
    parts: &Parts,
) -> anyhow::Result<String> {
    let Parts { head, totals, notices, charts, details } = parts;
    let is_limit = |(label, _): &Row| LIMITS.contains(label);
    let (limits, mut facts): (Vec<_>, Vec<_>) = summary.facts.iter().cloned().partition(is_limit);
    facts.extend(history.origin.iter().map(|origin| ("began", format!("0 s is {origin}"))));
    Ok(format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{verdict}: {subject}</title>
<style>{STYLE}</style>
{head}
</head>
<body>
<header><h1 class="{class}">{verdict}</h1><p>{subject}</p>
<small>Cartwheel {version}</small></header>
<dl class="totals">{totals}</dl>
<ul class="properties">{properties}</ul>
<table class="rows reasons">{reasons}</table>
<table class="rows facts">{facts}{notices}</table>
{charts}
{faults}
{anomalies}
{viewer}
<h2>Details</h2>
<table class="rows">{details}{more_details}</table>
</body>
</html>
"#,
        class = summary.verdict,
        verdict = summary.verdict.to_string().to_uppercase(),
        subject = escape(&summary.subject),
        version = env!("CARGO_PKG_VERSION"),
        properties = summary.properties.iter().map(property).collect::<String>(),
        reasons = rows(&[summary.explanations(), limits].concat()),
        facts = rows(&facts),
        faults = faults::render(timeline),
        anomalies = anomalies::render(&summary.diagnosis, &timeline.anomalies),
        viewer = viewer(timeline)?,
        more_details = rows(&summary.details),
    ))
}

/// Returns a campaign's page without its links to this file, or into this directory.
pub(super) fn without_links(page: &str, name: &str) -> String {
    let link = format!("<a href=\"{name}");
    page.split_inclusive('\n').filter(|line| !line.starts_with(&link)).collect()
}

/// Renders the timeline with its data and its script, unless it is empty.
fn viewer(timeline: &Timeline) -> serde_json::Result<String> {
    if timeline.is_empty() {
        return Ok(String::new());
    }
    Ok(format!(
        r#"{html}
<script type="application/json" id="timeline-data">{data}</script>
<script type="module">{script}</script>"#,
        html = include_str!("timeline.html"),
        // No text can end the element, and `JSON.parse` restores the character.
        data = serde_json::to_string(timeline)?.replace('<', r"\u003c"),
        script = include_str!("timeline.js"),
    ))
}

fn totals(judged: &Judged<impl Explained>, history: &History, fault_count: usize) -> String {
    let check = judged.check.totals();
    let unknown = || "?".to_owned();
    let Headline { acknowledged, failures, failure } = judged.check.headline();
    let (class, failures) = match (failures, &check.error) {
        (0, None) => ("valid", "0".to_owned()),
        (0, Some(_)) => ("unknown", unknown()),
        (failures, _) => ("invalid", thousands(failures)),
    };
    let availability = &history.availability;
    let mut writable = format!("of the time writable {}", availability.limit());
    writable.extend(availability.other_writes().map(|others| format!("<br>({others})")));
    let is_delayed = judged.ending.audit.iter().any(|it| it.slow_commits_ns.is_some());
    let latency = if is_delayed { "p99.9 with slow commits" } else { "p99.9 latency" };
    let totals = [
        ("", thousands(check.acknowledged), acknowledged),
        (class, failures, failure),
        ("", fault_count.to_string(), "faults injected"),
        ("", availability.writes().percent().unwrap_or_else(unknown), writable.as_str()),
        ("", availability.longest_gap_ms.map_or_else(unknown, millis), "longest write gap"),
        ("", history.latency_ms(0.999).map_or_else(unknown, millis), latency),
    ];
    let tile = |(class, value, name)| {
        format!(r#"<div><dt class="{class}">{value}</dt><dd>{name}</dd></div>"#)
    };
    totals.map(tile).concat()
}

fn rows(rows: &[Row]) -> String {
    rows.iter().map(|(label, text)| row(label, &escape(text))).collect()
}

fn row(label: &str, html: &str) -> String {
    format!("<tr><th>{label}</th><td>{html}</td></tr>")
}

fn property(property: &Property) -> String {
    let class = match property.status {
        Status::Holds => "valid",
        Status::Violated => "invalid",
        Status::Unknown => "unknown",
        Status::NotExercised => "unchecked",
    };
    let mark = property.status.mark();
    format!(r#"<li class="{class}"><b>{mark}</b><span>{}</span></li>"#, escape(&property.sentence))
}

fn details(campaign: &Finished<'_, impl Explained>, logs: &[String]) -> String {
    let results = campaign.results;
    let mut rows = vec![("reproduce", format!("<code>{}</code>", escape(&results.command)))];
    rows.extend(results.simulated.as_ref().map(|text| ("simulator", escape(text))));
    let logs = logs.iter().map(|log| format!("nodes/{}", escape(log)));
    let files = FILES.map(str::to_owned).into_iter().chain(logs);
    // Each link has a line of its own, so that it can be removed.
    let links: String = files.map(|file| format!("\n<a href=\"{file}\">{file}</a>")).collect();
    rows.push(("files", links + "\n(in the campaign's directory)"));
    rows.iter().map(|(label, html)| row(label, html)).collect()
}
