//! Missed writes: a node is killed, misses writes of some keys, and is brought them by exchanges of
//! trees or by hints.
//!
//! Clients stay away from these keys, so that no read mends them. To measure trees, nodes have no
//! fallbacks, so that no hint is owed to the node; to measure hints, they have no trees. With no
//! key that differs the impact is that of building trees and comparing equal ones.

use std::time::Instant;

use anyhow::bail;
use futures::{
    future::LocalBoxFuture,
    stream::{self, StreamExt},
};

use crate::{
    bench::{
        BenchArgs, Operation,
        impact::{
            Bench, Disturbance, Disturbed, Figure, Figures, WITHIN,
            trees::{self, POLL_EVERY},
        },
        requests::{FILLERS, TIMEOUT, value},
    },
    cluster::{Action, Answer, Call, Cluster},
    fault::{Kill, NodeNumber},
};

/// The number of copies that are read at the same time to see whether the node holds what it
/// missed.
const READERS: usize = 8;
/// The number of owners of a key in the buckets that are measured.
const OWNERS: usize = 3;

/// The mechanism that brings a node the writes that it missed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Repairer {
    /// Exchanges of trees.
    Trees,
    /// Hints, handed over by the nodes that hold them.
    Hints,
}

impl Repairer {
    fn name(self) -> &'static str {
        match self {
            Self::Trees => "trees",
            Self::Hints => "hints",
        }
    }
}

/// The disturbance.
pub(super) struct MissedWrites {
    by: Repairer,
    count: u64,
    /// The keys that the node misses in the present repetition.
    keys: Vec<u64>,
}

impl MissedWrites {
    pub(super) fn new(by: Repairer, count: u64) -> Self {
        Self { by, count, keys: Vec::new() }
    }

    /// The node that misses writes in a repetition.
    fn node(bench: &Bench<'_>, repetition: usize) -> NodeNumber {
        NodeNumber(repetition % usize::from(bench.args.nodes))
    }

    /// Picks reserved keys of which the node owns a copy.
    async fn pick_keys(&self, bench: &Bench<'_>, node: NodeNumber) -> anyhow::Result<Vec<u64>> {
        let args = bench.args;
        let reserved = self.reserved_keys(bench.args);
        let mut owned = Vec::new();
        for key in args.keys - reserved..args.keys {
            if owned.len() as u64 == self.count {
                break;
            }
            let owners = bench.cluster.owners(&args.bucket, &format!("key-{key}")).await?;
            if owners.contains(&node) {
                owned.push(key);
            }
        }
        let owns = owned.len();
        let count = self.count;
        if (owns as u64) < count {
            bail!("{node} owns {owns} of {reserved} keys, and is to miss {count}");
        }
        Ok(owned)
    }

    /// Writes all keys that the node is to miss.
    async fn write(&self, bench: &Bench<'_>, repetition: usize) -> anyhow::Result<()> {
        let puts = self.keys.iter().map(|key| put(bench, *key, number(*key, repetition)));
        let puts = stream::iter(puts).buffer_unordered(FILLERS);
        let failed = puts.filter_map(|put| std::future::ready(put.err())).next().await;
        match failed {
            Some(error) => bail!("what is to be missed cannot be written: {error}"),
            None => Ok(()),
        }
    }

