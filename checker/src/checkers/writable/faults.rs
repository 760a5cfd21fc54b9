//! Recorded faults: the nodes and links that they disturb, and for how long.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use super::{
    OVERLOAD_RECOVERY_NS, RECONNECT_NS, RECOVERY_NS,
    pairing::{HEAL, is_fault_event, is_pair},
};
use crate::{
    cart::{DESTROY_DISKS, STOP_WAIT},
    history::{Event, Value},
};

/// The maximum number of records of faults that are active or recovering at once, and of nodes that
/// have joined, left or moved. Each write is compared with all of them.
pub(super) const MAX_TRACKED: usize = 1_000;
/// The faults of links, whose values end in a map from each receiver to its senders.
///
/// Guarantees: "A slow or lossy link counts as cut"
const OF_LINKS: [&str; 4] = ["start-partition", "start-zone-cut", "slow-links", "start-loss"];
/// The faults after which nodes only have to reconnect.
const INTERRUPTIONS: [&str; 3] = ["start-partition", "start-zone-cut", "pause"];
/// The faults that end with the start of a node. A pause can hold up that start.
///
/// Guarantees: "If it is paused while it restarts, that time counts from the end of the pause."
const RESTARTS: [&str; 6] =
    ["kill", "zone-kill", "power-off", "start-rolling-restart", "start-upgrade", "start-downgrade"];
/// The event that cuts the clients off from nodes, which still reach their peers.
const CLIENT_CUT: &str = "start-client-cut";
/// The event that starts a clock skew.
const CLOCK_SKEW: &str = "skew-clocks";
/// The event that starts a burst of requests.
const OVERLOAD: &str = "start-overload";
/// The event that starts garbage collection, which bumps the view but takes no node down.
const REAP: &str = "reap";
/// The event that takes a zone away for good.
const ZONE_GONE: &str = "zone-destroy";
/// The event that starts empty nodes in its place.
const ZONE_REPLACED: &str = "after-zone-destroy";
/// Transient faults, as pairs of start and end events. Unless they only affect links, the nodes
/// that they name count as down.
///
/// Guarantees: "a node counts as down while it restarts, its disk is full or its clock is days off"
const TRANSIENT: [(&str, &str); 19] = [
    ("kill", "start"),
    ("pause", "resume"),
    ("start-partition", "stop-partition"),
    ("slow-links", "restore-links"),
    ("start-loss", "stop-loss"),
    (CLIENT_CUT, "stop-client-cut"),
    ("start-rolling-restart", "stop-rolling-restart"),
    ("start-upgrade", "stop-upgrade"),
    ("start-downgrade", "stop-downgrade"),
    ("start-zone-cut", "stop-zone-cut"),
    ("zone-kill", "zone-start"),
    ("power-off", "power-on"),
    ("fill-disk", "free-disk"),
    (REAP, "after-reap"),
    (OVERLOAD, "stop-overload"),
    ("start-command", "stop-command"),
    ("start-impostor", "stop-impostor"),
    (CLOCK_SKEW, "restore-clocks"),
    ("readdress", "after-readdress"),
];
/// Faults that last until the next quiet point, each paired with its follow-up event.
///
/// Guarantees: "A node that joins, leaves, changes its address or weight, or recovers from a lost
/// disk may be unusable until the cluster has converged."
const PERSISTENT: [(&str, &str); 11] = [
    ("join", "after-join"),
    ("leave", "after-leave"),
    ("remove", "after-remove"),
    ("replace", "after-replace"),
    ("weight", "after-weight"),
    ("wipe", "after-wipe"),
    (ZONE_GONE, ZONE_REPLACED),
    (DESTROY_DISKS, STOP_WAIT),
    ("corrupt", "start-corrupted"),
    ("start-clone", "stop-clone"),
    ("copy-store", "roll-back"),
];

/// Returns whether the checker knows the fault with these start and end events. A known fault
/// disturbs only the nodes that it names. An unknown one excuses every write until the next quiet
/// point.
pub fn is_known_fault(begin: &str, end: &str) -> bool {
    known_end(begin) == Some(end)
}

/// Returns whether an event begins or follows up a fault that may destroy data on a disk.
pub fn may_lose_disk(f: &str) -> bool {
    let mut faults = PERSISTENT.iter().filter(|(begin, end)| [*begin, *end].contains(&f));
    faults.any(|(begin, _)| !["join", "leave", "weight"].contains(begin))
}

