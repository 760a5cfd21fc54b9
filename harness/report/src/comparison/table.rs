//! The table of a comparison: a row for each configuration, and each figure's range over the seeds.

use super::Row;
use crate::Measurements;

/// One figure.
pub(super) struct Column {
    /// The heading, in two lines.
    pub(super) heading: [&'static str; 2],
    pub(super) meaning: &'static str,
    pub(super) figure: fn(&Measurements) -> Option<f64>,
}

pub(super) const STALE: Column = Column {
    heading: ["stale", "reads %"],
    meaning: "reads that missed a change, other than a lost one, acknowledged before they began",
    figure: |of| Some(100.0 * of.stale_read_fraction?),
};
pub(super) const MEDIAN: Column = Column {
    heading: ["p50", "ms"],
    meaning: "median latency of all operations, including those that failed",
    figure: |of| of.p50_ms,
};
pub(super) const P99: Column = Column {
    heading: ["p99", "ms"],
    meaning: "their 99th percentile, corrected for coordinated omission",
    figure: |of| of.p99_ms,
};

const COLUMNS: [Column; 13] = [
    Column {
        heading: ["lost", "adds"],
        meaning: "acknowledged additions that nobody removed, and that no mechanism could recover",
        figure: |of| Some(of.lost_count? as f64),
    },
    Column {
        heading: ["of acked", "adds"],
        meaning: "all acknowledged additions",
        figure: |of| Some(of.acknowledged_count as f64),
    },
    STALE,
    Column {
        heading: ["backward", "reads %"],
        meaning: "reads that undid what an earlier read had returned to the same client",
        figure: |of| Some(100.0 * of.backward_read_fraction?),
    },
    Column {
        heading: ["writable", "time %"],
        meaning: "share of the clients' time in which writes succeeded",
        figure: |of| Some(100.0 * of.write_availability?),
    },
    Column {
        heading: ["readable", "time %"],
        meaning: "the same for reads",
        figure: |of| Some(100.0 * of.read_availability?),
    },
    MEDIAN,
    P99,
    Column {
        heading: ["p99.9", "ms"],
        meaning: "their 99.9th percentile, in runs of at least 10,000 operations",
        figure: |of| of.p999_ms,
    },
    Column {
        heading: ["repair", "s"],
        meaning: "time from the last fault and operation to the last change of a replica",
        figure: |of| Some(of.last_change_ms as f64 / 1e3),
    },
    Column {
        heading: ["unrepaired", "carts"],
        meaning: "carts that repair left with differing owners or undelivered hints",
        figure: |of| Some(of.unrepaired_cart_count as f64),
    },
    Column {
        heading: ["messages", "per op"],
        meaning: "messages between replicas for reads and writes, per operation",
        figure: |of| of.request_messages_per_operation,
    },
    Column {
        heading: ["background", "per op"],
        meaning: "messages for repair and catch-up while the clients ran, without gossip",
        figure: |of| of.background_messages_per_operation,
    },
];

/// The columns that any run has measured, and their cells.
pub(super) struct Table {
    pub(super) columns: Vec<&'static Column>,
    /// Each row begins with the name of its configuration.
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn new(rows: &[Row]) -> Self {
        let is_measured =
            |column: &&Column| rows.iter().any(|row| row.range(column.figure).is_some());
        let columns: Vec<_> = COLUMNS.iter().filter(is_measured).collect();
        let texts = |row: &Row| {
            let cells = columns.iter().map(|column| cell(row, column));
            [row.name.clone()].into_iter().chain(cells).collect()
        };
        Self { rows: rows.iter().map(texts).collect(), columns }
    }

    /// Formats the table for a terminal.
    pub(super) fn text(&self) -> String {
        let mut rows = vec![vec![String::new()], vec!["(N,R,W)".to_owned()]];
        for (line, row) in rows.iter_mut().enumerate() {
            row.extend(self.columns.iter().map(|column| column.heading[line].to_owned()));
        }
        rows.extend(self.rows.iter().cloned());
        cartwheel_args::table(&rows, 1).join("\n")
    }
}

/// Formats a figure's range. It ends in `?` if a run lacks the figure.
fn cell(row: &Row, column: &Column) -> String {
    let mut text = match row.range(column.figure).map(|range| range.map(number)) {
        Some([least, greatest]) if least == greatest => least,
        Some([least, greatest]) => format!("{least}-{greatest}"),
        None => String::new(),
    };
    let mut measurements = row.runs.iter().map(|run| run.measurements.as_ref());
    if text.is_empty() || measurements.any(|of| of.and_then(column.figure).is_none()) {
        text.push('?');
    }
    text
}

/// Rounds a figure, but never to 0 or 100, which would mean never and always.
fn number(value: f64) -> String {
    if value > 0.0 && value < 10.0 && value.fract() != 0.0 {
        format!("{:.1}", value.max(0.1))
    } else if value > 99.0 && value < 100.0 {
        format!("{:.1}", value.min(99.9))
    } else {
        format!("{value:.0}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::Run;

    #[test]
    fn rounding_keeps_a_rare_event_visible() {
        let rounded = [0.0, 0.001, 2.44, 3.0, 41.6, 99.999, 100.0, 2_004.2].map(number);
        assert_eq!(rounded, ["0", "0.1", "2.4", "3", "42", "99.9", "100", "2004"]);
    }

    #[test]
    fn cell_has_the_range_of_the_runs_and_marks_a_missing_figure() {
        let table = |lost: &[Option<u64>]| {
            let run = |&lost_count| Run {
                measurements: Some(Measurements { lost_count, ..Measurements::default() }),
                ..Run::default()
            };
            Table::new(&[Row { name: "a".to_owned(), runs: lost.iter().map(run).collect() }])
        };
        assert_eq!(table(&[Some(7), Some(2), Some(4)]).rows[0][1], "2-7");
        assert_eq!(table(&[Some(0), Some(0)]).rows[0][1], "0");
        assert_eq!(table(&[Some(0), None]).rows[0][1], "0?");
    }
}
