//! The life of certificates: issuing, renewal, expiry and CA rotation.

use std::{
    assert_matches,
    fs::{self, File},
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        mpsc::{self, TryRecvError},
    },
    thread,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_client::{
    Client, ClientConfig as Config, ConnectOptions, Options, Tls, ports::Reservation, read_names,
};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use time::OffsetDateTime;
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
    time_provider::TimeProvider,
};

use crate::{
    access::{certificate, token},
    bootstrap::{reserve, until},
    command::cartwheel,
    running::{MAX_WAIT, eventually},
};

/// A node with TLS, whose certificate is in `DIR/certs/NAME`.
struct Node {
    process: Child,
    address: String,
    http: String,
    tls: PathBuf,
    log: PathBuf,
    _reserved: [Reservation; 2],
}

impl Node {
    fn start(dir: &Path, name: &str, seed: Option<&Self>) -> Self {
        let tls = certificate(dir, "node", name);
        let (address, rpc_socket) = reserve();
        let (http, http_socket) = reserve();
        let log = dir.join(format!("{name}.log"));
        let process = Command::new(env!("CARGO_BIN_EXE_cartwheel"))
            .args(["serve", "--data", name, "--name", name, "--tls", &tls, "--join"])
            .args(["--listen", &address, "--http", &http, "--free-space-reserve", "0B"])
            .args(["--tokens", "tokens.toml"])
            .args(["--seed", seed.map_or(&address, |seed| &seed.address)])
            .current_dir(dir)
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("a log file"))
            .spawn()
            .expect("the node starts");
        Self { process, address, http, tls: tls.into(), log, _reserved: [rpc_socket, http_socket] }
    }

    fn run(&self, tls: &str, arguments: &[&str]) -> (i32, String) {
        cartwheel(&[arguments, &["--node", &self.address, "--tls", tls]].concat())
    }

    fn until(&self, tls: &str, arguments: &[&str], word: &str) -> i32 {
        until(&[arguments, &["--node", &self.address, "--tls", tls]].concat(), word)
    }

    fn await_log(&self, text: &str) {
        let log = || fs::read_to_string(&self.log).expect("a log");
        eventually(&format!("the node logged '{text}'"), || log().contains(text));
    }

    /// Sends a GET request with an access token, as a client whose clock is half an hour slow, so
    /// that it accepts a certificate that has just expired.
    fn get(&self, path: &str, token: &str) -> String {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(self.tls.join("ca.crt")).expect("a certificate");
        roots.add(ca).expect("a CA");
        #[expect(deprecated, reason = "as in cartwheel_rpc::tls")]
        let mut config =
            ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        config.time_provider = Arc::new(SlowClock);
        let name = "localhost".try_into().expect("a name");
        let session = ClientConnection::new(Arc::new(config), name).expect("a session");
        let mut stream = StreamOwned::new(session, TcpStream::connect(&self.http).expect("a port"));
        write!(stream, "GET {path} HTTP/1.0\r\nauthorization: Bearer {token}\r\n\r\n")
            .expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[derive(Debug)]
struct SlowClock;

impl TimeProvider for SlowClock {
    fn current_time(&self) -> Option<UnixTime> {
        let seconds = UnixTime::now().as_secs() - 30 * 60;
        Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
    }
}

fn cert(dir: &Path, arguments: &[&str]) -> (i32, String) {
    let certs = dir.join("certs").display().to_string();
    cartwheel(&[&["cert", "--dir", &certs], arguments].concat())
}

fn copy(file: &str, from: impl AsRef<Path>, to: impl AsRef<Path>) {
    fs::copy(from.as_ref().join(file), to.as_ref().join(file)).expect("the file is copied");
}

/// Returns the certificate of a new CA in PEM, and its issuer.
fn ca(not_after: OffsetDateTime) -> (String, Issuer<'static, KeyPair>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = not_after;
    let key = KeyPair::generate().expect("a key");
    (params.self_signed(&key).expect("a CA").pem(), Issuer::new(params, key))
}

fn node_params() -> CertificateParams {
    CertificateParams::new(["node.cartwheel.internal".into()]).expect("a name")
}

fn write_files(dir: &Path, params: &CertificateParams, issuer: &Issuer<'_, KeyPair>, cas: &str) {
    let write = |file, pem: &str| fs::write(dir.join(file), pem).expect("a file");
    let key = KeyPair::generate().expect("a key");
    write("tls.crt", &params.signed_by(&key, issuer).expect("a certificate").pem());
    write("tls.key", &key.serialize_pem());
    write("ca.crt", cas);
}

#[test]
fn cert_never_replaces_an_existing_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let certs = dir.join("certs");
    certificate(dir, "node", "n1");
    certificate(&dir.join("other"), "node", "n1");
    let files = ["ca.crt", "ca.key", "n1/ca.crt", "n1/tls.crt", "n1/tls.key"];
    let contents = || files.map(|file| fs::read(certs.join(file)).ok());
    let assert_refused = |why: &str| {
        let before = contents();
        let (code, said) = cert(dir, &["node", "n1"]);
        assert!(code == 254 && said.contains(why), "{code}: {said}");
        assert_eq!(contents(), before);
    };

    fs::remove_file(certs.join("ca.key")).expect("a key");
    assert_refused("ca.key: No such file");
    copy("ca.key", dir.join("other/certs"), &certs);
    assert_refused("the key does not match ca.crt");
    fs::remove_file(certs.join("ca.crt")).expect("a certificate");
    assert_refused("ca.crt: ");
    fs::remove_file(certs.join("ca.key")).expect("a key");
    assert_refused("already has a CA");
}

