//! Sends the operations of a benchmark through the client library or over HTTP.

use std::cell::RefCell;

use anyhow::anyhow;
use futures::{StreamExt as _, TryStreamExt as _, future::LocalBoxFuture, stream};

use super::{
    hot_carts::HotCarts,
    http::HttpApi,
    workload::{NOT_FOUND, Operation, Workload},
};
use crate::client::LazyClient;

/// The number of concurrent puts that load the keys before a measurement.
const FILL_CONCURRENCY: usize = 256;

/// The result of one operation, with the message of its error.
pub type Outcome = Result<(), String>;

/// The API through which requests are sent.
#[derive(Clone, Copy)]
pub enum Api<'a> {
    /// The client library.
    Client(&'a LazyClient),
    /// The HTTP ports of the nodes.
    Http(&'a HttpApi),
}

/// The requests of a workload through one API.
pub struct Requests<'a> {
    /// What is requested.
    pub workload: Workload<'a>,
    /// Where the requests are sent.
    pub api: Api<'a>,
    hot_carts: RefCell<HotCarts>,
}

impl<'a> Requests<'a> {
    /// Creates the requests of a workload.
    pub fn new(workload: Workload<'a>, api: Api<'a>) -> Self {
        Self { workload, api, hot_carts: RefCell::default() }
    }

    /// Returns how many requests the client library has hedged so far; `None` for HTTP, whose
    /// requests are hedged inside the nodes.
    pub fn hedges(&self) -> Option<u64> {
        match self.api {
            Api::Client(client) => Some(client.hedges()),
            Api::Http(_) => None,
        }
    }

    /// Writes every key once, so that gets find something.
    ///
    /// # Errors
    /// A request fails.
    pub fn fill(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        let keys = 0..self.workload.keys;
        let puts = stream::iter(keys).map(|key| self.overwrite(key));
        let failed = |error| anyhow!("the keys cannot be written: {error}");
        Box::pin(puts.buffer_unordered(FILL_CONCURRENCY).map_err(failed).try_collect())
    }

    /// Writes a key without adding a sibling to the value of an earlier benchmark. HTTP is measured
    /// only on new clusters.
    async fn overwrite(&self, key: u64) -> Outcome {
        if matches!(self.api, Api::Client(_)) {
            match self.operate(Operation::Update, key, key).await {
                Err(why) if why == NOT_FOUND => {}
                outcome => return outcome,
            }
        }
        self.operate(Operation::Put, key, key).await
    }

    /// Performs one operation on the last key, outside any measurement.
    ///
    /// # Errors
    /// It fails, or reads nothing.
    pub fn probe(&self, operation: Operation) -> LocalBoxFuture<'_, Outcome> {
        Box::pin(self.operate(operation, self.workload.keys - 1, 0))
    }

    /// Performs one operation on a key. Over HTTP, `number` determines the node.
    pub(super) async fn operate(&self, operation: Operation, key: u64, number: u64) -> Outcome {
        let workload = &self.workload;
        let replaces = operation == Operation::CartAdd && workload.skew > 0.0;
        let replacement = replaces.then(|| self.hot_carts.borrow_mut().next(key));
        let name = self.hot_carts.borrow().readable(key);
        let done = match (self.api, replacement) {
            (Api::Client(client), None) => workload.call(client, operation, name).await,
            (Api::Client(client), Some(change)) => workload.replace(client, change).await,
            (Api::Http(http), None) => http.operate(workload, operation, name, number).await,
            (Api::Http(http), Some(change)) => http.replace(workload, number, change).await,
        };
        if let (Ok(()), Some(change)) = (&done, replacement) {
            self.hot_carts.borrow_mut().acknowledge(key, change);
        }
        done.map_err(|error| match self.api {
            Api::Client(_) => error.to_string(),
            Api::Http(_) => format!("{error:#}"),
        })
    }
}
