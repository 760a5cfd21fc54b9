//! The console: one page that shows the ring, its nodes, their load, and the replicas of a key.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    extract::{Path, RawQuery, State},
    http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use cartwheel_client::{
    Client, Directory, Dot, Error, Kind, Line, LocalReplica, MAX_KEY, NodeId, Options, Refusal,
    Target,
    members::{Member, MemberStatus},
    service::Status,
    verdict,
};
use futures::future::{join, join_all};
use serde_json::{Value as Json, json};

use crate::{
    Api,
    access::Authenticated,
    parameters::Parameters,
    response::{Answer, Failure, ReadAnswer},
    tokens::Right,
};

/// The time within which a node answers, or is shown as silent.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The page runs its own script and asks its own node, and nothing else.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'";

/// The member that an incarnation belongs to.
struct Writer<'a> {
    name: &'a str,
    /// The incarnation's place among the member's, which only the member itself knows.
    run: Option<usize>,
}

/// Returns the route of the console's page. It needs no node, so `cartwheel dev` can serve it while
/// all nodes are down.
pub fn console_page() -> Router {
    Router::new().route("/", get(page))
}

/// Returns the page, with its style sheet and its script inlined.
async fn page() -> impl IntoResponse {
    let headers = [(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_SECURITY_POLICY, POLICY)];
    let page = include_str!("console.html")
        .replace("/* console.css */", include_str!("console.css"))
        .replace("/* console.js */", include_str!("console.js"));
    (headers, page)
}

