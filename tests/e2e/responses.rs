//! Large HTTP responses at a node with little memory (rule O4).

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Instant,
};

use crate::{
    cluster::TestCluster,
    http::{exchange, http},
    running::MAX_WAIT,
};

/// Returns a text whose JSON is twice as large.
fn swelling(bytes: usize) -> String {
    "\"".repeat(bytes)
}

fn request(method: &str, key: &str, body: &str) -> String {
    format!(
        "{method} /v1/buckets/default/keys/{key} HTTP/1.1\r\nhost: localhost\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Requests the large value and reads only the status. Returns the connection unless that is 503.
fn begin_to_read(node: SocketAddr) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(node).expect("the node listens");
    stream.write_all(request("GET", "large", "").as_bytes()).expect("it accepts a request");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("it responds");
    if &status == b"HTTP/1.1 503" {
        return None;
    }
    assert_eq!(&status, b"HTTP/1.1 200");
    Some(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_readers_are_limited_by_the_budget_and_evicted_for_others() {
    let cluster = TestCluster::start_with_http_and(&[("memory", "64MiB")]).await;
    let node = http(&cluster, 0);
    for _ in 0..6 {
        assert_eq!(exchange(node, &request("PUT", "large", &swelling(800_000))).0, 200);
    }
    let stalled: Vec<_> = (0..10).map_while(|_| begin_to_read(node)).collect();
    assert!(stalled.len() < 10, "unread responses exceed the budget");
    assert_eq!(exchange(node, &request("PUT", "small", "milk")).0, 200);
    assert_eq!(exchange(node, &request("GET", "small", "")).0, 200);
    let began = Instant::now();
    while begin_to_read(node).is_none() {
        assert!(began.elapsed() < MAX_WAIT, "the slow readers keep the memory");
    }
}
