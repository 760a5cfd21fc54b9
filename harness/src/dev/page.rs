//! The web page of `cartwheel dev`: the nodes' console, with buttons that inject faults and a
//! switch for the shopper.
//!
//! It has its own port, so it stays available when nodes die. Fault requests are passed to the
//! thread that started the nodes, because processes die with the thread that spawned them. All
//! other requests are forwarded to a node. `docs/how-to/console.md` documents the routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, StatusCode, header},
    response::Response,
    routing::{delete, get, put},
};
use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Connections, Kill, Link, NodeNumber, Partition, Pause, Shape},
};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{Shopper, Tally};
use crate::cluster::process::ProcessCluster;

/// The time within which a node takes a connection, or the next one is asked.
const CONNECT_WITHIN: Duration = Duration::from_millis(300);
/// The request header that names the node to which a request is forwarded.
const NODE_HEADER: &str = "cartwheel-dev-node";
/// The fault id of the split. The fault of a node has that node's number.
const SPLIT_ID: usize = usize::MAX;
/// What a cut does to connections. If they stalled, each poll of the console would wait for the
/// other side.
const CONNECTIONS: Connections = Connections::Reset;

/// What the page can do to a node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum NodeAction {
    /// End its process with SIGKILL.
    Kill,
    /// Stop its process with SIGSTOP.
    Pause,
    /// Have no other node hear it, nor it them. Clients still reach it.
    CutOff,
    /// End all that.
    Heal,
}

/// A change of the cluster's faults.
#[derive(Debug, Eq, PartialEq)]
enum Action {
    /// Replaces the fault of one node.
    Node(NodeNumber, NodeAction),
    /// Partitions these nodes from the others, instead of any earlier split. None heals it.
    Split(Vec<NodeNumber>),
    /// Ends the split and the faults of all nodes.
    HealAll,
}

/// A request from the page to apply an action.
pub(super) struct ActionRequest {
    action: Action,
    done: oneshot::Sender<Result<(), String>>,
}

/// The faults that are active, shared between the page and the thread that applies them.
#[derive(Clone, Default)]
pub(super) struct Faults(Arc<Mutex<ActiveFaults>>);

#[derive(Clone, Default)]
struct ActiveFaults {
    nodes: BTreeMap<NodeNumber, NodeAction>,
    split: Vec<NodeNumber>,
}

#[derive(Clone)]
struct Page {
    /// The nodes' HTTP ports, by their names.
    nodes: Arc<BTreeMap<String, (NodeNumber, SocketAddr)>>,
    faults: Faults,
    requests: mpsc::Sender<ActionRequest>,
    shopper: Shopper,
}

/// The response to `GET /dev/state`.
#[derive(Serialize)]
struct DevState {
    /// The fault of each node that this command started, if it has one.
    faults: BTreeMap<String, Option<NodeAction>>,
    /// One side of the split, or no nodes if there is none.
    split: Vec<String>,
    is_shopping: bool,
    additions: Tally,
}

/// An HTTP error status with its message.
type Rejection = (StatusCode, String);

