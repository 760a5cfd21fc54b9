//! Judged shares: how much of each property that has excuses the runs of a batch have judged.
//!
//! A run passes whatever its excuses cover, so a generator that excuses everything would go
//! unnoticed. `--must-cover` puts a floor under each share.

use std::{array, ops::AddAssign, time::Duration};

use cartwheel_campaign::{executor::Judgement, fault::Nemesis, history::FaultInterval};
use cartwheel_simulator::{Counts, Share};

use super::availability::Write;

/// What each share counts, and its floor in percent.
const MEASURES: [(&str, f64); 10] = [
    ("writes had to succeed", 25.0),
    ("writes during partitions had to succeed", 25.0),
    ("writes during membership changes had to succeed", 25.0),
    ("partitions had a write that only the rule for sloppy quorums judged", 25.0),
    ("reads in sessions had to show a change of their own", 25.0),
    ("runs with sessions had a read that the token changed", 20.0),
    ("acknowledged entries had to survive all lost disks", 90.0),
    ("outages left a majority that had to make progress", 50.0),
    ("readings beside a wrong clock had to give the right time", 40.0),
    ("runs that moved data were allowed at most 10 copies per needed one", 50.0),
];

/// The judged shares of one or more runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Shares([Share; MEASURES.len()]);

impl Shares {
    /// Returns the shares of a run that has reached its end.
    pub(crate) fn of(
        writes: &[Write],
        faults: &[FaultInterval],
        judgement: &Judgement,
        counts: Counts,
    ) -> Self {
        let of = |nemesis| faults.iter().filter(move |it| it.fault.nemesis() == nemesis);
        let during = |nemesis| {
            let writes = writes.iter().filter(|write| of(nemesis).any(|it| covers(it, write)));
            writes.map(|write| write.is_judged).collect()
        };
        let has_sloppy_write =
            |fault| writes.iter().any(|write| write.needs_sloppy_rule && covers(fault, write));
        let shown = match judgement {
            Judgement::Carts(judged) => judged.check.shown,
            Judgement::Registers(_) => Default::default(),
        };
        let has_sessions = shown.session_read_count > 0;
        Self([
            writes.iter().map(|write| write.is_judged).collect(),
            during(Nemesis::PARTITION),
            during(Nemesis::MEMBERSHIP),
            of(Nemesis::PARTITION).map(has_sloppy_write).collect(),
            Share { judged: shown.judged_count, total: shown.session_read_count },
            has_sessions.then_some(shown.corrected_count > 0).into_iter().collect(),
            counts.promises,
            counts.outages,
            counts.clock_readings,
            counts.transfers,
        ])
    }

    /// Returns a line for each share that has cases.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .zip(MEASURES)
            .filter(|(share, _)| share.total > 0)
            .map(|(share, (what, _))| format!("{:5.1}% of {} {what}", share.percent(), share.total))
    }

    /// Returns a line for each share that has cases, none of which was judged.
    pub fn unjudged(&self) -> impl Iterator<Item = String> {
        let shares = self.0.iter().zip(MEASURES);
        let unjudged = shares.filter(|(share, _)| share.total > 0 && share.judged == 0);
        unjudged.map(|(share, (what, _))| format!("0 of {} {what}", share.total))
    }

    /// Returns a line for each share that is below its floor. Small batches often have some.
    pub fn too_low(&self) -> Vec<String> {
        let low =
            self.0.iter().zip(MEASURES).filter(|(share, (_, floor))| share.percent() < *floor);
        low.map(|(_, (what, floor))| format!("fewer than {floor}% of {what}")).collect()
    }
}

impl AddAssign for Shares {
    fn add_assign(&mut self, other: Self) {
        self.0 = array::from_fn(|at| self.0[at] + other.0[at]);
    }
}

/// Whether a write was invoked while a fault was active.
fn covers(fault: &FaultInterval, write: &Write) -> bool {
    (fault.from..fault.to.unwrap_or(Duration::MAX)).contains(&write.invoked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_without_cases_or_below_its_floor_is_too_low() {
        assert_eq!(Shares::default().too_low().len(), MEASURES.len());
        let mut shares = Shares([Share::one(true); MEASURES.len()]);
        shares.0[0] = Share { judged: 25, total: 100 };
        assert_eq!(shares.too_low(), [""; 0]);
        shares.0[0].total += 1;
        assert_eq!(shares.too_low(), ["fewer than 25% of writes had to succeed"]);
        assert_eq!(shares.unjudged().count(), 0);
        shares.0[0].judged = 0;
        assert_eq!(Vec::from_iter(shares.unjudged()), ["0 of 101 writes had to succeed"]);
    }
}
