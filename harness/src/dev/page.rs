//! The web page of `cartwheel dev`: the nodes' console, with buttons that inject faults and a
//! switch for the shopper.
//!
//! It has its own port, so it stays available when nodes die. Fault requests are passed to the
//! thread that started the nodes, because processes die with the thread that spawned them. All
//! other requests are forwarded to the first node that accepts a connection.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, put},
};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{Shopper, Tally};
use crate::{
    cluster::{Cluster, process::ProcessCluster},
    fault::{Connections, Fault, Kill, Link, NodeNumber, Partition, Pause, Shape},
};

/// The time within which a node takes a connection, or the next one is asked.
const CONNECT_WITHIN: Duration = Duration::from_millis(300);

/// What the page can do to a node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum NodeAction {
    /// End its process with SIGKILL.
    Kill,
    /// Stop its process with SIGSTOP.
    Pause,
    /// Have no other node hear it, nor it them. Clients still reach it.
    CutOff,
    /// End all that.
    Heal,
}

/// A request from the page to apply an action.
pub(super) struct ActionRequest {
    node: NodeNumber,
    action: NodeAction,
    done: oneshot::Sender<Result<(), String>>,
}

/// What was done to each node, by its name.
#[derive(Clone, Default)]
pub(super) struct NodeStates(Arc<Mutex<BTreeMap<String, NodeAction>>>);

#[derive(Clone)]
struct Page {
    /// The nodes' HTTP ports, by their names.
    nodes: Arc<BTreeMap<String, (NodeNumber, SocketAddr)>>,
    states: NodeStates,
    requests: mpsc::Sender<ActionRequest>,
    shopper: Shopper,
}

/// The response to `GET /dev/state`.
#[derive(Serialize)]
struct DevState {
    /// The fault of each node that this command started, if it has one.
    faults: BTreeMap<String, Option<NodeAction>>,
    is_shopping: bool,
    additions: Tally,
}

/// An HTTP error status with its message.
type Rejection = (StatusCode, String);

impl NodeStates {
    fn now(&self) -> MutexGuard<'_, BTreeMap<String, NodeAction>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a requested action. Called on the thread that started the nodes.
    pub(super) async fn apply(&self, request: ActionRequest, cluster: &ProcessCluster) {
        let ActionRequest { node, action, done } = request;
        let done_or_not = async {
            cluster.end(node.0).await?;
            self.now().remove(&node.to_string());
            if let Some(fault) = action.fault(node, &cluster.members()) {
                cluster.begin(node.0, &fault).await?;
                self.now().insert(node.to_string(), action);
            }
            anyhow::Ok(())
        };
        let result = done_or_not.await.map_err(|error| format!("{error:#}"));
        // The page may have been closed meanwhile.
        let _gone = done.send(result);
    }
}

impl NodeAction {
    fn fault(self, node: NodeNumber, members: &[NodeNumber]) -> Option<Fault> {
        match self {
            Self::Kill => Some(Kill { node }.into()),
            Self::Pause => Some(Pause { node }.into()),
            Self::CutOff => {
                let others = members.iter().filter(|other| **other != node);
                let links = |other: &NodeNumber| {
                    [Link { from: node, to: *other }, Link { from: *other, to: node }]
                };
                let cut = others.flat_map(links).collect();
                let shape = Shape::Isolate;
                let connections = Connections::Stall;
                Some(Partition { shape, connections, cut }.into())
            }
            Self::Heal => None,
        }
    }
}

/// Serves the page for nodes whose HTTP ports are these, until the task is aborted.
pub(super) async fn serve(
    listener: TcpListener,
    nodes: impl IntoIterator<Item = (NodeNumber, SocketAddr)>,
    states: NodeStates,
    requests: mpsc::Sender<ActionRequest>,
    shopper: Shopper,
) -> std::io::Result<()> {
    let nodes = nodes.into_iter().map(|(node, http)| (node.to_string(), (node, http)));
    let page = Page { nodes: Arc::new(nodes.collect()), states, requests, shopper };
    let routes = Router::new()
        .route("/dev/state", get(state))
        .route("/dev/faults/{node}", put(set_fault))
        .route("/dev/shopper", put(switch_shopper))
        .fallback(forward)
        .with_state(page);
    axum::serve(listener, routes).await
}

async fn state(State(page): State<Page>) -> Json<DevState> {
    let states = page.states.now().clone();
    Json(DevState {
        faults: page.nodes.keys().map(|name| (name.clone(), states.get(name).copied())).collect(),
        is_shopping: page.shopper.is_on(),
        additions: page.shopper.tally(),
    })
}

