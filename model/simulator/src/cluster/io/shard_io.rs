//! The I/O of a simulated shard during its turn, with the checks of each step.

use std::time::Duration;

use cartwheel_driver::{
    commit::Commit,
    shard::{Dropped, Event as ShardEvent, Io, Usage},
    storage::ShardStorage,
};
use cartwheel_properties::panics;
use cartwheel_protocol::{
    Effect, Input, Message, Priority, Replica, Report, Timer, id::NodeId, key::RecordKey,
    membership::ClusterTime, queue::Call, record::Stored, request::Response,
};

use crate::{
    cluster::{
        Cluster, Observed, checks::ShardGhost, faults::adversary::RELEASE_AT_VIEW,
        scripted::Signal, traces::entry_trace,
    },
    event::{Envelope, Event, Run},
    host::{Process, Shard},
    settings::WAITING_BYTES,
};

/// The cluster, as one of its shards sees it.
pub(crate) struct ShardIo<'a> {
    cluster: &'a mut Cluster,
    run: Run,
    shard: u16,
    /// The current step.
    step: Step,
}

/// What the checks at the end of a step need to know of its input.
#[derive(Default)]
struct Step {
    /// The input's text, if an entry is watched.
    cause: Option<String>,
    /// For a view, whether its epoch is new.
    has_other_layouts: Option<bool>,
    /// Whether it is a message that delivers cold values.
    has_cold_copies: bool,
}

impl<'a> ShardIo<'a> {
    pub(crate) fn new(cluster: &'a mut Cluster, run: Run, shard: u16) -> Self {
        Self { cluster, run, shard, step: Step::default() }
    }

    fn process(&self) -> &Process {
        self.cluster.hosts[self.run.host].process.as_ref().expect("a process outlives its turn")
    }

    fn shard_mut(&mut self) -> &mut Shard {
        self.cluster.shard_of(self.run, self.shard).expect("a process outlives its turn")
    }

    fn ghost_mut(&mut self) -> &mut ShardGhost {
        self.cluster.ghost.shard_mut(self.run.host, self.shard)
    }

    /// Returns the memory that one part of the usage of the node's shards leaves; `None` if it is
    /// too large. Scarce memory is a fault, so it pauses with the adversary.
    fn room_beside(&self, part: fn(&Usage) -> usize) -> Option<usize> {
        let Cluster { settings, adversary, .. } = &*self.cluster;
        let limit =
            if adversary.is_paused { WAITING_BYTES } else { settings.driver.waiting_bytes() };
        limit.checked_sub(self.process().shards.iter().map(|shard| part(&shard.usage)).sum())
    }

    /// Shows an input to the checks and traces.
    fn begin_step(&mut self, input: &Input) {
        let Self { run: Run { host, .. }, shard, .. } = *self;
        self.step = Step::default();
        if let Input::Request { number, request } = input {
            self.cluster.checks().note_start(host, shard, *number, request);
        } else if let Input::Message { from, message } = input {
            self.ghost_mut().held_messages -= usize::from(!is_page_request(message));
            let stale = &mut self.ghost_mut().stale;
            let found = stale.iter().position(|it| it == message).map(|at| stale.swap_remove(at));
            self.cluster.ghost.transfers.is_delivering_stale = found.is_some();
            self.step.has_cold_copies =
                self.cluster.checks().count_cold_copies(*from, host, message);
        }

        let cluster = &mut *self.cluster;
        cluster.checks().check_input(host, shard, input);
        self.step.cause = cluster.watched.is_some().then(|| entry_trace::describe(host, input));
        cluster.note_input(host, shard, input);
        if let Some(behaviour) = &mut cluster.behaviour {
            behaviour.input(cluster.hosts[host].id(), input);
        }
        if let Input::View(view) = input {
            cluster.release_withheld(host, RELEASE_AT_VIEW);
            self.step.has_other_layouts = Some(cluster.checks().note_view(host, shard, view));
            self.shard_mut().view = Some(view.clone());
        }
    }

