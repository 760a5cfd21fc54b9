//! Membership changes: staged until a node accepts them, then tracked until they complete.
//!
//! A change is complete once the current layout reflects it. A poll cannot miss that, because no
//! fault takes a node out before the change that adds it is complete.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_protocol::{
    id::NodeId,
    ring::{Command, Member},
    view::View,
};

use crate::cluster_api::LayoutChange;

/// The time between two attempts to stage a change.
const STAGE_EVERY: Duration = Duration::from_secs(1);

/// All membership changes that were begun, in that order.
#[derive(Debug, Default)]
pub struct Changes {
    all: Vec<Change>,
    view: Option<Arc<View>>,
    last_id: u128,
    /// How often a change was lost with the only nodes that knew it.
    staged_again: u64,
    /// How often the cluster gave a change up.
    staged_with_new_id: u64,
}

/// Who stages a change, and how.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stager {
    /// The node that it makes a member.
    Node,
    /// The operator, perhaps with `--accept-loss`.
    Operator { accept_loss: bool },
}

#[derive(Debug)]
struct Change {
    command: Command,
    stager: Stager,
    id: u128,
    /// The time and the outcome of the last attempt to stage it.
    attempt: Option<(Duration, Result<(), String>)>,
    is_complete: bool,
    progress: LayoutChange,
}

impl Changes {
    /// Begins a change. A node stages its own join, and the operator all else.
    pub(super) fn begin(&mut self, command: Command) {
        let is_join = matches!(command, Command::Join(_));
        let stager = if is_join { Stager::Node } else { Stager::Operator { accept_loss: false } };
        self.add(command, stager);
    }

    /// Begins the changes by which `new` replaces `old`, which is then forgotten.
    pub(super) fn replace(&mut self, old: NodeId, new: Member, stager: Stager) {
        self.add(Command::Replace { old, new }, stager);
        self.begin(Command::Forget(old));
    }

    /// Adds a change, unless an equal one is pending.
    fn add(&mut self, command: Command, stager: Stager) {
        if self.pending().all(|change| change.command != command) {
            self.last_id += 1;
            self.all.push(Change {
                command,
                stager,
                id: self.last_id,
                attempt: None,
                is_complete: false,
                progress: LayoutChange::default(),
            });
        }
    }

    /// Notes the progress that a view shows.
    pub(super) fn observe(&mut self, view: &Arc<View>, now: Duration) {
        for change in self.all.iter_mut().filter(|change| change.progress.ended.is_none()) {
            if !change.is_complete && is_reflected(view, &change.command) {
                change.is_complete = true;
                let is_moot = matches!(change.command, Command::Weight(node, _)
                    if !view.is_member(node) || !view.change().settled.contains(&change.id));
                change.progress.cutover = (!is_moot).then_some(now);
            }
            let drains = matches!(change.command, Command::Leave(node) if view.lists(node));
            if change.is_complete && !drains {
                change.progress.ended = Some(now);
            }
        }
        self.view = Some(Arc::clone(view));
    }

    /// Returns the changes to stage now, each with its id and whether it accepts a loss: those that
    /// no node knows, because they are new, were refused or given up, or were lost in a crash.
    pub(super) fn due(
        &mut self,
        view: &View,
        now: Duration,
        is_known: impl Fn(u128) -> bool,
    ) -> Vec<(u128, Command, bool)> {
        let mut due = Vec::new();
        for change in self.all.iter_mut().filter(|change| !change.is_complete) {
            let Stager::Operator { accept_loss } = change.stager else { continue };
            // A node can be forgotten only after it has been removed or replaced.
            let is_early = matches!(change.command, Command::Forget(node) if view.is_member(node));
            let was_tried = change.attempt.as_ref().is_some_and(|(at, _)| now < *at + STAGE_EVERY);
            let is_under_way = view.change().commands.iter().any(|staged| staged.id == change.id);
            if is_early || was_tried || is_under_way || is_known(change.id) {
                continue;
            }

            if view.change().settled.contains(&change.id) {
                self.staged_with_new_id += 1;
                self.last_id += 1;
                change.id = self.last_id;
            } else if let Some((_, Ok(()))) = change.attempt {
                self.staged_again += 1;
            }
            due.push((change.id, change.command.clone(), accept_loss));
        }
        due
    }

