//! The rest of a node beside its drivers: the shards' reports to membership, and fsyncs.

use cartwheel_driver::{control::Event as ControlEvent, shard::Event as ShardEvent};
use cartwheel_protocol::{
    Input, ReapEnd, Report,
    membership::{Evidence, LastSeenIncarnation, MemberInput},
};

use crate::{
    cluster::{Cluster, FollowUp, Purpose, faults::adversary::RELEASE_AT_REAP},
    event::{Event, Run},
};

impl Cluster {
    /// Checks a shard's report, and forwards it to membership if relevant.
    pub(crate) fn report(&mut self, host: usize, shard: u16, report: Report) {
        self.trace_report(host, shard, &report);
        if let Report::CaughtUp(view) = report {
            self.checks().shard_caught_up(host, shard, view);
            self.check(|checks| checks.check_caught_up(host, shard));
        }
        let input = match report {
            Report::Responded(node) => MemberInput::Evidence(Evidence::Responded(node)),
            Report::Silent(node) => MemberInput::Evidence(Evidence::Silent(node)),
            Report::ReapEnded { end, rounds, .. } => {
                return self.reaped(host, shard, end, rounds.into());
            }
            Report::Reaped(_) => {
                self.release_withheld(host, RELEASE_AT_REAP);
                return self.checks().check_reaped(host);
            }
            Report::Compared { .. } | Report::Judged { .. } => return,
            Report::Newer(_)
            | Report::Adopted(_)
            | Report::CaughtUp(_)
            | Report::Drained(_)
            | Report::ComparedAll(_)
            | Report::Corrupt(_)
            | Report::Reap { .. } => MemberInput::Report { shard, report },
        };
        self.follow_ups.push_back(FollowUp::Control(host, ControlEvent::Input(input)));
    }

    /// Handles the end of a shard's garbage collection, and starts the next shard's on success.
    fn reaped(&mut self, host: usize, shard: u16, end: ReapEnd, rounds: u64) {
        let Some(process) = &mut self.hosts[host].process else { return };
        process.rounds += rounds;
        let next = shard + 1;
        let continues = end == ReapEnd::Done && usize::from(next) < process.shards.len();
        process.reaping = process.reaping.filter(|_| continues);
        if let Some(run) = process.reaping {
            let event = ShardEvent::Input(Input::Reap(run));
            self.follow_ups.push_back(FollowUp::Shard(host, next, event));
        }
    }

    /// Stops a process because a peer has seen a newer incarnation of its node.
    pub(crate) fn displaced(&mut self, host: usize, newer: &LastSeenIncarnation) {
        let name = self.hosts[host].member.name.clone();
        self.unexpected_errors.push(format!("{name} exited: a peer has seen {newer}"));
        self.crash(host);
    }

    /// Starts an fsync if writes or commits are pending and none is in progress.
    pub(crate) fn maybe_sync(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        let Some(process) = &mut at.process else { return };
        if process.syncing_since_us.is_some() || !at.disk.needs_sync() {
            return;
        }
        process.syncing_since_us = Some(self.now_us);
        let of = process.run;
        let step = at.disk.step();
        if at.disk.has_only_peers() {
            // Saved scenarios depend on the times of the other fsyncs, so this one delays none.
            self.events.add(self.now_us, Event::Synced { of, step });
            return;
        }
        let speed = self.settings.disk;
        let mut rng = self.random(Purpose::Sync, host as u64);
        let is_slow = rng.below(1_000_000) < speed.slow_ppm;
        self.ghost.transfers.faults += u64::from(is_slow);
        let latency = if is_slow { speed.slow_us } else { speed.sync_us };
        let latency_us = latency.draw(&mut rng);
        if is_slow {
            self.network.note_delay(self.now_us, latency_us);
            if let Some(process) = &mut self.hosts[host].process {
                process.slow_until_us = self.now_us + latency_us + speed.sync_us.max;
            }
        }
        self.events.add(self.now_us + latency_us, Event::Synced { of, step });
    }

    /// Completes an fsync, and tells the writers of all steps up to `step`.
    pub(crate) fn synced(&mut self, of: Run, step: u64) {
        let mut rng = self.store_rng(of.host);
        let at = &mut self.hosts[of.host];
        let Some(process) = at.process.as_mut().filter(|process| process.run == of) else { return };
        if at.is_hung {
            process.hung_sync = Some(step);
            return;
        }
        process.syncing_since_us = None;
        for (writer, durable) in at.disk.sync(step, &mut rng) {
            if let Some(shard) = process.shards.get_mut(usize::from(writer.0)) {
                shard.note_durable(durable);
                self.follow_ups.push_back(FollowUp::Wake(of.host, writer.0));
                continue;
            }
            self.follow_ups.push_back(FollowUp::Control(of.host, ControlEvent::Durable(durable)));
        }
        self.checks().check_store(of.host);
        self.trace_entry(of.host, || "its disk has synced".to_owned());
        self.maybe_sync(of.host);
    }
}
