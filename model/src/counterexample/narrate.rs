//! Narration: a step of a counterexample in plain words, with only the consequences that matter to
//! a client: what each node stores, and which requests are answered.
//!
//! A value is named after the task that wrote it, so `{c1.1} [n1:1]` is the first write of client 1
//! with its vector clock. `check --verbose` prints every input and effect instead.

use cartwheel_protocol::{
    Effect, MESSAGE_KINDS,
    id::{Incarnation, NodeId},
    object::Object,
    request::Response,
    version::{Actor, Dot},
};

use crate::{
    observer::Observer,
    world::{World, action::Action, client::Op, disk::Cell, ghost::id_of},
};

/// A reply of a node to the request with this number.
struct Reply {
    node: NodeId,
    number: u64,
    response: Response,
}

/// The replies of one step.
#[derive(Default)]
struct Replies(Vec<Reply>);

impl Observer for Replies {
    fn effect(&mut self, node: NodeId, effect: &Effect) {
        if let Effect::Reply { number, response } = effect {
            self.0.push(Reply { node, number: *number, response: response.clone() });
        }
    }
}

/// Returns a line for an enabled action, followed by one for each of its consequences.
pub(super) fn narrate(before: &World, action: Action) -> Vec<String> {
    let mut after = before.clone();
    let mut replies = Replies::default();
    after.apply(action, &mut replies);
    let mut lines = vec![headline(before, action)];
    for at in 0..before.hosts.len() {
        lines
            .extend((0..before.setup.keys.len()).filter_map(|key| stored(before, &after, at, key)));
    }
    lines.extend(replies.0.iter().map(|reply| answered(before, action, reply)));
    lines
}

/// Returns the name of the node at this position.
pub(super) fn node_name(at: impl Into<usize>) -> String {
    format!("n{}", at.into() + 1)
}

fn headline(world: &World, action: Action) -> String {
    match action {
        Action::Invoke { client, at } => {
            let op = Op { client, step: world.clients[usize::from(client)].begun };
            let task = world.task(op);
            let strict = if task.strict { "strict " } else { "" };
            format!("client {} sends {op} ({strict}{}) to {}", client + 1, task.kind, node_name(at))
        }
        Action::Retry { client, at } => {
            format!("client {} retries at {}", client + 1, node_name(at))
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
        Action::Crash { node, .. } => format!("{} crashes", node_name(node)),
        Action::DropSent(at) => format!("the messages in flight from {} are lost", node_name(at)),
        Action::Restart(at) => format!("{} restarts", node_name(at)),
        Action::Wipe(at) => format!("{} loses its disk", node_name(at)),
        Action::Suspect { .. }
        | Action::Trust { .. }
        | Action::Copy(_)
        | Action::PutBack(_)
        | Action::Fill(_)
        | Action::Decree(_)
        | Action::Adopt { .. }
        | Action::Reap(_)
        | Action::Raise(_)
        | Action::Damage { .. } => world.line(action),
    }
}

/// `n2 receives Put {c1.1} [n1:1] from n1`
fn packet(world: &World, index: u16, verb: &str) -> String {
    let packet = &world.network.packets()[usize::from(index)];
    let to = node_name(world.setup.index(packet.to));
    let from = node_name(world.setup.index(packet.from));
    let mut message = MESSAGE_KINDS[packet.message.kind()].to_owned();
    for copy in packet.message.copies(packet.to).into_iter().flat_map(|(_, copies)| copies) {
        message += &format!(" {}", object(world, copy));
    }
    format!("{to} {verb} {message} from {from}")
}

/// Describes how a step changed a node's copy of a key, if it did.
fn stored(before: &World, after: &World, at: usize, number: usize) -> Option<String> {
    let key = &before.setup.keys[number];
    let text = |cell: Option<&Cell>| match cell.map(Cell::record) {
        None => "nothing".to_owned(),
        Some(None) => "a corrupt record".to_owned(),
        Some(Some(record)) => object(before, &record.object),
    };
    let durable = |world: &World| text(world.hosts[at].disk.durable_cell(key));
    let written = |world: &World| text(world.hosts[at].disk.cell(key));
    if durable(before) == durable(after) && written(before) == written(after) {
        return None;
    }
    let mut line = format!("{} now has {}", node_name(at), written(after));
    if before.setup.keys.len() > 1 {
        line += &format!(" under key {number}");
    }
    let is_owner = after.setup.owns_in(at, after.newest());
    if !is_owner && after.hosts[at].disk.cell(key).is_some() {
        line += " as a hint";
    }
    if written(after) != durable(after) {
        line += ", not yet synced";
    }
    Some(line)
}

/// Describes a reply. `world` is the state before `action`.
fn answered(world: &World, action: Action, reply: &Reply) -> String {
    let at = world.setup.index(reply.node);
    let node = node_name(at);
    let op = request_of(world, action, at, reply.number);
    let op = op.map_or_else(|| "a finished request".to_owned(), |op| op.to_string());
    match &reply.response {
        Response::Written { .. } => format!("{node} acknowledges {op}"),
        Response::Found { object: found, .. } => {
            format!("{node} answers {op} with {}", object(world, found))
        }
        Response::Held { .. } | Response::Refused(_) => {
            format!("{node} answers {op}: {}", world.setup.renamed(&reply.response.to_string()))
        }
    }
}

/// Returns the task of a node's request: one that was pending, or the one that `action` sends.
fn request_of(world: &World, action: Action, at: usize, number: u64) -> Option<Op> {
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
    let write = |id: u128| Op::of(id).map_or_else(|| format!("{id:x}"), |op| op.to_string());
    let live = object.entries().iter().map(|(_, entry)| write(id_of(entry)));
    let cancelled = object.cancelled().iter().map(|id| format!("cancelled {}", write(id.0)));
    let contents: Vec<String> = live.chain(cancelled).collect();
    let clock: Vec<String> = object.seen().dots().iter().map(|dot| entry(world, *dot)).collect();
    format!("{{{}}} [{}]", contents.join(", "), clock.join(" "))
}

/// An entry of a vector clock. A node's first actor is named after the node; later ones keep their
/// full name, such as `i12.1` for the first actor in the second run of n1.
fn entry(world: &World, dot: Dot) -> String {
    let first_actor = |node: &NodeId| Actor { incarnation: Incarnation(node.0 * 16 + 1), n: 1 };
    match world.setup.nodes.iter().position(|node| first_actor(node) == dot.actor) {
        Some(at) => format!("{}:{}", node_name(at), dot.counter),
        None => world.setup.renamed(&dot.to_string()),
    }
}
