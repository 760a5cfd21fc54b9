//! Explanations: the facts that make a path a counterexample. They are read from its states, and
//! name no cause.
//!
//! A check that runs during a step passes its own sentence to `Ghost::violate`. For a predicate on
//! states, [`PREDICATES`] has a function that finds the offending write or node. Either sentence is
//! followed by the history of every write that it names.

use cartwheel_properties::id_of;
use cartwheel_protocol::{
    Effect, Input, MESSAGE_KINDS, Timer,
    id::{AddId, NodeId},
    key::RecordKey,
    request::Response,
};

use super::{
    narrate::{has, keys, list, message, node_name, record, request_of},
    notation::readable,
};
use crate::{
    observer::Observer,
    property::Property,
    text::wrap,
    world::{
        World,
        action::Action,
        client::{Op, write_name},
        disk::Cell,
        ghost::WriteStatus,
    },
};

/// The explanation of a violation, derived from the states on its path.
pub(crate) struct Explanation {
    /// The facts that violate the property, if its check states any.
    pub(super) why: Option<String>,
    /// The last state, as in [`Counterexample::state`](super::Counterexample::state).
    pub(super) state: Vec<String>,
    /// The writes that the violation is about.
    pub(super) subjects: Vec<Op>,
}

/// A function that states the facts by which a world violates a property.
type Facts = fn(&World) -> Option<String>;

/// The properties that are predicates on states, each with the function that explains it.
const PREDICATES: &[(Property, Facts)] = &[
    (Property::AcknowledgedIsDurable, too_few_copies),
    (Property::NoAcknowledgedWriteIsLost, lost_write),
    (Property::StrictReadsSeeStrictWrites, stale_quorum),
    (Property::NoResurrectedSibling, resurrected_value),
    (Property::CancelledStaysCancelled, resurrected_addition),
    (Property::ReapedStaysReaped, reaped_entry),
    (Property::QuiescentReplicasAgree, quiescent_divergence),
    (Property::EqualTreesMeanEqualCopies, hidden_divergence),
    (Property::AntiEntropyConverges, lasting_divergence),
    (Property::HintedHandoffCompletes, lasting_hints),
    (Property::RepairCompletes, unrepaired_corruption),
    (Property::ReplicatedWritesAreAcked, unacknowledged_write),
    (Property::LiveQuorumAnswers, unanswered_request),
    (Property::OneReplyPerRequest, missing_reply),
    (Property::NoStepPanics, panic_in_lookahead),
];

/// Explains the property that the world after these actions violates.
pub(super) fn explain(start: &World, actions: &[Action], property: Property) -> Explanation {
    let _guard = start.enable_mutant();
    let mut end = start.clone();
    actions.iter().for_each(|action| end.apply(*action, &mut ()));
    let mut why = facts(&end, property);
    let is_named = |op: &Op| why.as_ref().is_some_and(|why| why.contains(&op.to_string()));
    let subjects: Vec<Op> = end.ghost.writes().map(|write| write.op).filter(is_named).collect();
    if let Some(why) = &mut why {
        why.extend(subjects.iter().map(|op| format!("\n{}", history(start, actions, *op))));
    }
    Explanation { why, state: state(&end), subjects }
}

/// States the facts by which a world violates a property.
fn facts(world: &World, property: Property) -> Option<String> {
    let in_step = world.ghost.why.as_ref().filter(|_| world.ghost.violated == Some(property));
    in_step.map(|why| readable(world, why)).or_else(|| {
        let (_, facts) = PREDICATES.iter().find(|(known, _)| *known == property)?;
        facts(world)
    })
}

/// Describes a world without its path: its state, its acknowledged writes and its violation.
pub(super) fn overview(world: &World) -> String {
    let mut lines = state(world);
    let acknowledged = world.acknowledged().map(|write| write.op);
    lines.extend(acknowledged.map(|op| format!("acknowledged: {op} ({})", world.task(op).kind)));
    if let Some(property) = world.violation() {
        lines.push(format!("violated: {property}"));
        lines.extend(facts(world, property).map(|why| wrap(why.split(' '), "")));
    }
    lines.join("\n")
}

/// Describes each node, message in flight and pending request in a line.
fn state(world: &World) -> Vec<String> {
    let mut lines: Vec<String> = (0..world.hosts.len()).map(|at| node_state(world, at)).collect();
    lines.extend(world.network.packets().iter().map(|packet| {
        let from = node_name(world.setup.index(packet.from));
        let to = node_name(world.setup.index(packet.to));
        format!("in flight: {} from {from} to {to}", message(world, packet.to, &packet.message))
    }));
    lines.extend(world.pending().map(|op| format!("pending: {op} ({})", world.task(op).kind)));
    lines
}

