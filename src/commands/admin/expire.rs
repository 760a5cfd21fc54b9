//! `cartwheel expire`: removes expired keys now, or shows the last run. Nodes start their scheduled
//! runs here too.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    error::Error,
    fmt,
    net::SocketAddr,
    ops::ControlFlow,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_args::{duration_in, format_duration};
use cartwheel_client::{
    AtomicError, Client, ClientConfig, ConnectOptions, Expired, Options, SYSTEM_BUCKET, Tls, Update,
};
use cartwheel_node::EXPIRY_OVERDUE_INTERVALS;
use cartwheel_protocol::expiry::Expiry;
use futures::{FutureExt, future::LocalBoxFuture};
use serde::{Deserialize, Serialize};

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// The atomic register of the bucket `system` that stores the [`LastRun`] as JSON.
const KEY: &str = "expiry";
/// The longest delay before a postponed run is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// How long a scheduled run waits for its barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3_600);

thread_local! {
    /// The node's own last run. It keeps the schedule while `system` has no quorum, which in a
    /// cluster of one is always.
    static OWN_RUN: RefCell<Option<LastRun>> = const { RefCell::new(None) };
    /// Whether that run could not be stored.
    static IS_UNRECORDED: Cell<bool> = const { Cell::new(false) };
}

/// Arguments of `cartwheel expire`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel bucket set carts --expire-after 30d --remove-idle-keys
  cartwheel expire --show    # the outcome of the last run, or why it was postponed
  cartwheel expire           # run now

A key expires when its newest live entry is as old as its bucket's --expire-after. The cluster runs
expiry by itself, ten times per period and at least daily. A run needs every member, and is
postponed by whatever delays `cartwheel wait`. If a full disk or a slow clock holds it back, this
command ends at once and names the node.

Exit codes: 0 the run is complete, 1 it was postponed, skipped keys or met a slow clock, there has
been none, or the next is overdue.")]
pub(crate) struct Args {
    /// Show the last run instead of starting one
    #[arg(long)]
    show: bool,
    /// How long to wait for earlier writes to reach all their owners
    #[arg(long, default_value = "10m", value_name = "DURATION",
        value_parser = duration_in("1s", "31d"))]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

/// The outcome of the latest run. Times are in seconds since the Unix epoch.
#[derive(Clone, Default, Deserialize, Serialize)]
struct LastRun {
    started_s: u64,
    ended_s: u64,
    /// The period of each expiring bucket, in seconds.
    #[serde(default)]
    periods_s: BTreeMap<String, u32>,
    /// The start of the first of the incomplete runs that end with this one.
    incomplete_since_s: Option<u64>,
    /// The name of a member whose clock is slow, and its lag in seconds.
    slow_clock: Option<(String, u64)>,
    removed: u64,
    /// The number of keys that could not be read or removed, and the last reason.
    skipped: Option<(u64, String)>,
    postponed: Option<String>,
}

/// Runs `cartwheel expire`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect_to_vouch().await?;
        let failed = |why: String| Failure::new(Exit::Failed, why);
        let last = if args.show {
            let last = LastRun::load(&client).await.map_err(|why| failed(why.to_string()))?;
            last.ok_or_else(|| failed("expiry has not run yet".to_owned()))?
        } else if client.directory().is_some_and(|directory| {
            directory.buckets().all(|bucket| bucket.expire_after_s.is_none())
        }) {
            return Err(failed("no bucket expires; see `cartwheel help expire`".to_owned()));
        } else {
            let mut progress = Progress::new("partitions");
            let observe = |run: &Expired| {
                let (done, of) = run.scanned;
                progress.at(done as u64, of as u64, || format!("removed {} keys", run.removed));
                match &run.slow_clock {
                    Some(_) => ControlFlow::Break("a clock is slow".to_owned()),
                    None => ControlFlow::Continue(()),
                }
            };
            let previous = LastRun::latest(&client).await;
            let last = LastRun::perform(&client, previous, args.wait, observe).await;
            if let Err(why) = last.store(&client).await {
                output::error(&failed(format!("cannot record the run: {why}")));
            }
            last
        };
        if args.target.json {
            output::json(&last)?;
        } else if args.show {
            output::line(format!("{} ago: {last}", format_duration(last.age())));
        } else {
            output::line(last.to_string());
        }
        if let Some(directory) = client.directory()
            && let Some(first) = directory.layout().members().first()
            && interval(&client).is_some_and(|interval| last.is_next_overdue(interval))
        {
            let name = &first.name;
            return Err(failed(format!("the next run is overdue; check {name}, which starts it")));
        }
        Ok(if last.is_complete() { Exit::Done } else { Exit::Failed })
    })
}

