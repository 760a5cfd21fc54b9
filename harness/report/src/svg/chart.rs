//! The charts of a campaign, as SVG on one time axis: a lane of faults for each node, throughput
//! and latency. Red is reserved for anomalies.
//!
//! A chart is laid out for a plot that is [`WIDTH`] pixels wide, and written in percentages of
//! that, so that it fits any screen without scaling its text. Names stand to the left of the plot.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use cartwheel_campaign::{
    fault::{Fault, NodeNumber},
    history::FaultInterval,
    words::{escape, thousands},
};

use crate::history::{History, aggregates::Column};

const WIDTH: f64 = 1_000.0;
/// The height of the throughput and latency charts.
const HEIGHT: f64 = 112.0;
/// The height of one row of faults. A lane has several if its faults or their labels overlap.
const ROW: f64 = 20.0;
/// The approximate width of one character of a label.
const CHARACTER: f64 = 6.2;
/// The width of an anomaly's mark.
const MARK: f64 = 3.0;
/// The maximum number of faults in a lane that has labels.
const MAX_LABELLED: usize = 24;

/// The operations and anomalies of a campaign, by time.
pub(crate) struct Charts {
    /// The length of the time axis.
    seconds: f64,
    columns: Vec<Column>,
    anomalies_ns: Vec<i64>,
    /// The period in which the audit delayed commits.
    slow_commits_ns: Option<[i64; 2]>,
    /// The periods in which the clients were paused.
    pauses_ns: Vec<[i64; 2]>,
}

impl Charts {
    /// Takes the operations without the final reads. An anomaly that is later than all of them is
    /// drawn at the end of the axis.
    pub(crate) fn new(
        history: &History,
        anomalies_ns: Vec<i64>,
        slow_commits_ns: Option<[i64; 2]>,
    ) -> Self {
        let columns = history.columns.smoothed();
        Self {
            seconds: columns.seconds(),
            columns: columns.all,
            anomalies_ns,
            slow_commits_ns,
            pauses_ns: history.pauses_ns.clone(),
        }
    }

    /// Draws a lane for each node, one for the network, and one for anomalies if there are any.
    pub(crate) fn faults(&self, nodes: usize, faults: &[FaultInterval]) -> String {
        let mut lanes: BTreeMap<_, Vec<_>> = (0..nodes).map(|n| (NodeNumber(n), vec![])).collect();
        for interval in faults {
            for node in affected_nodes(&interval.fault) {
                lanes.entry(node).or_default().push(interval);
            }
        }

        let mut svg = String::new();
        let mut top = 0.0;
        if self.has_anomalies() {
            svg += &lane_frame("anomalies", top, ROW);
            svg += &self.anomalies("anomaly", 3.0, ROW - 6.0);
            top += ROW;
        }
        for (node, faults) in lanes {
            let (links, own): (Vec<_>, Vec<_>) =
                faults.into_iter().partition(|interval| is_network(&interval.fault));
            top += self.lane(&mut svg, &node.to_string(), top, &own, &links);
        }
        let network: Vec<_> = faults.iter().filter(|i| is_network(&i.fault)).collect();
        if !network.is_empty() {
            top += self.lane(&mut svg, "network", top, &network, &[]);
        }

        let mut keys = vec![
            ("kill", "killed"),
            ("pause", "paused"),
            ("other", "other fault"),
            ("network", "partitioned or slow links"),
        ];
        keys.retain(|(class, _)| faults.iter().any(|interval| style(&interval.fault) == *class));
        keys.extend((!network.is_empty()).then_some(("network shade", "nodes most affected")));
        keys.extend(self.has_anomalies().then_some(("anomaly", "anomaly")));
        self.figure("Faults", &keys, top, &svg)
    }

