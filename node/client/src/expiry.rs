//! Expiry: drives a run of the core's [`Expiry`] over RPC (rule E1).

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    expiry::{Expiry, ExpiryAction, ExpiryInput, Postponed},
    id::NodeId,
    request::{Refusal, Response},
    requests::retry::Ambiguity,
    rules::Rules,
};
use futures::future::join_all;

use crate::{
    admin::ONE_NODE_TIMEOUT,
    client::Client,
    connection::{Connection, ConnectionError},
    error::Error,
    service::Directory,
    values::Options,
};

/// The outcome of [`Client::expire`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Expired {
    /// The number of keys that the run removed.
    pub removed: u64,
    /// The slowest member's clock, by which the run judged age, as the time since the Unix epoch.
    /// It is `None` if the run ended before it had read the clocks.
    pub clock: Option<Duration>,
    /// The number of keys that the run could not read or remove, and the last reason, if any.
    pub skipped: Option<(u64, String)>,
    /// Why the run ended early, or `None` if it visited every key.
    pub postponed: Option<String>,
}

impl Client {
    /// Removes the expired keys of all buckets that have a period, as the cluster does by itself on
    /// a schedule. With TLS this requires an admin certificate.
    ///
    /// The run needs every member, and waits up to `barrier_timeout` for a [`Client::barrier`]. It
    /// is safe to cancel or repeat.
    pub async fn expire(&self, barrier_timeout: Duration) -> Expired {
        let directory = match self.refresh().await {
            Ok(directory) => directory,
            Err(why) => return Expired { postponed: Some(why.to_string()), ..Expired::default() },
        };
        let mut run = Expiry::new(Arc::new(directory.view.clone()), Rules::sound());
        let driver = Driver { client: self, directory: &directory, barrier_timeout };
        let postponed = driver.drive(&mut run).await.err();
        let clock = run.clock_ms().map(Duration::from_millis);
        let skipped = run.skipped().map(|(count, why)| (count, why.to_string()));
        Expired { removed: run.removed(), clock, skipped, postponed }
    }
}

struct Driver<'a> {
    client: &'a Client,
    directory: &'a Directory,
    barrier_timeout: Duration,
}

impl Driver<'_> {
    /// Performs the run's actions until it ends. An error says why it ended early.
    async fn drive(&self, run: &mut Expiry) -> Result<(), String> {
        let mut next = run.start();
        loop {
            let input = match next.map_err(|why| self.describe(why))? {
                ExpiryAction::ReadClocks(nodes) => {
                    let clocks = join_all(nodes.into_iter().map(|node| self.clock(node))).await;
                    ExpiryInput::Clocks(clocks.into_iter().flatten().collect())
                }
                ExpiryAction::PassBarrier => {
                    let passed = self.client.barrier(self.barrier_timeout, |_| {}).await;
                    passed.map_err(|why| why.to_string())?;
                    ExpiryInput::BarrierPassed
                }
                ExpiryAction::Scan(node, query) => {
                    let scan = async |at: &Connection| at.copies(query, ONE_NODE_TIMEOUT).await;
                    ExpiryInput::Page(self.ask(node, scan).await?.map_err(|why| why.to_string())?)
                }
                ExpiryAction::Request(request) => {
                    let timeout = Duration::from_millis(request.timeout_ms.into());
                    let options = Options::default().with_timeout(timeout);
                    ExpiryInput::Response(match self.client.execute(request, &options).await {
                        Ok(response) => response,
                        Err(Error::Refused(refusal)) => Response::Refused(refusal),
                        Err(
                            Error::Unavailable { have, need }
                            | Error::Unknown(Ambiguity::Unavailable { have, need }),
                        ) => Response::Refused(Refusal::Unavailable { have, need }),
                        Err(why) => return Err(why.to_string()),
                    })
                }
                ExpiryAction::ReadView(node) => {
                    // The status of a barrier is the smallest response that has the view's id.
                    let poll = async |at: &Connection| at.barrier(None, ONE_NODE_TIMEOUT).await;
                    let newest = self.ask(node, poll).await?.iter().map(|shard| shard.view).max();
                    ExpiryInput::View(newest.ok_or_else(|| self.describe(Postponed::Silent(node)))?)
                }
                ExpiryAction::Finish => return Ok(()),
            };
            next = run.step(input);
        }
    }

    /// Returns a member's wall clock in milliseconds, if it responds.
    async fn clock(&self, node: NodeId) -> Option<(NodeId, u64)> {
        let clocks = self.ask(node, async |at: &Connection| at.clock(ONE_NODE_TIMEOUT).await).await;
        Some((node, clocks.ok()?.wall.as_millis() as u64))
    }

    /// Makes a call at a member. Another node that answers at its address does not count (I1).
    async fn ask<T>(
        &self,
        node: NodeId,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, String> {
        let silent = || self.describe(Postponed::Silent(node));
        let address = &self.directory.member(node).ok_or_else(silent)?.address;
        let call = async |at: &Connection| Ok((at.node(), call(at).await?));
        match self.client.call_at(address, ONE_NODE_TIMEOUT, call).await {
            Ok((responder, response)) if responder == node => Ok(response),
            Ok(_) | Err(_) => Err(silent()),
        }
    }

    fn describe(&self, why: Postponed) -> String {
        if let Postponed::Silent(node) = why
            && let Some(member) = self.directory.member(node)
        {
            return format!("{} is unreachable", member.name);
        }
        why.to_string()
    }
}
