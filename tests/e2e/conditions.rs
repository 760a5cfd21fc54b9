//! Table modes, and the request fields that atomic tables add: conditions and their legacy forms.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    dynamodb::{ask, http, post, schema},
    sort_keys::run,
};

const TAG: &str = "cartwheel:mode = atomic";

pub(crate) fn mode_tags(mode: &str) -> Value {
    json!([{ "Key": "cartwheel:mode", "Value": mode }])
}

/// Returns the union of two objects.
fn with(mut request: Value, more: &Value) -> Value {
    for (name, value) in more.as_object().expect("an object") {
        request[name] = value.clone();
    }
    request
}

/// Returns the request that creates a table with the keys `id` and `line`.
fn sorted_schema(table: &str) -> Value {
    let mut request = schema(table);
    for (field, element) in [
        ("KeySchema", json!({ "AttributeName": "line", "KeyType": "RANGE" })),
        ("AttributeDefinitions", json!({ "AttributeName": "line", "AttributeType": "S" })),
    ] {
        request[field].as_array_mut().expect("a list").push(element);
    }
    request
}

/// Sends a request that must fail with the exception `kind`, and returns the error.
fn error(node: SocketAddr, operation: &str, request: &Value, kind: &str) -> Value {
    let (status, answer) = post(node, operation, "accept: */*", request);
    let is_kind = answer["__type"].as_str().is_some_and(|name| name.ends_with(kind));
    assert!(status == 400 && is_kind, "{operation}: expected {kind}, not {status} {answer}");
    answer
}

