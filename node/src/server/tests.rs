//! Server tests: refused handshakes, floods, undecodable data, overload and shutdown.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{assert_matches, path::Path, sync::Arc, time::Duration};

use cartwheel_client::{Attempt, ConnectOptions, Connection, ConnectionError};
use cartwheel_protocol::{
    context::{Binding, Context},
    format,
    id::ClusterId,
    key::Key,
    queue::stall::MAX_COMMIT_AGE,
    request::{Operation, Refusal, Request, Response},
    vector_clock::VersionVector,
    wire_version::{BASE_VERSION, DisjointFormats, Formats},
};
use cartwheel_rpc::{
    codec::{Bytes, Frames, MAX_FRAME},
    connect::dial,
    handshake::{HandshakeError, Hello, Kind, Refused},
    service::{
        Chunk, ClientApiClient, ClientApiRequest, ClientApiResponse, DeliverError, PeerClient,
        RequestError,
    },
    tls::{Role, Tls},
};
use futures::SinkExt;
use tarpc::{client, context};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::Handle,
    sync::Notify,
};

use super::{
    Server,
    client::MAX_IN_FLIGHT,
    connections::bind,
    scripted::{Act, CLUSTER, Cluster, Node, WRITTEN, identity, node_id, until},
};
use crate::{
    sync::{Gate, lend},
    transport::{
        Identity, Limits, TcpPeers,
        tests::{DIALER, Events, get, greet, peer, quick},
    },
};

/// A timeout that a passing test never reaches.
const PATIENCE: Duration = Duration::from_secs(30);

async fn ends(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(Duration::from_secs(5), stream.read_to_end(&mut rest)).await;
    assert!(ended.is_ok(), "the connection stays open");
}

/// Connects to the first node as a client.
async fn connect(cluster: &Cluster) -> Connection {
    Connection::open(&cluster.addresses[0], &ConnectOptions::default()).await.unwrap()
}

#[tokio::test]
async fn wrong_cluster_or_format_is_refused_and_both_sides_are_named() {
    let cluster = Cluster::start(&Limits::default()).await;
    let address = &cluster.addresses[0];
    let theirs = ClusterId(0xbad);
    let how = ConnectOptions { cluster: Some(theirs), ..ConnectOptions::default() };
    match Connection::open(address, &how).await {
        Err(ConnectionError::Handshake(HandshakeError::Refused(refused))) => {
            assert_eq!(refused, Refused::WrongCluster { ours: CLUSTER, theirs });
        }
        other => panic!("{other:?}"),
    }
    let newer = Formats { oldest: 7, newest: 9 };
    let how = ConnectOptions { formats: newer, ..ConnectOptions::default() };
    match Connection::open(address, &how).await {
        Err(ConnectionError::Handshake(HandshakeError::Refused(refused))) => {
            let ours = Formats::SUPPORTED;
            let theirs = newer;
            assert_eq!(refused, Refused::Formats(DisjointFormats { ours, theirs }));
        }
        other => panic!("{other:?}"),
    }
    let counts = || cluster.servers[0].as_ref().unwrap().counter().counts();
    until("both are counted", || counts().refused_connections == 2).await;
    let mut browser = TcpStream::connect(address).await.unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    ends(&mut browser).await;
    until("it is counted", || counts().refused_connections == 3).await;
    until("none is left", || counts().connections == 0).await;
}

#[tokio::test]
async fn repeated_refusals_of_a_peer_are_reported_to_it_once() {
    let cluster = Cluster::start(&Limits::default()).await;
    let address = &cluster.addresses[0];
    let counts = || cluster.servers[0].as_ref().unwrap().counter().counts();
    let events = Arc::new(Events::default());
    let stranger = Identity { cluster: ClusterId(0xbad), ..identity(DIALER, "127.0.0.1:1") };
    let peers = TcpPeers::new(stranger, quick(), events.clone(), Arc::new(Gate::new(1)));
    peers.set_peers([(node_id(0), address.as_str().into())]);
    until("it was refused more than once", || counts().refused_connections > 4).await;
    assert_eq!(events.heard(), ["n1 closed"], "reported once");
    assert_eq!(peers.connected(), []);
    peers.shutdown().await;
}

