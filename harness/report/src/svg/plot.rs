//! Plots of named series on two axes. The names stand to the right of the plot, in the order of
//! their marks, so that series which coincide can still be told apart.

use std::fmt::Write as _;

use cartwheel_campaign::words::escape;

use super::chart::round_step;

const WIDTH: f64 = 340.0;
const HEIGHT: f64 = 260.0;
/// The room for the labels of the axes.
const MARGIN: f64 = 44.0;
/// The room for the names.
const NAMES_WIDTH: f64 = 170.0;
/// The height of a line of text.
const LINE: f64 = 14.0;
/// The number of colours, which the style sheet names `series-0` and so on.
const COLOURS: usize = 10;

/// A figure with one plot.
pub(crate) struct Plot {
    /// What the vertical axis shows.
    pub(crate) title: &'static str,
    pub(crate) x_title: &'static str,
    /// The scale of the vertical axis.
    pub(crate) scale: Scale,
    pub(crate) series: Vec<Series>,
}

#[derive(Clone, Copy)]
pub(crate) enum Scale {
    /// From 0.
    Linear,
    /// From 1, where smaller values are drawn too.
    Logarithmic,
}

/// Lines of one colour. Points are `[x, y]`.
pub(crate) struct Series {
    pub(crate) name: String,
    /// The point to which the name belongs.
    pub(crate) mark: [f64; 2],
    pub(crate) lines: Vec<Vec<[f64; 2]>>,
}

/// An axis from its first tick to its last.
struct Axis {
    scale: Scale,
    ticks: Vec<f64>,
}

impl Plot {
    pub(crate) fn render(&self) -> String {
        let points = self.series.iter().flat_map(|series| series.lines.iter().flatten());
        let max = |at: usize| points.clone().map(|point| point[at]).fold(0.0, f64::max);
        let x_axis = Axis::new(Scale::Linear, max(0));
        let y_axis = Axis::new(self.scale, max(1));
        let place = |[x, y]: [f64; 2]| [WIDTH * x_axis.share(x), HEIGHT * (1.0 - y_axis.share(y))];

        let mut svg = String::new();
        for &tick in &x_axis.ticks {
            let [x, _] = place([tick, 0.0]);
            let _ = write!(
                svg,
                r#"<line x1="{x:.1}" x2="{x:.1}" y2="{HEIGHT}"/>
<text x="{x:.1}" y="{}" text-anchor="middle">{tick}</text>"#,
                HEIGHT + LINE,
            );
        }
        for &tick in &y_axis.ticks {
            let [_, y] = place([0.0, tick]);
            let _ = write!(
                svg,
                r#"<line x2="{WIDTH}" y1="{y:.1}" y2="{y:.1}"/>
<text x="-8" y="{y:.1}" dy="4" text-anchor="end">{tick}</text>"#
            );
        }

        // Each name is level with its mark, or else just below the previous name.
        let mut from_top: Vec<_> = self.series.iter().enumerate().collect();
        from_top.sort_by(|(_, one), (_, other)| other.mark[1].total_cmp(&one.mark[1]));
        let mut free_y = 0.0_f64;
        for (index, series) in from_top {
            let [x, y] = place(series.mark);
            let _ = write!(svg, r#"<g class="series-{}">"#, index % COLOURS);
            for line in &series.lines {
                let points = line.iter().map(|point| place(*point));
                let points: Vec<_> = points.map(|[x, y]| format!("{x:.1},{y:.1}")).collect();
                let _ = write!(svg, r#"<polyline points="{}"/>"#, points.join(" "));
            }
            let name_y = free_y.max(y);
            let _ = write!(
                svg,
                r#"<path d="M{x:.1},{y:.1} H{WIDTH} L{},{name_y:.1}"/>
<circle cx="{x:.1}" cy="{y:.1}" r="3.5"/>"#,
                WIDTH + LINE,
            );
            free_y = name_y;
            for name in series.name.lines() {
                let x = WIDTH + LINE + 4.0;
                let _ =
                    write!(svg, r#"<text x="{x}" y="{free_y:.1}" dy="4">{}</text>"#, escape(name));
                free_y += LINE;
            }
            svg += "</g>";
        }

        let Self { title, x_title, .. } = self;
        format!(
            r#"<figure><figcaption><b>{title}</b></figcaption>
<svg viewBox="-{MARGIN} -{LINE} {} {}" role="img" aria-label="{title}">{svg}
<text x="{}" y="{}" text-anchor="middle">{x_title}</text></svg></figure>"#,
            MARGIN + WIDTH + NAMES_WIDTH,
            LINE + free_y.max(HEIGHT + MARGIN),
            WIDTH / 2.0,
            HEIGHT + 2.3 * LINE,
        )
    }
}

impl Axis {
    fn new(scale: Scale, max: f64) -> Self {
        let step_tenths = round_step(10.0 * max / 6.0);
        let tick = |index: i32| match scale {
            Scale::Linear => f64::from(index) * step_tenths / 10.0,
            Scale::Logarithmic => 10_f64.powi(index),
        };
        let last = (1..i32::MAX).find(|index| tick(*index) >= max).unwrap_or(1);
        Self { scale, ticks: (0..=last).map(tick).collect() }
    }

    /// Returns the position of a value, from 0 to 1.
    fn share(&self, value: f64) -> f64 {
        let end = self.ticks[self.ticks.len() - 1];
        match self.scale {
            Scale::Linear => value / end,
            Scale::Logarithmic => value.max(1.0).log(end),
        }
    }
}
