//! `bench --http`: the client library and the HTTP API (the *sides*) run the same load in
//! alternating rounds, so that their ratio stays meaningful on a noisy machine.

use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};

use super::{
    BenchArgs, Comparison, Operation, Row, Target,
    http::HttpApi,
    load::{self, Load},
    report::cpu_time,
    requests::{FILL_CONCURRENCY, Requests, Sampler},
};
use crate::cluster::Cluster;

/// The number of rounds per side and operation.
const ROUNDS: usize = 3;
/// The time within which a side must accept its first write.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before that write is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An API under comparison.
struct Side<'a> {
    name: &'static str,
    pids: Vec<u32>,
    backend: Backend<'a>,
}

enum Backend<'a> {
    Client(&'a Target),
    Http(HttpApi),
}

/// Measures both sides.
pub(super) async fn measure(
    args: &BenchArgs,
    binary: &Path,
    dir: &Path,
) -> anyhow::Result<Vec<Comparison>> {
    let ours = Target::start(args, binary, dir).await?;
    let comparisons = run_rounds(args, &sides(&ours).await?).await;
    ours.stop().await;
    comparisons
}

/// Returns the sides, the client library first.
async fn sides(ours: &Target) -> anyhow::Result<[Side<'_>; 2]> {
    let cluster = ours.own.as_ref().context("the HTTP ports are unknown")?;
    let addresses = cluster.members().into_iter().map(|node| cluster.http_address(node));
    let http = HttpApi::new(addresses.collect::<anyhow::Result<_>>()?);
    Ok([
        Side { name: "cartwheel", pids: ours.pids().await, backend: Backend::Client(ours) },
        Side { name: "http", pids: ours.pids().await, backend: Backend::Http(http) },
    ])
}

async fn run_rounds(args: &BenchArgs, sides: &[Side<'_>]) -> anyhow::Result<Vec<Comparison>> {
    for side in sides {
        args.progress(&format!("{}: writing {} keys …", side.name, args.keys));
        side.fill(args).await.context(side.name)?;
    }
    let mut comparisons = Vec::new();
    for (operation, clients) in args.plan() {
        let args = BenchArgs { clients, ..args.clone() };
        let mut rounds: Vec<_> = sides.iter().map(|side| (side, Vec::new())).collect();
        for round in 1..=ROUNDS {
            args.progress(&format!("{} with {clients} clients, round {round} …", operation.name()));
            for (side, rows) in &mut rounds {
                rows.push(side.measure(&args, operation).await);
            }
        }
        let ours = rounds[0].1.clone();
        comparisons
            .extend(rounds.into_iter().map(|(side, rows)| Comparison::new(side.name, rows, &ours)));
    }
    Ok(comparisons)
}

impl Side<'_> {
    /// Waits until the side accepts a write, then writes every key.
    async fn fill(&self, args: &BenchArgs) -> anyhow::Result<()> {
        let put = |key| self.operate(args, Operation::Put, key, key);
        let began = Instant::now();
        while let Err(error) = put(0).await {
            ensure!(began.elapsed() < READY_TIMEOUT, "it takes no write: {error}");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let puts = stream::iter(1..args.keys).map(put).buffer_unordered(FILL_CONCURRENCY);
        puts.try_collect().await.map_err(|error| anyhow!("the keys cannot be written: {error}"))
    }

    async fn measure(&self, args: &BenchArgs, operation: Operation) -> Row {
        let sampler = Sampler::new(args);
        let before = Cell::new(None);
        let load = Load::new(args, Duration::from_millis(500), args.time_limit);
        let operate = |client, _| {
            let (key, number) = sampler.next(client);
            self.operate(args, operation, key, number)
        };
        let measured = load::run(&load, operate, async || before.set(cpu_time(&self.pids))).await;
        let cpu =
            cpu_time(&self.pids).zip(before.get()).map(|(now, then)| now.saturating_sub(then));
        Row::new(args, operation, &measured, cpu)
    }

    async fn operate(
        &self,
        args: &BenchArgs,
        operation: Operation,
        key: u64,
        number: u64,
    ) -> Result<(), String> {
        match &self.backend {
            Backend::Client(target) => {
                Requests { args, operation, client: &target.client }.operate(key, number).await
            }
            Backend::Http(http) => {
                let done = http.operate(args, operation, key, number).await;
                done.map_err(|error| format!("{error:#}"))
            }
        }
    }
}