/// `n3 (not an owner, down) has {c1.1} [n1:1] as a hint for n2`
fn node_state(world: &World, at: usize) -> String {
    let host = &world.hosts[at];
    let owns = |key: &&RecordKey| world.setup.owns_in(at, world.newest(), key);
    let owned: Vec<&RecordKey> = world.setup.keys.iter().filter(owns).collect();
    let mut notes = vec![match owned.len() {
        0 => "not an owner".to_owned(),
        count if count == world.setup.keys.len() => "owner".to_owned(),
        _ => format!("owner of {}", list(owned.iter().map(|key| key.key.to_string()))),
    }];
    if !host.is_up() {
        notes.push(if host.is_lost { "disk lost" } else { "down" }.to_owned());
    }
    if let Some(view) = world.view_of(at).filter(|_| world.newest_number() > 0) {
        notes.push(world.setup.renamed(&format!("in {}", view.id())));
    }
    let suspected = nodes(world, |other| host.does_suspect(other as u8));
    if !suspected.is_empty() {
        notes.push(format!("suspects {}", names(&suspected)));
    }

    let records: Vec<String> = keys(world)
        .filter(|key| host.disk.cell(key).or(host.disk.durable_cell(key)).is_some())
        .map(|key| {
            let written = record(world, key, host.disk.cell(key));
            let durable = record(world, key, host.disk.durable_cell(key));
            if written == durable { written } else { format!("{written} (on disk: {durable})") }
        })
        .collect();
    let records = if records.is_empty() { "nothing".to_owned() } else { records.join("; ") };
    format!("{} ({}) has {records}", node_name(at), notes.join(", "))
}

/// Returns the positions of the nodes that satisfy a condition.
fn nodes(world: &World, is_so: impl Fn(usize) -> bool) -> Vec<usize> {
    (0..world.hosts.len()).filter(|at| is_so(*at)).collect()
}

fn names(nodes: &[usize]) -> String {
    if nodes.is_empty() { "no node".into() } else { list(nodes.iter().copied().map(node_name)) }
}

/// The acknowledgements of a path.
#[derive(Default)]
struct Acknowledgements {
    /// Each `PutOk` so far: the coordinator, the number of its request, and the sender.
    received: Vec<(NodeId, u64, NodeId)>,
    /// The writes acknowledged to clients in this step: the node and the number of its request.
    sent: Vec<(NodeId, u64)>,
}

impl Observer for Acknowledgements {
    fn input(&mut self, at: NodeId, input: &Input) {
        if let Input::Message { from, message } = input
            && MESSAGE_KINDS[message.kind()] == "PutOk"
            && let Some(request) = message.request().filter(|id| id.caller == id.coordinator)
        {
            self.received.push((at, request.number, *from));
        }
    }

    fn effect(&mut self, at: NodeId, effect: &Effect) {
        if let Effect::Reply { number, response: Response::Written { .. } } = effect {
            self.sent.push((at, *number));
        }
    }
}

/// Describes which nodes acknowledged a write, which store it at the end, and which steps removed
/// copies.
fn history(start: &World, actions: &[Action], op: Op) -> String {
    let key = start.record_key(op);
    let mut world = start.clone();
    let mut seen = Acknowledgements::default();
    let mut acknowledgement = None;
    let mut losses = String::new();

    for (action, step) in actions.iter().zip(1..) {
        let before = world.clone();
        if let Action::Restart(at) = action {
            // A new process numbers its requests from the start.
            seen.received.retain(|(node, ..)| *node != world.node(*at));
        }
        world.apply(*action, &mut seen);
        for (node, number) in std::mem::take(&mut seen.sent) {
            let at = world.setup.index(node);
            if acknowledgement.is_none() && request_of(&before, *action, at, number) == Some(op) {
                let from = |other: usize| (node, number, world.setup.nodes[other]);
                let senders = nodes(&world, |other| seen.received.contains(&from(other)));
                let mut text = format!("was acknowledged by {} at step {step}", node_name(at));
                if !senders.is_empty() {
                    text += &format!(" after PutOk from {}", names(&senders));
                }
                acknowledgement = Some(text);
            }
        }

        let is_in = |state: &World, at: usize| has(&world, op, key, state.hosts[at].disk.cell(key));
        let lost = nodes(&world, |at| is_in(&before, at) && !is_in(&world, at));
        if !lost.is_empty() {
            losses += &format!(" Step {step} removed it from {}.", names(&lost));
        }
    }

    let outcome =
        acknowledgement.unwrap_or_else(|| match world.ghost.write(op).map(|write| write.status) {
            Some(WriteStatus::Acknowledged) if actions.is_empty() => "was acknowledged".into(),
            Some(WriteStatus::Acknowledged) => "was acknowledged before step 1".into(),
            Some(WriteStatus::Refused) => "was refused".into(),
            Some(WriteStatus::Invoked) | None => "is not acknowledged".into(),
        });
    format!(
        "{op} ({}) {outcome}. {}{losses}",
        world.task(op).kind,
        holders(&world, op, actions.len())
    )
}

