//! Benchmark requests: random keys and values, and the operations on them.

use std::{cell::RefCell, time::Duration};

use anyhow::{Context as _, bail};
use cartwheel_client::{Error, Kind, Options};
use futures::stream::{self, StreamExt};

use crate::{
    bench::{BenchArgs, Operation},
    burst,
    cluster::process::SharedClient,
    rng::Rng,
    workload::CART_BUCKET,
};

/// The number of concurrent puts that load the keys before a measurement.
pub(super) const FILL_CONCURRENCY: usize = 256;
/// Timeout of one operation.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// Chooses keys uniformly, with a separate random stream for each client.
pub(super) struct Sampler {
    keys: u64,
    rngs: Vec<RefCell<Rng>>,
}

impl Sampler {
    pub(super) fn new(args: &BenchArgs) -> Self {
        let rng = |client| RefCell::new(Rng::of(args.seed, client));
        Self { keys: args.keys, rngs: (0..args.clients).map(rng).collect() }
    }

    /// Returns a key, and a random number for the value.
    pub(super) fn next(&self, client: usize) -> (u64, u64) {
        let mut rng = self.rngs[client].borrow_mut();
        (rng.below(self.keys), rng.bits())
    }
}

/// Requests for one kind of operation.
pub(super) struct Requests<'a> {
    pub(super) args: &'a BenchArgs,
    pub(super) operation: Operation,
    pub(super) client: &'a SharedClient,
}

impl Requests<'_> {
    /// Performs one operation on a key. The value is derived from `number`.
    pub(super) async fn operate(&self, key: u64, number: u64) -> Result<(), String> {
        self.send(self.operation, key, number).await.map_err(|error| error.to_string())
    }

    /// Calls the client library as an application does. [`SharedClient::call`] would also convert
    /// each response for a history, at the expense of the nodes on this machine.
    async fn send(&self, operation: Operation, key: u64, number: u64) -> Result<(), Error> {
        let client = self.client.connect().await?;
        let key = self.name(key);
        let bucket = if operation == Operation::CartAdd { CART_BUCKET } else { &self.args.bucket };
        let options =
            Options::bucket(bucket).with_quorums(self.args.r, self.args.w).with_timeout(TIMEOUT);

        match operation {
            Operation::Put => {
                client.put(key, None, &value(self.args, number), &options).await?;
            }
            Operation::Get if client.bucket(&options).await?.kind == Kind::Cart => {
                client.cart_with(key, options).show().await?;
            }
            Operation::Get => {
                client.get(key, &options).await?;
            }
            Operation::Update => {
                let context = client.get(&key, &options).await?.context;
                client.put(key, Some(&context), &value(self.args, number), &options).await?;
            }
            Operation::CartAdd => {
                client.cart_with(key, options).add("milk", 1).await?;
            }
        }
        Ok(())
    }

    /// Writes every key once, so that gets find something.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        let puts = (0..self.args.keys).map(|key| self.send(Operation::Put, key, key));
        let failed = stream::iter(puts)
            .buffer_unordered(FILL_CONCURRENCY)
            .filter_map(|put| std::future::ready(put.err()))
            .next()
            .await;
        match failed {
            Some(error) => bail!("the keys cannot be written: {error}"),
            None => Ok(()),
        }
    }

    /// Gives every cart the size of `--items` and `--removals`.
    pub(super) async fn fill_carts(&self) -> anyhow::Result<()> {
        let client = self.client.connect().await?;
        let carts = (0..self.args.keys).map(|key| client.cart(self.name(key)));
        let items = burst::items(self.args.items.into());
        burst::fill(carts, &items, self.args.removals.into()).await.context("cannot fill the carts")
    }

    /// Returns the name of a key. In a running cluster it must not be one of an application's.
    fn name(&self, key: u64) -> String {
        let prefix = if self.args.against.is_empty() { "key" } else { "cartwheel-bench" };
        format!("{prefix}-{key}")
    }
}

/// Derives a value of `--value-size` from a number.
fn value(args: &BenchArgs, number: u64) -> Vec<u8> {
    let mut value = number.to_le_bytes().to_vec();
    value.resize(args.value_size as usize, 0x5a);
    value
}
