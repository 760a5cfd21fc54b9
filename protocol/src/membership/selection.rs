//! The selection of staged changes for the next decree, and the disposition of the others (rule
//! L0).
//!
//! A change that the layout refuses for now, or that a dead owner blocks, is not settled: it stays
//! staged, is shown with the reason, and is tried again in every layout until somebody withdraws
//! it.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use crate::{
    id::NodeId,
    layout::{
        Command, Layout, LayoutError, PartitionCount, Plan, Staged, StagedChange, view::View,
    },
    membership::{
        change::{layout_with_last, names_loss_only, next_layout},
        decree::Decree,
        settled::{is_moot, is_settled, replaced_by_itself},
    },
};

/// The number of commands that one layout change carries out at most.
const MAX_COMMANDS: usize = 8;

/// The prospects of a staged change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Disposition {
    /// The next layout carries it out.
    Next,
    /// The next layout is full: the one after that carries it out.
    Later,
    /// It takes out a dead owner, and these partitions have too few living owners to change (L3).
    /// It waits for them, or for an operator who accepts the loss.
    Blocked(Vec<PartitionCount>),
    /// A node asks by itself for the place of this one, which is not suspected any more: that
    /// evicts nobody.
    Lives(NodeId),
    /// The layout refuses it for now.
    Refused(LayoutError),
    /// It is settled, moot or withdrawn.
    Done,
}

/// The effect that staged changes would have on the layout.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ChangePreview {
    /// The changes in the order in which they are tried, each with its disposition.
    pub dispositions: Vec<(Staged, Disposition)>,
    /// The resulting layout; the present one, if no change applies.
    pub next: Arc<Layout>,
    /// The moves of data, and the partitions that span too few zones.
    pub plan: Plan,
    /// The partitions that would keep no owner that is alive now: nobody could bring the new owners
    /// up to date.
    pub orphaned: Vec<PartitionCount>,
    /// The partitions that have too few living owners for their owners to change (L3).
    pub below_quorum: Vec<PartitionCount>,
}

/// The commands that are carried out next, and the disposition of every staged change.
struct Selection {
    commands: Vec<Staged>,
    /// The ids of withdrawals and of the changes that they withdraw.
    withdrawn: Vec<u128>,
    dispositions: Vec<(Staged, Disposition)>,
    next: Option<Layout>,
}

/// The state of the cluster that decides the disposition of staged changes.
struct Circumstances<'a> {
    view: &'a View,
    /// The layout on which commands are tried.
    layout: &'a Layout,
    /// The nodes that are thought to be dead.
    suspected: &'a [NodeId],
    /// The partitions with too few living owners for their owners to change (L3).
    below_quorum: Vec<PartitionCount>,
}