/// Returns the event that ends or follows up a known fault.
pub(super) fn known_end(begin: &str) -> Option<&'static str> {
    TRANSIENT.iter().chain(&PERSISTENT).find(|(known, _)| *known == begin).map(|(_, end)| *end)
}

/// A node's index: 0 for `n1`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Node(pub(super) usize);

impl Node {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let number: usize = name.strip_prefix('n')?.parse().ok()?;
        number.checked_sub(1).map(Self)
    }
}

/// The faults of a history so far.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// The active and the recently ended faults.
    recent: Vec<Fault>,
    /// The last result of [`Faults::since`], with its time. Consecutive writes share it, because
    /// its cost is quadratic in the number of nodes.
    cached: Option<(i64, Arc<Disturbance>)>,
    /// The nodes that were asked to join or leave. The history does not say whether they did.
    pub(super) uncertain_members: BTreeSet<Node>,
    /// The nodes that got a new address, and until when some peers may not know it: the next quiet
    /// point.
    moved: BTreeMap<Node, i64>,
    /// The start time of the active `zone-destroy` fault.
    pub(super) zone_gone_since: Option<i64>,
    /// Whether any burst has begun.
    pub(super) has_had_overload: bool,
    /// Whether [`MAX_TRACKED`] was exceeded. The rest of the history is then one unknown fault.
    pub(super) is_past_limit: bool,
}

#[derive(Debug)]
struct Fault {
    f: String,
    value: Value,
    /// The nodes that the fault names; `None` for an unknown fault, which may affect any.
    nodes: Option<BTreeSet<Node>>,
    /// The affected links, if the fault leaves the nodes themselves alone.
    links: Option<Vec<(Node, Node)>>,
    /// Whether the fault lasts until the next quiet point.
    lasts: bool,
    /// Whether the nodes only have to reconnect afterwards.
    is_interruption: bool,
    /// The end time; `None` while the fault is active.
    ended: Option<i64>,
    /// The time of the follow-up event of a fault that lasts.
    followed_up: Option<i64>,
}

/// The combined effect of the faults that overlap one write.
#[derive(Debug, Default)]
pub(super) struct Disturbance {
    /// The nodes that a fault names, including both ends of its links.
    pub(super) named: BTreeSet<Node>,
    /// The nodes that may be unable to store a write.
    down: BTreeSet<Node>,
    cut_from_clients: BTreeSet<Node>,
    cut: BTreeSet<(Node, Node)>,
    /// The nodes whose address some peers may not know.
    pub(super) moved: BTreeSet<Node>,
    pub(super) may_change_view: bool,
    pub(super) has_clock_skew: bool,
    pub(super) has_overload: bool,
    /// Whether a client that fails over finds a sloppy quorum, once that has been computed.
    pub(super) has_coordinator: OnceLock<bool>,
    /// The same for a client of the HTTP API.
    pub(super) has_gateway: OnceLock<bool>,
}

impl Faults {
    /// Applies an event of the nemesis.
    pub(super) fn observe(&mut self, event: &Event) {
        if self.is_past_limit {
            return;
        }
        self.cached = None;
        let f = event.f.as_str();
        match f {
            ZONE_GONE => self.zone_gone_since = Some(event.time),
            ZONE_REPLACED | HEAL => self.zone_gone_since = None,
            _ => {}
        }
        if f == "quiet" && event.value == Value::Text("reached".into()) {
            self.end_all(event.time, |fault| fault.lasts);
            self.moved.values_mut().for_each(|until| *until = event.time.min(*until));
        } else if f == HEAL {
            self.end_all(event.time, |fault| !fault.lasts);
        } else if !is_fault_event(f) {
            // The event only reports progress.
        } else if let Some((begin, _)) = PERSISTENT.iter().find(|(_, later)| *later == f) {
            for fault in self.recent.iter_mut().filter(|fault| fault.f == *begin) {
                fault.followed_up.get_or_insert(event.time);
            }
        } else if TRANSIENT.iter().any(|(_, end)| *end == f) {
            // The nemesis records each event twice, before and after it acts. Each record counts
            // as a fault here, so a disturbance lasts from the first record to the last.
            let mut active = self.recent.iter_mut().filter(|fault| fault.ended.is_none());
            if let Some(fault) = active.find(|fault| is_pair((&fault.f, &fault.value), event)) {
                fault.ended = Some(event.time);
            }
        } else {
            self.begin(f, &event.value);
            self.note_paused_restarts(event.time);
        }

        if self.recent.len() + self.moved.len() + self.uncertain_members.len() > MAX_TRACKED {
            self.is_past_limit = true;
            self.recent.clear();
        }
    }

