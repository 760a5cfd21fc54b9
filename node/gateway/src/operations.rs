//! Operations on single items.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{
    api::parse,
    call::Call,
    conditional::WriteExpressions,
    error::{ApiError, INVALID, Result},
    expression::{Condition, Path, Scope, project, projection},
    items::{OnFailure, ReturnValues, Returns, Write, Written},
    output::Output,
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
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Reading {
    #[serde(default)]
    pub(crate) consistent_read: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    projection_expression: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes_to_get: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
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
    pub(crate) async fn get_item(&self, request: Json) -> Result<Output> {
        let GetItem { table_name, key, reading } = parse(request)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place(&key)?;
        let paths = reading.paths()?;
        let record = self.storage(&table).fetch(&place.record, reading.consistent_read).await?;
        let item = record.find(&[place.sort.as_ref()]).await?.pop().flatten();
        self.count_read(&table, item.as_ref().map_or(0, bytes_of), reading.consistent_read);
        Ok(Output { item: item.map(|item| projected(item, paths.as_deref())), ..Output::default() })
    }

    pub(crate) async fn put_item(&self, request: Json) -> Result<Output> {
        let PutItem { table_name, item, returns, expressions } = parse(request)?;
        check_returned(returns.values)?;
        check_item(&item)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place_of_item(&item)?;
        let (_, condition) = expressions.parse(&table)?;
        let written = self.write(table, place, Write::Put(item), condition, returns).await?;
        Ok(returned(returns.values, written, &[]))
    }

    pub(crate) async fn delete_item(&self, request: Json) -> Result<Output> {
        let WriteByKey { table_name, key, returns, expressions } = parse(request)?;
        check_returned(returns.values)?;
        let table = self.gateway.table(&table_name).await?;
        let place = table.place(&key)?;
        let (_, condition) = expressions.parse(&table)?;
        let written = self.write(table, place, Write::Delete, condition, returns).await?;
        Ok(returned(returns.values, written, &[]))
    }

    pub(crate) async fn update_item(&self, request: Json) -> Result<Output> {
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
        if returns.values != ReturnValues::None || matches!(returns.on_failure, OnFailure::AllOld) {
            self.gateway.bodies.admit_returning_write()?;
        }
        let writes = [self.item_write(table, place, write, condition, returns, self.write_id())];
        self.write_all(&writes).remove(0).await
    }
}

impl Reading {
    /// Returns the paths of the projection, if there is one.
    pub(crate) fn paths(&self) -> Result<Option<Vec<Path>>> {
        let mut scope = Scope::new(self.expression_attribute_names.clone(), BTreeMap::new());
        let text = self.projection_expression.as_deref();
        let paths = wanted_paths(text, self.attributes_to_get.as_deref(), &mut scope)?;
        scope.finish()?;
        Ok(paths)
    }
}

/// Returns the attributes of an item that are at `paths`, or all of them.
pub(crate) fn projected(item: Attributes, paths: Option<&[Path]>) -> Attributes {
    match paths {
        Some(paths) => project(&item, paths),
        None => item,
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

fn returned(wanted: ReturnValues, Written { old, new }: Written, updated: &[Path]) -> Output {
    let attributes = match wanted {
        ReturnValues::None => Attributes::new(),
        ReturnValues::AllOld => old,
        ReturnValues::AllNew => new,
        ReturnValues::UpdatedOld => project(&old, updated),
        ReturnValues::UpdatedNew => project(&new, updated),
    };
    Output { attributes: (!attributes.is_empty()).then_some(attributes), ..Output::default() }
}