    /// Notes an attempt to stage a change.
    pub(super) fn note_attempt(&mut self, id: u128, now: Duration, outcome: Result<(), String>) {
        if let Some(change) = self.all.iter_mut().find(|change| change.id == id) {
            change.attempt = Some((now, outcome));
        }
    }

    /// The view of the last poll.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.view.as_ref()
    }

    /// Whether a pending change makes this node a member.
    pub(super) fn adds(&self, node: NodeId) -> bool {
        self.pending().any(|change| {
            matches!(&change.command, Command::Join(new) | Command::Replace { new, .. }
                if new.id == node)
        })
    }

    /// Whether the operator stages this node as a replacement, and that is pending.
    pub fn awaits_replacement_by(&self, node: NodeId) -> bool {
        self.pending().any(|change| {
            change.stager != Stager::Node
                && matches!(&change.command, Command::Replace { new, .. } if new.id == node)
        })
    }

    /// Returns the number of pending changes that take a member away.
    pub(super) fn shrinking(&self) -> usize {
        let commands = self.pending().map(|change| &change.command);
        commands.filter(|command| matches!(command, Command::Leave(_) | Command::Remove(_))).count()
    }

    /// Whether all changes have ended, including the drains of leaving nodes.
    pub fn have_ended(&self) -> bool {
        self.all.iter().all(|change| change.progress.ended.is_some())
    }

    /// Describes each pending change.
    pub fn waits_for(&self) -> Vec<String> {
        let sentence = |Change { command, attempt, .. }: &Change| match attempt {
            Some((_, Err(why))) => format!("not yet done: {command} ({why})"),
            Some((_, Ok(()))) | None => format!("not yet done: {command}"),
        };
        self.pending().map(sentence).collect()
    }

    /// Returns the progress of every change that moves data.
    pub fn progress(&self) -> Vec<LayoutChange> {
        let counted = self.all.iter().filter(|change| counter(&change.command).is_some());
        counted.map(|change| change.progress).collect()
    }

    /// Counts the completed changes by kind, those that were staged again, and the `reap_rounds`.
    pub fn completed(&self, reap_rounds: u64) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::from([
            ("wishes-staged-again", self.staged_again),
            ("wished-anew", self.staged_with_new_id),
        ]);
        let complete = self.all.iter().filter(|change| change.is_complete);
        for name in complete.filter_map(|change| counter(&change.command)) {
            *counts.entry(name).or_default() += 1;
        }
        counts.extend((reap_rounds > 0).then_some(("reap-rounds-completed", reap_rounds)));
        counts
    }

    fn pending(&self) -> impl Iterator<Item = &Change> {
        self.all.iter().filter(|change| !change.is_complete)
    }
}

/// Returns the name under which a completed change is counted, if it moves data.
#[expect(clippy::wildcard_enum_match_arm, reason = "of the others, only `Forget` is staged")]
fn counter(command: &Command) -> Option<&'static str> {
    match command {
        Command::Join(_) => Some("joins-completed"),
        Command::Leave(_) => Some("leaves-completed"),
        Command::Remove(_) => Some("removals-completed"),
        Command::Replace { .. } => Some("replaces-completed"),
        Command::Weight(..) => Some("weights-completed"),
        _ => None,
    }
}

