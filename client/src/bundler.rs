//! Bundler: the reads of a busy connection that wait at one time leave in one
//! [bundle](cartwheel_rpc::bundle).
//!
//! No read waits for reads that are yet to be made. Whatever a bundle leaves without an answer its
//! caller sends again alone.

use std::{
    future::poll_fn,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use cartwheel_rpc::{
    bundle::{Bundle, MAX_READS},
    codec::Answer,
    service::{ClientApiClient, RequestError},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::sleep,
};

use crate::connection::call_within;

/// Numbers of reads in flight with which one is bundled. Fewer seldom wait at one time, and would
/// only pay for the way through another task. More go alone, and so wait for tarpc's limit of
/// calls: one client must not take all that a node admits.
const BUSY: RangeInclusive<usize> = 8..=512;
/// The longest encoded read that is bundled, in bytes.
const MAX_READ: usize = 2 << 10;
/// Time for which reads go alone after a node has given one up: some keys are slow or large there.
const REST: Duration = Duration::from_secs(1);

/// The bundler of one connection. Its task ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Bundler {
    queue: mpsc::UnboundedSender<Read>,
    /// Each read in flight has a clone.
    in_flight: Arc<()>,
    is_resting: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct Read {
    bytes: Vec<u8>,
    within: Duration,
    reply: oneshot::Sender<Result<Answer, RequestError>>,
}

impl Bundler {
    pub(crate) fn spawn(api: ClientApiClient) -> Self {
        let (queue, queued) = mpsc::unbounded_channel();
        let is_resting = Arc::<AtomicBool>::default();
        let task = tokio::spawn(run(api, queued, is_resting.clone()));
        Self { queue, in_flight: Arc::default(), is_resting, task }
    }

    /// Counts a read as in flight, bundled or alone, until the result is dropped.
    pub(crate) fn count(&self) -> Arc<()> {
        self.in_flight.clone()
    }

    /// Whether a read that is counted should be bundled.
    pub(crate) fn wants(&self, read: &[u8]) -> bool {
        BUSY.contains(&(Arc::strong_count(&self.in_flight) - 1))
            && read.len() <= MAX_READ
            && !self.is_resting.load(Ordering::Relaxed)
    }

    /// Sends a read with the next bundle. `None` if that brought no answer to it.
    pub(crate) async fn read(
        &self,
        bytes: Vec<u8>,
        within: Duration,
    ) -> Option<Result<Answer, RequestError>> {
        let (reply, answer) = oneshot::channel();
        self.queue.send(Read { bytes, within, reply }).ok()?;
        answer.await.ok()
    }
}

impl Drop for Bundler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    api: ClientApiClient,
    mut queued: mpsc::UnboundedReceiver<Read>,
    is_resting: Arc<AtomicBool>,
) {
    let mut calls = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => {}
            first = queued.recv() => {
                let Some(first) = first else { return };
                let_others_run().await;
                let others = std::iter::from_fn(|| queued.try_recv().ok());
                let reads = std::iter::once(first).chain(others).take(MAX_READS).collect();
                calls.push(call(&api, reads, &is_resting));
            }
        }
    }
}

/// Goes behind the tasks that are ready. tokio runs a task that was just woken before them, so
/// each bundle would hold one read; its `yield_now` would also cost a call of the system.
async fn let_others_run() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Makes one call, and cancels it when nobody waits for any of its reads.
async fn call(api: &ClientApiClient, mut reads: Vec<Read>, is_resting: &AtomicBool) {
    let bundle = Bundle::of(reads.iter().map(|read| read.bytes.as_slice()));
    let within = reads.iter().map(|read| read.within).max().unwrap_or_default();
    let unwanted = async {
        for read in &mut reads {
            read.reply.closed().await;
        }
    };
    let answers = tokio::select! {
        biased;
        answers = call_within(within, |context| api.bundle(context, bundle)) => answers,
        () = unwanted => return,
    };
    // Each read meets the error again when it goes alone, and reports it.
    let Ok(answers) = answers else { return };
    let is_whole = answers.iter().flatten().count() == reads.len();
    let begins_rest = !is_whole && !is_resting.swap(true, Ordering::Relaxed);
    for (read, answer) in reads.into_iter().zip(answers) {
        if let Some(answer) = answer {
            // Its caller may have gone.
            let _ = read.reply.send(answer);
        }
    }
    if begins_rest {
        sleep(REST).await;
        is_resting.store(false, Ordering::Relaxed);
    }
}
