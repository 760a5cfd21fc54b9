//! Layout changes: the view that results from a decree, and the conditions for finishing a change
//! (rules L0 and L3).

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    layout::{
        Command, Layout, LayoutError, Staged, StagedChange,
        view::{Change, View, ViewId},
    },
    membership::decree::Decree,
    rules::{Mutant, Rules},
};

/// A node's progress by its own account: claims that stay true whatever becomes of it.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Progress {
    /// The least view of its shards.
    pub view: Option<ViewId>,
    /// The newest joint view in which it had caught up with all that it must.
    pub caught_up: Option<ViewId>,
}

/// The view that a decree makes of the one that it follows; `None` if it makes none, which is a
/// peer's fault.
pub fn outcome(view: &View, decree: &Decree) -> Option<View> {
    match decree {
        Decree::Finish => view.finished(),
        Decree::Joint { commands, withdrawn, reaped } => {
            let ids = commands.iter().map(|staged| staged.id).chain(withdrawn.iter().copied());
            let mut settled: Vec<u128> = view.change().settled.to_vec();
            settled.extend(ids);
            let too_many = settled.len().saturating_sub(Change::MAX_SETTLED);
            settled.drain(..too_many);
            let next = next_layout(view.layout(), commands).ok()?;
            let accepted_losses = accepted_losses(commands);
            let commands = commands.clone();
            let change = Change { accepted_losses, commands, settled: settled.into() };
            Some(view.joint(view.id().decree + 1, Arc::new(next), change, *reaped))
        }
    }
}

/// The layout that these staged changes make of the present one. A change that only names a loss
/// makes none. Every other one must keep the zones that the layout had with those before it, unless
/// it accepts their loss itself: an operator who accepts what one command costs has said nothing
/// about the others.
pub(crate) fn next_layout(present: &Layout, changes: &[Staged]) -> Result<Layout, LayoutError> {
    let mut commands = Vec::new();
    let mut last: Option<Layout> = None;
    for (at, staged) in changes.iter().enumerate() {
        let StagedChange::Change { command, accept_loss, force } = &staged.change else { continue };
        if names_loss_only(&changes[..at], staged).is_some() {
            continue;
        }
        commands.push(command.clone());
        let before = last.as_ref().unwrap_or(present);
        last = Some(layout_with_last(present, &commands, before, *accept_loss, *force)?);
    }
    last.map_or_else(|| present.step(&[], true), Ok)
}

/// The layout that these commands make of the present one. Unless `accept_loss`, it must keep the
/// zones of `before`, the layout without the last command; unless `force`, its quorums.
pub(crate) fn layout_with_last(
    present: &Layout,
    commands: &[Command],
    before: &Layout,
    accept_loss: bool,
    force: bool,
) -> Result<Layout, LayoutError> {
    let next = present.step(commands, true)?;
    if !accept_loss {
        next.check_zones(before)?;
    }
    if !force {
        next.check_quorums(before)?;
    }
    Ok(next)
}

/// The node that a staged change only names as lost (L3), because changes before it in the same
/// decree take the node out already.
pub(crate) fn names_loss_only(before: &[Staged], staged: &Staged) -> Option<NodeId> {
    let StagedChange::Change { command, accept_loss: true, .. } = &staged.change else {
        return None;
    };
    let node = command.dead_node()?;
    let is_removal = *command == Command::Remove(node);
    let takes_it_out =
        |other: &Command| *other == Command::Leave(node) || other.dead_node() == Some(node);
    let mut before = before.iter().filter_map(Staged::command);
    before.any(|other| other == command || is_removal && takes_it_out(other)).then_some(node)
}

/// The owners that the operator named as lost.
fn accepted_losses(changes: &[Staged]) -> Arc<[NodeId]> {
    let lost = changes.iter().filter_map(|staged| match &staged.change {
        StagedChange::Change { command, accept_loss: true, .. } => command.dead_node(),
        StagedChange::Change { .. } | StagedChange::Withdraw(_) => None,
    });
    let mut lost: Vec<NodeId> = lost.collect();
    lost.sort_unstable();
    lost.dedup();
    lost.into()
}

/// The nodes that must have caught up before the change of a joint view may finish.
pub fn who_must_catch_up(view: &View) -> Vec<NodeId> {
    let Some(next) = view.next() else { return Vec::new() };
    let must = |node: &NodeId| {
        let sizes = view.layout().sizes();
        let mut places = sizes.iter().flat_map(|n| view.partitions().iter().map(move |p| (p, *n)));
        places.any(|(partition, n)| view.must_catch_up(*node, partition, n))
    };
    next.members().iter().map(|member| member.id).filter(must).collect()
}

/// Whether the change of a joint view may finish (L3).
///
/// All nodes that must have caught up. And of every partition enough owners in the older layout go
/// by the joint view, so that no strict read can be answered any more that counts by the older
/// layout alone. Whether the view was raised meanwhile does not matter: strict writes count in both
/// layouts in every view of the era.
///
/// `must` is the result of [`who_must_catch_up`]; `progress` gives what is known of a node.
pub fn may_finish(
    view: &View,
    must: &[NodeId],
    progress: impl Fn(NodeId) -> Progress,
    rules: Rules,
) -> bool {
    let era = view.id().era();
    let has_caught_up = |node: &NodeId| {
        let caught_up = progress(*node).caught_up;
        if rules.mutant(Mutant::AmendKeepsProgress) {
            return caught_up.is_some_and(|seen| seen.layout >= era.layout);
        }
        caught_up.is_some_and(|seen| seen.era() >= era)
    };
    if view.next().is_none() || !must.iter().all(has_caught_up) {
        return false;
    }
    if rules.mutant(Mutant::FinishUnseen) {
        return true;
    }
    let goes_by_era = |node: &NodeId| {
        view.names_lost(*node) || progress(*node).view.is_some_and(|seen| seen.era() >= era)
    };
    view.layout().sizes().into_iter().all(|n| {
        let strict_r = view.layout().least_quorum(n, |bucket| bucket.strict_r);
        view.partitions().iter().all(|partition| {
            let owners = view.owners(partition, n);
            let needed = (owners.len() + 1).saturating_sub(strict_r).max(1);
            owners.iter().filter(|owner| goes_by_era(owner)).count() >= needed
        })
    })
}
