//! The cluster's state before a change: whether it has the change already, or is working on it.
//!
//! A node drops a command that is moot in its newest layout. That does not make the command
//! complete: the layout may not be active yet, or the command may be impossible.

use std::sync::Arc;

use cartwheel_client::{
    Client, Directory,
    members::{Disposition, Members, StagedSeen},
};
use cartwheel_protocol::{
    id::NodeId,
    membership::is_moot,
    ring::{Command, Layout, Staged, StagedChange},
};

use crate::{
    connect::{Target, failure},
    exit::{Exit, Failure},
};

/// What the most advanced node knew when a command began.
pub(super) struct State {
    pub(super) members: Members,
    pub(super) directory: Arc<Directory>,
}

impl State {
    /// Connects to the cluster, and fetches its state.
    pub(super) async fn fetch(target: &Target) -> Result<(Client, Self), Failure> {
        let client = target.connect().await?;
        let (members, directory) = client.newest(target.timeout).await.map_err(failure)?;
        Ok((client, Self { members, directory }))
    }

    /// Returns the layout on which the next change builds.
    pub(super) fn newest_layout(&self) -> &Layout {
        let view = &self.directory.view;
        view.next().unwrap_or(view.layout())
    }

    /// Returns whether `command` has taken effect, and no change in progress undoes it. A node that
    /// it took out may still be draining.
    pub(super) fn has_applied(&self, command: &Command) -> bool {
        let view = &self.directory.view;
        if let Command::Upgrade(version) = command {
            return view.wire_version() >= *version;
        }
        view.layouts().all(|layout| self.check(layout, command) == Ok(true))
    }

    /// Refuses a command that the nodes would drop although it has not taken effect, or that
    /// competes with a staged change.
    pub(super) fn check_possible(&self, change: &StagedChange) -> Result<(), Failure> {
        let Some(command) = change.command() else {
            return self.check_withdrawal(change, &self.members);
        };
        check_no_competing_change(change, &self.members)?;
        let refusal = |why| Failure::new(Exit::Failed, format!("nothing was changed: {why}"));
        self.check(self.newest_layout(), command).map(drop).map_err(refusal)
    }

    /// Fails if `change` withdraws an upgrade whose wire version is in use according to `now`. The
    /// version rises when the upgrade begins, and never falls (rule U1).
    pub(super) fn check_withdrawal(
        &self,
        change: &StagedChange,
        now: &Members,
    ) -> Result<(), Failure> {
        if let StagedChange::Withdraw(id) = change
            && let Some(version) = self.upgrade_version(*id)
            && now.view.as_ref().is_some_and(|view| view.wire_version >= version)
        {
            let why =
                format!("the wire version is already raised to {version}, which is permanent");
            return Err(Failure::new(Exit::Failed, why));
        }
        Ok(())
    }

    /// Returns the wire version of the running or staged change `id`, if it is an upgrade.
    fn upgrade_version(&self, id: u128) -> Option<u8> {
        let running = self.directory.view.change().commands.iter().find(|it| it.id == id);
        if let Some(Command::Upgrade(version)) = running.and_then(|it| it.change.command()) {
            return Some(*version);
        }
        // Nodes report only the text of a staged change, in which a comma ends the command.
        let staged = self.members.staged.iter().find(|it| it.id == id)?;
        let text = staged.text.split(',').next()?;
        (0..=u8::MAX).find(|version| Command::Upgrade(*version).to_string() == text)
    }

