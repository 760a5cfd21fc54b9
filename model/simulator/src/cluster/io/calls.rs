//! Client requests at a node: their way into a shard's inbox, and the checks of their responses.

use cartwheel_driver::shard::Event as ShardEvent;
use cartwheel_protocol::{
    queue::Call,
    request::{Request, Response},
    shard_of,
};

use crate::{cluster::Cluster, event::RequestOutcome};

impl Cluster {
    /// Passes the request with the client's `number` to its shard.
    pub(crate) fn accept_request(&mut self, to: usize, number: u64, mut request: Request) {
        let refusal = self.admit(to, &mut request).err();
        self.note_admission(to, number, refusal);
        if let Some(refusal) = refusal {
            return self.respond(to, number, RequestOutcome::Response(Response::Refused(refusal)));
        }
        self.check(|checks| checks.check_timestamp(to, &request));
        let Some(process) = &mut self.hosts[to].process else {
            self.respond(to, number, RequestOutcome::Refused);
            return;
        };
        let partition = self.settings.partitions.of(&request.key);
        let shard = shard_of(partition, process.shards.len() as u16);
        process.calls.insert(number, shard);
        let run = process.run;
        self.maybe_inject_after_request(run);
        self.checks().check_request(number, &request);
        let call = Call { request, client: number, arrived: self.uptime(to) };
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

    /// Checks and sends one call's response. The checks thus see each call of a shared change, with
    /// the quorum that it asked for.
    pub(crate) fn answer(&mut self, host: usize, call: &Call<u64>, response: Response) {
        self.checks().check_response(call.client, &response);
        self.check(|checks| checks.check_refusal(&call.request, &response));
        if let Some(process) = &mut self.hosts[host].process {
            process.calls.remove(&call.client);
        }
        self.respond(host, call.client, RequestOutcome::Response(response));
    }
}
