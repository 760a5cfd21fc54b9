//! Client requests at a node: their way into a shard's inbox, and the checks of their responses.

use cartwheel_driver::shard::Event as ShardEvent;
use cartwheel_protocol::{
    key::RecordKey,
    queue::Call,
    record::Stored,
    request::{Request, Response},
    shard_of,
};

use super::Cluster;
use crate::{event::RequestOutcome, host::Write};

impl Cluster {
    /// Passes the request with the client's `number` to its shard.
    pub(super) fn accept_request(&mut self, to: usize, number: u64, mut request: Request) {
        let refusal = self.admit(to, &mut request).err();
        self.note_admission(to, number, refusal);
        if let Some(refusal) = refusal {
            return self.respond(to, number, RequestOutcome::Response(Response::Refused(refusal)));
        }
        let Some(process) = &mut self.hosts[to].process else {
            self.respond(to, number, RequestOutcome::Refused);
            return;
        };
        let partition = self.settings.partitions.of(&request.key);
        let shard = shard_of(partition, process.shards.len() as u16);
        process.calls.insert(number, shard);
        let run = process.run;
        self.maybe_inject_after_request(run);
        self.check_request(number, &request);
        let call = Call { request, client: number, arrived: self.now() };
        self.enqueue(to, shard, ShardEvent::Request(call));
    }

    /// Tells a node that a client has stopped waiting. A write that has started continues.
    pub fn abandon(&mut self, host: usize, number: u64) {
        let _guard = self.enable_mutant();
        self.network.client_zones.remove(&number);
        let Some(process) = self.hosts.get_mut(host).and_then(|at| at.process.as_mut()) else {
            return;
        };
        let Some(shard) = process.calls.remove(&number) else { return };
        self.enqueue(host, shard, ShardEvent::Abandoned);
        self.settle();
    }

    /// Records a request that a replica is about to get. Returns the size of its record.
    pub(super) fn note_start(
        &mut self,
        host: usize,
        shard: u16,
        number: u64,
        request: &Request,
    ) -> usize {
        let partition = self.settings.partitions.of(&request.key);
        let key = RecordKey { partition, key: request.key.clone() };
        let at = &mut self.hosts[host];
        let bytes = match at.disk.record(&key) {
            Stored::Found(record) => record.object.size_hint(),
            Stored::Absent | Stored::Corrupt => 0,
        };
        let bucket = self.settings.buckets.iter().find(|bucket| bucket.name == key.key.bucket);
        let is_own =
            |of: &Write| at.view_of(partition).is_some_and(|view| of.has_slot(at.id(), view));
        let write = bucket.and_then(|bucket| Write::of(key, shard, request, bucket));
        if let Some(write) = write.filter(is_own)
            && let Some(process) = &mut at.process
        {
            process.writes.insert(number, write);
        }
        bytes
    }

    /// Checks a replica's reply, before the request queue turns it into responses.
    pub(super) fn check_reply(&mut self, host: usize, number: u64, response: &Response) {
        self.note_reply(host, number, response);
        let Some(process) = &mut self.hosts[host].process else { return };
        let write = process.writes.remove(&number);
        let is_written = matches!(response, Response::Written { .. });
        if let Some(write) = write.filter(|write| write.is_strict && is_written) {
            self.record_violation(self.check_strict_quorum(host, &write));
        }
    }

    /// Checks and sends one call's response. The checks thus see each call of a shared change, with
    /// the quorum that it asked for.
    pub(super) fn answer(&mut self, host: usize, call: &Call<u64>, response: Response) {
        self.check_response(call.client, &response);
        self.record_violation(self.check_refusal(&call.request, &response));
        if let Some(process) = &mut self.hosts[host].process {
            process.calls.remove(&call.client);
        }
        self.respond(host, call.client, RequestOutcome::Response(response));
    }
}
