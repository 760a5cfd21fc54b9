//! The transport between nodes, over real sockets.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::{Duration, Instant},
};

use cartwheel_client::{ConnectOptions, Connection};
use cartwheel_protocol::{
    Message,
    bucket::BucketName,
    format,
    id::{ClusterId, Incarnation, NodeId},
    key::Key,
    membership::{
        GossipDigest, IncarnationHistory, LastSeenIncarnation, LastSeenIncarnations, MemberMessage,
        Run, Stamped,
    },
    request::{Operation, Request},
    ring::{Command, Staged, StagedChange},
    wire_version::{BASE_VERSION, Formats},
};
use cartwheel_rpc::{
    connect::ConnectionError,
    handshake::{self, Hello, HelloResponse, Kind, Refused},
    members::{NewChange, StageError},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    task::JoinHandle,
};

use super::{
    Dialer, Dropped, Identity, Incarnations, LASTING, Limits, Link, PeerEvents, PeerTransport,
    TcpPeers,
};
use crate::{
    server::{
        Server,
        scripted::{CLUSTER, Cluster, Node, identity, node_id, until},
    },
    sync::{Gate, lend},
};

pub(crate) const DIALER: NodeId = NodeId(0xd1);

/// Decodes the sample messages from the golden file.
pub(crate) fn messages() -> Vec<Message> {
    let golden = include_str!("../../../protocol/tests/golden_bytes/data.txt");
    let lines = golden.lines().filter(|line| !line.starts_with(['#', 'r']));
    let bytes = lines.map(|line| line.split_once(": ").unwrap().1.as_bytes());
    let digit = |byte: u8| char::from(byte).to_digit(16).unwrap() as u8;
    let bytes = bytes.map(|hex| hex.chunks(2).map(|two| digit(two[0]) << 4 | digit(two[1])));
    bytes.map(|bytes| format::decode_message(&bytes.collect::<Vec<u8>>()).unwrap()).collect()
}

#[derive(Default)]
pub(crate) struct Events(Mutex<Vec<String>>);

