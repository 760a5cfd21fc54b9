//! Scripted nodes: each answers clients' requests by a list that the test gives, over real sockets.

#[path = "../polling/mod.rs"]
mod polling;

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use cartwheel_client::{
    copies::{CopyError, CopyPage, CopyQuery},
    handshake::{self, Welcome},
    members::{ChangePreview, Changes, DiskError, DiskReport, Members, StageError},
    reaping::{ReapError, ReapSeen},
    service::{ClientApi, Clocks, Directory, RequestError, Status},
};
use cartwheel_protocol::{
    BarrierStatus, PassScope,
    bucket::{Bucket, BucketName, Kind},
    format,
    id::{ClusterId, NodeId, Zone},
    key::{Partition, Partitions},
    membership::Run,
    request::{Request, Response},
    ring::{Layout, Member},
    view::View,
    wire_version::BASE_VERSION,
};
use cartwheel_rpc::{
    codec::{Bytes, EncodedResponse, Frames},
    ports::{Reservation, reserve},
};
use futures::StreamExt;
use tarpc::{
    context::Context,
    server::{BaseChannel, Channel},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::{JoinHandle, JoinSet},
};

pub(crate) use self::polling::until;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc0ffee);
pub(crate) const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 1 };
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A node's reaction to one request.
pub(crate) enum Act {
    /// It answers.
    Answer(Response),
    /// It answers when the test says so.
    When(Arc<Notify>, Response),
    /// It never answers.
    Silence,
}

/// A node that answers by a list and records the requests.
#[derive(Default)]
pub(crate) struct Node {
    acts: Mutex<VecDeque<Act>>,
    requests: Mutex<Vec<Request>>,
    /// The layout that the node reports.
    pub(crate) directory: Mutex<Option<Directory>>,
    /// The cluster state that the node reports.
    pub(crate) members: Mutex<Members>,
    /// Whether the link to the node carries about 1 MiB a second.
    pub(crate) is_slow: AtomicBool,
    /// If set, the node tells no layout any more, and notifies this when it is asked for one.
    pub(crate) withholds_layout: OnceLock<Arc<Notify>>,
    /// The number of requests that were cancelled while the node was silent.
    pub(crate) cancelled: AtomicUsize,
    /// The number of connections that it has accepted.
    pub(crate) accepted: AtomicUsize,
    /// The number of times that it has reported its layout.
    pub(crate) layouts: AtomicUsize,
    /// If set, the latency of each handshake.
    pub(crate) handshake_latency: OnceLock<Duration>,
    cut: Notify,
}

/// Counts a request as cancelled when it is dropped.
struct Cancelled(Arc<Node>);

impl Drop for Cancelled {
    fn drop(&mut self) {
        self.0.cancelled.fetch_add(1, Ordering::Relaxed);
    }
}

impl Node {
    pub(crate) fn will(&self, acts: impl IntoIterator<Item = Act>) {
        self.acts.lock().unwrap().extend(acts);
    }

    /// Forgets all reactions that are left.
    pub(crate) fn clear(&self) {
        self.acts.lock().unwrap().clear();
    }

