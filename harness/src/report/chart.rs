//! Charts of a campaign as SVG: operations a second by their outcome, and latencies, with the
//! faults behind them.

use std::{collections::BTreeMap, fmt::Write as _};

use cartwheel_checker::{Event, EventType, Process};

use super::FaultInterval;

/// The width of a chart, in its own units.
const WIDTH: f64 = 960.0;
/// The height of the part with the data.
const HEIGHT: f64 = 150.0;
/// The space at the left for labels.
const LEFT: f64 = 46.0;
/// The most columns.
const COLUMNS: usize = 160;
/// The height of a fault's line.
const LANE: f64 = 6.0;
/// The most lines of faults above each other.
const LANES: usize = 8;

/// Operations by the time at which they ended.
pub(super) struct Timeline {
    /// The length of the campaign, in seconds.
    pub(super) seconds: f64,
    columns: Vec<Column>,
}

/// The operations that ended within one column of the chart.
#[derive(Clone, Debug, Default)]
struct Column {
    ok: u32,
    failed: u32,
    unknown: u32,
    /// Latencies of those that happened, in milliseconds.
    latencies: Vec<f64>,
}

impl Timeline {
    /// Sorts the operations of a history into columns, without those that only judge it.
    pub(super) fn new(events: &[Event]) -> Self {
        let worked = || events.iter().filter(|event| !event.final_read);
        let last = worked().map(|event| event.time).max().unwrap_or(0).max(1);
        let seconds = last as f64 / 1e9;
        let mut columns = vec![Column::default(); COLUMNS];
        let mut begun: BTreeMap<u64, i64> = BTreeMap::new();
        for event in worked() {
            let Process::Client(process) = event.process else { continue };
            if event.event_type == EventType::Invoke {
                begun.insert(process, event.time);
                continue;
            }
            let at = (event.time.max(0) as f64 / last as f64 * COLUMNS as f64) as usize;
            let column = &mut columns[at.min(COLUMNS - 1)];
            let took = begun.remove(&process).map(|begun| (event.time - begun) as f64 / 1e6);
            match event.event_type {
                EventType::Ok => {
                    column.ok += 1;
                    column.latencies.extend(took);
                }
                EventType::Fail => column.failed += 1,
                EventType::Info | EventType::Invoke => column.unknown += 1,
            }
        }
        columns.iter_mut().for_each(|column| column.latencies.sort_by(f64::total_cmp));
        Self { seconds, columns }
    }

    /// The chart of operations a second.
    pub(super) fn rates(&self, intervals: &[FaultInterval]) -> String {
        let per_second = COLUMNS as f64 / self.seconds;
        let totals = self.columns.iter().map(|c| f64::from(c.ok + c.failed + c.unknown));
        let most = (totals.fold(1.0, f64::max) * per_second).max(1.0);
        let mut bars = String::new();
        let width = (WIDTH - LEFT) / COLUMNS as f64;
        for (at, column) in self.columns.iter().enumerate() {
            let x = LEFT + at as f64 * width;
            let mut below = HEIGHT;
            for (class, count) in
                [("ok", column.ok), ("fail", column.failed), ("info", column.unknown)]
            {
                let height = f64::from(count) * per_second / most * HEIGHT;
                below -= height;
                if count > 0 {
                    let _ = write!(
                        bars,
                        r#"<rect class="{class}" x="{x:.1}" y="{below:.1}"
 width="{width:.1}" height="{height:.1}"/>"#
                    );
                }
            }
        }
        let labels = [(HEIGHT, "0".to_owned()), (10.0, format!("{most:.0}/s"))];
        self.frame("Operations a second", intervals, &labels, &bars)
    }

    /// The chart of latencies, on a logarithmic scale from 0.1 ms to 10 s.
    pub(super) fn latencies(&self, intervals: &[FaultInterval]) -> String {
        let y = |ms: f64| HEIGHT * (1.0 - (ms.clamp(0.1, 10_000.0).log10() + 1.0) / 5.0);
        let mut lines = String::new();
        for (class, quantile) in [("p50", 0.5), ("p99", 0.99)] {
            let point = |(at, column): (usize, &Column)| {
                let last = column.latencies.len().checked_sub(1)?;
                let ms = column.latencies[(last as f64 * quantile).round() as usize];
                let x = LEFT + (at as f64 + 0.5) * (WIDTH - LEFT) / COLUMNS as f64;
                Some(format!("{x:.1},{:.1} ", y(ms)))
            };
            let points: Vec<Option<String>> = self.columns.iter().enumerate().map(point).collect();
            // Where nothing happened there is no line.
            for part in points.split(Option::is_none).filter(|part| !part.is_empty()) {
                let points: String = part.iter().flatten().map(String::as_str).collect();
                let _ =
                    write!(lines, r#"<polyline class="{class}" points="{}"/>"#, points.trim_end());
            }
        }
        let scale = [(1.0, "1 ms"), (10.0, "10 ms"), (100.0, "100 ms"), (1_000.0, "1 s")];
        let labels = scale.map(|(ms, text)| (y(ms), text.to_owned()));
        self.frame("Latency: median and 99th percentile", intervals, &labels, &lines)
    }

    /// A chart with its faults, its scale and its seconds.
    fn frame(
        &self,
        title: &str,
        intervals: &[FaultInterval],
        labels: &[(f64, String)],
        data: &str,
    ) -> String {
        let x = |seconds: f64| LEFT + (seconds / self.seconds).clamp(0.0, 1.0) * (WIDTH - LEFT);
        let top = LANES as f64 * LANE + 4.0;
        let mut faults = String::new();
        let mut free_from = [0.0; LANES];
        for interval in intervals {
            let from = interval.from.as_secs_f64();
            let to = interval.to.map_or(self.seconds, |to| to.as_secs_f64());
            let lane = free_from.iter().position(|free| *free <= from).unwrap_or(LANES - 1);
            free_from[lane] = to;
            let left = x(from);
            let width = (x(to) - x(from)).max(1.5);
            let y = lane as f64 * LANE;
            let text = super::page::escape(&interval.fault);
            let _ = write!(
                faults,
                r#"<g class="fault"><title>{text}, {from:.1} to {to:.1} s</title>
<rect x="{left:.1}" y="{y:.1}" width="{width:.1}" height="{:.1}"/>
<rect class="shade" x="{left:.1}" y="{top}" width="{width:.1}" height="{HEIGHT}"/></g>"#,
                LANE - 1.0
            );
        }
        let mut scale = String::new();
        for (y, text) in labels {
            let _ = write!(
                scale,
                r#"<line x1="{LEFT}" x2="{WIDTH}" y1="{y:.1}" y2="{y:.1}"/>
<text x="{:.1}" y="{:.1}" text-anchor="end">{text}</text>"#,
                LEFT - 5.0,
                y + 3.0
            );
        }
        let bottom = top + HEIGHT + 16.0;
        let mut seconds = String::new();
        for part in 0..=4 {
            let at = self.seconds * f64::from(part) / 4.0;
            let anchor = if part == 4 { "end" } else { "middle" };
            let _ = write!(
                seconds,
                r#"<text x="{:.1}" y="{bottom:.1}" text-anchor="{anchor}">{at:.0} s</text>"#,
                x(at)
            );
        }
        format!(
            r#"<figure><figcaption>{title}</figcaption><div class="scroll">
<svg viewBox="0 0 {WIDTH} {:.0}" role="img" aria-label="{title}">{faults}
<g transform="translate(0 {top})"><g class="scale">{scale}</g>{data}</g>
<g class="scale">{seconds}</g></svg></div></figure>"#,
            bottom + 4.0
        )
    }
}
