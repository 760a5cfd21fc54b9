//! Expiry: runs one after another, amid clients that abandon and revive keys, and one wrong clock.
//! Every removal is checked against the true time and the clients' writes (rule E1).
//!
//! The keys are in no history. The ledger ends its guarantees only for the entries that a removal
//! names, so it detects the loss of any other.

use std::{collections::BTreeMap, mem, time::Duration};

use cartwheel_environment::rng::Rng;
use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    CopyPage, CopyQuery,
    bucket::{Bucket, Conflict, Kind},
    expiry::{Expiry, ExpiryAction, ExpiryInput, ExpiryTask},
    id::{AddId, NodeId, PutId},
    key::{Key, RecordKey},
    object::{Addition, Entry},
    record::Stored,
    request::{Operation, Refusal, Request, Response},
    ring::Command,
    shard_of,
};

use crate::{
    cluster::{
        BarrierCall, Cluster, Purpose,
        checks::{MAX_ERROR_MS, RunEvidence},
        network::{Cut, Link},
    },
    event::RequestOutcome,
    host::Process,
    store::Compared,
};

/// The period of the expiring buckets, in milliseconds.
const PERIOD_MS: u64 = Bucket::MIN_EXPIRE_AFTER_S as u64 * 1_000;
/// The interval at which the clients and the run act.
const TURN_US: u64 = 50_000;
/// The number of turns after which a run gives up an action.
const MAX_TURNS: u64 = 400;
/// The number of turns after which a run sends a request to another node.
const FAILOVER_TURNS: u64 = 8;
/// The probability that a scan, a read or a removal is refused as overloaded.
const OVERLOAD_CHANCE: f64 = 0.05;

/// The current run, and the writes against which its removals are checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expiries {
    next_us: u64,
    run: Option<Run>,
    /// The hosts that are cut off from the others to hide a revival, and the time until which.
    split: Option<(Vec<usize>, u64)>,
    /// The clients' writes that no removal has named, by request number.
    writes: BTreeMap<u64, Write>,
}

#[derive(Clone, Debug)]
struct Run {
    expiry: Expiry,
    workers: Vec<Worker>,
    reads: BTreeMap<Key, Read>,
    evidence: RunEvidence,
}

/// One of the concurrent tasks of a run.
#[derive(Clone, Debug)]
struct Worker {
    task: ExpiryTask,
    /// The number of turns for which the action has been due.
    turns: u64,
    barrier: Option<BarrierCall>,
    /// The number of the request in flight.
    request: Option<u64>,
}

/// The latest read of a key by the run.
#[derive(Clone, Copy, Debug)]
struct Read {
    /// The true time at which it was sent.
    sent_ms: u64,
    /// Whether any node then had a period for the key's bucket.
    may_expire: bool,
}

/// A node that the run needs does not respond.
struct Unreachable;

#[derive(Clone, Debug)]
struct Write {
    key: Key,
    /// The add_id or put_id.
    id: u128,
    is_strict: bool,
    /// The true time at which it was sent.
    sent_ms: u64,
    /// Whether the node that admitted it had a period for its bucket.
    is_protected: bool,
    /// The true time at which its acknowledgement arrived.
    acknowledged_ms: Option<u64>,
}

impl Cluster {
    /// Gives the clients, the wrong clock and the run a turn, if that is due.
    pub(crate) fn maybe_expire(&mut self) {
        let expires = self.settings.adversary.is_some_and(|adversary| adversary.expires);
        if !expires || self.now_us < self.expiries.next_us {
            return;
        }
        self.expiries.next_us = self.now_us + TURN_US;
        let mut rng = self.random(Purpose::Expiry, 0);

        let is_over =
            |(_, until_us): &mut (_, u64)| self.adversary.is_paused || self.now_us >= *until_us;
        if let Some((side, _)) = self.expiries.split.take_if(is_over) {
            self.set_cut(&side, None);
        }

        let wrong = usize::from(self.settings.seed.is_multiple_of(3));
        if self.adversary.is_paused {
            // No restart may disturb a cluster that is expected to become quiet.
            self.hosts[wrong].clock_ms = 0;
            return;
        }
        if rng.chance(0.01) {
            let skew_ms = rng.between(0, 4 * PERIOD_MS) as i64 - 2 * PERIOD_MS as i64;
            self.set_clock(wrong, if rng.chance(0.5) { 0 } else { skew_ms });
        }

        self.disturb_expiry(&mut rng);
        self.expiries.run = match self.expiries.run.take() {
            Some(run) => self.advance_run(run, &mut rng),
            None => self.start_run(),
        };
    }

