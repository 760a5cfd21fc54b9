//! Operations on tables.

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{Settings, Table, mode::Mode, schema::Schema};
use crate::{
    Gateway,
    access::Caller,
    api::parse,
    error::{ApiError, Result},
};

/// The most names in one answer of `ListTables`.
const MAX_NAMES: usize = 100;
/// The longest name of a time-to-live attribute, in bytes.
const MAX_TTL_NAME_BYTES: usize = 255;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateTable {
    table_name: String,
    #[serde(flatten)]
    schema: Schema,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NamedTable {
    table_name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UpdateTimeToLive {
    table_name: String,
    time_to_live_specification: TimeToLive,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TimeToLive {
    enabled: bool,
    attribute_name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListTables {
    exclusive_start_table_name: Option<String>,
    limit: Option<usize>,
}

impl Gateway {
    pub(crate) async fn create_table(&self, request: Json) -> Result<Json> {
        let mut settings = Settings::of_new_table(&request)?;
        let CreateTable { table_name: name, schema } = parse(request)?;
        check_name(&name)?;
        if self.atomic_prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            let is_default = settings.tags.set_default_mode(Mode::Atomic);
            settings.is_mode_unlisted = is_default && self.wire_version() >= 2;
        }
        let (partition, sort) = schema.keys()?;
        let table = Table { settings, ..Table::new(name, partition, sort, self.now().seconds()) };
        let table = self.add_table(table).await?;
        Ok(json!({ "TableDescription": self.describe(&table) }))
    }

    pub(crate) async fn delete_table(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name: name } = parse(request)?;
        let table = self.remove_table(&name, Table::check_deletable).await?;
        Ok(json!({ "TableDescription": self.describe(&table) }))
    }

    pub(crate) async fn update_time_to_live(&self, request: Json) -> Result<Json> {
        let UpdateTimeToLive { table_name: name, time_to_live_specification: wanted } =
            parse(request)?;
        if !(1..=MAX_TTL_NAME_BYTES).contains(&wanted.attribute_name.len()) {
            let why = format!("AttributeName must have 1 to {MAX_TTL_NAME_BYTES} bytes");
            return Err(ApiError::invalid(why));
        }
        let change = |table: &mut Table| {
            table.expires = wanted.enabled.then(|| wanted.attribute_name.clone());
            Ok(())
        };
        self.change_table(&name, change).await?;
        let specification =
            json!({ "Enabled": wanted.enabled, "AttributeName": wanted.attribute_name });
        Ok(json!({ "TimeToLiveSpecification": specification }))
    }

    pub(crate) async fn describe_time_to_live(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name: name } = parse(request)?;
        let description = match self.current_table(&name).await?.expiry() {
            Some(attribute) => json!({ "TimeToLiveStatus": "ENABLED", "AttributeName": attribute }),
            None => json!({ "TimeToLiveStatus": "DISABLED" }),
        };
        Ok(json!({ "TimeToLiveDescription": description }))
    }

    pub(crate) async fn list_tables(&self, request: Json, caller: &Caller) -> Result<Json> {
        let ListTables { exclusive_start_table_name: after, limit } = parse(request)?;
        let mut names = self.table_names().await?;
        names.retain(|name| caller.sees(name) && after.as_ref().is_none_or(|after| name > after));
        let limit = limit.unwrap_or(MAX_NAMES);
        if !(1..=MAX_NAMES).contains(&limit) {
            return Err(ApiError::invalid(format!("Limit must be between 1 and {MAX_NAMES}")));
        }
        let has_more = names.len() > limit;
        names.truncate(limit);
        let last = names.last().filter(|_| has_more).cloned();
        Ok(match last {
            Some(last) => json!({ "TableNames": names, "LastEvaluatedTableName": last }),
            None => json!({ "TableNames": names }),
        })
    }
}

/// Checks a table's name as DynamoDB does.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if (3..=255).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(ApiError::invalid("TableName must have 3 to 255 characters of a-z, A-Z, 0-9, _, - and ."))
}