impl Faults {
    fn now(&self) -> MutexGuard<'_, ActiveFaults> {
        self.0.lock()
    }

    /// Applies a requested action. Called on the thread that started the nodes.
    pub(super) async fn apply(&self, request: ActionRequest, cluster: &ProcessCluster) {
        let result = match request.action {
            Action::Node(node, action) => self.apply_to_node(node, action, cluster).await,
            Action::Split(side) => self.split(side, cluster).await,
            Action::HealAll => self.heal_all(cluster).await,
        };
        // The page may have been closed meanwhile.
        let _gone = request.done.send(result.map_err(|error| format!("{error:#}")));
    }

    async fn apply_to_node(
        &self,
        node: NodeNumber,
        action: NodeAction,
        cluster: &ProcessCluster,
    ) -> anyhow::Result<()> {
        cluster.end(node.0).await?;
        self.now().nodes.remove(&node);
        let fault = match action {
            NodeAction::Kill => Kill { node }.into(),
            NodeAction::Pause => Pause { node }.into(),
            NodeAction::CutOff => {
                let cut = links_between(&[node], &cluster.members());
                Partition { shape: Shape::Isolate, connections: CONNECTIONS, cut }.into()
            }
            NodeAction::Heal => return Ok(()),
        };
        cluster.begin(node.0, &fault).await?;
        self.now().nodes.insert(node, action);
        Ok(())
    }

    async fn split(&self, side: Vec<NodeNumber>, cluster: &ProcessCluster) -> anyhow::Result<()> {
        cluster.end(SPLIT_ID).await?;
        self.now().split.clear();
        if !side.is_empty() {
            let cut = links_between(&side, &cluster.members());
            let fault = Partition { shape: Shape::Halves, connections: CONNECTIONS, cut }.into();
            cluster.begin(SPLIT_ID, &fault).await?;
            self.now().split = side;
        }
        Ok(())
    }

    async fn heal_all(&self, cluster: &ProcessCluster) -> anyhow::Result<()> {
        self.split(Vec::new(), cluster).await?;
        let nodes: Vec<_> = self.now().nodes.keys().copied().collect();
        for node in nodes {
            self.apply_to_node(node, NodeAction::Heal, cluster).await?;
        }
        Ok(())
    }
}

/// Returns the links between `side` and the other members, in both directions.
fn links_between(side: &[NodeNumber], members: &[NodeNumber]) -> Vec<Link> {
    let links = members.iter().flat_map(|&from| members.iter().map(move |&to| Link { from, to }));
    links.filter(|link| side.contains(&link.from) != side.contains(&link.to)).collect()
}

impl Page {
    /// Returns the number and the HTTP address of the node `name`.
    fn node(&self, name: &str) -> Result<(NodeNumber, SocketAddr), Rejection> {
        let count = self.nodes.len();
        let why = || format!("there is no node {name}; expected n1 to n{count}\n");
        self.nodes.get(name).copied().ok_or_else(|| (StatusCode::NOT_FOUND, why()))
    }

    /// Has an action applied, and waits until it is in effect.
    async fn request(&self, action: Action) -> Result<StatusCode, Rejection> {
        let (done, answer) = oneshot::channel();
        let ended = || (StatusCode::SERVICE_UNAVAILABLE, "the cluster has ended\n".to_owned());
        self.requests.send(ActionRequest { action, done }).await.map_err(|_| ended())?;
        let result = answer.await.map_err(|_| ended())?;
        result.map_err(|why| (StatusCode::INTERNAL_SERVER_ERROR, why))?;
        Ok(StatusCode::NO_CONTENT)
    }
}

/// Serves `console_page` for nodes whose HTTP ports are these, until the task is aborted.
pub(super) async fn serve(
    listener: TcpListener,
    console_page: Router,
    nodes: impl IntoIterator<Item = (NodeNumber, SocketAddr)>,
    faults: Faults,
    requests: mpsc::Sender<ActionRequest>,
    shopper: Shopper,
) -> std::io::Result<()> {
    let nodes = nodes.into_iter().map(|(node, http)| (node.to_string(), (node, http)));
    let page = Page { nodes: Arc::new(nodes.collect()), faults, requests, shopper };
    let routes = Router::new()
        .route("/dev/state", get(state))
        .route("/dev/faults", delete(heal_all))
        .route("/dev/faults/{node}", put(set_fault))
        .route("/dev/split", put(set_split))
        .route("/dev/shopper", put(switch_shopper))
        .fallback(forward)
        .with_state(page);
    axum::serve(listener, routes.merge(console_page)).await
}

async fn state(State(page): State<Page>) -> Json<DevState> {
    let active = page.faults.now().clone();
    let fault = |(node, _): &(NodeNumber, _)| (node.to_string(), active.nodes.get(node).copied());
    Json(DevState {
        faults: page.nodes.values().map(fault).collect(),
        split: active.split.iter().map(ToString::to_string).collect(),
        is_shopping: page.shopper.is_on(),
        additions: page.shopper.tally(),
    })
}