#[test]
fn cert_refuses_a_wildcard_that_clients_reject() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = cert(dir.path(), &["node", "n1", "--host", "*.cartwheel"]);
    assert!(code == 254 && said.contains("two labels"), "{code}: {said}");
    assert_eq!(cert(dir.path(), &["node", "n1", "--host", "*.shop.example"]).0, 0);
}

#[test]
fn cert_refuses_the_name_of_another_role() {
    let dir = tempfile::tempdir().expect("a directory");
    for (role, host) in [
        ("client", "*.cartwheel.internal"),
        ("client", "admin.cartwheel.internal"),
        ("admin", "NODE.Cartwheel.internal."),
    ] {
        let (code, said) = cert(dir.path(), &[role, "app", "--host", host]);
        assert!(code == 254 && said.contains("another role"), "{code}: {said}");
    }
    assert_eq!(cert(dir.path(), &["node", "n1", "--host", "*.cartwheel.internal"]).0, 0);
}

#[test]
fn node_does_not_start_with_a_foreign_key_or_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let other = certificate(&dir.join("other"), "node", "n1");
    let data = dir.join("n1").display().to_string();
    for (file, why) in [("tls.key", "key does not match"), ("ca.crt", "no CA in ca.crt")] {
        let tls = certificate(dir, "node", "n1");
        copy(file, &other, &tls);
        let (code, said) = cartwheel(&["serve", "--data", &data, "--name", "n1", "--tls", &tls]);
        assert!(code == 254 && said.contains(why), "{code}: {said}");
    }
}

#[test]
fn node_does_not_start_with_the_certificate_of_an_operator() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = cartwheel(&["serve", "--tls", &certificate(dir.path(), "admin", "ann")]);
    assert!(code == 254 && said.contains("not node.cartwheel.internal"), "{code}: {said}");
}

#[test]
fn node_keeps_a_certificate_that_the_new_one_cannot_replace_and_logs_that() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let n1 = Node::start(dir, "n1", None);
    let admin = certificate(dir, "admin", "ann");
    assert_eq!(n1.run(&admin, &["init"]).0, 0);

    copy("tls.crt", &admin, &n1.tls);
    copy("tls.key", &admin, &n1.tls);
    n1.await_log("is for admin.cartwheel.internal, not node.cartwheel.internal");

    let (new_ca, issuer) = ca(rcgen::date_time_ymd(4000, 1, 1));
    let bundle = fs::read_to_string(n1.tls.join("ca.crt")).expect("a CA") + &new_ca;
    let mut params = node_params();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    write_files(&n1.tls, &params, &issuer, &bundle);
    n1.await_log("server authentication");

    let mut params = node_params();
    params.not_before = rcgen::date_time_ymd(3000, 1, 1);
    write_files(&n1.tls, &params, &issuer, &bundle);
    n1.await_log("reloaded ca.crt; the previous certificate is still in use");
    let log = fs::read_to_string(&n1.log).expect("a log");
    assert!(!log.contains("reloaded the certificate files"), "{log}");
    assert_eq!(n1.run(&admin, &["ring"]).0, 0);
}

#[test]
fn renewal_keeps_the_hosts_unless_it_names_others_and_never_keeps_the_role() {
    let dir = tempfile::tempdir().expect("a directory");
    let names_after = |arguments: &[&str]| {
        assert_eq!(cert(dir.path(), arguments).0, 0);
        read_names(&dir.path().join("certs/n1")).expect("a certificate").join(" ")
    };
    let first = names_after(&["node", "n1", "--host=*.a.test", "--host=10.0.0.1", "--host=::1"]);
    assert_eq!(first, "node.cartwheel.internal localhost 127.0.0.1 *.a.test 10.0.0.1 ::1");
    assert_eq!(names_after(&["node", "n1"]), first);
    assert_eq!(names_after(&["client", "n1"]), first.replace("node", "client"));
    assert!(names_after(&["node", "n1", "--host=b.test"]).ends_with("127.0.0.1 b.test"));

    fs::write(dir.path().join("certs/n1/tls.crt"), "").expect("a file");
    let (code, said) = cert(dir.path(), &["node", "n1"]);
    assert!(code == 254 && said.contains("name them with --host"), "{code}: {said}");
}