/// `After step 4 it is durable on n1, and unsynced on n2.`
fn holders(world: &World, op: Op, last_step: usize) -> String {
    let key = world.record_key(op);
    let merged = nodes(world, |at| has(world, op, key, world.hosts[at].disk.durable_cell(key)));
    let unsynced = nodes(world, |at| {
        !merged.contains(&at) && has(world, op, key, world.hosts[at].disk.cell(key))
    });
    let (durable, removed): (Vec<usize>, Vec<usize>) = merged.iter().partition(|at| {
        !world.task(op).kind.is_entry()
            || durable_entries(world, **at, key).contains(&world.entry_id(op))
    });
    let last = if last_step == 0 { "the warm-up".to_owned() } else { format!("step {last_step}") };
    let mut text = format!("After {last} it is durable on {}", names(&durable));
    for (state, nodes) in [("unsynced", unsynced), ("superseded by a later write", removed)] {
        if !nodes.is_empty() {
            text += &format!(", and {state} on {}", names(&nodes));
        }
    }
    text + "."
}

fn too_few_copies(world: &World) -> Option<String> {
    let is_listed = |at: usize| world.newest().lists(world.setup.nodes[at]);
    world.acknowledged().find_map(|write| {
        let op = write.op;
        let copies = world.count_holders(op, is_listed);
        let required = world.disks_left(write);
        (copies < required).then(|| {
            let mut quorum = format!("W={}", world.write_quorum(op));
            if let lost @ 1.. = world.ghost.lost_since(write) {
                quorum += &format!(", less {lost} lost to disk faults");
            }
            format!(
                "{op} is on {copies} of the cluster's disks, but must be on {required} ({quorum})."
            )
        })
    })
}

fn lost_write(world: &World) -> Option<String> {
    let op = world.lost_write()?;
    Some(format!("No client has replaced or removed {op}, but no disk and no message has it."))
}

fn stale_quorum(world: &World) -> Option<String> {
    let op = world.write_a_strict_read_may_miss()?.op;
    let quorum = world.setup.bucket.r.max(world.setup.bucket.strict_r);
    Some(format!(
        "A strict read that began now could miss {op}: a read quorum (R={quorum}) of running \
         owners shares a view and has readable records without it."
    ))
}

/// Returns the ids of the entries in a node's durable record of a key.
fn durable_entries(world: &World, at: usize, key: &RecordKey) -> Vec<u128> {
    let record = world.hosts[at].disk.durable_cell(key).and_then(Cell::record);
    record.iter().flat_map(|record| record.object.entries()).map(|(_, one)| id_of(one)).collect()
}

fn resurrected_value(world: &World) -> Option<String> {
    world.acknowledged().find_map(|write| {
        let op = write.op;
        let has_both = |at| world.resurrects_at(at, op) && world.count_holders(op, |n| n == at) > 0;
        let at = (0..world.hosts.len()).find(|at| has_both(*at))?;
        let is_removed = |id: &u128| world.ghost.dots_of(*id).any(|dot| write.removes.covers(dot));
        let old = durable_entries(world, at, world.record_key(op)).into_iter().find(is_removed)?;
        let node = node_name(at);
        Some(format!("{node} has merged {op}, which removed {0}, but stores {0}.", write_name(old)))
    })
}

fn resurrected_addition(world: &World) -> Option<String> {
    world.acknowledged().find_map(|write| {
        let op = write.op;
        let additions = world.owner_copies(world.record_key(op)).next()?;
        let mut ids = additions.entries().iter().map(|(_, entry)| id_of(entry));
        let old = write_name(ids.find(|id| write.cancels.contains(&AddId(*id)))?);
        Some(format!("The cluster is quiescent, and its owners store {old}, which {op} cancelled."))
    })
}

fn reaped_entry(world: &World) -> Option<String> {
    if let Some(at) = world.holder_after_purge() {
        return Some(format!("{} stores a record of a bucket that it has purged.", node_name(at)));
    }
    let reaped = &world.ghost.reaped;
    let is_reaped = |id: &u128| {
        reaped.cancelled.contains(&AddId(*id))
            || world.ghost.dots_of(*id).any(|dot| reaped.seen.covers(dot))
    };
    let listed = nodes(world, |at| world.newest().lists(world.setup.nodes[at]));
    listed.into_iter().find_map(|at| {
        let id = keys(world).flat_map(|key| durable_entries(world, at, key)).find(is_reaped)?;
        Some(format!(
            "A reap round has garbage-collected the removal of {}, but {} still stores it.",
            write_name(id),
            node_name(at)
        ))
    })
}

