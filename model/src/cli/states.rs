//! `check --states`: compares the presets' `states` lines with the real counts, or rewrites them.

use std::{
    fs,
    io::{self, Write},
};

use clap::ValueEnum;

use crate::{presets::Preset, text::read_file};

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
                let rewritten = read_file(&path)
                    .and_then(|text| fs::write(&path, with_line(&text, key, &line)));
                let name = |error| io::Error::other(format!("{path}: {error}"));
                rewritten.map(|()| false).map_err(name)
            }
        }
    }
}

/// Puts `new` in place of the line with this key, or else at the end. Comments and line ends stay.
fn with_line(text: &str, key: &str, new: &str) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let has_key = |line: &&mut String| line.split_once(':').is_some_and(|(it, _)| it.trim() == key);
    match lines.iter_mut().find(has_key) {
        Some(line) => {
            let old = line.split('#').next().unwrap_or_default().trim();
            *line = line.replacen(old, new, 1);
        }
        None => lines.push(new.to_owned()),
    }
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    lines.join(end) + end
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
