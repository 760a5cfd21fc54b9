//! `Scan`, which pages through a table in partition order, and `Query`, which reads the items of
//! one partition key.

use std::{cmp::Ordering, collections::BTreeMap, ops::Range};

use cartwheel_client::Options;
use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::Call,
    error::{ApiError, Result},
    expression::{Condition, ConditionalOperator, Legacy, Path, Scope, condition, project},
    operations::wanted_paths,
    tables::{Place, Table},
    value::{Attributes, Value, bytes_of},
};

/// The maximum number of records that are read at once.
const MAX_CONCURRENCY: usize = 32;
/// The most bytes of a page's items.
const MAX_BYTES: usize = 1 << 20;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Scan {
    table_name: String,
    limit: Option<i64>,
    exclusive_start_key: Option<Attributes>,
    #[serde(default)]
    segment: u32,
    #[serde(default = "one")]
    total_segments: u32,
    #[serde(default)]
    consistent_read: bool,
    select: Option<String>,
    scan_index_forward: Option<bool>,
    key_condition_expression: Option<String>,
    filter_expression: Option<String>,
    projection_expression: Option<String>,
    #[serde(default)]
    expression_attribute_names: BTreeMap<String, String>,
    #[serde(default)]
    expression_attribute_values: BTreeMap<String, Value>,
    #[serde(default)]
    key_conditions: Legacy,
    #[serde(default)]
    query_filter: Legacy,
    #[serde(default)]
    scan_filter: Legacy,
    #[serde(default)]
    conditional_operator: ConditionalOperator,
    attributes_to_get: Option<Vec<String>>,
}

/// What a request wants of each item.
struct Selection {
    filter: Option<Condition>,
    paths: Option<Vec<Path>>,
    counts_only: bool,
    /// The most items that are looked at.
    limit: usize,
}

/// A page in the making.
#[derive(Default)]
struct Page {
    items: Vec<Attributes>,
    count: usize,
    scanned: usize,
    bytes: usize,
    /// The key of the last item, once the page is full.
    last: Option<Attributes>,
}

fn one() -> u32 {
    1
}

impl Call<'_> {
    pub(crate) async fn query(&self, request: Json) -> Result<Json> {
        let (request, selection, key) = read(parse(request)?)?;
        let key = key.ok_or(ApiError::invalid("A query needs a KeyConditionExpression"))?;
        let table = self.gateway.table(&request.table_name).await?;
        let record = table.record(&key.partition_key(&table)?)?;
        let after = request.start(&table)?;
        if after.as_ref().is_some_and(|after| after.record != record) {
            return Err(ApiError::invalid("The provided starting key is outside query boundaries"));
        }
        let mut items = self.storage(&table).items(&record, request.consistent_read).await?;
        let mut onwards = Ordering::Greater;
        if request.scan_index_forward == Some(false) {
            items.reverse();
            onwards = Ordering::Less;
        }
        let mut page = Page::default();
        for item in items {
            let is_next = |after: &Place| table.sort_key(&item).cmp(&after.sort) == onwards;
            if page.last.is_none() && after.as_ref().is_none_or(is_next) && key.holds(&item)? {
                page.add(item, &table, &selection)?;
            }
        }
        self.count_read(&table, page.bytes, request.consistent_read);
        Ok(page.answer(&selection))
    }

    pub(crate) async fn scan(&self, request: Json) -> Result<Json> {
        let (request, selection, key) = read(parse(request)?)?;
        if key.is_some() || request.segment >= request.total_segments {
            return Err(ApiError::invalid(
                "Scan has no KeyConditionExpression, and Segment is less than TotalSegments",
            ));
        }
        let table = self.gateway.table(&request.table_name).await?;
        let page = self.scan_page(&table, &request, &selection).await?;
        self.count_read(&table, page.bytes, request.consistent_read);
        Ok(page.answer(&selection))
    }

    async fn scan_page(
        &self,
        table: &Table,
        request: &Scan,
        selection: &Selection,
    ) -> Result<Page> {
        let options = Options::bucket(table.bucket());
        let segment = request.partitions(self.client.partitions());
        let mut listing = self.client.list(&table.prefix(), &options).partitions(segment);
        let after = request.start(table)?;
        if let Some(after) = &after {
            listing = listing.starting_at(&after.record);
        }
        let mut page = Page::default();
        while let Some(listed) = listing.next_page().await? {
            let storage = self.storage(table);
            for records in listed.chunks(MAX_CONCURRENCY.min(selection.limit)) {
                let read = records.iter().map(|of| storage.items(&of.key, request.consistent_read));
                for (record, mut items) in records.iter().zip(try_join_all(read).await?) {
                    if let Some(after) = after.as_ref().filter(|after| after.record == record.key) {
                        items.retain(|item| table.sort_key(item) > after.sort);
                    }
                    for item in items {
                        page.add(item, table, selection)?;
                        if page.last.is_some() {
                            return Ok(page);
                        }
                    }
                }
            }
        }
        Ok(page)
    }
}