/// Starts a run through the node at `address`, if the last one ended `interval` ago or a period has
/// changed since. Returns a problem for `status` if expiry is overdue.
pub(crate) fn run_if_due(
    address: SocketAddr,
    tls: Option<Tls>,
    interval: Duration,
) -> LocalBoxFuture<'static, Option<String>> {
    let connecting = ConnectOptions { tls, ..ConnectOptions::default() };
    let config = ClientConfig { connecting, ..ClientConfig::default() };
    async move {
        let client = match Client::connect_with([address.to_string()], config).await {
            Ok(client) => client,
            Err(error) => return Some(format!("expiry cannot start: {error}")),
        };
        let previous = LastRun::latest(&client).await;
        if let Some(last) = &previous
            && !last.is_next_due(interval)
            && last.periods_s == periods_s(&client)
        {
            return last.problem(interval);
        }
        // A slow clock only delays expiry, so a scheduled run still removes what it can.
        let go_on = |_: &Expired| ControlFlow::Continue(());
        let last = LastRun::perform(&client, previous, BARRIER_TIMEOUT, go_on).await;
        let was_complete =
            OWN_RUN.replace(Some(last.clone())).is_none_or(|before| before.is_complete());
        last.log(was_complete);
        let stored = last.store(&client).await;
        match (IS_UNRECORDED.replace(stored.is_err()), stored) {
            (false, Err(error)) => tracing::warn!(%error, "expiry cannot record its runs"),
            (true, Ok(())) => tracing::info!("problem ended: expiry cannot record its runs"),
            (false, Ok(())) | (true, Err(_)) => {}
        }
        last.problem(interval)
    }
    .boxed_local()
}

/// Returns the interval between scheduled runs, if a bucket expires.
fn interval(client: &Client) -> Option<Duration> {
    let directory = client.directory()?;
    Expiry::interval(&directory.view, directory.layout().members().first()?.id)
}

fn periods_s(client: &Client) -> BTreeMap<String, u32> {
    let Some(directory) = client.directory() else { return BTreeMap::new() };
    let buckets = directory.buckets();
    buckets.filter_map(|of| Some((of.name.to_string(), of.expire_after_s?.get()))).collect()
}

impl LastRun {
    async fn perform(
        client: &Client,
        previous: Option<Self>,
        barrier_timeout: Duration,
        observe: impl FnMut(&Expired) -> ControlFlow<String>,
    ) -> Self {
        let started_s = now_s();
        let periods_s = periods_s(client);
        // After a long gap, expiry was off, and earlier failures no longer count.
        let since_s = previous
            .filter(|previous| interval(client).is_some_and(|of| !previous.is_next_overdue(of)))
            .and_then(|previous| previous.incomplete_since_s);
        let Expired { removed, slow_clock, skipped, postponed, .. } =
            client.expire(barrier_timeout, observe).await;
        let mut run = Self {
            started_s,
            ended_s: now_s(),
            periods_s,
            incomplete_since_s: None,
            slow_clock: slow_clock.map(|(name, lag)| (name, lag.as_secs())),
            removed,
            skipped,
            postponed,
        };
        if !run.is_complete() {
            run.incomplete_since_s = since_s.or(Some(started_s));
        }
        run
    }

    /// Returns the stored run or, if that cannot be read, this process's own.
    async fn latest(client: &Client) -> Option<Self> {
        Self::load(client).await.unwrap_or_else(|_| OWN_RUN.with_borrow(Clone::clone))
    }