impl Events {
    pub(crate) fn heard(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl PeerEvents for Events {
    fn on_opened(&self, node: NodeId, _: Duration) {
        self.0.lock().unwrap().push(format!("{node} opened"));
    }

    fn on_closed(&self, node: NodeId, _: &ConnectionError) {
        self.0.lock().unwrap().push(format!("{node} closed"));
    }
}

pub(crate) fn transport(limits: Limits, events: &Arc<Events>) -> TcpPeers {
    let memory = Arc::new(Gate::new(usize::MAX));
    TcpPeers::new(identity(DIALER, "127.0.0.1:1"), limits, events.clone(), memory)
}

pub(crate) fn quick() -> Limits {
    Limits { max_backoff: Duration::from_millis(40), ..Limits::default() }
}

pub(crate) fn get(timeout_ms: u32) -> Request {
    let key = Key::new(BucketName::new("default").unwrap(), &b"k"[..]);
    Request { key, operation: Operation::Get, quorum: None, strict: false, timeout_ms }
}

/// Opens a connection, for which the callers write their frames.
pub(crate) async fn greet(address: &str, kind: Kind) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let cluster = Some(CLUSTER);
    let formats = Formats { newest: BASE_VERSION, ..Formats::SUPPORTED };
    let hello = Hello { kind, cluster, formats };
    handshake::greet(&mut stream, &hello, Duration::from_secs(5)).await.unwrap();
    stream
}

pub(crate) fn peer() -> Kind {
    Kind::Peer { node: DIALER, address: "127.0.0.1:1".into(), past: IncarnationHistory::default() }
}

#[tokio::test]
async fn messages_arrive_in_order_whole_or_in_parts() {
    assert!(messages().len() > 8);
    for chunk_bytes in [1 << 20, 50] {
        let cluster = Cluster::start(&Limits::default()).await;
        let events = Arc::new(Events::default());
        let peers = transport(Limits { chunk_bytes, ..quick() }, &events);
        peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
        until("the peer is connected", || peers.connected() == [node_id(0)]).await;
        let sent: Vec<Message> = (0..20).flat_map(|_| messages()).collect();
        for message in &sent {
            peers.send(node_id(0), message).unwrap();
        }
        let node = &cluster.nodes[0];
        until("all is delivered", || node.delivered.lock().unwrap().len() == sent.len()).await;
        let delivered = std::mem::take(&mut *node.delivered.lock().unwrap());
        assert!(delivered.iter().all(|(from, _)| *from == DIALER));
        let mut arrived: Vec<Message> = delivered.into_iter().map(|(_, message)| message).collect();
        let mut expected = sent;
        if chunk_bytes == 50 {
            // Short messages may overtake the chunks of long ones, so ignore the order.
            arrived.sort();
            expected.sort();
        }
        assert_eq!(arrived, expected);
        let (_, counts) = peers.counts()[0];
        assert_eq!((counts.sent, counts.full, counts.unconnected), (arrived.len() as u64, 0, 0));
        peers.shutdown().await;
    }
}

#[tokio::test]
async fn borrower_sends_a_short_queue_and_leaves_a_long_one_to_the_owner() {
    let cluster = Cluster::start(&Limits::default()).await;
    let peers = transport(quick(), &Arc::default());
    peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
    until("the peer is connected", || peers.connected() == [node_id(0)]).await;
    let message = messages().remove(0);
    let fitting = lend::MAX_BYTES / format::encode_message(&message).len();
    let sent = || peers.counts()[0].1.sent as usize;
    for queued in [fitting, fitting + 1] {
        (0..queued).for_each(|_| peers.queue(node_id(0), &message).unwrap());
        lend::borrow(&Handle::current(), || peers.flush(node_id(0)));
        assert_eq!(sent(), fitting);
    }
    until("the owner sends the rest", || sent() == 2 * fitting + 1).await;
}

#[tokio::test]
async fn gossip_arrives_in_order_and_is_dropped_under_overload() {
    let gossip = |count: u128| {
        Stamped::from(MemberMessage::Gossip {
            digest: GossipDigest { row_digests: [].into(), staged: (0..count).collect() },
            view: None,
        })
    };
    for chunk_bytes in [1 << 20, 50] {
        let cluster = Cluster::start(&Limits::default()).await;
        let peers = transport(Limits { chunk_bytes, ..quick() }, &Arc::default());
        assert_eq!(peers.gossip(node_id(0), &gossip(1)), Err(Dropped::UnknownPeer));
        peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
        until("the peer is connected", || peers.connected() == [node_id(0)]).await;
        let sent: Vec<Stamped> = (0..30).map(gossip).collect();
        for message in &sent {
            peers.gossip(node_id(0), message).unwrap();
            peers.send(node_id(0), &messages()[0]).unwrap();
        }
        let node = &cluster.nodes[0];
        until("all is there", || node.gossip.lock().unwrap().len() == sent.len()).await;
        until("so is the data", || node.delivered.lock().unwrap().len() == sent.len()).await;
        let expected: Vec<_> = sent.into_iter().map(|message| (DIALER, message)).collect();
        assert_eq!(*node.gossip.lock().unwrap(), expected);
        *node.rejects_batches.lock().unwrap() = true;
        peers.gossip(node_id(0), &gossip(1)).unwrap();
        until("the drop is counted", || peers.counts()[0].1.overloaded == 1).await;
        let full = std::iter::repeat_with(|| peers.gossip(node_id(0), &gossip(500)));
        assert!(full.take(2_000).any(|sent| sent == Err(Dropped::Full)), "the queue is bounded");
        peers.shutdown().await;
    }
}

#[tokio::test]
async fn killed_peer_is_reported_immediately_and_redialed() {
    let mut cluster = Cluster::start(&Limits::default()).await;
    let events = Arc::new(Events::default());
    let peers = transport(quick(), &events);
    let address = cluster.addresses[0].clone();
    peers.set_peers([(node_id(0), address.as_str().into()), (DIALER, "127.0.0.1:1".into())]);
    until("it is opened", || events.heard() == ["n1 opened"]).await;
    cluster.kill(0).await;
    until("it is closed", || events.heard() == ["n1 opened", "n1 closed"]).await;
    assert_eq!(peers.send(node_id(0), &messages()[0]), Err(Dropped::NotConnected));
    assert_eq!(peers.send(node_id(7), &messages()[0]), Err(Dropped::UnknownPeer));
    assert_eq!(peers.send(DIALER, &messages()[0]), Err(Dropped::UnknownPeer));
    let listener = TcpListener::bind(&address).await.unwrap();
    let node = cluster.nodes[0].clone();
    let identity = identity(node_id(0), &address);
    let _server = Server::start(listener, identity, Limits::default(), node.clone());
    until("it is opened again", || events.heard().len() == 3).await;
    assert_eq!(events.heard()[2], "n1 opened");
    peers.send(node_id(0), &messages()[0]).unwrap();
    until("it is delivered", || node.delivered.lock().unwrap().len() == 1).await;
    assert_eq!(peers.counts()[0].1.unconnected, 1);
}

/// The peer may have acted on a message that it never acknowledged (rule F1).
#[tokio::test]
async fn unacknowledged_message_is_not_sent_again_after_a_reconnect() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let events = Arc::new(Events::default());
    let peers = transport(quick(), &events);
    peers.set_peers([(node_id(0), address.as_str().into())]);
    let silent = welcome(&listener).await;
    until("it is opened", || events.heard() == ["n1 opened"]).await;
    peers.send(node_id(0), &messages()[0]).unwrap();
    until("it is sent", || peers.counts()[0].1.sent == 1).await;
    drop(silent);

