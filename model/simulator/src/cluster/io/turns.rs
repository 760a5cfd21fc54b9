//! Turns: when a simulated shard runs, and what reaches its inbox.
//!
//! A turn takes no time. Instead, events may gather in the inbox for a while before it begins.

use std::time::Duration;

use cartwheel_driver::shard::Event as ShardEvent;
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{Input, key::RecordKey};

use super::shard_io::ShardIo;
use crate::{
    cluster::{Cluster, FollowUp, Purpose},
    event::{Event, Run},
    host::{Process, Shard},
};

/// The length of the periods in which a disk's reads are either all slow or all fast.
const READ_PERIOD_US: u64 = 500_000;
/// The probability that reads are slow in a period, if they ever are.
const SLOW_PERIODS: f64 = 0.7;
/// The time that a slow read seems to take.
const SLOW_READ: Duration = Duration::from_millis(5);
/// The probability that a prefetch fails.
const FAILED_PREFETCHES: f64 = 0.05;

impl Cluster {
    /// Puts an event into a shard's inbox, for its next turn. As on a real node, consecutive
    /// messages of one peer form a batch.
    pub(crate) fn enqueue(&mut self, host: usize, shard: u16, event: ShardEvent<u64>) {
        let Some(Shard { inbox, .. }) = self.shard_mut(host, shard) else { return };
        match (inbox.back_mut(), event) {
            (
                Some(ShardEvent::Messages { from: sender, messages: batch, at: arrived }),
                ShardEvent::Messages { from, messages, at },
            ) if *sender == from => {
                batch.extend(messages);
                *arrived = at;
            }
            (_, event) => inbox.push_back(event),
        }
        self.wake(host, shard);
    }

    /// Gives a turn to a shard that has a new event, unless one is about to begin.
    pub(crate) fn wake(&mut self, host: usize, shard: u16) {
        let due_us = self.now_us + self.settings.driver.turn_delay_us;
        let is_now = due_us == self.now_us && self.hosts[host].is_responsive();
        let Some(at) = self.shard_mut(host, shard) else { return };
        if is_now && at.next_turn_us.is_none_or(|next_us| next_us > due_us) {
            self.run_turn(host, shard);
        } else {
            self.schedule_turn(host, shard, due_us);
        }
    }

    /// Lets a shard handle an event at once, after those in its inbox, unless it is paused. The
    /// checks rely on that for views.
    pub(crate) fn notify(&mut self, host: usize, shard: u16, event: ShardEvent<u64>) {
        let Some(at) = self.shard_mut(host, shard) else { return };
        at.inbox.push_back(event);
        if !self.hosts[host].is_responsive() {
            return self.schedule_turn(host, shard, self.now_us);
        }
        while self.shard_mut(host, shard).is_some_and(|at| !at.inbox.is_empty()) {
            self.run_turn(host, shard);
        }
    }

    /// Gives an input to every shard of a node.
    pub(crate) fn notify_shards(&mut self, host: usize, input: &Input) {
        let shards = self.hosts[host].process.as_ref().map_or(0, |process| process.shards.len());
        let event = self.event_for(host, input.clone());
        let events = (0..shards as u16).map(|shard| FollowUp::Shard(host, shard, event.clone()));
        self.follow_ups.extend(events);
    }

    /// Returns the event by which a node gives an input to a shard.
    pub(crate) fn event_for(&self, host: usize, input: Input) -> ShardEvent<u64> {
        if let Input::Message { from, message } = input {
            ShardEvent::Messages { from, messages: vec![message], at: self.uptime(host) }
        } else if let Input::View(view) = input {
            ShardEvent::View(view)
        } else {
            ShardEvent::Input(input)
        }
    }

    /// Runs one turn of a shard, and schedules the next.
    pub(crate) fn run_turn(&mut self, host: usize, shard: u16) {
        let now_us = self.now_us;
        let Some(process) = &mut self.hosts[host].process else { return };
        let Process { run, started_us, .. } = *process;
        let at = &mut process.shards[usize::from(shard)];
        at.next_turn_us.take_if(|next_us| *next_us <= now_us);

        // The driver leaves the cluster for its turn, so that its I/O can use all the rest.
        let mut driver = at.driver.take().expect("turns do not nest");
        let shared_before = driver.shared_additions();
        driver.turn(&mut ShardIo::new(self, run, shard));
        self.counts.shared_additions += driver.shared_additions() - shared_before;
        let due = driver.next_due(self.uptime(host));
        let due_us = due.map(|due| started_us + due.as_nanos().div_ceil(1_000) as u64);

        let at = self.shard_mut(host, shard).expect("a process outlives its turn");
        at.driver = Some(driver);
        let due_us = if at.inbox.is_empty() { due_us } else { Some(now_us) };
        self.checks().check_turn(host, shard, due_us);
        if let Some(due_us) = due_us {
            self.schedule_turn(host, shard, due_us.max(now_us));
        }
    }

    /// Makes the shards of a resumed node take one turn after the events that are due now. As on a
    /// real node, responses that have waited then come before overdue timers.
    pub(crate) fn resume_shards(&mut self, host: usize) {
        let shards = self.hosts[host].process.as_ref().map_or(0, |process| process.shards.len());
        for shard in 0..shards as u16 {
            self.shard_mut(host, shard).into_iter().for_each(|at| at.next_turn_us = None);
            self.schedule_turn(host, shard, self.now_us);
        }
    }

    fn schedule_turn(&mut self, host: usize, shard: u16, due_us: u64) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let next_us = &mut process.shards[usize::from(shard)].next_turn_us;
        if next_us.is_none_or(|next_us| due_us < next_us) {
            *next_us = Some(due_us);
            self.events.add(due_us, Event::Turn { of: process.run, shard, due_us });
        }
    }

    /// Returns the longest time of each stage of a prefetch. Slow reads are a fault, since they
    /// make a shard shed requests, so they pause with the adversary.
    fn max_prefetch_us(&self) -> u64 {
        if self.adversary.is_paused { 0 } else { self.settings.driver.prefetch_us() }
    }

    /// Returns the time that a read of a host's store now seems to take.
    pub(crate) fn read_time(&self, host: usize) -> Duration {
        if self.max_prefetch_us() == 0 {
            return Duration::ZERO;
        }
        let period = self.now_us / READ_PERIOD_US;
        let mut rng = Self::random_at(&self.settings, period, Purpose::Store, host as u64);
        if rng.chance(SLOW_PERIODS) { SLOW_READ } else { Duration::ZERO }
    }

    /// Returns a random time for the next stage of a prefetch.
    pub(crate) fn prefetch_due_us(&self, rng: &mut Rng) -> u64 {
        self.now_us + (rng.between(0, self.max_prefetch_us()) >> rng.below(4))
    }

    /// Performs the read of a prefetch. Its result reaches the shard later.
    pub(crate) fn read_ahead(&mut self, of: Run, shard: u16, key: Box<RecordKey>) {
        if !self.hosts[of.host].is_run(of) {
            return;
        }
        let mut rng = self.store_rng(of.host);
        let read = if rng.chance(FAILED_PREFETCHES) {
            None
        } else {
            self.hosts[of.host].disk.prefetch(&key, self.read_time(of.host)).map(Box::new)
        };
        self.events.add(self.prefetch_due_us(&mut rng), Event::Fetched { of, shard, key, read });
    }

    fn shard_mut(&mut self, host: usize, shard: u16) -> Option<&mut Shard> {
        Some(&mut self.hosts[host].process.as_mut()?.shards[usize::from(shard)])
    }
}