#[tokio::test]
async fn invalid_frame_closes_only_its_connection() {
    let cluster = Cluster::start(&Limits::default()).await;
    let address = &cluster.addresses[0];
    let counts = || cluster.servers[0].as_ref().unwrap().counter().counts();
    let too_long = (MAX_FRAME as u32 + 1).to_be_bytes().to_vec();
    let other_format = vec![0, 0, 0, 3, 9, 0, 0];
    let garbage = vec![0, 0, 0, 5, BASE_VERSION, 255, 255, 255, 255];
    let mut closed = 0;
    for kind in [peer(), Kind::Client { origin: None }] {
        for bytes in [&too_long, &other_format, &garbage] {
            let mut stream = greet(address, kind.clone()).await;
            stream.write_all(bytes).await.unwrap();
            ends(&mut stream).await;
            closed += 1;
            until("it is counted", || counts().undecodable == closed).await;
        }
    }
    cluster.nodes[0].will([Act::Respond(WRITTEN)]);
    let connection = Connection::open(address, &ConnectOptions::default()).await.unwrap();
    let attempt = connection.request(&get(5_000), Duration::from_secs(5)).await;
    assert_eq!(attempt, Attempt::Answered(WRITTEN));
    assert_eq!(connection.status(Duration::from_secs(5)).await.unwrap().name, "fake");
}

#[tokio::test]
async fn late_response_is_sent_while_the_client_waits() {
    let limits = Limits { request: Duration::from_millis(10), ..Limits::default() };
    let cluster = Cluster::start(&limits).await;
    let told = Arc::new(Notify::new());
    cluster.nodes[0].will([Act::When(told.clone(), WRITTEN)]);
    let connection = connect(&cluster).await;
    let late = async {
        // The delay under test: respond more than a second after the request's timeout.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        told.notify_one();
    };
    let request = get(5_000);
    let asked = connection.request(&request, Duration::from_secs(5));
    let (attempt, ()) = tokio::join!(asked, late);
    assert_eq!(attempt, Attempt::Answered(WRITTEN));
}

#[tokio::test]
async fn nodes_have_a_reserve_above_the_client_connection_limit() {
    let limits = Limits { connections: 1, spare_connections: 4, ..Limits::default() };
    let cluster = Cluster::start(&limits).await;
    let mut open = Vec::new();
    let in_node = Kind::Client { origin: Some("127.0.0.1:1".into()) };
    for (kind, limit) in [(Kind::Client { origin: None }, 1), (in_node, 2), (peer(), 3)] {
        let hello = Hello { kind, cluster: Some(CLUSTER), formats: Formats::SUPPORTED };
        let connect = || dial(&cluster.addresses[0], &hello, None, PATIENCE, PATIENCE);
        open.push(connect().await.unwrap());
        let refused = HandshakeError::Refused(Refused::TooManyConnections(limit));
        assert_eq!(connect().await.err().unwrap().to_string(), refused.to_string());
    }
    assert_eq!(cluster.servers[0].as_ref().unwrap().counter().counts().peers, 1);
}

/// Writes a self-signed node certificate to `dir`, and loads it.
fn self_signed(dir: &Path) -> Tls {
    let issued = rcgen::generate_simple_self_signed([Role::Node.name().to_owned()]).unwrap();
    std::fs::write(dir.join("tls.crt"), issued.cert.pem()).unwrap();
    std::fs::write(dir.join("ca.crt"), issued.cert.pem()).unwrap();
    std::fs::write(dir.join("tls.key"), issued.signing_key.serialize_pem()).unwrap();
    Tls::read(dir).unwrap()
}

#[tokio::test]
async fn flood_without_handshakes_displaces_neither_old_nor_new_clients_and_peers() {
    let dir = tempfile::tempdir().unwrap();
    let tls = self_signed(dir.path());
    let half_a_hello = b"\0\0\0\x40CWHL".as_slice();
    let half_a_tls_record = b"\x16\x03\x01\x02\0\x01".as_slice();
    for (tls, sent) in [
        (None, [].as_slice()),
        (None, half_a_hello),
        (Some(&tls), [].as_slice()),
        (Some(&tls), half_a_tls_record),
    ] {
        // No handshake times out, so only evictions make room.
        let handshake = Duration::from_secs(3_600);
        let limits =
            Limits { connections: 3, spare_connections: 4, handshake, ..Limits::default() };
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let identity = Identity { tls: tls.cloned(), ..identity(node_id(0), &address) };
        let server = Server::start(listener, identity, limits, Arc::new(Node::default()));
        let how = ConnectOptions { tls: tls.cloned(), ..ConnectOptions::default() };
        let hello = Hello { kind: peer(), cluster: Some(CLUSTER), formats: Formats::SUPPORTED };
        let mut clients = Vec::new();
        let mut peers = Vec::new();
        for _ in 0..2 {
            let mut flood = Vec::new();
            for _ in 0..50 {
                let mut stream = TcpStream::connect(&address).await.unwrap();
                stream.write_all(sent).await.unwrap();
                flood.push(stream);
            }
            ends(&mut flood[40]).await;
            clients.push(Connection::open(&address, &how).await.unwrap());
            peers.push(dial(&address, &hello, tls, PATIENCE, PATIENCE).await.unwrap());
            assert_eq!(server.counter().counts().connections, 7, "the port is full");
        }
        for client in clients {
            client.status(PATIENCE).await.unwrap();
        }
        until("both peers are connected", || server.counter().counts().peers == 2).await;
    }
}

