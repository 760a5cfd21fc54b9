//! Narration: a step of a counterexample in plain words, with its consequences: every change of a
//! record, acknowledgements, what shards report, and replies to clients.
//!
//! A value is named after the task that wrote it, so `{c1.1} [n1:1]` is the first write of client 1
//! with its vector clock. `check --verbose` prints every input and effect instead.

use cartwheel_properties::id_of;
use cartwheel_protocol::{
    Content, Effect, MESSAGE_KINDS, Message, Receipt, Report,
    id::{AddId, NodeId},
    key::RecordKey,
    object::Object,
    record::Record,
    request::Response,
    view::View,
};

use super::notation::readable;
use crate::{
    observer::Observer,
    property::panics::CorePanic,
    text::crash_line,
    world::{
        World,
        action::Action,
        client::{Op, TaskKind},
        disk::Cell,
    },
};

/// The effects of one step, each with its node, and the panic that ended it.
#[derive(Default)]
struct Effects {
    emitted: Vec<(NodeId, Effect)>,
    panic: Option<CorePanic>,
}

impl Observer for Effects {
    fn effect(&mut self, node: NodeId, effect: &Effect) {
        self.emitted.push((node, effect.clone()));
    }

    fn panic(&mut self, panic: &CorePanic) {
        self.panic = Some(panic.clone());
    }
}

/// Returns a line for an enabled action, followed by one for each of its consequences. A record
/// that loses one of the writes in `subjects` is marked.
pub(super) fn narrate(before: &World, action: Action, subjects: &[Op]) -> Vec<String> {
    let mut after = before.clone();
    let mut effects = Effects::default();
    after.apply(action, &mut effects);

    let mut lines = vec![headline(before, action)];
    if after.newest_number() != before.newest_number() {
        lines.push(new_view(&after, after.newest()));
    }

    for at in 0..before.hosts.len() {
        for key in keys(before) {
            let Some(mut line) = stored(before, &after, action, at, key) else { continue };
            let is_in =
                |world: &World, op: Op| has(&after, op, key, world.hosts[at].disk.cell(key));
            for op in subjects.iter().filter(|op| is_in(before, **op) && !is_in(&after, **op)) {
                line += &format!("   <-- {op} is gone from {}", node_name(at));
            }
            lines.push(line);
        }
    }

    let emitted = effects.emitted.iter();
    lines.extend(emitted.filter_map(|(node, one)| effect(before, action, *node, one)));
    lines.dedup();
    if let Some(CorePanic { node, report, .. }) = effects.panic {
        lines.push(format!("{} panics at {report}", node_name(before.setup.index(node))));
    }

    let is_delivery = matches!(action, Action::Deliver(_) | Action::Duplicate(_));
    let sends = after.network.packets().iter().any(|new| !before.network.packets().contains(new));
    if is_delivery && lines.len() == 1 && !sends && after.hosts == before.hosts {
        lines[0] += ", which has no effect";
    }
    lines
}

/// Returns the keys of all buckets.
pub(super) fn keys(world: &World) -> impl Iterator<Item = &RecordKey> {
    world.setup.keys.iter().chain(&world.setup.other_keys)
}

/// Whether a node's record of `key` has the effect of a write. The entry of a put or an addition
/// must be live, or removed at a client's request; one that lost under last-write-wins is gone. For
/// a delete or a cancellation, nothing that it removed may be live.
pub(super) fn has(world: &World, op: Op, key: &RecordKey, cell: Option<&Cell>) -> bool {
    // A missing record may have been dropped by a reap round.
    let absent = Record::default();
    let Some(record) = cell.map_or(Some(&absent), Cell::record) else { return false };
    let Some(write) = world.ghost.write(op) else { return false };
    if *key != world.setup.keys[usize::from(world.key_of(op))] {
        return false;
    }
    if world.task(op).kind.is_entry() {
        return world.ghost.preserves(&record.object, world.entry_id(op));
    }
    let mut live = record.object.entries().iter().map(|(_, entry)| AddId(id_of(entry)));
    world.ghost.holds(record, op, None)
        && !world.ghost.resurrects(record, op)
        && !live.any(|id| write.cancels.contains(&id))
}

/// `n1`, `n1 and n2`, or `n1, n2 and n3`
pub(super) fn list(names: impl IntoIterator<Item = String>) -> String {
    cartwheel_args::listed(&Vec::from_iter(names), "and")
}

/// Returns the name of the node at this position.
pub(super) fn node_name(at: impl Into<usize>) -> String {
    format!("n{}", at.into() + 1)
}

