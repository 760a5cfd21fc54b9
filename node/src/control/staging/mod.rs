//! Staging: validates an operator's layout changes and previews their effect.
//!
//! Every change that moves data passes [`check`], including a node's automatic join.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_driver::control::staging::{self, Plan, Refusal};
use cartwheel_protocol::{
    bucket::Bucket,
    id::NodeId,
    membership::{Disposition, Membership, Staged, StagedChange, bootstrap::DEFAULT_ZONE},
    ring::{Command, LayoutError},
    view::View,
};
use cartwheel_rpc::members::{ChangePreview, DiskError, NewChange, StageError};

use super::capacity::{Movement, Survey, final_layout, only_warns};

/// The outcome of a check that did not refuse the changes.
#[derive(Debug)]
pub(crate) enum Checked {
    /// The changes have passed.
    Allowed {
        staged: Vec<Staged>,
        /// Effect of these changes together with those that were staged before.
        preview: ChangePreview,
    },
    /// The changes move data. Repeat the check with a survey of the nodes at these addresses.
    NeedsSurvey(BTreeMap<NodeId, Arc<str>>),
}

/// Checks that the layout allows all of `changes`, and that their receivers have the disk space.
pub(super) fn check(
    me: NodeId,
    membership: &Membership,
    changes: &[NewChange],
    only_plan: bool,
    survey: Option<&Survey>,
) -> Result<Checked, StageError> {
    changes.iter().try_for_each(check_fields).map_err(StageError::Invalid)?;
    let with_ids = changes.iter().map(|change| (change.id, change.change.clone()));
    let Plan { new, preview: effect, .. } =
        staging::check(me, membership, with_ids).map_err(|refusal| explain(membership, refusal))?;
    let mut preview = ChangePreview::new(&effect);
    if !only_plan && changes.iter().all(|change| change.skips_disk_check) {
        return Ok(Checked::Allowed { staged: new, preview });
    }

    // A survey of the disks is needed only if the new changes move data to some node.
    let view = membership.view().ok_or(StageError::NoView)?;
    let known: Vec<Staged> = membership.staged().cloned().collect();
    let before = final_layout(view, &membership.preview(&known).ok_or(StageError::NoView)?);
    let movement = Movement::new(view, before, final_layout(view, &effect));
    let Some(survey) = survey else {
        let gainers = movement.gainers().map(|member| (member.id, member.address.clone()));
        let mut nodes: BTreeMap<NodeId, Arc<str>> = gainers.collect();
        if nodes.is_empty() {
            return Ok(Checked::Allowed { staged: new, preview });
        }
        let members = view.layouts().flat_map(|layout| layout.members());
        nodes.extend(members.map(|member| (member.id, member.address.clone())));
        // Gossip knows a node's new address before the layout does (rule I2).
        let mut newest = membership.addresses();
        newest.retain(|node, _| nodes.contains_key(node));
        nodes.extend(newest);
        return Ok(Checked::NeedsSurvey(nodes));
    };

    preview.receivers = movement.receivers(survey);
    let suspected = membership.suspected();
    let is_dead = |node| match survey.get(&node) {
        Some(Ok(_)) => false,
        // A node whose disk hangs keeps gossiping, so it is not suspected (rule L3).
        Some(Err(DiskError::Stalled)) => true,
        Some(Err(DiskError::Failed(_))) | None => suspected.contains(&node),
    };
    let pending: Vec<&Staged> = view.change().commands.iter().chain(&known).collect();
    match preview.disk_problems() {
        Some(problems) if !changes.iter().all(|change| only_warns(change, &pending, is_dead)) => {
            let why = format!("refused: {problems}; resolve that, or use --force");
            Err(StageError::Refused { why, preview: Box::new(preview) })
        }
        Some(_) | None => Ok(Checked::Allowed { staged: new, preview }),
    }
}

/// Validates the fields that do not depend on the layout. A restore creates its buckets closed
/// (rule I5), and their other settings must be those of a valid new bucket.
fn check_fields(change: &NewChange) -> Result<(), String> {
    if let Some(Command::BucketCreate(bucket)) = change.change.command()
        && !bucket.is_deleted()
    {
        let open = Bucket { restore: None, ..bucket.clone() };
        return NewChange::of(Command::BucketCreate(open)).check();
    }
    change.check()
}

