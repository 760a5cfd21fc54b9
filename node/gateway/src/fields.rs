//! The operations of the DynamoDB API, and the request fields that each accepts (rule G3).
//!
//! A field that is not listed here is refused by name, so no request is served as if the field had
//! not been sent. A field for an unsupported feature is accepted only with a value that turns the
//! feature off, because SDKs and OpenTofu send those. Whoever lists a field as `Any` must also
//! implement it.

use serde::{
    Deserialize,
    de::value::{Error as NameError, StrDeserializer},
};
use serde_json::Value as Json;

use self::Rule::{Any, Each, Object, Off, OneOf};
use crate::{
    access::Right,
    error::{ApiError, Kind, Result},
};

/// A supported operation, named as in the API.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq)]
pub(crate) enum Operation {
    CreateTable,
    UpdateTable,
    DeleteTable,
    DescribeTable,
    ListTables,
    UpdateTimeToLive,
    DescribeTimeToLive,
    UpdateContinuousBackups,
    DescribeContinuousBackups,
    TagResource,
    UntagResource,
    ListTagsOfResource,
    GetItem,
    PutItem,
    UpdateItem,
    DeleteItem,
    Query,
    Scan,
    BatchGetItem,
    BatchWriteItem,
}

/// The values that a field may have. Its handler checks their types.
#[derive(Clone, Copy, Debug)]
enum Rule {
    /// The handler validates and implements it.
    Any,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// An object with fields from these lists.
    Object(&'static [Fields]),
    /// A list or map whose elements follow a rule.
    Each(&'static Self),
    /// An unsupported feature: only a value that [`is_off`] is accepted. The text is the reason.
    Off(&'static str),
}

type Fields = &'static [(&'static str, Rule)];

/// The prefix of every operation's name in the `X-Amz-Target` header.
const TARGET_PREFIX: &str = "DynamoDB_20120810.";

const NO_TRANSACTIONS: &str = "there are no transactions, not even on atomic tables";
const NO_INDEXES: &str = "there are no indexes";
const NO_STREAMS: &str = "there are no streams";
const NO_GLOBAL_TABLES: &str = "there are no global tables";
const NO_ENCRYPTION: &str = "there is no encryption at rest; encrypt the nodes' disks";
const NO_RECOVERY: &str = "there is no point-in-time recovery; use cartwheel backup";
const NO_QUOTAS: &str = "throughput is not limited";

const TABLE: Fields = &[("TableName", Any)];
const CAPACITY: Fields = &[("ReturnConsumedCapacity", OneOf(&["INDEXES", "TOTAL", "NONE"]))];
/// DynamoDB too returns these metrics only for tables with a local secondary index.
const METRICS: Fields = &[("ReturnItemCollectionMetrics", OneOf(&["SIZE", "NONE"]))];
const TAGS: Fields = &[("Tags", Each(&Object(&[&[("Key", Any), ("Value", Any)]])))];

const SETTINGS: Fields = &[
    ("DeletionProtectionEnabled", Any),
    ("BillingMode", OneOf(&["PROVISIONED", "PAY_PER_REQUEST"])),
    ("TableClass", OneOf(&["STANDARD", "STANDARD_INFREQUENT_ACCESS"])),
    (
        "ProvisionedThroughput",
        Object(&[&[("ReadCapacityUnits", Any), ("WriteCapacityUnits", Any)]]),
    ),
    ("WarmThroughput", Object(&[&[("ReadUnitsPerSecond", Any), ("WriteUnitsPerSecond", Any)]])),
    ("OnDemandThroughput", Off(NO_QUOTAS)),
    ("StreamSpecification", Off(NO_STREAMS)),
    ("SSESpecification", Off(NO_ENCRYPTION)),
    ("GlobalTableSettingsReplicationMode", Off(NO_GLOBAL_TABLES)),
];
const CREATE_TABLE: Fields = &[
    ("KeySchema", Each(&Object(&[&[("AttributeName", Any), ("KeyType", Any)]]))),
    ("AttributeDefinitions", Each(&Object(&[&[("AttributeName", Any), ("AttributeType", Any)]]))),
    ("GlobalSecondaryIndexes", Off(NO_INDEXES)),
    ("LocalSecondaryIndexes", Off(NO_INDEXES)),
    ("VectorIndexes", Off(NO_INDEXES)),
    ("GlobalTableSourceArn", Off(NO_GLOBAL_TABLES)),
    ("ResourcePolicy", Off("there are no resource policies; use access keys")),
];
const UPDATE_TABLE: Fields = &[
    ("AttributeDefinitions", Off(NO_INDEXES)),
    ("GlobalSecondaryIndexUpdates", Off(NO_INDEXES)),
    ("VectorIndexUpdates", Off(NO_INDEXES)),
    ("ReplicaUpdates", Off(NO_GLOBAL_TABLES)),
    ("GlobalTableWitnessUpdates", Off(NO_GLOBAL_TABLES)),
    ("MultiRegionConsistency", Off(NO_GLOBAL_TABLES)),
];
const TIME_TO_LIVE: Fields =
    &[("TimeToLiveSpecification", Object(&[&[("Enabled", Any), ("AttributeName", Any)]]))];

const READ: Fields = &[
    ("ConsistentRead", Any),
    ("ProjectionExpression", Any),
    ("AttributesToGet", Any),
    ("ExpressionAttributeNames", Any),
];
const PAGE: Fields = &[
    ("Select", Any),
    ("Limit", Any),
    ("ExclusiveStartKey", Any),
    ("FilterExpression", Any),
    ("ExpressionAttributeValues", Any),
    ("ConditionalOperator", OneOf(&["AND", "OR"])),
    ("IndexName", Off(NO_INDEXES)),
];
const COMPARISON: Fields = &[("ComparisonOperator", Any), ("AttributeValueList", Any)];
const LEGACY_CONDITIONS: Rule = Each(&Object(&[COMPARISON]));
const QUERY: Fields = &[
    ("KeyConditionExpression", Any),
    ("ScanIndexForward", Any),
    ("KeyConditions", LEGACY_CONDITIONS),
    ("QueryFilter", LEGACY_CONDITIONS),
];
const SCAN: Fields = &[("Segment", Any), ("TotalSegments", Any), ("ScanFilter", LEGACY_CONDITIONS)];

const KEY: Fields = &[("Key", Any)];
const ITEM: Fields = &[("Item", Any)];
const EXPECTATION: Fields = &[("Value", Any), ("Exists", Any)];
const WRITE: Fields = &[
    ("ReturnValues", Any),
    ("ConditionExpression", Any),
    ("ExpressionAttributeNames", Any),
    ("ExpressionAttributeValues", Any),
    ("Expected", Each(&Object(&[COMPARISON, EXPECTATION]))),
    ("ConditionalOperator", OneOf(&["AND", "OR"])),
    ("ReturnValuesOnConditionCheckFailure", OneOf(&["ALL_OLD", "NONE"])),
];
const UPDATE: Fields = &[
    ("UpdateExpression", Any),
    ("AttributeUpdates", Each(&Object(&[&[("Action", Any), ("Value", Any)]]))),
];
const BATCH_GET: Fields = &[("RequestItems", Each(&Object(&[&[("Keys", Any)], READ])))];
const BATCH_WRITE: Fields = &[(
    "RequestItems",
    Each(&Each(&Object(&[&[("PutRequest", Object(&[ITEM])), ("DeleteRequest", Object(&[KEY]))]]))),
)];

impl Operation {
    /// Returns the operation that an `X-Amz-Target` header names.
    ///
    /// # Errors
    /// The operation is unknown or unsupported.
    pub(crate) fn from_target(target: &str) -> Result<Self> {
        let name = target.strip_prefix(TARGET_PREFIX).unwrap_or_default();
        let why = match name {
            "TransactGetItems" | "TransactWriteItems" | "ExecuteTransaction" => NO_TRANSACTIONS,
            "ExecuteStatement" | "BatchExecuteStatement" => "there is no PartiQL",
            "DescribeLimits" => NO_QUOTAS,
            _ => {
                return Self::deserialize(StrDeserializer::<NameError>::new(name)).map_err(|_| {
                    ApiError::new(Kind::UnknownOperation, format!("{target:?} is not supported"))
                });
            }
        };
        Err(ApiError::invalid(format!("{name}: {why}")))
    }