    /// Reads the last run. A record that cannot be decoded counts as none, so that the next run
    /// replaces it.
    async fn load(client: &Client) -> Result<Option<Self>, AtomicError> {
        let stored = client.atomic(Options::bucket(SYSTEM_BUCKET)).get(KEY).await?;
        Ok(stored.value.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    async fn store(&self, client: &Client) -> Result<(), Box<dyn Error>> {
        let json = serde_json::to_vec(self)?;
        let registers = client.atomic(Options::bucket(SYSTEM_BUCKET));
        registers.update(KEY, |_| Update::Set(json.clone())).await?;
        Ok(())
    }

    /// Returns the time since the run ended. An end in the future counts as one in the past, so
    /// that a fast clock cannot suspend the schedule.
    fn age(&self) -> Duration {
        Duration::from_secs(now_s().abs_diff(self.ended_s))
    }

    fn is_complete(&self) -> bool {
        self.postponed.is_none() && self.skipped.is_none() && self.slow_clock.is_none()
    }

    /// Logs the run. Of consecutive incomplete runs, only the first is a warning.
    fn log(&self, previous_was_complete: bool) {
        match (previous_was_complete, self.is_complete()) {
            (true, true) => tracing::info!("expiry: {self}"),
            (true, false) => tracing::warn!("expiry: {self}"),
            (false, true) => tracing::info!("expiry: {self}; runs are complete again"),
            (false, false) if self.removed > 0 => tracing::info!("expiry: {self}"),
            (false, false) => tracing::debug!("expiry: {self}"),
        }
    }

    /// Describes what holds expiry back, once no run has been complete for three intervals.
    fn problem(&self, interval: Duration) -> Option<String> {
        let incomplete_for = Duration::from_secs(now_s().abs_diff(self.incomplete_since_s?));
        (incomplete_for >= EXPIRY_OVERDUE_INTERVALS * interval)
            .then(|| format!("expiry is overdue: the last run {self}"))
    }

    /// Returns whether the next run should long have ended, if it takes about as long as this one.
    fn is_next_overdue(&self, interval: Duration) -> bool {
        let duration = Duration::from_secs(self.ended_s.saturating_sub(self.started_s));
        self.age() > 2 * (interval + duration + RETRY_AFTER)
    }

    fn is_next_due(&self, interval: Duration) -> bool {
        self.age() >= if self.postponed.is_some() { interval.min(RETRY_AFTER) } else { interval }
    }
}

impl fmt::Display for LastRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "removed {} expired keys", self.removed)?;
        if let Some((count, why)) = &self.skipped {
            write!(f, "; skipped {count} keys: {why}")?;
        }
        if let Some(why) = &self.postponed {
            write!(f, "; postponed: {why}")?;
        }
        if let Some((name, lag_s)) = &self.slow_clock {
            let lag = format_duration(approximately(*lag_s));
            write!(
                f,
                "; the clock of {name} is {lag} behind the others, which delays expiry: \
                 synchronize all clocks by NTP, and run `cartwheel expire`"
            )?;
        }
        Ok(())
    }
}

/// Rounds a number of seconds to days, hours or minutes, whichever gives at least two.
fn approximately(seconds: u64) -> Duration {
    let unit = [86_400, 3_600, 60].into_iter().find(|unit| seconds >= 2 * unit).unwrap_or(1);
    Duration::from_secs((seconds + unit / 2) / unit * unit)
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_run_is_overdue_after_two_intervals_unless_runs_take_long() {
        let is_overdue = |age_s: u64, duration_s: u64| {
            let ended_s = now_s() - age_s;
            LastRun { started_s: ended_s - duration_s, ended_s, ..LastRun::default() }
                .is_next_overdue(Duration::from_secs(3_600))
        };
        assert!(!is_overdue(7_200, 0) && is_overdue(7_500, 0) && !is_overdue(7_500, 3_600));
    }

    #[test]
    fn slow_clock_is_a_problem_after_three_intervals() {
        let problem = |incomplete_s: u64| {
            let incomplete_since_s = Some(now_s() - incomplete_s);
            let slow_clock = Some(("n3".to_owned(), 60 * 86_400 - 1));
            let run = LastRun { incomplete_since_s, slow_clock, ..LastRun::default() };
            assert!(!run.is_complete());
            run.problem(Duration::from_secs(3_600))
        };
        assert_eq!(problem(10_000), None);
        let said = problem(10_800).expect("it is overdue");
        assert!(said.contains("the clock of n3 is 60d behind"), "{said}");
    }

    #[test]
    fn run_that_release_0_3_stored_is_readable() {
        let stored = r#"{"started_s":1,"ended_s":2,"clock_s":1,"removed":7,"skipped":null,
            "postponed":null}"#;
        let run: LastRun = serde_json::from_str(stored).expect("it decodes");
        assert!(run.is_complete() && run.removed == 7);
    }
}
