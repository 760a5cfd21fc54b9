//! Operations on single items.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::Call,
    conditional::WriteExpressions,
    error::{ApiError, INVALID, Result},
    expression::{Condition, Path, Scope, project, projection},
    items::{ReturnValues, Returns, Write, Written},
    tables::{Place, Table},
    value::{Attributes, bytes_of, check_item},
};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GetItem {
    table_name: String,
    key: Attributes,
    #[serde(flatten)]
    reading: Reading,
}

/// The fields with which gets say how they read.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Reading {
    #[serde(default)]
    consistent_read: bool,
    projection_expression: Option<String>,
    attributes_to_get: Option<Vec<String>>,
    #[serde(default)]
    expression_attribute_names: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PutItem {
    table_name: String,
    item: Attributes,
    #[serde(flatten)]
    returns: Returns,
    #[serde(flatten)]
    expressions: WriteExpressions,
}

/// An `UpdateItem` or `DeleteItem` request.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WriteByKey {
    table_name: String,
    key: Attributes,
    #[serde(flatten)]
    returns: Returns,
    #[serde(flatten)]
    expressions: WriteExpressions,
}

impl Call<'_> {
    pub(crate) async fn get_item(&self, request: Json) -> Result<Json> {
        let GetItem { table_name, key, reading } = parse(request)?;
        let table = self.gateway.table(&table_name).await?;
        let found = self.find(&table, &[table.place(&key)?], &reading).await?.pop();
        Ok(found.map_or_else(|| json!({}), |item| json!({ "Item": item })))
    }

    /// Returns the projections of those items at `places` that exist. Each record is read once.
    pub(crate) async fn find(
        &self,
        table: &Table,
        places: &[Place],
        reading: &Reading,
    ) -> Result<Vec<Attributes>> {
        let mut scope = Scope::new(reading.expression_attribute_names.clone(), BTreeMap::new());
        let text = &reading.projection_expression;
        let names = &reading.attributes_to_get;
        let paths = wanted_paths(text.as_deref(), names.as_deref(), &mut scope)?;
        scope.finish()?;
        let mut sort_keys: BTreeMap<&[u8], Vec<_>> = BTreeMap::new();
        for place in places {
            sort_keys.entry(&place.record).or_default().push(place.sort.as_ref());
        }
        let is_strict = reading.consistent_read;
        let storage = self.storage(table);
        let reads = sort_keys.iter().map(|(record, keys)| storage.find(record, keys, is_strict));
        let mut items = Vec::new();
        for item in try_join_all(reads).await?.into_iter().flatten() {
            self.count_read(table, item.as_ref().map_or(0, bytes_of), is_strict);
            items.extend(item.map(|item| match &paths {
                Some(paths) => project(&item, paths),
                None => item,
            }));
        }
        Ok(items)
    }

    pub(crate) async fn put_item(&self, request: Json) -> Result<Json> {
        let PutItem { table_name, item, returns, expressions } = parse(request)?;
        check_returned(returns.values)?;
        check_item(&item)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place_of_item(&item)?;
        let (_, condition) = expressions.parse(&table)?;
        let written = self.write(table, place, Write::Put(item), condition, returns).await?;
        Ok(returned(returns.values, written, &[]))
    }

    pub(crate) async fn delete_item(&self, request: Json) -> Result<Json> {
        let WriteByKey { table_name, key, returns, expressions } = parse(request)?;
        check_returned(returns.values)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place(&key)?;
        let (_, condition) = expressions.parse(&table)?;
        let written = self.write(table, place, Write::Delete, condition, returns).await?;
        Ok(returned(returns.values, written, &[]))
    }

    pub(crate) async fn update_item(&self, request: Json) -> Result<Json> {
        let WriteByKey { table_name, key, returns, expressions } = parse(request)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place(&key)?;
        let (changes, condition) = expressions.parse(&table)?;
        let paths: Vec<Path> = changes.iter().map(|change| change.path().clone()).collect();
        if let Some(path) = paths.iter().find(|path| place.key.contains_key(&path.attribute)) {
            let why = format!("{INVALID} Cannot update attribute {}.", path.attribute);
            return Err(ApiError::invalid(format!("{why} This attribute is part of the key")));
        }
        let written = self.write(table, place, Write::Update(changes), condition, returns).await?;
        Ok(returned(returns.values, written, &paths))
    }

    async fn write(
        &self,
        table: Arc<Table>,
        place: Place,
        write: Write,
        condition: Option<Condition>,
        returns: Returns,
    ) -> Result<Written> {
        let writes = [self.item_write(table, place, write, condition, returns, self.write_id())];
        self.write_all(&writes).remove(0).await
    }
}

/// The paths of a `ProjectionExpression`, or of the older `AttributesToGet`.
pub(crate) fn wanted_paths(
    expression: Option<&str>,
    names: Option<&[String]>,
    scope: &mut Scope,
) -> Result<Option<Vec<Path>>> {
    match (expression, names) {
        (Some(_), Some(_)) => {
            Err(ApiError::invalid("AttributesToGet cannot stand beside ProjectionExpression"))
        }
        (Some(text), None) => projection(text, scope).map(Some),
        (None, names) => Ok(names.map(|names| names.iter().map(|name| Path::of(name)).collect())),
    }
}

/// `PutItem` and `DeleteItem` have nothing new to return.
fn check_returned(wanted: ReturnValues) -> Result<()> {
    match wanted {
        ReturnValues::None | ReturnValues::AllOld => Ok(()),
        ReturnValues::UpdatedOld | ReturnValues::AllNew | ReturnValues::UpdatedNew => {
            Err(ApiError::invalid("ReturnValues can only be ALL_OLD or NONE"))
        }
    }
}

fn returned(wanted: ReturnValues, Written { old, new }: Written, updated: &[Path]) -> Json {
    let attributes = match wanted {
        ReturnValues::None => Attributes::new(),
        ReturnValues::AllOld => old,
        ReturnValues::AllNew => new,
        ReturnValues::UpdatedOld => project(&old, updated),
        ReturnValues::UpdatedNew => project(&new, updated),
    };
    if attributes.is_empty() { json!({}) } else { json!({ "Attributes": attributes }) }
}
