//! Staging: decides whether the layout allows an operator's changes.

use std::sync::Arc;

use cartwheel_protocol::{
    id::NodeId,
    membership::{ChangePreview, Disposition, Membership, Staged, StagedChange, Status},
    ring::Command,
};

/// New changes, and their effect together with those that are already staged.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The new changes, each for a `MemberInput::Stage`.
    pub new: Vec<Staged>,
    /// The staged changes, followed by those of the new ones that are not among them.
    pub all: Vec<Staged>,
    /// The effect of all of them.
    pub preview: ChangePreview,
}

/// The reason why none of the changes may be staged.
#[derive(Clone, Debug)]
pub enum Refusal {
    /// The node has no view yet.
    NoView,
    /// The node has been removed from the cluster.
    Removed,
    /// The replacement with this name is a member. The layout would silently ignore the change.
    ReplacementIsMember(Arc<str>),
    /// More than [`Staged::MAX`] changes would be staged.
    Full,
    /// A change has this disposition, because it needs a newer wire version.
    NeedsUpgrade(Disposition),
    /// The change at this index of the plan's dispositions is refused or blocked.
    Rejected(usize, Box<Plan>),
    /// A change accepts the loss of this node, which is not suspected (rule L3).
    OwnerIsAlive(NodeId, Box<Plan>),
}

/// Checks `changes`, each with its id, against the membership of node `me`.
///
/// # Errors
/// Fails if any of them may not be staged.
pub fn check(
    me: NodeId,
    membership: &Membership,
    changes: impl IntoIterator<Item = (u128, StagedChange)>,
) -> Result<Plan, Refusal> {
    let view = membership.view().ok_or(Refusal::NoView)?;
    let is_removed = membership.rows().any(|row| row.node == me && row.status == Status::Removed);
    if is_removed && !view.lists(me) {
        return Err(Refusal::Removed);
    }

    let layout = view.layout();
    let base = layout.number();
    let new: Vec<_> = changes.into_iter().map(|(id, change)| Staged { id, base, change }).collect();
    for staged in &new {
        if let Some(Command::Replace { old, new }) = staged.change.command()
            && layout.member(*old).is_some()
            && layout.member(new.id).is_some()
        {
            return Err(Refusal::ReplacementIsMember(new.name.clone()));
        }
    }

    let fresh = new.iter().filter(|new| membership.staged().all(|known| known.id != new.id));
    let all: Vec<Staged> = membership.staged().chain(fresh).cloned().collect();
    if all.len() > Staged::MAX {
        return Err(Refusal::Full);
    }
    let preview = membership.preview(&all).ok_or(Refusal::NoView)?;

    // A change that was staged before must not block the new ones.
    let mut rejected = None;
    for (index, (staged, disposition)) in preview.dispositions.iter().enumerate() {
        if new.iter().all(|new| new.id != staged.id) {
            continue;
        }
        if let Disposition::NeedsUpgrade(_) = disposition {
            return Err(Refusal::NeedsUpgrade(disposition.clone()));
        }
        if let Disposition::Refused(_) | Disposition::Blocked(_) = disposition {
            rejected.get_or_insert(index);
        }
    }

    let living = new.iter().find_map(|new| membership.live_owner_declared_lost(&new.change));
    let plan = Plan { new, all, preview };
    match (rejected, living) {
        (Some(index), _) => Err(Refusal::Rejected(index, Box::new(plan))),
        (None, Some(node)) => Err(Refusal::OwnerIsAlive(node, Box::new(plan))),
        (None, None) => Ok(plan),
    }
}
