//! `bench --overload`: goodput against offered load, and the time to recover.
//!
//! A closed loop first measures the capacity for additions to large carts. Each step then offers a
//! multiple of it in an open loop, and returns without a break to a base load, under which the
//! cluster must recover. The last step pauses all nodes under the base load instead.

use std::{
    cell::Cell,
    fmt::Write as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use cartwheel_client::{Error, Refusal};
use serde::Serialize;
use tokio::time::sleep_until;

use super::{
    BenchArgs,
    load::{self, Load, WARM_UP},
};
use crate::{
    cluster::{Cluster as _, process::ProcessCluster},
    crowd::{Crowd, Sent},
    fault::Pause,
};

/// The number of carts.
const CARTS: usize = 64;
/// The offered loads, as multiples of the capacity.
const LOADS: [f64; 5] = [0.5, 1.0, 2.0, 3.0, 5.0];
/// The load during a recovery, as a multiple of the capacity.
const BASE_LOAD: f64 = 0.4;
/// How long all nodes are paused.
const PAUSE: Duration = Duration::from_secs(3);
/// The longest latency that counts as goodput.
const USEFUL_LATENCY: Duration = Duration::from_secs(1);
/// The longest latency that counts as normal service, from the SLA in the Dynamo paper.
const NORMAL_LATENCY: Duration = Duration::from_millis(300);

/// The measurements of `--overload`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct OverloadReport {
    /// The additions per second in a closed loop.
    pub capacity_per_s: f64,
    /// One step per offered load, and one for the pause.
    pub steps: Vec<OverloadStep>,
}

/// The fate of the additions that were due during one step.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct OverloadStep {
    /// The planned load, such as `2 ×`, or `pause`.
    pub step: String,
    /// The additions per second that were sent; fewer than planned if the generator fell behind.
    pub offered_per_s: f64,
    /// Those that were acknowledged within one second.
    pub goodput_per_s: f64,
    /// Those that were acknowledged later.
    pub late_per_s: f64,
    /// Those that were refused as overloaded.
    pub shed_per_s: f64,
    /// Those that ended with another error.
    pub failed_per_s: f64,
    /// The seconds from the end of the step until every new addition was acknowledged within
    /// 300 ms; `None` if that did not hold for the last quarter of `--time-limit`.
    pub recovery_s: Option<f64>,
}

/// Measures the capacity, and then runs all steps.
pub(super) async fn measure(
    args: &BenchArgs,
    cluster: &ProcessCluster,
) -> anyhow::Result<OverloadReport> {
    let crowd = Crowd::new(&cluster.client().connect().await?, CARTS);
    crowd.fill().await.context("cannot fill the carts")?;
    let capacity_per_s = capacity(args, &crowd).await?;
    let run = async |step: String, load: f64, start: Instant, time: Duration| {
        args.progress(&format!("{step} for {time:?}, then recovery …"));
        let offer = |load: f64, start, time| {
            tokio::spawn(crowd.clone().offer(load * capacity_per_s, start, time))
        };
        let during = offer(load, start, time);
        let after = offer(BASE_LOAD, start + time, args.time_limit).await?;
        let recovery = recovery(&after, start + time, args.time_limit);
        anyhow::Ok(OverloadStep::new(step, &during.await?, time, recovery))
    };
    let mut steps = Vec::new();
    for load in LOADS {
        steps.push(run(format!("{load} ×"), load, Instant::now(), args.time_limit).await?);
    }
    for node in cluster.members() {
        ensure!(cluster.begin(node.0, &Pause { node }.into()).await?, "cannot pause {node}");
    }
    let start = Instant::now();
    let resume = async {
        sleep_until((start + PAUSE).into()).await;
        cluster.heal().await
    };
    let (paused, ()) = tokio::try_join!(run("pause".to_owned(), BASE_LOAD, start, PAUSE), resume)?;
    steps.push(paused);
    if let Some(error) = cluster.unexpected_errors().first() {
        bail!("{error}");
    }
    Ok(OverloadReport { capacity_per_s, steps })
}

async fn capacity(args: &BenchArgs, crowd: &Crowd) -> anyhow::Result<f64> {
    let time = args.time_limit;
    args.progress(&format!("capacity with {} clients, {time:?} …", args.clients));
    let next = Cell::new(0);
    let add = |_, _| {
        let number = next.replace(next.get() + 1);
        async move { crowd.add(number).await.map_err(|error| error.to_string()) }
    };
    let measured = load::run(&Load::new(args, time.min(WARM_UP), time), add, async || {}).await;
    if let Some(error) = &measured.failure {
        bail!("cannot measure the capacity: {error}; lower --clients");
    }
    Ok(measured.per_second())
}