    /// Records that `host` has admitted or refused a request, and checks a refusal.
    pub(crate) fn note_admission(&mut self, host: usize, number: u64, refusal: Option<Refusal>) {
        let Some(write) = self.expiries.writes.get(&number) else { return };
        let is_protected = self.expires_at(host, &write.key);
        let age_ms = self.wall_clock_ms().saturating_sub(AddId(write.id).time_ms());
        if matches!(refusal, Some(Refusal::TooOld(_))) && age_ms + MAX_ERROR_MS < PERIOD_MS / 2 {
            let why =
                format!("a write of {} was refused as too old at an age of {age_ms} ms", write.key);
            let property = Property::ResponsesMatchStorage;
            self.record_violation(Err(Violation { property, about: None, why }));
        }
        self.expiries.writes.entry(number).and_modify(|write| write.is_protected = is_protected);
    }

    /// Passes the outcome of a request to the client or the run that sent it.
    pub(crate) fn note_expiry_outcome(&mut self, number: u64, outcome: &RequestOutcome) {
        let is_sender = |worker: &Worker| worker.request == Some(number);
        let run = self.expiries.run.take_if(|run| run.workers.iter().any(is_sender));
        let RequestOutcome::Response(response) = outcome else { return };
        let is_written = matches!(response, Response::Written { .. });
        let now_ms = self.wall_clock_ms();
        if let Some(write) = self.expiries.writes.get_mut(&number) {
            write.acknowledged_ms = is_written.then_some(now_ms);
        }
        if let Some(mut run) = run
            && let Some(index) = run.workers.iter().position(is_sender)
        {
            let worker = run.workers.remove(index);
            let has_others = run.workers.iter().any(|other| other.request.is_some());
            self.counts.expired_concurrently += u64::from(is_written && has_others);
            self.expiries.run = run.step(worker, ExpiryInput::Response(response.clone()));
        }
    }

    /// Writes new keys, revives those that are about to expire, and turns expiry off and on.
    fn disturb_expiry(&mut self, rng: &mut Rng) {
        let expiring = self.settings.buckets.iter().filter(|of| of.expire_after_s.is_some());
        let Some(bucket) = rng.pick(&Vec::from_iter(expiring)).copied().cloned() else { return };

        if rng.chance(0.1) {
            let key = Key::new(bucket.name.clone(), format!("k{}", self.requests).as_bytes());
            self.write_expiring(rng.below(self.hosts.len() as u64) as usize, key, false, rng);
        }

        let due_ms = self.wall_clock_ms() - PERIOD_MS;
        let is_due = |write: &&Write| (due_ms..due_ms + 1_000).contains(&AddId(write.id).time_ms());
        let due = self.expiries.writes.values().filter(is_due).filter(|_| rng.chance(0.04));
        for key in Vec::from_iter(due.map(|write| write.key.clone())) {
            self.revive(key, false, rng);
        }

        let workers = self.expiries.run.iter().flat_map(|run| &run.workers);
        let unsent = workers.filter(|worker| worker.request.is_none()).filter_map(Worker::key);
        for key in Vec::from_iter(unsent.filter(|_| rng.chance(0.3)).cloned()) {
            self.revive(key, true, rng);
        }

        let current = self.newest_view().and_then(|view| view.bucket(&bucket.name));
        let is_on = current.is_some_and(|current| current.expire_after_s.is_some());
        if rng.chance(if is_on { 0.001 } else { 0.03 }) {
            let after_s = bucket.expire_after_s.filter(|_| !is_on);
            let command = Command::BucketExpiry { name: bucket.name, after_s };
            let is_staged = self.stage(0, self.next_change_id(), command).is_ok();
            self.counts.targeted_faults += u64::from(is_staged);
        }
    }

