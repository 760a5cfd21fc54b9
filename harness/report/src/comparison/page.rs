//! The HTML report of a comparison: the table, latency against staleness, and freshness.

use std::fmt::Write as _;

use cartwheel_campaign::words::escape;

use super::{
    Curve, Report, Row,
    table::{Column, MEDIAN, P99, STALE, Table},
};
use crate::{
    page::{STYLE, STYLE_FILE},
    svg::plot::{Plot, Scale, Series},
};

pub(super) fn render(report: &Report, table: &Table) -> String {
    let remarks = report.problems().chain(report.trade_offs());
    let problems = remarks.map(|problem| format!("<li>{}</li>", escape(&problem)));
    let meaning = |column: &&Column| {
        format!("<tr><th>{}</th><td>{}</td></tr>", column.heading.join(" "), column.meaning)
    };
    format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Comparison: {subject}</title>
<style>{STYLE}</style>
<link rel="stylesheet" href="{STYLE_FILE}">
</head>
<body>
<header><h1 class="{class}">{verdict}</h1><p>{subject}</p>
<small>Cartwheel {version}</small></header>
<p>A loss or an outage that a configuration does not promise to prevent is a measurement. Apart from
those, {headline}.</p>
<ul>{problems}</ul>
<p>{faults}</p>
<div class="figures">{table}</div>
<p class="note">Each cell is the range over the seeds. Ranges that overlap show no difference.
The figures are from runs with faults, under which sloppy quorums allow stale reads even if
R + W &gt; N.</p>
<h2>Latency against staleness</h2>
<div class="plots" id="latency">{median}{p99}</div>
<p class="note">Each cross spans the ranges over the seeds. The plots do not show lost
additions.</p>
<h2>Freshness after a write, without faults</h2>
<div class="plots">{freshness}</div>
<p class="note">As in Bailis et al., <i>Probabilistically Bounded Staleness</i>. {delays}</p>
<h2>Columns</h2>
<table class="rows keys">{meanings}</table>
<h2>Worst runs</h2>
<p class="note">These have the most losses, and then the longest outages. As a campaign, a run is
INVALID if it breaks any guarantee of the default configuration.</p>
<table class="rows keys">{worst}</table>
<p><a href="results.json">results.json</a> has the figures of every run.</p>
</body>
</html>
"#,
        subject = escape(&report.subject),
        class = report.verdict(),
        verdict = report.verdict().to_string().to_uppercase(),
        headline = report.headline(),
        version = env!("CARGO_PKG_VERSION"),
        problems = problems.collect::<String>(),
        faults = escape(&report.faults().join(" ")),
        table = figures(table),
        median = against_staleness(&report.rows, &MEDIAN, "Median latency, ms", Scale::Linear),
        p99 = against_staleness(&report.rows, &P99, "p99 latency, ms", Scale::Logarithmic),
        freshness = freshness(&report.freshness),
        delays = escape(&report.freshness_delays),
        meanings = table.columns.iter().map(meaning).collect::<String>(),
        worst = report.rows.iter().filter_map(worst_run).collect::<String>(),
    )
}

fn figures(table: &Table) -> String {
    let mut html = "<table><tr><th>(N,R,W)</th>".to_owned();
    for Column { heading: [name, unit], meaning, .. } in &table.columns {
        let _ = write!(html, r#"<th title="{meaning}">{name}<br>{unit}</th>"#);
    }
    for row in &table.rows {
        html += "</tr><tr>";
        html.extend(row.iter().map(|cell| format!("<td>{}</td>", escape(cell))));
    }
    html + "</tr></table>"
}

fn against_staleness(rows: &[Row], latency: &Column, title: &'static str, scale: Scale) -> String {
    let cross = |row: &Row| {
        let [left, right] = row.range(STALE.figure)?;
        let [low, high] = row.range(latency.figure)?;
        let x = left.midpoint(right);
        let y = low.midpoint(high);
        let lines = vec![vec![[left, y], [right, y]], vec![[x, low], [x, high]]];
        Some(Series { name: row.name.clone(), mark: [x, y], lines })
    };
    let series = rows.iter().filter_map(cross).collect();
    Plot { title, x_title: "stale reads, %", scale, series }.render()
}

/// Plots the curves. Those that are equal share a line.
fn freshness(curves: &[Curve]) -> String {
    let mut series: Vec<Series> = Vec::new();
    for Curve { name, points } in curves {
        let line: Vec<_> =
            points.iter().map(|it| [it.after_ms, 100.0 * it.fresh_fraction]).collect();
        if let Some(equal) = series.iter_mut().find(|other| other.lines[0] == line) {
            equal.name += &format!("\n{name}");
        } else if let Some(&mark) = line.first() {
            series.push(Series { name: name.clone(), mark, lines: vec![line] });
        }
    }
    let x_title = "time since the write was acknowledged, ms";
    Plot { title: "Chance that a read is fresh, %", x_title, scale: Scale::Linear, series }.render()
}

fn worst_run(row: &Row) -> Option<String> {
    let run = row.worst()?;
    let mut html = format!("<code>{}</code>", escape(&run.command));
    if let Some(dir) = &run.dir {
        let _ = write!(html, r#" <a href="{}/report.html">report</a>"#, escape(dir.to_str()?));
    }
    Some(format!("<tr><th>{}</th><td>{html}</td></tr>", escape(&row.name)))
}
