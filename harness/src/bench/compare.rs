//! `bench --http`: the client library and the HTTP API (the *sides*) run the same load in
//! alternating rounds, so that their ratio stays meaningful on a noisy machine.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use cartwheel_campaign::cluster_api::Cluster;
use cartwheel_traffic::load::{Api, HttpApi, Operation, Requests};

use super::{BenchArgs, Comparison, Target};

/// The number of rounds per side and operation.
const ROUNDS: usize = 3;
/// The warm-up time of each round.
const WARM_UP: Duration = Duration::from_millis(500);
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
    let addresses = cluster.members().into_iter().map(|node| cluster.http_address(node));
    let http = HttpApi::new(addresses.collect::<anyhow::Result<_>>()?);
    let sides = [("cartwheel", Api::Client(&target.client)), ("http", Api::Http(&http))];
    for (name, api) in sides {
        let requests = args.requests(api);
        if args.operation() == Some(Operation::CartAdd) {
            wait_until_ready(&requests, Operation::CartAdd).await.context(name)?;
        } else {
            wait_until_ready(&requests, Operation::Put).await.context(name)?;
            args.progress(&format!("{name}: writing {} keys …", args.keys));
            requests.fill().await.context(name)?;
        }
    }

    let mut comparisons = Vec::new();
    for (operation, clients) in args.plan() {
        let args = BenchArgs { clients, ..args.clone() };
        let mut rounds = sides.map(|side| (side, Vec::new()));
        for round in 1..=ROUNDS {
            args.progress(&format!("{} with {clients} clients, round {round} …", operation.name()));
            for ((_, api), rows) in &mut rounds {
                rows.push(target.measure(&args, &args.requests(*api), operation, WARM_UP).await);
            }
        }
        let ours = rounds[0].1.clone();
        comparisons.extend(rounds.map(|((name, _), rows)| Comparison::new(name, rows, &ours)));
    }
    Ok(comparisons)
}

/// Waits until a side accepts a write.
async fn wait_until_ready(requests: &Requests<'_>, write: Operation) -> anyhow::Result<()> {
    let began = Instant::now();
    while let Err(error) = requests.probe(write).await {
        ensure!(began.elapsed() < READY_TIMEOUT, error);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}
