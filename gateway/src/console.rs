//! The console: one page that shows the ring, its nodes, and where the copies of a key are.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{Path, State},
    http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    response::IntoResponse,
};
use cartwheel_client::{
    Client, Item, NodeId, Options, Target, members::RowSeen, service::Status, verdict,
};
use futures::future::join_all;
use serde_json::{Value as Json, json};

use crate::{
    Gateway,
    access::{self, Right},
    plain::{Answer, Failure},
};

/// The time within which a node answers, or is shown as silent.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The page runs its own script and asks its own node, and nothing else.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'";

/// The page.
pub(crate) async fn page() -> impl IntoResponse {
    let headers = [(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_SECURITY_POLICY, POLICY)];
    (headers, include_str!("console.html"))
}

/// The state of the cluster, as `cartwheel status` and `cartwheel ring` have it.
pub(crate) async fn status(State(gateway): State<Arc<Gateway>>) -> Result<Answer, Failure> {
    let client = gateway.client().await?;
    let ring = client.refresh().await?;
    let (members, answers) = client.states(NODE_TIMEOUT).await?;
    let mut nodes: Vec<_> = answers.iter().collect();
    nodes.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    let node = |(row, answer): &(RowSeen, verdict::Answer)| {
        let mut node = json!({ "name": row.name, "address": row.address, "zone": row.zone,
            "status": row.status });
        match answer {
            Ok((status, seen)) => {
                let suspects = status.suspected.iter().map(|node| members.name_of(*node));
                node["suspects"] = suspects.collect::<Vec<_>>().into();
                node["owes"] =
                    seen.shards.iter().map(|shard| shard.handed_over).sum::<u64>().into();
                node["bytes"] = status.count(Status::STORE_BYTES).into();
                for kind in ["read", "write"] {
                    let count = |of: &str| status.count(&format!("foreground-{kind}-{of}"));
                    node[kind] = json!({ "total": count("total"), "recent_us": count("us") });
                }
            }
            Err(why) => node["why"] = why.as_str().into(),
        }
        node
    };
    Ok(Answer(json!({
        "verdict": verdict::verdict(&members, &answers),
        "ring": {
            "layout": ring.layout,
            "partitions": ring.partitions,
            "width": ring.width,
            "owners": ring.owners,
            "members": ring.members,
            "buckets": ring.buckets,
        },
        "nodes": nodes.into_iter().map(node).collect::<Vec<_>>(),
    })))
}

/// What each owner of a key holds by itself.
pub(crate) async fn copies(
    State(gateway): State<Arc<Gateway>>,
    Extension(caller): access::Authenticated,
    Path((bucket, key)): Path<(String, String)>,
) -> Result<Answer, Failure> {
    caller.check_key(Right::Read, &bucket, &key)?;
    let client = gateway.client().await?;
    let ring = client.refresh().await?;
    let owners = ring.owners_of(&bucket, key.as_bytes()).unwrap_or_default();
    let is_cart = ring.bucket(&bucket).is_some_and(|bucket| bucket.is_cart);
    let copies = owners.into_iter().map(async |owner| {
        let options = Options::bucket(bucket.as_str()).within(NODE_TIMEOUT);
        let options = options.at(Target::Only(NodeId(owner.node)));
        let mut copy = held(client, &key, is_cart, options).await;
        copy["name"] = owner.name.as_str().into();
        copy
    });
    let copies = join_all(copies).await;
    Ok(Answer(
        json!({ "partition": client.partition_of(&bucket, key.as_bytes()), "copies": copies }),
    ))
}

/// One node's own copy, in lines that people read.
async fn held(client: &Client, key: &str, is_cart: bool, options: Options) -> Json {
    let held = if is_cart {
        let held = client.cart_with(key, options).show_local().await;
        held.map(|held| {
            let line = |item: &Item| format!("{} × {}", item.quantity, item.sku);
            (held.content.iter().map(line).collect::<Vec<_>>(), held.clock, held.digest, held.owes)
        })
    } else {
        let held = client.get_local(key.as_bytes(), &options).await;
        held.map(|held| {
            let line = |value: &Vec<u8>| String::from_utf8_lossy(value).chars().take(200).collect();
            (held.content.iter().map(line).collect(), held.clock, held.digest, held.owes)
        })
    };
    match held {
        Ok((content, clock, digest, owes)) => {
            let digest = format!("{digest:032x}");
            json!({ "content": content, "clock": clock, "digest": digest, "owes": owes })
        }
        Err(error) => json!({ "why": error.to_string() }),
    }
}