#[test]
fn error_names_the_flag_or_the_variable_and_an_empty_variable_is_unset() {
    let (address, _reserved) = reserve();
    for (variable, flags, expected) in [
        ("nowhere", &[][..], "CARTWHEEL_TLS: nowhere/tls.crt"),
        ("nowhere", &["--tls", "nowhere"], "--tls: nowhere/tls.crt"),
        ("", &[], "cannot connect"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        command.args(["ring", "--node", &address]).args(flags).env("CARTWHEEL_TLS", variable);
        let output = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn expiry_of_the_issuing_ca_is_reported_and_that_of_others_in_the_bundle_is_not() {
    let (expiring_pem, expiring) = ca(OffsetDateTime::now_utc() + time::Duration::days(1));
    // From 2050 on, X.509 encodes times differently.
    let (lasting_pem, lasting) = ca(rcgen::date_time_ymd(2100, 1, 1));
    let issue = |issuer| {
        let dir = tempfile::tempdir().expect("a directory");
        write_files(dir.path(), &node_params(), issuer, &format!("{expiring_pem}{lasting_pem}"));
        Tls::read(dir.path()).map(|tls| (tls, dir)).expect("valid files")
    };

    let (tls, _dir) = issue(&expiring);
    let problems = tls.problems();
    assert_matches!(&problems[..], [one] if one.contains("CA certificate expires at"));
    let (tls, _dir) = issue(&lasting);
    assert_eq!(tls.problems(), [""; 0]);
    assert_eq!(tls.expiry().ca, UNIX_EPOCH + Duration::from_secs(4_102_444_800));
}

#[test]
#[ignore = "slow: waits for a certificate to expire"]
fn node_reports_expiry_and_failed_reloads_until_the_certificate_is_renewed() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let token = token(&dir.join("tokens.toml"), &["prometheus", "--right", "read"]);
    let n1 = Node::start(dir, "n1", None);
    let others = ["n2", "n3"].map(|name| Node::start(dir, name, Some(&n1)));
    let admin = certificate(dir, "admin", "ann");
    assert_eq!(n1.run(&admin, &["init"]).0, 0);

    copy("tls.key", &others[0].tls, &n1.tls);
    n1.await_log("the key does not match");
    assert_ne!(n1.until(&admin, &["status"], "the key does not match"), 0);

    assert_eq!(cert(dir, &["node", "n1", "--valid-for", "10m"]).0, 0);
    n1.await_log("the certificate expires at");
    assert_ne!(n1.until(&admin, &["status"], "the certificate expires at"), 0);
    let expiry = Tls::read(&n1.tls).expect("valid files").expiry().certificate;
    let expiry = expiry.duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let gauge = format!("_expiry_timestamp_seconds{{certificate=\"node\"}} {expiry}\n");
    eventually("the metrics report the expiry", || {
        let metrics = n1.get("/metrics", &token);
        metrics.contains(&gauge) && metrics.contains("cartwheel_problems 1\n")
    });
    eventually("n1 is ready", || n1.get("/ready", &token).contains(" 200 "));

    assert_eq!(cert(dir, &["node", "n1", "--valid-for", "5s"]).0, 0);
    n1.await_log("the certificate expired at");
    assert_eq!(n1.until(&admin, &["get", "colour"], "the node's certificate expired at"), 255);
    assert_eq!(n1.until(&admin, &["get", "colour"], "renew it with `cartwheel cert`"), 255);
    let (code, said) = others[0].run(&admin, &["status"]);
    assert!(code == 1 && said.contains("the node's certificate expired at"), "{code}: {said}");
    let ready = n1.get("/ready", &token);
    assert!(ready.contains(" 503 ") && ready.contains("certificate expired at"), "{ready}");
    assert!(n1.get("/health", &token).contains(" 200 "));
    let expired = n1.tls.display().to_string();
    let (code, said) = others[0].run(&expired, &["get", "colour"]);
    assert!(code == 255 && said.contains("tls.crt: the certificate expired at"), "{code}: {said}");

    certificate(dir, "node", "n1");
    eventually("the cluster is healthy", || n1.run(&admin, &["status"]).0 == 0);
    assert!(n1.get("/ready", &token).contains(" 200 "));
}

#[test]
#[ignore = "slow: benchmarks live clusters"]
fn bench_loads_a_cluster_with_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let n1 = Node::start(dir.path(), "n1", None);
    let _n2 = Node::start(dir.path(), "n2", Some(&n1));
    let admin = certificate(dir.path(), "admin", "ann");
    assert_eq!(n1.run(&admin, &["init"]).0, 0);

    let bench = ["bench", "--operation", "cart-add", "--rate", "5", "--time-limit", "1s"];
    let (code, said) = n1.run(&admin, &bench);
    assert_eq!(code, 0, "{said}");
}

/// Writes to both nodes of a cluster through one client, until `stop` is disconnected. A put is not
/// repeated after an unknown outcome, so a connection that is cut fails it.
fn keep_writing(address: &str, tls: &str, stop: &mpsc::Receiver<()>) {
    let tls = Some(Tls::read(tls.as_ref()).expect("valid files"));
    let connecting = ConnectOptions { tls, ..ConnectOptions::default() };
    let config = Config { connecting, ..Config::default() };
    let options = Options::default().with_quorums(None, Some(2)).with_timeout(MAX_WAIT);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = Client::connect_with([address.to_owned()], config).await.expect("a client");
        for number in 0_u64.. {
            client.put(number.to_string(), None, b"milk", &options).await.expect("no put fails");
            if stop.try_recv() == Err(TryRecvError::Disconnected) {
                return;
            }
        }
    });
}