    let node = Arc::new(Node::default());
    let _server = Server::start(listener, identity(node_id(0), &address), quick(), node.clone());
    until("it is opened again", || events.heard().len() == 3).await;
    peers.send(node_id(0), &messages()[1]).unwrap();
    until("a message arrives", || !node.delivered.lock().unwrap().is_empty()).await;
    assert_eq!(*node.delivered.lock().unwrap(), [(DIALER, messages().remove(1))]);
}

/// A node that starts in isolation with a rolled-back store serves until a peer refuses it.
#[tokio::test]
async fn stale_node_is_notified_without_a_prior_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let refuses = tokio::spawn(async move {
        drop(listener.accept().await.unwrap());
        let run = Run { start: 1, ..Run::UNKNOWN };
        let known = LastSeenIncarnation { node: DIALER, run, address: "elsewhere:1".into() };
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let refused = |_: &Hello| HelloResponse::Refused(Refused::Behind(known.clone()));
            handshake::receive(&mut stream, Duration::from_secs(5), refused).await.unwrap_err();
        }
    });
    let events = Arc::new(Events::default());
    let peers = transport(quick(), &events);
    peers.set_peers([(node_id(0), address.as_str().into())]);
    until("the refusal is reported", || {
        events.heard().starts_with(&["n1 closed", "n1 closed"].map(Into::into))
    })
    .await;
    peers.shutdown().await;
    refuses.abort();
}

#[tokio::test]
async fn greeting_ends_the_backoff_even_if_it_came_during_the_attempt() {
    let dialer = Dialer {
        node: node_id(0),
        identity: identity(DIALER, "127.0.0.1:1"),
        limits: Limits::default(),
        events: Arc::new(Events::default()),
        link: Arc::new(Link::new("127.0.0.1:1".into(), Arc::new(Gate::new(0)))),
    };
    let peers = transport(quick(), &Arc::default());
    peers.routes.send_replace([(dialer.node, dialer.link.clone())].into());
    peers.redial_soon(dialer.node);
    let backoff = dialer.back_off(Duration::from_secs(3_600));
    tokio::time::timeout(Duration::from_secs(60), backoff).await.expect("it ends early");
}

