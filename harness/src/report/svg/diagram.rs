//! The diagram of one anomaly, as SVG: a row for each step, with a bar from its start to its end.
//!
//! The steps that matter take milliseconds and the final reads come a minute later, so the
//! horizontal axis shows the order of events and is not to scale.

use std::fmt::Write as _;

use super::chart::legend;
use crate::{
    report::story::{Role, Step},
    words::{counted, escape, seconds},
};

const WIDTH: f64 = 1_100.0;
/// The left and right ends of the bars. Labels follow the bars.
const LEFT: f64 = 170.0;
const RIGHT: f64 = 720.0;
const ROW: f64 = 24.0;
/// The number of steps after which only writes, faults and the proof are drawn.
const MAX_STEPS: usize = 20;

/// Draws the steps of a story.
pub(crate) fn render(all: &[Step]) -> String {
    let is_drawn = |(at, step): &(usize, &Step)| {
        *at < MAX_STEPS || matches!(step.role, Role::Write | Role::Fault | Role::Proof)
    };
    let steps: Vec<_> = all.iter().enumerate().filter(is_drawn).map(|(_, step)| step).collect();

    // Times are placed by rank, so that steps in quick succession stay apart.
    let mut times: Vec<_> = steps.iter().map(|step| step.from_ns).collect();
    times.extend(steps.iter().filter_map(|step| step.to_ns));
    times.sort_unstable();
    times.dedup();
    let x = |time_ns| {
        let rank = times.partition_point(|other| *other < time_ns);
        LEFT + (RIGHT - LEFT) * rank as f64 / (times.len().max(2) - 1) as f64
    };

    let mut rows = String::new();
    for (row, step) in steps.iter().enumerate() {
        let top = row as f64 * ROW;
        let left = x(step.from_ns);
        let right = step.to_ns.map_or(RIGHT, x).max(left + 4.0);
        let _ = write!(
            rows,
            r#"<g class="{class}"><line x2="{WIDTH}" y1="{top}" y2="{top}"/>
<text x="62" y="{y}" text-anchor="end">{time}</text><text class="label" x="80" y="{y}">{who}</text>
<rect x="{left:.1}" y="{bar}" width="{width:.1}" height="14" rx="3"/>
<text class="label" x="{label:.1}" y="{y}">{what}</text></g>"#,
            class = style(step.role).0,
            y = top + 16.0,
            bar = top + 5.0,
            width = right - left,
            label = right + 8.0,
            time = seconds(step.from_ns),
            who = escape(&step.who),
            what = escape(&step.what),
        );
    }

    let roles = [Role::Write, Role::Fault, Role::Concurrent, Role::Copy, Role::Read, Role::Proof];
    let roles = roles.into_iter().filter(|role| steps.iter().any(|step| step.role == *role));
    let omitted = match all.len() - steps.len() {
        0 => String::new(),
        count => format!("; {} omitted", counted(count as u64, "later step")),
    };
    format!(
        r#"<figure><figcaption><span>In order, not to scale{omitted}</span>{}</figcaption>
<svg viewBox="0 0 {WIDTH} {}" role="img" aria-label="Steps of the anomaly">{rows}</svg></figure>"#,
        legend(&roles.map(style).collect::<Vec<_>>()),
        steps.len() as f64 * ROW,
    )
}

/// Returns a role's CSS class and its name in the legend.
fn style(role: Role) -> (&'static str, &'static str) {
    match role {
        Role::Write => ("ok", "write of this item"),
        Role::Fault => ("kill", "fault"),
        Role::Concurrent => ("pause", "concurrent write"),
        Role::Copy => ("network", "copy on a node"),
        Role::Read => ("read", "reads"),
        Role::Proof => ("anomaly", "read that proves the anomaly"),
    }
}
