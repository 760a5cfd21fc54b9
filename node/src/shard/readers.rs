//! Reader threads: each reads one record at a time from the engine, for one shard.
//!
//! Threads are started on demand, so a node with a fast disk has none.

use std::{
    io,
    panic::{self, AssertUnwindSafe},
    sync::{
        Arc,
        mpsc::{self, Sender},
    },
    thread::JoinHandle,
};

use cartwheel_protocol::key::RecordKey;
use metrics::{Counter, counter};

use crate::{
    engine::Engine,
    shard::{
        Inbox, Refused, ShardEvent,
        cache::{Cached, Loaded},
    },
};

/// The result of a prefetch.
pub(crate) struct Fetched {
    pub(super) key: RecordKey,
    /// The key's state in the engine, or `None` if the read failed.
    pub(super) read: Option<Box<Loaded>>,
    /// The index of the thread, unless none could be started.
    thread: Option<usize>,
}

/// The reader threads of a shard. Dropping this waits for their reads, so that it frees the engine.
pub(crate) struct Readers {
    engine: Arc<dyn Engine>,
    /// The shard's inbox, which gets a [`ShardEvent::Fetched`] for every read.
    inbox: Inbox,
    threads: Vec<(Sender<RecordKey>, JoinHandle<()>)>,
    /// Indexes of the threads whose last result the shard has taken.
    idle: Vec<usize>,
    /// Whether the last attempt to start a thread failed.
    has_failed: bool,
    reads: Counter,
}

impl Readers {
    pub(crate) fn new(engine: Arc<dyn Engine>, inbox: Inbox) -> Self {
        let reads = counter!("cartwheel_prefetches_total");
        Self { engine, inbox, threads: Vec::new(), idle: Vec::new(), has_failed: false, reads }
    }

    /// Starts to read `key` on an idle or a new thread.
    pub(super) fn read(&mut self, key: RecordKey) {
        self.reads.increment(1);
        match self.idle.pop().map_or_else(|| self.spawn(), Ok) {
            Ok(thread) => {
                self.has_failed = false;
                self.threads[thread].0.send(key).expect("a thread runs until it is stopped");
            }
            Err(error) => {
                if !std::mem::replace(&mut self.has_failed, true) {
                    tracing::warn!(%error, "cannot start a thread to prefetch a record");
                }
                report(&self.inbox, Fetched { key, read: None, thread: None });
            }
        }
    }

    /// Makes the thread that has produced `fetched` available again.
    pub(super) fn release(&mut self, fetched: &Fetched) {
        self.idle.extend(fetched.thread);
    }

    /// Ends all threads, after their current reads.
    pub(super) fn stop(&mut self) {
        self.idle.clear();
        while let Some((keys, thread)) = self.threads.pop() {
            drop(keys);
            thread.join().expect("a reader catches panics");
        }
    }

    /// Returns the number of reads that have not been released.
    pub(super) fn running(&self) -> usize {
        self.threads.len() - self.idle.len()
    }

    fn spawn(&mut self) -> io::Result<usize> {
        let index = self.threads.len();
        let engine = self.engine.clone();
        let inbox = self.inbox.clone();
        let (sender, keys) = mpsc::channel();
        let thread = std::thread::Builder::new().name("prefetch".into()).spawn(move || {
            for key in keys {
                // After an error or a panic the step repeats the read, and handles its outcome. A
                // commit between the reads of a cart's two rows is therefore not corruption.
                let load = AssertUnwindSafe(|| Cached::load(&key, |row| engine.read(row)));
                let read = panic::catch_unwind(load).ok().and_then(Result::ok).map(Box::new);
                report(&inbox, Fetched { key, read, thread: Some(index) });
            }
        })?;
        self.threads.push((sender, thread));
        Ok(index)
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        // A shard that panics must halt the node, even if a read hangs.
        if !std::thread::panicking() {
            self.stop();
        }
    }
}

fn report(inbox: &Inbox, fetched: Fetched) {
    // The shard may have stopped already.
    let _: Result<(), Refused> = inbox.notify(ShardEvent::Fetched(fetched));
}