#[tokio::test]
async fn a_batch_that_cannot_be_decoded_is_refused_and_the_connection_ends() {
    let cluster = Cluster::start(&Limits::default()).await;
    let parts = [
        vec![Chunk::Whole(Bytes(vec![1, 2, 3]))],
        vec![Chunk::Part { number: 1, bytes: Bytes(vec![]) }],
    ];
    for batch in parts {
        let stream = greet(&cluster.addresses[0], peer()).await;
        let peer = PeerClient::new(
            client::Config::default(),
            Frames::of_dialler(BASE_VERSION).over(stream),
        );
        let peer = peer.spawn();
        let refused = peer.deliver(context::current(), batch).await;
        // The client receives an error response, unless the connection closes first.
        assert!(!matches!(refused, Ok(Ok(()))), "{refused:?}");
        if let Ok(told) = refused {
            assert_matches!(told, Err(DeliverError::Undecodable(_)));
        }
    }
    assert!(cluster.nodes[0].delivered.lock().unwrap().is_empty());
    assert_eq!(cluster.servers[0].as_ref().unwrap().counter().counts().undecodable, 2);
}

#[tokio::test]
async fn client_that_does_not_read_is_disconnected_when_memory_is_short() {
    use super::NodeService;

    let cluster = Cluster::start(&Limits::default()).await;
    let stream = greet(&cluster.addresses[0], Kind::Client { origin: None }).await;
    let mut wire = Frames::<(), _>::of_dialler(BASE_VERSION).over(stream);
    // These responses exceed the buffers of both sockets.
    *cluster.nodes[0].seeds.lock().unwrap() = vec![" ".repeat(1 << 20)];
    for id in 0..32 {
        let message = ClientApiRequest::Status {};
        let request = tarpc::Request { context: context::current(), id, message };
        wire.send(tarpc::ClientMessage::Request(request)).await.unwrap();
    }
    let memory = cluster.nodes[0].memory();
    until("the responses use up the memory", || !memory.has_room()).await;
    until("the memory is free again", || memory.has_room()).await;
    let counts = || cluster.servers[0].as_ref().unwrap().counter().counts();
    until("the connection is closed", || counts().connections == 0).await;
}

#[tokio::test]
async fn stalled_uploads_stay_within_the_budget_and_yield_to_other_clients() {
    use super::NodeService;
    use crate::load::memory::Part;

    let cluster = Cluster::start(&Limits::default()).await;
    let address = &cluster.addresses[0];
    let node = &cluster.nodes[0];
    let frame_bytes = node.memory().waiting_limit() / 4;
    let mut stalled = Vec::new();
    for _ in 0..2 {
        let mut stream = greet(address, Kind::Client { origin: None }).await;
        stream.write_u32(frame_bytes as u32).await.unwrap();
        stalled.push(stream);
    }
    let frames = node.memory().part(Part::Frames);
    until("the frames fill their pool", || frames.in_use() == 2 * frame_bytes).await;

    // Small requests and nodes do not wait, and so evict nobody.
    node.will([(); 3].map(|()| Act::Respond(WRITTEN)));
    let key = Key::new(get(0).key.bucket, &[0; 100_000][..]);
    let large = Request { key, ..get(5_000) };
    let of_node =
        ConnectOptions { origin: Some("127.0.0.1:1".into()), ..ConnectOptions::default() };
    let of_node = Connection::open(address, &of_node).await.unwrap();
    let client = Connection::open(address, &ConnectOptions::default()).await.unwrap();
    assert_eq!(client.request(&get(5_000), PATIENCE).await, Attempt::Answered(WRITTEN));
    assert_eq!(of_node.request(&large, PATIENCE).await, Attempt::Answered(WRITTEN));
    assert_eq!(frames.in_use(), 2 * frame_bytes);
    assert!(node.memory().has_room());

    assert_eq!(client.request(&large, PATIENCE).await, Attempt::Answered(WRITTEN));
    ends(&mut stalled[0]).await;
    assert_eq!(frames.in_use(), frame_bytes);
}

