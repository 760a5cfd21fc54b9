//! The driver's duties (rule R4): it stores what it is given, loses no input, and reports timers
//! and fsyncs when they are due.

use cartwheel_driver::{commit::Commit, storage::rows::HEAD_VERSION};
use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{Effect, Input};

use super::Checks;
use crate::store::{Mismatch, is_head};

/// The timers of a shard are searched for a forgotten one after one in this many events.
const SEARCH_ONE_IN: u64 = 16;

impl Checks<'_> {
    /// Reports the first difference between a host's store and its oracle.
    pub(crate) fn check_store(&mut self, host: usize) {
        let at = &self.hosts[host];
        let Some(Mismatch { key, why, occasion }) = at.disk.mismatch.clone() else { return };
        let name = &at.member.name;
        let why = match key {
            Some(_) => format!("read by {name} {occasion} {why}"),
            None => format!("{occasion}, the store of {name} {why}"),
        };
        let about = key.map(|key| (key, 0));
        self.record_violation(Err(Violation {
            property: Property::StoresReadWhatWasWritten,
            about,
            why,
        }));
    }

    /// Checks that a commit has no head while the wire version forbids that (rule U1).
    pub(crate) fn check_encodings(&mut self, host: usize, shard: u16, commit: &Commit) {
        let Some(process) = &self.hosts[host].process else { return };
        let view = process.shards[usize::from(shard)].view.as_ref();
        if view.is_some_and(|view| view.wire_version() >= HEAD_VERSION) {
            return;
        }
        let mut rows = commit.writes.iter().filter_map(|it| Some((&it.key, it.value.as_ref()?)));
        if rows.any(|(key, row)| is_head(key, row)) {
            let name = &self.hosts[host].member.name;
            let why = format!("{name} stores the head of a cart before its upgrade");
            self.report_violation(Property::UpgradesWaitForEveryNode, why);
        }
    }

    /// Records the timers and fsyncs that a step has asked for.
    pub(crate) fn note_duties(&mut self, host: usize, shard: u16, effects: &[Effect]) {
        let at = &self.hosts[host];
        let shard = self.ghost.shard_mut(host, shard);
        for effect in effects {
            match effect {
                Effect::Sync(token) => shard.syncs.push_back((at.disk.step(), token.clone())),
                Effect::SetTimer { timer, after_ms, yields } => {
                    let throttled_ms = self.settings.driver.throttle_ms(*after_ms);
                    let after_ms = if *yields { throttled_ms } else { *after_ms };
                    shard.timers.insert(*timer, self.now_us + u64::from(after_ms) * 1_000);
                }
                Effect::CancelTimer(timer) => drop(shard.timers.remove(timer)),
                Effect::Reply { .. } | Effect::Send { .. } | Effect::Report(_) => {}
            }
        }
    }

    /// Checks that a timer which fires is due, and that the writes before an fsync are durable.
    pub(crate) fn check_input(&mut self, host: usize, index: u16, input: &Input) {
        let at = &self.hosts[host];
        let shard = self.ghost.shard_mut(host, index);
        let mistake = if let Input::Timeout(timer) = input {
            match shard.timers.remove(timer) {
                None => "although that timer is not set",
                Some(due_us) if due_us > self.now_us => "too early",
                Some(_) => return,
            }
        } else if let Input::Synced(token) = input {
            let asked = shard.syncs.iter().position(|(_, asked)| asked == token);
            match asked.and_then(|position| shard.syncs.remove(position)) {
                None => "although it waits for no such fsync",
                Some((step, _)) if at.disk.has_unsynced(index, step) => {
                    "while an earlier write is not on its disk"
                }
                Some(_) => return,
            }
        } else {
            return;
        };
        self.violate_duty(host, &format!("gets `{input}` {mistake}"));
    }

    /// Checks that nothing is forgotten in a shard whose next turn is at `due_us`.
    pub(crate) fn check_turn(&mut self, host: usize, index: u16, due_us: Option<u64>) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let shard = &process.shards[usize::from(index)];
        if self.ghost.shard(host, index).has_unflushed {
            return self.violate_duty(host, "ends a turn without flushing a message or a reply");
        }
        if !shard.inbox.is_empty() {
            return;
        }
        let ghost = self.ghost.shard(host, index);
        let is_missed = |timer_us: &u64| due_us.is_none_or(|due_us| due_us > *timer_us);
        let is_idle = shard.prefetches + ghost.syncs.len() + shard.usage.in_flight == 0
            && shard.replica().pending() == 0;
        if ghost.syncs.front().is_some_and(|(step, _)| *step <= at.disk.synced_step) {
            self.violate_duty(host, "does not learn of an fsync that has completed");
        } else if shard.prefetches == 0 && shard.usage.requests + shard.usage.messages > 0 {
            self.violate_duty(host, "has inputs that wait for a prefetch, but none is running");
        } else if shard.prefetches == 0 && ghost.held_messages > 0 {
            self.violate_duty(host, "loses a message without counting it as dropped");
        } else if is_idle && process.calls.values().any(|of| *of == index) {
            self.violate_duty(host, "is idle, although a client waits for its response");
        } else if self.counts.events.is_multiple_of(SEARCH_ONE_IN)
            && ghost.timers.values().any(is_missed)
        {
            self.violate_duty(host, "takes no turn when a timer is due");
        }
    }

    fn violate_duty(&mut self, host: usize, what: &str) {
        let why = format!("a shard of {} {what}", self.hosts[host].member.name);
        self.report_violation(Property::InputsComeWhenDue, why);
    }
}
