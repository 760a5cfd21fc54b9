//! The picture of a violation of linearizability, as SVG: a lane for each client, and a bar for
//! each operation from its invocation to its completion.
//!
//! Only the order of events decides linearizability, so the horizontal axis is not to scale. On a
//! narrow screen the lanes scroll, and their names stay.

use std::{collections::BTreeSet, fmt::Write as _};

use cartwheel_campaign::words::{escape, seconds};
use cartwheel_checker::cas_register::Moment;

use super::chart::legend;

/// The width of the picture, unless its labels need more.
const MIN_WIDTH: f64 = 270.0;
/// The space before the first event, and after the last.
const LEFT: f64 = 2.0;
const RIGHT: f64 = 30.0;
/// The space above the lanes, and the height of one.
const TOP: f64 = 22.0;
const LANE: f64 = 46.0;
/// The minimum distance between two events.
const GAP: f64 = 10.0;
/// The approximate width of a character.
const CHARACTER: f64 = 7.0;

/// One operation.
pub(crate) struct Bar {
    pub(crate) process: u64,
    pub(crate) from: Moment,
    /// `None` if it may take effect at any later time.
    pub(crate) to: Option<Moment>,
    /// The text inside the bar.
    pub(crate) label: String,
    /// The text below the bar.
    pub(crate) note: String,
    pub(crate) kind: Kind,
}

/// What a bar's colour shows.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    Write,
    Observation,
    Unknown,
    Failed,
    Violation,
}

/// Draws the bars. A vertical line with the text `verdict` marks the completion of the violation.
pub(crate) fn render(bars: &[Bar], verdict: &str) -> String {
    let places = places(bars);
    let needed = places.last().map_or(0.0, |(_, x)| *x).max(GAP);
    let width = MIN_WIDTH.max(LEFT + needed + RIGHT);
    let x = |moment: Option<Moment>| {
        let place = places.iter().find(|(other, _)| *other == moment);
        LEFT + place.map_or(needed, |(_, x)| *x) * (width - LEFT - RIGHT) / needed
    };

    // An operation with an unknown outcome never ends, so it gets a lane of its own.
    let lane_of = |bar: &Bar| (bar.process, bar.to.is_none().then_some(bar.from));
    let lanes: BTreeSet<_> = bars.iter().map(lane_of).collect();
    let height = TOP + lanes.len() as f64 * LANE;

    let longest = lanes.last().map_or(0, |(process, _)| format!("client {process}").len());
    let names_width = (longest + 1) as f64 * CHARACTER;
    let mut names = String::new();
    let mut svg = String::new();
    for (row, lane) in lanes.iter().enumerate() {
        let top = TOP + row as f64 * LANE;
        let _ = write!(names, r#"<text class="label" y="{}">client {}</text>"#, top + 20.0, lane.0);
        let _ = write!(svg, r#"<line x2="{width:.0}" y1="{top}" y2="{top}"/>"#);
        for bar in bars.iter().filter(|bar| lane_of(bar) == *lane) {
            let left = x(Some(bar.from));
            let right = x(bar.to);
            let _ = write!(
                svg,
                r#"<g class="{class}"><title>{title}</title>
<rect x="{left:.1}" y="{bar_y}" width="{length:.1}" height="20" rx="3"/>
<text class="request" x="{text_x:.1}" y="{label_y}">{label}</text>
<text x="{text_x:.1}" y="{note_y}">{note}</text></g>"#,
                class = style(bar.kind).0,
                title = title(bar),
                bar_y = top + 6.0,
                length = right - left,
                text_x = left + 6.0,
                label_y = top + 20.0,
                note_y = top + 40.0,
                label = escape(&bar.label),
                note = escape(&bar.note),
            );
            if bar.kind == Kind::Violation {
                let anchor = if right < width / 2.0 { "start" } else { "end" };
                let _ = write!(
                    svg,
                    r#"<g class="anomaly">
<text x="{right:.1}" y="12" text-anchor="{anchor}">{}</text>
<line class="cut" x1="{right:.1}" x2="{right:.1}" y1="16" y2="{height}"/></g>"#,
                    escape(verdict),
                );
            }
        }
    }

    let kinds: BTreeSet<_> = bars.iter().map(|bar| bar.kind).collect();
    format!(
        r#"<figure class="lanes"><figcaption><span>Selected operations on this key, in order, not to
scale</span>{}</figcaption>
<svg width="{names_width}" height="{height}">{names}</svg><div class="scroll">
<svg width="{width:.0}" height="{height}" role="img" aria-label="Operations by client">{svg}</svg>
</div></figure>"#,
        legend(&kinds.into_iter().map(style).collect::<Vec<_>>()),
    )
}

/// Places the events from left to right, as closely as the texts of their bars allow. `None` is the
/// end of the bars that never complete.
fn places(bars: &[Bar]) -> Vec<(Option<Moment>, f64)> {
    let moments: BTreeSet<_> =
        bars.iter().flat_map(|bar| [Some(bar.from), bar.to]).flatten().collect();
    let mut places: Vec<(Option<Moment>, f64)> = Vec::new();
    for moment in moments.into_iter().map(Some).chain([None]) {
        let mut x = places.last().map_or(0.0, |(_, x)| x + GAP);
        for bar in bars.iter().filter(|bar| bar.to == moment) {
            let characters = bar.label.chars().count().max(bar.note.chars().count());
            let start = places.iter().find(|(other, _)| *other == Some(bar.from));
            x = x.max(start.map_or(0.0, |(_, x)| *x) + (characters + 2) as f64 * CHARACTER);
        }
        places.push((moment, x));
    }
    places
}

/// The tooltip of a bar: its events, and its time if the history has times.
fn title(bar: &Bar) -> String {
    let place = |moment: Moment| match moment.time_ns {
        ..0 => format!("event {}", moment.position),
        time_ns => format!("event {} ({})", moment.position, seconds(time_ns)),
    };
    let end = bar.to.map(|to| format!(" to {}", place(to))).unwrap_or_default();
    format!("from {}{end}", place(bar.from))
}

/// Returns a kind's CSS class and its name in the legend.
fn style(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Write => ("ok", "write"),
        Kind::Observation => ("read", "read or failed condition"),
        Kind::Unknown => ("unknown", "may take effect at any time"),
        Kind::Failed => ("failed", "no effect"),
        Kind::Violation => ("anomaly", "cannot be linearized"),
    }
}
