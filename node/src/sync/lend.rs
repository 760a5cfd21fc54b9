//! Lent futures: lets a shard write to a connection on its own thread.
//!
//! Handing a few messages to a network thread costs a wakeup and cache misses. So a connection's
//! task [`lend`]s its future, and a shard that wakes the future within [`borrow`] also polls it.
//! The task remains the *owner*: it handles every other wakeup, such as a readable socket or a
//! timer, and takes over whatever a borrower leaves. Neither waits for the other's poll.
//!
//! In version 0.5.0 this gives 1.11 times the puts per second, as the median of nine alternating
//! rounds of `bench --operation put --keys 10000` on two cores. A single client gains nothing.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt,
    future::BoxFuture,
    task::{ArcWake, AtomicWaker, waker_ref},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;

/// The most bytes that a borrower writes to a connection. Framing and encrypting more would delay a
/// shard's next turn.
pub(crate) const MAX_BYTES: usize = 64 << 10;
/// The most futures that a borrower polls. Each costs a syscall, so with more it leaves all of them
/// to the network threads, which run in parallel with it.
const MAX_FUTURES: usize = 8;
/// How often a borrower polls a future that keeps waking itself, before it wakes the owner.
const MAX_POLLS: usize = 4;

thread_local! {
    /// Whether this thread is within [`borrow`].
    static IS_BORROWER: Cell<bool> = const { Cell::new(false) };
    /// The futures that this thread has woken there, and has yet to poll.
    static WOKEN: RefCell<VecDeque<Arc<Lent>>> = RefCell::default();
}

/// A lent future, and its waker.
struct Lent {
    state: Mutex<State>,
    owner: AtomicWaker,
}

#[derive(Default)]
struct State {
    /// `None` while a thread polls it, and after it has ended.
    future: Option<BoxFuture<'static, ()>>,
    /// Whether a second thread has tried to poll it meanwhile.
    has_missed_poll: bool,
    is_cancelled: bool,
}

/// Drops the future when its owner is dropped, or right after a borrower's poll in progress.
struct CancelOnDrop(Arc<Lent>);

/// Runs a future that borrowers may poll too. If it panics, the caller does.
pub(crate) async fn lend<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let (future, mut output) = future.remote_handle();
    let state = Mutex::new(State { future: Some(future.boxed()), ..State::default() });
    let lent = CancelOnDrop(Arc::new(Lent { state, owner: AtomicWaker::new() }));
    poll_fn(|cx| {
        lent.0.owner.register(cx.waker());
        lent.0.poll();
        output.poll_unpin(cx)
    })
    .await
}

/// Calls `wake`, and then polls the lent futures of `runtime` that it has woken on this thread.
pub(crate) fn borrow(runtime: &Handle, wake: impl FnOnce()) {
    let _context = runtime.enter();
    let next = || WOKEN.with_borrow_mut(VecDeque::pop_front);
    IS_BORROWER.set(true);
    wake();
    for _ in 0..MAX_POLLS {
        let woken = WOKEN.with_borrow(VecDeque::len);
        if woken > MAX_FUTURES {
            break;
        }
        std::iter::from_fn(next).take(woken).for_each(|lent| lent.poll());
    }
    IS_BORROWER.set(false);
    let left: Vec<_> = std::iter::from_fn(next).collect();
    if !left.is_empty() {
        // A network thread that was woken for each future would preempt this one each time.
        runtime.spawn(async move { left.iter().for_each(|lent| lent.owner.wake()) });
    }
}

/// Returns whether this thread is within [`borrow`].
pub(crate) fn is_borrower() -> bool {
    IS_BORROWER.get()
}

