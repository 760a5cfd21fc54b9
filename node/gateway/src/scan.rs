//! `Scan`, which pages through a table in partition order, and `Query`, which reads the items of
//! one partition key.

use std::{cmp::Ordering, collections::BTreeMap, ops::Range};

use cartwheel_client::Options;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::{Call, MAX_CONCURRENCY},
    error::{ApiError, Result},
    expression::{Condition, ConditionalOperator, Legacy, Path, Scope, condition},
    operations::{projected, wanted_paths},
    output::{Output, Text, to_text},
    tables::{Place, Table},
    value::{Attributes, Value, bytes_of},
};

/// The most bytes of a page's items.
const MAX_BYTES: usize = 1 << 20;
/// The maximum number of records that a page reads. Without it, a long run of tiny, deleted or
/// expired items would make every attempt at the page time out.
const MAX_RECORDS: usize = 4_096;
/// The maximum of `TotalSegments`, as in DynamoDB.
const MAX_SEGMENTS: u32 = 1_000_000;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Scan {
    table_name: String,
    limit: Option<i64>,
    exclusive_start_key: Option<Attributes>,
    segment: Option<u32>,
    total_segments: Option<u32>,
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
    items: Vec<Text>,
    count: usize,
    scanned: usize,
    records: usize,
    bytes: usize,
    /// The key after which the next page begins, once this one is full.
    last: Option<Attributes>,
}

impl Call<'_> {
    pub(crate) async fn query(&self, request: Json) -> Result<Output> {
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

    pub(crate) async fn scan(&self, request: Json) -> Result<Output> {
        let (request, selection, _) = read(parse(request)?)?;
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
        let segment = request.partitions(self.client.partitions())?;
        let mut listing = self.client.list(table.prefix(), &options).partitions(segment.clone());
        let after = request.start(table)?;
        if let Some(after) = &after {
            let partition = self.client.partition_of(table.bucket(), &after.record);
            if partition.is_some_and(|partition| !segment.contains(&partition)) {
                return Err(ApiError::invalid("ExclusiveStartKey does not belong to this Segment"));
            }
            listing = listing.starting_at(&after.record);
        }
        let mut page = Page::default();
        while let Some(listed) = listing.next_page().await? {
            for records in listed.chunks(MAX_CONCURRENCY.min(selection.limit)) {
                // A sloppy read could miss a listed record (rule G6), and the listing has needed
                // the owners anyway.
                let keys: Vec<&[u8]> = records.iter().map(|record| &*record.key).collect();
                let fetched = self.fetch_all(table, &keys, true).await?;
                for (record, fetched) in records.iter().zip(fetched) {
                    let mut items = fetched.items_or_skip().await?;
                    if let Some(after) = after.as_ref().filter(|after| after.record == record.key) {
                        items.retain(|item| table.sort_key(item) > after.sort);
                    }
                    let before = page.items.len();
                    page.add_record(&record.key, items, table, selection)?;
                    self.hold(page.items[before..].iter().map(|item| item.get().len()).sum())?;
                    if page.last.is_some() {
                        return Ok(page);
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
    fn partitions(&self, count: u32) -> Result<Range<u32>> {
        match (self.segment, self.total_segments) {
            (None, None) => Ok(0..count),
            (Some(segment), Some(total @ ..=MAX_SEGMENTS)) if segment < total => {
                let start_of = |at| (u64::from(at) * u64::from(count) / u64::from(total)) as u32;
                Ok(start_of(segment)..start_of(segment + 1))
            }
            _ => Err(ApiError::invalid(format!(
                "Segment and TotalSegments must be given together; Segment must be less than \
                 TotalSegments, which is at most {MAX_SEGMENTS}"
            ))),
        }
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
    /// Adds the items of one record, until the page is full.
    fn add_record(
        &mut self,
        record: &[u8],
        items: Vec<Attributes>,
        table: &Table,
        selection: &Selection,
    ) -> Result<()> {
        self.records += 1;
        let last = (self.records >= MAX_RECORDS).then(|| match items.last() {
            Some(item) => Some(table.key_of(item)),
            None => table.some_key_in(record),
        });
        for item in items {
            self.add(item, table, selection)?;
            if self.last.is_some() {
                return Ok(());
            }
        }
        self.last = last.flatten();
        Ok(())
    }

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
            self.items.push(to_text(&projected(item, selection.paths.as_deref())));
        }
        Ok(())
    }

    fn answer(self, selection: &Selection) -> Output {
        let mut metadata = json!({ "Count": self.count, "ScannedCount": self.scanned });
        if let Some(last) = self.last {
            metadata["LastEvaluatedKey"] = json!(last);
        }
        let items = (!selection.counts_only).then_some(self.items);
        Output { metadata, items, ..Output::default() }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn request(mut fields: Json) -> (Scan, Selection) {
        fields["TableName"] = "Orders".into();
        let (scan, selection, _) = read(parse(fields).expect("a request")).expect("it is valid");
        (scan, selection)
    }

    #[test]
    fn segment_and_total_segments_are_valid_only_together() {
        for (fields, expected) in [
            (json!({}), Some(0..16)),
            (json!({ "Segment": 1, "TotalSegments": 4 }), Some(4..8)),
            (json!({ "TotalSegments": 4 }), None),
            (json!({ "Segment": 0 }), None),
            (json!({ "Segment": 4, "TotalSegments": 4 }), None),
            (json!({ "Segment": 0, "TotalSegments": MAX_SEGMENTS + 1 }), None),
        ] {
            assert_eq!(request(fields.clone()).0.partitions(16).ok(), expected, "{fields}");
        }
    }

    #[test]
    fn page_of_records_without_items_ends_at_a_key_of_the_last() {
        let (_, selection) = request(json!({}));
        for key_type in ["S", "N", "B"] {
            for sort in [Json::Null, json!({ "key": "at", "key_type": key_type })] {
                let table = json!({ "name": "Orders", "id": Uuid::nil(), "created_s": 0,
                    "key": "id", "key_type": key_type, "sort": sort });
                let table: Table = parse(table).expect("a table");
                let record = [table.prefix(), b"-1.5".to_vec()].concat();
                let mut page = Page::default();
                for _ in 0..MAX_RECORDS {
                    assert_eq!(page.last, None);
                    page.add_record(&record, Vec::new(), &table, &selection).expect("no filter");
                }
                let last = page.last.expect("the page is full");
                assert_eq!(table.place(&last).map(|place| place.record), Ok(record));
            }
        }
    }
}