    /// Returns the right that the operation needs to each table that it names.
    pub(crate) fn right(self) -> Right {
        self.definition().0
    }

    /// Checks the fields of a request, and removes those that are `null`, which means absent.
    ///
    /// # Errors
    /// A field is unknown, or asks for an unsupported feature. The message names it.
    pub(crate) fn check_fields(self, request: &mut Json) -> Result<()> {
        Object(self.definition().1).check("", request)
    }

    fn definition(self) -> (Right, &'static [Fields]) {
        match self {
            Self::CreateTable => (Right::Admin, &[TABLE, CREATE_TABLE, SETTINGS, TAGS]),
            Self::UpdateTable => (Right::Admin, &[TABLE, SETTINGS, UPDATE_TABLE]),
            Self::DeleteTable => (Right::Admin, &[TABLE]),
            Self::DescribeTable | Self::DescribeTimeToLive | Self::DescribeContinuousBackups => {
                (Right::Read, &[TABLE])
            }
            Self::ListTables => {
                (Right::Read, &[&[("ExclusiveStartTableName", Any), ("Limit", Any)]])
            }
            Self::UpdateTimeToLive => (Right::Admin, &[TABLE, TIME_TO_LIVE]),
            Self::UpdateContinuousBackups => {
                (Right::Admin, &[TABLE, &[("PointInTimeRecoverySpecification", Off(NO_RECOVERY))]])
            }
            Self::TagResource => (Right::Admin, &[&[("ResourceArn", Any)], TAGS]),
            Self::UntagResource => (Right::Admin, &[&[("ResourceArn", Any), ("TagKeys", Any)]]),
            Self::ListTagsOfResource => {
                (Right::Read, &[&[("ResourceArn", Any), ("NextToken", Off("there is one page"))]])
            }
            Self::GetItem => (Right::Read, &[TABLE, KEY, READ, CAPACITY]),
            Self::PutItem => (Right::Write, &[TABLE, ITEM, WRITE, CAPACITY, METRICS]),
            Self::UpdateItem => (Right::Write, &[TABLE, KEY, WRITE, UPDATE, CAPACITY, METRICS]),
            Self::DeleteItem => (Right::Write, &[TABLE, KEY, WRITE, CAPACITY, METRICS]),
            Self::Query => (Right::Read, &[TABLE, QUERY, PAGE, READ, CAPACITY]),
            Self::Scan => (Right::Read, &[TABLE, SCAN, PAGE, READ, CAPACITY]),
            Self::BatchGetItem => (Right::Read, &[BATCH_GET, CAPACITY]),
            Self::BatchWriteItem => (Right::Write, &[BATCH_WRITE, CAPACITY, METRICS]),
        }
    }
}

impl Rule {
    /// Checks the value of the field `name`.
    fn check(self, name: &str, value: &mut Json) -> Result<()> {
        match (self, value) {
            (Any, _) => Ok(()),
            (OneOf(allowed), Json::String(text)) if allowed.contains(&text.as_str()) => Ok(()),
            (OneOf(allowed), _) => {
                Err(ApiError::invalid(format!("{name}: expected one of {}", allowed.join(", "))))
            }
            (Off(_), value) if is_off(value) => Ok(()),
            (Off(why), _) => Err(ApiError::invalid(format!("{name}: {why}"))),
            (Each(rule), Json::Array(list)) => {
                list.iter_mut().try_for_each(|element| rule.check(name, element))
            }
            (Each(rule), Json::Object(map)) => {
                map.values_mut().try_for_each(|element| rule.check(name, element))
            }
            (Object(lists), Json::Object(object)) => {
                object.retain(|_, value| !value.is_null());
                object.iter_mut().try_for_each(|(field, value)| {
                    let known = lists.iter().copied().flatten().find(|(known, _)| known == field);
                    let (_, rule) = known.ok_or_else(|| unknown_field(name, field, lists))?;
                    rule.check(field, value)
                })
            }
            // Serde would read a list as a struct's fields in order, past these checks.
            (Each(_) | Object(_), _) => {
                let name = if name.is_empty() { "the request" } else { name };
                let expected = if matches!(self, Each(_)) { "a list or map" } else { "an object" };
                Err(ApiError::new(Kind::Serialization, format!("{name}: expected {expected}")))
            }
        }
    }
}

/// Returns whether a value turns its feature off: an empty list, map or string, or an object that
/// has a false `…Enabled` switch or only limits of -1, which means unlimited.
fn is_off(value: &Json) -> bool {
    const SWITCHES: [&str; 3] = ["Enabled", "StreamEnabled", "PointInTimeRecoveryEnabled"];
    match value {
        Json::Null => true,
        Json::String(text) => text.is_empty(),
        Json::Array(list) => list.is_empty(),
        Json::Object(object) => {
            SWITCHES.iter().any(|switch| value[*switch] == false)
                || object.values().all(|value| value.is_null() || *value == -1)
        }
        Json::Bool(_) | Json::Number(_) => false,
    }
}

fn unknown_field(parent: &str, field: &str, lists: &[Fields]) -> ApiError {
    let supported = lists.iter().copied().flatten().filter(|(_, rule)| !matches!(rule, Off(_)));
    let supported: Vec<&str> = supported.map(|(name, _)| *name).collect();
    let place = if parent.is_empty() { "this operation" } else { parent };
    ApiError::invalid(format!("{field}: unknown field; {place} accepts {}", supported.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Operation::*;

    #[test]
    fn unknown_and_unsupported_fields_are_refused_by_name_at_every_level() {
        let put = json!({ "PutRequest": { "Item": {}, "ConditionExpression": "a = b" } });
        let gets = json!({ "T": { "Keys": [], "FilterExpression": "a = b" } });
        let recovery = json!({ "PointInTimeRecoveryEnabled": true });
        for (operation, field, value, named) in [
            (GetItem, "ConsistantRead", json!(true), "ConsistantRead: unknown field"),
            (GetItem, "ReturnConsumedCapacity", json!("ALL"), "INDEXES, TOTAL, NONE"),
            (PutItem, "UpdateExpression", json!("SET a = b"), "UpdateExpression: unknown"),
            (PutItem, "Expected", json!({ "a": { "Exist": false } }), "Exist: unknown"),
            (Scan, "ScanIndexForward", json!(false), "ScanIndexForward: unknown"),
            (Scan, "ScanFilter", json!({ "a": { "Exists": true } }), "Exists: unknown"),
            (Query, "Segment", json!(0), "Segment: unknown"),
            (BatchWriteItem, "RequestItems", json!({ "T": [put] }), "PutRequest accepts Item"),
            (BatchGetItem, "RequestItems", gets, "FilterExpression: unknown"),
            (CreateTable, "SSESpecification", json!({ "Enabled": true }), "SSESpecification"),
            (CreateTable, "SSESpecification", json!({ "SSEType": "KMS" }), "SSESpecification"),
            (CreateTable, "OnDemandThroughput", json!({ "MaxReadRequestUnits": 5 }), "OnDemand"),
            (CreateTable, "ResourcePolicy", json!("{}"), "ResourcePolicy"),
            (CreateTable, "Tags", json!([["team", "shop"]]), "Tags: expected an object"),
            (UpdateTable, "StreamSpecification", json!({ "StreamEnabled": true }), "no streams"),
            (UpdateTable, "Tags", json!([]), "Tags: unknown"),
            (UpdateContinuousBackups, "PointInTimeRecoverySpecification", recovery, "backup"),
        ] {
            let error = operation.check_fields(&mut json!({ field: value })).expect_err(field);
            assert!(error.message.contains(named), "{operation:?}: {error}");
        }
    }

    #[test]
    fn values_that_turn_a_feature_off_are_accepted() {
        let mut request = json!({
            "GlobalSecondaryIndexes": [],
            "StreamSpecification": { "StreamEnabled": false, "StreamViewType": "" },
            "SSESpecification": { "Enabled": false },
            "OnDemandThroughput": { "MaxReadRequestUnits": -1, "MaxWriteRequestUnits": -1 },
            "ResourcePolicy": "",
        });
        assert_eq!(CreateTable.check_fields(&mut request), Ok(()));
        let mut request = json!({ "Expected": {}, "ReturnValues": null, "Future": null });
        assert_eq!(PutItem.check_fields(&mut request), Ok(()));
        assert_eq!(request, json!({ "Expected": {} }));
    }
}