impl ChangePreview {
    /// Computes what these changes would do to the layout that follows the change under way.
    pub(crate) fn new(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Self {
        let present = view.next().unwrap_or(view.layout());
        let Selection { dispositions, next, .. } =
            Circumstances::new(view, present, suspected).select(staged);
        let next = next.map_or_else(|| present.clone(), Arc::new);
        Self {
            dispositions,
            plan: Plan::new(present, &next),
            orphaned: orphaned(present, &next, suspected),
            below_quorum: Plan::below_quorum(present, suspected),
            next,
        }
    }
}

/// Counts the partitions that keep none of their living owners.
fn orphaned(before: &Layout, after: &Layout, dead: &[NodeId]) -> Vec<PartitionCount> {
    let count = |n: u8| {
        let is_orphan = |partition: &_| {
            let owners = before.owners(*partition).take(usize::from(n));
            let mut living = owners.filter(|owner| !dead.contains(owner));
            !living.any(|owner| after.owns(owner, *partition, n))
        };
        PartitionCount { n, partitions: before.partitions().iter().filter(is_orphan).count() }
    };
    before.sizes().into_iter().map(count).filter(|count| count.partitions > 0).collect()
}

/// The decree that the staged changes call for in a single view: all commands that apply, one after
/// the other. `None` if nothing is to be done now.
///
/// A command that takes out a dead owner waits while too few owners of some partition live, unless
/// its loss is accepted. A change that is withdrawn before it was carried out is settled by a
/// decree too, so that nobody carries it out later.
pub(crate) fn next_change(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Option<Decree> {
    if staged.is_empty() {
        return None;
    }
    let Selection { commands, withdrawn, .. } =
        Circumstances::new(view, view.layout(), suspected).select(staged);
    let is_due = !commands.is_empty() || !withdrawn.is_empty();
    let reaped = view.reaped();
    is_due.then(|| Decree::Joint { commands: commands.into(), withdrawn: withdrawn.into(), reaped })
}

impl<'a> Circumstances<'a> {
    fn new(view: &'a View, layout: &'a Layout, suspected: &'a [NodeId]) -> Self {
        Self { view, layout, suspected, below_quorum: Plan::below_quorum(layout, suspected) }
    }

    /// Tries the changes one after the other: those that amend the change under way, then the
    /// others, the older first.
    fn select(&self, staged: &[Staged]) -> Selection {
        let mut staged = staged.to_vec();
        let waits = |staged: &Staged| !takes_out_needed_node(self.view, staged, self.suspected);
        staged.sort_unstable_by_key(|staged| (waits(staged), staged.base, staged.id));
        let mut selection = Selection {
            commands: Vec::new(),
            withdrawn: self.withdrawn(&staged),
            dispositions: Vec::new(),
            next: None,
        };
        for staged in staged {
            let amends = names_leaver(self.view, &staged, self.suspected);
            let disposition = if amends && !selection.withdrawn.contains(&staged.id) {
                Disposition::Next
            } else {
                self.try_change(&staged, &mut selection)
            };
            selection.dispositions.push((staged, disposition));
        }
        selection
    }

    /// The ids of all withdrawals that count, and of the changes that they withdraw. Such a
    /// change need not be staged here: it may have become moot, or gossip may still bring it.
    fn withdrawn(&self, staged: &[Staged]) -> Vec<u128> {
        let counting = staged.iter().filter(|staged| !is_settled(self.view, staged));
        let pairs = counting.filter_map(|staged| staged.withdrawn().map(|id| [staged.id, id]));
        pairs.flatten().collect()
    }

    /// Adds a change to the selection if it can be carried out after those that are in it.
    fn try_change(&self, staged: &Staged, selection: &mut Selection) -> Disposition {
        let StagedChange::Change { command, accept_loss, force } = &staged.change else {
            return Disposition::Done;
        };
        let is_withdrawn = selection.withdrawn.contains(&staged.id);
        if is_settled(self.view, staged) || is_moot(self.layout, command) || is_withdrawn {
            return Disposition::Done;
        }
        let evicted = replaced_by_itself(staged).filter(|old| !self.suspected.contains(old));
        if let Some(old) = evicted {
            return Disposition::Lives(old);
        }
        if !accept_loss && !self.below_quorum.is_empty() && command.dead_node().is_some() {
            return Disposition::Blocked(self.below_quorum.clone());
        }
        if selection.commands.len() == MAX_COMMANDS {
            return Disposition::Later;
        }
        let selected = selection.commands.iter().filter_map(Staged::command);
        let commands: Vec<Command> = selected.chain([command]).cloned().collect();
        let before = selection.next.as_ref().unwrap_or(self.layout);
        match layout_with_last(self.layout, &commands, before, *accept_loss, *force) {
            Ok(next) => {
                selection.commands.push(staged.clone());
                selection.next = Some(next);
                Disposition::Next
            }
            Err(why) => Disposition::Refused(why),
        }
    }
}

/// Whether a staged change removes or replaces a node that the change under way counts on, and
/// therefore amends that change instead of waiting for it.
///
/// An operator's command needs no suspicion: a node whose disk hangs keeps gossiping, and never
/// catches up. A node that asks for another's place by itself must not evict a living one.
fn takes_out_needed_node(view: &View, staged: &Staged, suspected: &[NodeId]) -> bool {
    let Some(node) = staged.command().and_then(Command::dead_node) else { return false };
    view.next().is_some_and(|next| next.member(node).is_some())
        && (suspected.contains(&node) || replaced_by_itself(staged).is_none())
}

/// Whether a staged change names as lost a node that the change under way takes out already (L3):
/// it died as an owner of the older layout, and the change may be unable to finish without it.
fn names_leaver(view: &View, staged: &Staged, suspected: &[NodeId]) -> bool {
    let named = names_loss_only(&view.change().commands, staged);
    named.is_some_and(|node| suspected.contains(&node) && !view.names_lost(node))
        && !is_settled(view, staged)
}

/// The decree that amends the change under way (L3), if one is due: one of its commands is
/// withdrawn, a node that it counts on is to be taken out, or a node that it takes out is named as
/// lost.
///
/// A node that the change would have made a member drains: see [`View::joint`].
pub(crate) fn amendment(view: &View, staged: &[Staged], suspected: &[NodeId]) -> Option<Decree> {
    view.next()?;
    let unsettled = || staged.iter().filter(|staged| !is_settled(view, staged));
    let carried_out = &view.change().commands;
    let is_under_way = |id| carried_out.iter().any(|staged| staged.id == id);
    // A change that is withdrawn before it was carried out is settled in the next single view.
    let is_withdrawn = |id| unsettled().any(|staged| staged.withdrawn() == Some(id));
    let withdrawals = unsettled()
        .filter_map(|staged| Some((staged.id, staged.withdrawn()?)))
        .filter(|(_, id)| is_under_way(*id));
    let (withdrawals, withdrawn): (Vec<u128>, Vec<u128>) = withdrawals.unzip();
    let below_quorum = Plan::below_quorum(view.layout(), suspected);
    let additions = unsettled().filter(|staged| {
        let StagedChange::Change { accept_loss, .. } = &staged.change else { return false };
        let removes = takes_out_needed_node(view, staged, suspected)
            && (*accept_loss || below_quorum.is_empty());
        (removes || names_leaver(view, staged, suspected)) && !is_withdrawn(staged.id)
    });
    let additions: Vec<&Staged> = additions.collect();
    if withdrawn.is_empty() && additions.is_empty() {
        return None;
    }
    let mut commands: Vec<Staged> = Vec::new();
    for staged in carried_out.iter().filter(|staged| !withdrawn.contains(&staged.id)) {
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

/// Appends a command if the layout takes it after those before it.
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
            Self::Blocked(below_quorum) => {
                f.write_str("blocked: too few living owners of")?;
                for (at, PartitionCount { n, partitions }) in below_quorum.iter().enumerate() {
                    let and = if at > 0 { " and" } else { "" };
                    write!(f, "{and} {partitions} partitions with n={n}")?;
                }
                Ok(())
            }
            Self::Lives(old) => write!(f, "waits: {old} is not suspected any more"),
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Done => f.write_str("done"),
        }
    }
}