    /// Gives the active pauses of nodes that are still restarting the recovery time of a restart.
    fn note_paused_restarts(&mut self, time: i64) {
        let is_restart = |it: &&Fault| RESTARTS.contains(&it.f.as_str()) && it.recovered() >= time;
        let restarts = self.recent.iter().filter(is_restart);
        let restarting: BTreeSet<_> = restarts.flat_map(|it| nodes(&it.value)).collect();
        for pause in self.recent.iter_mut().filter(|it| it.f == "pause" && it.ended.is_none()) {
            pause.is_interruption &= nodes(&pause.value).is_disjoint(&restarting);
        }
    }

    fn begin(&mut self, f: &str, value: &Value) {
        match f {
            "join" | "leave" | "remove" | "replace" => self.uncertain_members.extend(nodes(value)),
            "readdress" => self.moved.extend(nodes(value).into_iter().map(|it| (it, i64::MAX))),
            OVERLOAD => self.has_had_overload = true,
            _ => {}
        }
        let is_in = |table: &[(&str, &str)]| table.iter().any(|(begin, _)| *begin == f);
        self.recent.push(Fault {
            f: f.to_owned(),
            value: value.clone(),
            nodes: (is_in(&TRANSIENT) || is_in(&PERSISTENT)).then(|| nodes(value)),
            links: links(value).filter(|_| OF_LINKS.contains(&f)),
            lasts: !is_in(&TRANSIENT),
            is_interruption: INTERRUPTIONS.contains(&f),
            ended: None,
            followed_up: None,
        });
    }

    /// Sets the end time of all matching faults, including those that have already ended.
    fn end_all(&mut self, time: i64, is_over: impl Fn(&Fault) -> bool) {
        for fault in self.recent.iter_mut().filter(|fault| is_over(fault)) {
            fault.ended = Some(time);
        }
    }

    /// Drops the faults whose recovery period ended before the time `before`.
    pub(super) fn forget(&mut self, before: i64) {
        let count = self.recent.len();
        self.recent.retain(|fault| fault.recovered() >= before);
        if self.recent.len() < count {
            self.cached = None;
        }
    }

    /// Returns whether a fault acts at this time. One that lasts until the next quiet point acts
    /// only until [`RECOVERY_NS`] after its follow-up event.
    pub(super) fn is_any_active(&self, time: i64) -> bool {
        let is_recent = |followed_up: i64| time <= followed_up.saturating_add(RECOVERY_NS);
        self.recent.iter().any(|it| it.ended.is_none() && it.followed_up.is_none_or(is_recent))
    }

    /// Returns what was disturbed at any moment since `time`; `None` during an unknown fault.
    pub(super) fn since(&mut self, time: i64) -> Option<Arc<Disturbance>> {
        if self.is_past_limit {
            return None;
        }
        let phase = |fault: &Fault, time| (fault.recovered() >= time, fault.has_reconnected(time));
        if let Some((then, all)) = &self.cached
            && self.recent.iter().all(|fault| phase(fault, *then) == phase(fault, time))
            && self.moved.values().all(|until| (until >= then) == (*until >= time))
        {
            return Some(all.clone());
        }

        let moved = self.moved.iter().filter(|(_, until)| **until >= time).map(|(node, _)| *node);
        let mut all = Disturbance { moved: moved.collect(), ..Disturbance::default() };
        for fault in self.recent.iter().filter(|fault| fault.recovered() >= time) {
            let nodes = fault.nodes.as_ref()?;
            all.named.extend(nodes);
            if fault.has_reconnected(time) {
                continue;
            }
            match &fault.links {
                Some(links) => all.cut.extend(links),
                None if fault.f == CLIENT_CUT => all.cut_from_clients.extend(nodes),
                None if fault.f == REAP => all.may_change_view = true,
                None => all.down.extend(nodes),
            }
            all.may_change_view |= fault.lasts;
            all.has_clock_skew |= fault.f == CLOCK_SKEW;
            all.has_overload |= fault.f == OVERLOAD;
        }

        let all = Arc::new(all);
        self.cached = Some((time, all.clone()));
        Some(all)
    }
}

impl Fault {
    /// Returns whether the fault only interrupted connections, and they are back at `time`.
    fn has_reconnected(&self, time: i64) -> bool {
        self.is_interruption
            && self.ended.is_some_and(|ended| ended.saturating_add(RECONNECT_NS) < time)
    }

