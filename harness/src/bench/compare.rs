//! Comparisons: the same load on several sides by turns, so that ratios survive a noisy machine.

use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use uuid::Uuid;

use super::{
    BenchArgs, Operation, Row, Subject,
    load::{self, Load},
    peers::{Etcd, Redis, installed},
    report::{ServerWork, cpu_time},
    requests::{FILLERS, Requests, Sampler, value},
    standing::Standing,
};
use crate::{
    cluster::{
        Cluster,
        process::{NodeProcess, gateway_option},
    },
    http::Http,
};

/// The number of turns that each side has.
const ROUNDS: usize = 3;
/// The time within which a side must take its first write.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The pause before a side that is not ready is asked again.
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Something that takes puts and gets.
struct Side<'a> {
    name: &'static str,
    pids: Vec<u32>,
    way: Way<'a>,
}

enum Way<'a> {
    Client(&'a Subject),
    Gateways(Vec<Http>),
    Etcd(Etcd),
    Redis(Redis),
}

/// Measures all sides that the arguments ask for.
pub(super) async fn measure(
    args: &BenchArgs,
    program: &Path,
    folder: &Path,
) -> anyhow::Result<Vec<Standing>> {
    let mut own = args.clone();
    own.node_option.extend(args.gateway.then(gateway_option));
    let ours = Subject::start(&own, program, folder).await?;
    let standings = by_turns(args, &sides(args, &ours, folder).await?).await;
    ours.stop().await;
    standings
}

/// Starts the sides. The first is this program.
async fn sides<'a>(
    args: &BenchArgs,
    ours: &'a Subject,
    folder: &Path,
) -> anyhow::Result<Vec<Side<'a>>> {
    let mut sides =
        vec![Side { name: "cartwheel", pids: ours.pids().await, way: Way::Client(ours) }];
    if let Some(cluster) = ours.own.as_ref().filter(|_| args.gateway) {
        cluster.create_table("Bench", &["id"]).await?;
        let all =
            cluster.members().into_iter().map(|node| cluster.http_address(node).map(Http::new));
        let way = Way::Gateways(all.collect::<anyhow::Result<_>>()?);
        sides.push(Side { name: "gateway", pids: ours.pids().await, way });
    }
    if args.against_peers {
        let pids = |all: &[NodeProcess]| all.iter().filter_map(NodeProcess::pid).collect();
        let etcd = installed("etcd");
        let redis = installed("redis-server");
        ensure!(etcd.is_some() || redis.is_some(), "neither etcd nor redis-server is on the PATH");
        if let Some(program) = etcd {
            let etcd = Etcd::start(&program, folder)?;
            sides.push(Side { name: "etcd", pids: pids(&etcd.processes), way: Way::Etcd(etcd) });
        }
        if let Some(program) = redis {
            let redis = Redis::start(&program, folder)?;
            sides.push(Side {
                name: "redis",
                pids: pids(&redis.processes),
                way: Way::Redis(redis),
            });
        }
    }
    Ok(sides)
}

async fn by_turns(args: &BenchArgs, sides: &[Side<'_>]) -> anyhow::Result<Vec<Standing>> {
    for side in sides {
        args.progress(&format!("{}: writing {} keys …", side.name, args.keys));
        side.fill(args).await.context(side.name)?;
    }
    let mut standings = Vec::new();
    for (operation, clients) in args.plan() {
        let args = BenchArgs { clients, ..args.clone() };
        let able = sides.iter().filter(|side| side.has(operation));
        let mut rounds: Vec<_> = able.map(|side| (side, Vec::new())).collect();
        for round in 1..=ROUNDS {
            args.progress(&format!("{} with {clients} clients, round {round} …", operation.name()));
            for (side, rows) in &mut rounds {
                rows.push(side.measure(&args, operation).await);
            }
        }
        let ours = rounds[0].1.clone();
        standings
            .extend(rounds.into_iter().map(|(side, rows)| Standing::new(side.name, rows, &ours)));
    }
    Ok(standings)
}

impl Side<'_> {
    /// Whether it has a like operation. A get of Redis reads one node's memory, and no quorum.
    fn has(&self, operation: Operation) -> bool {
        match self.way {
            Way::Client(_) => true,
            // `PutItem` reads before it writes, as an update does.
            Way::Gateways(_) => operation != Operation::CartAdd,
            Way::Etcd(_) => matches!(operation, Operation::Put | Operation::Get),
            Way::Redis(_) => operation == Operation::Put,
        }
    }

    /// Waits until it takes a write, and writes every key.
    async fn fill(&self, args: &BenchArgs) -> anyhow::Result<()> {
        let put = |key| self.operate(args, Operation::Put, key, key);
        let began = Instant::now();
        while let Err(error) = put(0).await {
            ensure!(began.elapsed() < READY_WITHIN, "it takes no write: {error}");
            tokio::time::sleep(RETRY_EVERY).await;
        }
        let puts = stream::iter(1..args.keys).map(put).buffer_unordered(FILLERS);
        puts.try_collect().await.map_err(|error| anyhow!("the keys cannot be written: {error}"))
    }

    async fn measure(&self, args: &BenchArgs, operation: Operation) -> Row {
        let sampler = Sampler::new(args);
        let before = Cell::new(None);
        let load = Load::new(args, Duration::from_millis(500), Duration::from_secs(args.time));
        let operate = |client, _| {
            let (key, number) = sampler.next(client);
            self.operate(args, operation, key, number)
        };
        let measured = load::run(&load, operate, async || before.set(cpu_time(&self.pids))).await;
        let cpu =
            cpu_time(&self.pids).zip(before.get()).map(|(now, then)| now.saturating_sub(then));
        Row::new(args, operation, &measured, ServerWork { cpu, messages: None })
    }

    async fn operate(
        &self,
        args: &BenchArgs,
        operation: Operation,
        key: u64,
        number: u64,
    ) -> Result<(), String> {
        let done = match &self.way {
            Way::Client(subject) => {
                let requests = Requests { args, operation, client: &subject.client };
                return requests.operate(key, number).await;
            }
            Way::Gateways(all) => {
                let id = format!(r#""id":{{"S":"key-{key}"}}"#);
                let width = args.value_bytes as usize;
                let (name, field) = if operation.writes() {
                    ("PutItem", format!(r#""Item":{{{id},"v":{{"S":"{}"}}}}"#, "z".repeat(width)))
                } else {
                    ("GetItem", format!(r#""Key":{{{id}}}"#))
                };
                let body = format!(r#"{{"TableName":"Bench",{field}}}"#);
                let invocation = Uuid::from_u64_pair(key, number).to_string();
                all[number as usize % all.len()].dynamodb(name, &invocation, body).await.map(drop)
            }
            Way::Etcd(etcd) => {
                etcd.operate(key, operation.writes().then(|| value(args, number)).as_deref()).await
            }
            Way::Redis(redis) => redis.put(key, &value(args, number)).await,
        };
        done.map_err(|error| format!("{error:#}"))
    }
}
