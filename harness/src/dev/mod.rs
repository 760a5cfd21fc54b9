//! `cartwheel dev`: runs a local cluster on fixed ports until ctrl-c, with a web page that injects
//! faults.

mod page;
mod temp_dir;

use std::{
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use anyhow::Context;
use clap::Args;
use tokio::{sync::mpsc, task::JoinSet};

use self::{page::NodeStates, temp_dir::TempDir};
use crate::{
    campaign::Stop,
    cluster::{
        Cluster,
        process::{ClusterSpec, ProcessCluster},
    },
    fault::NodeNumber,
    progress::say,
    runtime,
};

/// The distance from the ports for clients to those for HTTP.
const HTTP_OFFSET: u16 = 80;
/// The distance from the first port for clients to that of the page.
const PAGE_OFFSET: u16 = 79;

/// Arguments of `cartwheel dev`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel dev
  cartwheel dev --nodes 5 --data my-cluster      (keeps its data, and goes on with it)
  cartwheel dev --port 7500")]
pub struct DevArgs {
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub nodes: u16,
    /// The first node's port, which the others follow; with 0 the system chooses, and there are no
    /// metrics
    #[arg(long, default_value_t = 7400, value_parser = clap::value_parser!(u16).range(0..=65_000))]
    pub port: u16,
    /// The folder for stores and logs; if it holds a cluster, that one goes on [default: a
    /// temporary one]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Any option of `serve`, as NAME=VALUE; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse)]
    pub node_option: Vec<(String, String)>,
}

/// Why the cluster did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// Another program listens on a port. A flag chooses other ports.
    #[error("port {port} is taken; choose another first port with --port")]
    PortTaken {
        /// The port.
        port: u16,
    },
    /// Any other failure.
    #[error("{0:#}")]
    Failed(#[from] anyhow::Error),
}

/// Makes the text that is printed once the nodes serve, from their addresses.
pub type Greeting<'a> = &'a dyn Fn(&[SocketAddr]) -> String;

/// Runs the cluster until ctrl-c or SIGTERM. It must be called from the main thread, outside any
/// async runtime.
///
/// # Errors
/// The cluster cannot be started.
pub fn run(args: &DevArgs, binary: &Path, greeting: Greeting<'_>) -> Result<(), DevError> {
    if let Some(first) = args.first_port() {
        let of_nodes = (first..).take(args.nodes.into());
        let ports = of_nodes.flat_map(|port| [port, port + HTTP_OFFSET]);
        for port in ports.chain([first + PAGE_OFFSET]) {
            TcpListener::bind(local(port)).map_err(|_| DevError::PortTaken { port })?;
        }
    }
    let runtime = runtime::new().context("no threads")?;
    let serve_in = |dir: &Path| runtime.block_on(serve(args, binary, dir, greeting));
    if let Some(dir) = &args.data {
        return Ok(serve_in(dir)?);
    }
    let temp_dir = TempDir::new(&std::env::temp_dir(), say).context("no temporary folder")?;
    Ok(serve_in(temp_dir.path())?)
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
    greeting: Greeting<'_>,
) -> anyhow::Result<()> {
    let stop = Stop::default();
    let interrupts = tokio::spawn(runtime::request_on_interrupt(stop.clone()));
    let first_http_port = args.first_port().map(|first| first + HTTP_OFFSET);
    let spec = ClusterSpec {
        first_port: args.first_port(),
        first_http_port,
        options: args.node_option.clone(),
        has_proxies: true,
        ..ClusterSpec::in_dir(binary, args.nodes.into(), dir)
    };
    let Some(cluster) = stop.unless(ProcessCluster::start(&spec)).await else {
        return Ok(());
    };
    let cluster = cluster?;
    let addresses: Vec<_> = cluster.addresses().iter().map(ToString::to_string).collect();
    say(&format!("{} nodes serve on {}", addresses.len(), addresses.join(", ")));
    let (requests, mut received) = mpsc::channel(1);
    let states = NodeStates::default();
    let mut pages = JoinSet::new();
    if let Some(first) = first_http_port {
        let nodes =
            (0..usize::from(args.nodes)).map(move |n| (NodeNumber(n), local(first + n as u16)));
        let page = local(first - HTTP_OFFSET + PAGE_OFFSET);
        let listener = tokio::net::TcpListener::bind(page).await.context("no port for the page")?;
        pages.spawn(page::serve(listener, nodes, states.clone(), requests));
        say(&format!("the ring in a browser, and buttons that break it: http://{page}"));
        say(&format!("DynamoDB's API: http://127.0.0.1:{first} …, and /metrics at each of them"));
    }
    say(&format!("stores and logs are in {}; ctrl-c ends them", dir.display()));
    say(&greeting(cluster.addresses()));
    loop {
        tokio::select! {
            () = stop.requested() => break,
            Some(request) = received.recv() => states.apply(request, &cluster).await,
        }
    }
    say("stopping");
    cluster.stop().await;
    interrupts.abort();
    cluster.mishaps().iter().for_each(|mishap| say(mishap));
    Ok(())
}