/// Converts the driver's refusal into the operator's error.
fn explain(membership: &Membership, refusal: Refusal) -> StageError {
    match refusal {
        Refusal::NoView => StageError::NoView,
        Refusal::Removed => StageError::Removed,
        Refusal::ReplacementIsMember(name) => StageError::Invalid(format!(
            "{name} is a member already: the replacement must be a new node"
        )),
        Refusal::Full => StageError::Full(Staged::MAX as u32),
        Refusal::NeedsUpgrade(why) => StageError::NeedsUpgrade(format!("the change {why}")),
        Refusal::Rejected(index, plan) => explain_rejection(membership, index, &plan),
        Refusal::OwnerIsAlive(node, plan) => {
            let why = format!(
                "{node} is not suspected, so its loss cannot be accepted: strict reads that it \
                 answers could be stale; stop it first and wait until `cartwheel member list` \
                 shows it as suspected, or leave --accept-loss out"
            );
            StageError::Refused { why, preview: Box::new(ChangePreview::new(&plan.preview)) }
        }
    }
}

/// Explains why the change at `index` of the plan's dispositions is refused or blocked.
fn explain_rejection(membership: &Membership, index: usize, plan: &Plan) -> StageError {
    let Plan { all, preview, .. } = plan;
    let (staged, disposition) = &preview.dispositions[index];
    let mut shown = ChangePreview::new(preview);
    let accepting: Vec<Staged> =
        all.iter().map(|staged| with_loss_accepted(staged, &preview.dispositions)).collect();
    if let Some(would) = membership.preview(&accepting) {
        shown = ChangePreview { changes: shown.changes, ..ChangePreview::new(&would) };
    }
    let mut why = format!("{}: {disposition}", staged.change);
    // Two dead joiners can each block the removal of the other, although neither has the only copy.
    if let Some(join) = membership.view().and_then(|view| join_in_progress(view, staged)) {
        why += &format!("; it is still joining, so run `cartwheel member withdraw {join:032x}`");
    }
    StageError::Refused { why, preview: Box::new(shown) }
}

/// Returns an error message if this node's staged join would add the default zone to the cluster.
/// Its data centre would then count as two zones, and could meet W alone.
pub(super) fn missing_zone(me: NodeId, membership: &Membership) -> Option<String> {
    let view = membership.view().filter(|view| !view.lists(me))?;
    let joins_default_zone = membership.staged().any(|staged| {
        let StagedChange::Change { command, .. } = &staged.change else { return false };
        matches!(command, Command::Join(new) if new.id == me && &*new.zone.0 == DEFAULT_ZONE)
    });
    let newest = view.next().unwrap_or(view.layout());
    let zones: BTreeSet<&str> = newest.members().iter().map(|member| &*member.zone.0).collect();
    (joins_default_zone && !zones.contains(DEFAULT_ZONE)).then(|| {
        format!(
            "--zone is required to join, because the cluster uses zones: {}; restart this node \
             with the zone that it is in",
            Vec::from_iter(zones).join(", ")
        )
    })
}

/// Returns the id of the unfinished join of the node that `removal` removes, if there is one.
fn join_in_progress(view: &View, removal: &Staged) -> Option<u128> {
    view.next()?;
    let StagedChange::Change { command: Command::Remove(node), .. } = &removal.change else {
        return None;
    };
    let joins = |staged: &&Staged| {
        let StagedChange::Change { command, .. } = &staged.change else { return false };
        matches!(command, Command::Join(member) if member.id == *node)
    };
    view.change().commands.iter().find(joins).map(|staged| staged.id)
}

/// Returns whether a change with this disposition requires `--accept-loss`.
fn needs_accepted_loss(disposition: &Disposition) -> bool {
    use LayoutError::{ZoneQuorum, ZonesLost};
    matches!(
        disposition,
        Disposition::Blocked(_) | Disposition::Refused(ZonesLost { .. } | ZoneQuorum { .. })
    )
}

/// Returns `staged` with `accept_loss` set if a dead owner or the loss of a zone blocks it, so that
/// the preview can show its effect.
fn with_loss_accepted(staged: &Staged, dispositions: &[(Staged, Disposition)]) -> Staged {
    let mut staged = staged.clone();
    let blocks = |(of, disposition): &(Staged, Disposition)| {
        of.id == staged.id && needs_accepted_loss(disposition)
    };
    if let (true, StagedChange::Change { accept_loss, .. }) =
        (dispositions.iter().any(blocks), &mut staged.change)
    {
        *accept_loss = true;
    }
    staged
}

#[cfg(test)]
mod tests;
