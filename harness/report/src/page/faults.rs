//! The list of faults in the HTML report, with their times and links.

use std::{collections::BTreeSet, fmt::Write as _};

use cartwheel_campaign::words::{escape, thousands};

use crate::timeline::{Fault, Timeline};

/// Renders the folded list; nothing if there were no faults.
pub(super) fn render(timeline: &Timeline) -> String {
    if timeline.faults.is_empty() {
        return String::new();
    }
    let mut items = String::new();
    for Fault { label, from, to, links, .. } in &timeline.faults {
        let from = timeline.time(*from);
        let to = to.map_or_else(|| "the end".to_owned(), |to| timeline.time(to));
        let _ = write!(items, "<li><time>{from} to {to}</time> {}", escape(label));
        if !links.is_empty() {
            let _ = write!(items, " <small>links: {}</small>", escape(&describe(links)));
        }
        items += "</li>";
    }

    let mut size = thousands(timeline.faults.len() as u64);
    if timeline.faults.len() < timeline.fault_count {
        size += &format!(" of {}", thousands(timeline.fault_count as u64));
    }
    format!(
        r#"<details id="faults"><summary>List of faults, with times and links ({size})</summary>
<ol class="list">{items}</ol></details>"#
    )
}

/// Lists links, with both directions as one: `n1↔n2, n1→n3`.
fn describe(links: &BTreeSet<[String; 2]>) -> String {
    let mut names = Vec::new();
    for [from, to] in links {
        if !links.contains(&[to.clone(), from.clone()]) {
            names.push(format!("{from}→{to}"));
        } else if from <= to {
            names.push(format!("{from}↔{to}"));
        }
    }
    names.join(", ")
}
