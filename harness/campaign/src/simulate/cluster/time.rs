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
    time::Duration,
};

use cartwheel_simulator::{Answer, protocol::request::Request};
use futures::future::{Either, select};

use super::SimulatedCluster;

/// The time for which events happen while nothing is waited for.
const IDLE: Duration = Duration::from_secs(1);

/// What futures wait for.
#[derive(Default)]
pub(super) struct Waiting {
    /// Moments, in microseconds, each with a number of its own.
    moments: BTreeMap<(u64, u64), Waker>,
    numbers: u64,
    /// Answers to requests, by number.
    answers: BTreeMap<u64, Awaited>,
}

/// An answer that a future waits for.
#[derive(Default)]
struct Awaited {
    answer: Option<Answer>,
    waker: Option<Waker>,
}

/// Waits until a moment.
pub(super) struct Sleep<'a> {
    cluster: &'a SimulatedCluster,
    at_us: u64,
    /// Its place among the moments, once it was polled.
    number: Option<u64>,
}

/// Waits for a node's answer. Dropped before that, it ends the request if that is a read.
pub(super) struct Reply<'a> {
    cluster: &'a SimulatedCluster,
    host: usize,
    number: u64,
}

/// Notes that the campaign can go on.
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl SimulatedCluster {
    /// Runs work to its end, and the cluster meanwhile. Returns `None` if the cluster violates a
    /// property before that.
    pub fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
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

    /// Lets events happen until something has come that is waited for.
    fn advance(&self) {
        let next = self.waiting.borrow().moments.first_key_value().map(|((at_us, _), _)| *at_us);
        let (answers, now_us) = {
            let mut simulation = self.simulation_mut();
            let idle = simulation.now_us() + IDLE.as_micros() as u64;
            simulation.run_until(next.unwrap_or(idle));
            (simulation.take_answers(), simulation.now_us())
        };
        let mut waiting = self.waiting.borrow_mut();
        for (number, answer) in answers {
            // Nobody may wait for it any more.
            if let Some(awaited) = waiting.answers.get_mut(&number) {
                awaited.answer = Some(answer);
                awaited.waker.take().into_iter().for_each(Waker::wake);
            }
        }
        while let Some(next) = waiting.moments.first_entry() {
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

    /// Waits for `work`, but not after the deadline.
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
    pub(super) fn ask(&self, host: usize, request: Request) -> Reply<'_> {
        let number = self.simulation_mut().request(host, request);
        self.waiting.borrow_mut().answers.insert(number, Awaited::default());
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
            waiting.numbers += 1;
            waiting.numbers
        });
        waiting.moments.insert((self.at_us, number), context.waker().clone());
        drop(waiting);
        self.number = Some(number);
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.cluster.waiting.borrow_mut().moments.remove(&(self.at_us, number));
        }
    }
}

impl Future for Reply<'_> {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let mut waiting = self.cluster.waiting.borrow_mut();
        let awaited = waiting.answers.entry(self.number).or_default();
        match awaited.answer.take() {
            Some(answer) => Poll::Ready(answer),
            None => {
                awaited.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Reply<'_> {
    fn drop(&mut self) {
        self.cluster.waiting.borrow_mut().answers.remove(&self.number);
        self.cluster.simulation_mut().abandon(self.host, self.number);
    }
}
