//! Standings: the rounds of one side in a comparison, summed up.

use std::fmt::Write as _;

use serde::Serialize;

use super::Row;

/// The name of the side that `--baseline` runs.
pub(super) const BASELINE: &str = "baseline";

/// One side's result for one operation.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Standing {
    /// `cartwheel`, `baseline`, `gateway`, `etcd` or `redis`.
    pub side: &'static str,
    /// Its rounds, the slowest first.
    pub rounds: Vec<Row>,
    /// This program's rate divided by the side's in the same round: the median of the rounds.
    pub ratio: f64,
}

impl Standing {
    pub(super) fn new(side: &'static str, mut rounds: Vec<Row>, ours: &[Row]) -> Self {
        let rates = ours.iter().zip(&rounds).map(|(ours, its)| (ours.per_s, its.per_s));
        let ratio = median_ratio(rates);
        rounds.sort_by(|one, other| one.per_s.total_cmp(&other.per_s));
        Self { side, rounds, ratio }
    }

    /// Whether this is the baseline, and the program is slower than it by more than `percent`.
    pub fn shows_regression(&self, percent: u8) -> bool {
        self.side == BASELINE
            && (self.ratio.is_nan() || self.ratio < 1.0 - f64::from(percent) / 100.0)
    }
}

fn median_ratio(rates: impl Iterator<Item = (f64, f64)>) -> f64 {
    let mut ratios: Vec<f64> = rates.map(|(ours, its)| ours / its).collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

/// A line for each standing, of its median round.
pub(super) fn table(standings: &[Standing]) -> String {
    let mut table =
        "          clients side          ops/s   p99 ms  CPU µs/op  cartwheel is\n".to_owned();
    for Standing { side, rounds, ratio } in standings {
        let Row { operation, clients, per_s, p99_ms, server_cpu_us, .. } = rounds[rounds.len() / 2];
        let cpu = server_cpu_us.map_or("-".to_owned(), |cpu| format!("{cpu:.0}"));
        let figures = format!("{per_s:>9.0} {p99_ms:>8.2} {cpu:>10} {ratio:>11.2} ×");
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{operation:<9} {clients:>7} {side:<9} {figures}");
        for row in rounds {
            if let Some(failure) = &row.failure {
                let _ = writeln!(table, "          {} failed: {failure}", row.failed_count);
            }
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_round_is_no_regression_and_two_are() {
        let regresses = |side, ours: [f64; 3]| {
            let ratio = median_ratio(ours.into_iter().zip([100.0, 50.0, 100.0]));
            Standing { side, rounds: Vec::new(), ratio }.shows_regression(10)
        };
        assert!(!regresses(BASELINE, [95.0, 48.0, 10.0]));
        assert!(regresses(BASELINE, [85.0, 50.0, 85.0]));
        assert!(!regresses("redis", [85.0, 50.0, 85.0]));
    }
}