/// Describes an enabled action without its consequences.
pub(super) fn headline(world: &World, action: Action) -> String {
    match action {
        Action::Invoke { client, at } => {
            let op = Op { client, step: world.clients[usize::from(client)].begun };
            let task = world.task(op);
            let strict = if task.strict { "strict " } else { "" };
            let what = format!("{strict}{}{}", task.kind, task.contents());
            let quorum = if task.kind == TaskKind::Get {
                format!(", R={}", world.read_quorum(op))
            } else if task.kind == TaskKind::AcceptLoss {
                String::new()
            } else {
                format!(", W={}", world.write_quorum(op))
            };
            format!("client {} sends {op} ({what}{quorum}) to {}", client + 1, node_name(at))
        }
        Action::Retry { client, at } => {
            format!("client {} retries at {}", client + 1, node_name(at))
        }
        Action::Abandon { at, number } => {
            let op = request_of(world, action, at.into(), number.into()).expect("it is pending");
            format!("client {} abandons {op} at {}", op.client + 1, node_name(at))
        }
        Action::Deliver(index) => packet(world, index, "receives"),
        Action::Duplicate(index) => packet(world, index, "receives a duplicate of"),
        Action::Drop(index) => packet(world, index, "never receives"),
        Action::Sync(at) => format!("{} syncs its disk", node_name(at)),
        Action::Fire(at, timer) => {
            let timer = timer.to_string();
            let kind = timer.split(' ').next().unwrap_or_default();
            format!("the {kind} timer of {} fires", node_name(at))
        }
        Action::Crash { node, keep } => crash_line(node_name(node), keep),
        Action::DropSent(at) => format!("the messages in flight from {} are lost", node_name(at)),
        Action::Restart(at) => format!("{} restarts", node_name(at)),
        Action::Wipe(at) => format!("{} loses its disk", node_name(at)),
        Action::Corrupt { node, .. } => {
            format!("the disk of {} corrupts a record", node_name(node))
        }
        Action::Suspect { .. }
        | Action::Trust { .. }
        | Action::Copy(_)
        | Action::RollBack(_)
        | Action::Fill(_)
        | Action::Decree(_)
        | Action::Adopt { .. }
        | Action::Reap(_)
        | Action::Poll { .. }
        | Action::Bump(_) => world.line(action),
    }
}

/// `n2 receives Put {c1.1} [n1:1] from n1`
fn packet(world: &World, index: u16, verb: &str) -> String {
    let packet = &world.network.packets()[usize::from(index)];
    let to = node_name(world.setup.index(packet.to));
    let from = node_name(world.setup.index(packet.from));
    format!("{to} {verb} {} from {from}", message(world, packet.to, &packet.message))
}

/// `Put {c1.1} [n1:1]`, or `PutChange {c1.2} [n1:2] after [n1:1]`
pub(super) fn message(world: &World, to: NodeId, message: &Message) -> String {
    let mut text = kind(message);
    for copy in message.copies(to).into_iter().flat_map(|(_, copies)| copies) {
        text += &format!(" {}", object(world, copy));
    }
    if let Some(Content::Write { carried, .. }) = message.content()
        && let Some(base) = carried.base
    {
        text += &format!(" after {}", readable(world, base));
    }
    text
}

/// Names the kind of a message, with what sets it apart in a transfer: `HandoffOk (wants it)`.
fn kind(message: &Message) -> String {
    let note = match message.content() {
        Some(Content::Offers(offers)) if offers.iter().all(|offer| offer.object.is_none()) => {
            " (digest only)".to_owned()
        }
        Some(Content::Receipts(all)) if all.iter().any(|(_, one)| *one != Receipt::Held) => {
            format!(" ({})", list(all.iter().map(|(_, receipt)| format!("{receipt} it"))))
        }
        Some(Content::Known([_, ..])) => " (with digests)".to_owned(),
        Some(_) | None => String::new(),
    };
    MESSAGE_KINDS[message.kind()].to_owned() + &note
}

/// `the owners in v1.1 are n1 and n2, changing to n2 and n3`
fn new_view(world: &World, view: &View) -> String {
    let setup = &world.setup;
    let n = setup.bucket.n;
    let owners = |key: &RecordKey| {
        let layouts = [Some(view.owners(key.partition, n)), view.next_owners(key.partition, n)];
        let names = |owners: &[NodeId]| list(owners.iter().map(NodeId::to_string));
        layouts.into_iter().flatten().map(names).collect::<Vec<_>>().join(", changing to ")
    };
    let owners = if setup.partitions().count() == 1 {
        owners(&setup.keys[0])
    } else {
        let of_key = |key: &RecordKey| format!("{} for {}", owners(key), key.key);
        setup.keys.iter().map(of_key).collect::<Vec<_>>().join("; ")
    };
    setup.renamed(&format!("the owners in {} are {owners}", view.id()))
}

