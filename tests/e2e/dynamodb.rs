//! DynamoDB's API at every node's HTTP port, spoken as its clients speak it.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Instant,
};

use cartwheel_harness::{cluster::Cluster, fault::NodeNumber};
use serde_json::{Value, json};

use crate::{cluster::TestCluster, running::MAX_WAIT};

/// The HTTP address of a node, as its log has it.
pub(crate) fn http(cluster: &TestCluster, node: usize) -> SocketAddr {
    cluster.nodes.http_address(NodeNumber(node)).expect("the node has an HTTP port")
}

/// Sends a request. `id` is what its retries have in common. Returns the status and the answer.
pub(crate) fn send(to: SocketAddr, operation: &str, id: u128, request: &Value) -> (u16, Value) {
    post(to, operation, &format!("amz-sdk-invocation-id: {}", uuid::Uuid::from_u128(id)), request)
}

/// Sends a request with one more header. Returns the status and the answer.
pub(crate) fn post(to: SocketAddr, operation: &str, header: &str, request: &Value) -> (u16, Value) {
    let body = request.to_string();
    exchange(
        to,
        &format!(
            "POST / HTTP/1.1\r\nhost: {to}\r\nconnection: close\r\ncontent-length: {}\r\n\
             x-amz-target: DynamoDB_20120810.{operation}\r\n{header}\r\n\r\n{body}",
            body.len()
        ),
    )
}

/// Sends a text over a connection of its own. Returns the status and the answer.
pub(crate) fn exchange(to: SocketAddr, request: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(to).expect("the node listens");
    stream.write_all(request.as_bytes()).expect("it takes a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), serde_json::from_str(body).unwrap_or(Value::Null))
}

/// Sends a request that must succeed.
pub(crate) fn ask(to: SocketAddr, operation: &str, request: &Value) -> Value {
    let id = rand_id();
    succeed(operation, || send(to, operation, id, request))
}

/// Makes attempts of a request until it succeeds. It retries the server errors that a busy machine
/// can cause, but none that reports a bug or a malformed record.
pub(crate) fn succeed(operation: &str, attempt: impl Fn() -> (u16, Value)) -> Value {
    let began = Instant::now();
    loop {
        let (status, answer) = attempt();
        if status == 200 {
            return answer;
        }
        let is_defect = ["a bug", "not an item"].iter().any(|of| answer.to_string().contains(of));
        let may_retry = status == 500 && !is_defect && began.elapsed() < MAX_WAIT;
        assert!(may_retry, "{operation}: {status} {answer}");
    }
}

/// A time of expiry.
pub(crate) fn seconds_ago(seconds: u64) -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs() - seconds
}

fn rand_id() -> u128 {
    uuid::Uuid::new_v4().as_u128()
}

fn product(id: &str) -> Value {
    json!({ "id": { "S": id } })
}

fn get(to: SocketAddr, id: &str) -> Value {
    let request = json!({ "TableName": "Products", "Key": product(id), "ConsistentRead": true });
    ask(to, "GetItem", &request)["Item"].clone()
}

/// The request that creates a table whose key is `id`.
pub(crate) fn schema(table: &str) -> Value {
    json!({
        "TableName": table,
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
    })
}

pub(crate) fn create(to: SocketAddr) -> Value {
    ask(to, "CreateTable", &schema("Products"))
}