    /// Draws one lane with labelled bars and unlabelled shading, and returns its height. A crowded
    /// lane has one row without labels.
    fn lane(
        &self,
        svg: &mut String,
        name: &str,
        top: f64,
        faults: &[&FaultInterval],
        shaded: &[&FaultInterval],
    ) -> f64 {
        let mut bars = String::new();
        let mut row_ends: Vec<f64> = Vec::new();
        let is_crowded = faults.len() > MAX_LABELLED;
        if is_crowded {
            bars = self.unlabelled(faults, "", top + 2.0, ROW - 4.0);
        }

        for interval in faults.iter().filter(|_| !is_crowded) {
            let (left, right) = self.span(interval);
            let label = bar_label(&interval.fault);
            let length = label.chars().count() as f64 * CHARACTER + 8.0;
            let (class, start) = if length <= right - left {
                ("inside", left)
            } else if right + length <= WIDTH {
                ("label", right)
            } else {
                ("label", left - length)
            };

            // A bar and its label take the first row in which they overlap nothing.
            let free = row_ends.iter().position(|end| *end <= left.min(start));
            let row = free.unwrap_or(row_ends.len());
            row_ends.resize(row_ends.len().max(row + 1), 0.0);
            row_ends[row] = right.max(start + length);

            let y = top + row as f64 * ROW;
            let _ = write!(
                bars,
                r#"<g class="{}"><title>{}</title>
<rect x="{}" y="{}" width="{}" height="{}" rx="3"/>
<text class="wide {class}" x="{}" y="{}">{}</text></g>"#,
                style(&interval.fault),
                self.tooltip(interval),
                percent(left),
                y + 2.0,
                percent(right - left),
                ROW - 4.0,
                percent(start + 4.0),
                y + 14.0,
                escape(&label),
            );
        }

        let height = row_ends.len().max(1) as f64 * ROW;
        *svg += &lane_frame(name, top, height);
        *svg += &self.unlabelled(shaded, " shade", top, height);
        *svg += &bars;
        height
    }

    /// Draws faults as plain bars. It leaves out those that end within [`MARK`] of the previous bar
    /// of their style, so that the page does not grow with the number of faults.
    fn unlabelled(&self, faults: &[&FaultInterval], class: &str, y: f64, height: f64) -> String {
        let mut bars = String::new();
        let mut ends = BTreeMap::new();
        for interval in faults {
            let (left, right) = self.span(interval);
            let style = style(&interval.fault);
            if ends.get(style).is_some_and(|end| right < end + MARK) {
                continue;
            }
            ends.insert(style, right);
            let _ = write!(
                bars,
                r#"<rect class="{style}{class}" x="{}" y="{y}" width="{}"
 height="{height}"><title>{}</title></rect>"#,
                percent(left),
                percent(right - left),
                self.tooltip(interval),
            );
        }
        bars
    }

    /// Draws operations per second, stacked by outcome.
    pub(crate) fn throughput(&self) -> String {
        let per_second = self.columns.len() as f64 / self.seconds;
        let totals = self.columns.iter().map(|c| f64::from(c.total()));
        let peak = totals.fold(0.0, f64::max) * per_second;
        let step = round_step(peak / 4.0);
        let max = (peak * 1.1).max(step);
        let mut svg = self.shading();
        for rate in (0..).map(|n| f64::from(n) * step).take_while(|rate| *rate <= max) {
            svg += &grid_line(HEIGHT * (1.0 - rate / max), &thousands(rate as u64));
        }
        for (at, column) in self.columns.iter().enumerate() {
            let mut y = HEIGHT;
            let parts = [("ok", column.ok), ("failed", column.failed), ("unknown", column.unknown)];
            for (class, count) in parts.into_iter().filter(|(_, count)| *count > 0) {
                let height = f64::from(count) * per_second / max * HEIGHT;
                y -= height;
                svg += &self.column(at, class, y, height);
            }
        }
        let mut keys = vec![("ok", "ok"), ("failed", "failed"), ("unknown", "outcome unknown")];
        keys.extend(self.shading_keys());
        self.figure("Operations per second", &keys, HEIGHT, &svg)
    }

