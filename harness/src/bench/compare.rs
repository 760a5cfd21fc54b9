//! `bench --http`: the client library and the HTTP API (the *sides*) run the same load in
//! alternating rounds, so that their ratio stays meaningful on a noisy machine.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use cartwheel_campaign::cluster_api::Cluster;
use cartwheel_traffic::load::{Api, Operation, Requests};

use super::{BenchArgs, Comparison, Target, fill, http_api};

/// The number of rounds per side and operation.
const ROUNDS: usize = 3;
/// The time within which a side must accept its first write.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before that write is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Measures both sides.
pub(super) async fn measure(
    args: &BenchArgs,
    binary: &Path,
    dir: &Path,
) -> anyhow::Result<Vec<Comparison>> {
    let target = Target::start(args, binary, dir).await?;
    let comparisons = run_rounds(args, &target).await;
    target.stop().await?;
    comparisons
}

async fn run_rounds(args: &BenchArgs, target: &Target) -> anyhow::Result<Vec<Comparison>> {
    let cluster = target.own.as_ref().context("the HTTP ports are unknown")?;
    let http = http_api(cluster, cluster.members())?;
    let sides = [("cartwheel", Api::Client(&target.client)), ("http", Api::Http(&http))];
    let sides = sides.map(|(name, api)| (name, args.requests(api)));
    for (name, requests) in &sides {
        wait_until_ready(args, requests).await.context(*name)?;
        fill(args, requests, &target.client).await.context(*name)?;
    }

    let mut comparisons = Vec::new();
    for (operation, clients) in args.plan() {
        let args = BenchArgs { clients, ..args.clone() };
        let mut rounds = sides.each_ref().map(|side| (side, Vec::new()));
        for round in 1..=ROUNDS {
            args.progress(&format!("{} with {clients} clients, round {round} …", operation.name()));
            for ((_, requests), rows) in &mut rounds {
                rows.push(target.measure(&args, requests, operation).await);
            }
        }
        let ours = rounds[0].1.clone();
        comparisons.extend(rounds.map(|((name, _), rows)| Comparison::new(name, rows, &ours)));
    }
    Ok(comparisons)
}

/// Waits until a side accepts a write.
pub(super) async fn wait_until_ready(
    args: &BenchArgs,
    requests: &Requests<'_>,
) -> anyhow::Result<()> {
    let write = if args.uses_carts() { Operation::CartAdd } else { Operation::Put };
    let began = Instant::now();
    while let Err(error) = requests.probe(write).await {
        ensure!(began.elapsed() < READY_TIMEOUT, error);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}
