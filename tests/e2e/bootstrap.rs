//! `cartwheel init`: a node with an empty store waits for it, and bootstraps a cluster only once.

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use cartwheel_client::{
    ConnectOptions, Connection,
    ports::{self, Reservation},
};
use cartwheel_protocol::wire_version::Formats;
use cartwheel_traffic::proxy::Proxy;
use tokio::task::spawn_blocking;

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    refusals::json,
    running::{MAX_WAIT, Running, eventually},
};

/// Reserves a loopback port.
pub(crate) fn reserve() -> (String, Reservation) {
    let (address, reservation) = ports::reserve().expect("a port");
    (address.to_string(), reservation)
}

/// Runs a command until its output has a word.
pub(crate) fn until(arguments: &[&str], word: &str) -> i32 {
    let began = Instant::now();
    loop {
        let (code, said) = cartwheel(arguments);
        if said.contains(word) {
            return code;
        }
        assert!(began.elapsed() < MAX_WAIT, "{arguments:?} never said {word}: {code}: {said}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn node_waits_for_init_and_bootstraps_only_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (address, _reserved) = reserve();
    let (code, said) = cartwheel(&["init", "--node", &address, "--timeout", "300ms"]);
    assert_eq!(code, 255, "nobody listens: {said}");

    let data = dir.path().join("n1").display().to_string();
    let serve = ["serve", "--data", &data, "--name", "n1", "--listen", &address, "--join"];
    let no_reserve = ["--free-space-reserve", "0B"];
    let _node = Running::start(&[&serve[..], &no_reserve].concat(), dir.path());
    let ask = ["get", "colour", "--node", &address];
    assert_eq!(until(&ask, &format!("cartwheel init {address}")), 255, "clients are told");
    let (code, said) = cartwheel(&["init", &address, "--expect", "1", "--spread", "zone"]);
    assert!(
        code == 1 && said.contains("writes to 2 zones, but the nodes are in 1"),
        "{code}: {said}"
    );
    let (code, said) = cartwheel(&["init", &address, "--partitions", "8"]);
    assert!(code == 0 && said.contains("too few members"), "{code}: {said}");
    assert!(said.contains("found 1 of 3 expected nodes"), "it waits for a quorum first: {said}");
    let id = said.split("cluster ").nth(1).and_then(|rest| rest.get(..16)).expect("its id");
    let ring_of = |cluster| cartwheel(&["ring", "--node", &address, "--cluster", cluster]);
    assert_eq!(ring_of(id).0, 0);
    let (code, said) = ring_of("00000000000000ff");
    assert!(code == 255 && said.contains(id), "another cluster is refused: {code}: {said}");
    let (code, said) = cartwheel(&["init", &address]);
    assert!(code == 1 && said.contains("already belongs to cluster"), "{code}: {said}");
    let (code, said) = cartwheel(&["init", &address, "--if-needed"]);
    assert!(code == 0 && said.contains(&format!("{id} already exists")), "{code}: {said}");
    let (code, said) = cartwheel(&["init", &address, "--if-needed", "--spread", "zone"]);
    assert!(code == 1 && said.contains("counts nodes"), "{code}: {said}");
    let (code, said) = cartwheel(&["init", &address, "--if-needed", "--partitions", "16"]);
    assert!(code == 1 && said.contains("8 partitions, not 16"), "{code}: {said}");

    json(&address, &["put", "ff00", "red", "--key-hex", "-w", "1"]);
    let read =
        |key: &[&str]| json(&address, &[&["get", "-r", "1"], key].concat())["values"].clone();
    assert_eq!(read(&["ff00", "--key-hex"]), serde_json::json!(["red"]));
    assert_eq!(read(&["ff00"]), serde_json::json!([]), "the text is another key");
    let (code, said) = cartwheel(&["status", "--node", &address]);
    assert!(code == 1 && said.starts_with("not healthy: too few members"), "{code}: {said}");
}

#[tokio::test]
async fn commands_refuse_the_addresses_of_two_clusters_unless_one_is_named() {
    let mistaken = TestCluster::start(3).await;
    let real = TestCluster::start(3).await;
    let (dead, _reserved) = reserve();
    let stray = mistaken.nodes.addresses()[0];
    let member = real.nodes.addresses()[0].to_string();
    let opened = Connection::open(&member, &ConnectOptions::default()).await;
    let id = opened.expect("a connection").cluster().to_string();

    let commands = ["wait --node", "get colour --node", "bench --against", "campaign --against"];
    for nodes in [format!("{stray},{dead},{member}"), format!("{member},{stray}")] {
        for command in commands {
            let command = format!("{command} {nodes}");
            let (code, said) = cartwheel(&command.split(' ').collect::<Vec<_>>());
            let is_refused = code != 0 && said.contains("two clusters") && said.contains(&id);
            assert!(is_refused, "{command}: {code}: {said}");
        }
        let (_, said) = cartwheel(&["ring", "--node", &nodes]);
        assert!(said.matches("--cluster ").count() == 2, "{said}");
        let (code, said) = cartwheel(&["wait", "--node", &nodes, "--cluster", &id]);
        assert_eq!(code, 0, "{nodes}: {said}");
    }

    // Neither a dead address nor another name of a member is a second cluster.
    let alias = member.replace("127.0.0.1", "localhost");
    let (code, said) = cartwheel(&["wait", "--node", &format!("{member},{dead},{alias}")]);
    assert_eq!(code, 0, "{said}");

    // If most addresses are silent and unknown, the real cluster may be down.
    let (down, _reserved) = reserve();
    let nodes = format!("{member},{dead},{down}");
    let dir = tempfile::tempdir().expect("a directory");
    let to = dir.path().display().to_string();
    for command in [&["wait"][..], &["status"], &["reap"], &["backup", "--to", &to]] {
        let (code, said) = cartwheel(&[command, &["--node", &nodes]].concat());
        assert!(code == 2 && said.contains(&dead) && said.contains(&down), "{code}: {said}");
        if command == ["status"] {
            assert!(said.contains(&member) && !said.starts_with("healthy"), "a report: {said}");
        }
        let (code, said) = cartwheel(&[command, &["--node", &nodes, "--cluster", &id]].concat());
        assert!(code == 0 || said.starts_with("not healthy"), "{command:?}: {said}");
    }

    // A client does not wait for a slow address, but these commands must.
    let slow = Proxy::delaying(stray, Duration::from_millis(200)).expect("a proxy");
    let nodes = format!("{member},{}", slow.address());
    let asking = spawn_blocking(move || until(&["status", "--node", &nodes], "--cluster"));
    assert_eq!(asking.await.expect("it is refused"), 254);

    // Members that are down are known under their other names too.
    real.kill(1).await;
    real.kill(2).await;
    let addresses = real.nodes.addresses().iter();
    let aliases = Vec::from_iter(addresses.map(|at| format!("localhost:{}", at.port())));
    let (code, said) = cartwheel(&["status", "--node", &aliases.join(",")]);
    assert!(code == 1 && said.starts_with("not healthy"), "{code}: {said}");
}

/// Regression test: a handshake had one second, whatever `--timeout` said.
#[tokio::test]
async fn long_timeout_lets_a_command_connect_over_a_slow_link() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0];
    let slow = Proxy::delaying(node, Duration::from_millis(550)).expect("a proxy");
    let address = slow.address().to_string();
    let ring = move || cartwheel(&["ring", "--node", &address, "--timeout", "60s"]);
    let (code, said) = spawn_blocking(ring).await.expect("it ends");
    assert_eq!(code, 0, "{said}");
}