/// Follows the three steps of the operations guide, one node at a time.
#[test]
#[ignore = "slow: waits for certificates to be reloaded"]
fn ca_is_rotated_without_a_restart_or_a_failed_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let n1 = Node::start(dir, "n1", None);
    let n2 = Node::start(dir, "n2", Some(&n1));
    let old_admin = certificate(dir, "admin", "ann");
    assert_eq!(n1.run(&old_admin, &["init"]).0, 0);

    let next = dir.join("next");
    let new_admin = certificate(&next, "admin", "ann");
    let nodes = [(&n1, "n1"), (&n2, "n2")].map(|(node, name)| {
        let new_files = certificate(&next, "node", name);
        (node, new_files)
    });
    let ca = |dir: &Path| fs::read_to_string(dir.join("certs/ca.crt")).expect("a CA");
    let bundle = ca(dir) + &ca(&next);
    let trust_both = |tls: &Path| fs::write(tls.join("ca.crt"), &bundle).expect("a file");
    let assert_writable = |tls: &str| {
        for node in [&n1, &n2] {
            let (code, said) = node.run(tls, &["cart", "add", "ann", "milk", "--timeout", "10s"]);
            assert_eq!(code, 0, "{said}");
        }
    };
    let accepts = |node: &Node, tls: &str| node.run(tls, &["ring"]).0 == 0;

    let app = certificate(dir, "client", "app");
    let new_app = certificate(&next, "client", "app");
    trust_both(app.as_ref());
    assert_writable(&app);
    let (stop, stopped) = mpsc::channel();
    let writer = thread::spawn({
        let address = n1.address.clone();
        let app = app.clone();
        move || keep_writing(&address, &app, &stopped)
    });

    trust_both(old_admin.as_ref());
    trust_both(new_admin.as_ref());
    for (node, _) in &nodes {
        assert!(!accepts(node, &new_admin));
        trust_both(&node.tls);
        node.await_log("reloaded the certificate files");
        assert!(accepts(node, &new_admin));
        assert_writable(&old_admin);
    }
    copy("ca.crt", next.join("certs"), &new_admin);
    copy("tls.crt", &new_app, &app);
    copy("tls.key", &new_app, &app);
    for (node, new_files) in &nodes {
        copy("tls.crt", new_files, &node.tls);
        copy("tls.key", new_files, &node.tls);
        eventually("the node presents its new certificate", || accepts(node, &new_admin));
        assert_writable(&old_admin);
    }
    // The guide's pause, in which every dialler reloads its files and reconnects.
    thread::sleep(Duration::from_secs(2));
    for (node, new_files) in &nodes {
        // A probe that is connected during the reload would be closed, and appear in the log.
        let log = || fs::read_to_string(&node.log).expect("a log");
        let reloads = || log().matches("reloaded the certificate files").count();
        let before = reloads();
        copy("ca.crt", new_files, &node.tls);
        eventually("the node reloads its CA", || reloads() > before);
        assert!(!accepts(node, &old_admin));
        assert_writable(&new_admin);
    }

    drop(stop);
    writer.join().expect("no put fails");
    for (node, _) in &nodes {
        let log = fs::read_to_string(&node.log).expect("a log");
        assert!(!log.contains("closing a connection"), "a dialler kept its old certificate: {log}");
    }
}
