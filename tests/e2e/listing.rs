//! Listings while the layout changes (rule G6), and expiry under wrong clocks (rule G5).

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use cartwheel_client::{Client, Options};
use cartwheel_harness::{
    cluster::Cluster,
    fault::{Clock, Join, NodeNumber, ZoneNumber},
};
use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{ask, create, http, seconds_ago, send},
};

/// The timeout of whatever a test waits for.
const MAX_WAIT: Duration = Duration::from_secs(120);
const DAY_S: u64 = 86_400;
const ITEMS: usize = 50;

/// Polls until `read` returns something.
async fn until<T>(what: &str, read: impl Fn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = read() {
            return value;
        }
        assert!(began.elapsed() < MAX_WAIT, "not within {MAX_WAIT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Runs a command that must succeed, and returns its output.
fn run(cluster: &TestCluster, command: &str) -> String {
    let node = cluster.nodes.addresses()[1].to_string();
    let (code, said) = cartwheel(&[command, "--timeout", "60s", "--node", &node]);
    assert_eq!(code, 0, "{command}: {said}");
    said
}

/// Returns the ids in all pages of one segment of a scan, or `None` if a page is unavailable.
fn scan(node: SocketAddr, segment: u32, segments: u32) -> Option<Vec<String>> {
    let mut request = json!({ "TableName": "Products", "ConsistentRead": true, "Limit": 20,
        "Segment": segment, "TotalSegments": segments });
    let mut ids = Vec::new();
    loop {
        let (status, page) = send(node, "Scan", 1, &request);
        if status >= 500 {
            return None;
        }
        let items = page["Items"].as_array().unwrap_or_else(|| panic!("{status}: {page}"));
        ids.extend(items.iter().map(|item| item["id"]["S"].to_string()));
        let Some(last) = page.get("LastEvaluatedKey") else { return Some(ids) };
        request["ExclusiveStartKey"] = last.clone();
    }
}

fn assert_each_item_once(ids: &[String]) {
    assert_eq!((ids.len(), BTreeSet::from_iter(ids).len()), (ITEMS, ITEMS), "{ids:?}");
}

/// Creates a table with a time to live, and items that expire at the given times.
fn put_expiring(node: SocketAddr, items: &[(&str, u64)]) {
    create(node);
    let expires = json!({ "Enabled": true, "AttributeName": "until" });
    let expires = json!({ "TableName": "Products", "TimeToLiveSpecification": expires });
    ask(node, "UpdateTimeToLive", &expires);
    for (id, until) in items {
        let item = json!({ "id": { "S": id }, "until": { "N": until.to_string() } });
        ask(node, "PutItem", &json!({ "TableName": "Products", "Item": item }));
    }
}

fn is_visible(node: SocketAddr, id: &str) -> bool {
    let get =
        json!({ "TableName": "Products", "Key": { "id": { "S": id } }, "ConsistentRead": true });
    ask(node, "GetItem", &get).get("Item").is_some()
}

/// Returns how far a node's clock is from the cluster's time in days, once the node knows.
fn skew_days(node: SocketAddr) -> Option<i64> {
    let mut stream = TcpStream::connect(node).ok()?;
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: {node}\r\nconnection: close\r\n\r\n").ok()?;
    let mut page = String::new();
    stream.read_to_string(&mut page).ok()?;
    let skew_s =
        page.lines().find_map(|line| line.strip_prefix("cartwheel_clock_skew_seconds "))?;
    Some((skew_s.parse::<f64>().ok()? / DAY_S as f64).round() as i64)
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_and_stale_clients_list_every_item_while_three_nodes_become_six() {
    let cluster = TestCluster::start_with_gateways().await;
    let node = http(&cluster, 0);
    create(node);
    for id in 0..ITEMS {
        let item = json!({ "id": { "S": id.to_string() } });
        ask(node, "PutItem", &json!({ "TableName": "Products", "Item": item }));
    }
    run(&cluster, "wait");
    // An idle client keeps its layout, whose owners will have handed off their records.
    let stale =
        Client::connect([cluster.nodes.addresses()[0].to_string()]).await.expect("a layout");
    let options = Options::default().with_timeout(MAX_WAIT);
    let before = stale.list([], &options).all().await.expect("a listing");
    assert!(before.len() >= ITEMS);

    let joins = async {
        for number in 3..6 {
            let join = Join { node: NodeNumber(number), zone: ZoneNumber(0) };
            cluster.nodes.carry_through(number, join, MAX_WAIT).await.expect("the node joins");
        }
    };
    let scans = async {
        loop {
            let scanned = tokio::task::spawn_blocking(move || scan(node, 0, 1)).await;
            scanned.expect("a valid answer").iter().for_each(|ids| assert_each_item_once(ids));
        }
    };
    tokio::select! {
        () = joins => {}
        () = scans => {}
    }
    run(&cluster, "wait");
    assert_eq!(stale.list([], &options).all().await, Ok(before));

    let segments = || (0..3).map(|segment| scan(node, segment, 3)).collect::<Option<Vec<_>>>();
    assert_each_item_once(&until("a scan in segments", segments).await.concat());
    let resumes = |segment: &u32| {
        let request = json!({ "TableName": "Products", "Segment": segment, "TotalSegments": 3,
            "ExclusiveStartKey": { "id": { "S": "0" } } });
        send(node, "Scan", 1, &request).0 != 400
    };
    assert_eq!((0..3).filter(resumes).count(), 1, "a start key belongs to one segment");
    let described = || -> Option<Value> {
        let table = ask(node, "DescribeTable", &json!({ "TableName": "Products" }))["Table"].take();
        (table["ItemCount"] == ITEMS).then_some(table)
    };
    let table = until("the table is measured", described).await;
    assert_eq!(table["TableSizeBytes"], 10 * "id0".len() + (ITEMS - 10) * "id10".len());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_clock_is_ahead_reports_it_and_hides_nothing() {
    let cluster = TestCluster::start_with_gateways().await;
    let items = [("live", seconds_ago(0) + DAY_S), ("old", seconds_ago(DAY_S))];
    put_expiring(http(&cluster, 1), &items);
    let node_s = 30 * DAY_S as i64;
    let ahead = Clock { node: NodeNumber(0), node_s, clients_s: 0, operator_s: 0 };
    cluster.nodes.begin(0, &ahead.into()).await.expect("the node restarts");
    let address = || cluster.nodes.http_address(NodeNumber(0)).ok();
    assert_eq!(until("the node learns the time", || skew_days(address()?)).await, 30);
    let node = http(&cluster, 0);
    assert!(is_visible(node, "live") && !is_visible(node, "old"));
    let log = || std::fs::read_to_string(cluster.log(0)).expect("a log");
    until("a warning", || log().find("far from the cluster's time")).await;
}