    /// Draws the latency of successful operations on a logarithmic scale.
    pub(crate) fn latency(&self) -> String {
        let of = |share| self.columns.iter().map(move |c| c.latencies.quantile_ms(share));
        let low = of(0.5).flatten().fold(10.0, f64::min).max(0.1).log10().floor();
        let high = of(0.99).flatten().fold(10.0, f64::max).log10().ceil().max(low + 1.0);
        let y = |ms: f64| HEIGHT * (1.0 - (ms.log10().max(low) - low) / (high - low));
        let mut svg = self.shading();
        for ms in (low as i32..=high as i32).map(|exponent| 10_f64.powi(exponent)) {
            let label = if ms < 1_000.0 { format!("{ms} ms") } else { format!("{} s", ms / 1e3) };
            svg += &grid_line(y(ms), &label);
        }
        let width = WIDTH / self.columns.len() as f64;
        // The points of a line cannot be percentages.
        let _ = write!(
            svg,
            r#"<svg viewBox="0 0 {WIDTH} {HEIGHT}" height="{HEIGHT}" preserveAspectRatio="none">"#
        );
        for (class, share) in [("p99", 0.99), ("ok", 0.5)] {
            let point = |(at, ms): (usize, Option<f64>)| Some([(at as f64 + 0.5) * width, y(ms?)]);
            let points: Vec<_> = of(share).enumerate().map(point).collect();
            // The line has a gap where no operation succeeded.
            for part in points.split(Option::is_none).filter(|part| !part.is_empty()) {
                let mut line: Vec<_> = part.iter().flatten().copied().collect();
                // A single point would be invisible, so it spans its column.
                if let [[x, y]] = line[..] {
                    line = vec![[x - width / 2.0, y], [x + width / 2.0, y]];
                }
                let points: String = line.iter().map(|[x, y]| format!("{x:.1},{y:.1} ")).collect();
                let _ = write!(svg, r#"<polyline class="{class}" points="{points}"/>"#);
            }
        }
        svg += "</svg>";
        let mut keys = vec![("ok", "median"), ("p99", "99th percentile")];
        keys.extend(self.shading_keys());
        self.figure("Latency of successful operations", &keys, HEIGHT, &svg)
    }

    /// Wraps a chart in its title, its legend and the time axis.
    fn figure(&self, title: &str, keys: &[(&str, &str)], height: f64, chart: &str) -> String {
        let step = round_step(self.seconds / 14.0);
        let mut axis = String::new();
        for tick in (0..).take_while(|tick| f64::from(*tick) * step <= self.seconds) {
            let at = f64::from(tick) * step;
            let class = if tick % 3 == 0 { "" } else { "wide" };
            let _ = write!(
                axis,
                r#"<line x1="{x}" x2="{x}" y2="{height}"/>
<text class="{class}" x="{x}" y="{}" text-anchor="middle">{at} s</text>"#,
                height + 14.0,
                x = percent(self.x(at)),
            );
        }
        format!(
            r#"<figure><figcaption><b>{title}</b>{}</figcaption>
<svg class="plot" height="{}" role="img" aria-label="{title}">{axis}{chart}</svg></figure>"#,
            legend(keys),
            height + 18.0,
        )
    }

    /// Shades the slow commits, the pauses and the anomalies, as the background of a chart.
    fn shading(&self) -> String {
        let mut svg = self.anomalies("anomaly shade", 0.0, HEIGHT);
        let slow = self.slow_commits_ns.iter().map(|period| ("slow", period));
        for (class, period) in slow.chain(self.pauses_ns.iter().map(|period| ("quiet", period))) {
            let [x, right] = period.map(|ns| self.x(ns as f64 / 1e9));
            let [x, width] = [x, right - x].map(percent);
            let _ = write!(
                svg,
                r#"<rect class="{class} shade" x="{x}" width="{width}" height="{HEIGHT}"/>"#
            );
        }
        svg
    }

    fn shading_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        let slow = self.slow_commits_ns.map(|_| ("slow shade", "commits delayed by the audit"));
        let paused = self.pauses_ns.first().map(|_| ("quiet shade", "clients paused"));
        slow.into_iter()
            .chain(paused)
            .chain(self.has_anomalies().then_some(("anomaly shade", "anomalies")))
    }

    fn has_anomalies(&self) -> bool {
        !self.anomalies_ns.is_empty()
    }

