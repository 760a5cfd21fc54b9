//! Settled changes: decides when a staged change needs no further action.
//!
//! A staged change ends in one of three ways. A decree *settles* it: it is carried out or given up,
//! and the view remembers its id. The layout makes it *moot*: what it asks for is so already, or
//! can never be. Or it grows [too old](Staged::TOO_OLD) while so much was settled that its own id
//! may have been forgotten. All nodes that go by a view agree on this, so gossip does not bring
//! back a change that one of them has dropped.

use alloc::string::ToString;

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    id::NodeId,
    layout::{
        Command, Layout, Member, Staged, StagedChange,
        view::{Change, View},
    },
};

/// Whether nothing is to be done for a staged change any more: a decree settled it in this view or
/// before, it is moot, or it is too old to know.
///
/// In a joint view a command must be moot in both layouts: it may undo the change under way, or
/// concern a node that only the next layout lists.
pub(crate) fn is_settled(view: &View, staged: &Staged) -> bool {
    let settled = &view.change().settled;
    let is_old = staged.base.saturating_add(Staged::TOO_OLD) <= view.layout().number();
    // As long as every settled id is remembered, it is known that this one was not settled.
    let is_too_old = is_old && settled.len() >= Change::MAX_SETTLED;
    let is_over = match &staged.change {
        StagedChange::Change { command, .. } => {
            view.layouts().all(|layout| is_moot(layout, command))
        }
        StagedChange::Withdraw(id) => {
            let mut under_way = view.change().commands.iter();
            settled.contains(id) && !under_way.any(|staged| staged.id == *id)
        }
    };
    is_too_old || is_over || settled.contains(&staged.id)
}

/// Whether the layout makes a command pointless: what it asks for is so, or can never be, since a
/// node that left does not return.
pub(crate) fn is_moot(layout: &Layout, command: &Command) -> bool {
    let has_left = |id: NodeId| layout.lists(id) && layout.member(id).is_none();
    let is = |id: NodeId, has: &dyn Fn(&Member) -> bool| {
        has_left(id) || layout.member(id).is_some_and(has)
    };
    match command {
        Command::Join(member) => layout.lists(member.id),
        Command::Leave(id) | Command::Remove(id) => has_left(*id),
        Command::Replace { old, new } => has_left(*old) || layout.lists(new.id),
        Command::Forget(id) => !layout.lists(*id),
        Command::Weight(id, weight) => is(*id, &|member| member.weight == *weight),
        Command::Zone(id, zone) => is(*id, &|member| member.zone == *zone),
        Command::Address(id, address) => is(*id, &|member| member.address == *address),
        Command::BucketCreate(bucket) => layout.bucket(&bucket.name) == Some(bucket),
        Command::BucketSet { name, r, w } => {
            layout.bucket(name).is_some_and(|bucket| (bucket.r, bucket.w) == (*r, *w))
        }
        Command::BucketRestore { name, restore } => {
            layout.bucket(name).is_some_and(|bucket| bucket.restore == *restore)
        }
    }
}

/// The id of a command that a node stages for itself: always the same for the same command.
pub(crate) fn own_id(command: &Command) -> u128 {
    xxh3_128(command.to_string().as_bytes())
}

/// The member that a node asks to replace by itself, as nodes do that found it suspected.
pub(crate) fn replaced_by_itself(staged: &Staged) -> Option<NodeId> {
    let Some(command @ Command::Replace { old, .. }) = staged.command() else { return None };
    (own_id(command) == staged.id).then_some(*old)
}
