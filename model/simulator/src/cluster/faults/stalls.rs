//! Hung disks: no sync completes, and what waits for the disk uses up the node's memory.
//!
//! The node keeps gossiping, so its peers have no lasting reason to suspect it. Bytes are not
//! counted: the memory lasts for a time that the settings give.

use std::time::Duration;

use cartwheel_protocol::{
    Message,
    id::NodeId,
    queue::stall,
    request::{Refusal, Response},
};

use crate::{
    cluster::Cluster,
    event::{Envelope, Event},
};

impl Cluster {
    /// Hangs the disk at a host until it is lost, or lets it resume.
    pub fn set_hung(&mut self, host: usize, is_hung: bool) {
        let at = &mut self.hosts[host];
        if std::mem::replace(&mut at.is_hung, is_hung) == is_hung {
            return;
        }
        if let Some(process) = &mut at.process
            && let Some(step) = process.hung_sync.take()
        {
            self.events.add(self.now_us, Event::Synced { of: process.run, step });
        }
        self.ghost.transfers.faults += 1;
        let change = if is_hung { "hangs" } else { "resumes" };
        self.trace_member(host, &format!("has a disk that {change}"));
        self.trace_entry(host, || format!("its disk {change}"));
    }

    /// Refuses or drops a peer's message before it reaches a shard, if the node must, and returns
    /// whether it did.
    pub(crate) fn turn_away(&mut self, host: usize, from: NodeId, message: &Message) -> bool {
        let Some(refusal) = stall::refuse_forwarded(message, self.sync_age(host)) else {
            return self.is_out_of_memory(host);
        };
        self.send(host, from, Envelope::Shard(Box::new(refusal)));
        true
    }

    /// Replaces a refusal for overload if its cause is a stalled disk (rule O3).
    pub(crate) fn blame_stalled_disk(&self, host: usize, response: &mut Response) {
        if let Response::Refused(refusal @ Refusal::Overloaded) = response {
            *refusal = stall::instead_of_overload(self.sync_age(host)).unwrap_or(*refusal);
        }
    }

    /// Whether a node refuses all client requests at admission, and drops its shards' messages.
    pub(crate) fn is_out_of_memory(&self, host: usize) -> bool {
        let limit = self.settings.out_of_memory_after_ms.map(Duration::from_millis);
        self.hosts[host].is_hung && limit.is_some_and(|limit| self.sync_age(host) > limit)
    }

    /// Returns the age of a node's running sync; zero if none is running.
    fn sync_age(&self, host: usize) -> Duration {
        let since_us = self.hosts[host].process.as_ref().and_then(|of| of.syncing_since_us);
        Duration::from_micros(since_us.map_or(0, |since_us| self.now_us - since_us))
    }
}
