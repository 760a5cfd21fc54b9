//! Tokio runtimes and signal handling for commands that run node processes.

use cartwheel_campaign::driver::Stop;
use tokio::signal::unix::{SignalKind, signal};

/// Makes a runtime whose `block_on` polls on the calling thread. Processes are started on that
/// thread, and are killed when it ends.
///
/// # Errors
/// The system gives no threads.
pub fn new() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

/// Makes a runtime of the calling thread alone, for benchmarks. With more threads each request
/// would cross to its connection's thread and back, on processors that the servers need.
///
/// # Errors
/// The system gives no means to wait for sockets.
pub(crate) fn of_one_thread() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Requests a stop at each ctrl-c and SIGTERM, for as long as it is polled.
pub async fn request_on_interrupt(stop: Stop) {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        tracing::warn!("signals cannot be watched: ctrl-c ends everything at once");
        return;
    };
    loop {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        stop.request();
    }
}
