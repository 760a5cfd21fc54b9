//! The keys, values and operations of a benchmark, and their calls to the client library.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use cartwheel_client::{Addition, Kind, Options};
use clap::ValueEnum;
use futures::future::LocalBoxFuture;

use super::hot_carts::Replacement;
use crate::{burst, client::LazyClient};

/// Timeout of one operation.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The error of a read that finds nothing. It is cheaper than a real one, so it must not count.
pub(super) const NOT_FOUND: &str = "the get found nothing";
/// The item of every measured addition.
pub(super) const SKU: &str = "milk";

/// An operation that is measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Operation {
    /// Write a value without reading.
    Put,
    /// Read a value that is there.
    Get,
    /// Read a value and write another with its context.
    Update,
    /// Add to a cart (in the bucket `carts`).
    CartAdd,
}

impl Operation {
    /// Returns its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Update => "update",
            Self::CartAdd => "cart-add",
        }
    }
}

/// The data and the quorums of a benchmark.
#[derive(Clone, Copy, Debug)]
pub struct Workload<'a> {
    /// The seed from which each client derives its own sequence of keys.
    pub seed: u64,
    /// The number of keys.
    pub keys: u64,
    /// The exponent of the Zipf distribution from which keys are drawn; 0 for a uniform one.
    pub skew: f64,
    /// The percentage of operations that are reads instead.
    pub reads_percent: u8,
    /// The keys are named `PREFIX-0`, `PREFIX-1` and so on.
    pub prefix: &'a str,
    /// The bucket, which is `carts` for [`Operation::CartAdd`].
    pub bucket: &'a str,
    /// The length of each value.
    pub value_bytes: usize,
    /// The read quorum; `None` for the bucket's.
    pub r: Option<u8>,
    /// The write quorum; `None` for the bucket's.
    pub w: Option<u8>,
    /// Whether only owners count towards these quorums.
    pub strict: bool,
}

impl Workload<'_> {
    /// Adds `items` items to the cart of every key, and makes it remember `removals` removals.
    ///
    /// # Errors
    /// A cart cannot be changed.
    pub fn fill_carts<'a>(
        &'a self,
        client: &'a LazyClient,
        items: usize,
        removals: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let client = client.connect().await?;
            let carts = (0..self.keys).map(|key| client.cart(self.name(key)));
            burst::fill(carts, &burst::items(items), removals)
                .await
                .context("cannot fill the carts")
        })
    }

    /// Calls the client library as an application does.
    pub(super) async fn call(
        &self,
        client: &LazyClient,
        operation: Operation,
        key: u64,
    ) -> anyhow::Result<()> {
        let client = client.connect().await?;
        let key = self.name(key);
        let options = self.options();

        match operation {
            Operation::Put => {
                client.put(key, None, self.value().as_bytes(), &options).await?;
            }
            Operation::Get if client.bucket(&options).await?.kind == Kind::Cart => {
                let cart = client.cart_with(key, options).show().await?;
                ensure!(!cart.items.is_empty() || !cart.cancelled.is_empty(), NOT_FOUND);
            }
            Operation::Get => {
                let found = client.get(key, &options).await?;
                ensure!(!found.values.is_empty(), NOT_FOUND);
            }
            Operation::Update => {
                let found = client.get(&key, &options).await?;
                ensure!(!found.values.is_empty(), NOT_FOUND);
                client.put(key, Some(&found.context), self.value().as_bytes(), &options).await?;
            }
            Operation::CartAdd => {
                client.cart_with(key, options).add(SKU, 1).await?;
            }
        }
        Ok(())
    }

    /// Adds to a cart and removes an older addition, as one change.
    pub(super) async fn replace(
        &self,
        client: &LazyClient,
        Replacement { cart, added, removed }: Replacement,
    ) -> anyhow::Result<()> {
        let cart = client.connect().await?.cart_with(self.name(cart), self.options());
        cart.change(removed.as_slice(), &[Addition::new(added, SKU, 1)]).await?;
        Ok(())
    }

    fn options(&self) -> Options {
        let options = Options::bucket(self.bucket).with_quorums(self.r, self.w);
        Options { strict: self.strict, ..options.with_timeout(TIMEOUT) }
    }

    pub(super) fn name(&self, key: u64) -> String {
        format!("{}-{key}", self.prefix)
    }

    /// Returns a value that differs throughout from earlier ones, also from those of a run with the
    /// same seed, because a node does not rewrite the unchanged chunks of a large value.
    pub(super) fn value(&self) -> String {
        let word = format!("{:016x}", rand::random::<u64>());
        let mut value = word.repeat(self.value_bytes.div_ceil(word.len()));
        value.truncate(self.value_bytes);
        value
    }
}