    /// Draws a mark for each anomaly. Those that would overlap share one.
    fn anomalies(&self, class: &str, y: f64, height: f64) -> String {
        let slot = |time_ns: &i64| (self.x(*time_ns as f64 / 1e9) / MARK) as u32;
        let slots: BTreeSet<_> = self.anomalies_ns.iter().map(slot).collect();
        let mark = |slot| {
            let x = percent(f64::from(slot) * MARK);
            format!(r#"<rect class="{class}" x="{x}" y="{y}" width="{MARK}" height="{height}"/>"#)
        };
        slots.into_iter().map(mark).collect()
    }

    fn column(&self, at: usize, class: &str, y: f64, height: f64) -> String {
        let width = WIDTH / self.columns.len() as f64;
        format!(
            r#"<rect class="{class}" x="{}" y="{y:.1}" width="{}" height="{height:.1}"/>"#,
            percent(at as f64 * width),
            percent(width - 1.0),
        )
    }

    fn x(&self, seconds: f64) -> f64 {
        (seconds / self.seconds).min(1.0) * WIDTH
    }

    /// The left and right ends of a fault's bar.
    fn span(&self, interval: &FaultInterval) -> (f64, f64) {
        let left = self.x(interval.from.as_secs_f64());
        (left, interval.to.map_or(WIDTH, |to| self.x(to.as_secs_f64())).max(left + 3.0))
    }

    fn tooltip(&self, interval: &FaultInterval) -> String {
        let from = interval.from.as_secs_f64();
        let to = interval.to.map_or(self.seconds.max(from), |to| to.as_secs_f64());
        escape(&format!("{}, {from:.1} to {to:.1} s", interval.fault))
    }
}

/// Renders a legend from CSS classes and their meanings.
pub(crate) fn legend(keys: &[(&str, &str)]) -> String {
    let key =
        |(class, text): &(&str, &str)| format!(r#"<span><i class="{class}"></i>{text}</span>"#);
    keys.iter().map(key).collect()
}

/// Formats a horizontal position or length as a share of the plot's width.
fn percent(pixels: f64) -> String {
    format!("{:.2}%", 100.0 * pixels / WIDTH)
}

fn lane_frame(name: &str, top: f64, height: f64) -> String {
    format!(
        r#"<rect class="lane" y="{top}" width="100%" height="{height}"/>
<text class="label" x="-8" y="{}" text-anchor="end">{name}</text>"#,
        top + height / 2.0 + 4.0,
    )
}

fn grid_line(y: f64, label: &str) -> String {
    format!(
        r#"<line x2="100%" y1="{y:.1}" y2="{y:.1}"/>
<text x="-8" y="{:.1}" text-anchor="end">{label}</text>"#,
        y + 4.0,
    )
}

/// Returns the first of 1, 2, 5, 10, 20, … that is at least `min`.
pub(super) fn round_step(min: f64) -> f64 {
    let power = 10_f64.powf(min.max(1.0).log10().floor());
    [power, 2.0 * power, 5.0 * power].into_iter().find(|step| *step >= min).unwrap_or(10.0 * power)
}

fn is_network(fault: &Fault) -> bool {
    let condition = fault.condition();
    !condition.links.is_empty() || !condition.cut_from_clients.is_empty()
}

/// The nodes in whose lanes a fault appears. For a network fault, these are the nodes with the most
/// affected links, such as the minority side of a partition.
fn affected_nodes(fault: &Fault) -> Vec<NodeNumber> {
    let mut counts: BTreeMap<NodeNumber, usize> = BTreeMap::new();
    // A network fault names a node once for each of its links.
    for node in fault.nodes().into_iter().chain(fault.cost().joins) {
        *counts.entry(node).or_default() += usize::from(is_network(fault));
    }
    let max = counts.values().copied().max();
    counts.into_iter().filter(|(_, count)| Some(*count) == max).map(|(node, _)| node).collect()
}

/// The text on a fault's bar, without what the lane already says.
fn bar_label(fault: &Fault) -> String {
    let label = fault.label();
    if is_network(fault) {
        label.trim_start_matches("partition ").to_owned()
    } else {
        label.split(' ').next().unwrap_or_default().to_owned()
    }
}

/// A fault's CSS class.
pub(crate) fn style(fault: &Fault) -> &'static str {
    match fault.nemesis().name {
        _ if is_network(fault) => "network",
        name @ ("kill" | "pause") => name,
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cartwheel_campaign::fault::Kill;
    use cartwheel_checker::Event;

    use super::*;

    #[test]
    fn a_lane_with_the_faults_of_a_night_is_one_row_of_bounded_size() {
        let kill = |second| FaultInterval {
            fault: Kill { node: NodeNumber(0) }.into(),
            from: Duration::from_secs(second),
            to: Some(Duration::from_secs(second + 1)),
        };
        let faults: Vec<_> = (0..36_000).step_by(3).map(kill).collect();
        let charts = Charts {
            slow_commits_ns: None,
            pauses_ns: vec![],
            seconds: 36_000.0,
            columns: vec![],
            anomalies_ns: vec![],
        };
        let mut svg = String::new();
        let height = charts.lane(&mut svg, "n1", 0.0, &faults.iter().collect::<Vec<_>>(), &[]);
        assert_eq!(height, ROW);
        let bars = svg.matches(r#"<rect class="kill""#).count();
        assert!((300..=360).contains(&bars), "{bars} bars");
    }

    #[test]
    fn a_quiet_point_is_shaded_from_its_start_to_its_end() {
        let quiet =
            |value, second: i64| Event::nemesis("quiet", value).at(0, second * 1_000_000_000);
        let history = History::new([quiet("begins", 1), quiet("reached", 3)], &[]);
        let charts = Charts { seconds: 4.0, ..Charts::new(&history, vec![], None) };
        assert!(charts.shading().contains(r#""quiet shade" x="25.00%" width="50.00%""#));
        assert!(charts.shading_keys().any(|(_, text)| text == "clients paused"));
    }
}
