//! `cartwheel expire`: removes expired keys now, or shows the last run. Nodes start their scheduled
//! runs here too.

use std::{
    cell::RefCell,
    error::Error,
    fmt,
    net::SocketAddr,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_args::{duration_in, format_duration};
use cartwheel_client::{
    AtomicError, Client, ClientConfig, ConnectOptions, Expired, Options, SYSTEM_BUCKET, Tls, Update,
};
use cartwheel_protocol::expiry::Expiry;
use futures::{FutureExt, future::LocalBoxFuture};
use serde::{Deserialize, Serialize};

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
};

/// The atomic register of the bucket `system` that stores the [`LastRun`] as JSON.
const KEY: &str = "expiry";
/// The longest delay before a postponed run is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// How long a scheduled run waits for its barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A clock that is further behind than this, in seconds, is pointed out.
const MAX_LAG_S: u64 = 60;

thread_local! {
    /// The node's own last run. It keeps the schedule while `system` has no quorum, which in a
    /// cluster of one is always.
    static OWN_RUN: RefCell<Option<LastRun>> = const { RefCell::new(None) };
}

/// Arguments of `cartwheel expire`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel bucket set carts --expire-after 30d --remove-idle-keys
  cartwheel expire --show    # the outcome of the last run, or why it was postponed
  cartwheel expire           # run now

A key expires when its newest live entry is as old as its bucket's --expire-after. The cluster runs
expiry by itself, ten times per period and at least daily. A run needs every member, and is
postponed by whatever delays `cartwheel wait`.

Exit codes: 0 the run is complete, 1 it was postponed or skipped keys, there has been none, or the
next is overdue.")]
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
#[derive(Clone, Deserialize, Serialize)]
struct LastRun {
    started_s: u64,
    ended_s: u64,
    /// The slowest member's clock at the start.
    clock_s: Option<u64>,
    removed: u64,
    /// The number of keys that could not be read or removed, and the last reason.
    skipped: Option<(u64, String)>,
    postponed: Option<String>,
}

/// Runs `cartwheel expire`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect().await?;
        let failed = |why: String| Failure::new(Exit::Failed, why);
        let last = if args.show {
            let last = LastRun::load(&client).await.map_err(|why| failed(why.to_string()))?;
            last.ok_or_else(|| failed("expiry has not run yet".to_owned()))?
        } else if client.directory().is_some_and(|directory| {
            directory.buckets().all(|bucket| bucket.expire_after_s.is_none())
        }) {
            return Err(failed("no bucket expires; see `cartwheel help expire`".to_owned()));
        } else {
            let last = LastRun::perform(&client, args.wait).await;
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
            && Expiry::interval(&directory.view, first.id)
                .is_some_and(|of| last.is_next_overdue(of))
        {
            let name = &first.name;
            return Err(failed(format!("the next run is overdue; check {name}, which starts it")));
        }
        Ok(if last.is_complete() { Exit::Done } else { Exit::Failed })
    })
}

/// Starts a run through the node at `address`, if the last one ended `interval` ago. Returns
/// whether the latest run is complete.
pub(crate) fn run_if_due(
    address: SocketAddr,
    tls: Option<Tls>,
    interval: Duration,
) -> LocalBoxFuture<'static, Result<bool, Box<dyn Error>>> {
    let connecting = ConnectOptions { tls, ..ConnectOptions::default() };
    let config = ClientConfig { connecting, ..ClientConfig::default() };
    async move {
        let client = Client::connect_with([address.to_string()], config).await?;
        let last =
            LastRun::load(&client).await.unwrap_or_else(|_| OWN_RUN.with_borrow(Clone::clone));
        if let Some(last) = last.filter(|last| !last.is_next_due(interval)) {
            return Ok(last.is_complete());
        }
        let last = LastRun::perform(&client, BARRIER_TIMEOUT).await;
        if last.is_complete() {
            tracing::info!("expiry: {last}");
        } else {
            tracing::warn!("expiry: {last}");
        }
        if let Err(error) = last.store(&client).await {
            tracing::warn!(%error, "expiry cannot record its run");
        }
        OWN_RUN.set(Some(last.clone()));
        Ok(last.is_complete())
    }
    .boxed_local()
}

impl LastRun {
    async fn perform(client: &Client, barrier_timeout: Duration) -> Self {
        let started_s = now_s();
        let Expired { removed, clock, skipped, postponed } = client.expire(barrier_timeout).await;
        let clock_s = clock.map(|clock| clock.as_secs());
        Self { started_s, ended_s: now_s(), clock_s, removed, skipped, postponed }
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
        self.postponed.is_none() && self.skipped.is_none()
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
        let lag_s = self.clock_s.map_or(0, |clock_s| self.started_s.saturating_sub(clock_s));
        if lag_s > MAX_LAG_S {
            write!(f, "; a member's clock is {lag_s} s behind, which delays expiry")?;
        }
        self.postponed.iter().try_for_each(|why| write!(f, "; postponed: {why}"))
    }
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
            let (started_s, clock_s) = (ended_s - duration_s, None);
            LastRun { started_s, ended_s, clock_s, removed: 0, skipped: None, postponed: None }
                .is_next_overdue(Duration::from_secs(3_600))
        };
        assert!(!is_overdue(7_200, 0) && is_overdue(7_500, 0) && !is_overdue(7_500, 3_600));
    }
}
