//! Benchmark requests: random keys and values, and the operations on them.

use std::{cell::RefCell, time::Duration};

use anyhow::{Context as _, bail};
use cartwheel_checker::cart::Item;
use futures::stream::{self, StreamExt};
use uuid::Uuid;

use crate::{
    bench::{BenchArgs, Operation},
    burst,
    cluster::{Action, Call, CallResponse, process::SharedClient},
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
        let key = self.name(key);
        match self.operation {
            Operation::Put => self.put(key, None, number).await,
            Operation::Get => self.call(key, Action::Read).await.map(|_| ()),
            Operation::Update => match self.call(key.clone(), Action::Read).await? {
                CallResponse::Register { context, .. } => self.put(key, context, number).await,
                CallResponse::Cart { .. }
                | CallResponse::Changed { .. }
                | CallResponse::Written
                | CallResponse::Value(_)
                | CallResponse::ConditionFailed => Err("no register".to_owned()),
            },
            Operation::CartAdd => {
                let add_id = Uuid::now_v7().to_string();
                let item = Item::new(add_id, "milk", 1);
                let add = Action::Change { cancel: Vec::new(), add: Some(item) };
                self.call(key, add).await.map(|_| ())
            }
        }
    }

    async fn put(&self, key: String, context: Option<Vec<u8>>, number: u64) -> Result<(), String> {
        let value = value(self.args, number);
        self.call(key, Action::Put { context, value }).await.map(|_| ())
    }

    async fn call(&self, key: String, action: Action) -> Result<CallResponse, String> {
        let reads = matches!(action, Action::Read | Action::ReadLocal);
        let bucket = match self.operation {
            Operation::CartAdd => CART_BUCKET,
            Operation::Put | Operation::Get | Operation::Update => &self.args.bucket,
        };
        let call = Call {
            zone: None,
            node: None,
            only: false,
            is_http: false,
            bucket: bucket.to_owned(),
            key,
            action,
            token: None,
            strict: false,
            quorum: if reads { self.args.r } else { self.args.w },
            timeout: TIMEOUT,
        };
        self.client.call(call).await.map_err(|error| error.message)
    }

    /// Writes every key once, so that gets find something.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        let puts = (0..self.args.keys).map(|key| self.put(self.name(key), None, key));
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
pub(super) fn value(args: &BenchArgs, number: u64) -> Vec<u8> {
    let mut value = number.to_le_bytes().to_vec();
    value.resize(args.value_size as usize, 0x5a);
    value
}
