//! The HTTP API for carts and registers, on live nodes.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::UNIX_EPOCH,
};

use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Clock, NodeNumber},
};
use cartwheel_client::{
    AddId, Addition, Client, Line, MAX_VALUE, Options, add_id_text, new_add_id, new_add_id_at,
    parse_add_id,
};
use cartwheel_protocol::{
    id::Incarnation,
    object::{Entry, Object},
    vector_clock::{Actor, Dot, VersionVector},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    running::{MAX_WAIT, eventually},
};

struct Reply {
    status: u16,
    head: String,
    body: Value,
}

impl Reply {
    fn header(&self, name: &str) -> &str {
        let value = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_else(|| panic!("no {name} in {}\n{}", self.head, self.body))
    }

    /// Returns the header that continues this response's session.
    fn session(&self) -> String {
        format!("cartwheel-session: {}", self.header("cartwheel-session"))
    }
}

/// The HTTP address of a node.
pub(crate) fn http(cluster: &TestCluster, node: usize) -> SocketAddr {
    cluster.nodes.http_address(NodeNumber(node)).expect("the node has an HTTP port")
}

/// Sends a request with further `headers`, each with its line end. Returns the status and the JSON
/// body, or any other body as a string.
pub(crate) fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, Value) {
    exchange(to, &request(to, method, path, headers, body))
}

fn request(to: SocketAddr, method: &str, path: &str, headers: &str, body: &str) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nhost: {to}\r\nconnection: close\r\n{headers}\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Sends a text over a connection of its own, and returns the response like [`send`].
pub(crate) fn exchange(to: SocketAddr, request: &str) -> (u16, Value) {
    let Reply { status, body, .. } = reply(to, request);
    (status, body)
}

