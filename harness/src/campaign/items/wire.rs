//! The workloads in DynamoDB's JSON: requests as operations, and items as their elements.
//!
//! An element is a member of the number set `s`, an entry of the list `l`, or a key of the map `m`.
//! In the number `n`, element `e` is the summand 4^`e`, so its digit in base 4 tells how often it
//! counted. With a sort key, two consecutive items share a partition key. A register of
//! `cas-table` is the number `v` of an item.

use std::time::Duration;

use cartwheel_checker::items::{Form, Write};
use serde_json::{Value as Json, json};

use crate::{cluster::AtomicAction, workload::items::MAX_ELEMENTS};

/// The number of items in a page of a scan, small enough that scans have several.
const PAGE_ITEMS: u32 = 25;

/// An operation's name and its request.
pub(super) type Sent = (&'static str, Json);

pub(super) fn create_table(table: &str, is_sorted: bool) -> Sent {
    let keys = &[("id", "HASH"), ("line", "RANGE")][..=usize::from(is_sorted)];
    let schema = keys.iter().map(|(name, role)| json!({ "AttributeName": name, "KeyType": role }));
    let types = keys.iter().map(|(name, _)| json!({ "AttributeName": name, "AttributeType": "N" }));
    let request = json!({
        "TableName": table,
        "KeySchema": schema.collect::<Json>(),
        "AttributeDefinitions": types.collect::<Json>(),
        "BillingMode": "PAY_PER_REQUEST",
    });
    ("CreateTable", request)
}

pub(super) fn create_atomic_table(table: &str, is_sorted: bool) -> Sent {
    let (operation, mut request) = create_table(table, is_sorted);
    request["Tags"] = json!([{ "Key": "cartwheel:mode", "Value": "atomic" }]);
    (operation, request)
}

/// An operation on a register. Even values are written by `PutItem`, and odd ones by `UpdateItem`.
pub(super) fn atomic(table: &str, item: u64, is_sorted: bool, action: AtomicAction) -> Sent {
    let mut request = json!({ "TableName": table });
    let new = match action {
        AtomicAction::Read => return get_item(table, item, is_sorted, true),
        AtomicAction::Write(new) => new,
        AtomicAction::Cas { old, new } => {
            request["ConditionExpression"] = "v = :old".into();
            request["ExpressionAttributeValues"][":old"] = number(old);
            new
        }
    };
    if new % 2 == 0 {
        request["Item"] = key(item, is_sorted);
        request["Item"]["v"] = number(new);
        return ("PutItem", request);
    }
    request["Key"] = key(item, is_sorted);
    request["UpdateExpression"] = "SET v = :new".into();
    request["ExpressionAttributeValues"][":new"] = number(new);
    ("UpdateItem", request)
}

/// Returns a register's value, or `None` if the item has none.
pub(super) fn register(item: &Json) -> Option<i64> {
    parse(&item["v"]["N"])
}

pub(super) fn enable_ttl(table: &str) -> Sent {
    let specification = json!({ "Enabled": true, "AttributeName": "expires" });
    ("UpdateTimeToLive", json!({ "TableName": table, "TimeToLiveSpecification": specification }))
}

pub(super) fn get_item(table: &str, item: u64, is_sorted: bool, is_strict: bool) -> Sent {
    let key = key(item, is_sorted);
    ("GetItem", json!({ "TableName": table, "Key": key, "ConsistentRead": is_strict }))
}

/// The page of a scan that follows the key `after`.
pub(super) fn scan(table: &str, is_strict: bool, after: Option<Json>) -> Sent {
    let mut request =
        json!({ "TableName": table, "ConsistentRead": is_strict, "Limit": PAGE_ITEMS });
    if let Some(after) = after {
        request["ExclusiveStartKey"] = after;
    }
    ("Scan", request)
}

/// A write that returns the item as it was. `epoch` is the Unix time of the history's time 0.
pub(super) fn write(write: &Write, is_sorted: bool, epoch: Duration) -> Sent {
    let element = write.element.unwrap_or_default();
    let set = json!({ "NS": [element.to_string()] });
    let summand = number(4_u128.pow(element));
    let list = json!({ "L": [number(element)] });
    let mut key = key(write.item, is_sorted);
    let mut request = json!({ "TableName": write.table, "ReturnValues": "ALL_OLD" });
    let (expression, values) = match write.form {
        Form::PutItem => {
            key["s"] = set;
            request["Item"] = key;
            return ("PutItem", request);
        }
        Form::DeleteItem => {
            request["Key"] = key;
            return ("DeleteItem", request);
        }
        Form::AddToSet => ("ADD s :v", json!({ ":v": set })),
        Form::AddToNumber => ("ADD n :v", json!({ ":v": summand })),
        Form::Increment => ("SET n = n + :v", json!({ ":v": summand })),
        Form::IncrementOrCreate => {
            ("SET n = if_not_exists(n, :zero) + :v", json!({ ":v": summand, ":zero": number(0) }))
        }
        Form::Append => ("SET l = list_append(l, :v)", json!({ ":v": list })),
        Form::AppendOrCreate => (
            "SET l = list_append(if_not_exists(l, :empty), :v)",
            json!({ ":v": list, ":empty": { "L": [] } }),
        ),
        Form::SetInMap => {
            request["ExpressionAttributeNames"] = json!({ "#k": element.to_string() });
            ("SET m.#k = :v", json!({ ":v": { "BOOL": true } }))
        }
        Form::CreateMap => ("SET m = if_not_exists(m, :v)", json!({ ":v": { "M": {} } })),
        Form::ReplaceNumber => ("SET n = :v", json!({ ":v": summand })),
        Form::ReplaceList => ("SET l = :v", json!({ ":v": list })),
        Form::RemoveMap => ("REMOVE m", Json::Null),
        Form::DeleteFromSet => ("DELETE s :v", json!({ ":v": set })),
        Form::Expire => {
            let expires_ms = epoch.as_millis() as i64 + write.expires_ms.unwrap_or_default();
            ("SET expires = :v", json!({ ":v": number(expires_ms / 1_000) }))
        }
    };
    request["Key"] = key;
    request["UpdateExpression"] = expression.into();
    if !values.is_null() {
        request["ExpressionAttributeValues"] = values;
    }
    ("UpdateItem", request)
}

/// Returns an item's number and elements, or `None` if no write of the workload gives such an item.
pub(super) fn item(item: &Json) -> Option<(u64, Vec<u32>)> {
    let key = item.get("line").or(item.get("id"))?;
    Some((parse(&key["N"])?, elements(item)?))
}

/// Returns an item's elements, each as often as it counts; `None` as for [`item`].
pub(super) fn elements(item: &Json) -> Option<Vec<u32>> {
    let mut elements = Vec::new();
    if let Some(set) = item.get("s") {
        for member in set["NS"].as_array()? {
            elements.push(parse(member)?);
        }
    }
    if let Some(list) = item.get("l") {
        for entry in list["L"].as_array()? {
            elements.push(parse(&entry["N"])?);
        }
    }
    if let Some(map) = item.get("m") {
        for key in map["M"].as_object()?.keys() {
            elements.push(key.parse().ok()?);
        }
    }
    if let Some(number) = item.get("n") {
        let sum: u128 = parse(&number["N"])?;
        for element in 0..=MAX_ELEMENTS {
            let digit = sum / 4_u128.pow(element) % 4;
            elements.extend(std::iter::repeat_n(element, digit as usize));
        }
    }
    elements.sort_unstable();
    Some(elements)
}

/// Formats an error response as `ValidationException: message`.
pub(super) fn error(answer: &Json) -> Option<String> {
    let (_, exception) = answer["__type"].as_str()?.rsplit_once('#')?;
    Some(format!("{exception}: {}", answer["message"].as_str().unwrap_or_default()))
}

fn key(item: u64, is_sorted: bool) -> Json {
    if is_sorted {
        json!({ "id": number(item / 2), "line": number(item) })
    } else {
        json!({ "id": number(item) })
    }
}

fn number(number: impl ToString) -> Json {
    json!({ "N": number.to_string() })
}

fn parse<T: std::str::FromStr>(text: &Json) -> Option<T> {
    text.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_shows_each_element_as_often_as_it_counts() {
        let mut found = json!({
            "id": number(2),
            "line": number(5),
            "s": { "NS": ["1"] },
            "l": { "L": [number(2), number(2)] },
            "m": { "M": { "3": { "BOOL": true } } },
            "n": number(1 + 3 * 4_u128.pow(MAX_ELEMENTS - 1)),
        });
        assert_eq!(item(&found), Some((5, vec![0, 1, 2, 2, 3, 62, 62, 62])));
        found["n"] = number(-1);
        assert_eq!(item(&found), None);
    }
}