fn update(expression: &str, values: &Value) -> Value {
    json!({
        "TableName": "Products",
        "Key": product("milk"),
        "UpdateExpression": expression,
        "ExpressionAttributeValues": values,
        "ReturnValues": "ALL_NEW",
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn items_are_written_through_one_node_and_read_through_another_while_a_third_is_dead() {
    let cluster = TestCluster::start_with(3, &[("http", "127.0.0.1:0")]).await;
    let [first, second, third] = [0, 1, 2].map(|node| http(&cluster, node));
    assert_eq!(create(first)["TableDescription"]["TableStatus"], "ACTIVE");
    let item = json!({ "id": { "S": "milk" }, "stock": { "N": "5" }, "price": { "N": "1.20" } });
    ask(second, "PutItem", &json!({ "TableName": "Products", "Item": item }));
    assert_eq!(get(third, "milk")["price"], json!({ "N": "1.2" }));

    cluster.kill(2).await;
    // The answer to the first attempt was lost, and the client asks again, elsewhere.
    let sold = update("ADD stock :sold", &json!({ ":sold": { "N": "-2" } }));
    for node in [first, second] {
        let (status, answer) = send(node, "UpdateItem", 7, &sold);
        assert_eq!((status, &answer["Attributes"]["stock"]), (200, &json!({ "N": "3" })));
    }
    ask(first, "UpdateItem", &sold);
    assert_eq!(get(second, "milk")["stock"], json!({ "N": "1" }), "that was another one");

    ask(first, "DeleteItem", &json!({ "TableName": "Products", "Key": product("milk") }));
    assert_eq!(get(second, "milk"), Value::Null);
    // A table that is created again is empty. Its deletion needs every node.
    cluster.restart_and_wait(2).await;
    ask(first, "PutItem", &json!({ "TableName": "Products", "Item": product("tea") }));
    ask(second, "DeleteTable", &json!({ "TableName": "Products" }));
    create(first);
    assert_eq!(get(second, "tea"), Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_features_are_refused_by_name() {
    let cluster = TestCluster::start_with(3, &[("http", "127.0.0.1:0")]).await;
    let node = http(&cluster, 0);
    create(node);
    let with = |field: &str, value: Value| {
        let mut request = json!({ "TableName": "Products", "Item": product("milk") });
        request[field] = value;
        request
    };
    let no_such_table = json!({ "TableName": "Other", "Key": product("milk") });
    let nested = update("ADD sizes.large :n", &json!({ ":n": { "N": "1" } }));
    let mut unused_definition = schema("Other");
    let definition = |name| json!({ "AttributeName": name, "AttributeType": "S" });
    unused_definition["AttributeDefinitions"] = json!([definition("id"), definition("price")]);
    let deep = (0..200).fold(json!({ "S": "x" }), |inner, _| json!({ "L": [inner] }));
    for (operation, request, kind, why) in [
        ("UpdateItem", nested, "ValidationException", "invalid for update"),
        ("PutItem", with("Item", json!({ "id": deep })), "ValidationException", "nesting"),
        (
            "PutItem",
            with("ConditionExpression", json!("a = b")),
            "ValidationException",
            "consensus",
        ),
        ("PutItem", with("Item", json!({})), "ValidationException", "Missing the key id"),
        ("PutItem", with("Item", json!({ "id": { "N": "x" } })), "ValidationException", "numeric"),
        (
            "PutItem",
            with("ReturnValues", json!("ALL_NEW")),
            "ValidationException",
            "ALL_OLD or NONE",
        ),
        ("GetItem", no_such_table, "ResourceNotFoundException", "Other"),
        ("Scan", json!({ "IndexName": "ByPrice" }), "ValidationException", "no indexes"),
        ("PutItem", with("Itme", json!({})), "ValidationException", "Itme: unknown field"),
        ("ListTables", json!({ "Limit": 101 }), "ValidationException", "between 1 and 100"),
        ("CreateTable", unused_definition, "ValidationException", "AttributeDefinitions"),
        ("ExecuteStatement", json!({}), "ValidationException", "PartiQL"),
        ("TransactWriteItems", json!({}), "ValidationException", "transactions"),
        ("FlyToTheMoon", json!({}), "UnknownOperationException", "FlyToTheMoon"),
        ("ListTables", json!([]), "SerializationException", "object"),
    ] {
        let (status, answer) = send(node, operation, 1, &request);
        let said = answer.to_string();
        assert!(status == 400 && said.contains(kind) && said.contains(why), "{operation}: {said}");
    }
    let announced = "POST / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nx-amz-target: x\r\n\
                     content-length: 16777217\r\n\r\n";
    let (_, answer) = exchange(node, announced);
    assert!(answer.to_string().contains("at most 16777216 bytes"), "{answer}");
    assert_eq!(get(node, "milk"), Value::Null, "nothing was stored");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_described_and_segments_and_batches_show_each_item_once() {
    let cluster = TestCluster::start_with_gateways().await;
    let node = http(&cluster, 0);
    let table = json!({ "TableName": "Products" });
    create(node);
    let mut orders = schema("Orders");
    orders["ProvisionedThroughput"] = json!({ "ReadCapacityUnits": 10, "WriteCapacityUnits": 5 });
    ask(node, "CreateTable", &orders);
    let described = ask(http(&cluster, 1), "DescribeTable", &json!({ "TableName": "Orders" }));
    assert_eq!(described["Table"]["ProvisionedThroughput"]["WriteCapacityUnits"], 5);
    let first = json!({ "TableNames": ["Orders"], "LastEvaluatedTableName": "Orders" });
    assert_eq!(ask(node, "ListTables", &json!({ "Limit": 1 })), first);
    let rest = ask(node, "ListTables", &json!({ "ExclusiveStartTableName": "Orders" }));
    assert_eq!(rest, json!({ "TableNames": ["Products"] }));
    let described = ask(node, "DescribeTable", &table);
    assert_eq!(described["Table"]["KeySchema"], schema("Products")["KeySchema"]);
    check_tags_and_deletion_protection(node, http(&cluster, 1));
    let expiry = ask(node, "DescribeTimeToLive", &table);
    assert_eq!(expiry["TimeToLiveDescription"]["TimeToLiveStatus"], "DISABLED");

    let items: Vec<Value> = ('a'..='t').map(|id| product(&id.to_string())).collect();
    let puts: Vec<_> = items.iter().map(|item| json!({ "PutRequest": { "Item": item } })).collect();
    let puts = json!({ "RequestItems": { "Products": puts }, "ReturnConsumedCapacity": "TOTAL" });
    assert_eq!(ask(node, "BatchWriteItem", &puts)["ConsumedCapacity"][0]["CapacityUnits"], 20.0);
    let sorted = |items: &[Value]| {
        let items = items.iter().flat_map(|some| some.as_array().expect("items").clone());
        let mut items: Vec<Value> = items.collect();
        items.sort_by_key(Value::to_string);
        items
    };
    let keys = [&items[..], &[product("none")]].concat();
    let mut found =
        ask(node, "BatchGetItem", &json!({ "RequestItems": { "Products": { "Keys": keys } } }));
    assert_eq!(sorted(&[found["Responses"]["Products"].take()]), items);
    let is_b = json!({ "ComparisonOperator": "EQ", "AttributeValueList": [{ "S": "b" }] });
    let query = json!({ "TableName": "Products", "KeyConditions": { "id": is_b } });
    assert_eq!(ask(node, "Query", &query)["Items"], json!([product("b")]));
    let query = json!({ "TableName": "Products", "KeyConditionExpression": ":b = id",
        "ExpressionAttributeValues": { ":b": { "S": "b" } } });
    assert_eq!(ask(node, "Query", &query)["Items"], json!([product("b")]));
    let segments = [0, 1, 2].map(|segment| {
        let scan = json!({ "TableName": "Products", "Segment": segment, "TotalSegments": 3 });
        ask(node, "Scan", &scan)["Items"].take()
    });
    assert!(segments.iter().all(|segment| *segment != json!([])), "{segments:?}");
    assert_eq!(sorted(&segments), items);
}

/// Changes the settings of a new table at one node, and expects the other to know them at once.
fn check_tags_and_deletion_protection(first: SocketAddr, second: SocketAddr) {
    let tag = |key: &str| json!({ "Key": key, "Value": "x" });
    let table = json!({ "TableName": "Guarded" });
    let mut guarded = schema("Guarded");
    guarded["DeletionProtectionEnabled"] = true.into();
    guarded["Tags"] = json!([tag("cartwheel:mode")]);
    assert_eq!(send(first, "CreateTable", 1, &guarded).0, 400);
    guarded["Tags"] = json!([tag("a"), tag("b")]);
    let arn = ask(first, "CreateTable", &guarded)["TableDescription"]["TableArn"].take();
    ask(second, "TagResource", &json!({ "ResourceArn": arn, "Tags": [tag("c")] }));
    ask(first, "UntagResource", &json!({ "ResourceArn": arn, "TagKeys": ["a"] }));
    let listed = ask(second, "ListTagsOfResource", &json!({ "ResourceArn": arn }));
    assert_eq!(listed["Tags"], json!([tag("b"), tag("c")]));

    let (status, answer) = send(second, "DeleteTable", 2, &table);
    assert!(status == 400 && answer.to_string().contains("protected"), "{answer}");
    let described = ask(second, "DescribeTable", &table)["Table"].take();
    assert_eq!(described["TableStatus"], "ACTIVE");
    assert_eq!(described["WarmThroughput"]["Status"], "ACTIVE");
    let lifted = json!({ "TableName": "Guarded", "DeletionProtectionEnabled": false });
    ask(first, "UpdateTable", &lifted);
    ask(second, "DeleteTable", &table);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_scanned_in_pages_and_shows_nothing_that_has_expired() {
    let cluster = TestCluster::start_with(3, &[("http", "127.0.0.1:0")]).await;
    let [first, second] = [0, 1].map(|node| http(&cluster, node));
    create(first);
    let expires = json!({ "Enabled": true, "AttributeName": "until" });
    let expires = json!({ "TableName": "Products", "TimeToLiveSpecification": expires });
    ask(first, "UpdateTimeToLive", &expires);
    let puts = (0..25).map(|n: u64| {
        let until = if n < 5 { seconds_ago(10) } else { 9_999_999_999_u64 };
        let item = json!({ "id": { "S": format!("p{n}") }, "n": { "N": n.to_string() },
            "until": { "N": until.to_string() } });
        json!({ "PutRequest": { "Item": item } })
    });
    let puts: Vec<Value> = puts.collect();
    ask(first, "BatchWriteItem", &json!({ "RequestItems": { "Products": puts } }));

    let mut seen = Vec::new();
    let mut after = Value::Null;
    loop {
        let mut scan = json!({ "TableName": "Products", "Limit": 7, "FilterExpression": "n < :n",
            "ExpressionAttributeValues": { ":n": { "N": "20" } }, "ProjectionExpression": "n" });
        if !after.is_null() {
            scan["ExclusiveStartKey"] = after;
        }
        let mut page = ask(second, "Scan", &scan);
        assert!(page["ScannedCount"].as_u64() <= Some(7), "{page}");
        let items = page["Items"].as_array().expect("items");
        seen.extend(items.iter().map(|item| item["n"]["N"].as_str().map(str::to_owned)));
        after = page["LastEvaluatedKey"].take();
        if after.is_null() {
            break;
        }
    }
    seen.sort_by_key(|n| n.as_ref().and_then(|n| n.parse::<u64>().ok()));
    assert_eq!(seen, (5..20).map(|n| Some(n.to_string())).collect::<Vec<_>>());
    assert_eq!(get(first, "p1"), Value::Null, "it has expired");
    let query = json!({ "TableName": "Products", "KeyConditionExpression": "id = :id",
        "ExpressionAttributeValues": { ":id": { "S": "p7" } } });
    assert_eq!(ask(first, "Query", &query)["Items"][0]["n"], json!({ "N": "7" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_a_table_needs_a_strict_quorum() {
    let cluster = TestCluster::start_with(5, &[("http", "127.0.0.1:0")]).await;
    let owners = cluster.nodes.owners("system", "table/Products").await;
    let owners = owners.expect("they are known");
    for owner in &owners {
        cluster.kill(owner.0).await;
    }
    let fallback = (0..5).find(|node| !owners.contains(&NodeNumber(*node))).expect("one of two");
    let (status, answer) = send(http(&cluster, fallback), "CreateTable", 1, &schema("Products"));
    assert_eq!(status, 500, "its owners may know that it was deleted: {answer}");
}

/// A request to a plain route. Returns the status and the answer.
fn plain(to: SocketAddr, method: &str, path: &str, host: &str, body: &str) -> (u16, Value) {
    let head = format!("{method} /v1/{path} HTTP/1.1\r\nhost: {host}\r\nconnection: close");
    let kind = "content-type: application/json";
    exchange(to, &format!("{head}\r\n{kind}\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_routes_apply_or_refuse_every_part_of_a_request() {
    let cluster = TestCluster::start_with(3, &[("http", "127.0.0.1:0")]).await;
    let node = http(&cluster, 0);
    let ok = |method, path: &str, body| {
        let (status, answer) = plain(node, method, path, "localhost", body);
        assert_eq!(status, 200, "{method} {path}: {answer}");
        answer
    };
    let milk = r#"{"sku": "milk"}"#;
    let added = ok("POST", "carts/ann/items?w=3&strict=true", milk);
    assert_eq!(added["written"]["nodes"], 3);
    let id = added["add_id"].as_str().expect("an id");

    let random = "7c9e6679-7425-40de-944b-e07fc1f90ae7";
    let tea = |id| json!({ "sku": "tea", "add_id": id }).to_string();
    for (method, path, body, why) in [
        ("GET", "carts/ann?r=9", "", "quorum is 9"),
        ("GET", "carts/ann?w=1", "", "takes bucket, r, strict"),
        ("GET", "carts/ann?bucket=missing", "", "no bucket"),
        ("GET", "buckets/default/keys/k?r=9", "", "quorum is 9"),
        ("PUT", "buckets/default/keys/k?w=9", "", "quorum is 9"),
        ("DELETE", "buckets/default/keys/k?w=9", "", "quorum is 9"),
        ("GET", "copies/carts/ann?r=1", "", "takes none"),
        ("POST", "carts/ann/items", &tea(random), "not a version 7"),
        ("POST", "carts/ann/items", &tea(id), "another item"),
        ("DELETE", &format!("carts/ann/items/tea?add_ids={id}"), "", "another item"),
        ("DELETE", &format!("carts/ann/items/tea?add_ids={random}"), "", "not a version 7"),
        ("DELETE", "carts/ann/items/milk", r#"{"add_ids": []}"#, "no body"),
    ] {
        let (status, answer) = plain(node, method, path, "localhost", body);
        assert!(status == 400 && answer.to_string().contains(why), "{method} {path}: {answer}");
    }
    assert_eq!(plain(node, "GET", "carts/ann?bucket=system", "localhost", "").0, 403);

    // A late copy of a removal spares the addition that followed it.
    let removal = format!("carts/ann/items/milk?add_ids={id}");
    ok("DELETE", &removal, "");
    let later = ok("POST", "carts/ann/items", milk);
    ok("DELETE", &removal, "");
    assert_eq!(ok("GET", "carts/ann", "")["items"][0]["add_ids"], json!([later["add_id"]]));

    ok("PUT", "buckets/default/keys/session", "logged-in");
    ok("DELETE", "buckets/default/keys/session", "");
    assert_eq!(ok("GET", "buckets/default/keys/session", "")["values"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_routes_show_carts_and_siblings_and_serve_no_other_host() {
    let cluster = TestCluster::start_with(3, &[("http", "127.0.0.1:0")]).await;
    let [first, second] = [0, 1].map(|node| http(&cluster, node));
    let ask = |to, method, path: &str, body| {
        let (status, answer) = plain(to, method, path, "localhost:1", body);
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
    assert!((0..3).any(|at| copies["copies"][at]["clock"][0][1].as_u64() > Some(0)), "{copies}");
    let status = ask(first, "GET", "status", "");
    assert!(status["verdict"].to_string().contains("healthy: all 3 nodes answer"), "{status}");
    assert_eq!(
        exchange(first, &format!("GET / HTTP/1.1\r\nhost: {first}\r\nconnection: close\r\n\r\n")).0,
        200
    );

    ask(first, "DELETE", "carts/ann/items/milk", "");
    assert_eq!(ask(second, "GET", "carts/ann", "")["items"], json!([]));

    ask(first, "PUT", "buckets/default/keys/colour", "red");
    ask(second, "PUT", "buckets/default/keys/colour", "blue");
    let found = ask(first, "GET", "buckets/default/keys/colour", "");
    assert_eq!(found["values"].as_array().map(Vec::len), Some(2), "siblings: {found}");
    let context = found["context"].as_str().expect("a context");
    ask(first, "PUT", &format!("buckets/default/keys/colour?context={context}"), "green");
    let found = ask(second, "GET", "buckets/default/keys/colour", "");
    assert_eq!(found["values"], json!([{ "text": "green" }]));

    // No route reaches a table's record or the reserved bucket, even without access keys.
    let record = format!("%FF{}milk", "%00".repeat(16));
    for (method, path, refusal) in [
        ("POST", format!("carts/{record}/items"), 400),
        ("DELETE", format!("carts/{record}/items/milk"), 400),
        ("PUT", format!("buckets/default/keys/{record}"), 400),
        ("DELETE", format!("buckets/default/keys/{record}"), 400),
        ("GET", format!("copies/default/{record}"), 400),
        ("PUT", "buckets/system/keys/table%2FProducts".to_owned(), 403),
        ("DELETE", "buckets/system/keys/table%2FProducts".to_owned(), 403),
        ("GET", "copies/system/table%2FProducts".to_owned(), 403),
    ] {
        let body = if method == "DELETE" { "" } else { add };
        assert_eq!(plain(first, method, &path, "localhost", body).0, refusal, "{method} {path}");
    }

    let (status, answer) = plain(first, "GET", "buckets/no/keys/k", "127.0.0.1", "");
    assert!(status == 400 && answer["error"].is_string(), "{answer}");
    assert_eq!(plain(first, "GET", "carts/ann", "shop.example", "").0, 403);
}