/// The state of the cluster, as `cartwheel status` and `cartwheel ring` have it.
pub(crate) async fn status(
    State(api): State<Arc<Api>>,
    RawQuery(query): RawQuery,
) -> Result<Answer, Failure> {
    Parameters::parse(query.as_deref(), &[])?;
    let client = api.client().await?;
    let ring = client.refresh().await?;
    // The API's own node lists the members, because another one might be paused.
    let members = client.members_at(&api.node.to_string(), NODE_TIMEOUT).await?;

    let connecting = api.connecting();
    let rows = members.rows.iter().filter(|row| row.status != "removed");
    let answers = rows
        .map(async |row| (row.clone(), verdict::state_of(row, &connecting, NODE_TIMEOUT).await));
    let answers = join_all(answers).await;

    let node = |(row, answer): &(MemberStatus, verdict::Answer)| {
        let mut node = json!({ "name": row.name, "address": row.address, "zone": row.zone,
            "status": row.status });
        match answer {
            Ok((status, seen)) => {
                let suspects = status.suspected.iter().map(|node| members.name_of(*node));
                node["suspects"] = suspects.collect::<Vec<_>>().into();
                node["hints"] = seen.shards.iter().map(|shard| shard.hints).sum::<u64>().into();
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

    let verdict = verdict::verdict(&members, &answers);
    Ok(Answer(json!({
        "healthy": verdict.is_healthy,
        "verdict": verdict.summary,
        "headline": verdict.headline,
        "details": verdict.details,
        "ring": ring_json(&ring),
        "nodes": answers.iter().map(node).collect::<Vec<_>>(),
    })))
}

/// Describes the current layout. `owners` has `width` indexes into `members` for each partition.
fn ring_json(directory: &Directory) -> Json {
    let layout = directory.layout();
    let partitions = layout.partitions().iter();
    let owners: Vec<&u16> = partitions.flat_map(|at| layout.owner_indexes(at)).collect();
    let member = |member: &Member| json!({ "name": member.name });
    json!({
        "layout": layout.number(),
        "partitions": directory.partitions(),
        "width": owners.len() / directory.partitions() as usize,
        "owners": owners,
        "members": Vec::from_iter(directory.members.iter().map(member)),
        "buckets": Vec::from_iter(directory.buckets()),
    })
}

/// Returns the replicas of a key: each owner's in preference order, then the fallbacks' hints.
/// `unread` names the members that could not be read, each of which may have a replica too.
pub(crate) async fn copies(
    State(api): State<Arc<Api>>,
    Extension(grant): Authenticated,
    Path((bucket, key)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<ReadAnswer<Json>, Failure> {
    Parameters::parse(query.as_deref(), &[])?;
    grant.check(Right::Admin, &bucket)?;
    if key.len() > MAX_KEY {
        return Err(Error::Refused(Refusal::KeyTooLong(key.len())).into());
    }

    let client = api.client().await?;
    let ring = client.refresh().await?;
    let owners = ring.owners_of(&bucket, key.as_bytes()).unwrap_or_default();
    let partition = ring.partition_of(&bucket, key.as_bytes());
    let is_cart = ring.bucket(&bucket).is_some_and(|bucket| bucket.kind == Kind::Cart);

    let fallbacks = ring.members.iter().filter(|member| !owners.contains(member));
    let copies = owners.iter().copied().chain(fallbacks).map(async |node| {
        let options = Options::bucket(bucket.as_str()).with_timeout(NODE_TIMEOUT);
        let options = options.at(Target::Only(node.id));
        let replica = read_replica(client, &key, is_cart, options).await;
        (&node.name, owners.contains(&node), replica)
    });

    let (mut copies, writers) = join(join_all(copies), writers(client, &ring)).await;
    let failed = copies.iter().filter(|(.., replica)| replica.is_err());
    let unread: Vec<_> = failed.map(|(name, ..)| *name).collect();
    copies.retain(|(_, is_owner, of)| *is_owner || of.as_ref().is_ok_and(|of| of.is_stored));
    let copies = copies.into_iter().map(|(name, is_owner, replica)| {
        let mut copy = describe(replica, &writers);
        copy["name"] = json!(name);
        copy["is_owner"] = is_owner.into();
        copy
    });
    let copies = Vec::from_iter(copies);
    Ok(ReadAnswer(json!({ "partition": partition, "copies": copies, "unread": unread })))
}

/// Returns the member of each incarnation that a reachable member knows.
async fn writers<'a>(client: &Client, ring: &'a Directory) -> BTreeMap<u64, Writer<'a>> {
    let statuses = ring.members.iter().map(|node| client.status_at(&node.address, NODE_TIMEOUT));
    // What only a silent node knows stays unnamed.
    let mut writers = BTreeMap::new();
    for status in join_all(statuses).await.into_iter().flatten() {
        // A node lists its own incarnations first, from the oldest on.
        for (run, (incarnation, node)) in status.known_incarnations.into_iter().enumerate() {
            let Some(member) = ring.member(NodeId(node)) else { continue };
            let writer =
                writers.entry(incarnation).or_insert(Writer { name: &member.name, run: None });
            if node == status.node {
                writer.run = Some(run);
            }
        }
    }
    writers
}

/// Reads one node's replica, with a line of text for each cart item or sibling.
async fn read_replica(
    client: &Client,
    key: &str,
    is_cart: bool,
    options: Options,
) -> Result<LocalReplica<Vec<String>>, Error> {
    if is_cart {
        let replica = client.cart_with(key, options).show_local().await?;
        return Ok(in_lines(replica, |Line { sku, attributes, quantity, .. }| match attributes {
            Some(attributes) => format!("{quantity} × {sku} {attributes}"),
            None => format!("{quantity} × {sku}"),
        }));
    }
    let replica = client.get_local(key.as_bytes(), &options).await?;
    Ok(in_lines(replica, |value| String::from_utf8_lossy(&value).chars().take(200).collect()))
}

fn in_lines<T>(
    replica: LocalReplica<Vec<T>>,
    line: impl Fn(T) -> String,
) -> LocalReplica<Vec<String>> {
    let LocalReplica { content, digest, clock, is_stored, hint_targets } = replica;
    LocalReplica {
        content: content.into_iter().map(line).collect(),
        digest,
        clock,
        is_stored,
        hint_targets,
    }
}

fn describe(
    replica: Result<LocalReplica<Vec<String>>, Error>,
    writers: &BTreeMap<u64, Writer<'_>>,
) -> Json {
    let entry = |Dot { actor, counter }: Dot| {
        let node = writers.get(&actor.incarnation.0).map(|writer| writer.name);
        json!({ "node": node, "actor": actor.to_string(), "counter": counter })
    };
    match replica {
        Ok(LocalReplica { content, mut clock, digest, hint_targets, .. }) => {
            // The page numbers the actors of a node in this order, from the oldest on.
            clock.sort_by_key(|dot| writers.get(&dot.actor.incarnation.0).map(|it| it.run));
            let digest = format!("{digest:032x}");
            let clock = Vec::from_iter(clock.into_iter().map(entry));
            json!({
                "content": content, "clock": clock, "digest": digest,
                "hint_targets": hint_targets,
            })
        }
        // The socket's error would tell the reader nothing more.
        Err(Error::Unreachable(_)) => json!({ "why": "no answer" }),
        Err(error) => json!({ "why": error.to_string() }),
    }
}