/// Whether the current layout reflects a command, or lacks the member whose weight it sets.
#[expect(clippy::wildcard_enum_match_arm, reason = "the operator stages no other command")]
fn is_reflected(view: &View, command: &Command) -> bool {
    let layout = view.layout();
    match command {
        Command::Join(new) => layout.member(new.id).is_some(),
        Command::Leave(node) | Command::Remove(node) => !view.is_member(*node),
        Command::Replace { old, new } => !view.is_member(*old) && layout.lists(new.id),
        Command::Forget(node) => !view.lists(*node),
        Command::Weight(node, weight) => view
            .layouts()
            .all(|layout| layout.member(*node).is_none_or(|member| member.weight == *weight)),
        _ => unreachable!("the operator does not stage {command}"),
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        bucket::Bucket,
        id::Zone,
        key::Partitions,
        ring::{Layout, Staged, StagedChange},
        view,
    };

    use super::*;

    const LEAVE: Command = Command::Leave(NodeId(2));
    const FORGET: Command = Command::Forget(NodeId(2));

    fn member(id: u64) -> Member {
        let name = format!("n{id}").into();
        let address = format!("127.0.0.1:{id}").into();
        Member { id: NodeId(id), name, address, zone: Zone("z1".into()), weight: 1 }
    }

    fn four_members() -> View {
        let partitions = Partitions::new(8).expect("a power of two");
        let layout = Layout::form((1..=4).map(member), partitions, Bucket::built_in());
        View::new(Arc::new(layout.expect("a layout")))
    }

    /// Returns the view in which a command with this id is under way.
    fn joint(view: &View, id: u128, command: &Command) -> View {
        let next = view.layout().step(std::slice::from_ref(command), false).expect("it is allowed");
        let change =
            StagedChange::Change { command: command.clone(), accept_loss: false, force: true };
        let commands = [Staged { id, base: 1, change }].into();
        let change = view::Change { commands, settled: [id].into(), ..Default::default() };
        view.joint(1, Arc::new(next), change, view.reaped())
    }

    fn after(view: &View, id: u128, command: &Command) -> View {
        joint(view, id, command).finished().expect("it is a joint view")
    }

    /// Polls at this second, and returns the ids that are staged and then accepted.
    fn poll(changes: &mut Changes, view: &View, second: u64, is_known: bool) -> Vec<u128> {
        let now = Duration::from_secs(second);
        changes.observe(&Arc::new(view.clone()), now);
        let due = changes.due(view, now, |_| is_known);
        due.iter().for_each(|(id, ..)| changes.note_attempt(*id, now, Ok(())));
        due.into_iter().map(|(id, ..)| id).collect()
    }

    #[test]
    fn replaced_node_is_forgotten_only_afterwards_and_its_successor_stages_for_itself() {
        let mut changes = Changes::default();
        changes.replace(NodeId(2), member(5), Stager::Node);
        let before = four_members();
        assert_eq!(poll(&mut changes, &before, 0, false), []);
        assert!(changes.adds(NodeId(5)) && changes.waits_for().len() == 2);

        let replaced = after(&before, 9, &Command::Replace { old: NodeId(2), new: member(5) });
        assert_eq!(poll(&mut changes, &replaced, 1, false), [2]);
        assert!(!changes.adds(NodeId(5)) && changes.completed(0)["replaces-completed"] == 1);
        assert_eq!(poll(&mut changes, &after(&replaced, 2, &FORGET), 2, false), []);
        assert!(changes.have_ended());
    }

    #[test]
    fn change_is_staged_again_only_if_it_is_lost_or_given_up() {
        let mut changes = Changes::default();
        changes.begin(LEAVE);
        let before = four_members();
        assert_eq!(poll(&mut changes, &before, 0, false), [1]);
        assert_eq!(poll(&mut changes, &before, 0, false), [], "it was just tried");
        assert_eq!(poll(&mut changes, &before, 1, true), [], "a node knows it");
        assert_eq!(poll(&mut changes, &before, 2, false), [1]);
        assert_eq!(poll(&mut changes, &joint(&before, 1, &LEAVE), 3, false), []);
        let given_up = after(&before, 1, &Command::Weight(NodeId(1), 2));
        assert_eq!(poll(&mut changes, &given_up, 4, false), [2]);
        let counts = changes.completed(0);
        assert_eq!((counts["wishes-staged-again"], counts["wished-anew"]), (1, 1));
    }

    #[test]
    fn leave_cuts_over_before_its_drain_ends_and_an_unchanged_weight_never_does() {
        let mut changes = Changes::default();
        changes.begin(LEAVE);
        changes.begin(Command::Weight(NodeId(1), 1));
        let before = four_members();
        poll(&mut changes, &joint(&before, 1, &LEAVE), 0, false);
        assert_eq!(changes.shrinking(), 1);
        let left = after(&before, 1, &LEAVE);
        assert_eq!(poll(&mut changes, &left, 1, false), []);
        assert!(changes.shrinking() == 0 && !changes.have_ended());
        poll(&mut changes, &after(&left, 9, &FORGET), 2, false);

        let [cutover, ended] = [1, 2].map(|second| Some(Duration::from_secs(second)));
        assert_eq!(changes.progress()[0], LayoutChange { cutover, ended });
        assert_eq!(changes.progress()[1].cutover, None);
    }
}
