//! Layout changes: the view that results from a decree, and the conditions for finishing a change
//! (rules L0 and L3).

use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

use crate::{
    bucket::Bucket,
    id::NodeId,
    membership::decree::Decree,
    ring::{
        Command, Layout, LayoutError, Placement, Staged, StagedChange,
        view::{Change, View, ViewId},
    },
};

/// A node's self-reported progress. It remains valid even if the node later fails.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Progress {
    /// The oldest view in use by any of the node's shards.
    pub view: Option<ViewId>,
    /// The newest joint view in which all of the node's shards have caught up.
    pub caught_up: Option<ViewId>,
}

/// Applies `decree` to `view`. Returns `None` if the decree is invalid in that view, which
/// indicates a faulty peer.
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

/// Applies staged changes to a layout, skipping those that only declare a node lost. Zone coverage
/// is checked after each command, because `accept_loss` on one command does not extend to the
/// others.
pub(crate) fn next_layout(present: &Layout, changes: &[Staged]) -> Result<Layout, LayoutError> {
    let mut commands = Vec::new();
    let mut last: Option<Layout> = None;
    let applies = |at: usize| declares_loss_only(&changes[..at], &changes[at]).is_none();
    let applied = (0..changes.len()).filter(|at| applies(*at)).map(|at| &changes[at]);
    let mut applied = applied.filter(|staged| staged.command().is_some()).peekable();
    while let Some(staged) = applied.next() {
        let StagedChange::Change { command, accept_loss, force } = &staged.change else { continue };
        commands.push(command.clone());
        let is_last = applied.peek().is_none();
        let placement = if is_last { Placement::Balanced } else { Placement::Trial };
        let next = present.derive(&commands, placement)?;
        check_last_command(last.as_ref().unwrap_or(present), &next, *accept_loss, *force)?;
        last = Some(next);
    }
    last.map_or_else(|| present.step(&[], true), Ok)
}

/// Validates `next` against `before`, the layout without its last command. `accept_loss` skips the
/// zone check, and `force` the quorum check.
pub(crate) fn check_last_command(
    before: &Layout,
    next: &Layout,
    accept_loss: bool,
    force: bool,
) -> Result<(), LayoutError> {
    if !accept_loss {
        next.check_zones(before)?;
    }
    if !force {
        next.check_quorums(before)?;
    }
    Ok(())
}

/// Returns the node that `staged` declares lost (L3), if that is its only effect because an earlier
/// command of the same decree already removes the node.
pub(crate) fn declares_loss_only(before: &[Staged], staged: &Staged) -> Option<NodeId> {
    let StagedChange::Change { command, accept_loss: true, .. } = &staged.change else {
        return None;
    };
    let node = command.dead_node()?;
    let is_removal = *command == Command::Remove(node);
    let removes_node =
        |other: &Command| *other == Command::Leave(node) || other.dead_node() == Some(node);
    let mut before = before.iter().filter_map(Staged::command);
    before.any(|other| other == command || is_removal && removes_node(other)).then_some(node)
}

/// The owners that the operator declared lost, sorted.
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

/// Returns the nodes that must catch up before the layout change in `view` may finish.
pub fn nodes_to_catch_up(view: &View) -> Vec<NodeId> {
    let mut nodes = BTreeSet::new();
    for n in view.layout().live_sizes() {
        for partition in view.partitions().iter() {
            let owners = view.next_owners(partition, n).unwrap_or_default().iter().copied();
            nodes.extend(owners.filter(|node| view.must_catch_up(*node, partition, n)));
        }
    }
    nodes.into_iter().collect()
}

/// Whether the layout change in a joint view may finish (L3).
///
/// All nodes in `must` have to be caught up. In addition, enough old owners of every partition must
/// have adopted the joint view that no strict read can reach a quorum in the old layout alone. View
/// bumps are irrelevant: strict writes need a quorum in both layouts throughout the epoch.
///
/// `must` is the result of [`nodes_to_catch_up`], and `progress` returns a node's last reported
/// progress.
pub fn may_finish(view: &View, must: &[NodeId], progress: impl Fn(NodeId) -> Progress) -> bool {
    let epoch = view.id().epoch();
    let has_caught_up = |node: &NodeId| {
        let caught_up = progress(*node).caught_up;
        mutant!(AmendKeepsProgress, return caught_up.is_some_and(|it| it.layout >= epoch.layout));
        caught_up.is_some_and(|seen| seen.epoch() >= epoch)
    };
    let Some(next) = view.next() else { return false };
    if !must.iter().all(has_caught_up) {
        return false;
    }
    mutant!(FinishBeforeAdoption, return true);
    let has_adopted_epoch = |node: &NodeId| {
        view.is_declared_lost(*node)
            || progress(*node).view.is_some_and(|seen| seen.epoch() >= epoch)
    };
    view.layout().live_sizes().into_iter().all(|n| {
        // A bucket that this change deletes gets no later write that a read could miss.
        let buckets = view.layout().live_buckets().filter(|bucket| bucket.n == n);
        let kept = buckets.filter(|it| !next.bucket(&it.name).is_some_and(Bucket::is_deleted));
        let Some(strict_r) = kept.map(|it| usize::from(it.strict_r)).min() else { return true };
        view.partitions().iter().all(|partition| {
            let owners = view.owners(partition, n);
            let needed = (owners.len() + 1).saturating_sub(strict_r).max(1);
            owners.iter().filter(|owner| has_adopted_epoch(owner)).count() >= needed
        })
    })
}
