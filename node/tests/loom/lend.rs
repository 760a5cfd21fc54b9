//! Loom model of a future that its owner lends to other threads.
//!
//! No wakeup may be lost, no two polls may overlap, and cancelling the owner must drop the future.
//! Each of these checks has a broken caller that must fail it.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
};

use cartwheel_node::sync::lend::{lend, poll_as_owner, poll_woken};
use futures::{FutureExt, future::BoxFuture};
use loom::{
    sync::{Mutex, MutexGuard},
    thread::{self, JoinHandle},
};

/// A source of events, which also observes the future that waits for them.
#[derive(Clone, Default)]
struct Source(Arc<Mutex<SourceState>>);

#[derive(Default)]
struct SourceState {
    events: usize,
    /// Like a socket's waker, this keeps a lent future alive unless that is dropped explicitly.
    waker: Option<Waker>,
    is_polled: bool,
    has_overlapping_polls: bool,
    is_receiver_dropped: bool,
}

impl Source {
    /// Returns a future that ends after this many events.
    fn receive(&self, events: usize) -> Receiver {
        Receiver { source: self.clone(), events, needs_owner: false }
    }

    /// Sends an event as a socket or a timer does.
    fn send(&self) {
        let mut state = self.lock();
        state.events += 1;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Sends an event as a shard does.
    fn send_as_borrower(&self) {
        poll_woken(|| self.send()).into_iter().for_each(Waker::wake);
    }

    fn spawn(&self, run: fn(&Self)) -> JoinHandle<()> {
        let source = self.clone();
        thread::spawn(move || run(&source))
    }

    fn assert_polls_were_exclusive(&self) {
        let has_overlapping_polls = self.lock().has_overlapping_polls;
        assert!(!has_overlapping_polls, "two polls overlap");
    }

    fn lock(&self) -> MutexGuard<'_, SourceState> {
        self.0.lock().expect("no thread panics")
    }
}

/// The future that is lent.
struct Receiver {
    source: Source,
    events: usize,
    /// Whether a borrower must leave its polls to the owner.
    needs_owner: bool,
}

impl Future for Receiver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.needs_owner {
            ready!(poll_as_owner(cx));
        }

        let mut state = self.source.lock();
        state.has_overlapping_polls |= mem::replace(&mut state.is_polled, true);
        state.waker = Some(cx.waker().clone());
        let is_ready = state.events == self.events;
        drop(state);

        // Other threads can run here, in the middle of the poll.
        self.source.lock().is_polled = false;
        if is_ready { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.source.lock().is_receiver_dropped = true;
    }
}

/// The owner's task. As on a runtime, it is polled only after a wakeup.
struct Owner {
    future: BoxFuture<'static, ()>,
    is_woken: Arc<WakeFlag>,
    has_ended: bool,
}

struct WakeFlag(Mutex<bool>);

impl WakeFlag {
    fn replace(&self, value: bool) -> bool {
        mem::replace(&mut self.0.lock().expect("no thread panics"), value)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.replace(true);
    }
}

impl Owner {
    /// Lends the future, and polls it for the first time.
    fn start(receiver: Receiver) -> Self {
        let is_woken = Arc::new(WakeFlag(Mutex::new(true)));
        let mut owner = Self { future: lend(receiver).boxed(), is_woken, has_ended: false };
        owner.run_until_idle();
        owner
    }

    fn run_until_idle(&mut self) {
        let waker = Waker::from(self.is_woken.clone());
        while !self.has_ended && self.is_woken.replace(false) {
            self.has_ended = self.future.poll_unpin(&mut Context::from_waker(&waker)).is_ready();
        }
    }
}

/// Two threads send an event each while the owner runs. The future must receive both.
fn explore_wakeups(senders: [fn(&Source); 2], needs_owner: bool) {
    loom::model(move || {
        let source = Source::default();
        let mut receiver = source.receive(senders.len());
        receiver.needs_owner = needs_owner;
        let mut owner = Owner::start(receiver);

        let senders = senders.map(|send| source.spawn(send));
        let running = thread::spawn(move || {
            owner.run_until_idle();
            owner
        });
        for sender in senders {
            sender.join().expect("it does not panic");
        }
        let mut owner = running.join().expect("it does not panic");
        owner.run_until_idle();

        drop(owner.future);
        assert!(owner.has_ended, "a wakeup is lost");
        source.assert_polls_were_exclusive();
    });
}

/// The owner is cancelled while two borrowers poll a future that never ends.
fn explore_cancellation(cancel: fn(Owner)) {
    loom::model(move || {
        let source = Source::default();
        let owner = Owner::start(source.receive(usize::MAX));

        let threads = [
            source.spawn(Source::send_as_borrower),
            source.spawn(Source::send_as_borrower),
            thread::spawn(move || cancel(owner)),
        ];
        for thread in threads {
            thread.join().expect("it does not panic");
        }

        let is_dropped = source.lock().is_receiver_dropped;
        assert!(is_dropped, "the future is leaked");
        source.assert_polls_were_exclusive();
    });
}

#[test]
fn borrower_and_owner_lose_no_wakeup() {
    explore_wakeups([Source::send_as_borrower, Source::send], false);
}

#[test]
fn two_borrowers_lose_no_wakeup() {
    explore_wakeups([Source::send_as_borrower; 2], false);
}

#[test]
fn owner_takes_over_what_a_borrower_leaves() {
    explore_wakeups([Source::send_as_borrower, Source::send], true);
}

#[test]
fn cancelling_the_owner_drops_the_future() {
    explore_cancellation(drop);
}

#[test]
#[should_panic(expected = "a wakeup is lost")]
fn borrower_that_discards_what_it_leaves_loses_a_wakeup() {
    explore_wakeups([|source| drop(poll_woken(|| source.send())), Source::send], true);
}

#[test]
#[should_panic(expected = "the future is leaked")]
fn forgetting_the_owner_leaks_the_future() {
    explore_cancellation(mem::forget);
}

#[test]
#[should_panic(expected = "two polls overlap")]
fn polls_overlap_without_lending() {
    loom::model(|| {
        let poll = |source: &Source| assert!(source.receive(1).now_or_never().is_none());
        let source = Source::default();
        let other = source.spawn(poll);
        poll(&source);
        other.join().expect("it does not panic");
        source.assert_polls_were_exclusive();
    });
}