/// Describes how a step changed a node's record of a key, if it did.
fn stored(
    before: &World,
    after: &World,
    action: Action,
    at: usize,
    key: &RecordKey,
) -> Option<String> {
    let old = &before.hosts[at].disk;
    let new = &after.hosts[at].disk;
    let text = |cell: Option<&Cell>| record(after, key, cell);
    let written = text(new.cell(key));
    let durable = text(new.durable_cell(key));
    let previous = text(old.cell(key));
    let node = node_name(at);
    if written == previous {
        // The model syncs all disks at once when no more crashes are possible.
        let when = if matches!(action, Action::Sync(_)) { "" } else { "meanwhile " };
        return (durable != text(old.durable_cell(key)))
            .then(|| format!("{when}{node} has {durable} on disk"));
    }
    let unsynced = if written == durable { "" } else { ", not yet synced" };
    Some(if matches!(action, Action::Crash { node, .. } if usize::from(node) == at) {
        format!("{node} loses its unsynced writes and now has {written}")
    } else if new.cell(key).is_none() && !matches!(action, Action::Wipe(_) | Action::RollBack(_)) {
        format!("{node} drops its record (was {previous}){unsynced}")
    } else {
        format!("{node} now has {written}{unsynced}")
    })
}

/// Formats a record with its hint targets, its corruption mark and, if there are several keys, its
/// key: `{c1.1} [n1:1] as a hint for n2`.
pub(super) fn record(world: &World, key: &RecordKey, cell: Option<&Cell>) -> String {
    let mut text = match cell {
        None => "nothing".to_owned(),
        Some(Cell::Corrupt) => "a corrupt record".to_owned(),
        Some(Cell::Sound(record)) if record.object == Object::default() => "an empty record".into(),
        Some(Cell::Sound(record)) => object(world, &record.object),
    };
    if keys(world).count() > 1 {
        text += &format!(" under {}", key.key);
    }
    let Some(record) = cell.and_then(Cell::record) else { return text };
    let mut notes = String::new();
    if let Some(targets) = &record.hint_targets {
        notes += &format!(" as a hint for {}", list(targets.owners.iter().map(NodeId::to_string)));
        if targets.view != world.view(0).id() {
            notes += &format!(" in {}", targets.view);
        }
    }
    if let Some(view) = record.corrupt {
        notes += &format!(", marked as corrupt in {view}");
    }
    text + &world.setup.renamed(&notes)
}

/// Describes an effect, unless it is routine. Of the messages, it describes acknowledgements and
/// those that a timer sends. `world` is the state before `action`.
fn effect(world: &World, action: Action, node: NodeId, effect: &Effect) -> Option<String> {
    let at = world.setup.index(node);
    let node = node_name(at);
    match effect {
        Effect::Reply { number, response } => Some(answered(world, action, at, *number, response)),
        Effect::Send { to, message: sent } => {
            let is_shown = matches!(MESSAGE_KINDS[sent.kind()], "PutOk" | "PutLacks" | "HandoffOk")
                || matches!(action, Action::Fire(..));
            let receiver = node_name(world.setup.index(*to));
            is_shown.then(|| format!("{node} sends {} to {receiver}", kind(sent)))
        }
        Effect::Report(Report::Responded(_) | Report::Silent(_) | Report::Adopted(_))
        | Effect::Sync(_)
        | Effect::SetTimer { .. }
        | Effect::CancelTimer(_) => None,
        Effect::Report(report) => Some(format!("{node} reports: {}", readable(world, report))),
    }
}

/// Describes a node's reply to its request `number`. `world` is the state before `action`.
fn answered(world: &World, action: Action, at: usize, number: u64, response: &Response) -> String {
    let node = node_name(at);
    let op = request_of(world, action, at, number);
    let op = op.map_or_else(|| "a finished request".to_owned(), |op| op.to_string());
    match response {
        Response::Written { .. } => format!("{node} acknowledges {op}"),
        Response::Found { object: found, .. } => {
            format!("{node} answers {op} with {}", object(world, found))
        }
        Response::Held { .. } | Response::Refused(_) => {
            format!("{node} answers {op}: {}", readable(world, response))
        }
    }
}

/// Returns the task of a node's request: one that was pending, or the one that `action` sends.
pub(super) fn request_of(world: &World, action: Action, at: usize, number: u64) -> Option<Op> {
    let pending = world.clients.iter().zip(0..).find_map(|(state, client)| {
        let mut attempts = state.attempts.iter();
        let attempt = attempts.find(|one| usize::from(one.host) == at && one.number == number)?;
        Some(Op { client, step: attempt.step })
    });
    pending.or_else(|| {
        let (Action::Invoke { client, .. } | Action::Retry { client, .. }) = action else {
            return None;
        };
        let state = &world.clients[usize::from(client)];
        Some(Op { client, step: state.current.as_ref().map_or(state.begun, |task| task.step) })
    })
}

/// `{c1.1, c2.1} [n1:1 n2:1]`: the live values or additions, and the vector clock.
fn object(world: &World, object: &Object) -> String {
    if *object == Object::default() {
        return "nothing".into();
    }
    readable(world, object)
}