    /// Writes to a key, and may first cut its first two owners off from the other nodes. A strict
    /// write goes to their side, and a sloppy one to the other.
    fn revive(&mut self, key: Key, strict: bool, rng: &mut Rng) {
        let Some(view) = self.newest_view() else { return };
        let owners = view.owners(view.partitions().of(&key), 3).iter().take(2);
        let side: Vec<usize> = owners.filter_map(|owner| self.host_of(*owner)).collect();
        let hosts = (0..self.hosts.len()).filter(|host| side.contains(host) == strict);
        let Some(host) = rng.pick(&Vec::from_iter(hosts)).copied() else { return };
        if self.expiries.split.is_none() && rng.chance(0.2) {
            self.set_cut(&side, Some(Cut::Resets));
            self.expiries.split = Some((side, self.now_us + rng.between(1_000_000, 5_000_000)));
        }
        self.write_expiring(host, key, strict, rng);
    }

    /// Cuts or heals the links between `side` and the other hosts.
    fn set_cut(&mut self, side: &[usize], cut: Option<Cut>) {
        for other in (0..self.hosts.len()).filter(|host| !side.contains(host)) {
            for (from, to) in side.iter().flat_map(|host| [(*host, other), (other, *host)]) {
                self.set_link(from, to, Link { cut, ..Link::default() });
            }
        }
    }

    /// Sends a put or an addition to `host`. Some additions come from slow clients.
    fn write_expiring(&mut self, host: usize, key: Key, strict: bool, rng: &mut Rng) {
        let is_cart = |bucket: &Bucket| bucket.name == key.bucket && bucket.kind == Kind::Cart;
        let is_cart = self.settings.buckets.iter().any(is_cart);
        let sent_ms = self.wall_clock_ms();
        let lag_ms = if is_cart && rng.chance(0.8) { rng.below(PERIOD_MS * 3 / 4) } else { 0 };
        let id = AddId::first_at(sent_ms - lag_ms).0 + u128::from(self.requests);
        let operation = if is_cart {
            let add = [Addition::new(AddId(id), "s", 1)].into();
            Operation::Change { cancel: [].into(), add, context: None }
        } else {
            Operation::Put { context: None, put_id: PutId(id), time_us: 0, value: [].into() }
        };
        let request =
            Request { key: key.clone(), operation, quorum: None, strict, timeout_ms: 900 };
        let number = self.request(host, request);
        let write = Write {
            key,
            id,
            is_strict: strict,
            sent_ms,
            is_protected: false,
            acknowledged_ms: None,
        };
        self.expiries.writes.insert(number, write);
    }

    fn start_run(&self) -> Option<Run> {
        let view = self.newest_view()?;
        let expiry = Expiry::new(view.clone());
        let workers = vec![Worker::new(expiry.start().ok()??)];
        Some(Run {
            expiry,
            workers,
            reads: BTreeMap::new(),
            evidence: RunEvidence::new(view.clone()),
        })
    }

    /// Gives each task of the run a turn. Returns `None` if the run has ended.
    fn advance_run(&mut self, mut run: Run, rng: &mut Rng) -> Option<Run> {
        for mut worker in mem::take(&mut run.workers) {
            worker.turns += 1;
            if worker.turns > MAX_TURNS {
                return None;
            }
            worker.request.take_if(|_| worker.turns.is_multiple_of(FAILOVER_TURNS));
            if worker.request.is_some() || rng.chance(worker.stall_chance()) {
                run.workers.push(worker);
                continue;
            }
            let result = self.perform(&mut run, &mut worker, rng).ok()?;
            self.record_violation(run.evidence.check(&worker.task.action));
            if let Some(input) = result {
                run = run.step(worker, input)?;
            } else {
                run.workers.push(worker);
            }
        }
        Some(run).filter(|run| !run.workers.is_empty())
    }