/// Regression test: a healthy node concluded that its store was rolled back, and stopped.
#[tokio::test]
async fn gossip_overtaking_the_hello_is_not_a_rollback() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address: Arc<str> = listener.local_addr().unwrap().to_string().into();
    let past = IncarnationHistory::default().begin(Incarnation(1), 70);
    let incarnations = Arc::new(Incarnations::new(past, LastSeenIncarnations::default()));
    let dialer = Dialer {
        node: node_id(0),
        identity: Identity {
            incarnations: incarnations.clone(),
            ..identity(DIALER, "127.0.0.1:1")
        },
        limits: Limits { handshake: Duration::from_secs(30), ..quick() },
        events: Arc::new(Events::default()),
        link: Arc::new(Link::new(address.clone(), Arc::new(Gate::new(0)))),
    };
    for (commits, expected) in [(78, false), (79, true)] {
        let refuse = |_: &Hello| {
            incarnations.set_commits(78);
            let run = Run { commits, ..incarnations.history().last() };
            HelloResponse::Refused(Refused::Behind(LastSeenIncarnation {
                node: DIALER,
                run,
                address: address.clone(),
            }))
        };
        let refuses = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            handshake::receive(&mut stream, Duration::from_secs(30), refuse).await.unwrap_err();
        };
        let (dialled, ()) = tokio::join!(dialer.connect(), refuses);
        assert_eq!(dialled.err().map(|closed| closed.is_behind()), Some(expected), "{commits}");
    }
}

/// Accepts a connection as the first node, and completes its handshake.
async fn welcome(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    let welcome = handshake::Welcome {
        cluster: CLUSTER,
        node: node_id(0),
        format: BASE_VERSION,
        run: Run::UNKNOWN,
    };
    let respond = |_: &Hello| HelloResponse::Welcome(welcome);
    handshake::receive(&mut stream, Duration::from_secs(5), respond).await.unwrap();
    stream
}

/// Starts a peer that completes every handshake and then stops reading. Returns its address.
async fn silent_peer() -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let silent = tokio::spawn(async move {
        let mut held = Vec::new();
        loop {
            held.push(welcome(&listener).await);
        }
    });
    (address, silent)
}

#[tokio::test]
async fn idle_link_that_drops_batches_is_detected_and_stays_unreachable_while_it_flaps() {
    let (address, silent) = silent_peer().await;
    let events = Arc::new(Events::default());
    let brief = Duration::from_millis(20);
    let peers = transport(Limits { probe: brief, deliver: brief, ..quick() }, &events);
    peers.set_peers([(node_id(0), address.as_str().into())]);
    let is_reconnected = || peers.counts()[0].1.opened > 2 && peers.connected() == [node_id(0)];
    until("two connections have timed out", is_reconnected).await;
    let link = peers.routes.borrow()[&node_id(0)].clone();
    assert!(link.outage.lock().has_lasted(Instant::now() + LASTING));
    silent.abort();
}

#[tokio::test]
async fn acknowledged_probe_ends_the_outage_of_an_idle_link() {
    let cluster = Cluster::start(&Limits::default()).await;
    let events = Arc::new(Events::default());
    let peers = transport(Limits { probe: Duration::from_millis(20), ..quick() }, &events);
    peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
    until("the peer is connected", || peers.connected() == [node_id(0)]).await;
    let link = peers.routes.borrow()[&node_id(0)].clone();
    let earlier = Instant::now().checked_sub(LASTING).unwrap();
    for _ in 0..2 {
        link.outage.lock().closed(true, earlier);
        link.outage.lock().opened(earlier);
    }
    assert_eq!(peers.unreachable(), [node_id(0)]);
    until("a probe is acknowledged", || peers.unreachable().is_empty()).await;
    assert_eq!(events.heard(), ["n1 opened"]);
    assert!(cluster.nodes[0].delivered.lock().unwrap().is_empty());
}

