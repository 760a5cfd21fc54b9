//! Write availability checks: a sloppy write with W = 2 must succeed as long as its coordinator
//! reaches one other member, in another zone if the bucket is spread by zone (rules Q1, Q3, L4).
//!
//! Histories rarely show a stuck write, because the client retries on another node. A probe
//! therefore clones the coordinator's shard, drops all messages in flight, and lets a single member
//! respond. It does not affect the cluster.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use cartwheel_environment::rng::Rng;
use cartwheel_properties::{Property, Violation, panics};
use cartwheel_protocol::{
    Effect, FreeSpace, Input, Replica, SyncToken, Timer,
    id::{Incarnation, NodeId, RequestId},
    key::RecordKey,
    record::Record,
    request::Response,
    view::View,
};

use super::{Checks, ghost::ShardGhost};

/// The minimum interval between probes triggered by timeouts, in microseconds.
const PROBE_GAP_US: u64 = 500_000;
/// The largest cluster in which a probe tries every member. The cost of that is at least cubic, so
/// a probe in a larger cluster tries one member, which varies from write to write.
const MAX_PROBED_MEMBERS: usize = 64;

/// The schedule of probes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probes {
    /// The writes to probe after the current event, as host and the replica's request number.
    due: Vec<(usize, u64)>,
    next_us: u64,
}

impl Checks<'_> {
    /// Schedules a probe of a write whose fallback timer has fired, subject to a rate limit.
    pub(crate) fn maybe_plan_probe(&mut self, host: usize, timer: Timer) {
        if let Timer::Fallback(id) = timer
            && self.now_us >= self.ghost.probes.next_us
        {
            self.ghost.probes.due.push((host, id.number));
        }
    }

    /// Schedules probes of the pending writes of a node that has adopted a new layout.
    pub(crate) fn plan_probes(&mut self, host: usize, view: &View) {
        let node = self.hosts[host].id();
        let process = &mut self.ghost.processes[host];
        // Skip zone-spread writes: they may keep the slots of the old layout, whose zones differ.
        process.writes.retain(|_, write| write.has_slot(node, view) && !write.by_zone);
        self.ghost.probes.due.extend(process.writes.keys().map(|number| (host, *number)));
    }

    /// Runs the scheduled probes. All queued shard inputs must have been handled.
    pub(crate) fn run_probes(&mut self) {
        while let Some((host, number)) = self.ghost.probes.due.pop() {
            if let Some(checked) = self.probe(host, number) {
                self.ghost.probes.next_us = self.now_us + PROBE_GAP_US;
                self.record_violation(checked);
            }
        }
    }

    /// Probes a write with each member that could complete its quorum; `None` if there is no such
    /// write to probe.
    fn probe(&self, host: usize, number: u64) -> Option<Result<(), Violation>> {
        let at = &self.hosts[host];
        // A full disk may refuse the coordinator's own copy, which is half of this quorum (H2).
        if at.space == FreeSpace::Critical {
            return None;
        }
        let process = at.process.as_ref().filter(|_| self.settings.core.fallbacks)?;
        let write = self.ghost.processes[host].writes.get(&number);
        let write = write.filter(|of| !of.is_strict && of.quorum == 2)?;
        let view = at.view_of(write.key.partition)?;

        let members = view.layout().members();
        let others = members.iter().filter(|member| {
            member.id != at.id() && (!write.by_zone || Some(&member.zone) != view.zone(at.id()))
        });
        let mut others: Vec<_> = others.collect();
        if members.len() > MAX_PROBED_MEMBERS {
            others = vec![*Rng::of(number, host as u64).pick(&others)?];
        }

        let coordinator = process.shards[usize::from(write.shard)].replica();
        let ghost = self.ghost.shard(host, write.shard);
        Some(others.into_iter().try_for_each(|member| {
            let peer = Replica::new(member.id, Incarnation(u64::MAX), self.settings.core.clone());
            if is_acknowledged(coordinator, ghost, number, [at.id(), member.id], peer, view) {
                return Ok(());
            }
            let name = &at.member.name;
            let key = &write.key.key;
            let other = &member.name;
            let why = format!("{name} would never acknowledge {key} if only {other} answered");
            Err(Violation { property: Property::LiveQuorumAnswers, about: None, why })
        }))
    }
}

/// Runs a write between a clone of its coordinator and one peer, and returns whether it succeeds.
/// `nodes` is `[coordinator, peer]`. Empty stores suffice because the write carries its object.
fn is_acknowledged(
    coordinator: &Replica,
    ghost: &ShardGhost,
    number: u64,
    nodes: [NodeId; 2],
    peer: Replica,
    view: &Arc<View>,
) -> bool {
    let is_probed = |id: &RequestId| id.number == number && id.caller == id.coordinator;
    let is_probed_timer = |timer: &Timer| matches!(timer, Timer::Fallback(id) if is_probed(id));

    let mut timer = ghost.timers.keys().copied().find(is_probed_timer);
    let mut replicas = [coordinator.clone(), peer];
    let mut stores: [BTreeMap<RecordKey, Record>; 2] = Default::default();

    let mut inputs = VecDeque::from([(1, Input::View(view.clone()))]);
    for (_, token) in &ghost.syncs {
        if let SyncToken::Coordinated(id, _) = token
            && is_probed(id)
        {
            inputs.push_back((0, Input::Synced(token.clone())));
        }
    }

    // Each timeout tries at least one more fallback, and retries all of them once none is left.
    for _ in 0..2 * view.listed().len() {
        inputs.extend(timer.take().map(|timer| (0, Input::Timeout(timer))));
        while let Some((at, input)) = inputs.pop_front() {
            let mut effects = Vec::new();
            let step = || replicas[at].step(&mut stores[at], input.clone(), &mut effects);
            panics::step(nodes[at], Some(&input), step);
            for effect in effects {
                match effect {
                    Effect::Reply { number: of, response } if of == number => {
                        return matches!(response, Response::Written { .. });
                    }
                    Effect::Send { to, message } if to == nodes[1 - at] => {
                        inputs.push_back((1 - at, Input::Message { from: nodes[at], message }));
                    }
                    Effect::Sync(token) => inputs.push_back((at, Input::Synced(token))),
                    Effect::SetTimer { timer: set, .. } if is_probed_timer(&set) => {
                        timer = Some(set)
                    }
                    Effect::Reply { .. }
                    | Effect::Send { .. }
                    | Effect::SetTimer { .. }
                    | Effect::CancelTimer(_)
                    | Effect::Report(_) => {}
                }
            }
        }
    }
    false
}
