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

use cartwheel_driver::{shard::Event, storage::Loaded};
use cartwheel_protocol::key::RecordKey;
use metrics::{Counter, counter};

use super::{Inbox, Refused, ReplySender, ShardEvent};
use crate::engine::{Engine, EngineReader};

/// The result of a prefetch.
pub(crate) struct Fetched {
    key: RecordKey,
    /// The key's state in the engine, or `None` if the read failed.
    read: Option<Box<Loaded>>,
    /// The index of the thread, unless none could be started.
    thread: Option<usize>,
}

/// The reader threads of a shard. Dropping this waits for their reads, so that it frees the engine.
pub(super) struct Readers {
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
    pub(super) fn new(engine: Arc<dyn Engine>, inbox: Inbox) -> Self {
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

    /// Makes the thread of a read available again, and returns the read's event.
    pub(super) fn release(&mut self, Fetched { key, read, thread }: Fetched) -> Event<ReplySender> {
        self.idle.extend(thread);
        Event::Fetched { key, read }
    }

    /// Ends all threads, after their current reads.
    pub(super) fn stop(&mut self) {
        self.idle.clear();
        while let Some((keys, thread)) = self.threads.pop() {
            drop(keys);
            thread.join().expect("a reader catches panics");
        }
    }

    fn spawn(&mut self) -> io::Result<usize> {
        let index = self.threads.len();
        let engine = EngineReader::new(self.engine.clone());
        let inbox = self.inbox.clone();
        let (sender, keys) = mpsc::channel();
        let thread = std::thread::Builder::new().name("prefetch".into()).spawn(move || {
            for key in keys {
                // After an error or a panic the step repeats the read, and handles its outcome. A
                // commit between the reads of a cart's two rows is therefore not corruption.
                let load = AssertUnwindSafe(|| Loaded::read(&engine, &key));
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

#[cfg(test)]
mod tests {
    use std::{sync::RwLock, time::Duration};

    use bytes::Bytes;
    use cartwheel_protocol::key::Partition;

    use super::*;
    use crate::{
        engine::{EngineError, Layer, MemoryEngine},
        load::memory::Memory,
        shard::inbox,
    };

    /// An engine whose reads block while the test holds the lock.
    #[derive(Default)]
    struct Blocking(MemoryEngine, RwLock<()>);

    impl Layer for Blocking {
        fn below(&self) -> &dyn Engine {
            &self.0
        }

        fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            // Poisoning only means that the test has failed already.
            drop(self.1.read());
            self.0.read(key)
        }
    }

    #[test]
    fn panic_does_not_wait_for_a_hung_read() {
        let engine = Arc::new(Blocking::default());
        let mut readers = Readers::new(engine.clone(), inbox(1, 1, &Memory::new(1 << 30, 0)).0);
        let _blocked = engine.1.write();
        readers.read(RecordKey::start_of(Partition(0)));
        let (unwinding, unwound) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            let _dropped_in_order = (readers, unwinding);
            panic!("the store cannot be read");
        });
        let ended = unwound.recv_timeout(Duration::from_secs(20));
        assert_eq!(ended, Err(mpsc::RecvTimeoutError::Disconnected), "the shard still waits");
    }
}
