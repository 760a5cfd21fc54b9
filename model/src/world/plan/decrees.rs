//! Planned decrees: the layout changes that a plan lists, and the views that they lead to.

use std::{fmt, sync::Arc};

use cartwheel_protocol::{
    bucket::{RestoreId, Spread},
    id::{NodeId, Zone},
    key::Partition,
    membership::{Decree, Staged, StagedChange, outcome},
    ring::{Command, Layout, Member},
    view::View,
};

use crate::world::{
    client::Op,
    plan::{WorldPlan, setup::bucket},
};

/// A command of a planned decree. Nodes are named by their number.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum PlannedCommand {
    /// A node becomes a member.
    Join(u8),
    /// A live member leaves.
    Leave(u8),
    /// A new node takes over the replica assignments of a live node.
    Replace {
        /// The replaced node.
        old: u8,
        /// The replacement.
        new: u8,
    },
    /// A new node takes over the replica assignments of a dead node, and the operator accepts the
    /// loss of data stored only on the dead node.
    ReplaceLost {
        /// The replaced node.
        old: u8,
        /// The replacement.
        new: u8,
    },
    /// A former member is forgotten, once it has reported that it is drained.
    Forget(u8),
    /// A node's address changes; replica assignments stay the same.
    Address(u8),
    /// Sets a node's weight, given as (node, weight). The default weight is one.
    Weight(u8, u8),
    /// The bucket is deleted.
    DeleteBucket,
    /// The bucket's write quorum counts nodes or zones from now on.
    Spread(Spread),
}

/// A decree that a plan lists.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct PlannedDecree {
    /// The commands that start a layout change or amend the one in progress; `None` finishes it.
    pub(crate) commands: Option<Vec<PlannedCommand>>,
    /// The expected owners of the first key in the next layout, in any order; empty for any.
    pub(crate) owners: Vec<u8>,
    /// The operation that must finish before the decree is made.
    pub(crate) after: Option<Op>,
}

impl PlannedDecree {
    /// Begins a change that makes these nodes the owners, or amends the change in progress.
    pub fn change(commands: impl IntoIterator<Item = PlannedCommand>, owners: &[u8]) -> Self {
        Self { commands: Some(Vec::from_iter(commands)), owners: owners.to_vec(), after: None }
    }

    /// Finishes the change in progress, as soon as the core allows it.
    pub fn finish() -> Self {
        Self { commands: None, owners: Vec::new(), after: None }
    }

    /// Delays the decree until a client's task has finished.
    #[must_use]
    pub fn after(mut self, client: u8, step: u8) -> Self {
        self.after = Some(Op { client, step });
        self
    }
}

impl PlannedCommand {
    /// The change that an operator would stage for it.
    fn staged(self, plan: &WorldPlan, nodes: &[NodeId]) -> StagedChange {
        let id = |node: u8| nodes[usize::from(node)];
        let member = |node: u8| member(id(node), plan.zone(usize::from(node)));
        let replace = |old, new| Command::Replace { old: id(old), new: member(new) };
        let (command, accept_loss) = match self {
            Self::Join(node) => (Command::Join(member(node)), false),
            Self::Leave(node) => (Command::Leave(id(node)), false),
            Self::Replace { old, new } => (replace(old, new), false),
            Self::ReplaceLost { old, new } => (replace(old, new), true),
            Self::Forget(node) => (Command::Forget(id(node)), false),
            Self::Address(node) => (Command::Address(id(node), Arc::from("elsewhere")), false),
            Self::Weight(node, weight) => (Command::Weight(id(node), weight.into()), false),
            Self::Spread(spread) => {
                (Command::BucketSpread { name: bucket(plan).name, spread }, false)
            }
            Self::DeleteBucket => (
                Command::BucketRestore { name: bucket(plan).name, restore: Some(RestoreId::NEVER) },
                false,
            ),
        };
        StagedChange::Change { command, accept_loss, force: true }
    }
}

/// Returns the member record for a node in the zone with this index.
pub(crate) fn member(id: NodeId, zone: u8) -> Member {
    let name: Arc<str> = id.to_string().into();
    let zone = Zone(Arc::from(format!("z{zone}")));
    Member { id, name: name.clone(), address: name, zone, weight: 1 }
}

/// The first view, followed by the one that each of a plan's decrees leads to. `partition` is that
/// of the first key.
///
/// Errors: the position of the first decree that is not possible or leads to unexpected owners.
pub(crate) fn planned_views(
    plan: &WorldPlan,
    first: Arc<View>,
    nodes: &[NodeId],
    partition: Partition,
) -> Result<Vec<Arc<View>>, usize> {
    let mut views = vec![first];
    for number in 0..plan.decrees.len() {
        let after = view_after(plan, number, &views[number], nodes, partition).ok_or(number)?;
        views.push(Arc::new(after));
    }
    Ok(views)
}

/// The view that the decree at this position leads to, if it has the owners that the plan expects.
fn view_after(
    plan: &WorldPlan,
    number: usize,
    before: &View,
    nodes: &[NodeId],
    partition: Partition,
) -> Option<View> {
    let planned = &plan.decrees[number];
    let Some(commands) = &planned.commands else { return outcome(before, &Decree::Finish) };
    let stage = |(position, command): (usize, &PlannedCommand)| Staged {
        id: (number * 16 + position) as u128,
        base: before.layout().number(),
        change: command.staged(plan, nodes),
    };
    let commands = commands.iter().enumerate().map(stage).collect();
    let decree = Decree::Joint { commands, withdrawn: Arc::from([]), reaped: before.reaped() };
    let after = outcome(before, &decree)?;
    let next: &Layout = after.next()?;
    let mut owners: Vec<NodeId> = next.owners(partition).take(usize::from(plan.owners)).collect();
    owners.sort_unstable();
    let mut expected: Vec<NodeId> =
        planned.owners.iter().map(|node| nodes[usize::from(*node)]).collect();
    expected.sort_unstable();
    (expected.is_empty() || owners == expected).then_some(after)
}

impl fmt::Display for PlannedDecree {
    /// The commands, one after the other: `replace n1 by n3, join n4`; `finish`, or `abort` for
    /// none.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.commands {
            None => f.write_str("finish"),
            Some(commands) if commands.is_empty() => f.write_str("abort"),
            Some(commands) => commands.iter().enumerate().try_for_each(|(at, command)| {
                write!(f, "{}{command}", if at > 0 { ", " } else { "" })
            }),
        }
    }
}

impl fmt::Display for PlannedCommand {
    /// `join n3`, with the plan's numbers of nodes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |node: &u8| format!("n{}", node + 1);
        match self {
            Self::Join(node) => write!(f, "join {}", name(node)),
            Self::Leave(node) => write!(f, "leave {}", name(node)),
            Self::Replace { old, new } => write!(f, "replace {} by {}", name(old), name(new)),
            Self::ReplaceLost { old, new } => {
                write!(f, "replace-lost {} by {}", name(old), name(new))
            }
            Self::Forget(node) => write!(f, "forget {}", name(node)),
            Self::Address(node) => write!(f, "address {}", name(node)),
            Self::Weight(node, weight) => write!(f, "weight {} {weight}", name(node)),
            Self::DeleteBucket => f.write_str("delete-bucket"),
            Self::Spread(spread) => write!(f, "spread {spread}"),
        }
    }
}