/// Sends an invalid request, and checks that the error's message contains `why`.
fn assert_refused(node: SocketAddr, operation: &str, request: &Value, why: &str) {
    let message = error(node, operation, request, "ValidationException")["message"].to_string();
    assert!(message.contains(why), "{operation}: expected {why:?} in {message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_and_conditional_writes() {
    let options = [("http", "127.0.0.1:0"), ("atomic-prefix", "Locks"), ("atomic-prefix", "Ids")];
    let cluster = TestCluster::start_with(3, &options).await;
    run(&cluster, "wait");
    let [first, second] = [0, 1].map(|node| http(&cluster, node));
    check_mode_is_chosen_once(first, second);
    check_available_table_names_the_tag(first);

    ask(first, "CreateTable", &sorted_schema("LocksSorted"));
    for (table, key) in [
        ("Locks", json!({ "id": { "S": "a" } })),
        ("LocksSorted", json!({ "id": { "S": "a" }, "line": { "S": "1" } })),
    ] {
        check_conditions([first, second], table, &key);
        check_legacy_fields(first, table, &key);
        check_item_size(first, table, &key);
    }
}

fn check_mode_is_chosen_once(first: SocketAddr, second: SocketAddr) {
    for (table, tags, mode, listed) in [
        ("Plain", json!([]), "available", json!([])),
        ("Tagged", mode_tags("atomic"), "atomic", mode_tags("atomic")),
        ("Locks", json!([]), "atomic", json!([])),
        ("IdsOfOrders", json!([]), "atomic", json!([])),
        ("LocksLog", mode_tags("available"), "available", mode_tags("available")),
    ] {
        let created = ask(first, "CreateTable", &with(schema(table), &json!({ "Tags": tags })));
        let arn = json!({ "ResourceArn": created["TableDescription"]["TableArn"] });
        assert_eq!(arn.to_string().contains(":cartwheel-atomic:"), mode == "atomic", "{arn}");
        assert_eq!(ask(second, "ListTagsOfResource", &arn)["Tags"], listed, "{table}");

        let tagging = |mode| with(arn.clone(), &json!({ "Tags": mode_tags(mode) }));
        let untagging = with(arn.clone(), &json!({ "TagKeys": ["cartwheel:mode"] }));
        ask(second, "TagResource", &tagging(mode));
        assert_eq!(ask(second, "ListTagsOfResource", &arn)["Tags"], mode_tags(mode), "{table}");
        ask(second, "UntagResource", &untagging);
        assert_eq!(ask(second, "ListTagsOfResource", &arn)["Tags"], json!([]), "{table}");
        let other = if mode == "atomic" { "available" } else { "atomic" };
        assert_refused(second, "TagResource", &tagging(other), "never changes");
        let described = ask(first, "DescribeTable", &json!({ "TableName": table }));
        assert_eq!(described["Table"]["CartwheelMode"], mode, "{table}");
    }
}

fn check_available_table_names_the_tag(node: SocketAddr) {
    let key = json!({ "id": { "S": "a" } });
    let by_key = json!({ "TableName": "Plain", "Key": key });
    let put = json!({ "TableName": "Plain", "Item": key });
    for condition in [
        json!({ "ConditionExpression": "attribute_not_exists(id)" }),
        json!({ "Expected": { "id": { "Exists": false } } }),
    ] {
        assert_refused(node, "PutItem", &with(put.clone(), &condition), TAG);
        for operation in ["UpdateItem", "DeleteItem"] {
            assert_refused(node, operation, &with(by_key.clone(), &condition), TAG);
        }
    }
    let updates = json!({ "AttributeUpdates": { "n": { "Value": { "N": "1" } } } });
    assert_refused(node, "UpdateItem", &with(by_key.clone(), &updates), TAG);
    assert_eq!(ask(node, "GetItem", &with(by_key, &json!({ "ConsistentRead": true }))), json!({}));

    ask(node, "CreateTable", &sorted_schema("Sorted"));
    let item = with(key, &json!({ "line": { "S": "1" }, "text": { "S": "x".repeat(9_000) } }));
    assert_refused(node, "PutItem", &json!({ "TableName": "Sorted", "Item": item }), TAG);
}

fn check_conditions([first, second]: [SocketAddr; 2], table: &str, key: &Value) {
    const FAILED: &str = "ConditionalCheckFailedException";
    let version = |number: u32| with(key.clone(), &json!({ "v": { "N": number.to_string() } }));
    let by_key = json!({ "TableName": table, "Key": key });
    let if_version = |number: u32| {
        let values = json!({ ":v": { "N": number.to_string() } });
        let fields =
            json!({ "ConditionExpression": "v = :v", "ExpressionAttributeValues": values });
        with(by_key.clone(), &fields)
    };
    let old_on_failure = json!({ "ReturnValuesOnConditionCheckFailure": "ALL_OLD" });

    // A missing item has no attributes, not even its key.
    let touch = with(by_key.clone(), &json!({ "ConditionExpression": "attribute_exists(id)" }));
    let failure = error(first, "UpdateItem", &with(touch, &old_on_failure), FAILED);
    assert_eq!(failure.get("Item"), None);

    let create = json!({
        "TableName": table,
        "Item": version(1),
        "ConditionExpression": "attribute_not_exists(#id)",
        "ExpressionAttributeNames": { "#id": "id" },
    });
    ask(first, "PutItem", &create);
    assert_eq!(error(second, "PutItem", &create, FAILED).get("Item"), None);
    assert_eq!(
        error(second, "PutItem", &with(create, &old_on_failure), FAILED)["Item"],
        version(1)
    );

    let double = |wanted: &str| json!({ "UpdateExpression": "ADD v :v", "ReturnValues": wanted });
    for (node, before, wanted, returned) in [
        (second, 1, "ALL_NEW", version(2)),
        (first, 2, "ALL_OLD", version(2)),
        (second, 4, "UPDATED_NEW", json!({ "v": { "N": "8" } })),
        (first, 8, "UPDATED_OLD", json!({ "v": { "N": "8" } })),
    ] {
        let update = with(if_version(before), &double(wanted));
        assert_eq!(ask(node, "UpdateItem", &update)["Attributes"], returned, "{wanted}");
        error(node, "UpdateItem", &update, FAILED);
    }

    let failure = error(first, "DeleteItem", &with(if_version(8), &old_on_failure), FAILED);
    assert_eq!(failure["Item"], version(16));
    let delete = with(if_version(16), &json!({ "ReturnValues": "ALL_OLD" }));
    assert_eq!(ask(second, "DeleteItem", &delete)["Attributes"], version(16));
    assert_eq!(ask(first, "GetItem", &by_key), json!({}));
}

fn check_legacy_fields(node: SocketAddr, table: &str, key: &Value) {
    let one = json!({ "N": "1" });
    let request = |fields: &Value| {
        with(json!({ "TableName": table, "Key": key, "ReturnValues": "ALL_NEW" }), fields)
    };
    let updates = json!({
        "n": { "Action": "ADD", "Value": one },
        "list": { "Action": "ADD", "Value": { "L": [one] } },
        "put": { "Value": one },
    });
    let expected = json!({ "id": { "Exists": false }, "n": { "Value": one } });
    let both = request(&json!({ "AttributeUpdates": updates, "Expected": expected }));
    let either = with(both.clone(), &json!({ "ConditionalOperator": "OR" }));
    error(node, "UpdateItem", &both, "ConditionalCheckFailedException");
    ask(node, "UpdateItem", &either);
    ask(node, "UpdateItem", &either);
    error(node, "UpdateItem", &either, "ConditionalCheckFailedException");
    let remove = request(&json!({
        "AttributeUpdates": { "put": { "Action": "DELETE" } },
        "Expected": { "n": { "ComparisonOperator": "GT", "AttributeValueList": [one] } },
    }));
    let item = with(key.clone(), &json!({ "n": { "N": "2" }, "list": { "L": [one, one] } }));
    assert_eq!(ask(node, "UpdateItem", &remove)["Attributes"], item);

    for (fields, why) in [
        (json!({ "Expected": { "n": { "Exists": true } } }), "Value must be provided"),
        (json!({ "Expected": { "n": { "Exists": false, "Value": one } } }), "Exists is false"),
        (json!({ "Expected": expected, "UpdateExpression": "REMOVE n" }), "Can not use both"),
        (json!({ "AttributeUpdates": { "id": { "Value": one } } }), "part of the key"),
        (json!({ "AttributeUpdates": { "n": { "Action": "ADD" } } }), "Only DELETE"),
        (json!({ "ConditionExpression": "if_not_exists(a, n) = n" }), "not allowed"),
        (json!({ "ConditionExpression": format!("n IN ({}n)", "n, ".repeat(100)) }), "at most 100"),
    ] {
        assert_refused(node, "UpdateItem", &request(&fields), why);
    }
}

fn check_item_size(node: SocketAddr, table: &str, key: &Value) {
    let text = |bytes: usize| json!({ "S": "x".repeat(bytes) });
    let item = with(key.clone(), &json!({ "text": text(399 << 10) }));
    ask(node, "PutItem", &json!({ "TableName": table, "Item": item }));
    let by_key = json!({ "TableName": table, "Key": key });
    let grow = json!({ "AttributeUpdates": { "more": { "Value": text(1 << 10) } } });
    assert_refused(node, "UpdateItem", &with(by_key.clone(), &grow), "Item size has exceeded");
    assert!(ask(node, "GetItem", &by_key)["Item"] == item, "{table}: the large item has changed");
}
