//! Write availability: which writes of a scenario must succeed, and whether they did.
//!
//! The history has the scheduled faults, but not the messages that the network loses or delays, nor
//! slow fsyncs. A write is therefore judged by two rules:
//!
//! - With a quorum of owners, a write to a cart must succeed in spite of such delays.
//! - With any quorum, a write must succeed unless it overlaps one. A single delay can fail a
//!   register put, and a few can fail a write that has spent its time on finding fallbacks.
//!
//! Guarantees: "A slow or lossy link counts as cut"

use std::time::Duration;

use cartwheel_campaign::{executor::CampaignPlan, history::History, schedule::MIN_MEMBERS};
use cartwheel_checker::{
    Event, EventType,
    writable::{self, ErrorKind, Quorums, STALL, Stall},
};
use cartwheel_protocol::{
    bucket::{Bucket, Spread},
    latency::fallback_delay,
};
use cartwheel_simulator::{Cluster as Simulation, DiskSpeed, Network, Span};

use crate::Scenario;

/// The availability of one run.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    /// All writes.
    pub(crate) writes: Vec<Write>,
    /// A description of the writes that failed without an excuse, if there are any.
    pub(crate) refused: Option<String>,
}

/// One write, and the rules that required it to succeed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) invoked: Duration,
    /// Whether it had to succeed.
    pub(crate) is_judged: bool,
    /// Whether only the rule for sloppy quorums required that.
    pub(crate) needs_sloppy_rule: bool,
}

impl Availability {
    /// Judges the complete history of a run.
    pub(crate) fn of(scenario: &Scenario, simulation: &Simulation, history: &History) -> Self {
        let Some(quorums) = scenario.quorums() else {
            return Self { writes: unjudged(history.outline()).collect(), refused: None };
        };
        // Guarantees: "Live additions in a cart"
        let may_overflow = |event: &&Event| scenario.has_full_carts() && adds(event);
        let events = || history.outline().filter(|event| !may_overflow(event));
        let view_changes = slow_view_changes(simulation);
        let delays = stalls("delay", simulation.delays_us().iter().copied());
        let with_delays = || events().chain(&view_changes).chain(&delays);
        let put_delays = if quorums.has_registers { &delays[..] } else { &[] };
        let owners_events = || events().chain(&view_changes).chain(put_delays);
        let owners = Quorums { sloppy: None, ..quorums.clone() };

        // If the reap age is below the timeout, a reap round can overtake a write (T1).
        let timeout = scenario.plan().timeout;
        let timeout_ms = timeout.as_millis();
        let may_be_overtaken = |refused: &writable::Refused| {
            may_be_too_old(refused)
                || may_be_reaped_removal(history.outline(), refused.index, timeout)
        };
        let reaps = scenario.cluster.reaping;
        let is_in_time = reaps.is_none_or(|reaps| u128::from(reaps.older_than_ms) >= timeout_ms);
        let found =
            [writable::check(owners_events(), &owners), writable::check(with_delays(), &quorums)];
        let refused = found.iter().find_map(|found| {
            let first = found.refused.iter().find(|it| is_in_time || !may_be_overtaken(it))?;
            let why = first.error.as_ref().map(ToString::to_string).unwrap_or_default();
            let writable::Writable { refused_count, judged_count, .. } = found;
            Some(format!("{refused_count} of {judged_count} writes; #{}: {why}", first.index))
        });

        let by_owners = writable::judged(owners_events(), &owners);
        let by_any = writable::judged(with_delays(), &quorums);
        let writes = by_owners.into_iter().zip(by_any).map(|((invoked_ns, owners), (_, any))| {
            Write::new(invoked_ns, is_in_time && owners, is_in_time && any)
        });
        let additions = unjudged(history.outline().filter(may_overflow));
        Self { writes: writes.chain(additions).collect(), refused }
    }
}

impl Write {
    fn new(invoked_ns: i64, has_owners: bool, has_any_quorum: bool) -> Self {
        Self {
            invoked: Duration::from_nanos(invoked_ns as u64),
            is_judged: has_owners || has_any_quorum,
            needs_sloppy_rule: has_any_quorum && !has_owners,
        }
    }
}

impl Scenario {
    /// Whether write availability can be checked. That requires fallbacks, and neither an adversary
    /// nor slow shards, whose faults are not in the history.
    pub(crate) fn must_be_writable(&self) -> bool {
        let has_delays = self.cluster.driver.is_some_and(|driver| driver.has_delays());
        self.cluster.fallbacks && self.cluster.adversary.is_none() && !has_delays
    }

    /// Whether carts reach their limit, which excuses additions but not removals.
    pub(crate) fn has_full_carts(&self) -> bool {
        self.cluster.limits.contains_key("max-cart-entries")
    }