    /// Returns whether `layout` has the effect of `command`, or the reason why it never will.
    fn check(&self, layout: &Layout, command: &Command) -> Result<bool, String> {
        let name = |node: NodeId| self.members.name_of(node.0);
        let is_member = |node| layout.member(node).is_some();
        let has_left = |node: NodeId| {
            let is_removed = self.members.row(node.0).is_some_and(|row| row.status == "removed");
            // The layout that forgets a draining node omits it before it counts as removed.
            let is_draining = layout.lists(node) || self.members.drains(node.0);
            !is_member(node) && (is_draining || is_removed)
        };
        let must_stay = |node| match has_left(node) {
            true => Err(format!("{} is leaving the cluster, or has left it", name(node))),
            false => Ok(()),
        };

        match command {
            Command::Leave(node) | Command::Remove(node) => Ok(has_left(*node)),
            Command::Join(new) => match layout.member(new.id) {
                Some(member) if member.zone != new.zone => Err(format!(
                    "{} is a member already, in zone {}; use `cartwheel member zone`",
                    member.name, member.zone
                )),
                Some(_) => Ok(true),
                None => must_stay(new.id).map(|()| false),
            },
            Command::Replace { old, new } => match (has_left(*old), is_member(new.id)) {
                (true, true) => Ok(true),
                (false, true) => Err(format!(
                    "{} is a member already: the replacement must be a new node",
                    new.name
                )),
                (_, false) => must_stay(new.id).and(must_stay(*old)).map(|()| false),
            },
            Command::Weight(node, _) | Command::Zone(node, _) | Command::Address(node, _) => {
                must_stay(*node).map(|()| is_moot(layout, command))
            }
            Command::Forget(node) if !is_member(*node) && !has_left(*node) => {
                Err(format!("{} has never been a member", name(*node)))
            }
            Command::Forget(_)
            | Command::Upgrade(_)
            | Command::BucketCreate(_)
            | Command::BucketSet { .. }
            | Command::BucketRestore { .. }
            | Command::BucketExpiry { .. }
            | Command::BucketSpread { .. } => Ok(is_moot(layout, command)),
        }
    }

    /// Returns whether the change with this id is in progress.
    pub(super) fn is_running(&self, id: u128) -> bool {
        self.directory.view.change().commands.iter().any(|running| running.id == id)
    }

    /// Returns the id of the staged or running change that `change` repeats. Under a new id it
    /// would be a second change, which takes effect if the first is withdrawn.
    pub(super) fn pending_id(&self, change: &StagedChange) -> Option<u128> {
        // Accepting a loss amends a change that did not accept it.
        let accepts_loss = |change: &StagedChange| {
            matches!(change, StagedChange::Change { accept_loss: true, .. })
        };
        let is_running = |running: &&Staged| {
            running.change.command() == change.command()
                && (accepts_loss(&running.change) || !accepts_loss(change))
        };
        let running = self.directory.view.change().commands.iter().find(is_running);

        // A withdrawn change stays staged until a decree settles it.
        let is_withdrawn = |id| {
            let withdrawal = StagedChange::Withdraw(id).to_string();
            self.members.staged.iter().any(|staged| staged.text == withdrawal)
        };
        let is_staged = |staged: &&StagedSeen| {
            staged.text == change.to_string()
                && staged.disposition != Disposition::Refused
                && !is_withdrawn(staged.id)
        };
        let staged = self.members.staged.iter().find(is_staged);
        running.map(|running| running.id).or(staged.map(|staged| staged.id))
    }
}

/// Fails if a different change of the same bucket, or of the same setting of a member, is staged.
/// `change` would be judged against outdated settings, and either could undo the other.
pub(super) fn check_no_competing_change(
    change: &StagedChange,
    members: &Members,
) -> Result<(), Failure> {
    // Nodes report only the text of a staged change, whose first two words are its subject.
    let own_text = change.to_string();
    let subject: String = own_text.split_inclusive(' ').take(2).collect();
    let sets_value = matches!(change.command(), Some(Command::Weight(..) | Command::Zone(..)))
        || subject.starts_with("bucket ");
    if !sets_value {
        return Ok(());
    }

    let competes = |staged: &&StagedSeen| {
        staged.text.starts_with(&subject)
            && staged.text != own_text
            && !matches!(staged.disposition, Disposition::Done | Disposition::Refused)
    };
    let Some(StagedSeen { text, .. }) = members.staged.iter().find(competes) else {
        return Ok(());
    };
    let why = format!(
        "nothing was changed: '{text}' is still staged; run `cartwheel wait`, or withdraw it"
    );
    Err(Failure::new(Exit::Failed, why))
}
