//! Readings of the members' wall clocks, from which a gateway derives the cluster's time (rule G5).

use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};

use crate::{client::Client, connection::Connection, service::Seat};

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
    /// which is `None` if the member did not respond before the timeout `within`.
    pub fn clocks(&self, within: Duration) -> BoxFuture<'_, Vec<Option<ClockReading>>> {
        Box::pin(async move {
            self.routes().maybe_refresh(false);
            let Some(directory) = self.directory() else { return Vec::new() };
            join_all(directory.members.iter().map(|seat| self.clock_of(seat, within))).await
        })
    }

    async fn clock_of(&self, seat: &Seat, within: Duration) -> Option<ClockReading> {
        let read = async |connection: &Connection| {
            let sent = Instant::now();
            let time = connection.clock(within).await?;
            let reading = ClockReading { time, sent, received: Instant::now() };
            // A node that has taken over another's address must not count twice (rule I1).
            Ok((connection.node().0 == seat.node).then_some(reading))
        };
        self.call_at(&seat.address, within, read).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "a member's clock could not be read");
            None
        })
    }
}
