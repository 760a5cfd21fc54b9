//! The HTML report: one page without scripts, which works alone. It shows the totals and the
//! terminal's summary first, then the charts, the anomalies and the details.

use std::fmt::Write as _;

use super::{
    audit,
    explained::{Explained, Finished, Headline, Row},
    property::{Property, Status},
    story::Story,
    summary::{FSYNC, Summary},
    svg::{chart::Timeline, diagram},
};
use crate::words::{escape, millis, thousands};

pub(super) const STYLE: &str = include_str!("style.css");
/// A copy of [`STYLE`] beside the page, for servers that forbid inline styles, as Jenkins does.
pub(super) const STYLE_FILE: &str = "report.css";
/// The files that every campaign writes beside the page.
const FILES: [&str; 4] = ["history.jsonl", "results.json", "schedule.json", "junit.xml"];

/// Renders the page. `notices` are the remarks that the terminal showed before the summary, and
/// `logs` the names of the log files in the directory `nodes`.
pub(super) fn render(
    campaign: &Finished<'_, impl Explained>,
    summary: &Summary,
    notices: &[String],
    logs: &[String],
) -> String {
    let Finished { results, faults, history, .. } = *campaign;
    let mut anomalies = summary.diagnosis.times_ns.clone();
    // A simulation stops at the step that violates an invariant.
    anomalies.extend(results.judged.ending.violation.as_ref().map(|_| i64::MAX));
    let audit = results.judged.ending.audit.as_ref();
    let timeline = Timeline::new(history, anomalies, audit.and_then(|it| it.slow_commits_ns));

    // The facts that limit what was tested are highlighted, like the explanations.
    let is_limit = |(label, _): &Row| [FSYNC, audit::SLOW_COMMITS].contains(label);
    let (limits, mut facts): (Vec<_>, Vec<_>) = summary.facts.iter().cloned().partition(is_limit);
    facts.extend(notices.iter().map(|notice| ("note", notice.clone())));
    format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{verdict}: {subject}</title>
<style>{STYLE}</style>
<link rel="stylesheet" href="{STYLE_FILE}">
</head>
<body>
<header><h1 class="{class}">{verdict}</h1><p>{subject}</p>
<small>Cartwheel {version}</small></header>
<dl class="totals">{totals}</dl>
<ul class="properties">{properties}</ul>
<table class="reasons">{reasons}</table>
<table class="facts">{facts}</table>
{faults}
{throughput}
{latency}
{stories}
<h2>Details</h2>
<table>{details}</table>
</body>
</html>
"#,
        class = summary.verdict,
        verdict = summary.verdict.to_string().to_uppercase(),
        subject = escape(&summary.subject),
        version = results.version,
        totals = totals(campaign),
        properties = summary.properties.iter().map(property).collect::<String>(),
        reasons = rows(&[summary.explanations(), limits].concat()),
        facts = rows(&facts),
        faults = timeline.faults(results.nodes, faults),
        throughput = timeline.throughput(),
        latency = timeline.latency(),
        stories = stories(&summary.diagnosis.stories),
        details = details(campaign, summary, logs),
    )
}

fn totals(campaign: &Finished<'_, impl Explained>) -> String {
    let check = campaign.results.judged.check.totals();
    let unknown = || "?".to_owned();
    let Headline { acknowledged, failures, failure } = campaign.results.judged.check.headline();
    let (class, failures) = match (failures, &check.error) {
        (0, None) => ("valid", "0".to_owned()),
        (0, Some(_)) => ("unknown", unknown()),
        (failures, _) => ("invalid", thousands(failures)),
    };
    let availability = &campaign.history.availability;
    let mut writable = format!("of the time writable {}", availability.limit());
    writable.extend(availability.other_writes().map(|others| format!("<br>({others})")));
    let is_delayed =
        campaign.results.judged.ending.audit.iter().any(|it| it.slow_commits_ns.is_some());
    let latency = if is_delayed { "p99.9 with slow commits" } else { "p99.9 latency" };
    let totals = [
        ("", thousands(check.acknowledged), acknowledged),
        (class, failures, failure),
        ("", campaign.faults.len().to_string(), "faults injected"),
        ("", availability.writes().percent().unwrap_or_else(unknown), writable.as_str()),
        ("", availability.longest_gap_ms.map_or_else(unknown, millis), "longest write gap"),
        ("", campaign.history.latency_ms(0.999).map_or_else(unknown, millis), latency),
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

/// Renders the anomalies: the first one open, the others folded.
fn stories(stories: &[Story]) -> String {
    if stories.is_empty() {
        return String::new();
    }
    let mut html = "<h2>Anomalies <small>examples of each kind; <a href=\"results.json\">\
        results.json</a> lists more</small></h2>"
        .to_owned();
    for (at, story) in stories.iter().enumerate() {
        let open = if at == 0 { " open" } else { "" };
        let text = escape(&story.text);
        let _ = write!(html, "<details{open}><summary><b>{}</b> {text}</summary>", story.class);
        if let Some(picture) = &story.picture {
            html += picture;
        } else if !story.steps.is_empty() {
            html += &diagram::render(&story.steps);
        }
        if let Some(add_id) = &story.add_id {
            let _ = write!(html, "<p>add_id in the history: <code>{}</code></p>", escape(add_id));
        }
        html += "</details>";
    }
    html
}

fn details(campaign: &Finished<'_, impl Explained>, summary: &Summary, logs: &[String]) -> String {
    let link = |dir: &str, name: &str| format!(r#"<a href="{dir}{0}">{0}</a> "#, escape(name));
    let results = campaign.results;
    let mut rows = vec![("reproduce", format!("<code>{}</code>", escape(&results.command)))];
    rows.extend(results.simulated.as_ref().map(|text| ("simulator", escape(text))));
    if !logs.is_empty() {
        rows.push(("logs", logs.iter().map(|log| link("nodes/", log)).collect()));
    }
    rows.push(("files", FILES.map(|file| link("", file)).concat()));
    rows.extend(summary.details.iter().map(|(label, text)| (*label, escape(text))));
    rows.iter().map(|(label, html)| row(label, html)).collect()
}
