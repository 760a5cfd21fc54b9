//! Staged changes and the commands in them.

use serde::{Deserialize, Serialize};

use crate::{
    bucket::RestoreId,
    format::{
        DecodeError,
        mirror::{
            key,
            layout::{self, Bucket, Member},
            primitive::{Id128, Random64},
        },
    },
    id::{NodeId, Zone},
    layout::{Command as LiveCommand, Staged as LiveStaged, StagedChange as LiveChange},
};

#[derive(Deserialize, Serialize)]
enum Command<'a> {
    Join(#[serde(borrow)] Member<'a>),
    Leave(Random64),
    Remove(Random64),
    Replace {
        old: Random64,
        #[serde(borrow)]
        new: Member<'a>,
    },
    Forget(Random64),
    Weight(Random64, u32),
    Zone(Random64, &'a str),
    Address(Random64, &'a str),
    BucketCreate(#[serde(borrow)] Bucket<'a>),
    BucketSet {
        name: &'a str,
        r: u8,
        w: u8,
    },
    /// Zero opens the bucket.
    BucketRestore {
        name: &'a str,
        restore: u32,
    },
}

#[derive(Deserialize, Serialize)]
enum StagedChange<'a> {
    Change {
        #[serde(borrow)]
        command: Command<'a>,
        accept_loss: bool,
    },
    Withdraw(Id128),
}

#[derive(Deserialize, Serialize)]
pub(super) struct Staged<'a> {
    id: Id128,
    base: u64,
    #[serde(borrow)]
    change: StagedChange<'a>,
}

pub(super) fn staged(staged: &LiveStaged) -> Staged<'_> {
    let change = match &staged.change {
        LiveChange::Change { command: live, accept_loss } => {
            StagedChange::Change { command: command(live), accept_loss: *accept_loss }
        }
        LiveChange::Withdraw(id) => StagedChange::Withdraw(Id128(*id)),
    };
    Staged { id: Id128(staged.id), base: staged.base, change }
}

pub(super) fn into_staged(staged: &Staged<'_>) -> Result<LiveStaged, DecodeError> {
    let change = match &staged.change {
        StagedChange::Change { command, accept_loss } => {
            LiveChange::Change { command: into_command(command)?, accept_loss: *accept_loss }
        }
        StagedChange::Withdraw(id) => LiveChange::Withdraw(id.0),
    };
    Ok(LiveStaged { id: staged.id.0, base: staged.base, change })
}

fn command(command: &LiveCommand) -> Command<'_> {
    let id = |id: &NodeId| Random64(id.0);
    match command {
        LiveCommand::Join(member) => Command::Join(layout::member(member)),
        LiveCommand::Leave(node) => Command::Leave(id(node)),
        LiveCommand::Remove(node) => Command::Remove(id(node)),
        LiveCommand::Replace { old, new } => {
            Command::Replace { old: id(old), new: layout::member(new) }
        }
        LiveCommand::Forget(node) => Command::Forget(id(node)),
        LiveCommand::Weight(node, weight) => Command::Weight(id(node), *weight),
        LiveCommand::Zone(node, zone) => Command::Zone(id(node), &zone.0),
        LiveCommand::Address(node, address) => Command::Address(id(node), address),
        LiveCommand::BucketCreate(bucket) => Command::BucketCreate(layout::bucket(bucket)),
        LiveCommand::BucketSet { name, r, w } => {
            Command::BucketSet { name: name.as_str(), r: *r, w: *w }
        }
        LiveCommand::BucketRestore { name, restore } => {
            let restore = restore.map_or(0, |restore| restore.0.get());
            Command::BucketRestore { name: name.as_str(), restore }
        }
    }
}

fn into_command(command: &Command<'_>) -> Result<LiveCommand, DecodeError> {
    let id = |id: &Random64| NodeId(id.0);
    Ok(match command {
        Command::Join(member) => LiveCommand::Join(layout::into_member(member)),
        Command::Leave(node) => LiveCommand::Leave(id(node)),
        Command::Remove(node) => LiveCommand::Remove(id(node)),
        Command::Replace { old, new } => {
            LiveCommand::Replace { old: id(old), new: layout::into_member(new) }
        }
        Command::Forget(node) => LiveCommand::Forget(id(node)),
        Command::Weight(node, weight) => LiveCommand::Weight(id(node), *weight),
        Command::Zone(node, zone) => LiveCommand::Zone(id(node), Zone((*zone).into())),
        Command::Address(node, address) => LiveCommand::Address(id(node), (*address).into()),
        Command::BucketCreate(bucket) => LiveCommand::BucketCreate(layout::into_bucket(bucket)?),
        Command::BucketSet { name, r, w } => {
            LiveCommand::BucketSet { name: key::bucket_name(name)?, r: *r, w: *w }
        }
        Command::BucketRestore { name, restore } => {
            let name = key::bucket_name(name)?;
            let restore = RestoreId::new(*restore);
            LiveCommand::BucketRestore { name, restore }
        }
    })
}
