//! Selection of staged changes for the next decree (rule L0).
//!
//! A change that is invalid in the current layout, or blocked by a dead owner, is not settled. It
//! stays staged, is shown with the reason, and is retried in every layout until it is withdrawn.
//! Only a change whose [condition](super::condition) fails is discarded.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use crate::{
    id::NodeId,
    membership::{
        change::{check_last_command, declares_loss_only, next_layout},
        condition::is_stale,
        decree::Decree,
        machine::OldNodes,
        settled::{auto_replaced_node, auto_successor, is_moot, is_settled},
    },
    ring::{
        Command, Layout, LayoutError, PartitionCount, Placement, Plan, Shortfall, Staged,
        StagedChange,
        view::{Change, View},
    },
};

/// The maximum number of commands in one layout change.
const MAX_COMMANDS: usize = 8;
/// The maximum number of withdrawals in one layout change. Each settles two ids, and a view must
/// have room for the ids of the last [`Staged::TOO_OLD`] changes.
const MAX_WITHDRAWALS: usize = (Change::MAX_SETTLED / Staged::TOO_OLD as usize - MAX_COMMANDS) / 2;

/// Whether and when a staged change will be applied.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Disposition {
    /// The change will be applied in the next layout.
    Next,
    /// The change is deferred, because the next layout already has the maximum number of commands.
    Later,
    /// The change removes a dead owner, and these partitions have too few live owners to transfer
    /// ownership (L3). It waits until they recover or an operator accepts the loss.
    Blocked(Vec<Shortfall>),
    /// The change is an automatic replacement of this node, which is no longer suspected and must
    /// not be evicted.
    Lives(NodeId),
    /// The change is an automatic replacement by this node, which is suspected and may never return
    /// (L5).
    SuccessorDown(NodeId),
    /// The change needs a wire version that these nodes are not known to support (U1).
    NeedsUpgrade(OldNodes),
    /// The change is invalid in the current layout.
    Refused(LayoutError),
    /// The change is settled, moot or withdrawn, or its condition has failed.
    Done,
}

/// The effect that staged changes would have on the layout.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ChangePreview {
    /// The changes in the order in which they are tried, each with its disposition.
    pub dispositions: Vec<(Staged, Disposition)>,
    /// The resulting layout, which is unchanged if no change applies.
    pub next: Arc<Layout>,
    /// The data movement, and the partitions that span too few zones.
    pub plan: Plan,
    /// The partitions that would keep none of their live owners.
    pub orphaned: Vec<PartitionCount>,
    /// The partitions that have too few live owners to transfer ownership (L3).
    pub below_quorum: Vec<PartitionCount>,
}

/// The commands to apply next, and the disposition of every staged change.
struct Selection {
    commands: Vec<Staged>,
    /// The ids of withdrawals and of the changes that they withdraw, in pairs, and then those of
    /// the changes whose condition has failed.
    withdrawn: Vec<u128>,
    dispositions: Vec<(Staged, Disposition)>,
    /// The result of `commands` with [`Placement::Trial`], if there are any.
    trial: Option<Layout>,
}

/// The state of the cluster that decides the disposition of staged changes.
struct Selector<'a> {
    view: &'a View,
    /// The layout on which commands are tried.
    layout: &'a Layout,
    /// The nodes that the failure detector considers down.
    suspected: &'a [NodeId],
    /// The partitions that have too few live owners to transfer ownership (L3).
    shortfalls: Vec<Shortfall>,
}