    /// Works on a task's action, and returns its result if that is known at once.
    ///
    /// Only requests are subject to partitions, and a removal may go to any node and be repeated.
    /// This allows more than a real network and the real driver do.
    fn perform(
        &mut self,
        run: &mut Run,
        worker: &mut Worker,
        rng: &mut Rng,
    ) -> Result<Option<ExpiryInput>, Unreachable> {
        let request = match &worker.task.action {
            ExpiryAction::ReadClocks(nodes) => {
                let read = |node: &NodeId| Some((*node, self.clock_ms(self.responsive(*node)?.0)));
                return Ok(Some(ExpiryInput::Clocks(nodes.iter().filter_map(read).collect())));
            }
            ExpiryAction::PassBarrier => {
                let barrier = worker.barrier.get_or_insert_with(|| self.begin_barrier());
                return Ok(self.poll_barrier(barrier).then_some(ExpiryInput::BarrierPassed));
            }
            ExpiryAction::Scan(..) | ExpiryAction::Read(_) | ExpiryAction::Remove(..)
                if rng.chance(OVERLOAD_CHANCE) =>
            {
                return Ok(Some(ExpiryInput::Response(Response::Refused(Refusal::Overloaded))));
            }
            ExpiryAction::Scan(node, query) => {
                return Ok(Some(ExpiryInput::Page(self.scan(*node, query).ok_or(Unreachable)?)));
            }
            ExpiryAction::ReadView(node) => {
                let view = self.responsive(*node).and_then(|(_, at)| at.membership.view());
                return Ok(Some(ExpiryInput::View(view.ok_or(Unreachable)?.id())));
            }
            ExpiryAction::Pause(_) => return Ok(Some(ExpiryInput::Resumed)),
            ExpiryAction::Read(read) => {
                let may_expire = (0..self.hosts.len()).any(|at| self.expires_at(at, &read.key));
                let sent_ms = self.wall_clock_ms();
                run.reads.insert(read.key.clone(), Read { sent_ms, may_expire });
                read
            }
            ExpiryAction::Remove(_, removal) => {
                let checked = self.check_expiry(run.reads[&removal.key], removal);
                self.record_violation(checked);
                removal
            }
        };
        let host = rng.below(self.hosts.len() as u64) as usize;
        worker.request = Some(self.request(host, request.clone()));
        Ok(None)
    }

    fn scan(&mut self, node: NodeId, query: &CopyQuery) -> Option<CopyPage> {
        let host = self.responsive(node)?.0;
        let at = &mut self.hosts[host];
        let shards = &mut at.process.as_mut()?.shards;
        let count = shards.len() as u16;
        let shard = shard_of(query.partition, count);
        let (replica, storage) = shards[usize::from(shard)].driver.as_mut()?.parts();
        let copies = |storage: &mut Compared<'_>| replica.copies(storage, query);
        let page = at.disk.access([shard, count], storage, Duration::ZERO, copies);
        self.checks().check_store(host);
        page
    }

    fn responsive(&self, node: NodeId) -> Option<(usize, &Process)> {
        let host = self.host_of(node).filter(|host| self.hosts[*host].is_responsive())?;
        Some((host, self.hosts[host].process.as_ref()?))
    }

    /// Returns whether the node on `host` runs, and has a period for the key's bucket.
    fn expires_at(&self, host: usize, key: &Key) -> bool {
        let at = &self.hosts[host];
        let view = at.process.as_ref().and_then(|process| process.membership.view());
        view.and_then(|view| view.bucket(&key.bucket)).is_some_and(|of| of.expire_after_s.is_some())
    }

    /// Checks a removal that the run is about to send, and forgets the writes that it names.
    fn check_expiry(&mut self, read: Read, removal: &Request) -> Result<(), Violation> {
        let partition = self.settings.partitions.of(&removal.key);
        let key = RecordKey { partition, key: removal.key.clone() };
        let violation = |id, why: String| {
            let about = Some((key.clone(), id));
            Err(Violation { property: Property::OnlyIdleKeysExpire, about, why })
        };

        let named = self.named_by(&key, &removal.operation);
        let Some((newest, newest_ms)) = named.iter().max_by_key(|(_, time_ms)| **time_ms) else {
            return Ok(());
        };

        let now_ms = self.wall_clock_ms();
        let due_ms = newest_ms + PERIOD_MS;
        if now_ms < due_ms {
            return violation(*newest, format!("expired {} ms early", due_ms - now_ms));
        }
        if !read.may_expire {
            return violation(*newest, "expired after expiry was turned off".to_owned());
        }

        for write in self.expiries.writes.values().filter(|write| write.key == key.key) {
            let age_ms = now_ms - write.sent_ms;
            let seen_ms = if write.is_strict { due_ms.max(read.sent_ms) } else { due_ms };
            if !named.contains_key(&write.id) {
                if write.acknowledged_ms.is_some_and(|at_ms| at_ms < seen_ms)
                    && !self.may_have_lost(write, *newest_ms)
                {
                    let why = format!("expired although {:x} had revived the key", write.id);
                    return violation(*newest, why);
                }
            } else if write.is_protected && age_ms + MAX_ERROR_MS < PERIOD_MS / 2 {
                return violation(write.id, format!("expired {age_ms} ms after it was written"));
            }
        }

        self.expiries.writes.retain(|_, write| !named.contains_key(&write.id));
        Ok(())
    }

