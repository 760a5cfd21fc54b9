//! Shard threads of several nodes, connected in memory.

use std::{
    sync::{Mutex, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_protocol::{
    Message,
    bucket::{Bucket, BucketName},
    id::{ClusterId, PutId, Zone},
    key::{Key, Partitions},
    membership::Evidence,
    request::{Operation, Refusal, Request, Response},
    ring::{Layout, Member},
    view::View,
};
use tokio::sync::{Notify, mpsc};

use super::*;
use crate::{
    control::{self, ControlEvent, ControlReceiver, outbound::ShardOutbound},
    engine::{Batch, DiskSpace, EngineError, Layer, MemoryEngine},
    transport::{Dropped, PeerTransport},
};

/// An in-process transport that delivers messages directly to the receiver's inbox.
#[derive(Default)]
struct MemoryTransport {
    me: OnceLock<NodeId>,
    routers: Mutex<Vec<(NodeId, Arc<Router>)>>,
}

impl PeerTransport for MemoryTransport {
    fn flush(&self, _: NodeId) {}

    fn queue(&self, to: NodeId, message: &Message) -> Result<(), Dropped> {
        let routers = self.routers.lock().expect("lock not poisoned");
        let router = routers.iter().find(|(id, _)| *id == to).ok_or(Dropped::NotConnected)?;
        let me = *self.me.get().expect("set at the start");
        if router.1.deliver(me, vec![message.clone()]) { Ok(()) } else { Err(Dropped::Full) }
    }
}

struct Host {
    router: Arc<Router>,
    shards: Shards,
    transport: Arc<MemoryTransport>,
    control: ControlReceiver,
}

fn view(nodes: u64) -> Arc<View> {
    let member = |id: u64| Member {
        id: NodeId(id),
        name: format!("n{id}").into(),
        address: "nowhere:1".into(),
        zone: Zone("z1".into()),
        weight: 1,
    };
    let partitions = Partitions::new(16).expect("a power of two");
    let layout = Layout::form((1..=nodes).map(member), partitions, Bucket::built_in());
    Arc::new(View::new(Arc::new(layout.expect("a layout"))))
}

fn start(id: u64, view: &Arc<View>, engine: Arc<dyn Engine>) -> Host {
    start_with(id, view, engine, Arc::new(|reason| panic!("the node stopped: {reason}")))
}

fn start_with(id: u64, view: &Arc<View>, engine: Arc<dyn Engine>, fail_stop: FailStop) -> Host {
    let config = NodeConfig { shards: 3, ..NodeConfig::default() };
    let inboxes = Inboxes::new(&config);
    let router = Arc::new(inboxes.router(WallClock::with_offset(0)));
    router.adopt(view);
    let (sender, control) = control::inbox();
    let transport = Arc::new(MemoryTransport::default());
    transport.me.set(NodeId(id)).expect("set once");
    let core = CoreConfig { fallback_after_ms: 5, ..CoreConfig::new(ClusterId(1)) };
    let common = Common {
        trees: KeptTrees::default(),
        id: NodeId(id),
        incarnation: Incarnation(rand::random()),
        core: Arc::new(core),
        engine,
        time: Arc::new(Default::default),
        fail_stop,
        gate: None,
    };
    let outbound = |id: ShardId| ShardOutbound::new(id, transport.clone(), sender.clone());
    let shards = inboxes.start(&common, &config, outbound, || {}).expect("threads");
    Host { router, shards, transport, control }
}

fn connect(hosts: &[Host]) {
    let routers = |host: &Host| (*host.transport.me.get().expect("set"), host.router.clone());
    let all: Vec<_> = hosts.iter().map(routers).collect();
    for host in hosts {
        *host.transport.routers.lock().expect("lock not poisoned") = all.clone();
    }
}

fn stop(host: Host) {
    host.transport.routers.lock().expect("lock not poisoned").clear();
    host.router.stop();
    host.shards.join();
}

fn request(name: &str, operation: Operation) -> Request {
    let bucket = BucketName::new("default").expect("a name");
    let key = Key::new(bucket, name.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: 5_000 }
}

fn put(name: &str, value: &[u8]) -> Request {
    let put_id = PutId(rand::random());
    let operation = Operation::Put { context: None, put_id, time_us: 0, value: value.into() };
    request(name, operation)
}

async fn values(host: &Host, name: &str) -> Vec<Vec<u8>> {
    match host.router.request(request(name, Operation::Get)).await.response {
        Response::Found { object, .. } => {
            object.values().iter().map(|value| value.bytes.to_vec()).collect()
        }
        other @ (Response::Held { .. } | Response::Written { .. } | Response::Refused(_)) => {
            panic!("{other}")
        }
    }
}

async fn written(host: &Host, request: Request) {
    let response = host.router.request(request).await.response;
    assert!(matches!(response, Response::Written { .. }), "{response}");
}

#[tokio::test]
async fn put_through_one_node_is_readable_through_the_others() {
    let view = view(3);
    let hosts: Vec<Host> =
        (1..=3).map(|id| start(id, &view, Arc::new(MemoryEngine::new()))).collect();
    connect(&hosts);
    for number in 0..50 {
        let name = format!("k{number}");
        let value = format!("v{number}");
        written(&hosts[number % 3], put(&name, value.as_bytes())).await;
        for host in &hosts {
            assert_eq!(values(host, &name).await, [value.as_bytes()]);
        }
    }
    hosts.into_iter().for_each(stop);
}

#[tokio::test]
async fn writes_succeed_with_one_replica_down_and_report_it() {
    let view = view(3);
    let hosts = (1..=3).map(|id| start(id, &view, Arc::new(MemoryEngine::new())));
    let mut hosts: Vec<Host> = hosts.collect();
    connect(&hosts);
    stop(hosts.pop().expect("three"));
    for number in 0..20 {
        written(&hosts[number % 2], put(&format!("k{number}"), b"v")).await;
    }
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let event = hosts[0].control.receive(Some(deadline)).expect("in time");
        // Under CPU load, a healthy node may also be reported as unresponsive.
        if matches!(event, ControlEvent::Evidence(Evidence::Silent(NodeId(3)))) {
            break;
        }
    }
    hosts.into_iter().for_each(stop);
}

#[tokio::test]
async fn restart_keeps_acknowledged_writes() {
    let view = view(1);
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
    let one_copy = |request: Request| Request { quorum: Some(1), ..request };
    for run in 0..3 {
        let host = start(1, &view, engine.clone());
        for before in 0..run {
            let read = one_copy(request(&format!("k{before}"), Operation::Get));
            let response = host.router.request(read).await.response;
            let Response::Found { object, .. } = &response else { panic!("{response}") };
            assert_eq!(object.values().len(), 1, "k{before} in run {run}");
        }
        written(&host, one_copy(put(&format!("k{run}"), b"v"))).await;
        stop(host);
    }
}

#[tokio::test]
async fn dropped_shards_stop_and_release_the_store() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
    let host = start(1, &view(1), engine.clone());
    assert!(Arc::strong_count(&engine) > 1, "the shards use the engine");
    drop(host.shards);
    let began = Instant::now();
    while Arc::strong_count(&engine) > 1 {
        assert!(began.elapsed() < Duration::from_secs(20), "shards or committer still run");
        std::thread::yield_now();
    }
}