    /// Runs the core on the host's disk, and returns the size of the last record that it has read.
    fn run_step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: &Input,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let shards = self.process().shards.len() as u16;
        let waits = self.cluster.read_time(self.run.host);
        let disk = &mut self.cluster.hosts[self.run.host].disk;
        disk.access([self.shard, shards], storage, waits, |storage| {
            panics::step(replica.id(), Some(input), || {
                replica.step(storage, input.clone(), effects)
            });
            storage.records.read_bytes()
        })
    }

    /// Counts the last step's reads and writes, and shows it to the recording and the observer.
    fn record_step(&mut self, input: &Input, effects: &[Effect]) {
        let cluster = &mut *self.cluster;
        let at = &cluster.hosts[self.run.host];
        cluster.network.traffic.reads += at.disk.oracle.reads.get();
        cluster.ghost.transfers.writing_steps += u64::from(at.disk.written().next().is_some());
        if let Input::Timeout(Timer::Handoff | Timer::HandoffPage | Timer::Transfer(_)) = input {
            cluster.ghost.transfers.handoff_reads += at.disk.oracle.reads.get();
        }
        if let Some(behaviour) = &mut cluster.behaviour {
            effects.iter().for_each(|effect| behaviour.effect(at.id(), effect));
            for (key, _, stored) in at.disk.written() {
                let record = if let Stored::Found(record) = stored { Some(record) } else { None };
                behaviour.write(at.id(), key, record);
            }
            if let Some(activity) = at.disk.activity() {
                behaviour.result(format_args!("the store of {} has had {activity}", at.id()));
            }
            behaviour.end_step(cluster.now_us);
        }
        if let Some(observe) = cluster.observer {
            observe(Observed::Input(input));
            effects.iter().map(Observed::Effect).for_each(observe);
            at.disk.written().for_each(|(_, before, _)| observe(Observed::Stored(before)));
        }
    }
}

fn is_page_request(message: &Message) -> bool {
    message.priority() == Priority::Page
}