#[test]
fn init_retries_until_the_nodes_are_up_and_returns_when_the_cluster_serves() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = [reserve(), reserve(), reserve()];
    let addresses = ports.each_ref().map(|(address, _)| address.as_str());
    let mut init = Command::new(env!("CARGO_BIN_EXE_cartwheel"))
        .args(["init", addresses[0], "--expect", "3", "--timeout", "60s"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut warnings = BufReader::new(init.stderr.take().expect("it is piped")).lines();
    let mut await_warning = |words: &str| {
        let mut lines = warnings.by_ref().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(words)), "init never warned: {words}");
    };
    let seeds = addresses[..2].join(",");
    let serve = |number: usize| {
        let name = format!("n{number}");
        let data = dir.path().join(&name).display().to_string();
        let node = ["serve", "--data", &data, "--name", &name, "--listen", addresses[number - 1]];
        let cluster = ["--seed", &seeds, "--join", "--free-space-reserve", "0B"];
        Running::start(&[&node[..], &cluster].concat(), dir.path())
    };

    await_warning("cannot connect");
    let _first = serve(1);
    await_warning("is unreachable");
    let second = serve(2);
    await_warning("found 2 of 3 expected nodes");
    let third = serve(3);
    let output = init.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.ends_with("members: n1, n2, n3\n"), "{output:?}");
    let written = json(addresses[2], &["put", "colour", "red", "-w", "3", "--strict"]);
    assert_eq!(written["nodes"], 3, "{written}");
    let (code, said) = cartwheel(&["status", "--node", addresses[1]]);
    assert!(code == 0 && said.contains("layout 1"), "{code}: {said}");

    let again = |timeout| cartwheel(&["init", addresses[0], "--if-needed", "--timeout", timeout]);
    drop(third);
    assert_eq!(again("60s").0, 0);
    drop(second);
    let (code, said) = again("2s");
    assert!(code == 2 && said.contains("no majority"), "{code}: {said}");
}

/// A published container port or a load balancer accepts connections before the node listens.
#[test]
fn init_retries_while_a_proxy_closes_its_connections() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificates = dir.path().display().to_string();
    let (code, said) = cartwheel(&["cert", "admin", "ann", "--dir", &certificates]);
    assert_eq!(code, 0, "{said}");
    let admin = format!("{certificates}/ann");
    for tls in [&[][..], &["--tls", &admin]] {
        let (address, _reserved) = reserve();
        let proxy = TcpListener::bind(&address).expect("the port is reserved");
        proxy.set_nonblocking(true).expect("a socket option");
        let init = [&["init", &address, "--timeout", "10m"], tls].concat();
        let _init = Running::start(&init, dir.path());
        for attempt in 1..=3 {
            eventually(&format!("{init:?} made attempt {attempt}"), || proxy.accept().is_ok());
        }
    }
}

/// Campaigns must test the cluster that an operator gets. They once ran an older wire version.
#[tokio::test]
async fn cluster_of_the_harness_has_the_newest_wire_version() {
    let cluster = TestCluster::start(1).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let connection = Connection::open(&node, &ConnectOptions::default()).await;
    let status = connection.expect("a handshake").status(MAX_WAIT).await.expect("a response");
    assert_eq!(status.count("wire-version"), Some(Formats::SUPPORTED.newest.into()));
}