#[tokio::test]
async fn borrower_leaves_a_buffered_call_to_the_owner() {
    let cluster = Cluster::start(&Limits::default()).await;
    let node = &cluster.nodes[0];
    let respond = Arc::new(Notify::new());
    node.will([Act::When(respond.clone(), WRITTEN)]);
    node.will((0..MAX_IN_FLIGHT).map(|_| Act::Silence));
    let stream = greet(&cluster.addresses[0], Kind::Client { origin: None }).await;
    let mut wire = Frames::<(), _>::of_dialler(BASE_VERSION).over(stream);
    // The last two calls share a write, so the server has buffered the one above its limit.
    for ids in [0..MAX_IN_FLIGHT - 1, MAX_IN_FLIGHT - 1..MAX_IN_FLIGHT + 1] {
        for id in ids.clone() {
            let request = Bytes(format::encode_request(&get(5_000)));
            let message = ClientApiRequest::Request { request };
            let request = tarpc::Request { context: context::current(), id: id as u64, message };
            wire.feed(tarpc::ClientMessage::Request(request)).await.unwrap();
        }
        wire.flush().await.unwrap();
        until("the calls start", || node.requests().len() == ids.end.min(MAX_IN_FLIGHT)).await;
    }
    // The mock node panics if a borrower calls it.
    lend::borrow(&Handle::current(), || respond.notify_one());
    until("the last call starts", || node.requests().len() > MAX_IN_FLIGHT).await;
}

#[tokio::test]
async fn corrupt_requests_are_refused_before_dispatch() {
    let cluster = Cluster::start(&Limits::default()).await;
    let stream = greet(&cluster.addresses[0], Kind::Client { origin: None }).await;
    let api = ClientApiClient::new(
        client::Config::default(),
        Frames::of_dialler(BASE_VERSION).over(stream),
    );
    let api = api.spawn();
    let mut request = get(5_000);
    let binding = Binding::new(CLUSTER, &request.key);
    let context = Context::new(binding, VersionVector::default());
    let encoded = context.encode();
    request.operation = Operation::Delete { context: Some(context) };
    let mut bytes = format::encode_request(&request);
    let at = bytes.windows(encoded.len()).position(|part| part == encoded).unwrap();
    bytes[at + 2] ^= 1;
    let corrupt = api.request(context::current(), Bytes(bytes)).await.unwrap();
    assert_eq!(corrupt, Err(RequestError::CorruptContext));
    let garbage = api.request(context::current(), Bytes(vec![1, 2, 3])).await.unwrap();
    assert_matches!(garbage, Err(RequestError::Undecodable(_)));
    assert!(cluster.nodes[0].requests().is_empty());
}

#[tokio::test]
async fn overload_is_blamed_on_the_disk_if_a_commit_hangs() {
    let overloaded = Response::Refused(Refusal::Overloaded);
    let stalled = Attempt::Answered(Response::Refused(Refusal::DiskStalled));
    for (requests_in_flight, commit_age, expected) in [
        (1, Duration::ZERO, Attempt::Answered(overloaded.clone())),
        (1, MAX_COMMIT_AGE, stalled.clone()),
        (0, MAX_COMMIT_AGE, stalled),
    ] {
        let cluster = Cluster::start(&Limits { requests_in_flight, ..Limits::default() }).await;
        cluster.nodes[0].will([Act::Respond(overloaded.clone())]);
        *cluster.nodes[0].commit_age.lock().unwrap() = commit_age;
        let connection = connect(&cluster).await;
        assert_eq!(connection.request(&get(5_000), Duration::from_secs(5)).await, expected);
    }
}

