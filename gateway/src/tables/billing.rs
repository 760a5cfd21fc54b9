//! Billing: the throughput and the class that a table was created with.
//!
//! They have no effect here. A table's description repeats them, since tools that keep tables as
//! they were declared would otherwise try to change them again and again.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// The fields of `CreateTable` that tell what DynamoDB would bill.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Billing {
    #[serde(skip_serializing_if = "Option::is_none")]
    provisioned_throughput: Option<Throughput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    table_class: Option<Class>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Throughput {
    read_capacity_units: u64,
    write_capacity_units: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum Class {
    Standard,
    StandardInfrequentAccess,
}

impl Billing {
    /// Adds the fields to a table's description.
    pub(super) fn describe(&self, table: &mut Json) {
        let throughput = self.provisioned_throughput.unwrap_or_default();
        let mode =
            if throughput.read_capacity_units > 0 { "PROVISIONED" } else { "PAY_PER_REQUEST" };
        table["BillingModeSummary"] = json!({ "BillingMode": mode });
        table["ProvisionedThroughput"] = json!(throughput);
        table["ProvisionedThroughput"]["NumberOfDecreasesToday"] = 0.into();
        if let Some(class) = self.table_class {
            table["TableClassSummary"] = json!({ "TableClass": class });
        }
    }
}
