//! `check --states`: compares the presets' `states` lines with the real counts, or rewrites them.

use std::{
    fs,
    io::{self, Write},
};

use clap::ValueEnum;

use crate::presets::Preset;

/// How far a `states` line may be from the real count, in percent of that count.
const TOLERANCE_PERCENT: u64 = 10;

/// What to do with the `states` line of a preset that was checked exhaustively.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum StatesLine {
    /// Fail if it is missing or more than 10% off
    Check,
    /// Rewrite it, with two significant digits; run this in the root of a checkout
    Update,
}

impl StatesLine {
    /// Checks or rewrites the line of a preset that has `states` states. Returns whether it is
    /// stale afterwards.
    pub(super) fn apply(
        self,
        preset: &Preset,
        states: u64,
        out: &mut dyn Write,
    ) -> io::Result<bool> {
        let (path, key) = preset.states_line();
        let line = format!("{key}: {}", rounded(states));
        match self {
            Self::Check if preset.states.is_some_and(|declared| is_near(declared, states)) => {
                Ok(false)
            }
            Self::Check => {
                writeln!(out, "  {path} should say `{line}`; --states update rewrites it")?;
                Ok(true)
            }
            Self::Update => {
                let rewritten = fs::read_to_string(&path).and_then(|text| {
                    let is_other = |line: &&str| line.split(':').next() != Some(key);
                    let mut lines: Vec<&str> = text.lines().filter(is_other).collect();
                    lines.insert(text.lines().take_while(is_other).count(), &line);
                    fs::write(&path, lines.join("\n") + "\n")
                });
                let name = |error| io::Error::other(format!("{path}: {error}"));
                rewritten.map(|()| false).map_err(name)
            }
        }
    }
}

fn is_near(declared: u64, states: u64) -> bool {
    declared.abs_diff(states) <= states * TOLERANCE_PERCENT / 100
}

/// Rounds a count to two significant digits.
fn rounded(states: u64) -> u64 {
    let unit = 10_u64.pow(states.max(10).ilog10() - 1);
    (states + unit / 2) / unit * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_rounded_to_two_digits_and_then_are_not_stale() {
        assert_eq!([3, 48, 105, 87_621, 996_000].map(rounded), [3, 48, 110, 88_000, 1_000_000]);
        assert!((1..20_000).all(|states| is_near(rounded(states), states)));
        assert!(!is_near(58_000, 87_621));
    }
}