/// `n1 has {c1.1} [n1:1], but n2 has nothing`: two owners whose durable objects differ.
fn divergence(world: &World) -> Option<String> {
    world.setup.keys.iter().find_map(|key| {
        let owns = |at| world.setup.owns_in(at, world.newest(), key);
        let owners = nodes(world, |at| owns(at) && !world.hosts[at].is_lost);
        let copies: Vec<_> = world.owner_copies(key).collect();
        let other = copies.iter().position(|copy| *copy != copies[0])?;
        Some(format!(
            "{}, but {}",
            stores(world, owners[0], key),
            stores(world, owners[other], key)
        ))
    })
}

/// `n1 has {c1.1} [n1:1]`
fn stores(world: &World, at: usize, key: &RecordKey) -> String {
    format!("{} has {}", node_name(at), record(world, key, world.hosts[at].disk.durable_cell(key)))
}

/// Describes the durable records that satisfy a condition.
fn records_where(world: &World, is_so: impl Fn(usize, &Cell) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (at, host) in world.hosts().enumerate() {
        let cells = host.disk.durable().filter(|(_, cell)| is_so(at, cell));
        found.extend(cells.map(|(key, _)| stores(world, at, key)));
    }
    found
}

fn quiescent_divergence(world: &World) -> Option<String> {
    Some(format!("The cluster is quiescent. {}.", divergence(world)?))
}

fn hidden_divergence(world: &World) -> Option<String> {
    let example = divergence(world).map(|text| format!(" On disk, {text}.")).unwrap_or_default();
    Some(format!(
        "Two owners with different objects have complete and equal Merkle trees.{example}"
    ))
}

/// Returns the start of a sentence about the background work that led from `world` to `after`.
fn background(world: &World, after: &World) -> String {
    let down = nodes(world, |at| after.hosts[at].is_lost && !world.hosts[at].is_lost);
    let faults = match down.first() {
        Some(at) => format!("while {} stayed down", node_name(*at)),
        None => "without faults".to_owned(),
    };
    format!("The model then ran several rounds of hinted handoff and anti-entropy {faults}")
}

fn lasting_divergence(world: &World) -> Option<String> {
    let after = world.stuck_anti_entropy()?;
    Some(format!("{}. Afterwards {}.", background(world, &after), divergence(&after)?))
}

fn lasting_hints(world: &World) -> Option<String> {
    let after = world.stuck_handoff()?;
    let records = records_where(&after, |at, _| after.holds_a_deliverable_hint(at)).join("; ");
    let background = background(world, &after);
    Some(format!("{background}. Afterwards a copy is still not handed off: {records}."))
}

fn unrepaired_corruption(world: &World) -> Option<String> {
    let after = world.after_repair();
    let mut left = records_where(&after, |_, cell| !cell.is_intact());
    let behind = nodes(&after, |at| after.hosts[at].timers.contains(&Timer::CatchUp));
    left.extend(behind.into_iter().map(|at| format!("{} still catches up", node_name(at))));
    Some(format!(
        "Enough other owners are intact for a repair. The model then ran several rounds of repair \
         and catch-up without faults. Afterwards {}.",
        left.join("; ")
    ))
}

fn unacknowledged_write(world: &World) -> Option<String> {
    let op = world.unacknowledged_write()?;
    Some(format!("Every owner has {op} and no message is in flight, but its client has no reply."))
}

fn unanswered_request(world: &World) -> Option<String> {
    let op =
        world.pending().find(|op| world.has_quorum(*op) && !world.eventually_complete(&[*op]))?;
    Some(format!(
        "Enough nodes are up for the quorum of {op}: {}. The model then fired all fallback timers \
         several times without faults, and the request got no reply.",
        names(&nodes(world, |at| world.hosts[at].is_up()))
    ))
}

fn missing_reply(world: &World) -> Option<String> {
    let (op, host) = world.forgotten_request()?;
    Some(format!("{} has not replied to {op}, and has no deadline for it.", node_name(host)))
}

fn panic_in_lookahead(world: &World) -> Option<String> {
    let panic = world.first_broken().err()?;
    let summary = readable(world, panic.summary());
    Some(format!(
        "The model then let timers fire and messages arrive, to check liveness. There {summary} at \
         {}",
        panic.report
    ))
}