#[tokio::test]
async fn request_to_stopped_shards_is_refused() {
    let host = start(1, &view(1), Arc::new(MemoryEngine::new()));
    let router = host.router.clone();
    stop(host);
    let response = router.request(put("k", b"v")).await.response;
    let definite = |refusal: Refusal| refusal.is_definite();
    assert!(matches!(response, Response::Refused(refusal) if definite(refusal)), "{response}");
}

#[tokio::test]
async fn request_without_responses_ends_at_its_deadline() {
    let host = start(1, &view(3), Arc::new(MemoryEngine::new()));
    let began = Instant::now();
    let asked = Request { timeout_ms: 40, ..put("k", b"v") };
    let response = host.router.request(asked).await.response;
    assert!(matches!(response, Response::Refused(_)), "{response}");
    assert!(began.elapsed() >= Duration::from_millis(40));
    stop(host);
}

/// A disk that takes at least 3 ms for a read, and reports each read that the test blocks.
struct SlowDisk {
    memory: MemoryEngine,
    lock: tokio::sync::RwLock<()>,
    blocked: Notify,
}

impl Layer for SlowDisk {
    fn below(&self) -> &dyn Engine {
        &self.memory
    }

    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        std::thread::sleep(Duration::from_millis(3));
        if self.lock.try_read().is_err() {
            self.blocked.notify_one();
            drop(self.lock.blocking_read());
        }
        self.memory.read(key)
    }
}

#[tokio::test]
async fn cached_key_does_not_wait_for_a_slow_read_of_its_shard() {
    let memory = MemoryEngine::new();
    let disk = Arc::new(SlowDisk { memory, lock: ().into(), blocked: Notify::new() });
    let view = view(1);
    let host = start(1, &view, disk.clone());
    let one_copy = |request: Request| Request { quorum: Some(1), timeout_ms: 60_000, ..request };
    let partition = |name: &String| view.place(request(name, Operation::Get).key).partition;
    let names = (0..).map(|number| format!("k{number}"));
    let names = Vec::from_iter(names.filter(|name| partition(name).0 == 0).take(9));
    for name in &names[1..] {
        written(&host, one_copy(put(name, b"v"))).await;
    }
    let guard = disk.lock.write().await;
    let cached = async {
        disk.blocked.notified().await;
        written(&host, one_copy(put(&names[1], b"w"))).await;
        drop(guard);
    };
    let both = async { tokio::join!(written(&host, one_copy(put(&names[0], b"v"))), cached) };
    tokio::time::timeout(Duration::from_secs(20), both).await.expect("the shard is not blocked");
    stop(host);
}

/// A disk that is full from the start.
struct FullDisk(MemoryEngine);

impl Layer for FullDisk {
    fn below(&self) -> &dyn Engine {
        &self.0
    }

    fn commit(&self, _: Batch) -> Result<(), EngineError> {
        Err(std::io::Error::from(std::io::ErrorKind::StorageFull).into())
    }

    fn space(&self) -> Result<DiskSpace, EngineError> {
        Ok(DiskSpace { free_bytes: 0, total_bytes: 1 << 30 })
    }
}

#[tokio::test]
async fn a_full_disk_stops_the_node_and_nothing_is_acknowledged() {
    let (stopped, mut reasons) = mpsc::unbounded_channel();
    let fail_stop: FailStop = Arc::new(move |reason| {
        // The test needs only the first reason.
        let _: Result<(), _> = stopped.send(reason.to_owned());
    });
    let disk = Arc::new(FullDisk(MemoryEngine::new()));
    let host = start_with(1, &view(1), disk, fail_stop);
    let request = Request { quorum: Some(1), timeout_ms: 50, ..put("k", b"v") };
    let mut response = host.router.request(request.clone()).await.response;
    // On a slow machine, the request may expire before it starts.
    while response == Response::Refused(Refusal::Overloaded) {
        response = host.router.request(request.clone()).await.response;
    }
    let unknown = Response::Refused(Refusal::Unavailable { have: 0, need: 1 });
    assert_eq!(response, unknown);
    let reason = reasons.recv().await.expect("the node was stopped");
    assert!(reason.contains("disk failed"), "{reason}");
    stop(host);
}
