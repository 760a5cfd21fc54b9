//! The route that lists a bucket's keys in pages (rule S1).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Extension,
    extract::{Path, RawQuery, State},
    http::HeaderMap,
};
use cartwheel_client::ErrorCode;
use serde_json::{Value as Json, json};

use crate::{
    Api,
    access::Authenticated,
    json::ShownBytes,
    parameters::Parameters,
    preconditions,
    response::{Failure, ReadAnswer},
    tokens::Right,
};

const DEFAULT_LIMIT: usize = 100;
/// The time after which a page ends with the keys that it has. A sparse bucket, or one of mostly
/// deleted keys, could otherwise make one request scan all of it.
const PAGE_TIME: Duration = Duration::from_secs(1);

pub(crate) async fn page(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path(bucket): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<ReadAnswer<Json>, Failure> {
    grant.check(Right::Read, &bucket)?;
    preconditions::refuse(&headers)?;
    let parameters = Parameters::parse(query.as_deref(), &["limit", "cursor", "timeout_ms"])?;
    let options = parameters.options(bucket);
    let client = api.client().await?;
    client.bucket(&options).await?;
    let mut listing = client.list(&options);
    if let Some(cursor) = &parameters.cursor {
        let resumed = listing.resume(cursor);
        listing = resumed.map_err(|why| Failure::new(ErrorCode::CursorInvalid, why.to_string()))?;
    }
    let limit = parameters.limit.unwrap_or(DEFAULT_LIMIT);
    let began = Instant::now();
    let mut keys = Vec::new();
    loop {
        listing.set_limit(limit - keys.len());
        let Some(found) = listing.next_page().await? else { break };
        keys.extend(found.into_iter().map(key_json));
        if keys.len() == limit || began.elapsed() >= PAGE_TIME {
            break;
        }
    }
    Ok(ReadAnswer(json!({ "keys": keys, "next": listing.cursor() })))
}

fn key_json(key: Vec<u8>) -> Json {
    match ShownBytes::from(key) {
        ShownBytes::Text(text) => text.into(),
        binary @ ShownBytes::Base64(_) => json!(binary),
    }
}
