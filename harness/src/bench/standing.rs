//! Standings: the rounds of one side in a comparison, summed up.

use std::fmt::Write as _;

use serde::Serialize;

use super::Row;

/// One side's result for one operation.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Standing {
    /// `cartwheel`, `gateway`, `etcd` or `redis`.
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
        table.extend(rounds.iter().map(Row::failure_line));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_the_median_of_the_rounds() {
        let ratio = |ours: [f64; 3]| median_ratio(ours.into_iter().zip([100.0, 50.0, 100.0]));
        assert_eq!(ratio([75.0, 50.0, 10.0]), 0.75);
        assert_eq!(ratio([25.0, 50.0, 25.0]), 0.25);
    }
}
