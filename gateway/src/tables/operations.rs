//! Operations on tables.

use cartwheel_client::{Options, Resolver};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::{CATALOGUE, Catalogue, CatalogueResolver, Settings, Table, not_found, schema::Schema};
use crate::{
    Gateway,
    access::Caller,
    api::parse,
    cached::CACHE_TTL,
    error::{ApiError, Kind, Result},
    storage::Moment,
};

/// The most names in one answer of `ListTables`.
const MAX_NAMES: usize = 100;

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
        let settings = Settings::of_new_table(&request)?;
        let CreateTable { table_name: name, schema } = parse(request)?;
        check_name(&name)?;
        let (partition, sort) = schema.keys()?;
        let in_use = || ApiError::new(Kind::InUse, format!("Table already exists: {name}"));
        // An application that creates its tables at every start must start beside any node.
        let known = self.catalogue(&Options::default()).await?;
        if known.0.get(&name).is_some_and(|table| table.created_s.is_some()) {
            return Err(in_use());
        }
        let mut catalogue = self.catalogue(&strictly()).await?;
        if catalogue.0.get(&name).is_some_and(|table| table.created_s.is_none()) {
            // Other gateways may still write to the one that was deleted. They must have noticed.
            sleep(2 * CACHE_TTL).await;
            catalogue = self.catalogue(&strictly()).await?;
        }
        let before = catalogue.0.get(&name);
        if before.is_some_and(|table| table.created_s.is_some()) {
            return Err(in_use());
        }
        let changed = Moment::after(before.map(|table| table.changed));
        let number = before.map_or(0, |table| table.number + 1);
        let created_s = Some(changed.seconds());
        let table = Table {
            name: name.clone(),
            number,
            changed,
            created_s,
            partition,
            sort,
            expires: None,
            settings,
        };
        catalogue.0.insert(name.clone(), table.clone());
        self.keep(catalogue).await?;
        // Another client may have created it meanwhile.
        let kept = self.catalogue(&strictly()).await?;
        if kept.0.get(&name).is_some_and(|kept| kept.keys().ne(table.keys())) {
            return Err(in_use());
        }
        Ok(json!({ "TableDescription": self.describe(&table) }))
    }

    pub(crate) async fn delete_table(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name: name } = parse(request)?;
        let mut catalogue = self.catalogue(&strictly()).await?;
        let table = catalogue.0.get_mut(&name).filter(|table| table.created_s.is_some());
        let Some(table) = table else { return Err(not_found(&name)) };
        table.check_deletable()?;
        let mut description = self.describe(table);
        description["TableStatus"] = "DELETING".into();
        (table.changed, table.created_s) = (Moment::after(Some(table.changed)), None);
        self.keep(catalogue).await?;
        Ok(json!({ "TableDescription": description }))
    }

    pub(crate) async fn update_time_to_live(&self, request: Json) -> Result<Json> {
        let UpdateTimeToLive { table_name: name, time_to_live_specification: wanted } =
            parse(request)?;
        let mut catalogue = self.catalogue(&strictly()).await?;
        let table = catalogue.0.get_mut(&name).filter(|table| table.created_s.is_some());
        let Some(table) = table else { return Err(not_found(&name)) };
        table.changed = Moment::after(Some(table.changed));
        table.expires = wanted.enabled.then(|| wanted.attribute_name.clone());
        self.keep(catalogue).await?;
        let specification =
            json!({ "Enabled": wanted.enabled, "AttributeName": wanted.attribute_name });
        Ok(json!({ "TimeToLiveSpecification": specification }))
    }

    pub(crate) async fn describe_time_to_live(&self, request: Json) -> Result<Json> {
        let NamedTable { table_name: name } = parse(request)?;
        let description = match self.table(&name).await?.expires {
            Some(attribute) => json!({ "TimeToLiveStatus": "ENABLED", "AttributeName": attribute }),
            None => json!({ "TimeToLiveStatus": "DISABLED" }),
        };
        Ok(json!({ "TimeToLiveDescription": description }))
    }

    pub(super) async fn current_table(&self, name: &str) -> Result<Table> {
        self.table(name).await
    }

    pub(super) async fn change_table(
        &self,
        name: &str,
        change: impl Fn(&mut Table) -> Result<()> + Send + Sync,
    ) -> Result<Table> {
        let mut catalogue = self.catalogue(&strictly()).await?;
        let table = catalogue.0.get_mut(name).filter(|table| table.created_s.is_some());
        let Some(table) = table else { return Err(not_found(name)) };
        table.changed = Moment::after(Some(table.changed));
        change(table)?;
        let table = table.clone();
        self.keep(catalogue).await?;
        Ok(table)
    }

    pub(crate) async fn list_tables(&self, request: Json, caller: &Caller) -> Result<Json> {
        let ListTables { exclusive_start_table_name: after, limit } = parse(request)?;
        let tables = self.catalogue(&Options::default()).await?.0;
        let is_there = |(name, table): &(String, Table)| {
            table.created_s.is_some()
                && caller.sees(name)
                && after.as_ref().is_none_or(|after| name > after)
        };
        let mut names: Vec<String> =
            tables.into_iter().filter(is_there).map(|(name, _)| name).collect();
        let limit = limit.unwrap_or(MAX_NAMES).clamp(1, MAX_NAMES);
        let has_more = names.len() > limit;
        names.truncate(limit);
        let last = names.last().filter(|_| has_more).cloned();
        Ok(match last {
            Some(last) => json!({ "TableNames": names, "LastEvaluatedTableName": last }),
            None => json!({ "TableNames": names }),
        })
    }

    async fn keep(&self, catalogue: Catalogue) -> Result<()> {
        // What another client has changed meanwhile is merged again.
        let change = |known: Option<Catalogue>| {
            CatalogueResolver.merge(known.unwrap_or_default(), catalogue)
        };
        let client = self.client().await?;
        let (written, _) =
            client.update(CATALOGUE, &CatalogueResolver, &strictly(), change).await?;
        self.catalogue.learn(written, &CatalogueResolver).await;
        Ok(())
    }
}

/// The options of changes to the catalogue. A fallback's empty answer would make a table anew that
/// exists, or was deleted (rule Q2).
fn strictly() -> Options {
    Options::default().strict()
}

/// Checks a table's name as DynamoDB does.
fn check_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if (3..=255).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(ApiError::invalid("TableName must have 3 to 255 characters of a-z, A-Z, 0-9, _, - and ."))
}