impl Io for ShardIo<'_> {
    type Client = u64;

    fn now(&self) -> Duration {
        self.cluster.uptime(self.run.host)
    }

    fn cluster_time(&mut self) -> ClusterTime {
        self.cluster.replica_time(self.run.host)
    }

    fn receive(&mut self) -> Option<ShardEvent<u64>> {
        let event = self.shard_mut().inbox.pop_front()?;
        if let ShardEvent::Messages { messages, .. } = &event {
            self.ghost_mut().held_messages +=
                messages.iter().filter(|it| !is_page_request(it)).count();
        }
        Some(event)
    }

    fn waiting_requests(&self) -> usize {
        let inbox = &self.process().shards[usize::from(self.shard)].inbox;
        inbox.iter().filter(|event| matches!(event, ShardEvent::Request(_))).count()
    }

    fn is_abandoned(&self, client: &u64) -> bool {
        !self.process().calls.contains_key(client)
    }

    fn step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let Self { run: Run { host, .. }, shard, .. } = *self;
        // The time has no effects, and so is neither traced nor checked.
        if let Input::Time(time) = input {
            self.ghost_mut().time = time;
            self.cluster.observer.inspect(|observe| observe(Observed::Input(&input)));
            return self.run_step(replica, storage, &input, effects);
        }

        self.begin_step(&input);
        let disk = &mut self.cluster.hosts[host].disk;
        disk.begin_step();
        // The checks read the disk too.
        disk.oracle.reads.set(0);
        let record_bytes = self.run_step(replica, storage, &input, effects);
        self.record_step(&input, effects);

        // Claims are checked against the storage as the step left it, before any effect runs.
        let cluster = &mut *self.cluster;
        cluster.checks().check_store(host);
        cluster.checks().check_step(host, shard, replica, &input, effects);
        cluster.checks().note_duties(host, shard, effects);
        for effect in effects.iter() {
            if let Effect::Reply { number, response } = effect {
                cluster.note_reply(host, *number, response);
                cluster.checks().check_reply(host, *number, response);
            }
        }

        effects.retain(|effect| cluster.passes_hook(host, || Signal::Effect(effect.clone())));
        if let Input::Timeout(timer) = input {
            cluster.checks().maybe_plan_probe(host, timer);
        }
        record_bytes
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.ghost_mut().has_unflushed = true;
        if message.claims_fitness() {
            self.cluster.check(|checks| checks.check_fit(self.run, message.view()));
        }
        self.cluster.send(self.run.host, to, Envelope::Shard(Box::new(message)));
    }

    fn reply(&mut self, call: Call<u64>, response: Response) {
        self.ghost_mut().has_unflushed = true;
        self.cluster.answer(self.run.host, &call, response);
    }

    fn report(&mut self, _: &Replica, report: Report) {
        self.cluster.report(self.run.host, self.shard, report);
    }

    fn flush(&mut self, commit: Option<Commit>) {
        self.ghost_mut().has_unflushed = false;
        if let Some(commit) = commit {
            self.cluster.checks().check_encodings(self.run.host, self.shard, &commit);
            self.cluster.hosts[self.run.host].disk.queue(commit);
        }
        self.cluster.maybe_sync(self.run.host);
    }

    fn prefetch(&mut self, key: RecordKey) {
        self.shard_mut().prefetches += 1;
        self.cluster.counts.prefetches += 1;
        let at_us = self.cluster.prefetch_due_us(&mut self.cluster.store_rng(self.run.host));
        let read = Event::Read { of: self.run, shard: self.shard, key: Box::new(key) };
        self.cluster.events.add(at_us, read);
    }

    fn end_step(&mut self, _: &Replica) {
        let host = self.run.host;
        let cluster = &mut *self.cluster;
        cluster.checks().check_written(host);
        cluster.maybe_inject_after_write(self.run);
        self.step.has_other_layouts.into_iter().for_each(|has| cluster.checks().check_reads(has));
        if self.step.has_cold_copies {
            cluster.checks().count_needed_copies(host);
        }
        cluster.ghost.transfers.is_delivering_stale = false;
        if let Some(cause) = self.step.cause.take() {
            cluster.trace_entry(host, || cause);
        }
    }

    fn note_dropped(&mut self, what: Dropped) {
        self.ghost_mut().held_messages -= usize::from(what == Dropped::Message);
        self.cluster.counts.lost += 1;
    }

    fn note_usage(&mut self, usage: Usage) {
        self.shard_mut().usage = usage;
    }

    fn has_room(&self) -> bool {
        let room = self.room_beside(|usage| usage.in_flight + usage.requests + usage.messages);
        room.is_some() && !self.cluster.is_out_of_memory(self.run.host)
    }

    fn free_bytes(&self) -> usize {
        self.room_beside(|usage| usage.in_flight).unwrap_or(0)
    }

    fn throttle_ms(&mut self, after_ms: u32) -> u32 {
        self.cluster.settings.driver.throttle_ms(after_ms)
    }

    fn page_pause(&mut self) -> Duration {
        Duration::from_micros(self.cluster.settings.driver.page_pause_us)
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_properties::Property;
    use cartwheel_protocol::request::Refusal;

    use super::*;
    use crate::{
        RequestOutcome, Settings,
        scripted::requests::{add_milk, key, put, sloppy},
    };

    fn started(settings: Settings) -> Cluster {
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        cluster.run_until(1_000_000);
        cluster
    }

    fn process(cluster: &Cluster) -> &Process {
        cluster.hosts[0].process.as_ref().expect("it runs")
    }

    #[test]
    fn writes_reach_the_drivers_storage_without_store_settings_and_in_a_clone() {
        let cluster = started(Settings::new(1, 3));
        for mut cluster in [cluster.clone(), cluster] {
            cluster.request(0, sloppy(key("default", "k"), put(1, [1])));
            cluster.run_without_clients(2_000_000);
            assert_eq!(cluster.violation(), None);
            let driver = process(&cluster).shards[0].driver.as_ref().expect("no turn is running");
            assert_eq!(driver.storage().clock_entries(), 1);
        }
    }

    #[test]
    fn a_reply_after_the_last_flush_of_a_turn_is_detected() {
        let mut cluster = started(Settings::new(1, 3));
        let run = process(&cluster).run;
        let request = sloppy(key("carts", "c"), add_milk(1));
        let call = Call { request, client: 1, arrived: Duration::ZERO };
        ShardIo::new(&mut cluster, run, 0).reply(call, Response::Refused(Refusal::Overloaded));
        cluster.checks().check_turn(0, 0, Some(0));
        assert_eq!(cluster.violation().map(|it| it.property), Some(Property::InputsComeWhenDue));
    }

    #[test]
    fn a_running_request_uses_up_scarce_memory() {
        let mut settings = Settings::new(1, 3);
        settings.driver.waiting_bytes = Some(1_000);
        settings.core.large_object_bytes = 1_000;
        settings.disk.sync_us = crate::Span::new(5_000, 5_000);
        let mut cluster = started(settings);
        for id in 1..=2 {
            cluster.request(0, sloppy(key("default", [id]), put(id.into(), vec![0; 2_000])));
        }
        cluster.run_until(2_000_000);
        let refused = RequestOutcome::Response(Response::Refused(Refusal::Overloaded));
        assert_eq!(cluster.take_outcomes()[0].1, refused);
    }
}