impl ChangePreview {
    /// Computes the effect of `staged` on the newest layout of `view`.
    pub(crate) fn new(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Self {
        let present = view.next().unwrap_or(view.layout());
        let Selection { dispositions, commands, .. } =
            Selector::new(view, present, suspected).select(staged);
        let commands: Vec<Command> = commands.iter().filter_map(Staged::command).cloned().collect();
        let next = if commands.is_empty() {
            present.clone()
        } else {
            Arc::new(present.step(&commands, true).expect("the selected commands are valid"))
        };
        Self {
            dispositions,
            plan: Plan::new(present, &next),
            orphaned: orphaned(present, &next, suspected),
            below_quorum: Plan::below_quorum(present, suspected),
            next,
        }
    }
}

/// Returns [`ChangePreview::dispositions`] without balancing the resulting layout.
pub(crate) fn dispositions(
    view: &View,
    staged: &[Staged],
    suspected: &[NodeId],
) -> Vec<(Staged, Disposition)> {
    let present = view.next().unwrap_or(view.layout());
    Selector::new(view, present, suspected).select(staged).dispositions
}

/// Counts the partitions that keep none of their live owners.
fn orphaned(before: &Layout, after: &Layout, dead: &[NodeId]) -> Vec<PartitionCount> {
    let count = |n: u8| {
        let is_orphan = |partition: &_| {
            let owners = before.owners(*partition).take(usize::from(n));
            let mut live = owners.filter(|owner| !dead.contains(owner));
            !live.any(|owner| after.owns(owner, *partition, n))
        };
        PartitionCount { n, partitions: before.partitions().iter().filter(is_orphan).count() }
    };
    before.live_sizes().into_iter().map(count).filter(|count| count.partitions > 0).collect()
}

/// Returns the decree that starts a layout change with the applicable staged commands, or `None` if
/// there is nothing to decide. `view` must not be joint.
///
/// A command that removes a dead owner waits while any partition has too few live owners, unless it
/// accepts the loss. A change that is withdrawn before it was applied is also settled by a decree,
/// so that no node applies it later.
pub(crate) fn next_change(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Option<Decree> {
    if staged.is_empty() {
        return None;
    }
    let Selection { commands, mut withdrawn, .. } =
        Selector::new(view, view.layout(), suspected).select(staged);
    withdrawn.truncate(2 * MAX_WITHDRAWALS);
    let is_due = !commands.is_empty() || !withdrawn.is_empty();
    let reaped = view.reaped();
    is_due.then(|| Decree::Joint { commands: commands.into(), withdrawn: withdrawn.into(), reaped })
}

impl<'a> Selector<'a> {
    fn new(view: &'a View, layout: &'a Layout, suspected: &'a [NodeId]) -> Self {
        Self { view, layout, suspected, shortfalls: Plan::shortfalls(layout, suspected) }
    }

    /// Tries each staged change in turn: amendments of the change in progress first, then the rest,
    /// oldest first.
    fn select(&self, staged: &[Staged]) -> Selection {
        let mut staged = staged.to_vec();
        let waits = |staged: &Staged| !removes_needed_node(self.view, staged, self.suspected);
        staged.sort_unstable_by_key(|staged| (waits(staged), staged.base, staged.id));
        let mut selection = Selection {
            commands: Vec::new(),
            withdrawn: self.withdrawn(&staged),
            dispositions: Vec::new(),
            trial: None,
        };
        for staged in staged {
            let amends = declares_leaver_lost(self.view, &staged, self.suspected);
            let disposition = if amends && !selection.withdrawn.contains(&staged.id) {
                Disposition::Next
            } else {
                self.try_change(&staged, &mut selection)
            };
            selection.dispositions.push((staged, disposition));
        }
        selection
    }

    /// Returns the ids of all unsettled withdrawals and of their targets. A target need not be
    /// staged on this node: it may have become moot, or may still arrive by gossip.
    fn withdrawn(&self, staged: &[Staged]) -> Vec<u128> {
        let counting = staged.iter().filter(|staged| !is_settled(self.view, staged));
        let pairs = counting.filter_map(|staged| staged.withdrawn().map(|id| [staged.id, id]));
        pairs.flatten().collect()
    }

    /// Adds a change to the selection if it is valid after the commands selected so far.
    fn try_change(&self, staged: &Staged, selection: &mut Selection) -> Disposition {
        let StagedChange::Change { command, accept_loss, force } = &staged.change else {
            return Disposition::Done;
        };
        let is_withdrawn = selection.withdrawn.contains(&staged.id);
        if is_settled(self.view, staged) || is_moot(self.layout, command) || is_withdrawn {
            return Disposition::Done;
        }

        // A condition must not depend on an earlier command, which an amendment may withdraw.
        let before = selection.trial.as_ref().unwrap_or(self.layout);
        if is_stale(self.layout, staged) || is_stale(before, staged) {
            selection.withdrawn.push(staged.id);
            return Disposition::Done;
        }

        if let Some(new) = suspected_successor(staged, self.suspected) {
            return Disposition::SuccessorDown(new);
        }
        let evicted = auto_replaced_node(staged).filter(|old| !self.suspected.contains(old));
        if let Some(old) = evicted {
            return Disposition::Lives(old);
        }
        if !accept_loss && !self.shortfalls.is_empty() && command.dead_node().is_some() {
            return Disposition::Blocked(self.shortfalls.clone());
        }
        if selection.commands.len() == MAX_COMMANDS {
            return Disposition::Later;
        }

        // A command's validity depends on those before it, so they are tried together.
        let selected = selection.commands.iter().filter_map(Staged::command);
        let commands: Vec<Command> = selected.chain([command]).cloned().collect();
        let tried = self.layout.derive(&commands, Placement::Trial).and_then(|next| {
            before.check_new_zone(command)?;
            check_last_command(before, &next, *accept_loss, *force)?;
            Ok(next)
        });

        match tried {
            Ok(next) => {
                selection.commands.push(staged.clone());
                selection.trial = Some(next);
                Disposition::Next
            }
            // An amendment is tried first, so a node's replacement can overtake its new address.
            Err(_) if matches!(command, Command::Address(..)) && is_moot(before, command) => {
                Disposition::Done
            }
            Err(why) => Disposition::Refused(why),
        }
    }
}

/// Whether a staged change removes or replaces a node that the change in progress depends on, and
/// therefore amends that change instead of waiting for it.
///
/// An operator's command applies even if the node is not suspected: a node with a hung disk keeps
/// gossiping but never catches up. An automatic replacement must not evict a live node, nor any
/// node for a suspected successor.
fn removes_needed_node(view: &View, staged: &Staged, suspected: &[NodeId]) -> bool {
    let Some(node) = staged.command().and_then(Command::dead_node) else { return false };
    view.next().is_some_and(|next| next.member(node).is_some())
        && (suspected.contains(&node) || auto_replaced_node(staged).is_none())
        && suspected_successor(staged, suspected).is_none()
}

/// Returns the successor of an automatic replacement, if it is suspected (L5). It may have run on
/// an empty directory only until the old node's volume was mounted again.
pub(crate) fn suspected_successor(staged: &Staged, suspected: &[NodeId]) -> Option<NodeId> {
    mutant!(VanishedSuccessorEvicts, return None);
    auto_successor(staged).filter(|new| suspected.contains(new))
}

/// Whether a staged change declares lost a node that the change in progress already removes (L3).
/// The node died while still an owner in the old layout, so it may be blocking the change.
fn declares_leaver_lost(view: &View, staged: &Staged, suspected: &[NodeId]) -> bool {
    let named = declares_loss_only(&view.change().commands, staged);
    named.is_some_and(|node| suspected.contains(&node) && !view.is_declared_lost(node))
        && !is_settled(view, staged)
}

/// Returns a decree that amends the change in progress (L3), if one of its commands is withdrawn, a
/// node that it depends on is to be removed, or a leaving node is declared lost.
///
/// A node whose join is cancelled must drain: see [`View::joint`].
pub(crate) fn amendment(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Option<Decree> {
    view.next()?;
    let unsettled = || staged.iter().filter(|staged| !is_settled(view, staged));
    let applied = &view.change().commands;
    // A withdrawal of a change that has not started is settled later, in the next single view.
    let withdrawal = |id| unsettled().find(|staged| staged.withdrawn() == Some(id));
    let is_withdrawn = |id| withdrawal(id).is_some();
    let withdrawals = applied.iter().filter_map(|of| Some((withdrawal(of.id)?.id, of.id)));
    let (withdrawals, withdrawn): (Vec<u128>, Vec<u128>) = withdrawals.unzip();

    let below_quorum = Plan::below_quorum(view.layout(), suspected);
    let additions = unsettled().filter(|staged| {
        let StagedChange::Change { accept_loss, .. } = &staged.change else { return false };
        let removes = removes_needed_node(view, staged, suspected)
            && (*accept_loss || below_quorum.is_empty());
        (removes || declares_leaver_lost(view, staged, suspected)) && !is_withdrawn(staged.id)
    });
    let additions: Vec<&Staged> = additions.collect();
    if withdrawn.is_empty() && additions.is_empty() {
        return None;
    }

    // A command may have depended on a withdrawn one, so each is validated again.
    let mut commands: Vec<Staged> = Vec::new();
    for staged in applied.iter().filter(|staged| !withdrawn.contains(&staged.id)) {
        push_if_it_applies(view.layout(), &mut commands, staged);
    }
    let kept = commands.len();
    for staged in additions {
        push_if_it_applies(view.layout(), &mut commands, staged);
    }
    let changes_something = !withdrawn.is_empty() || commands.len() > kept;
    changes_something.then(|| Decree::Joint {
        commands: commands.into(),
        withdrawn: withdrawals.into(),
        reaped: view.reaped(),
    })
}

/// Appends `staged` to `commands` if the result is still a valid layout change.
fn push_if_it_applies(layout: &Layout, commands: &mut Vec<Staged>, staged: &Staged) {
    commands.push(staged.clone());
    if next_layout(layout, commands).is_err() {
        commands.pop();
    }
}

impl fmt::Display for Disposition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Next => f.write_str("is carried out next"),
            Self::Later => f.write_str("waits for the next change"),
            Self::Blocked(shortfalls) => {
                f.write_str("blocked: too few living owners of")?;
                for (at, shortfall) in shortfalls.iter().enumerate() {
                    let and = if at > 0 { " and" } else { "" };
                    write!(f, "{and} {shortfall}")?;
                }
                Ok(())
            }
            Self::Lives(old) => write!(f, "waits: {old} is not suspected any more"),
            Self::SuccessorDown(new) => write!(f, "waits: the successor {new} is down"),
            Self::NeedsUpgrade(nodes) => nodes.fmt(f),
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Done => f.write_str("adds nothing to the next layout"),
        }
    }
}
