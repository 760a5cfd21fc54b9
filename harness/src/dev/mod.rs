//! `cartwheel dev`: runs a local cluster until Ctrl-C, with a web console that injects faults and
//! controls a background [`Shopper`].

mod ledger;
mod page;
mod shopper;

use std::{
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use anyhow::Context;
use axum::Router;
use cartwheel_campaign::{cluster_api::Cluster, executor::Stop, fault::NodeNumber, progress::say};
use cartwheel_client::Client;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind},
    key::Partitions,
};
use clap::{Args, value_parser};
use tempfile::TempDir;
use tokio::{sync::mpsc, task::JoinSet};

use self::page::Faults;
pub use self::{ledger::Tally, shopper::Shopper};
use crate::{
    cluster::process::{ClusterSpec, NetworkKind, ProcessCluster},
    runtime,
};

/// The first node's port, unless `--port` chooses another.
pub const DEFAULT_PORT: u16 = 7400;
/// The number of partitions of up to eight nodes, few enough to tell apart on the console's ring.
/// Larger clusters get four per node, rounded up to a power of two.
const MIN_PARTITIONS: u32 = 32;
/// The distance from the ports for clients to those for HTTP.
const HTTP_OFFSET: u16 = 80;
/// The distance from the first port for clients to that of the page.
const PAGE_OFFSET: u16 = 79;

/// Arguments of `cartwheel dev`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel dev
  cartwheel dev --nodes 3 --data my-cluster
  cartwheel dev --port 7500")]
pub struct DevArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..=32))]
    pub nodes: u16,
    /// First node's port; the console is at PORT+79 and HTTP starts at PORT+80. With 0 the system
    /// chooses the nodes' ports, and there is no console or HTTP
    #[arg(long, default_value_t = DEFAULT_PORT)]
    #[arg(value_parser = value_parser!(u16).range(0..=65_000))]
    pub port: u16,
    /// Directory for stores and logs; a cluster that is already there is restarted [default: a
    /// temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Stop when standard input is closed, so that the cluster ends with the test that started it
    #[arg(long)]
    pub until_stdin_closes: bool,
    /// Option of `serve` for every node; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse)]
    pub node_option: Vec<(String, String)>,
}

/// Why the cluster did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// Another program listens on a port. A flag chooses other ports.
    #[error("port {port} is in use; choose another first port with --port")]
    PortTaken {
        /// The port.
        port: u16,
    },
    /// Any other failure.
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

/// The addresses and the directory of a cluster that is ready.
#[derive(Debug)]
pub struct Started<'a> {
    /// The nodes' addresses, in order.
    pub nodes: &'a [SocketAddr],
    /// The console's address; `None` with `--port 0`.
    pub console: Option<SocketAddr>,
    /// The first node's HTTP address, which the others follow; `None` with `--port 0`.
    pub first_http: Option<SocketAddr>,
    /// The directory of the stores and logs.
    pub dir: &'a Path,
    /// Whether that directory is removed on exit.
    pub is_temporary: bool,
}