    /// Waits until the node's own copies are what was written. Returns the time from which on all
    /// of them were.
    async fn wait_until_held(
        &self,
        bench: &Bench<'_>,
        repetition: usize,
        started: Instant,
    ) -> anyhow::Result<Instant> {
        let node = Self::node(bench, repetition);
        let mut missing = self.keys.clone();
        loop {
            let read_at = Instant::now();
            let reads = stream::iter(missing).map(|key| async move {
                (key, holds(bench, node, key, number(key, repetition)).await)
            });
            let reads: Vec<_> = reads.buffer_unordered(READERS).collect().await;
            missing =
                reads.into_iter().filter_map(|(key, holds)| (!holds).then_some(key)).collect();
            if missing.is_empty() {
                return Ok(read_at);
            }
            if started.elapsed() > WITHIN {
                bail!("{} keys are not repaired within {} s", missing.len(), WITHIN.as_secs());
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// The number that makes the missed value of a key: another one in each repetition, and none that a
/// key was filled with.
fn number(key: u64, repetition: usize) -> u64 {
    u64::MAX - key * 1_000 - repetition as u64
}

/// Writes a value, and again if the outcome is unknown: the first to ask the killed node do not
/// know yet that it is down.
async fn put(bench: &Bench<'_>, key: u64, number: u64) -> Result<(), String> {
    let deadline = Instant::now() + WITHIN;
    loop {
        let put = bench.requests.put(format!("key-{key}"), None, number).await;
        if put.is_ok() || Instant::now() > deadline {
            return put;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Whether the node's own copy of a key holds the value of this number.
async fn holds(bench: &Bench<'_>, node: NodeNumber, key: u64, number: u64) -> bool {
    let call = Call {
        node: Some(node),
        only: true,
        bucket: bench.args.bucket.clone(),
        key: format!("key-{key}"),
        action: Action::ReadLocal,
        strict: false,
        quorum: None,
        timeout: TIMEOUT,
    };
    match bench.cluster.call(call).await {
        Ok(Answer::Register { values, .. }) => values.contains(&value(bench.requests.args, number)),
        Ok(Answer::Cart { .. } | Answer::Written) | Err(_) => false,
    }
}

impl Disturbance for MissedWrites {
    fn name(&self) -> &'static str {
        "repairs"
    }

    fn text(&self) -> String {
        format!("{} bring {} keys", self.by.name(), self.count)
    }

    /// Turns the other way off.
    fn node_option(&self) -> Option<(String, String)> {
        let (name, value) = match self.by {
            Repairer::Trees => ("fallbacks", "off"),
            Repairer::Hints => ("anti-entropy-every-ms", "0"),
        };
        Some((name.to_owned(), value.to_owned()))
    }

    fn figures(&self) -> Figures {
        [("by", Figure::Name(self.by.name())), ("differing", Figure::Count(self.count))].into()
    }

    /// Enough keys for the node to own as many of them as it is to miss.
    fn reserved_keys(&self, args: &BenchArgs) -> u64 {
        if usize::from(args.nodes) <= OWNERS {
            return self.count;
        }
        // Twice what it owns of them in an even layout, and some more in case that is little.
        2 * self.count * u64::from(args.nodes) / OWNERS as u64 + 64
    }

    fn check(&self, args: &BenchArgs, operation: Operation) -> anyhow::Result<()> {
        let reserved = self.reserved_keys(args);
        let count = self.count;
        let keys = args.keys;
        if reserved >= keys {
            bail!("{reserved} keys for {count} that are missed leave none of {keys} to ask for");
        }
        if self.by == Repairer::Hints && usize::from(args.nodes) <= OWNERS {
            bail!(
                "--hints needs a node that owns no copy of a key and holds it for the one that is \
                 down: --nodes 4 or more"
            );
        }
        if operation == Operation::CartAdd {
            bail!("--repair and --hints go with get, put and update: what is missed are registers");
        }
        Ok(())
    }

    fn prepare<'a>(
        &'a mut self,
        bench: &'a Bench<'_>,
        repetition: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            bench.wait_until_settled().await?;
            if self.by == Repairer::Trees {
                trees::check(&trees::read_all(bench).await?)?;
            }
            self.keys = self.pick_keys(bench, Self::node(bench, repetition)).await?;
            Ok(())
        })
    }

    /// Requests count until the node holds all that it missed and its trees, which it lost with its
    /// memory, are built again.
    fn disturb<'a>(
        &'a self,
        bench: &'a Bench<'_>,
        repetition: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<Disturbed>> {
        Box::pin(async move {
            let cluster = bench.cluster;
            let node = Self::node(bench, repetition);
            if !cluster.begin(repetition, &Kill { node }.into()).await? {
                bail!("{node} cannot be killed");
            }
            self.write(bench, repetition).await?;
            // The other nodes count since their start; the one that was killed begins anew.
            let mut before = Vec::new();
            for number in (0..cluster.addresses().len()).map(NodeNumber) {
                if number != node {
                    before.push(trees::read(bench, number).await?);
                }
            }
            let started = Instant::now();
            cluster.end(repetition).await?;
            cluster.ready().await?;
            // Hints come as soon as others are connected to the node, which may be before it is
            // known to serve.
            let from = if self.by == Repairer::Hints { started } else { Instant::now() };
            if self.by == Repairer::Trees {
                trees::wait_until_whole(bench, node, started).await?;
            }
            let whole = Instant::now();
            let until = self.wait_until_held(bench, repetition, started).await?.max(whole);
            let after = trees::repaired(&trees::read_all(bench).await?);
            let repaired = after.saturating_sub(trees::repaired(&before));
            let seconds = |until: Instant| Figure::Seconds((until - from).as_secs_f64());
            let figures = [
                // Counted by the nodes that began exchanges. If clients write, it is more than what
                // was missed: a tree that is compared in the middle of a write differs too.
                ("repaired", Figure::Count(repaired)),
                ("took-s", seconds(until)),
                ("trees-after-s", seconds(whole)),
            ];
            Ok(Disturbed { from, until, figures: figures.into() })
        })
    }
}
