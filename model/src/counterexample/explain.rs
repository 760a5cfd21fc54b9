//! Explanations: why a world violates a property, in a sentence or two.

use std::collections::BTreeMap;

use cartwheel_protocol::{Effect, id::NodeId, object::Object, request::Response};

use crate::{
    observer::Observer,
    property::Property,
    world::{World, action::Action, client::Op, ghost::WriteStatus},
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
    action: String,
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
        let line = world.line(*action);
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
                action: line.clone(),
                owns: world.setup.owns_in(*node, world.newest()),
                by_crash: matches!(action, Action::Crash { .. }),
            };
            life.lost.extend(gone.map(loss));
            life.holders = holders;
            let status = world.ghost.write(op).map(|write| write.status);
            if status == Some(WriteStatus::Acknowledged) {
                life.acknowledged.get_or_insert(number + 1);
            }
        }
    }
    let found = if property == Property::AcknowledgedIsDurable {
        lost_copies(&world, &lives)
    } else if property == Property::StrictReadsSeeStrictWrites {
        missing_write(&world, &lives, last)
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
        "{op} ({}) was promised on {} disks at step {}, and {}.",
        world.task(op),
        world.write_quorum(op),
        life.acknowledged?,
        holding(world, &life.holders)
    );
    for loss in &life.lost {
        let node = name(loss.node);
        text += &format!(" Step {} took the copy of {node}: {}.", loss.step, loss.action);
    }
    let rules = match life.lost.last() {
        None => "an acknowledgement was counted that no durable copy stands for (rules D1, Q1)",
        Some(loss) if loss.by_crash => "it was acknowledged before its barrier (rule D1)",
        Some(loss) if loss.owns => "an owner dropped what it had merged (rules V1 to V5, C1)",
        Some(_) => "a copy that is owed was dropped (rules H1 to H3)",
    };
    Some(format!("{text} So {rules}."))
}

/// The strict write that a strict read misses.
fn missing_write(world: &World, lives: &BTreeMap<Op, Life>, last: LastRead) -> Option<String> {
    let (at, object) = last.0?;
    let misses = |op: &Op| {
        world.is_strict(*op)
            && world.task(*op).kind.is_entry()
            && !world.ghost.accounts_for(&object, op.id())
    };
    let (op, life) = lives.iter().find(|(op, life)| life.acknowledged.is_some() && misses(op))?;
    Some(format!(
        "The last step answers a strict read at {} without {op} ({}), which was acknowledged at \
         step {}; {}. So the answers that it counted are no quorum that meets the write's (rules \
         L2, L3, Q2, W1).",
        world.setup.renamed(&at.to_string()),
        world.task(*op),
        life.acknowledged?,
        holding(world, &life.holders)
    ))
}

fn holding(world: &World, holders: &[usize]) -> String {
    let names: Vec<String> = holders.iter().copied().map(name).collect();
    match &names[..] {
        [] => "nobody holds it durably".into(),
        [one] => format!("{one} alone holds it durably"),
        _ if names.len() == world.hosts.len() => "all nodes hold it durably".into(),
        [first @ .., last] => format!("{} and {last} hold it durably", first.join(", ")),
    }
}

fn name(at: usize) -> String {
    format!("n{}", at + 1)
}
