//! Tokio runtimes and signal handling for commands that run node processes.

use std::{
    io::{IsTerminal as _, stderr, stdout},
    sync::atomic::{AtomicBool, Ordering},
};

use cartwheel_campaign::executor::Stop;
use futures::{FutureExt as _, future::select_all};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::Mutex,
};

/// Makes a runtime whose `block_on` polls on the calling thread. Processes are started on that
/// thread, which must outlive them.
///
/// # Errors
/// The system gives no threads.
pub fn new() -> std::io::Result<tokio::runtime::Runtime> {
    allow_open_files();
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

/// Like [`new`], and from now on an interrupt requests `stop`, even while the caller blocks.
///
/// # Errors
/// The system gives no threads.
pub fn interruptible(stop: &Stop) -> std::io::Result<tokio::runtime::Runtime> {
    let runtime = new()?;
    let mut request = Box::pin(request_on_interrupt(stop.clone()));
    // The first poll installs the signal handlers.
    if runtime.block_on(async { (&mut request).now_or_never() }).is_none() {
        runtime.spawn(request);
    }
    Ok(runtime)
}

/// Makes a runtime of the calling thread alone, for benchmarks. With more threads each request
/// would cross to its connection's thread and back, on processors that the servers need.
///
/// # Errors
/// The system gives no means to wait for sockets.
pub(crate) fn of_one_thread() -> std::io::Result<tokio::runtime::Runtime> {
    allow_open_files();
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Raises the limit of open files as far as allowed, for the connections of clients and proxies.
fn allow_open_files() {
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}

/// The signals that interrupt a command. Their handlers stay installed when a runtime ends, so the
/// listeners must stay too, or a signal between two campaigns of a series would be lost.
static INTERRUPTS: Mutex<Vec<Signal>> = Mutex::const_new(Vec::new());
/// Whether one of them has arrived.
static WAS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Whether [`request_on_interrupt`] has seen a signal.
pub(crate) fn was_interrupted() -> bool {
    WAS_INTERRUPTED.load(Ordering::SeqCst)
}

/// Requests a stop at ctrl-c, at SIGTERM, or when the terminal hangs up. If that has happened
/// before, it does so at once.
pub async fn request_on_interrupt(stop: Stop) {
    let mut signals = INTERRUPTS.lock().await;
    if signals.is_empty() {
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        // `nohup` ignores SIGHUP and redirects the output. A handler would undo that.
        if stdout().is_terminal() || stderr().is_terminal() {
            kinds.push(SignalKind::hangup());
        }
        match kinds.into_iter().map(signal).collect() {
            Ok(listeners) => *signals = listeners,
            Err(error) => return tracing::warn!("ctrl-c will not stop gracefully: {error}"),
        }
    }
    if !was_interrupted() {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
        WAS_INTERRUPTED.store(true, Ordering::SeqCst);
    }
    stop.request();
}