/// Rejects requests for another host name. Pages of other sites cannot send a `PUT` or a `DELETE`
/// here except by DNS rebinding.
fn check_host(headers: &HeaderMap) -> Result<(), Rejection> {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if ["127.0.0.1:", "localhost:"].iter().any(|here| host.starts_with(here)) {
        return Ok(());
    }
    Err((
        StatusCode::FORBIDDEN,
        format!("host {host} is not allowed; use localhost or 127.0.0.1\n"),
    ))
}

async fn switch_shopper(
    State(page): State<Page>,
    headers: HeaderMap,
    Json(is_on): Json<bool>,
) -> Result<StatusCode, Rejection> {
    check_host(&headers)?;
    page.shopper.switch(is_on);
    Ok(StatusCode::NO_CONTENT)
}

async fn set_fault(
    State(page): State<Page>,
    Path(name): Path<String>,
    headers: HeaderMap,
    Json(action): Json<NodeAction>,
) -> Result<StatusCode, Rejection> {
    check_host(&headers)?;
    let (node, _) = page.node(&name)?;
    page.request(Action::Node(node, action)).await
}

async fn heal_all(State(page): State<Page>, headers: HeaderMap) -> Result<StatusCode, Rejection> {
    check_host(&headers)?;
    page.request(Action::HealAll).await
}

async fn set_split(
    State(page): State<Page>,
    headers: HeaderMap,
    Json(names): Json<BTreeSet<String>>,
) -> Result<StatusCode, Rejection> {
    check_host(&headers)?;
    let side = names.iter().map(|name| page.node(name).map(|(node, _)| node));
    let side: Vec<_> = side.collect::<Result<_, _>>()?;
    if side.len() == page.nodes.len() {
        let why = "the other side would be empty; name only some nodes, or none to heal\n";
        return Err((StatusCode::BAD_REQUEST, why.to_owned()));
    }
    page.request(Action::Split(side)).await
}

/// Passes a request on to the node that its header names, or else to the first that accepts a
/// connection, preferably one that is not cut off. It keeps its host, which the node checks.
async fn forward(State(page): State<Page>, request: Request) -> Result<Response, Rejection> {
    let faults = page.faults.now().nodes.clone();
    let (mut nodes, silence) = match request.headers().get(NODE_HEADER) {
        Some(name) => {
            let name = String::from_utf8_lossy(name.as_bytes());
            (vec![page.node(&name)?], format!("{name} does not answer\n"))
        }
        None => (page.nodes.values().copied().collect(), "no node answers\n".to_owned()),
    };
    nodes.retain(|(node, _)| matches!(faults.get(node), None | Some(NodeAction::CutOff)));
    nodes.sort_by_key(|(node, _)| faults.contains_key(node));
    for (_, address) in nodes {
        let Ok(Ok(stream)) = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await else {
            continue;
        };
        return match ask(stream, request).await {
            Ok(answer) => Ok(answer.map(Body::new)),
            Err(error) => Err((StatusCode::BAD_GATEWAY, error.to_string())),
        };
    }
    Err((StatusCode::SERVICE_UNAVAILABLE, silence))
}

