//! Settled changes: decides when a staged change needs no further action.
//!
//! A staged change ends in one of three ways. A decree *settles* it by applying or discarding it,
//! and the view records its id. The layout makes it *moot*: it is already satisfied or can never
//! apply. Or it becomes [too old](Staged::TOO_OLD) after the list of settled ids has filled up, so
//! that its id may have been evicted. All nodes with the same view agree on this, so gossip does
//! not resurrect a change that one of them has dropped.

use alloc::string::ToString;

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    id::NodeId,
    ring::{
        Command, Layout, Member, Staged, StagedChange,
        view::{Change, View},
    },
};

/// Whether a staged change needs no further action, because it is settled, moot or too old.
///
/// In a joint view a command must be moot in both layouts: it may undo the change in progress, or
/// refer to a node that only the next layout lists.
pub(crate) fn is_settled(view: &View, staged: &Staged) -> bool {
    let settled = &view.change().settled;
    let is_old = staged.base.saturating_add(Staged::TOO_OLD) <= view.layout().number();
    // Until the list is full no id has been evicted, so a missing id was never settled.
    let is_too_old = is_old && settled.len() >= Change::MAX_SETTLED;
    let is_obsolete = match &staged.change {
        StagedChange::Change { command: Command::Upgrade(version), .. } => {
            view.wire_version() >= *version
        }
        StagedChange::Change { command, .. } => {
            view.layouts().all(|layout| is_moot(layout, command))
        }
        StagedChange::Withdraw(id) => {
            let mut in_progress = view.change().commands.iter();
            settled.contains(id) && !in_progress.any(|staged| staged.id == *id)
        }
    };
    is_too_old || is_obsolete || settled.contains(&staged.id)
}

/// Whether a command is already satisfied by the layout, or can never apply because its node has
/// left permanently.
pub fn is_moot(layout: &Layout, command: &Command) -> bool {
    let has_left = |id: NodeId| layout.lists(id) && layout.member(id).is_none();
    let is = |id: NodeId, has: &dyn Fn(&Member) -> bool| {
        has_left(id) || layout.member(id).is_some_and(has)
    };
    match command {
        Command::Join(member) => layout.lists(member.id),
        Command::Leave(id) | Command::Remove(id) => has_left(*id),
        Command::Replace { old, new } => has_left(*old) || layout.lists(new.id),
        Command::Upgrade(_) => false,
        Command::Forget(id) => !layout.lists(*id),
        Command::Weight(id, weight) => is(*id, &|member| member.weight == *weight),
        Command::Zone(id, zone) => is(*id, &|member| member.zone == *zone),
        Command::Address(id, address) => is(*id, &|member| member.address == *address),
        Command::BucketCreate(bucket) => layout.bucket(&bucket.name) == Some(bucket),
        Command::BucketSet { name, r, w } => {
            layout.bucket(name).is_some_and(|bucket| (bucket.r, bucket.w) == (*r, *w))
        }
        Command::BucketExpiry { name, after_s } => {
            layout.bucket(name).is_some_and(|bucket| bucket.expire_after_s == *after_s)
        }
        Command::BucketSpread { name, spread } => {
            layout.bucket(name).is_some_and(|bucket| bucket.spread == *spread)
        }
        Command::BucketRestore { name, restore } => {
            layout.bucket(name).is_some_and(|bucket| bucket.restore == *restore)
        }
    }
}

/// Derives a deterministic id for a command that a node stages automatically.
pub(crate) fn own_id(command: &Command) -> u128 {
    xxh3_128(command.to_string().as_bytes())
}

/// Returns the member to be replaced, if this is a `Replace` that a joining node staged
/// automatically because it suspected that member.
pub(crate) fn auto_replaced_node(staged: &Staged) -> Option<NodeId> {
    let Some(command @ Command::Replace { old, .. }) = staged.command() else { return None };
    (own_id(command) == staged.id).then_some(*old)
}

/// Returns the joining node, if it staged this change automatically to replace a member.
pub fn auto_successor(staged: &Staged) -> Option<NodeId> {
    auto_replaced_node(staged)?;
    Some(staged.command()?.joiner()?.id)
}
