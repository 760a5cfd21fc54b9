//! Fuzzing of the HTTP port: valid requests with a few bytes changed, with and without
//! authentication.
//!
//! `CARTWHEEL_FUZZ=10000000 cargo test --release --test e2e fuzz -- --nocapture` sends more.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    thread,
};

use cartwheel_harness::rng::Rng;
use serde_json::Value;

use crate::{
    access::key,
    cluster::TestCluster,
    conditions::mode_tags,
    dynamodb::{ask, create, http, schema},
    running::MAX_WAIT,
    sort_keys::create_lines,
};

const SEED: u64 = 1;
/// The number of requests that are sent over one connection.
const PIPELINED: usize = 32;
/// The most that a node's resident memory may grow after the first tenth of a run, in KiB.
const MAX_GROWTH_KIB: u64 = 32 << 10;

const PIECES: [&str; 16] = [
    "%00",
    "%",
    "é",
    "/",
    ",",
    ";",
    "=",
    " ",
    "(",
    "[0]",
    ".m",
    " AND ",
    "-",
    ":n",
    "e9223372036854775807",
    "99999999999999999999",
];
const ROUTES: [&str; 6] = [
    "POST /",
    "GET /metrics",
    "GET /v1/carts/ann",
    "PUT /v1/buckets/default/keys/k?w=2&context=AAAA&a=%20",
    "GET /v1/copies/carts/ann",
    "GET /v1/status",
];
const VALUES: [(&str, &str); 2] = [(":n", r#"{"N":"1.5"}"#), (":s", r#"{"S":"a"}"#)];
/// Operations with their fields. They succeed in this order, on a table of either mode.
const OPERATIONS: [(&str, &str); 5] = [
    ("PutItem", r#""Item":{KEY,"m":{"M":{"l":{"L":[{"B":"aGk="},{"NS":["1","2e3"]}]}}}}"#),
    ("UpdateItem", r#""Key":{KEY},"UpdateExpression":"SET m.l[1] = :s ADD n :n REMOVE o""#),
    ("UpdateItem", r#""Key":{KEY},"UpdateExpression":"SET n = if_not_exists(n,:n) - :n, s = :s""#),
    ("Query", r#""KeyConditionExpression":"id = :s","FilterExpression":"NOT size(m) IN (:n)""#),
    ("GetItem", r#""Key":{KEY},"ProjectionExpression":"m.l[0], n""#),
];
/// Operations that succeed after those, on an atomic table.
const CONDITIONAL_OPERATIONS: [(&str, &str); 3] = [
    ("UpdateItem", r#""Key":{KEY},"AttributeUpdates":{"n":{"Action":"ADD","Value":{"N":"2"}}}"#),
    ("DeleteItem", r#""Key":{KEY},"ConditionExpression":"n > :n OR begins_with(m.l[1], :s)""#),
    ("PutItem", r#""Item":{KEY},"Expected":{"n":{"ComparisonOperator":"NULL"}}"#),
];

fn count() -> u64 {
    std::env::var("CARTWHEEL_FUZZ").map_or(10_000, |count| count.parse().expect("a number"))
}

fn mutated(text: &str, rng: &mut Rng) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..rng.between(1, 2) {
        let from = rng.below(bytes.len() as u64) as usize;
        let to = bytes.len().min(from + rng.below(4) as usize);
        let piece = rng.pick(&PIECES).expect("there are some");
        let new = match rng.below(400) {
            0 => piece.repeat(rng.between(1, 5_000) as usize).into_bytes(),
            1..20 => vec![rng.bits() as u8],
            20..200 => vec![rng.between(32, 126) as u8],
            _ => piece.as_bytes().to_vec(),
        };
        bytes.splice(from..to, new);
    }
    bytes
}

/// Mutates one of the string values of a JSON text without escapes, so that it usually stays JSON.
fn with_mutated_string(json: &str, rng: &mut Rng) -> Vec<u8> {
    let quotes: Vec<usize> = json.match_indices('"').map(|(at, _)| at).collect();
    let strings = quotes.chunks(2).map(|pair| (pair[0] + 1, pair[1]));
    let values: Vec<_> = strings.filter(|(_, end)| !json[end + 1..].starts_with(':')).collect();
    let (start, end) = *rng.pick(&values).expect("there are some");
    let bytes = json.as_bytes();
    [&bytes[..start], &mutated(&json[start..end], rng), &bytes[end..]].concat()
}

/// Creates a table of each kind, and returns operations with bodies that have succeeded on them.
fn corpus(to: SocketAddr) -> Vec<(&'static str, String)> {
    create(to);
    create_lines(to);
    let mut locks = schema("Locks");
    locks["Tags"] = mode_tags("atomic");
    ask(to, "CreateTable", &locks);
    let mut corpus = Vec::new();
    for (table, sort_key, conditional) in [
        ("Products", "", &[][..]),
        ("Lines", r#","line":{"N":"1"}"#, &[]),
        ("Locks", "", &CONDITIONAL_OPERATIONS),
    ] {
        for (operation, fields) in OPERATIONS.iter().chain(conditional) {
            let fields = fields.replace("KEY", &format!(r#""id":{{"S":"a"}}{sort_key}"#));
            let parse = |text: &str| serde_json::from_str::<Value>(text).expect("valid JSON");
            let mut body = parse(&format!(r#"{{"TableName":"{table}",{fields}}}"#));
            for (name, value) in VALUES.iter().filter(|(name, _)| fields.contains(name)) {
                body["ExpressionAttributeValues"][name] = parse(value);
            }
            ask(to, operation, &body);
            corpus.push((*operation, body.to_string()));
        }
    }
    corpus
}

/// Sends requests over one connection, and returns the statuses of the answers. A node ends the
/// connection at the first that is no HTTP.
fn statuses(to: SocketAddr, requests: &[u8]) -> Vec<u16> {
    let stream = TcpStream::connect(to).expect("the node listens");
    stream.set_read_timeout(Some(MAX_WAIT)).expect("a timeout");
    thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(requests).is_ok());
        let mut answers = BufReader::new(&stream);
        let mut statuses = Vec::new();
        while statuses.len() < PIPELINED {
            match next_status(&mut answers) {
                Ok(Some(status)) => statuses.push(status),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("no answer"),
                Ok(None) | Err(_) => break,
            }
        }
        // It fails where the node has ended the connection.
        let _ = stream.shutdown(Shutdown::Both);
        statuses
    })
}

fn next_status(answers: &mut impl BufRead) -> std::io::Result<Option<u16>> {
    let mut head = String::new();
    while answers.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    std::io::copy(&mut answers.take(length.unwrap_or(0)), &mut std::io::sink())?;
    Ok(head.split(' ').nth(1).and_then(|status| status.parse().ok()))
}

/// Sends requests until so many are answered, and counts the answers by status.
fn fuzz(
    cluster: &TestCluster,
    count: u64,
    mut request: impl FnMut() -> Vec<u8>,
) -> BTreeMap<u16, u64> {
    let to = http(cluster, 0);
    let mut counts = BTreeMap::new();
    while counts.values().sum::<u64>() < count {
        // The last ones end a request that has lost its own end.
        let requests: Vec<Vec<u8>> =
            (0..PIPELINED).map(|_| request()).chain([b"\r\n\r\n\0\r\n\r\n".to_vec()]).collect();
        for status in statuses(to, &requests.concat()) {
            *counts.entry(status).or_default() += 1;
        }
    }
    let log = std::fs::read_to_string(cluster.log(0)).expect("the node has a log");
    assert!(!log.contains("panicked"), "seed {SEED}: {log}");
    counts
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stdout, reason = "the figures of a long run")]
async fn fuzzed_unauthenticated_requests_are_refused_and_leak_nothing() {
    let cluster =
        TestCluster::start_with(2, &[("http", "127.0.0.1:0"), ("require-keys", "true")]).await;
    let (id, _) = key(&cluster.nodes.addresses()[0].to_string(), &[]);
    let now = time::OffsetDateTime::now_utc();
    let day = now.date().to_string().replace('-', "");
    let date = format!("{day}T{:02}{:02}00Z", now.hour(), now.minute());
    let signed = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{day}/here/dynamodb/aws4_request, \
         SignedHeaders=host;x-amz-date;x-amz-target, Signature={}\r\nx-amz-date: {date}\r\n\
         x-amz-target: DynamoDB_20120810.ListTables",
        "ab".repeat(32)
    );
    let callers = [signed, format!("Bearer {id}.wrong"), "Basic YTpi".to_owned()];
    let mut rng = Rng::new(SEED);
    let mut request = || {
        let route = format!("{} HTTP/1.1\r\nauthorization: ", rng.pick(&ROUTES).expect("some"));
        let caller = rng.pick(&callers).expect("there are some");
        let route = if rng.chance(0.05) { mutated(&route, &mut rng) } else { route.into_bytes() };
        [&route, &mutated(caller, &mut rng), &b"\r\nhost: localhost\r\n\r\n"[..]].concat()
    };
    let pid = cluster.nodes.pids().await[0];
    let first = fuzz(&cluster, count() / 10, &mut request);
    let before = resident_kib(pid);
    let counts = fuzz(&cluster, count() - count() / 10, &mut request);
    let after = resident_kib(pid);
    println!("strangers: {first:?}, {before} KiB, then {counts:?}, {after} KiB");
    let is_refusal = |status: &u16| (400..500).contains(status);
    assert!(counts.contains_key(&401) && first.keys().chain(counts.keys()).all(is_refusal));
    assert!(after <= before + MAX_GROWTH_KIB);
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stdout, reason = "the figures of a long run")]
async fn fuzzed_operations_succeed_or_are_refused() {
    let cluster = TestCluster::start_with_gateways().await;
    let mut rng = Rng::new(SEED);
    let corpus = corpus(http(&cluster, 0));
    let counts = fuzz(&cluster, (count() / 50).max(1_000), || {
        let (operation, body) = rng.pick(&corpus).expect("there are some");
        let mutate = if rng.chance(0.2) { mutated } else { with_mutated_string };
        let body = mutate(body, &mut rng);
        let head = format!(
            "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\
             x-amz-target: DynamoDB_20120810.{operation}\r\n\r\n",
            body.len()
        );
        [head.into_bytes(), body].concat()
    });
    println!("operations: {counts:?}");
    assert!(counts.keys().eq(&[200, 400]), "seed {SEED}: {counts:?}");
    assert!(counts[&200] * 10 > counts[&400], "too few requests pass validation: {counts:?}");
}

fn resident_kib(pid: u32) -> u64 {
    let pid = sysinfo::Pid::from_u32(pid);
    let mut system = sysinfo::System::new();
    system.refresh_processes(sysinfo::ProcessesToUpdate::Some(&[pid]), false);
    system.process(pid).expect("the node runs").memory() >> 10
}