/// Returns how long after `start` the last addition without normal service was due, unless the last
/// quarter of `time` had such an addition or none at all.
fn recovery(sent: &[Sent], start: Instant, time: Duration) -> Option<Duration> {
    let missed = sent.iter().filter(|sent| sent.result.is_err() || sent.latency > NORMAL_LATENCY);
    let recovered = missed.map(|sent| sent.due).max().unwrap_or(start);
    let last_quarter = start + time * 3 / 4;
    let has_lasted = recovered < last_quarter && sent.iter().any(|sent| sent.due >= last_quarter);
    has_lasted.then(|| recovered - start)
}

impl OverloadStep {
    fn new(step: String, sent: &[Sent], time: Duration, recovery: Option<Duration>) -> Self {
        const SHED: Result<(), Error> = Err(Error::Refused(Refusal::Overloaded));
        let per_s = |counts: fn(&Sent) -> bool| {
            sent.iter().filter(|sent| counts(sent)).count() as f64 / time.as_secs_f64()
        };
        Self {
            step,
            offered_per_s: per_s(|_| true),
            goodput_per_s: per_s(|sent| sent.result.is_ok() && sent.latency <= USEFUL_LATENCY),
            late_per_s: per_s(|sent| sent.result.is_ok() && sent.latency > USEFUL_LATENCY),
            shed_per_s: per_s(|sent| sent.result == SHED),
            failed_per_s: per_s(|sent| sent.result.is_err() && sent.result != SHED),
            recovery_s: recovery.map(|recovery| recovery.as_secs_f64()),
        }
    }
}

impl OverloadReport {
    /// Formats one line per step.
    pub(super) fn table(&self) -> String {
        let goodputs = self.steps.iter().map(|step| step.goodput_per_s);
        let peak = goodputs.fold(self.capacity_per_s, f64::max);
        let mut table = format!(
            "capacity: {:.0} additions per second to {CARTS} large carts\n       \
             offered/s goodput/s of peak  late/s  shed/s failed/s recovery\n",
            self.capacity_per_s
        );
        for step in &self.steps {
            let recovery = step.recovery_s.map_or("none".to_owned(), |time| format!("{time:.1} s"));
            // Writing to a string cannot fail.
            let _ = writeln!(
                table,
                "{:>6} {:>9.0} {:>9.0} {:>6.0}% {:>7.0} {:>7.0} {:>8.0} {recovery:>8}",
                step.step,
                step.offered_per_s,
                step.goodput_per_s,
                100.0 * step.goodput_per_s / peak,
                step.late_per_s,
                step.shed_per_s,
                step.failed_per_s,
            );
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One addition per second: `.` is prompt, `l` late, `s` shed and `f` failed.
    fn sent(start: Instant, script: &str) -> Vec<Sent> {
        let one = |(second, letter): (u32, char)| Sent {
            due: start + SECOND * second,
            latency: if letter == 'l' { SECOND * 2 } else { Duration::ZERO },
            result: match letter {
                's' => Err(Error::Refused(Refusal::Overloaded)),
                'f' => Err(Error::Unreachable(String::new())),
                _ => Ok(()),
            },
        };
        (0..).zip(script.chars()).map(one).collect()
    }

    #[test]
    fn recovery_ends_with_the_last_miss_and_must_last() {
        let start = Instant::now();
        let recovery = |script| recovery(&sent(start, script), start, SECOND * 8);
        assert_eq!(recovery("........"), Some(Duration::ZERO));
        assert_eq!(recovery("ss.l...."), Some(SECOND * 3));
        assert_eq!(recovery("......s."), None);
        assert_eq!(recovery("...."), None, "the generator sent nothing more");
    }

    #[test]
    fn late_acknowledgements_are_not_goodput() {
        let sent = sent(Instant::now(), "....lllssf");
        let step = OverloadStep::new(String::new(), &sent, SECOND, None);
        let rates = [step.goodput_per_s, step.late_per_s, step.shed_per_s, step.failed_per_s];
        assert_eq!(rates, [4.0, 3.0, 2.0, 1.0]);
    }
}