    /// Returns whether last-write-wins may have discarded `write` for a value with the timestamp
    /// `winner_ms`. Only a bucket with a period keeps a wrong clock from stamping a put.
    ///
    /// Guarantees: "The later timestamp wins"
    fn may_have_lost(&self, write: &Write, winner_ms: u64) -> bool {
        let bucket = self.settings.buckets.iter().find(|bucket| bucket.name == write.key.bucket);
        bucket.is_some_and(|bucket| bucket.conflict == Conflict::LastWriteWins)
            && (!write.is_protected || write.sent_ms <= winner_ms + MAX_ERROR_MS)
    }

    /// Returns the id and the timestamp, in milliseconds, of each entry that `removal` names.
    fn named_by(&self, key: &RecordKey, removal: &Operation) -> BTreeMap<u128, u64> {
        let mut named = BTreeMap::new();
        if let Operation::Change { cancel, .. } = removal {
            named.extend(cancel.iter().map(|add_id| (add_id.0, add_id.time_ms())));
        }
        for at in &self.hosts {
            let Stored::Found(record) = at.disk.record(key) else { continue };
            for (dot, entry) in record.object.entries() {
                if let Entry::Value(value) = entry
                    && removal.context().is_some_and(|context| context.seen().covers(*dot))
                {
                    named.insert(value.put_id.0, value.time_us / 1_000);
                }
            }
        }
        named
    }
}

impl Run {
    /// Passes the result of a worker's action to the run. Returns `None` if that is postponed.
    fn step(mut self, worker: Worker, input: ExpiryInput) -> Option<Self> {
        self.evidence.note(&worker.task.action, &input);
        let tasks = self.expiry.step(worker.task, input).ok()?;
        self.workers.extend(tasks.into_iter().map(Worker::new));
        Some(self)
    }
}

impl Worker {
    fn new(task: ExpiryTask) -> Self {
        Self { task, turns: 0, barrier: None, request: None }
    }

    /// Returns the key that the action reads or removes, if it does.
    fn key(&self) -> Option<&Key> {
        if let ExpiryAction::Read(request) | ExpiryAction::Remove(_, request) = &self.task.action {
            return Some(&request.key);
        }
        None
    }

    /// Returns the probability that the worker does nothing in a turn.
    fn stall_chance(&self) -> f64 {
        match self.task.action {
            ExpiryAction::ReadClocks(_) => 0.96,
            ExpiryAction::Pause(_) => 0.8,
            ExpiryAction::Read(_) | ExpiryAction::Remove(..) => 0.4,
            ExpiryAction::PassBarrier | ExpiryAction::Scan(..) | ExpiryAction::ReadView(_) => 0.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, scripted::requests::key};

    /// The mutants of a run end at the duty that they break, before it comes to this harm.
    #[test]
    fn the_removal_of_a_key_that_is_not_idle_is_detected() {
        let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
        let now_ms = cluster.wall_clock_ms();
        let key = key("carts", "c");
        let is_detected = |cluster: &mut Cluster, age_ms, may_expire| {
            let cancel = [AddId::first_at(now_ms - age_ms)].into();
            let operation = Operation::Change { cancel, add: [].into(), context: None };
            let removal =
                Request { key: key.clone(), operation, quorum: None, strict: true, timeout_ms: 1 };
            cluster.check_expiry(Read { sent_ms: now_ms, may_expire }, &removal).is_err()
        };
        assert!(!is_detected(&mut cluster, PERIOD_MS, true));
        assert!(is_detected(&mut cluster, PERIOD_MS - 1, true), "it is early");
        assert!(is_detected(&mut cluster, PERIOD_MS, false), "expiry is off");

        let write = |id| Write {
            key: key.clone(),
            id,
            is_strict: false,
            sent_ms: now_ms - 1,
            is_protected: true,
            acknowledged_ms: Some(now_ms - 1),
        };
        cluster.expiries.writes.insert(1, write(1));
        assert!(is_detected(&mut cluster, PERIOD_MS, true), "another write has revived the key");
        cluster.expiries.writes.insert(1, write(AddId::first_at(now_ms - PERIOD_MS).0));
        assert!(is_detected(&mut cluster, PERIOD_MS, true), "it has just been written");
    }
}
