//! Table descriptions and ARNs: `DescribeTable` and `DescribeContinuousBackups`.

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Table;
use crate::{
    Gateway,
    api::parse,
    error::{ApiError, Result},
};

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
        // The SDKs drop fields that they do not know, so the ARN shows the mode too.
        let region = if table.is_atomic() { "cartwheel-atomic" } else { "cartwheel" };
        let mut description = json!({
            "TableName": table.name,
            "TableId": table.id,
            "TableStatus": if table.is_deleting { "DELETING" } else { "ACTIVE" },
            "TableArn": arn(region, &table.name),
            "CreationDateTime": table.created_s,
            "CartwheelMode": table.settings.tags.mode().to_string(),
            "KeySchema": key_schema,
            "AttributeDefinitions": definitions,
            "ItemCount": items,
            "TableSizeBytes": bytes,
        });
        table.settings.describe(&mut description);
        description
    }
}

fn arn(region: &str, table: &str) -> String {
    format!("arn:aws:dynamodb:{region}:000000000000:table/{table}")
}

/// Returns the table name in an ARN. Partition, region and account can be anything, because some
/// tools build the ARN themselves.
///
/// # Errors
/// It is not the ARN of a DynamoDB table.
pub(crate) fn name_in_arn(text: &str) -> Result<&str> {
    let parts: Vec<&str> = text.splitn(6, ':').collect();
    let name = match parts.as_slice() {
        ["arn", _, "dynamodb", _, _, resource] => resource.strip_prefix("table/"),
        _ => None,
    };
    name.ok_or_else(|| {
        let example = arn("cartwheel", "Products");
        ApiError::invalid(format!("ResourceArn: expected a TableArn such as {example}"))
    })
}