async fn ask(
    stream: TcpStream,
    request: Request,
) -> hyper::Result<axum::http::Response<hyper::body::Incoming>> {
    let (mut node, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    node.send_request(request).await
}

#[cfg(test)]
mod tests {
    use cartwheel_client::ports::reserve;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn a_side_is_cut_from_the_others_in_both_directions() {
        let all = [0, 1, 2].map(NodeNumber);
        let cut = links_between(&all[..2], &all);
        let pairs = Vec::from_iter(cut.iter().map(|link| (link.from.0, link.to.0)));
        assert_eq!(pairs, [(0, 2), (1, 2), (2, 0), (2, 1)]);
    }

    /// Sends a request to the page. Returns the answer's status, and its last line.
    async fn ask(page: SocketAddr, request: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(page).await.expect("it listens");
        let request = request.replace("HOST", &page.to_string());
        stream.write_all(request.as_bytes()).await.expect("it takes a request");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("it answers");
        let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.expect("a status"), answer.lines().last().unwrap_or_default().to_owned())
    }

    #[tokio::test]
    async fn actions_are_applied_and_other_requests_are_forwarded() {
        let listen = || TcpListener::bind("127.0.0.1:0");
        let node = listen().await.expect("a port");
        let page = listen().await.expect("a port");
        let address = |listener: &TcpListener| listener.local_addr().expect("it is bound");
        let (gone, _reservation) = reserve().expect("a port");
        let there = address(&node);
        let at = address(&page);
        let nodes = [(NodeNumber(0), gone), (NodeNumber(1), there)];
        let (requests, mut received) = mpsc::channel(1);
        let host = |headers: HeaderMap| async move { headers[header::HOST].as_bytes().to_vec() };
        let console = Router::new().route("/", get(host));
        let _node = tokio::spawn(axum::serve(node, console).into_future());
        let shopper = Shopper::default();
        let _page = tokio::spawn(serve(
            page,
            Router::new(),
            nodes,
            Faults::default(),
            requests,
            shopper.clone(),
        ));

        let console = "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\r\n";
        assert_eq!(ask(at, console).await, (200, "shop.example".to_owned()), "the node must know");
        let kill = "PUT /dev/faults/n2 HTTP/1.1\r\nhost: HOST\r\nconnection: close\r\n\
                    content-type: application/json\r\ncontent-length: 6\r\n\r\n\"kill\"";
        let mut apply = async |request: &str| {
            let ((status, _), action) = tokio::join!(ask(at, request), async {
                let ActionRequest { action, done } = received.recv().await.expect("a request");
                done.send(Ok(())).expect("it is waited for");
                action
            });
            (status, action)
        };
        assert_eq!(apply(kill).await, (204, Action::Node(NodeNumber(1), NodeAction::Kill)));
        assert_eq!(ask(at, &kill.replace("HOST", "shop.example")).await.0, 403);
        assert_eq!(ask(at, &kill.replace("n2", "n9")).await.0, 404);

        let split = kill.replace("faults/n2", "split").replace("\"kill\"", r#"["n2"]"#);
        assert_eq!(apply(&split).await, (204, Action::Split(vec![NodeNumber(1)])));
        assert_eq!(ask(at, &split.replace("HOST", "shop.example")).await.0, 403);
        assert_eq!(ask(at, &split.replace("n2", "n9")).await.0, 404);
        let all = split.replace("length: 6", "length: 11").replace('[', r#"["n1","#);
        assert_eq!(ask(at, &all).await.0, 400);

        let heal = kill.replace("PUT /dev/faults/n2", "DELETE /dev/faults");
        assert_eq!(apply(&heal).await, (204, Action::HealAll));
        assert_eq!(ask(at, &heal.replace("HOST", "shop.example")).await.0, 403);

        let via = |node| console.replace("host:", &format!("{NODE_HEADER}: {node}\r\nhost:"));
        assert_eq!(ask(at, &via("n1")).await.0, 503, "no other node stands in");
        assert_eq!(ask(at, &via("n2")).await.0, 200);

        let shop = kill.replace("faults/n2", "shopper").replace("\"kill\"", "true  ");
        assert_eq!(ask(at, &shop.replace("HOST", "shop.example")).await.0, 403);
        assert!(!shopper.is_on());
        assert_eq!(ask(at, &shop).await.0, 204);
        let (_, state) = ask(at, &console.replace("GET /", "GET /dev/state")).await;
        assert!(
            state.contains(r#"{"n1":null,"n2":null},"split":[],"is_shopping":true"#),
            "{state}"
        );
    }
}