#[tokio::test]
async fn full_queue_drops_messages_and_unresponsive_peer_times_out() {
    let (address, silent) = silent_peer().await;
    let events = Arc::new(Events::default());
    let limits = Limits {
        queued_messages: 10,
        batches_in_flight: 1,
        // One message fills a batch.
        batch_bytes: format::encode_message(&messages()[0]).len(),
        deliver: Duration::from_millis(200),
        ..quick()
    };
    let peers = transport(limits, &events);
    peers.set_peers([(node_id(0), address.as_str().into())]);
    until("it is opened", || !events.heard().is_empty()).await;
    let refused = (0..100).filter(|_| peers.send(node_id(0), &messages()[0]).is_err()).count();
    assert!(refused >= 80, "{refused} were refused");
    assert_eq!(peers.counts()[0].1.full, refused as u64);
    until("the peer times out", || events.heard().len() >= 2).await;
    assert_eq!(events.heard()[1], "n1 closed");
    assert!(peers.counts()[0].1.unconnected > 0, "queued messages count as dropped");
    silent.abort();
}

#[tokio::test]
async fn slow_link_does_not_time_out() {
    let cluster = Cluster::start(&Limits::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let to = cluster.addresses[0].clone();
    let deliver = Duration::from_millis(50);
    // A slow proxy: forwarding a quarter of a batch takes the whole acknowledgement timeout.
    let slow = tokio::spawn(async move {
        let (near, _) = listener.accept().await.unwrap();
        let far = TcpStream::connect(to).await.unwrap();
        let (mut asks, mut hears) = near.into_split();
        let (mut answers, mut takes) = far.into_split();
        let back = tokio::spawn(async move { tokio::io::copy(&mut answers, &mut hears).await });
        let mut chunk = vec![0; 16 << 10];
        loop {
            // Either side may close first during shutdown.
            let read = asks.read(&mut chunk).await.unwrap_or(0);
            if read == 0 || takes.write_all(&chunk[..read]).await.is_err() {
                return back.abort();
            }
            if read > 1_024 {
                tokio::time::sleep(deliver).await;
            }
        }
    });
    let events = Arc::new(Events::default());
    let limits = Limits { deliver, min_bytes_per_s: 1 << 10, batch_bytes: 64 << 10, ..quick() };
    let peers = transport(limits, &events);
    peers.set_peers([(node_id(0), address.as_str().into())]);
    until("it is opened", || !events.heard().is_empty()).await;
    let known = messages();
    let bytes: usize = known.iter().map(|message| format::encode_message(message).len()).sum();
    let sent = (256 << 10) / bytes * known.len();
    for message in known.iter().cycle().take(sent) {
        peers.send(node_id(0), message).unwrap();
    }
    let node = &cluster.nodes[0];
    until("all is delivered", || node.delivered.lock().unwrap().len() == sent).await;
    assert_eq!(events.heard(), ["n1 opened"]);
    peers.shutdown().await;
    slow.await.unwrap();
}

#[tokio::test]
async fn full_peer_queue_is_reported_as_overloaded() {
    let cluster = Cluster::start(&Limits::default()).await;
    *cluster.nodes[0].rejects_batches.lock().unwrap() = true;
    let events = Arc::new(Events::default());
    let peers = transport(quick(), &events);
    peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
    until("it is opened", || !events.heard().is_empty()).await;
    peers.send(node_id(0), &messages()[0]).unwrap();
    until("it is counted", || peers.counts()[0].1.overloaded == 1).await;
    let counts = cluster.servers[0].as_ref().unwrap().counter().counts();
    assert_eq!(counts.overloaded_batches, 1);
    assert_eq!(events.heard().len(), 1, "the connection stays");
}

#[tokio::test]
async fn stranger_at_a_peers_address_is_rejected_until_the_peer_returns() {
    let other_node = identity(node_id(1), "127.0.0.1:2");
    let mut other_cluster = identity(node_id(0), "127.0.0.1:2");
    other_cluster.cluster = ClusterId(!CLUSTER.0);
    for stranger in [other_node, other_cluster] {
        let mut cluster = Cluster::start(&Limits::default()).await;
        cluster.kill(0).await;
        let address = &cluster.addresses[0];
        let serve = async |identity| {
            let listener = TcpListener::bind(address).await.unwrap();
            Server::start(listener, identity, Limits::default(), Arc::new(Node::default()))
        };
        let server = serve(stranger).await;
        let events = Arc::new(Events::default());
        let peers = transport(quick(), &events);
        peers.set_peers([(node_id(0), address.as_str().into())]);
        until("it is refused", || events.heard() == ["n1 closed"]).await;
        assert_eq!(peers.connected(), []);

        server.shutdown(Duration::ZERO).await;
        let _server = serve(identity(node_id(0), address)).await;
        until("the peer is connected", || peers.connected() == [node_id(0)]).await;
    }
}

/// A connection to a host that has vanished stays open until it times out (rule I2).
#[tokio::test]
async fn peer_is_dialled_at_its_new_address_while_the_old_connection_is_open() {
    let cluster = Cluster::start(&Limits::default()).await;
    let peers = transport(quick(), &Arc::default());
    peers.set_peers([(node_id(0), cluster.addresses[0].as_str().into())]);
    until("the peer is connected", || peers.connected() == [node_id(0)]).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let moved = Arc::new(Node::default());
    let _server = Server::start(listener, identity(node_id(0), &address), quick(), moved.clone());
    peers.set_peers([(node_id(0), address.as_str().into())]);
    until("the peer is connected again", || peers.connected() == [node_id(0)]).await;
    peers.send(node_id(0), &messages()[0]).unwrap();
    until("it arrives at the new address", || !moved.delivered.lock().unwrap().is_empty()).await;
}

#[tokio::test]
async fn old_peer_gets_no_new_command_and_is_disconnected_once_the_version_is_in_use() {
    let current = Formats::SUPPORTED.newest;
    let next = current + 1;
    let change =
        StagedChange::Change { command: Command::Upgrade(next), accept_loss: false, force: false };
    let staged = [Staged { id: 1, base: 1, change }].into();
    let new = MemberMessage::GossipOk { beats: [].into(), rows: [].into(), staged, wants: None };
    let new = Stamped::from(new);
    for is_dialer_old in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut dialer = identity(DIALER, "127.0.0.1:1");
        let mut acceptor = identity(node_id(0), &address);
        let upgraded = if is_dialer_old { &mut acceptor } else { &mut dialer };
        upgraded.formats.newest = next;
        let required = upgraded.required_version.clone();
        let _server = Server::start(listener, acceptor, quick(), Arc::new(Node::default()));
        let memory = Arc::new(Gate::new(usize::MAX));
        let peers = TcpPeers::new(dialer, quick(), Arc::new(Events::default()), memory);
        peers.set_peers([(node_id(0), address.as_str().into())]);
        until("the peer is connected", || peers.wire_version(node_id(0)) == Some(current)).await;
        assert_eq!(peers.gossip(node_id(0), &new), Err(Dropped::NotConnected));

        required.store(next, Ordering::Relaxed);
        peers.gossip(node_id(0), &MemberMessage::AskView.into()).unwrap();
        let is_refused =
            || peers.connect_errors().iter().any(|(_, why)| why.contains("no common format"));
        until("the handshake is refused", is_refused).await;
        let connection = Connection::open(&address, &ConnectOptions::default()).await.unwrap();
        let upgrade = NewChange::of(Command::Upgrade(next));
        let staged = connection.stage(vec![upgrade], true, Duration::from_secs(30)).await.unwrap();
        let is_unsupported =
            matches!(staged, Err(StageError::Unsupported { needed, .. }) if needed == next);
        assert!(is_unsupported, "{staged:?}");
        peers.shutdown().await;
    }
}
