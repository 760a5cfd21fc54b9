//! Client requests at a node: drives each shard's request queue, as a real shard does.
//!
//! A simulated shard takes no time for a step, so it has no inbox, and a turn is one event.

use std::time::Duration;

use cartwheel_protocol::{
    Input,
    key::RecordKey,
    queue::{Call, Load, Start},
    record::Stored,
    request::{Request, Response},
    shard_of,
};

use super::{Cluster, FollowUp, scripted::Part};
use crate::{
    event::{Event, RequestOutcome},
    host::Write,
};

/// The load of a simulated node whose memory suffices.
const IDLE: Load = Load { backlog: 0, free_bytes: usize::MAX };

impl Cluster {
    /// Passes the request with the client's `number` to its shard's queue.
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
        let now = Duration::from_micros(self.now_us);
        let Some(process) = &mut self.hosts[to].process else { return };
        let call = Call { request, client: number, arrived: now };
        let is_abandoned = |number: &u64| !process.calls.contains_key(number);
        match process.shards[usize::from(shard)].queue.admit(call, IDLE, now, is_abandoned) {
            Some(start) => self.start_request(to, shard, start),
            None => self.follow_ups.push_back(FollowUp::Queue(to, shard)),
        }
    }

    /// Tells a node that a client has stopped waiting. A write that has started continues.
    pub fn abandon(&mut self, host: usize, number: u64) {
        let _guard = self.enable_mutant();
        self.client_zones.remove(&number);
        let Some(process) = self.hosts.get_mut(host).and_then(|at| at.process.as_mut()) else {
            return;
        };
        let Some(shard) = process.calls.remove(&number) else { return };
        let queue = &mut process.shards[usize::from(shard)].queue;
        for number in queue.abandon_reads(|number| !process.calls.contains_key(number)) {
            self.follow_ups.push_back(FollowUp::Shard(host, shard, Input::Abandon { number }));
        }
        self.follow_ups.push_back(FollowUp::Queue(host, shard));
        self.settle();
    }

    /// Ends a shard's turn: starts the requests that are due, refuses those that were shed, and
    /// schedules the next turn.
    pub(super) fn run_queue(&mut self, host: usize, shard: u16) {
        let now = Duration::from_micros(self.now_us);
        // A paused process starts nothing, although a client may abandon a request meanwhile.
        let is_responsive = self.hosts[host].is_responsive();
        while let Some(process) = self.hosts[host].process.as_mut().filter(|_| is_responsive) {
            let queue = &mut process.shards[usize::from(shard)].queue;
            match queue.start_due(now, |number| !process.calls.contains_key(number)) {
                Some(start) => self.start_request(host, shard, start),
                None => break,
            }
        }
        let Some(process) = &mut self.hosts[host].process else { return };
        let at = &mut process.shards[usize::from(shard)];
        let shed = at.queue.end_turn();
        let due_us = at.queue.next_due(now).map(|due| due.max(now).as_micros() as u64);
        if let Some(due_us) = due_us
            && at.next_turn_us.is_none_or(|next_us| due_us < next_us)
        {
            at.next_turn_us = Some(due_us);
            self.events.add(due_us, Event::Turn { of: process.run, shard, due_us });
        }
        shed.for_each(|(call, response)| self.answer(host, &call, response));
    }

    fn start_request(&mut self, host: usize, shard: u16, Start { number, request }: Start) {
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
        let write = bucket.and_then(|bucket| Write::of(key, shard, &request, bucket));
        if let Some(write) = write.filter(is_own)
            && let Some(process) = &mut at.process
        {
            process.writes.insert(number, write);
        }
        self.step_shard(host, shard, Input::Request { number, request });
        if let Some(process) = &mut self.hosts[host].process {
            let now = Duration::from_micros(self.now_us);
            process.shards[usize::from(shard)].queue.record_size(number, bytes, now);
        }
    }

    /// Checks a replica's reply, and answers the calls that it ends.
    pub(super) fn reply(
        &mut self,
        host: usize,
        shard: u16,
        number: u64,
        response: Response,
        round_trip: Duration,
    ) {
        self.note_reply(host, number, &response);
        let Some(process) = &mut self.hosts[host].process else { return };
        // Scripts address the replica directly, with their own request numbers.
        if let Part::Shards(_) = self.part {
            assert!(process.calls.remove(&number).is_some(), "a second reply to r{number}");
            return self.respond(host, number, RequestOutcome::Response(response));
        }
        let is_written = matches!(response, Response::Written { .. });
        let write = process.writes.remove(&number).filter(|write| write.is_strict && is_written);
        let queue = &mut process.shards[usize::from(shard)].queue;
        let shared_before = queue.shared_additions();
        let answers = queue.finish(number, response, round_trip);
        self.counts.shared_additions += queue.shared_additions() - shared_before;
        answers.for_each(|(call, response)| self.answer(host, &call, response));
        if let Some(write) = write {
            self.record_violation(self.check_strict_quorum(host, &write));
        }
        self.follow_ups.push_back(FollowUp::Queue(host, shard));
    }

    /// Checks and sends one call's response. The checks thus see each call of a shared change, with
    /// the quorum that it asked for.
    fn answer(&mut self, host: usize, call: &Call<u64>, response: Response) {
        self.check_response(call.client, &response);
        self.record_violation(self.check_refusal(&call.request, &response));
        if let Some(process) = &mut self.hosts[host].process {
            process.calls.remove(&call.client);
        }
        self.respond(host, call.client, RequestOutcome::Response(response));
    }
}