fn reply(to: SocketAddr, request: &str) -> Reply {
    let mut stream = connect(to);
    stream.get_mut().write_all(request.as_bytes()).expect("it takes a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = serde_json::from_str(body).unwrap_or_else(|_| body.into());
    Reply { status: status.expect("a status"), head: head.to_owned(), body }
}

/// Sends a request for a path below `/v1`, with one further header unless that is empty.
fn ask_with(to: SocketAddr, header: &str, method: &str, path: &str, body: &str) -> Reply {
    let headers = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
    reply(to, &request(to, method, &format!("/v1/{path}"), &headers, body))
}

/// Sends a request for a path below `/v1`, without a token.
fn v1(to: SocketAddr, method: &str, path: &str, body: &str) -> (u16, Value) {
    send(to, method, &format!("/v1/{path}"), "", body)
}

/// Opens a connection, and sends the head of a request on it. Returns once the node has asked for
/// the body, so that the request is in flight.
fn begin_upload(to: SocketAddr, path: &str, body: &str) -> BufReader<TcpStream> {
    let request = request(to, "PUT", path, "expect: 100-continue\r\n", body);
    let head = request.strip_suffix(body).expect("the body is last");
    let mut connection = connect(to);
    assert_eq!(send_on(&mut connection, head).expect("a response").status, 100);
    connection
}

fn connect(to: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(to).expect("the node listens");
    stream.set_read_timeout(Some(MAX_WAIT)).expect("a timeout");
    BufReader::new(stream)
}

/// Sends a text on an open connection, and reads one response.
fn send_on(connection: &mut BufReader<TcpStream>, text: &str) -> io::Result<Reply> {
    connection.get_mut().write_all(text.as_bytes())?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let mut reply = Reply { status, head, body: Value::Null };
    if status != 100 {
        let mut body = vec![0; reply.header("content-length").parse().expect("a number")];
        connection.read_exact(&mut body)?;
        reply.body = serde_json::from_slice(&body)?;
    }
    Ok(reply)
}

/// Adds to new carts on a keep-alive connection until it ends. Returns each cart with the status of
/// its response, if there was one.
fn shop(to: SocketAddr, shopper: usize, added: &AtomicUsize) -> Vec<(String, Option<u16>)> {
    let mut connection = connect(to);
    let mut outcomes = Vec::new();
    loop {
        let cart = format!("carts/{shopper}-{}", outcomes.len());
        let add = request(to, "POST", &format!("/v1/{cart}/items"), "", r#"{"sku": "milk"}"#);
        let reply = send_on(&mut connection, &add.replace("connection: close\r\n", "")).ok();
        outcomes.push((cart, reply.as_ref().map(|reply| reply.status)));
        if reply.is_none_or(|reply| reply.head.contains("connection: close")) {
            return outcomes;
        }
        added.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_apply_or_refuse_every_part_of_a_request() {
    let cluster = TestCluster::start_with_http().await;
    let node = http(&cluster, 0);
    let ok = |method, path: &str, body| {
        let (status, answer) = v1(node, method, path, body);
        assert_eq!(status, 200, "{method} {path}: {answer}");
        answer
    };
    let milk = r#"{"sku": "milk"}"#;
    let added = ok("POST", "carts/ann/items?w=3&strict=true", milk);
    assert_eq!(added["written"]["nodes"], 3);
    let id = added["add_id"].as_str().expect("an id");

    let read = ok("GET", "buckets/default/keys/k", "");
    let context = read["context"].as_str().expect("a context");
    let random = "7c9e6679-7425-40de-944b-e07fc1f90ae7";
    let tea = |id| json!({ "sku": "tea", "add_id": id }).to_string();
    for (method, path, body, why) in [
        ("GET", "carts/ann?r=9", "", "quorum is 9"),
        ("GET", "carts/ann?w=1", "", "takes bucket, r, strict"),
        ("GET", "carts/ann?bucket=missing", "", "no bucket"),
        ("GET", "buckets/default/keys/k?r=9", "", "quorum is 9"),
        ("PUT", "buckets/default/keys/k?w=9", "", "quorum is 9"),
        ("DELETE", &format!("buckets/default/keys/k?w=9&context={context}"), "", "quorum is 9"),
        ("DELETE", "buckets/default/keys/k", "", "context_required"),
        ("DELETE", "buckets/default/keys/k?context=", "", "context_invalid"),
        ("GET", "copies/carts/ann?r=1", "", "takes none"),
        ("POST", "carts/ann/items", &tea(random), "not a version 7"),
        ("POST", "carts/ann/items", &tea(id), "another item"),
        ("DELETE", &format!("carts/ann/items/tea?add_ids={id}"), "", "another item"),
        ("DELETE", &format!("carts/ann/items/tea?add_ids={random}"), "", "not a version 7"),
        ("DELETE", "carts/ann/items/milk", r#"{"add_ids": []}"#, "no body"),
        ("POST", "carts/ann/changes", &format!(r#"{{"add": [{}]}}"#, tea(id)), "add_id_reused"),
        ("POST", "carts/ann/changes", &json!({ "remove": [random] }).to_string(), "add_id_invalid"),
        ("GET", "carts/nobody?bucket=default", "", "wrong_bucket_kind"),
        ("GET", "buckets/carts/keys/nobody", "", "wrong_bucket_kind"),
        ("GET", "buckets/orders/keys/k?strict=true", "", "wrong_bucket_kind"),
        ("GET", "buckets/carts/keys?cursor=AA", "", "cursor_invalid"),
    ] {
        let (status, answer) = v1(node, method, path, body);
        assert!(status == 400 && answer.to_string().contains(why), "{method} {path}: {answer}");
    }
    assert_eq!(v1(node, "GET", "carts/ann?bucket=system", "").0, 403);

    // A late copy of a removal spares the addition that followed it.
    let removal = format!("carts/ann/items/milk?add_ids={id}");
    ok("DELETE", &removal, "");
    let later = ok("POST", "carts/ann/items", milk);
    ok("DELETE", &removal, "");
    assert_eq!(ok("GET", "carts/ann", "")["items"][0]["add_ids"], json!([later["add_id"]]));

    let largest = "x".repeat(MAX_VALUE);
    assert_eq!(v1(node, "PUT", "buckets/default/keys/large", &largest).0, 200);
    let too_large = format!(
        "PUT /v1/buckets/default/keys/large HTTP/1.0\r\nhost: {node}\r\ncontent-length: {}\r\n\r\n",
        MAX_VALUE + 1
    );
    let (status, answer) = exchange(node, &too_large);
    assert!(status == 413 && answer.to_string().contains("at most 1048576 bytes"), "{answer}");

    // A forgotten value is refused, and an empty one is not.
    let empty = "buckets/default/keys/empty";
    let forgotten =
        format!("PUT /v1/{empty} HTTP/1.1\r\nhost: {node}\r\nconnection: close\r\n\r\n");
    assert_eq!(exchange(node, &forgotten).0, 411);
    ok("PUT", empty, "");

    // A late copy of a delete spares the value that followed it.
    let session = "buckets/default/keys/session?strict=true";
    ok("PUT", session, "old");
    let read = ok("GET", session, "");
    let delete = format!("{session}&context={}", read["context"].as_str().expect("a context"));
    ok("DELETE", &delete, "");
    assert_eq!(ok("GET", session, "")["values"], json!([]));
    ok("PUT", session, "new");
    ok("DELETE", &delete, "");
    assert_eq!(ok("GET", session, "")["values"], json!([{ "text": "new" }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_show_carts_and_siblings_and_serve_no_other_host() {
    let cluster = TestCluster::start_with_http().await;
    let [first, second] = [0, 1].map(|node| http(&cluster, node));
    let ask = |to, method, path: &str, body| {
        let (status, answer) = v1(to, method, path, body);
        assert_eq!(status, 200, "{method} {path}: {answer}");
        answer
    };
    let add = r#"{"sku": "milk", "quantity": 2, "add_id": "019b76da-ab93-7ea2-85e8-1eef41b81485"}"#;
    ask(first, "POST", "carts/ann/items", add);
    ask(second, "POST", "carts/ann/items", add);
    let shown = ask(first, "GET", "carts/ann", "");
    assert_eq!(
        (&shown["items"][0]["sku"], &shown["items"][0]["quantity"]),
        (&json!("milk"), &json!(2))
    );
    let copies = ask(second, "GET", "copies/carts/ann", "");
    assert!(copies["copies"].to_string().contains("2 × milk"), "{copies}");
    assert!(
        (0..3).any(|at| copies["copies"][at]["clock"][0]["counter"].as_u64() > Some(0)),
        "{copies}"
    );
    let status = ask(first, "GET", "status", "");
    assert!(status["verdict"].to_string().contains("healthy: all 3 nodes answer"), "{status}");
    assert_eq!(send(first, "GET", "/", "", "").0, 200);

    ask(first, "DELETE", "carts/ann/items/milk?add_ids=019b76da-ab93-7ea2-85e8-1eef41b81485", "");
    assert_eq!(ask(second, "GET", "carts/ann", "")["items"], json!([]));

    ask(first, "PUT", "buckets/default/keys/colour", "red");
    ask(second, "PUT", "buckets/default/keys/colour", "blue");
    let found = ask(first, "GET", "buckets/default/keys/colour", "");
    assert_eq!(found["values"].as_array().map(Vec::len), Some(2), "siblings: {found}");
    let context = found["context"].as_str().expect("a context");
    ask(first, "PUT", &format!("buckets/default/keys/colour?context={context}"), "green");
    let found = ask(second, "GET", "buckets/default/keys/colour", "");
    assert_eq!(found["values"], json!([{ "text": "green" }]));

    // The reserved bucket is closed even where no tokens are required (rule S2).
    assert_eq!(v1(first, "PUT", "buckets/system/keys/k", "junk").0, 403);

    let (status, answer) = v1(first, "GET", "buckets/no/keys/k", "");
    assert!(status == 400 && answer["error"].is_string(), "{answer}");
    assert_eq!(exchange(first, "GET /v1/carts/ann HTTP/1.0\r\nhost: shop.example\r\n\r\n").0, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_tabs_that_set_a_quantity_agree_and_bad_tokens_and_ids_block_nothing() {
    let cluster = TestCluster::start_with_http().await;
    let node = http(&cluster, 0);
    let shirts = |quantity: u32| json!({ "sku": "shirt", "attributes": "M", "quantity": quantity });
    let path = "carts/ann/changes?w=3&strict=true";
    let added = ask_with(node, "", "POST", path, &json!({ "add": [shirts(2)] }).to_string());
    let mut setting = shirts(3);
    setting["setting"] = true.into();
    let set = json!({ "remove": added.body["add_ids"], "add": [setting] }).to_string();
    for _tab in 0..2 {
        assert_eq!(ask_with(node, &added.session(), "POST", path, &set).status, 200);
    }
    let shown = ask_with(node, &added.session(), "GET", "carts/ann", "");
    assert_eq!(shown.body["items"][0]["quantity"], 3, "{}", shown.body);
    assert_eq!(shown.body["session"], "complete");
    assert_eq!(shown.header("cache-control"), "no-store");

    // The token of another cart, or an oversized one, is ignored.
    let milk = ask_with(node, "", "POST", "carts/bo/items?strict=true", r#"{"sku": "milk"}"#);
    let other = ask_with(node, &milk.session(), "GET", "carts/cy", "").body;
    assert_eq!((&other["session"], &other["items"]), (&json!("invalid"), &json!([])));
    let oversized = format!("cartwheel-session: {}", "A".repeat(8_000));
    assert_eq!(ask_with(node, &oversized, "GET", "carts/bo", "").body["session"], "invalid");

    // The fullest token fits through a proxy.
    let add_sku = |bytes| {
        let item = json!({ "sku": "s".repeat(bytes) }).to_string();
        let added = ask_with(node, "", "POST", "carts/di/items", &item);
        (added.header("cartwheel-session").len(), added.body["session"].clone())
    };
    assert_eq!(add_sku(1_465), (1_999, json!("complete")));
    assert_eq!(add_sku(1_466).1, "truncated");

    // An addition under an invalid id stays removable.
    let client = cluster.client().await;
    let invalid = AddId(u128::MAX);
    store_verbatim(&client, "bo", &[Addition::new(invalid, "tea", 1)]).await;
    let clear = json!({ "remove": [add_id_text(invalid), milk.body["add_id"]] }).to_string();
    assert_eq!(v1(node, "POST", "carts/bo/changes?strict=true", &clear).0, 200);
    assert_eq!(v1(node, "GET", "carts/bo?strict=true", "").1["items"], json!([]));
}

/// Stores additions in a new cart without canonicalizing their attributes.
async fn store_verbatim(client: &Client, cart: &str, additions: &[Addition]) {
    let actor = Actor { incarnation: Incarnation(1), n: 1 };
    let dot = |counter| Dot { actor, counter };
    let seen = VersionVector::from_dots([dot(additions.len() as u64)]);
    let entries = (1..).map(dot).zip(additions.iter().cloned().map(Entry::Addition)).collect();
    let object = Object::from_parts(seen, entries, Vec::new());
    let options = Options::bucket("carts").with_quorums(None, Some(3));
    client.restore(cart.as_bytes(), None, object, &options).await.expect("it is stored");
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_are_compared_by_value_however_they_were_stored() {
    let cluster = TestCluster::start_with_http().await;
    let node = http(&cluster, 0);
    let client = cluster.client().await;
    let shirt = |attributes: &str| Addition {
        attributes: Some(attributes.into()),
        ..Addition::new(new_add_id(), "shirt", 1)
    };
    let post = |cart: &str, remove: &[AddId], added: &Addition| {
        let body = format!(
            r#"{{"remove": {}, "add": [{{"sku": "shirt", "add_id": "{}", "attributes": {},
                "quantity": {}, "setting": {}}}]}}"#,
            Value::from_iter(remove.iter().copied().map(add_id_text)),
            add_id_text(added.add_id),
            added.attributes.as_deref().unwrap_or("null"),
            added.quantity,
            added.is_setting,
        );
        let (_, answer) = v1(node, "POST", &format!("carts/{cart}/changes?strict=true"), &body);
        answer["code"].as_str().map(str::to_owned)
    };
    let strict = Options::bucket("carts").strict();

    for (name, stored, respelled, shown, is_valid) in [
        ("valid", r#"{"b": 1.0, "a": 2}"#, r#"{"a": 2,"b":1e0}"#, r#"{"a":2,"b":1}"#, true),
        ("invalid", "[ 9007199254740993]", "[9007199254740993 ]", "[9007199254740993]", false),
    ] {
        let cart = client.cart_with(name, strict.clone());
        let only_line = async |quantity: u64| {
            let lines = cart.show().await.expect("a cart").items;
            let [line] = <[Line; 1]>::try_from(lines).expect("one line");
            assert_eq!((line.attributes.as_deref(), line.quantity), (Some(shown), quantity));
            line
        };
        let old = [shirt(stored), shirt(respelled)];
        let old_ids = [old[0].add_id, old[1].add_id];
        store_verbatim(&client, name, &old).await;
        only_line(2).await;

        // A line with invalid attributes can only be removed.
        if !is_valid {
            let setting = Addition { is_setting: true, ..shirt(stored) };
            assert_eq!(post(name, &old_ids, &setting).as_deref(), Some("invalid_request"));
            cart.set_quantity(&only_line(2).await, 0).await.expect("it is removed");
            assert_eq!(cart.show().await.expect("a cart").items, []);
            continue;
        }

        // A retry is recognized, by itself and in a larger change. Another value is not one.
        assert_eq!(post(name, &[], &old[0]), None);
        assert_eq!(post(name, &[new_add_id()], &old[0]), None);
        let other = Addition { add_id: old[0].add_id, ..shirt("7") };
        assert_eq!(post(name, &[new_add_id()], &other).as_deref(), Some("add_id_reused"));
        only_line(2).await;

        // Two tabs set the same quantity.
        for spelling in [stored, respelled] {
            let setting = Addition { quantity: 3, is_setting: true, ..shirt(spelling) };
            assert_eq!(post(name, &old_ids, &setting), None);
        }
        cart.set_quantity(&only_line(3).await, 5).await.expect("it is set");

        assert_eq!(post(name, &[], &shirt(stored)), None);
        let line = only_line(6).await;
        cart.set_quantity(&line, 0).await.expect("it is removed");
        assert_eq!(cart.show().await.expect("a cart").items, []);
    }

    let setting = Addition { is_setting: true, ..shirt(r#"{"a": 1, "a": 2}"#) };
    assert_eq!(post("new", &[], &setting).as_deref(), Some("invalid_request"));

    // The size limit applies to the canonical form.
    let cart = client.cart_with("new", strict);
    let padded = format!("[{}1]", " ".repeat(2_000));
    cart.add_with_attributes("shirt", &padded, 1).await.expect("it is short enough");
    let unread = Line::empty("shirt", Some("[1.0]".into()));
    cart.set_quantity(&unread, 4).await.expect("it replaces the handle's own addition");
    assert_eq!(v1(node, "GET", "carts/new?strict=true", "").1["items"][0]["quantity"], 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_retry_under_reaped_ids_is_refused_and_revives_nothing() {
    let cluster = TestCluster::start_with_http().await;
    let node = http(&cluster, 0);
    let post = |path: &str, body: &Value| {
        v1(node, "POST", &format!("carts/ann/{path}?strict=true&w=3"), &body.to_string())
    };
    let [tea, milk] = ["tea", "milk"].map(|sku| {
        let add_id = add_id_text(new_add_id());
        json!({ "sku": sku, "add_id": add_id })
    });
    let change = json!({ "add": [tea, milk] });
    for body in [&change, &json!({ "remove": [milk["add_id"]] })] {
        let (status, answer) = post("changes", body);
        assert_eq!(status, 200, "{body}: {answer}");
    }
    let items = || v1(node, "GET", "carts/ann?strict=true", "").1["items"].clone();
    let only_tea = items();
    assert_eq!(only_tea.as_array().map(Vec::len), Some(1), "{only_tea}");

    // Until the cancellation is reaped, a retry succeeds and changes nothing.
    let address = cluster.nodes.addresses()[0].to_string();
    eventually("the floor has passed the id of the milk", || {
        cartwheel(&["reap", "--older-than", "0s", "--node", &address]);
        post("items", &milk).1.to_string().contains("add_id_too_old")
    });

    // The gateway may replace the ids that it chose itself, but never those of a caller.
    let removal_too = json!({ "remove": [add_id_text(new_add_id())], "add": [milk] });
    for body in [change, removal_too] {
        let (status, answer) = post("changes", &body);
        assert!(status == 400 && answer.to_string().contains("add_id_too_old"), "{body}: {answer}");
        assert_eq!(items(), only_tea, "after {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_checkouts_claims_an_order_and_listings_omit_deleted_ones() {
    let cluster = TestCluster::start_with_http().await;
    let node = http(&cluster, 0);
    let order = "buckets/orders/keys/ann?timeout_ms=30000";
    let claim = |to| ask_with(to, "if-none-match: *", "PUT", order, "claimed").status;
    let mut statuses = std::thread::scope(|scope| {
        [node, http(&cluster, 1)]
            .map(|to| scope.spawn(move || claim(to)))
            .map(|thread| thread.join().expect("no panic"))
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412]);
    assert_eq!(ask_with(node, "", "GET", order, "").header("etag"), r#""1""#);
    for (header, method, status) in [
        ("", "PUT", 428),
        ("", "DELETE", 428),
        (r#"if-none-match: "1""#, "GET", 304),
        (r#"if-match: "1""#, "PUT", 200),
        (r#"if-match: "1""#, "DELETE", 412),
        (r#"if-match: "2""#, "DELETE", 200),
        ("if-match: *", "PUT", 412),
    ] {
        assert_eq!(ask_with(node, header, method, order, "").status, status, "{method} {header}");
    }
    let plain = ask_with(node, "if-none-match: *", "PUT", "buckets/default/keys/k", "");
    assert_eq!(plain.body["code"], "wrong_bucket_kind");

    for key in ["%00", "a", "b", "c", "d"] {
        let path = format!("buckets/orders/keys/{key}?timeout_ms=30000");
        assert_eq!(ask_with(node, "if-none-match: *", "PUT", &path, "").status, 200);
    }
    let mut keys = Vec::new();
    let mut cursor = Some(String::new());
    while let Some(query) = cursor {
        let (_, page) = v1(node, "GET", &format!("buckets/orders/keys?limit=2{query}"), "");
        let listed = page["keys"].as_array().unwrap_or_else(|| panic!("{page}"));
        assert!(listed.len() <= 2, "{page}");
        keys.extend(listed.iter().cloned());
        cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
    }
    keys.sort_by_key(Value::to_string);
    assert_eq!(Value::from(keys), json!(["a", "b", "c", "d", { "base64": "AA==" }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_under_load_answers_every_request_that_takes_effect() {
    const SHOPPERS: usize = 8;
    let cluster = TestCluster::start_with_http_and(&[("drain", "2m")]).await;
    let [node, other] = [0, 1].map(|node| http(&cluster, node));
    let pid = Pid::from_raw(cluster.nodes.pids().await[0] as i32).expect("a process id");
    let value = "x".repeat(100_000);
    let mut upload = begin_upload(node, "/v1/buckets/default/keys/upload", &value);
    let mut pooled = connect(node);
    let added = Arc::new(AtomicUsize::new(0));
    let shoppers = Vec::from_iter((0..SHOPPERS).map(|shopper| {
        let added = added.clone();
        std::thread::spawn(move || shop(node, shopper, &added))
    }));
    eventually("the shoppers are busy", || added.load(Ordering::Relaxed) >= 3 * SHOPPERS);
    kill_process(pid, Signal::TERM).expect("it runs");
    let outcomes = shoppers.into_iter().flat_map(|thread| thread.join().expect("no panic"));
    let outcomes = Vec::from_iter(outcomes);

    // The upload keeps the node draining.
    assert_eq!(send(node, "GET", "/ready", "", "").0, 503);
    let late = format!("GET /v1/carts/ann HTTP/1.1\r\nhost: {node}\r\n\r\n");
    let refusal = send_on(&mut pooled, &late).expect("a response");
    assert_eq!((refusal.status, refusal.header("connection")), (503, "close"));
    assert_eq!(refusal.body["code"], "unavailable");
    let uploaded = send_on(&mut upload, &value).expect("a response");
    assert_eq!(uploaded.status, 200, "{}", uploaded.body);
    drop((pooled, upload));
    let log = || std::fs::read_to_string(cluster.log(0)).expect("a log");
    eventually("the node has stopped", || log().contains("SIGTERM: "));
    assert!(log().contains("SIGTERM: drained"), "{}", log());

    let read = v1(other, "GET", "buckets/default/keys/upload?strict=true", "").1;
    assert!(read["values"][0]["text"] == value, "the upload is stored");
    for (cart, status) in outcomes.into_iter().filter(|(_, status)| *status != Some(504)) {
        let (_, read) = v1(other, "GET", &format!("{cart}?strict=true"), "");
        let items = read["items"].as_array().unwrap_or_else(|| panic!("{cart}: {read}"));
        assert_eq!(items.len(), usize::from(status == Some(200)), "{cart} after {status:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_wrong_clock_reports_it_and_mints_and_judges_ids_by_the_clusters_time() {
    const DAY_S: i64 = 86_400;
    const MINUTE_MS: u64 = 60_000;
    let now_ms = || UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64;
    for days in [30, -30] {
        let cluster = TestCluster::start_with_http().await;
        let skew = Clock { node: NodeNumber(0), node_s: days * DAY_S, clients_s: 0, operator_s: 0 };
        cluster.nodes.begin(0, &skew.into()).await.expect("the node restarts");
        eventually("the node warns and serves", || {
            let log = cluster.read_log(0);
            log.contains("far from the cluster's time")
                && log.matches("the node serves").count() > 1
        });
        let node = http(&cluster, 0);
        let (_, metrics) = send(node, "GET", "/metrics", "", "");
        let mut lines = metrics.as_str().expect("a text").lines();
        let skew_s = lines.find_map(|line| line.strip_prefix("cartwheel_clock_skew_seconds "));
        let skew_s: f64 = skew_s.expect("the gauge").parse().expect("a number");
        assert_eq!((skew_s / DAY_S as f64).round() as i64, days);

        let (status, added) = v1(node, "POST", "carts/ann/items", r#"{"sku": "milk"}"#);
        assert_eq!(status, 200, "{added}");
        let minted = added["add_id"].as_str().and_then(parse_add_id).expect("an id");
        assert!(minted.time_ms().abs_diff(now_ms()) < 10 * MINUTE_MS, "{days} days: {added}");
        for (ahead_ms, expected) in [(0, 200), (24 * 60 * MINUTE_MS, 400)] {
            let add_id = add_id_text(new_add_id_at(now_ms() + ahead_ms));
            let tea = json!({ "sku": "tea", "add_id": add_id }).to_string();
            let (status, answer) = v1(node, "POST", "carts/ann/items", &tea);
            assert_eq!(status, expected, "{days} days: {answer}");
        }
    }
}
