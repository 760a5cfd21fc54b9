//! Polls a layout change and prints its progress until the outcome is known.

use std::time::{Duration, Instant};

use cartwheel_client::{
    Client, Progress,
    members::{Command, Disposition, Members, NewChange, StagedChange, StagedSeen},
};
use cartwheel_protocol::id::NodeId;
use serde_json::json;

use super::{ChangeFlags, is_down, no_majority, state::State};
use crate::{
    exit::{Exit, Failure},
    output,
};

/// The pause between two polls of a change.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How long gossip may take to bring a staged change to the node that is polled.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How the wait for a command's changes has ended.
#[must_use]
pub(super) enum Awaited {
    /// A layout with all of them is active.
    Applied,
    /// Another change has made this one invalid. It stays staged until it is withdrawn (rule L0).
    Refused(StagedSeen),
}

/// Waits for the changes of one command, for at most `--wait` in total.
pub(super) struct Follower<'a> {
    client: &'a Client,
    before: &'a State,
    flags: &'a ChangeFlags,
    deadline: Instant,
    /// The advice on how to repeat the command.
    repeat: String,
    /// The last line of progress.
    shown: String,
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        client: &'a Client,
        before: &'a State,
        changes: &[StagedChange],
        flags: &'a ChangeFlags,
    ) -> Self {
        let deadline = Instant::now() + flags.wait;
        Self {
            client,
            before,
            flags,
            deadline,
            repeat: repeat_advice(changes),
            shown: String::new(),
        }
    }

    /// Waits until a layout with all `changes` is active, or one of them is refused.
    pub(super) async fn await_layout(&mut self, changes: &[NewChange]) -> Result<Awaited, Failure> {
        let mut last_known = Instant::now();
        let mut pending = changes;
        while let [change, rest @ ..] = pending {
            let members = self.poll().await?;
            // The first change may depend on a later one, as when two dead members are removed.
            if let Some(refused) = find_refused(&members, pending) {
                return Ok(Awaited::Refused(refused.clone()));
            }

            self.before.check_withdrawal(&change.change, &members)?;
            let mut progress = members.progress(change);
            if progress == Progress::Unknown {
                progress = self.progress_by_layout(&members, change);
            }
            if progress != Progress::Unknown {
                last_known = Instant::now();
                self.show(&progress);
            }

            match progress {
                Progress::Done { .. } | Progress::Draining => {
                    pending = rest;
                    continue;
                }
                Progress::GivenUp { .. } => return Err(Failure::new(Exit::Failed, progress)),
                Progress::Unknown if last_known.elapsed() >= UNKNOWN_TIMEOUT => {
                    let why = "the change is neither staged nor part of the layout; the node that \
                        staged it may have stopped before gossiping it";
                    return Err(Failure::new(Exit::Unknown, format!("{why}; {}", self.repeat)));
                }
                Progress::Unknown
                | Progress::Staged(_)
                | Progress::UnderWay { .. }
                | Progress::Settled { .. } => self.pause().await?,
            }
            self.check_majority(&members).await?;
        }
        Ok(Awaited::Applied)
    }

    /// Returns the progress of a change whose id the node does not know. Another change may have
    /// the same effect.
    fn progress_by_layout(&self, members: &Members, change: &NewChange) -> Progress {
        let Some(view) = &members.view else { return Progress::Unknown };
        let command = change.change.command();
        if let Some(next) = view.next {
            members.progress_towards(next)
        } else if self.fulfils(members, change) {
            Progress::Done { layout: view.layout }
        } else if matches!(command, Some(Command::Leave(node)) if members.drains(node.0)) {
            Progress::Draining
        } else {
            Progress::Unknown
        }
    }

    /// Like [`Members::fulfils`], but a layout from before this command proves nothing.
    fn fulfils(&self, members: &Members, change: &NewChange) -> bool {
        let oldest = self.before.newest_layout().number();
        members.view.as_ref().is_some_and(|view| view.layout >= oldest) && members.fulfils(change)
    }

    /// Waits until the node that `command` took out, if any, has handed off its data. `remove`
    /// only warns instead, and so does `replace` if that node is down.
    pub(super) async fn await_handoff(&mut self, command: &Command) -> Result<(), Failure> {
        let (Command::Leave(old) | Command::Remove(old) | Command::Replace { old, .. }) = command
        else {
            return Ok(());
        };
        // Its successor may have the same name.
        let row = self.before.members.row(old.0);
        let name =
            row.map_or(old.to_string(), |row| format!("{} ({old}, at {})", row.name, row.address));
        loop {
            let members = self.poll().await?;
            if self.is_forgotten(&members, *old) {
                self.show(format_args!("done: the cluster no longer needs the disk of {name}"));
                return Ok(());
            }

            let skips_handoff = matches!(command, Command::Remove(_))
                || matches!(command, Command::Replace { .. })
                    && is_down(&members, old.0, &self.flags.target).await?;
            if skips_handoff {
                output::warning(format_args!(
                    "{name} has not handed off its data, so its disk counts as lost until \
                     `cartwheel wait` succeeds; erase neither it nor another disk before then. If \
                     it cannot return, run `cartwheel member forget {old} --accept-loss`"
                ));
                return Ok(());
            }

            self.show(members.draining_text(old.0));
            self.pause().await?;
            self.check_majority(&members).await?;
        }
    }

    fn is_forgotten(&self, members: &Members, node: NodeId) -> bool {
        members.row(node.0).is_some_and(|row| row.status == "removed")
            || self.fulfils(members, &NewChange::of(Command::Forget(node)))
    }

    /// Fetches the cluster's state, and retries while no node responds.
    async fn poll(&mut self) -> Result<Members, Failure> {
        loop {
            match self.client.members(self.flags.target.timeout).await {
                Ok(members) => return Ok(members),
                Err(error) => self.show(error),
            }
            self.pause().await?;
        }
    }

    /// Prints a line of progress, unless it repeats the last one.
    pub(super) fn show(&mut self, progress: impl ToString) {
        let line = progress.to_string();
        if line == self.shown {
            return;
        }
        if self.flags.target.json {
            output::line(json!({ "progress": line }));
        } else {
            output::line(&line);
        }
        self.shown = line;
    }

    /// Waits for the next poll. Fails if the time has run out.
    async fn pause(&self) -> Result<(), Failure> {
        if Instant::now() >= self.deadline {
            let state = if self.shown.is_empty() { "staged" } else { &self.shown };
            let advice =
                format!("the change continues in the background; to follow it, {}", self.repeat);
            return Err(Failure::new(Exit::Unknown, format!("timed out ({state}); {advice}")));
        }
        tokio::time::sleep(POLL_EVERY).await;
        Ok(())
    }

    /// Fails if a majority is down, which the failure detector may have noticed only now.
    async fn check_majority(&self, members: &Members) -> Result<(), Failure> {
        let Some(why) = no_majority(members, &self.flags.target).await? else { return Ok(()) };
        let pending = "the change stays pending, and continues if a majority returns";
        Err(Failure::new(Exit::Unknown, format!("{why}; {pending}")))
    }
}

/// Returns the first of `changes` that is refused, unless an equal change is about to do its work.
fn find_refused<'a>(members: &'a Members, changes: &[NewChange]) -> Option<&'a StagedSeen> {
    let is_next = |text: &str| {
        members.staged.iter().any(|it| it.text == text && it.disposition == Disposition::Next)
    };
    members.staged.iter().find(|staged| {
        staged.disposition == Disposition::Refused
            && changes.iter().any(|change| change.id == staged.id)
            && !is_next(&staged.text)
    })
}

/// Returns the advice to repeat a command with ids, since a new node may have taken a name by then.
fn repeat_advice(changes: &[StagedChange]) -> String {
    let nodes = changes.iter().filter_map(StagedChange::command).flat_map(Command::nodes);
    let ids: Vec<String> = nodes.map(|node| node.to_string()).collect();
    match &ids[..] {
        [] => "repeat the command".to_owned(),
        [id] => format!("repeat the command with the node id {id}"),
        ids => format!("repeat the command with the node ids {}", ids.join(" ")),
    }
}
