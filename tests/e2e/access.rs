//! Authentication and authorization on every port: missing, foreign and insufficient credentials.

use std::{path::Path, sync::Arc, time::Duration};

use cartwheel_client::Client;
use cartwheel_gateway::{Right, create_key};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};

use crate::{
    bootstrap::{reserve, until},
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{exchange, http, post, schema},
    running::Running,
};

/// Makes an access key with these arguments. Returns its id and secret, as curl takes them.
pub(crate) fn key(node: &str, arguments: &[&str]) -> (String, String) {
    let (code, said) =
        cartwheel(&[&["access-key", "create", "--json", "--node", node][..], arguments].concat());
    assert_eq!(code, 0, "{said}");
    let made: Value = serde_json::from_str(&said).expect("JSON");
    let field = |name: &str| made[name].as_str().expect("a text").to_owned();
    (field("id"), field("secret"))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_access_key_does_what_it_is_for_and_no_more() {
    let options = [("http", "127.0.0.1:0"), ("require-keys", "true")];
    let cluster = TestCluster::start_with(3, &options).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let web = http(&cluster, 1);
    let ask = |who: &str, method: &str, path: &str, more: &str| {
        let head = format!("{method} {path} HTTP/1.1\r\nhost: {web}\r\nconnection: close\r\n");
        let who = if who.is_empty() { String::new() } else { format!("authorization: {who}\r\n") };
        exchange(web, &format!("{head}{who}content-length: 0\r\n{more}\r\n"))
    };
    let bearer = |(id, secret): &(String, String)| format!("Bearer {id}.{secret}");
    let carts = key(&node, &["--prefix", "carts"]);
    let all = key(&node, &["--right", "read"]);
    let client = Client::connect([&node]).await.expect("the node answers");
    let expired = create_key(&client, Right::Admin, String::new(), Some(Duration::ZERO)).await;
    let expired = bearer(&expired.expect("it is made"));
    let carts_key = bearer(&carts);
    let read = bearer(&all);

    let cart = "/v1/carts/ann";
    assert_eq!(ask("", "GET", "/health", "").0, 200, "that is for everybody");
    for path in ["/", "/metrics", "/v1/status", cart, "/v1/buckets/default/keys/k"] {
        assert_eq!(ask("", "GET", path, "").0, 401, "{path}");
        assert_eq!(ask(&format!("{read}x"), "GET", path, "").0, 401, "{path}");
        assert_eq!(ask(&bearer(&(all.0.clone(), carts.1.clone())), "GET", path, "").0, 401);
        assert_eq!(ask(&expired, "GET", path, "").0, 401, "{path}");
        assert_eq!(ask(&read, "GET", path, "").0, 200, "{path}");
    }
    assert_eq!(ask(&carts_key, "DELETE", &format!("{cart}/items/milk"), "").0, 200);
    assert_eq!(ask(&carts_key, "GET", "/v1/buckets/default/keys/k", "").0, 403, "another bucket");
    assert_eq!(ask(&read, "DELETE", &format!("{cart}/items/milk"), "").0, 403, "it may only read");
    let of_table = format!("/v1/carts/%FF{}ann", "%00".repeat(16));
    assert_eq!(ask(&carts_key, "GET", &of_table, "").0, 400, "a table's cart cannot be named");
    assert_eq!(ask(&carts_key, "GET", "/v1/buckets/lww/keys/carts%00k", "").0, 403, "no table");
    let own = format!("/v1/buckets/system/keys/access-key%2F{}", all.0);
    assert_eq!(ask(&read, "GET", &own, "").0, 403, "the keys themselves");

    let list = "x-amz-target: DynamoDB_20120810.ListTables\r\n";
    let (status, answer) = ask("", "POST", "/", list);
    let kind = answer["__type"].to_string();
    assert!(status == 400 && kind.contains("MissingAuthenticationToken"), "{answer}");

    let (code, said) = cartwheel(&["access-key", "revoke", &all.0, "--node", &node]);
    assert_eq!(code, 0, "{said}");
    assert_eq!(ask(&read, "GET", cart, "").0, 401, "every node has confirmed the revocation");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_shown_read_and_written_as_the_access_key_allows() {
    let options = [("http", "127.0.0.1:0"), ("require-keys", "true")];
    let cluster = TestCluster::start_with(2, &options).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let web = http(&cluster, 0);
    let [admin, writer, reader] = [("admin", ""), ("write", "Shop"), ("read", "Shop")]
        .map(|(right, prefix)| key(&node, &["--right", right, "--prefix", prefix]));
    let ask = |(id, secret): &(String, String), operation, request: &Value| {
        post(web, operation, &format!("authorization: Bearer {id}.{secret}"), request)
    };
    for table in ["Shop", "Staff"] {
        assert_eq!(ask(&admin, "CreateTable", &schema(table)).0, 200);
    }
    assert_eq!(ask(&reader, "ListTables", &json!({})).1, json!({ "TableNames": ["Shop"] }));
    let item = json!({ "id": { "S": "milk" } });
    let put = |table| json!({ "TableName": table, "Item": item });
    let get = |table| json!({ "TableName": table, "Key": item });
    let puts = json!([{ "PutRequest": { "Item": item } }]);
    let gets = json!({ "Keys": [item] });
    let by_arn = |table| json!({ "ResourceArn": format!("arn:aws:dynamodb:r:1:table/{table}") });
    let both = |each: &Value| json!({ "RequestItems": { "Shop": each, "Staff": each } });
    for (who, operation, request) in [
        (&reader, "PutItem", put("Shop")),
        (&reader, "UpdateItem", get("Shop")),
        (&reader, "DeleteItem", get("Shop")),
        (&reader, "BatchWriteItem", json!({ "RequestItems": { "Shop": puts } })),
        (&reader, "GetItem", get("Staff")),
        (&reader, "Scan", json!({ "TableName": "Staff" })),
        (&reader, "BatchGetItem", both(&gets)),
        (&writer, "PutItem", put("Staff")),
        (&writer, "BatchWriteItem", both(&puts)),
        (&writer, "CreateTable", schema("Shops")),
        (&writer, "DeleteTable", json!({ "TableName": "Shop" })),
        (&writer, "UpdateTimeToLive", json!({ "TableName": "Shop" })),
        (&writer, "UpdateTable", json!({ "TableName": "Shop" })),
        (&writer, "TagResource", by_arn("Shop")),
        (&writer, "UntagResource", by_arn("Shop")),
        (&reader, "ListTagsOfResource", by_arn("Staff")),
        // The denial comes before any other error.
        (&reader, "GetItem", json!({ "TableName": "Missing", "Key": 1, "Unknown": 1 })),
    ] {
        let (_, answer) = ask(who, operation, &request);
        assert!(answer.to_string().contains("AccessDenied"), "{operation} {request}: {answer}");
    }
    // Parsed, this body would exceed the node's memory budget. It must be refused unparsed, which
    // shows in the error: it names neither the table nor the unknown field.
    let body = format!(r#"{{"TableName":"Staff","x":[{}0]}}"#, r#"{"":0},"#.repeat(500_000));
    let swelling = format!(
        "POST / HTTP/1.1\r\nhost: {web}\r\nconnection: close\r\ncontent-length: {}\r\n\
         x-amz-target: DynamoDB_20120810.GetItem\r\nauthorization: Bearer {}.{}\r\n\r\n{body}",
        body.len(),
        reader.0,
        reader.1,
    );
    let (status, answer) = exchange(web, &swelling);
    assert!(status == 400 && answer.to_string().contains("1000000 JSON values"), "{answer}");
    assert_eq!(ask(&reader, "GetItem", &get("Shop")), (200, json!({})), "nothing was stored");
    assert_eq!(ask(&writer, "PutItem", &put("Shop")).0, 200);
    assert_eq!(ask(&reader, "GetItem", &get("Shop")).1["Item"], item);
}

/// Makes a certificate in `directory/certs`, and returns its directory.
pub(crate) fn certificate(dir: &Path, role: &str, name: &str) -> String {
    let certs = dir.join("certs").display().to_string();
    let (code, said) = cartwheel(&["cert", role, name, "--dir", &certs]);
    assert_eq!(code, 0, "{said}");
    format!("{certs}/{name}")
}

#[test]
fn tls_node_authorizes_certificates_of_its_ca_by_role() {
    let dir = tempfile::tempdir();
    let elsewhere = tempfile::tempdir();
    let dir = dir.expect("a directory");
    let elsewhere = elsewhere.expect("a directory");
    let made = |role| certificate(dir.path(), role, role);
    let [node, admin, client] = ["node", "admin", "client"].map(made);
    let stranger = certificate(elsewhere.path(), "admin", "stranger");
    let (address, _reserved) = reserve();
    let (web, _too) = reserve();
    let data = dir.path().join("n1").display().to_string();
    let serve = ["serve", "--data", &data, "--name", "n1", "--tls", &node, "--join"];
    let places = ["--listen", &address, "--http", &web, "--free-space-reserve", "0B"];
    let _node = Running::start(&[&serve[..], &places].concat(), dir.path());

    until(&["init", &address], "requires TLS");
    let as_who = |tls: &str, arguments: &[&str]| {
        cartwheel(&[arguments, &["--tls", tls, "--timeout", "3s"]].concat())
    };
    let (code, said) = as_who(&client, &["init", &address]);
    assert!(code == 1 && said.contains("admin.cartwheel.internal"), "{code}: {said}");
    let (code, said) = as_who(&stranger, &["init", &address]);
    assert!(code == 255 && said.contains("TLS handshake with"), "{code}: {said}");
    let (code, said) = as_who(&admin, &["init", &address]);
    assert_eq!(code, 0, "{said}");

    let put = ["put", "colour", "red", "-w", "1", "--node", &address];
    assert_eq!(as_who(&client, &put).0, 0);
    assert_eq!(as_who(&stranger, &put).0, 255);
    let weight = ["member", "weight", "n1", "2", "--node", &address];
    let (code, said) = as_who(&client, &weight);
    assert!(code == 1 && said.contains("admin.cartwheel.internal"), "{code}: {said}");
    assert_eq!(as_who(&admin, &weight).0, 0);
    let record = "ff".repeat(18);
    for reserved in [
        &["access-key", "list"][..],
        &["get", "table/Orders", "--bucket", "system"],
        &["get", "--key-hex", &record],
        &["put", "--key-hex", &record, "junk"],
        &["get", "--key-hex", &record, "--bucket", "carts"],
    ] {
        let (code, said) = as_who(&client, &[reserved, &["--node", &address]].concat());
        assert!(code == 1 && said.contains("forbidden"), "{code}: {said}");
    }

    let authority = dir.path().join("certs/ca.crt");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let answer = runtime.expect("a runtime").block_on(ask_with_tls(&web, &authority));
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
}

/// Asks for the console as a browser does that knows the authority and no access key.
async fn ask_with_tls(address: &str, authority: &Path) -> String {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority).expect("a certificate")).expect("a root");
    #[expect(deprecated, reason = "as in cartwheel_rpc::tls")]
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect(address).await.expect("it listens");
    let name = ServerName::try_from("localhost").expect("a name");
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    let mut stream = stream.expect("the certificate is good for the host");
    let request = format!("GET / HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it takes a request");
    let mut answer = String::new();
    // A server may end without a last word of TLS.
    let _ = stream.read_to_string(&mut answer).await;
    answer
}

#[test]
fn without_a_certificate_a_node_listens_on_loopback_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("x").display().to_string();
    for place in ["--listen", "--http"] {
        let exposed = ["serve", "--data", &data, "--name", "x", place, "0.0.0.0:0"];
        let (code, said) = cartwheel(&exposed);
        assert!(code == 254 && said.contains("expected a loopback address"), "{code}: {said}");
    }
    let (code, said) = cartwheel(&["serve", "--data", &data, "--name", "x", "--tls", "nowhere"]);
    assert!(code == 254 && said.contains("nowhere/tls.crt"), "{code}: {said}");
    assert!(!dir.path().join("x").exists(), "no store is made for a wrong command");
}
