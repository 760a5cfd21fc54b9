//! Series of campaigns: one for each seed in `--seeds`, followed by a summary table.

use std::{fmt::Write as _, path::Path};

use cartwheel_campaign::{driver::Totals, simulate::SeedRange};

use super::{BAD_ARGUMENTS, CRASHED, CampaignArgs, Outcome, run};
use crate::{progress::say, report::relative, runtime};

/// Exit code: the verdict is unknown.
const UNKNOWN: u8 = 2;

/// Runs a campaign for each seed that the arguments name, and prints a table at the end; without
/// such seeds it is [`run`]. The outcome is the worst of all, with the directory of that campaign.
/// A series that is interrupted before its last seed is unknown at best.
pub fn run_series(args: &CampaignArgs, binary: &Path) -> Outcome {
    let Some(SeedRange(seeds)) = args.seeds.clone() else { return run(args, binary) };
    let mut table = String::from("\nseed  verdict  acknowledged  lost  directory");
    let mut worst = None;
    for seed in seeds {
        if runtime::was_interrupted() {
            let error = Some(format!("interrupted before seed {seed}"));
            let skipped = Outcome { exit_code: UNKNOWN, error, totals: None, dir: None };
            worst = Some(worse(worst, skipped));
            break;
        }
        let args = CampaignArgs { seed: Some(seed), seeds: None, ..args.clone() };
        let outcome = run(&args, binary);
        let is_refused = outcome.exit_code == BAD_ARGUMENTS;
        if is_refused && worst.is_none() {
            return outcome;
        }
        let _ = write!(table, "\n{}", row(seed, &outcome));
        worst = Some(worse(worst, outcome));
        if is_refused {
            break;
        }
    }
    say(&table);
    worst.expect("a range of seeds is not empty")
}

fn row(seed: u64, outcome: &Outcome) -> String {
    let dir = outcome.dir.as_deref().map(relative).unwrap_or_default();
    let dir = dir.display();
    match &outcome.totals {
        Some(Totals { verdict, acknowledged, lost, .. }) => {
            let verdict = verdict.to_string();
            let lost = lost.map_or_else(|| "-".to_owned(), |lost| lost.to_string());
            format!("{seed:<4}  {verdict:<7}  {acknowledged:>12}  {lost:>4}  {dir}")
        }
        None => format!("{seed:<4}  no verdict: {}", outcome.error.as_deref().unwrap_or_default()),
    }
}

/// Returns the worse of two outcomes, or the earlier one if they are equally bad.
fn worse(earlier: Option<Outcome>, later: Outcome) -> Outcome {
    earlier.filter(|earlier| severity(earlier) >= severity(&later)).unwrap_or(later)
}

/// How bad an outcome is: a broken promise is worse than a campaign that says nothing.
fn severity(outcome: &Outcome) -> u8 {
    match outcome.exit_code {
        0 => 0,
        1 => 3,
        BAD_ARGUMENTS | CRASHED => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_is_the_worst_outcome() {
        let of = |exit_code| Outcome { exit_code, error: None, totals: None, dir: None };
        let mut codes = [0, 1, 2, CRASHED];
        codes.sort_by_key(|code| severity(&of(*code)));
        assert_eq!(codes, [0, 2, CRASHED, 1]);
    }
}
