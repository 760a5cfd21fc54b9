//! The diagram of one anomaly: a row for each step, with a bar from its start to its end.
//!
//! The steps that matter take milliseconds and the final reads come a minute later, so the
//! horizontal axis shows the order of events and is not to scale.

use std::fmt::Write as _;

use cartwheel_campaign::words::{escape, seconds};

use super::chart::legend;
use crate::story::{Role, Step};

/// The width of the shortest bar, in percent of the axis.
const MIN_BAR: f64 = 1.5;

/// Draws the steps of a story.
pub(crate) fn render(steps: &[Step]) -> String {
    // Times are placed by rank, so that steps in quick succession stay apart.
    let mut times: Vec<_> = steps.iter().map(|step| step.from_ns).collect();
    times.extend(steps.iter().filter_map(|step| step.to_ns));
    times.sort_unstable();
    times.dedup();
    let x = |time_ns| {
        let rank = times.partition_point(|other| *other < time_ns);
        (100.0 - MIN_BAR) * rank as f64 / (times.len().max(2) - 1) as f64
    };

    let mut rows = String::new();
    for step in steps {
        let left = x(step.from_ns);
        let right = step.to_ns.map_or(100.0, x).max(left + MIN_BAR);
        let _ = write!(
            rows,
            r#"<li class="{class}"><time>{time}</time><span>{who}</span>
<svg height="14"><rect x="{left:.1}%" width="{width:.1}%" height="14" rx="3"/></svg>
<span>{what}</span></li>"#,
            class = style(step.role).0,
            width = right - left,
            time = if step.from_ns < 0 { String::new() } else { seconds(step.from_ns) },
            who = escape(&step.who),
            what = escape(&step.what),
        );
    }

    let roles = [Role::Write, Role::Fault, Role::Copy, Role::Proof];
    let roles = roles.into_iter().filter(|role| steps.iter().any(|step| step.role == *role));
    format!(
        r#"<figure><figcaption><span>In order, not to scale</span>{}</figcaption>
<ol class="steps">{rows}</ol></figure>"#,
        legend(&roles.map(style).collect::<Vec<_>>()),
    )
}

/// Returns a role's CSS class and its name in the legend.
fn style(role: Role) -> (&'static str, &'static str) {
    match role {
        Role::Write => ("ok", "write"),
        Role::Fault => ("kill", "fault"),
        Role::Copy => ("network", "change of a node's copy"),
        Role::Proof => ("anomaly", "read that proves the anomaly"),
    }
}
