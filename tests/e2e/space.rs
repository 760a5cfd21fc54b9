//! The DynamoDB API on a disk that is short of space.

use serde_json::{Value, json};

use crate::{
    bootstrap::{reserve, until},
    command::cartwheel,
    dynamodb::{ask, create, send},
    running::Running,
};

#[test]
fn items_and_tables_are_deleted_and_swept_below_the_reserve() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = [reserve(), reserve(), reserve()];
    let (web, _reserved) = reserve();
    let node = &ports[0].0;
    let seeds = ports.each_ref().map(|(address, _)| address.as_str()).join(",");
    let start = |free: &str| {
        [0, 1, 2].map(|number| {
            let name = format!("n{number}");
            let data = dir.path().join(&name).display().to_string();
            let http = if number == 0 { &web } else { "127.0.0.1:0" };
            let serve = ["serve", "--data", &data, "--name", &name, "--seed", &seeds, "--join"];
            let places = ["--listen", &ports[number].0, "--http", http];
            let space = ["--free-space-reserve", free];
            Running::start(&[&serve[..], &places, &space].concat(), dir.path())
        })
    };
    let gateway = web.parse().expect("an address");
    let key = |id: &str| json!({ "id": { "S": id } });
    let put = |id: &str| json!({ "TableName": "Products", "Item": key(id) });

    let nodes = start("0B");
    let (code, said) = cartwheel(&["init", node, "--timeout", "60s"]);
    assert_eq!(code, 0, "{said}");
    create(gateway);
    for id in ["milk", "tea"] {
        ask(gateway, "PutItem", &put(id));
    }
    drop(nodes);

    // No disk is as large as this reserve.
    let _nodes = start("1PiB");
    until(&["status", "--node", node], "n0, n1, n2: the disk is short of space");
    let (status, answer) = send(gateway, "PutItem", 1, &put("eggs"));
    assert!(status >= 500 && answer.to_string().contains("short of space"), "{answer}");

    ask(gateway, "DeleteItem", &json!({ "TableName": "Products", "Key": key("milk") }));
    let read = json!({ "TableName": "Products", "Key": key("milk"), "ConsistentRead": true });
    assert_eq!(ask(gateway, "GetItem", &read)["Item"], Value::Null);
    ask(gateway, "DeleteTable", &json!({ "TableName": "Products" }));
    let (code, said) = cartwheel(&["sweep", "--node", node]);
    assert!(code == 0 && said.contains(" 1 keys of dropped tables"), "{said}");
}
