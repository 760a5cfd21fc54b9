//! Virtual time for futures: timers, pending responses and the executor loop.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread,
    time::Duration,
};

use cartwheel_campaign::{
    executor::{Campaign, CampaignPlan, Gate, Run, Stop},
    fault::ZoneNumber,
    history::Recorder,
};
use cartwheel_protocol::request::Request;
use cartwheel_simulator::RequestOutcome;
use futures::future::{Either, select};

use super::SimulatedCluster;

/// How far the simulation advances at a time when no timer is pending.
const IDLE: Duration = Duration::from_secs(1);

/// The timers and responses that futures are waiting for.
#[derive(Default)]
pub(super) struct Waiting {
    /// Pending timers, keyed by deadline in microseconds and a unique number.
    timers: BTreeMap<(u64, u64), Waker>,
    last_timer: u64,
    /// Pending responses, by request number.
    responses: BTreeMap<u64, Awaited>,
}

/// A response that a future is waiting for.
#[derive(Default)]
struct Awaited {
    outcome: Option<RequestOutcome>,
    waker: Option<Waker>,
}

/// A future that completes at a virtual time.
pub(super) struct Sleep<'a> {
    cluster: &'a SimulatedCluster,
    at_us: u64,
    /// The timer's number, assigned at the first poll.
    number: Option<u64>,
}

/// A future for a node's response. Dropping it early cancels the request if that is a read.
pub(super) struct Reply<'a> {
    cluster: &'a SimulatedCluster,
    host: usize,
    number: u64,
}

/// A waker that flags the campaign's future as ready to poll.
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl SimulatedCluster {
    /// Runs a campaign in virtual time. Returns `None` if a property is violated before its end.
    pub fn drive(&self, plan: &CampaignPlan, recorder: &Recorder, stop: &Stop) -> Option<Run> {
        let epoch = Duration::from_micros(self.simulation().settings().epoch_us);
        let gate = &Gate::default();
        let campaign = Campaign { cluster: self, plan, recorder, stop, gate, epoch };
        self.run(campaign.drive())
    }

    /// Runs `work` to completion while advancing the simulation. Returns `None` if a property is
    /// violated first.
    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let _guard = self.simulation().enable_mutant();
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        let waker = Waker::from(woken.clone());
        let mut context = Context::from_waker(&waker);
        let mut work = pin!(work);
        loop {
            if !woken.0.swap(false, Ordering::Relaxed) {
                self.advance();
            } else if let Poll::Ready(done) = work.as_mut().poll(&mut context) {
                return Some(done);
            }
            if self.simulation().violation().is_some() {
                return None;
            }
        }
    }

    /// Advances the simulation until a timer expires or a response arrives, and wakes the futures.
    fn advance(&self) {
        let next = self.waiting.borrow().timers.first_key_value().map(|((at_us, _), _)| *at_us);
        let (responses, now_us) = {
            let mut simulation = self.simulation_mut();
            let idle = simulation.now_us() + IDLE.as_micros() as u64;
            simulation.run_until(next.unwrap_or(idle));
            (simulation.take_outcomes(), simulation.now_us())
        };
        let mut waiting = self.waiting.borrow_mut();
        for (number, outcome) in responses {
            // The future may have been dropped.
            if let Some(awaited) = waiting.responses.get_mut(&number) {
                awaited.outcome = Some(outcome);
                awaited.waker.take().into_iter().for_each(Waker::wake);
            }
        }
        while let Some(next) = waiting.timers.first_entry() {
            if next.key().0 > now_us {
                break;
            }
            next.remove().wake();
        }
    }

    /// Waits until the campaign's time is `at`.
    pub(super) fn sleep(&self, at: Duration) -> Sleep<'_> {
        Sleep { cluster: self, at_us: at.as_micros() as u64, number: None }
    }

    /// Waits for `work`, or returns `None` at the deadline.
    pub(super) async fn by<T>(
        &self,
        deadline: Duration,
        work: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        match select(work, self.sleep(deadline)).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }

    /// Sends a request to a node.
    pub(super) fn ask(&self, zone: Option<ZoneNumber>, host: usize, request: Request) -> Reply<'_> {
        let number = self.simulation_mut().request_from(zone.map(|zone| zone.0), host, request);
        self.waiting.borrow_mut().responses.insert(number, Awaited::default());
        Reply { cluster: self, host, number }
    }
}

impl Future for Sleep<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.cluster.simulation().now_us() >= self.at_us {
            return Poll::Ready(());
        }
        let mut waiting = self.cluster.waiting.borrow_mut();
        let number = self.number.unwrap_or_else(|| {
            waiting.last_timer += 1;
            waiting.last_timer
        });
        waiting.timers.insert((self.at_us, number), context.waker().clone());
        drop(waiting);
        self.number = Some(number);
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.cluster.waiting.borrow_mut().timers.remove(&(self.at_us, number));
        }
    }
}

impl Future for Reply<'_> {
    type Output = RequestOutcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RequestOutcome> {
        let mut waiting = self.cluster.waiting.borrow_mut();
        let awaited = waiting.responses.entry(self.number).or_default();
        match awaited.outcome.take() {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                awaited.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Reply<'_> {
    fn drop(&mut self) {
        self.cluster.waiting.borrow_mut().responses.remove(&self.number);
        // A panic leaves its step half done. Another step may panic too, which would abort.
        if !thread::panicking() {
            self.cluster.simulation_mut().abandon(self.host, self.number);
        }
    }
}
