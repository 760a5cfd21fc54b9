//! Readings of the members' wall clocks, from which a node derives the cluster's time (rule G5).

use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};

use crate::{client::Client, connection::Connection, error::Error, members::Member};

/// A reading of one node's wall clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClockReading {
    /// The node's time since the Unix epoch, at some moment between `sent` and `received`.
    pub time: Duration,
    /// When the request was sent.
    pub sent: Instant,
    /// When the response arrived.
    pub received: Instant,
}

impl Client {
    /// Reads the wall clocks of all members of the cached layout. Returns one element per member,
    /// which is `None` if the member did not respond within `timeout`.
    #[doc(hidden)]
    pub fn clocks(&self, timeout: Duration) -> BoxFuture<'_, Vec<Option<ClockReading>>> {
        self.sample_clocks(usize::MAX, timeout)
    }

    /// Like [`Client::clocks`], but reads at most `count` members, chosen at random.
    #[doc(hidden)]
    pub fn sample_clocks(
        &self,
        count: usize,
        timeout: Duration,
    ) -> BoxFuture<'_, Vec<Option<ClockReading>>> {
        Box::pin(async move {
            self.routes().maybe_refresh(false);
            let Some(directory) = self.directory() else { return Vec::new() };
            let mut members: Vec<&Member> = directory.members.iter().collect();
            while members.len() > count {
                members.swap_remove(rand::random_range(0..members.len()));
            }
            join_all(members.into_iter().map(|member| self.clock_of(member, timeout))).await
        })
    }

    /// Returns the wall clock of the node at `address`, as the time since the Unix epoch.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond.
    #[doc(hidden)]
    pub async fn clock_at(&self, address: &str, timeout: Duration) -> Result<Duration, Error> {
        self.call_at(address, timeout, async |connection| connection.clock(timeout).await).await
    }

    async fn clock_of(&self, member: &Member, timeout: Duration) -> Option<ClockReading> {
        let read = async |connection: &Connection| {
            let sent = Instant::now();
            let time = connection.clock(timeout).await?;
            let reading = ClockReading { time, sent, received: Instant::now() };
            // A node that has taken over another's address must not count twice (rule I1).
            Ok((connection.node() == member.id).then_some(reading))
        };
        self.call_at(&member.address, timeout, read).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "a member's clock could not be read");
            None
        })
    }
}
