//! Server tests with certificates: roles, and open connections at an expiry or a CA rotation.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    fs::{self, File},
    io::ErrorKind,
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cartwheel_client::{Attempt, ConnectOptions, Connection};
use cartwheel_protocol::wire_version::Formats;
use cartwheel_rpc::{
    codec::{Bytes, Frames},
    connect::dial,
    handshake::{Hello, Kind},
    service::{ClientApiClient, RequestError},
    tls::{Role, Tls},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::{io::AsyncReadExt, net::TcpStream, sync::Notify, time::timeout};

use super::{
    Server,
    connections::bind,
    scripted::{Act, CLUSTER, Node, WRITTEN, identity, node_id, until},
};
use crate::{
    sync::Gate,
    transport::{
        Identity, Limits, PeerTransport, TcpPeers,
        tests::{DIALER, Events, get, messages, peer},
    },
};

/// A timeout that a passing test never reaches.
const PATIENCE: Duration = Duration::from_secs(30);
const DAY: Duration = Duration::from_hours(24);
const NODE: &str = "node.cartwheel.internal";
const CLIENT: &str = "client.cartwheel.internal";

type Ca = CertifiedIssuer<'static, KeyPair>;

/// A certificate directory.
struct Holder(TempDir);

/// A server with TLS, which reloads its files.
struct Secured {
    node: Arc<Node>,
    address: String,
    server: Server,
    tls: Tls,
}

fn ca(name: &str) -> Ca {
    Ca::self_signed(ca_params(name), KeyPair::generate().unwrap()).unwrap()
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

impl Holder {
    fn new(issuer: &Ca, names: &[&str], trusted: &[&Ca]) -> Self {
        let holder = Self(tempfile::tempdir().unwrap());
        holder.issue(issuer, names, DAY);
        holder.trust(trusted);
        holder
    }

    fn issue(&self, issuer: &Ca, names: &[&str], valid_for: Duration) {
        self.issue_for(issuer, names, UNIX_EPOCH..SystemTime::now() + valid_for);
    }

    fn issue_for(&self, issuer: &Ca, names: &[&str], period: Range<SystemTime>) {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_before = period.start.into();
        params.not_after = period.end.into();
        let key = KeyPair::generate().unwrap();
        self.write("tls.crt", params.signed_by(&key, issuer).unwrap().pem());
        self.write("tls.key", key.serialize_pem());
    }

    fn trust(&self, cas: &[&Ca]) {
        self.write("ca.crt", cas.iter().map(|ca| ca.pem()).collect::<String>());
    }

    /// Writes a file. All have the same modification time, as in a Nix store.
    fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        let new = self.0.path().join("new");
        fs::write(&new, contents).unwrap();
        File::open(&new).unwrap().set_modified(UNIX_EPOCH).unwrap();
        fs::rename(new, self.0.path().join(file)).unwrap();
    }

    fn tls(&self) -> Tls {
        Tls::read(self.0.path()).unwrap()
    }

    fn options(&self) -> ConnectOptions {
        let tls = Some(self.tls());
        ConnectOptions { tls, connect: PATIENCE, handshake: PATIENCE, ..ConnectOptions::default() }
    }
}

fn patient() -> Limits {
    Limits { connect: PATIENCE, handshake: PATIENCE, deliver: PATIENCE, ..Limits::default() }
}

fn peer_hello() -> Hello {
    Hello { kind: peer(), cluster: Some(CLUSTER), formats: Formats::SUPPORTED }
}

impl Secured {
    fn start(holder: &Holder) -> Self {
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = holder.tls();
        let identity = Identity { tls: Some(tls.clone()), ..identity(node_id(0), &address) };
        let node = Arc::<Node>::default();
        let server = Server::start(listener, identity, patient(), node.clone());
        Self { node, address, server, tls }
    }
}

#[tokio::test]
async fn wildcard_grants_no_role_to_a_dialler_or_to_a_server() {
    let ca = ca("own");
    let node = Holder::new(&ca, &[NODE], &[&ca]);
    let wild = Holder::new(&ca, &[CLIENT, "*.cartwheel.internal"], &[&ca]);
    assert_eq!(wild.tls().role(), Role::Client);
    for (server, dialler, why) in
        [(&node, &wild, "requires a certificate for node"), (&wild, &node, "lacks the name node")]
    {
        let server = Secured::start(server);
        let dialled =
            dial(&server.address, &peer_hello(), Some(&dialler.tls()), PATIENCE, PATIENCE).await;
        let error = dialled.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

/// An upload may exceed the memory budget, so it is refused before its request can be read.
#[tokio::test]
async fn client_certificate_cannot_upload_a_long_request() {
    let ca = ca("own");
    let server = Secured::start(&Holder::new(&ca, &[NODE], &[&ca]));
    let tls = Holder::new(&ca, &[CLIENT], &[&ca]).tls();
    let hello = Hello { kind: Kind::Client { origin: None }, ..peer_hello() };
    let (stream, welcome) =
        dial(&server.address, &hello, Some(&tls), PATIENCE, PATIENCE).await.unwrap();
    let transport = Frames::of_dialler(welcome.format).over(stream);
    let client = ClientApiClient::new(tarpc::client::Config::default(), transport).spawn();
    let uploaded = client.upload(tarpc::context::current(), 0, Bytes(vec![0])).await;
    assert_eq!(uploaded.unwrap(), Err(RequestError::Forbidden));
}

/// A bootstrap may override a seed's silence, but not its refusal.
#[tokio::test]
async fn expired_certificate_or_missing_tls_is_a_rejection_and_not_silence() {
    let ca = ca("own");
    let expired = Holder::new(&ca, &[NODE], &[&ca]);
    expired.issue_for(&ca, &[NODE], UNIX_EPOCH..SystemTime::now() - DAY);
    let secured = Secured::start(&expired);
    let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
    let plain = listener.local_addr().unwrap().to_string();
    let _server =
        Server::start(listener, identity(node_id(0), &plain), patient(), Arc::<Node>::default());

    let tls = Holder::new(&ca, &[NODE], &[&ca]).tls();
    for (address, why) in [(&secured.address, "expired"), (&plain, "does not use TLS")] {
        let error = tls.dial(TcpStream::connect(address).await.unwrap()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
fn files_that_were_saved_on_windows_are_read() {
    let ca = ca("own");
    let holder = Holder::new(&ca, &[NODE], &[&ca]);
    for file in ["tls.crt", "tls.key", "ca.crt"] {
        let path = holder.0.path().join(file);
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap()).replace('\n', "\r\n");
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [utf16, text.into_bytes()] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(holder.tls().role(), Role::Node);
        }
    }
}

#[test]
fn every_ca_of_a_bundle_is_trusted_unless_it_is_commented_out() {
    let own = ca("own");
    let holder = Holder::new(&own, &[NODE], &[&own]);
    let other = ca("other").pem();
    for (between, is_trusted) in
        [(&b""[..], true), (b"\xef\xbb\xbf", true), (b"\nM\xfcller\n", true), (b"\n# ", false)]
    {
        holder.write("ca.crt", [other.trim().as_bytes(), between, own.pem().as_bytes()].concat());
        assert_eq!(Tls::read(holder.0.path()).is_ok(), is_trusted, "{between:?}");
    }
}

#[test]
fn only_the_intermediates_on_the_path_count_and_an_error_names_them() {
    let root = ca("root");
    let key = KeyPair::generate().unwrap().serialize_pem();
    let [expired, current, future] =
        [(2000, 2001), (2000, 3000), (3000, 3001)].map(|(from, to)| {
            let mut params = ca_params("intermediate");
            params.not_before = rcgen::date_time_ymd(from, 1, 1);
            params.not_after = rcgen::date_time_ymd(to, 1, 1);
            Ca::signed_by(params, KeyPair::from_pem(&key).unwrap(), &root).unwrap()
        });
    let holder = Holder::new(&current, &[NODE], &[&root]);
    let own = fs::read_to_string(holder.0.path().join("tls.crt")).unwrap();

    holder.write("tls.crt", [own.clone(), expired.pem(), future.pem(), current.pem()].concat());
    holder.tls().check_validity().unwrap();
    holder.write("tls.crt", [own, future.pem(), expired.pem()].concat());
    let error = holder.tls().check_validity().unwrap_err().to_string();
    assert!(error.contains("the intermediate certificate at position 3 expired at"), "{error}");
}

#[tokio::test]
async fn early_certificate_waits_for_its_time_and_its_cas_do_not() {
    let old = ca("old");
    let new = ca("new");
    let files = Holder::new(&old, &[NODE], &[&old]);
    let Secured { address, tls, server: _server, .. } = Secured::start(&files);
    let of_new = Holder::new(&new, &[CLIENT], &[&old, &new]);
    let reports = |words| tls.problems().iter().any(|problem| problem.contains(words));

    let now = SystemTime::now();
    files.trust(&[&old, &new]);
    files.issue_for(&new, &[NODE], now + DAY..now + 3 * DAY);
    until("it is reported", || reports("tls.crt: the certificate is not valid before")).await;
    Connection::open(&address, &of_new.options()).await.unwrap();

    let switch = SystemTime::now() + Duration::from_secs(3);
    files.issue_for(&new, &[NODE], switch - Duration::from_mins(5)..now + 3 * DAY);
    until("it is in use", || tls.expiry().certificate > now + 2 * DAY).await;
    assert!(SystemTime::now() + Duration::from_secs(1) > switch, "it was used too early");
}

#[tokio::test]
async fn new_certificate_is_reported_while_it_needs_the_old_ca_and_used_at_once_without_it() {
    let old = ca("old");
    let new = ca("new");
    let files = Holder::new(&old, &[NODE], &[&old, &new]);
    let tls = files.tls();
    let now = SystemTime::now();
    files.issue_for(&new, &[NODE], now..now + 3 * DAY);
    until("it is reported", || tls.problems().concat().contains("keep its CA trusted")).await;
    files.trust(&[&new]);
    until("it is in use", || tls.expiry().certificate > now + 2 * DAY).await;
    assert_eq!(tls.problems(), [""; 0]);
}

#[tokio::test]
async fn connections_are_kept_while_their_replacements_are_refused() {
    let old = ca("old");
    let new = ca("new");
    let files = Holder::new(&old, &[NODE], &[&old]);
    let server = Secured::start(&files);
    let renewed = Holder::new(&old, &[NODE], &[&old, &new]);
    let options = renewed.options();
    let client = Connection::open(&server.address, &options).await.unwrap();
    let identity = Identity { tls: options.tls, ..identity(DIALER, "127.0.0.1:1") };
    let events = Arc::new(Events::default());
    let peers = TcpPeers::new(identity, patient(), events.clone(), Arc::new(Gate::new(usize::MAX)));
    peers.set_peers([(node_id(0), server.address.as_str().into())]);
    until("the peer is connected", || peers.connected() == [node_id(0)]).await;

    renewed.issue(&new, &[NODE], DAY);
    let refused = || server.server.counter().counts().refused_connections;
    until("both have tried again", || refused() >= 4).await;
    assert!(!client.is_outdated());

    files.trust(&[&old, &new]);
    until("both are replaced", || client.is_outdated() && peers.counts()[0].1.opened == 2).await;
    assert_eq!(events.heard(), ["n1 opened"]);
    peers.shutdown().await;
}

#[tokio::test]
async fn connections_of_a_distrusted_ca_are_drained_and_closed() {
    let old = ca("old");
    let new = ca("new");
    let files = Holder::new(&new, &[NODE], &[&old, &new]);
    let server = Secured::start(&files);
    let leaked = Holder::new(&old, &[NODE], &[&old, &new]);
    let current = Holder::new(&new, &[CLIENT], &[&new]);
    let trusted = Connection::open(&server.address, &current.options()).await.unwrap();
    let client = Connection::open(&server.address, &leaked.options()).await.unwrap();
    let (mut peer, _) =
        dial(&server.address, &peer_hello(), Some(&leaked.tls()), PATIENCE, PATIENCE)
            .await
            .unwrap();

    let release = Arc::new(Notify::new());
    server.node.will([Act::When(release.clone(), WRITTEN)]);
    let request = get(30_000);
    let rotate = async {
        until("the request is in flight", || server.node.requests().len() == 1).await;
        files.trust(&[&new]);
        let ended = timeout(PATIENCE, peer.read_u8()).await.expect("the peer is disconnected");
        assert!(ended.is_err());
        // Each connection learns of the new files by itself.
        let served = async { while client.status(PATIENCE).await.is_ok() {} };
        timeout(PATIENCE, served).await.expect("the client is refused");
        let refused = client.request(&request, PATIENCE).await;
        assert_eq!(refused, Attempt::Rejected(RequestError::ShuttingDown));
        release.notify_one();
    };
    let (in_flight, ()) = tokio::join!(client.request(&request, PATIENCE), rotate);
    assert_eq!(in_flight, Attempt::Answered(WRITTEN));
    until("the client is disconnected", || !client.is_open()).await;
    trusted.status(PATIENCE).await.unwrap();
}

#[tokio::test]
async fn connection_ends_with_the_certificate_of_either_side() {
    let ca = ca("own");
    let lasting = Holder::new(&ca, &[NODE], &[&ca]);
    let expiring = Holder::new(&ca, &[NODE], &[&ca]);
    expiring.issue(&ca, &[NODE], Duration::from_secs(3));
    let servers = [&lasting, &expiring].map(Secured::start);
    let of_expiring = Connection::open(&servers[0].address, &expiring.options()).await.unwrap();
    let to_expiring = Connection::open(&servers[1].address, &lasting.options()).await.unwrap();

    until("the server closes the connection", || !of_expiring.is_open()).await;
    assert!(expiring.tls().check_validity().is_err(), "it was closed too early");
    until("the dialler gives up the connection", || to_expiring.is_outdated()).await;
}

#[tokio::test]
async fn peer_switches_to_a_new_certificate_without_losing_a_message() {
    let ca = ca("own");
    let files = Holder::new(&ca, &[NODE], &[&ca]);
    let server = Secured::start(&files);
    let renewed = Holder::new(&ca, &[NODE], &[&ca]);
    let identity = Identity { tls: Some(renewed.tls()), ..identity(DIALER, "127.0.0.1:1") };
    let events = Arc::new(Events::default());
    let peers = TcpPeers::new(identity, patient(), events.clone(), Arc::new(Gate::new(usize::MAX)));
    peers.set_peers([(node_id(0), server.address.as_str().into())]);
    until("the peer is connected", || peers.connected() == [node_id(0)]).await;

    renewed.issue(&ca, &[NODE], DAY);
    let samples = messages();
    let sent = parking_lot::Mutex::new(Vec::new());
    until("the connection is replaced", || {
        let is_replaced = peers.counts()[0].1.opened >= 2;
        let mut sent = sent.lock();
        let message = samples[sent.len() % samples.len()].clone();
        peers.send(node_id(0), &message).unwrap();
        sent.push((DIALER, message));
        is_replaced
    })
    .await;

    let delivered = || server.node.delivered.lock().unwrap().clone();
    until("all is delivered", || delivered().len() >= sent.lock().len()).await;
    assert_eq!(delivered(), *sent.lock());
    assert_eq!(events.heard(), ["n1 opened"]);
    until("the old connection is closed", || server.server.counter().counts().peers == 1).await;
    peers.shutdown().await;
}