/// Is ready unless a borrower polls it, in which case the owner will poll the lent future again.
pub(crate) fn poll_as_owner(cx: &mut Context<'_>) -> Poll<()> {
    if !is_borrower() {
        return Poll::Ready(());
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

impl Lent {
    /// Polls the future. If another thread is polling it, the owner will poll it again afterwards.
    fn poll(self: &Arc<Self>) {
        let mut state = self.lock();
        let Some(mut future) = state.future.take() else {
            state.has_missed_poll = true;
            return;
        };
        drop(state);
        if future.poll_unpin(&mut Context::from_waker(&waker_ref(self))).is_ready() {
            return;
        }
        let mut state = self.lock();
        if !state.is_cancelled {
            state.future = Some(future);
        }
        let has_missed_poll = std::mem::take(&mut state.has_missed_poll);
        drop(state);
        if has_missed_poll {
            self.owner.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl ArcWake for Lent {
    fn wake_by_ref(lent: &Arc<Self>) {
        if !is_borrower() {
            return lent.owner.wake();
        }
        WOKEN.with_borrow_mut(|woken| {
            if !woken.iter().any(|other| Arc::ptr_eq(other, lent)) {
                woken.push_back(lent.clone());
            }
        });
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        let cancelled = State { is_cancelled: true, ..State::default() };
        // The future is dropped after the lock is released.
        let _before = std::mem::replace(&mut *self.0.lock(), cancelled);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::{Pin, pin},
        sync::{
            Barrier,
            atomic::{AtomicUsize, Ordering},
        },
        thread,
    };

    use futures::poll;
    use tokio::sync::oneshot;

    use super::*;

    /// The task of an owner, which counts its wakeups.
    #[derive(Default)]
    struct Task(AtomicUsize);

    impl ArcWake for Task {
        fn wake_by_ref(task: &Arc<Self>) {
            task.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Task {
        fn poll<F: Future>(self: &Arc<Self>, owner: Pin<&mut F>) -> Poll<F::Output> {
            owner.poll(&mut Context::from_waker(&waker_ref(self)))
        }

        fn wakeups(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
    }

    /// Waits for the tasks that are ready, which a runtime of one thread runs in order.
    async fn run_spawned() {
        tokio::spawn(async {}).await.expect("it does nothing");
    }

    #[tokio::test]
    async fn borrower_leaves_many_futures_to_their_owners() {
        for (count, is_borrowed) in [(MAX_FUTURES, true), (MAX_FUTURES + 1, false)] {
            let (starts, started): (Vec<_>, Vec<_>) =
                (0..count).map(|_| oneshot::channel::<()>()).unzip();
            let spawn = |it: oneshot::Receiver<()>| tokio::spawn(lend(it.map(|_| is_borrower())));
            let owners: Vec<_> = started.into_iter().map(spawn).collect();
            run_spawned().await;
            borrow(&Handle::current(), || drop(starts));
            for owner in owners {
                assert_eq!(owner.await.expect("it does not panic"), is_borrowed);
            }
        }
    }

    #[tokio::test]
    async fn borrower_polls_instead_of_the_owner_until_the_future_keeps_waking_itself() {
        for (yields, wakeups) in [(MAX_POLLS - 1, 0), (MAX_POLLS, 1)] {
            let (start, started) = oneshot::channel();
            let (end, mut ended) = oneshot::channel();
            let mut owner = pin!(lend(async move {
                started.await.expect("it is sent");
                for _ in 0..yields {
                    poll_fn(|cx| Poll::Ready(cx.waker().clone())).await.wake();
                    futures::pending!();
                }
                end.send(is_borrower()).expect("it is awaited");
                std::future::pending::<()>().await;
            }));
            let task = Arc::<Task>::default();
            assert!(task.poll(owner.as_mut()).is_pending());
            borrow(&Handle::current(), || start.send(()).expect("it is awaited"));
            run_spawned().await;
            assert_eq!(task.wakeups(), wakeups);
            assert!(task.poll(owner).is_pending());
            assert_eq!(ended.try_recv(), Ok(wakeups == 0));
        }
    }

    #[tokio::test]
    async fn owner_that_meets_a_borrower_neither_waits_nor_loses_its_poll_or_its_drop() {
        for is_dropped in [false, true] {
            let (start, started) = oneshot::channel();
            let barrier = Arc::new(Barrier::new(2));
            let in_future = barrier.clone();
            let mut owner = Box::pin(lend(async move {
                started.await.expect("it is sent");
                in_future.wait();
                in_future.wait();
                futures::pending!();
            }));
            let task = Arc::<Task>::default();
            assert!(task.poll(owner.as_mut()).is_pending());
            let runtime = Handle::current();
            let borrower =
                thread::spawn(move || borrow(&runtime, || start.send(()).expect("sent")));
            barrier.wait();
            assert!(task.poll(owner.as_mut()).is_pending());
            let owner = Some(owner).filter(|_| !is_dropped);
            barrier.wait();
            borrower.join().expect("it does not panic");
            if let Some(mut owner) = owner {
                assert_eq!(task.wakeups(), 1);
                assert!(task.poll(owner.as_mut()).is_ready());
            }
            assert_eq!(Arc::strong_count(&barrier), 1, "the future is dropped");
        }
    }

    #[tokio::test]
    #[should_panic(expected = "in the future")]
    async fn panic_reaches_the_owner_and_not_the_borrower() {
        let (start, started) = oneshot::channel();
        let mut owner = pin!(lend(started.map(|_| panic!("in the future"))));
        assert!(poll!(&mut owner).is_pending());
        let runtime = Handle::current();
        let borrower = thread::spawn(move || borrow(&runtime, || start.send(()).expect("sent")));
        assert!(borrower.join().is_ok());
        owner.await
    }
}
