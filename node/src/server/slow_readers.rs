//! Slow readers: a client that does not read its responses is disconnected when others need the
//! memory.
//!
//! Unsent responses count against the memory budget, so a few such clients could otherwise keep all
//! large reads refused. While memory suffices, a client may read as slowly as it likes.

use std::{
    future::pending,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use metrics::counter;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
    time::sleep,
};

use crate::{load::memory::Memory, sync::lend};

/// The time in which a client with a full socket must read [`MIN_BYTES`], or all its responses.
const GRACE: Duration = Duration::from_secs(2);
/// The progress that starts a new grace period.
const MIN_BYTES: usize = 1 << 20;

/// A client's stream, which reports blocked writes to its [`Watchdog`].
pub(super) struct Watched<S> {
    stream: S,
    /// The bytes that the client has yet to read in this grace period; zero outside of one.
    due_bytes: usize,
    is_blocked: watch::Sender<bool>,
    /// Whether the last read is pending, so that new bytes will wake the connection's task.
    is_read_pending: bool,
}

/// Decides when a connection is evicted. It is separate from the stream, which a connection at its
/// limit of requests no longer polls.
pub(super) struct Watchdog {
    is_blocked: watch::Receiver<bool>,
    grace: Duration,
}

/// Starts to watch the writes to a client.
pub(super) fn watch<S>(stream: S) -> (Watched<S>, Watchdog) {
    let (sender, receiver) = watch::channel(false);
    let watched = Watched { stream, due_bytes: 0, is_blocked: sender, is_read_pending: false };
    (watched, Watchdog { is_blocked: receiver, grace: GRACE })
}

impl Watchdog {
    /// Returns when the connection must be closed: a grace period has expired, and memory was short
    /// at some time since it began. `memory` returns `None` while the node is starting.
    pub(super) async fn evicted<'a>(mut self, memory: impl Fn() -> Option<&'a Memory>) {
        while self.is_blocked.wait_for(|is_blocked| *is_blocked).await.is_ok() {
            let shortage = memory().map(Memory::next_shortage);
            let overdue = async {
                let Some(shortage) = shortage else { return pending().await };
                sleep(self.grace).await;
                shortage.await;
            };
            tokio::select! {
                biased;
                changed = self.is_blocked.changed() => if changed.is_err() { break },
                () = overdue => return counter!("cartwheel_slow_readers_closed_total").increment(1),
            }
        }
        // The stream is closed already.
        pending().await
    }
}

impl<S> Watched<S> {
    /// Starts a grace period if an operation has blocked, and ends it after enough progress.
    fn observe<T>(&mut self, polled: &Poll<io::Result<T>>, written: impl FnOnce(&T) -> usize) {
        match polled {
            Poll::Pending if self.due_bytes == 0 => {
                self.due_bytes = MIN_BYTES;
                self.is_blocked.send_replace(true);
            }
            Poll::Ready(Ok(result)) if self.due_bytes > 0 => {
                self.due_bytes = self.due_bytes.saturating_sub(written(result));
                if self.due_bytes == 0 {
                    self.is_blocked.send_replace(false);
                }
            }
            Poll::Pending | Poll::Ready(_) => {}
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // If a shard read requests, a client could keep it busy.
        if lend::is_borrower() {
            if !self.is_read_pending {
                cx.waker().wake_by_ref();
            }
            return Poll::Pending;
        }
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.is_read_pending = polled.is_pending();
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.observe(&polled, |written| *written);
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.observe(&polled, |written| *written);
        polled
    }

    /// Without vectored writes, hyper would copy a response and drop its reservation.
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        // A writer flushes once its own buffer is empty, so nothing is due any more.
        self.observe(&polled, |()| usize::MAX);
        polled
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, duplex},
        runtime::Handle,
        sync::oneshot,
    };

    use super::*;

    /// Blocks a response, lets the client read `bytes` of it, and returns whether the grace period
    /// is still the first.
    async fn is_still_due_after_reading(bytes: usize, response_bytes: usize) -> bool {
        let (server, mut client) = duplex(MIN_BYTES);
        let (mut server, mut watchdog) = watch(server);
        let mut sending = pin!(async {
            server.write_all(&vec![0; response_bytes]).await?;
            server.flush().await
        });
        assert!(poll!(&mut sending).is_pending());
        assert!(*watchdog.is_blocked.borrow_and_update());
        client.read_exact(&mut vec![0; bytes]).await.expect("they are buffered");
        assert!(!matches!(poll!(&mut sending), Poll::Ready(Err(_))));
        !watchdog.is_blocked.has_changed().expect("the stream is open")
    }

    #[tokio::test]
    async fn grace_period_ends_with_enough_progress_or_with_the_response() {
        assert!(is_still_due_after_reading(MIN_BYTES - 1, 3 * MIN_BYTES).await);
        assert!(!is_still_due_after_reading(MIN_BYTES, 3 * MIN_BYTES).await);
        assert!(!is_still_due_after_reading(1, MIN_BYTES + 1).await);
    }

    #[tokio::test]
    async fn borrower_leaves_requests_to_the_owner() {
        let (server, mut client) = duplex(1);
        let (mut server, _) = watch(server);
        client.write_all(b"a").await.expect("it is buffered");
        let (start, started) = oneshot::channel::<()>();
        let owner = tokio::spawn(lend::lend(async move {
            started.await.expect("it is sent");
            (server.read_u8().await.ok(), lend::is_borrower())
        }));
        tokio::spawn(async {}).await.expect("the owner has been polled before");
        lend::borrow(&Handle::current(), || start.send(()).expect("it is awaited"));
        assert_eq!(owner.await.expect("it does not panic"), (Some(b'a'), false));
    }

    #[tokio::test]
    async fn blocked_connection_is_evicted_only_by_a_later_shortage() {
        let memory = Memory::new(1 << 20, 0);
        let (server, _client) = duplex(1);
        let (mut server, watchdog) = watch(server);
        let watchdog = Watchdog { grace: Duration::ZERO, ..watchdog };
        let mut evicted = pin!(watchdog.evicted(|| Some(&memory)));
        memory.report_shortage();
        assert!(poll!(pin!(server.write_all(b"ab"))).is_pending());
        assert!(poll!(&mut evicted).is_pending());
        // Timers fire in order, so the grace period has expired after this one.
        sleep(Duration::ZERO).await;
        assert!(poll!(&mut evicted).is_pending());
        memory.report_shortage();
        assert!(poll!(&mut evicted).is_ready());
    }
}
