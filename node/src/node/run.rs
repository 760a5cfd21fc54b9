//! Node process: runs a node until a signal ends it, for `cartwheel serve`.

use std::{fmt, time::Duration};

use tokio::signal::unix::{SignalKind, signal};

use super::{Node, Options};
use crate::{
    config::NodeConfig,
    control::Sweep,
    error::NodeError,
    server::http::Routes,
    startup::replacement::{Predecessor, can_auto_replace, replace},
    store::{served_cluster, store_id},
    system::process,
};

/// Time within which further signals count as the first one: some programs pass a signal on twice.
const SAME_SIGNAL: Duration = Duration::from_secs(1);

/// Reason why a node that ran has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ExitReason {
    /// Signal that ended the node.
    pub signal: &'static str,
    /// Whether all requests in flight were answered.
    pub drained: bool,
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let how = if self.drained { "drained" } else { "requests may still have been under way" };
        write!(f, "{}: {how}", self.signal)
    }
}

/// Runs a node until SIGTERM or SIGINT. A second signal at least a second later ends it without
/// waiting for requests or the disk. Its HTTP port has further `routes`, and `sweep` precedes each
/// scheduled reap. Logs go to the caller's tracing subscriber, which should filter `tarpc=error`.
/// The process's umask becomes 077.
///
/// If the store fails or stalls, or a shard panics, the process ends with
/// [`EXIT_FAIL_STOP`](crate::EXIT_FAIL_STOP).
///
/// # Errors
/// When the node cannot start, or its clean shutdown cannot be marked.
pub fn run(
    config: NodeConfig,
    routes: Option<Routes>,
    sweep: Option<Sweep>,
) -> Result<ExitReason, NodeError> {
    config.check()?;
    let system = |what| move |source| NodeError::System { what, source };
    if config.die_with_parent {
        process::die_with_parent().map_err(system("die_with_parent"))?;
    }
    process::keep_files_private();
    process::allow_open_files(config.connections);
    let runtime = match config.io_threads {
        1 => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        threads => tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads.into())
            .enable_all()
            .build(),
    };
    let runtime = runtime.map_err(system("cannot start the network threads"))?;
    let ended = runtime.block_on(async {
        let failed = system("cannot install signal handlers");
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let starting = start(config, routes, sweep);
        let node = tokio::select! {
            started = starting => started?,
            // A node with a new store may wait long for its seeds.
            _ = terminate.recv() => return Ok(ExitReason { signal: "SIGTERM", drained: true }),
            _ = interrupt.recv() => return Ok(ExitReason { signal: "SIGINT", drained: true }),
        };
        let signal = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!(
            signal,
            "shutting down; after one second, another signal stops the node immediately"
        );
        let drained = tokio::select! {
            drained = node.shutdown() => drained?,
            again = signalled_again() => again.map_err(failed).map(|()| false)?,
        };
        Ok(ExitReason { signal, drained })
    });
    // Opening a store or looking up a name must not hold up a process that was told to end.
    runtime.shutdown_background();
    ended
}

/// Starts the node. If its store turns out to be behind, and the others can do without it, it is
/// set aside, and a new node starts in its place.
async fn start(
    config: NodeConfig,
    routes: Option<Routes>,
    sweep: Option<Sweep>,
) -> Result<Node, NodeError> {
    let options = || Options { routes: routes.clone(), sweep: sweep.clone(), ..Options::default() };
    match Node::start(config.clone(), options()).await {
        Err(behind @ NodeError::Behind { .. }) if can_auto_replace(&config) => {
            let old = store_id(&config.data)?;
            tracing::warn!(%behind, "asking the cluster whether this node can be replaced");
            let Some(cluster) = served_cluster(&config.data)? else { return Err(behind) };
            replace(&config, Predecessor::of(old, cluster)).await?;
            Node::start(config, options()).await
        }
        started => started,
    }
}

/// Ends with the next signal after [`SAME_SIGNAL`].
async fn signalled_again() -> std::io::Result<()> {
    tokio::time::sleep(SAME_SIGNAL).await;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}
