//! The HTML report: one responsive page without external resources.

use std::fmt::Write as _;

use cartwheel_campaign::driver::Results;
use cartwheel_checker::{
    Event, EventType, Process,
    cart::{Anomaly, CartValue},
};

use super::{FaultInterval, chart::Timeline};

/// The number of additions whose story is told.
const MAX_STORIES: usize = 10;
/// The number of events in each story.
const MAX_EVENTS: usize = 60;

const STYLE: &str = include_str!("style.css");

/// Renders the page.
pub(super) fn render(results: &Results, events: &[Event], intervals: &[FaultInterval]) -> String {
    let verdict = results.check.valid.to_string();
    let timeline = Timeline::new(events);
    let mut stories = String::new();
    for anomaly in results.check.anomalies.iter().take(MAX_STORIES) {
        story(&mut stories, anomaly, events, results.lives.get(&anomaly.add_id));
    }
    if !stories.is_empty() {
        stories.insert_str(0, "<h2>What went wrong</h2>");
    }
    let command = escape(&results.command);
    let table = escape(results.table().trim_end());
    format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{verdict}: campaign {workload}, seed {seed}</title>
<style>{STYLE}</style>
</head>
<body>
<header class="{verdict}">
<h1>{verdict}</h1>
<p>{acknowledged} additions acknowledged, {lost} lost ·
{nodes} nodes · {seconds:.0} s · seed {seed}</p>
</header>
<main>
{reason}
<h2>Again</h2>
<pre><code>{command}</code></pre>
<h2>Operations and faults</h2>
{rates}
{latencies}
<p class="key"><span class="ok">happened</span> <span class="fail">did not happen</span>
<span class="info">outcome unknown</span> <span class="fault">a fault (point at it)</span></p>
{stories}
<h2>Results</h2>
<pre>{table}</pre>
</main>
</body>
</html>
"#,
        workload = results.workload,
        seed = results.seed,
        acknowledged = results.check.acknowledged_count,
        lost = results.check.lost_count,
        nodes = results.nodes,
        seconds = timeline.seconds,
        reason = reason(results),
        rates = timeline.rates(intervals),
        latencies = timeline.latencies(intervals),
    )
}

/// Why the campaign is not valid.
fn reason(results: &Results) -> String {
    let reasons = results.violation.iter().chain(&results.check.error);
    reasons.fold(String::new(), |mut all, reason| {
        let _ = write!(all, "<p class=\"reason\">{}</p>", escape(reason));
        all
    })
}

/// What clients did with one addition, and what they saw of it.
fn story(out: &mut String, anomaly: &Anomaly, events: &[Event], trace: Option<&Vec<String>>) {
    let Anomaly { class, cart, add_id, .. } = anomaly;
    let class = format!("{class:?}").to_lowercase();
    let _ = write!(
        out,
        "<details open><summary><b>{class}</b> {} in {}</summary>",
        escape(add_id),
        escape(cart)
    );
    if let Some(trace) = trace {
        let trace = escape(&trace.join("\n"));
        let _ = write!(out, "<p>What became of it, node by node:</p><pre>{trace}</pre>");
    }
    out.push_str(
        "<p>What clients did and saw:</p><div class=\"scroll\"><table>\
         <tr><th>time</th><th>client</th><th>what</th><th>node</th><th></th></tr>",
    );
    let about = events.iter().filter(|event| is_about(event, cart, add_id));
    // Reads from before the addition tell nothing.
    let about = about.skip_while(|event| event.f == "read");
    for event in about.take(MAX_EVENTS) {
        let client = match &event.process {
            Process::Client(number) => number.to_string(),
            Process::Named(name) => name.clone(),
        };
        let is_promise = [anomaly.promised_index, anomaly.read_index].contains(&Some(event.index));
        let _ = write!(
            out,
            "<tr class=\"{}\"><td>{:.3} s</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            if is_promise { "promise" } else { "" },
            event.time as f64 / 1e9,
            escape(&client),
            what(event, add_id),
            escape(event.node.as_deref().unwrap_or("")),
            escape(&event.error.as_ref().map(ToString::to_string).unwrap_or_default()),
        );
    }
    out.push_str("</table></div></details>");
}

/// What an event tells of an addition, in words.
fn what(event: &Event, add_id: &str) -> String {
    if let Ok(CartValue::Read { items: Some(items), .. }) = CartValue::from_event(event) {
        let is_there = items.iter().any(|item| item.add_id == add_id);
        let how = if event.local { "own copy" } else { "read" };
        return format!("{how}: {}", if is_there { "there" } else { "not there" });
    }
    let outcome = match event.event_type {
        EventType::Invoke => "begins",
        EventType::Ok => "acknowledged",
        EventType::Fail => "did not happen",
        EventType::Info => "outcome unknown",
    };
    format!("{}: {outcome}", escape(&event.f))
}

/// Whether an event names an addition, or is the outcome of a read of its cart.
fn is_about(event: &Event, cart: &str, add_id: &str) -> bool {
    match CartValue::from_event(event) {
        Ok(CartValue::Add { item, .. }) => item.add_id == add_id,
        Ok(CartValue::Cancel { add_ids, .. }) => add_ids.iter().any(|id| id == add_id),
        Ok(CartValue::Change { cancel, add, .. }) => {
            cancel.iter().any(|id| id == add_id) || add.is_some_and(|item| item.add_id == add_id)
        }
        Ok(CartValue::Read { cart: read, items }) => read == cart && items.is_some(),
        Err(_) => false,
    }
}

/// A text as HTML shows it.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