/// Returns the text that is printed once the cluster is ready.
pub type Greeting<'a> = &'a dyn Fn(&Started<'_>) -> String;

/// Runs the cluster until ctrl-c or SIGTERM. It must be called from the main thread, outside any
/// async runtime. `console_page` is the route of the console's page.
///
/// # Errors
/// The cluster cannot be started.
pub fn run(
    args: &DevArgs,
    binary: &Path,
    console_page: &Router,
    greeting: Greeting<'_>,
) -> Result<(), DevError> {
    if let Some(first) = args.first_port() {
        let of_nodes = (first..).take(args.nodes.into());
        let ports = of_nodes.flat_map(|port| [port, port + HTTP_OFFSET]);
        for port in ports.chain([first + PAGE_OFFSET]) {
            TcpListener::bind(local(port)).map_err(|_| DevError::PortTaken { port })?;
        }
    }
    let runtime = runtime::new().context("cannot start the async runtime")?;
    let serve_in = |dir: &Path| runtime.block_on(serve(args, binary, dir, console_page, greeting));
    if let Some(dir) = &args.data {
        return Ok(serve_in(dir)?);
    }
    let temp_dir =
        TempDir::with_prefix("cartwheel-dev-").context("cannot create a temporary directory")?;
    Ok(serve_in(temp_dir.path())?)
}

/// Returns the buckets that the examples and tutorials use.
pub fn example_buckets() -> [Bucket; 3] {
    let named = |name| Bucket::new(BucketName::new(name).expect("a valid name"), Kind::Register, 3);
    [
        Bucket { r: 1, w: 3, ..named("catalogue") },
        Bucket { conflict: Conflict::LastWriteWins, ..named("logins") },
        Bucket { is_atomic: true, ..named("orders") },
    ]
}

/// Waits until standard input ends or fails.
async fn stdin_closed() {
    let (sender, closed) = tokio::sync::oneshot::channel();
    // A blocking task would keep the runtime from shutting down after a signal.
    std::thread::spawn(|| sender.send(std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
    if let Ok(Err(error)) = closed.await {
        say(&format!("Cannot read standard input: {error}"));
    }
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

impl DevArgs {
    /// The first node's port; `None` if the system chooses.
    fn first_port(&self) -> Option<u16> {
        (self.port > 0).then_some(self.port)
    }
}

async fn serve(
    args: &DevArgs,
    binary: &Path,
    dir: &Path,
    console_page: &Router,
    greeting: Greeting<'_>,
) -> anyhow::Result<()> {
    let stop = Stop::default();
    let interrupts = tokio::spawn(runtime::request_on_interrupt(stop.clone()));

    let first_http_port = args.first_port().map(|first| first + HTTP_OFFSET);
    let partitions = (u32::from(args.nodes) * 4).next_power_of_two().max(MIN_PARTITIONS);
    let mut spec = ClusterSpec {
        first_port: args.first_port(),
        first_http_port,
        partitions: Partitions::new(partitions).context("too many partitions")?,
        options: args.node_option.clone(),
        network: NetworkKind::Proxy,
        ..ClusterSpec::in_dir(binary, args.nodes.into(), dir)
    };
    spec.buckets.extend(example_buckets());
    let Some(cluster) = stop.unless(ProcessCluster::start(&spec)).await else {
        return Ok(());
    };
    let cluster = cluster?;

    let addresses = cluster.addresses().iter().map(ToString::to_string);
    let client = Client::connect(addresses).await.context("the shopper cannot connect")?;
    let shopper = Shopper::default();

    let (requests, mut received) = mpsc::channel(1);
    let faults = Faults::default();
    let console = args.first_port().map(|first| local(first + PAGE_OFFSET));
    let mut pages = JoinSet::new();
    if let Some((console, first)) = console.zip(first_http_port) {
        let nodes = (0..args.nodes).map(move |n| (NodeNumber(n.into()), local(first + n)));
        let listener = tokio::net::TcpListener::bind(console).await;
        let listener =
            listener.with_context(|| format!("the console cannot listen on {console}"))?;
        pages.spawn(page::serve(
            listener,
            console_page.clone(),
            nodes,
            faults.clone(),
            requests,
            shopper.clone(),
        ));
    }

    say(&greeting(&Started {
        nodes: cluster.addresses(),
        console,
        first_http: first_http_port.map(local),
        dir,
        is_temporary: args.data.is_none(),
    }));

    let apply_faults = async {
        loop {
            tokio::select! {
                () = stop.requested() => break,
                Some(request) = received.recv() => faults.apply(request, &cluster).await,
            }
        }
    };
    tokio::select! {
        () = apply_faults => {}
        () = stdin_closed(), if args.until_stdin_closes => {}
        () = shopper.run(&client) => {}
    }

    say("Stopping the cluster.");
    cluster.stop().await;
    interrupts.abort();
    cluster.unexpected_errors().iter().for_each(|error| say(error));
    Ok(())
}