    /// Leaves the existing connections open but silent for ever, like TCP in retransmission
    /// backoff. New connections are served.
    pub(crate) fn silence_connections(&self) {
        self.cut.notify_waiters();
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

/// The service of one connection.
#[derive(Clone)]
struct Link(Arc<Node>);

impl ClientApi for Link {
    async fn request(self, _: Context, request: Bytes) -> Result<EncodedResponse, RequestError> {
        let request = format::decode_request(&request.0).unwrap();
        self.0.requests.lock().unwrap().push(request);
        let act = self.0.acts.lock().unwrap().pop_front();
        let response = match act.expect("the test gives a reaction to each request") {
            Act::Answer(response) => response,
            Act::When(told, response) => {
                told.notified().await;
                response
            }
            Act::Silence => {
                let _cancelled = Cancelled(self.0.clone());
                std::future::pending().await
            }
        };
        Ok(format::encode_response(&response).into())
    }

    async fn upload(self, _: Context, _: u32, _: Bytes) -> Result<(), RequestError> {
        Err(RequestError::Forbidden)
    }

    async fn request_uploaded(self, _: Context) -> Result<EncodedResponse, RequestError> {
        Err(RequestError::Forbidden)
    }

    async fn directory(self, _: Context) -> Option<Directory> {
        if let Some(asked) = self.0.withholds_layout.get() {
            asked.notify_one();
            return std::future::pending().await;
        }
        self.0.layouts.fetch_add(1, Ordering::Relaxed);
        self.0.directory.lock().unwrap().clone()
    }

    async fn status(self, _: Context) -> Status {
        Status::default()
    }

    async fn members(self, _: Context) -> Members {
        self.0.members.lock().unwrap().clone()
    }

    async fn stage(self, _: Context, _: Changes, _: bool) -> Result<ChangePreview, StageError> {
        Err(StageError::NoView)
    }

    async fn reap(self, _: Context, _: Option<u128>) -> Result<(), ReapError> {
        Err(ReapError::NoMember)
    }

    async fn reaping(self, _: Context) -> ReapSeen {
        ReapSeen::default()
    }

    async fn copies(self, _: Context, _: CopyQuery) -> Result<CopyPage, CopyError> {
        Err(CopyError::NoView)
    }

    async fn disk(self, _: Context) -> Result<DiskReport, DiskError> {
        Ok(DiskReport::default())
    }

    async fn clock(self, _: Context) -> Clocks {
        Clocks::default()
    }

    async fn barrier(self, _: Context, _: Option<PassScope>) -> Vec<BarrierStatus> {
        Vec::new()
    }
}

fn welcome(cluster: ClusterId, node: NodeId) -> Welcome {
    Welcome { cluster, node, format: BASE_VERSION, run: Run::UNKNOWN }
}

/// Serves connections until it is aborted, which closes them all.
async fn serve(listener: TcpListener, welcome: Welcome, node: Arc<Node>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        connections.spawn(serve_client(stream, welcome, node.clone()));
    }
}

async fn serve_client(mut stream: TcpStream, welcome: Welcome, node: Arc<Node>) {
    let cut = node.cut.notified();
    node.accepted.fetch_add(1, Ordering::Relaxed);
    if let Some(latency) = node.handshake_latency.get() {
        tokio::time::sleep(*latency).await;
    }
    let greeted = handshake::receive(&mut stream, Duration::from_secs(5), |_| {
        handshake::HelloResponse::Welcome(welcome)
    })
    .await;
    if greeted.is_err() {
        return;
    }
    stream.set_nodelay(true).unwrap();
    if node.is_slow.load(Ordering::Relaxed) {
        stream = slow(stream).await;
    }
    let channel = BaseChannel::with_defaults(Frames::of_acceptor(welcome.format).over(stream));
    let requests = channel.requests().take_while(|next| std::future::ready(next.is_ok()));
    let serving = requests.for_each_concurrent(None, |request| {
        let serve = Link(node.clone()).serve();
        async move { request.unwrap().execute(serve).await }
    });
    tokio::pin!(serving);
    tokio::select! {
        biased;
        () = cut => std::future::pending().await,
        () = &mut serving => {}
    }
}

/// Puts a slow link before a stream.
async fn slow(client: TcpStream) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (far, _) = listener.accept().await.unwrap();
    tokio::spawn(async move {
        let (mut asked, mut answers) = client.into_split();
        let (mut sent, mut to_node) = far.into_split();
        let pace = async {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(count @ 1..) = sent.read(&mut buffer).await {
                answers.write_all(&buffer[..count]).await?;
                tokio::time::sleep(Duration::from_millis(60)).await;
            }
            std::io::Result::Ok(())
        };
        // Either ends with its connection.
        let _ = tokio::join!(tokio::io::copy(&mut asked, &mut to_node), pace);
    });
    near
}

/// Three nodes, all owners of everything, the first one first.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) addresses: Vec<String>,
    serving: Vec<JoinHandle<()>>,
    /// Each node's port, also after it was killed.
    _reserved: Vec<Reservation>,
}

/// The id of the node at this place in the preference list.
pub(crate) fn node_id(at: usize) -> NodeId {
    view().owners(Partition(0), 3)[at]
}

/// Three members and one partition. The directory supplies their addresses.
fn view() -> View {
    let member = |id| Member {
        id: NodeId(id),
        name: format!("node{id}").into(),
        address: format!("outdated:{id}").into(),
        zone: Zone("z".into()),
        weight: 1,
    };
    let mut buckets = Bucket::built_in();
    let orders = Bucket::new(BucketName::new("orders").unwrap(), Kind::Register, 3);
    buckets.push(Bucket { is_atomic: true, ..orders });
    let layout = Layout::form((1..=3).map(member), Partitions::new(1).unwrap(), buckets);
    View::new(Arc::new(layout.unwrap()))
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let mut cluster =
            Self { nodes: vec![], addresses: vec![], serving: vec![], _reserved: vec![] };
        for at in 0..3 {
            let (address, reserved) = reserve().unwrap();
            let listener = TcpListener::bind(address).await.unwrap();
            let node = Arc::new(Node::default());
            let welcome = welcome(CLUSTER, node_id(at));
            cluster.serving.push(tokio::spawn(serve(listener, welcome, node.clone())));
            cluster.nodes.push(node);
            cluster.addresses.push(address.to_string());
            cluster._reserved.push(reserved);
        }
        for node in &cluster.nodes {
            *node.directory.lock().unwrap() = Some(cluster.directory());
        }
        cluster
    }

    fn directory(&self) -> Directory {
        let addresses = self.addresses.iter().enumerate();
        let addresses = addresses.map(|(at, address)| (node_id(at), address.as_str().into()));
        let mut directory = Directory::new(CLUSTER, &view(), &addresses.collect());
        // Administrative calls try the members in this order.
        directory.members.sort_by_key(|member| (0..3).position(|at| node_id(at) == member.id));
        directory
    }

    /// Closes a node at once; its address refuses connections from then on.
    pub(crate) async fn kill(&mut self, at: usize) {
        self.serving[at].abort();
        assert!((&mut self.serving[at]).await.unwrap_err().is_cancelled());
    }

    /// Ends a node and lets another one answer at its address.
    pub(crate) async fn replace(&mut self, at: usize, cluster: ClusterId, id: NodeId) -> Arc<Node> {
        self.kill(at).await;
        let listener = TcpListener::bind(self.addresses[at].as_str()).await.unwrap();
        let node = Arc::new(Node::default());
        *node.directory.lock().unwrap() = Some(self.directory());
        let welcome = welcome(cluster, id);
        self.serving[at] = tokio::spawn(serve(listener, welcome, node.clone()));
        node
    }
}