    /// Returns the quorums by which write availability is judged, if it is: the largest that a
    /// request may need. Allows for members that have left, which can leave a key with fewer than N
    /// owners.
    ///
    /// Guarantees: "By default a write needs any W reachable nodes"
    fn quorums(&self) -> Option<Quorums> {
        let Self { cluster, schedule, clients, .. } = self;
        let costs = schedule.faults.iter().map(|planned| planned.fault.cost());
        let shrinking = costs.filter(|cost| cost.leaves.is_some() && cost.joins.is_none());
        let left = if schedule.quiet_at_ms.is_empty() { 0 } else { shrinking.count() };
        let members = schedule.nodes.saturating_sub(left).max(MIN_MEMBERS);
        let owners = |bucket: &Bucket| members.min(bucket.n.into());

        let asked = clients.quorums.map_or(0, |quorums| quorums.max);
        let mut buckets = self.buckets();
        buckets.retain(|bucket| self.is_used(bucket));
        let largest = |quorum: fn(&Bucket) -> u8| {
            buckets.iter().map(|bucket| quorum(bucket).max(asked.min(bucket.n))).max()
        };

        let floor = Duration::from_millis(cluster.fallback_after_ms.into());
        let fallback_after = fallback_delay(self.max_response_time(), floor);
        let plan = CampaignPlan { r: largest(|of| of.r), w: largest(|of| of.w), ..self.plan() };
        let mut quorums = plan.quorums(fallback_after)?;

        // The bucket that tolerates the fewest failures sets the bound.
        let mut max_unavailable = usize::MAX;
        for bucket in &buckets {
            let reads = if quorums.has_registers { bucket.r.max(bucket.strict_r) } else { 0 };
            let needed = bucket.w.max(bucket.strict_w).max(reads).max(asked.min(bucket.n));
            let domains = match bucket.spread {
                Spread::Node => owners(bucket),
                Spread::Zone => owners(bucket).min(schedule.zones),
            };
            max_unavailable = max_unavailable.min(domains.checked_sub(needed.into())?);
        }
        quorums.max_unavailable = Some(max_unavailable);
        self.must_be_writable().then_some(quorums)
    }

    /// Returns the longest time in which a replica acknowledges a write, within a zone and without
    /// any delay. Its fsync may have to wait for an earlier one.
    fn max_response_time(&self) -> Duration {
        let network = self.cluster.network.unwrap_or(Network::SOUND);
        let disk = self.cluster.disk.unwrap_or(DiskSpeed::SOUND);
        2 * Duration::from_micros(network.delay_us.max + disk.sync_us.max)
    }
}

/// Whether an event belongs to a write that may add an item.
pub(crate) fn adds(event: &Event) -> bool {
    matches!(event.f.as_str(), "add" | "change")
}

/// Returns the writes among these events, none of which had to succeed.
fn unjudged<'a>(events: impl Iterator<Item = &'a Event>) -> impl Iterator<Item = Write> {
    let no_quorums =
        Quorums { timeout_ns: 0, max_unavailable: None, sloppy: None, has_registers: false };
    let writes = writable::judged(events, &no_quorums).into_iter();
    writes.map(|(invoked_ns, _)| Write::new(invoked_ns, false, false))
}

/// Returns a stall for each moment at which a node with a slow disk changed its view, which excuses
/// the writes that were in flight. Their timeout allows for their own slow fsyncs, but not for
/// those of a new view too, after which they count again (rules L1, L2).
///
/// Guarantees: "or because of a slow disk, counts as unreachable"
fn slow_view_changes(simulation: &Simulation) -> Vec<Event> {
    let times_us = simulation.slow_view_changes_us().iter();
    stalls("view-change", times_us.map(|at_us| Span::new(*at_us, *at_us)))
}

fn stalls(cause: &str, periods_us: impl Iterator<Item = Span>) -> Vec<Event> {
    let stall = |Span { min, max }| {
        let stall = Stall { from: min as i64 * 1_000, to: max as i64 * 1_000, cause: cause.into() };
        Event::nemesis(STALL, stall)
    };
    periods_us.map(stall).collect()
}

/// Whether a write may have failed because its `add_id` was too old. The refusal is reported as an
/// unknown outcome if an earlier attempt timed out, since that attempt may have succeeded. The same
/// happens when a node coordinates a write itself after forwarding it has timed out.
///
/// Guarantees: "or older than a reaped removal"
///
/// Guarantees: "If an earlier attempt got no answer, the client reports such a refusal as an
/// unknown outcome."
fn may_be_too_old(refused: &writable::Refused) -> bool {
    matches!(refused.error_kind, Some(ErrorKind::TooOld | ErrorKind::Unanswered))
}

/// Whether the event at `index` ends a removal with an unknown outcome long before its timeout. A
/// coordinator ends it so if a reap round finds its cancellation already reaped.
///
/// Guarantees: "A removal that is reaped before it is acknowledged has an unknown outcome"
fn may_be_reaped_removal<'a>(
    events: impl Iterator<Item = &'a Event>,
    index: u64,
    timeout: Duration,
) -> bool {
    let mut events: Vec<&Event> = events.take_while(|event| event.index <= index).collect();
    let Some(end) = events.pop().filter(|event| event.index == index) else { return false };
    let invocation = events.into_iter().rfind(|event| event.process == end.process);
    let is_early =
        |start: &Event| Duration::from_nanos((end.time - start.time) as u64) < timeout / 2;
    matches!(end.f.as_str(), "cancel" | "change")
        && end.event_type == EventType::Info
        && invocation.is_some_and(is_early)
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::{Process, Value};

    use super::*;

    /// Whether a write that ends like this after `millis` is excused, with a timeout of a second.
    fn is_excused(f: &str, outcome: EventType, millis: i64) -> bool {
        let event = |index, event_type, process, millis: i64| Event {
            index,
            time: millis * 1_000_000,
            ..Event::new(event_type, Process::Client(process), f, Value::Nil)
        };
        let events = [
            event(0, EventType::Invoke, 1, 0),
            event(1, EventType::Invoke, 2, millis),
            event(2, outcome, 1, millis),
        ];
        may_be_reaped_removal(events.iter(), 2, Duration::from_secs(1))
    }

    #[test]
    fn only_a_removal_whose_outcome_is_unknown_early_may_have_been_reaped() {
        assert!(is_excused("cancel", EventType::Info, 499));
        assert!(is_excused("change", EventType::Info, 499));
        assert!(!is_excused("cancel", EventType::Info, 500), "it may have timed out");
        assert!(!is_excused("cancel", EventType::Fail, 499), "it was refused");
        assert!(!is_excused("add", EventType::Info, 499), "it removes nothing");
    }
}
