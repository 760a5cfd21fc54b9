//! Table descriptions and ARNs: `DescribeTable` and `DescribeContinuousBackups`.

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Table;
use crate::{
    Gateway,
    api::parse,
    error::{ApiError, Result},
};

/// A table's ARN, up to its name.
const ARN_PREFIX: &str = "arn:aws:dynamodb:cartwheel:000000000000:table/";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NamedTable {
    table_name: String,
}

impl Gateway {
    /// Serves `DescribeTable`.
    pub(crate) async fn describe_table(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name } = parse(request)?;
        let table = self.current_table(&table_name).await?;
        Ok(json!({ "Table": self.describe(&table) }))
    }

    /// Serves `DescribeContinuousBackups`, and the `UpdateContinuousBackups` that disables them.
    pub(crate) async fn describe_continuous_backups(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name } = parse(request)?;
        self.current_table(&table_name).await?;
        Ok(json!({ "ContinuousBackupsDescription": {
            "ContinuousBackupsStatus": "DISABLED",
            "PointInTimeRecoveryDescription": { "PointInTimeRecoveryStatus": "DISABLED" },
        } }))
    }

    /// Returns a table's `TableDescription`.
    pub(crate) fn describe(&self, table: &Table) -> Json {
        let (key_schema, definitions) = table.schema();
        let (items, bytes) = self.table_size(table);
        let mut description = json!({
            "TableName": table.name,
            "TableId": table.id,
            "TableStatus": if table.is_deleting { "DELETING" } else { "ACTIVE" },
            "TableArn": format!("{ARN_PREFIX}{}", table.name),
            "CreationDateTime": table.created_s,
            "CartwheelMode": if table.is_atomic() { "atomic" } else { "available" },
            "KeySchema": key_schema,
            "AttributeDefinitions": definitions,
            "ItemCount": items,
            "TableSizeBytes": bytes,
        });
        table.settings.describe(&mut description);
        description
    }
}

/// Returns the table name in an ARN. Partition, region and account can be anything, because some
/// tools build the ARN themselves.
///
/// # Errors
/// It is not the ARN of a DynamoDB table.
pub(crate) fn name_in_arn(arn: &str) -> Result<&str> {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let name = match parts.as_slice() {
        ["arn", _, "dynamodb", _, _, resource] => resource.strip_prefix("table/"),
        _ => None,
    };
    name.ok_or_else(|| {
        ApiError::invalid(format!("ResourceArn: expected a TableArn such as {ARN_PREFIX}Products"))
    })
}