/// Rejects requests for another host name. Pages of other sites cannot send a `PUT` here except by
/// DNS rebinding.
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
    let unknown = || (StatusCode::NOT_FOUND, format!("there is no node {name}\n"));
    let (node, _) = *page.nodes.get(&name).ok_or_else(unknown)?;
    let (done, answer) = oneshot::channel();
    let ended = |_| (StatusCode::SERVICE_UNAVAILABLE, "the cluster has ended\n".to_owned());
    page.requests
        .send(ActionRequest { node, action, done })
        .await
        .map_err(|error| ended(error.to_string()))?;
    match answer.await {
        Ok(Ok(())) => Ok(StatusCode::NO_CONTENT),
        Ok(Err(why)) => Err((StatusCode::INTERNAL_SERVER_ERROR, why)),
        Err(error) => Err(ended(error.to_string())),
    }
}

/// Passes a request on to the first node that was not killed or paused and takes a connection.
/// It keeps its host, which the node checks.
async fn forward(State(page): State<Page>, request: Request) -> Response {
    let states = page.states.now().clone();
    let answers =
        |name: &String| !matches!(states.get(name), Some(NodeAction::Kill | NodeAction::Pause));
    for (_, (_, address)) in page.nodes.iter().filter(|(name, _)| answers(name)) {
        let Ok(Ok(stream)) = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await else {
            continue;
        };
        return match ask(stream, request).await {
            Ok(answer) => answer.map(Body::new).into_response(),
            Err(error) => (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
        };
    }
    (StatusCode::SERVICE_UNAVAILABLE, "no node answers\n").into_response()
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn cutting_off_a_node_cuts_both_directions() {
        let all = [0, 1, 2].map(NodeNumber);
        let Some(Fault::Partition(Partition { cut, .. })) = NodeAction::CutOff.fault(all[1], &all)
        else {
            panic!("it is a partition");
        };
        assert_eq!(cut.len(), 4);
        assert!(cut.iter().all(|link| (link.from == all[1]) != (link.to == all[1])));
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
        let dead = listen().await;
        let node = listen().await;
        let page = listen().await;
        let node = node.expect("a port");
        let page = page.expect("a port");
        let address = |listener: &TcpListener| listener.local_addr().expect("it is bound");
        // Nobody listens there once the listener is gone.
        let gone = dead.map(|dead| address(&dead)).expect("a port");
        let there = address(&node);
        let at = address(&page);
        let nodes = [(NodeNumber(0), gone), (NodeNumber(1), there)];
        let (requests, mut received) = mpsc::channel(1);
        let host = |headers: HeaderMap| async move { headers[header::HOST].as_bytes().to_vec() };
        let console = Router::new().route("/", get(host));
        let _node = tokio::spawn(axum::serve(node, console).into_future());
        let shopper = Shopper::default();
        let states = NodeStates::default();
        let _page = tokio::spawn(serve(page, nodes, states, requests, shopper.clone()));

        let console = "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\r\n";
        assert_eq!(ask(at, console).await, (200, "shop.example".to_owned()), "the node must know");
        let kill = "PUT /dev/faults/n2 HTTP/1.1\r\nhost: HOST\r\nconnection: close\r\n\
                    content-type: application/json\r\ncontent-length: 6\r\n\r\n\"kill\"";
        let (answer, request) = tokio::join!(ask(at, kill), async {
            let ActionRequest { node, action, done } = received.recv().await.expect("a wish");
            done.send(Ok(())).expect("it is waited for");
            (node, action)
        });
        assert_eq!((answer.0, request), (204, (NodeNumber(1), NodeAction::Kill)));
        assert_eq!(ask(at, &kill.replace("HOST", "shop.example")).await.0, 403);
        assert_eq!(ask(at, &kill.replace("n2", "n9")).await.0, 404);

        let shop = kill.replace("faults/n2", "shopper").replace("\"kill\"", "true  ");
        assert_eq!(ask(at, &shop.replace("HOST", "shop.example")).await.0, 403);
        assert!(!shopper.is_on());
        assert_eq!(ask(at, &shop).await.0, 204);
        let (_, state) = ask(at, &console.replace("GET /", "GET /dev/state")).await;
        assert!(state.contains(r#"{"n1":null,"n2":null},"is_shopping":true"#), "{state}");
    }
}