#[tokio::test]
async fn requests_above_the_limit_are_refused_as_overloaded() {
    let limits = Limits { requests_in_flight: 1, connections: 1, ..Limits::default() };
    let cluster = Cluster::start(&limits).await;
    let node = cluster.nodes[0].clone();
    node.will([Act::Silence]);
    let connection = connect(&cluster).await;
    let first = get(5_000);
    let timeout = Duration::from_secs(5);
    let second = async {
        until("the first request is in flight", || node.requests().len() == 1).await;
        connection.request(&get(5_000), timeout).await
    };
    tokio::select! {
        second = second => assert_eq!(second, Attempt::Rejected(RequestError::Overloaded)),
        first = connection.request(&first, timeout) => panic!("{first:?}"),
    }
    let counts = cluster.servers[0].as_ref().unwrap().counter().counts();
    assert_eq!((counts.overloaded_requests, counts.requests, counts.connections), (1, 1, 1));
    match Connection::open(&cluster.addresses[0], &ConnectOptions::default()).await {
        Err(ConnectionError::Handshake(HandshakeError::Refused(refused))) => {
            assert_eq!(refused, Refused::TooManyConnections(1));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn write_is_abandoned_when_its_client_disconnects() {
    let cluster = Cluster::start(&Limits::default()).await;
    let node = cluster.nodes[0].clone();
    node.will([Act::Silence]);
    let connection = connect(&cluster).await;
    let request = Request { operation: Operation::Delete { context: None }, ..get(5_000) };
    let timeout = Duration::from_secs(3_600);
    tokio::select! {
        answered = connection.request(&request, timeout) => panic!("{answered:?}"),
        () = until("the request is in flight", || node.requests().len() == 1) => {}
    }
    drop(connection);
    let counter = cluster.servers[0].as_ref().unwrap().counter();
    until("it is abandoned", || counter.counts().requests == 0).await;
    assert_eq!(counter.counts().undecodable, 0);
}

#[tokio::test]
async fn abandoned_read_is_cancelled() {
    let cluster = Cluster::start(&Limits::default()).await;
    let node = cluster.nodes[0].clone();
    node.will([Act::Silence]);
    let connection = connect(&cluster).await;
    let slow = get(60_000);
    tokio::select! {
        answered = connection.request(&slow, Duration::from_secs(60)) => {
            panic!("{answered:?}")
        }
        () = until("the request is in flight", || node.requests().len() == 1) => {}
    }
    let counter = cluster.servers[0].as_ref().unwrap().counter();
    until("it is cancelled", || counter.counts().requests == 0).await;
    assert!(connection.is_open());
}

#[tokio::test]
async fn draining_server_finishes_requests_in_flight_and_refuses_new_ones() {
    let mut cluster = Cluster::start(&Limits::default()).await;
    let node = cluster.nodes[0].clone();
    let release = Arc::new(Notify::new());
    node.will([Act::When(release.clone(), WRITTEN)]);
    let connection = Arc::new(connect(&cluster).await);
    let first = tokio::spawn({
        let connection = connection.clone();
        async move { connection.request(&get(5_000), Duration::from_secs(5)).await }
    });
    until("the first request is in flight", || node.requests().len() == 1).await;
    let server = cluster.servers[0].take().unwrap();
    let draining = tokio::spawn(server.shutdown(Duration::from_secs(5)));
    let mut second = connection.request(&get(5_000), Duration::from_secs(5)).await;
    while second == Attempt::Rejected(RequestError::Overloaded) {
        second = connection.request(&get(5_000), Duration::from_secs(5)).await;
    }
    assert_eq!(second, Attempt::Rejected(RequestError::ShuttingDown));
    release.notify_one();
    assert_eq!(first.await.unwrap(), Attempt::Answered(WRITTEN));
    assert!(draining.await.unwrap(), "all ended in time");
    until("the connection is closed", || !connection.is_open()).await;
}

#[tokio::test]
async fn extreme_deadlines_are_clamped_or_refused() {
    use futures::{SinkExt, StreamExt};

    let cluster = Cluster::start(&Limits::default()).await;
    let counts = || cluster.servers[0].as_ref().unwrap().counter().counts();
    let stream = greet(&cluster.addresses[0], Kind::Client { origin: None }).await;
    let frames = Frames::<tarpc::Response<ClientApiResponse>, _>::of_dialler(BASE_VERSION);
    let mut wire = frames.over(stream);
    let mut context = context::current();
    context.deadline += Duration::from_secs(100 * 365 * 24 * 3_600);
    let message = ClientApiRequest::Status {};
    let request = tarpc::Request { context, id: 1, message };
    wire.send(tarpc::ClientMessage::Request(request)).await.unwrap();
    let response = wire.next().await.unwrap().unwrap();
    assert_matches!(
        response.message,
        Ok(ClientApiResponse::Status(status)) if status.name == "fake"
    );

    // A request whose deadline overflows `Instant`.
    let mut stream = greet(&cluster.addresses[0], Kind::Client { origin: None }).await;
    let mut frame = vec![0, 0, 0, 13, BASE_VERSION, 0];
    frame.extend([255; 9]);
    frame.extend([1, 0]);
    stream.write_all(&frame).await.unwrap();
    ends(&mut stream).await;
    until("it is counted", || counts().undecodable == 1).await;
}
