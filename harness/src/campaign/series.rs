//! Series of campaigns: one for each seed in `--seeds`, followed by a summary table.

use std::{fmt::Write as _, path::Path};

use cartwheel_campaign::{driver::Totals, simulate::SeedRange};

use super::{BAD_ARGUMENTS, CRASHED, CampaignArgs, Outcome, run};
use crate::{progress::say, report::relative};

/// Runs a campaign for each seed that the arguments name, and prints a table at the end; without
/// such seeds it is [`run`]. The outcome is the worst of all, with the directory of that campaign.
pub fn run_series(args: &CampaignArgs, binary: &Path) -> Outcome {
    let Some(SeedRange(seeds)) = args.seeds.clone() else { return run(args, binary) };
    let mut table = String::from("\nseed  verdict  acknowledged  lost  directory");
    let mut worst = None;
    for seed in seeds {
        let args = CampaignArgs { seed: Some(seed), seeds: None, ..args.clone() };
        let outcome = run(&args, binary);
        if outcome.exit_code == BAD_ARGUMENTS {
            return outcome;
        }
        let _ = write!(table, "\n{}", row(seed, &outcome));
        let doubts = outcome.totals.as_ref().and_then(|totals| totals.error.as_deref());
        let mut doubts = doubts.unwrap_or_default().split("; ");
        let was_interrupted = doubts.any(|why| why.starts_with("interrupted"));
        if worst.as_ref().is_none_or(|worst| severity(&outcome) > severity(worst)) {
            worst = Some(outcome);
        }
        if was_interrupted {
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
            format!("{seed:<4}  {verdict:<7}  {acknowledged:>12}  {lost:>4}  {dir}")
        }
        None => format!("{seed:<4}  crashed: {}", outcome.error.as_deref().unwrap_or_default()),
    }
}

/// How bad an outcome is: a broken promise is worse than a campaign that says nothing.
fn severity(outcome: &Outcome) -> u8 {
    match outcome.exit_code {
        0 => 0,
        1 => 3,
        CRASHED => 2,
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
