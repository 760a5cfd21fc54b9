//! Explanations: why a world violates a property, in a sentence or two.

use std::collections::BTreeMap;

use cartwheel_protocol::{Effect, id::NodeId, object::Object, request::Response};

use super::narrate::node_name;
use crate::{
    observer::Observer,
    property::Property,
    world::{
        World,
        action::Action,
        client::Op,
        ghost::{WriteStatus, id_of},
    },
};

/// The life of a write: when it was acknowledged, and which steps took copies away.
#[derive(Default)]
struct Life {
    acknowledged: Option<usize>,
    holders: Vec<usize>,
    lost: Vec<Loss>,
}

/// A durable copy that was lost.
struct Loss {
    step: usize,
    node: usize,
    /// The node owns the key.
    owns: bool,
    by_crash: bool,
}

/// The object that a client read in the last step.
#[derive(Default)]
struct LastRead(Option<(NodeId, Object)>);

impl Observer for LastRead {
    fn effect(&mut self, at: NodeId, effect: &Effect) {
        if let Effect::Reply { response: Response::Found { object, .. }, .. } = effect {
            self.0 = Some((at, object.clone()));
        }
    }
}

/// Explains the property that the world after these actions violates.
pub(crate) fn explain(start: &World, actions: &[Action], property: Property) -> String {
    let mut world = start.clone();
    let mut lives: BTreeMap<Op, Life> = BTreeMap::new();
    let mut last = LastRead::default();
    for (number, action) in actions.iter().enumerate() {
        last = LastRead::default();
        world.apply(*action, &mut last);
        let ops: Vec<Op> = world.ghost.writes().map(|write| write.op).collect();
        for op in ops {
            let life = lives.entry(op).or_default();
            let holders: Vec<usize> = (0..world.hosts.len())
                .filter(|at| world.count_holders(op, |n| n == *at) > 0)
                .collect();
            let gone = life.holders.iter().filter(|at| !holders.contains(at));
            let loss = |node: &usize| Loss {
                step: number + 1,
                node: *node,
                owns: world.setup.owns_in(*node, world.newest()),
                by_crash: matches!(action, Action::Crash { .. }),
            };
            life.lost.extend(gone.map(loss));
            life.holders = holders;
            let status = world.ghost.write(op).map(|write| write.status);
            let was = start.ghost.write(op).map(|write| write.status);
            if status == Some(WriteStatus::Acknowledged) && status != was {
                life.acknowledged.get_or_insert(number + 1);
            }
        }
    }
    let found = if property == Property::AcknowledgedIsDurable {
        lost_copies(&world, &lives)
    } else if property == Property::NoAcknowledgedWriteIsLost {
        lost_write(&world, &lives)
    } else if property == Property::StrictReadsSeeStrictWrites {
        stale_read(&world, &lives, last, true)
    } else if property == Property::ReadsSeeAcknowledgedWrites {
        stale_read(&world, &lives, last, false)
    } else if property == Property::NoResurrectedSibling {
        resurrected_value(&world)
    } else {
        None
    };
    let last = actions.len();
    found.unwrap_or_else(|| format!("{} Step {last} breaks it.", property.meaning()))
}

/// The acknowledged write that too few disks hold, and who lost it.
fn lost_copies(world: &World, lives: &BTreeMap<Op, Life>) -> Option<String> {
    let write = world
        .acknowledged()
        .find(|write| world.count_holders(write.op, |_| true) < world.disks_left(write))?;
    let op = write.op;
    let life = lives.get(&write.op)?;
    let mut text = format!(
        "{} with W={}, but {}.",
        acknowledged(world, op, life),
        world.write_quorum(op),
        holding(world, &life.holders)
    );
    for loss in &life.lost {
        text += &format!(" Step {} removed the copy on {}.", loss.step, node_name(loss.node));
    }
    let cause = match life.lost.last() {
        None => "An acknowledgement was counted without a durable copy behind it (rules D1, Q1).",
        Some(loss) if loss.by_crash => "The write was acknowledged before it was synced (rule D1).",
        Some(loss) if loss.owns => "An owner dropped a write that it had merged (rules V1-V5, C1).",
        Some(_) => "A hint was dropped before its owner had the write (rules H1-H3).",
    };
    Some(format!("{text} {cause}"))
}

/// The acknowledged write of which no copy is left.
fn lost_write(world: &World, lives: &BTreeMap<Op, Life>) -> Option<String> {
    let op = world.lost_write()?;
    Some(format!(
        "{}, and no client has replaced or removed it, but no copy of it is left.",
        acknowledged(world, op, lives.get(&op)?)
    ))
}

/// The acknowledged write that the read of the last step misses: a strict one, if `strict`.
fn stale_read(
    world: &World,
    lives: &BTreeMap<Op, Life>,
    last: LastRead,
    strict: bool,
) -> Option<String> {
    let (at, object) = last.0?;
    let mut writes = world.acknowledged().filter(|write| !strict || world.is_strict(write.op));
    let op = writes.find(|write| world.missed(write, &object).is_some())?.op;
    let life = lives.get(&op)?;
    Some(format!(
        "{}, but {} answered a later read without it. The read quorum did not overlap the write \
         quorum{}: {}.",
        acknowledged(world, op, life),
        node_name(world.setup.index(at)),
        if strict { " (rules L2, L3, Q2, W1)" } else { "" },
        holding(world, &life.holders)
    ))
}

/// The value that a node stores again, although it has merged the write that removed it.
fn resurrected_value(world: &World) -> Option<String> {
    world.acknowledged().find_map(|write| {
        let op = write.op;
        let has_both = |at| world.resurrects_at(at, op) && world.count_holders(op, |n| n == at) > 0;
        let at = (0..world.hosts.len()).find(|at| has_both(*at))?;
        let key = &world.setup.keys[usize::from(world.key_of(op))];
        let entries = world.hosts[at].disk.durable_cell(key)?.record()?.object.entries();
        let (_, entry) = entries.iter().find(|(dot, _)| write.removes.covers(*dot))?;
        let old = Op::of(id_of(entry))?;
        Some(format!(
            "{op} ({}) replaced {old} and was acknowledged, but {} stores {old} again.",
            world.task(op),
            node_name(at)
        ))
    })
}

/// `c1.1 (put at n1) was acknowledged at step 3`
fn acknowledged(world: &World, op: Op, life: &Life) -> String {
    let when = life.acknowledged.map_or("before step 1".into(), |step| format!("at step {step}"));
    format!("{op} ({}) was acknowledged {when}", world.task(op))
}

fn holding(world: &World, holders: &[usize]) -> String {
    let names: Vec<String> = holders.iter().copied().map(node_name).collect();
    match &names[..] {
        [] => "no node has it on disk".into(),
        [one] => format!("only {one} has it on disk"),
        _ if names.len() == world.hosts.len() => "all nodes have it on disk".into(),
        [first @ .., last] => format!("{} and {last} have it on disk", first.join(", ")),
    }
}