impl Scan {
    /// The place after which the page begins.
    fn start(&self, table: &Table) -> Result<Option<Place>> {
        self.exclusive_start_key.as_ref().map(|key| table.place(key)).transpose()
    }

    /// Returns the partitions of the request's segment, in a cluster of `count` partitions.
    fn partitions(&self, count: u32) -> Range<u32> {
        let start_of = |segment: u32| {
            (u64::from(segment) * u64::from(count) / u64::from(self.total_segments)) as u32
        };
        start_of(self.segment)..start_of(self.segment + 1)
    }
}

/// Reads the expressions of a request: what it wants, and its condition on the key.
fn read(request: Scan) -> Result<(Scan, Selection, Option<Condition>)> {
    let names = request.expression_attribute_names.clone();
    let mut scope = Scope::new(names, request.expression_attribute_values.clone());
    let mut parse =
        |text: &Option<String>| text.as_deref().map(|text| condition(text, &mut scope)).transpose();
    let key = parse(&request.key_condition_expression)?;
    let filter = parse(&request.filter_expression)?;
    let text = &request.projection_expression;
    let names = &request.attributes_to_get;
    let paths = wanted_paths(text.as_deref(), names.as_deref(), &mut scope)?;
    scope.finish()?;
    let operator = request.conditional_operator;
    let key =
        request.key_conditions.or_expression("KeyConditions", ConditionalOperator::And, key)?;
    let legacy = if key.is_some() { &request.query_filter } else { &request.scan_filter };
    let field = if key.is_some() { "QueryFilter" } else { "ScanFilter" };
    let filter = legacy.or_expression(field, operator, filter)?;
    let counts_only = match (request.select.as_deref(), &paths) {
        (Some("COUNT"), None) => true,
        (None, _) | (Some("ALL_ATTRIBUTES"), None) | (Some("SPECIFIC_ATTRIBUTES"), Some(_)) => {
            false
        }
        (Some(_), _) => {
            let allowed = "SPECIFIC_ATTRIBUTES with a projection, ALL_ATTRIBUTES or COUNT without";
            return Err(ApiError::invalid(format!("Select: allowed is {allowed}")));
        }
    };
    let limit = usize::try_from(request.limit.unwrap_or(i64::MAX)).ok().filter(|limit| *limit > 0);
    let limit = limit.ok_or(ApiError::invalid("Limit must be greater than or equal to 1"))?;
    let selection = Selection { filter, paths, counts_only, limit };
    Ok((request, selection, key))
}

impl Page {
    fn add(&mut self, item: Attributes, table: &Table, selection: &Selection) -> Result<()> {
        self.scanned += 1;
        self.bytes += bytes_of(&item);
        if self.scanned >= selection.limit || self.bytes >= MAX_BYTES {
            self.last = Some(table.key_of(&item));
        }
        if !selection.filter.as_ref().map_or(Ok(true), |filter| filter.holds(&item))? {
            return Ok(());
        }
        self.count += 1;
        if !selection.counts_only {
            self.items.push(match &selection.paths {
                Some(paths) => project(&item, paths),
                None => item,
            });
        }
        Ok(())
    }

    fn answer(self, selection: &Selection) -> Json {
        let mut answer = json!({ "Count": self.count, "ScannedCount": self.scanned });
        if !selection.counts_only {
            answer["Items"] = json!(self.items);
        }
        if let Some(last) = self.last {
            answer["LastEvaluatedKey"] = json!(last);
        }
        answer
    }
}