    /// Returns the end of the fault's recovery period.
    fn recovered(&self) -> i64 {
        let period = if self.f == OVERLOAD { OVERLOAD_RECOVERY_NS } else { RECOVERY_NS };
        self.ended.map_or(i64::MAX, |ended| ended.saturating_add(period))
    }
}

impl Disturbance {
    /// Returns whether a node was up and the clients could reach it.
    pub(super) fn serves_clients(&self, node: Node) -> bool {
        !self.down.contains(&node) && !self.cut_from_clients.contains(&node)
    }

    /// Returns whether all nodes outside a group were up, and reachable by each other and by the
    /// clients.
    pub(super) fn is_confined_to(&self, is_inside: impl Fn(Node) -> bool) -> bool {
        self.down.iter().chain(&self.cut_from_clients).all(|node| is_inside(*node))
            && self.cut.iter().all(|(from, to)| is_inside(*from) || is_inside(*to))
    }

    /// Returns whether two nodes were up and could reach each other in both directions.
    pub(super) fn are_connected(&self, one: Node, other: Node) -> bool {
        let sends = |from, to| !self.down.contains(&from) && !self.cut.contains(&(from, to));
        sends(one, other) && sends(other, one)
    }
}

/// Parses the links of a fault as pairs of sender and receiver.
fn links(value: &Value) -> Option<Vec<(Node, Node)>> {
    let Value::Map(senders) = value.elements()?.pop()? else { return None };
    let mut links = Vec::new();
    for (to, from) in senders {
        let to = Node::parse(to.name()?)?;
        links.extend(nodes(from).into_iter().map(|from| (from, to)));
    }
    Some(links)
}

/// Recursively collects the node names (`n1`, `n2` and so on) in a value.
pub(super) fn nodes(value: &Value) -> BTreeSet<Node> {
    fn add(value: &Value, to: &mut BTreeSet<Node>) {
        match value {
            Value::Text(text) | Value::Keyword(text) => to.extend(Node::parse(text)),
            Value::Vector(values) => values.iter().for_each(|value| add(value, to)),
            Value::Set(values) => values.iter().for_each(|value| add(value, to)),
            Value::Map(map) => map.iter().for_each(|(key, value)| {
                add(key, to);
                add(value, to);
            }),
            Value::Nil
            | Value::Bool(_)
            | Value::Int(_)
            | Value::Float(_)
            | Value::Symbol(_)
            | Value::Tagged(..) => {}
        }
    }
    let mut found = BTreeSet::new();
    add(value, &mut found);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{EventType, Process};

    #[test]
    fn writes_share_a_disturbance_only_within_one_phase_of_recovery() {
        let mut faults = Faults::default();
        faults.begin("pause", &"n1".into());
        faults.end_all(0, |_| true);
        let since = |faults: &mut Faults, time| faults.since(time).expect("a known fault");
        let paused = since(&mut faults, 0);
        assert!(Arc::ptr_eq(&paused, &since(&mut faults, RECONNECT_NS)));
        assert!(since(&mut faults, RECONNECT_NS + 1).down.is_empty());
        assert!(since(&mut faults, RECOVERY_NS + 1).named.is_empty());
        assert!(!since(&mut faults, 0).down.is_empty());
        faults.forget(RECOVERY_NS + 1);
        assert!(since(&mut faults, RECOVERY_NS + 1).named.is_empty());
    }

    #[test]
    fn pause_during_a_restart_postpones_its_recovery() {
        const RESUMED: i64 = 20_000_000_000;
        let is_down = |paused: &str, paused_at, after_ns| {
            let mut faults = Faults::default();
            let events = [("kill", "n1", 0), ("start", "n1", 1), ("pause", paused, paused_at)];
            for (f, node, time) in events.into_iter().chain([("resume", paused, RESUMED)]) {
                let event = Event::new(
                    EventType::Info,
                    Process::Named("nemesis".into()),
                    f,
                    Value::from(node),
                );
                faults.observe(&Event { time, ..event });
            }
            !faults.since(RESUMED + after_ns).expect("known faults").down.is_empty()
        };
        assert!(is_down("n1", RECOVERY_NS, RECOVERY_NS));
        assert!(!is_down("n1", RECOVERY_NS, RECOVERY_NS + 1));
        assert!(!is_down("n1", RECOVERY_NS + 2, RECONNECT_NS + 1), "it had started");
        assert!(!is_down("n2", RECOVERY_NS, RECONNECT_NS + 1), "another node was paused");
    }
}
