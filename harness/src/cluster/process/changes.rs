//! Membership changes: staged until a node accepts them, then tracked until they complete.
//!
//! An accepted change is the cluster's responsibility. It is staged again only if the cluster may
//! legitimately have lost it, and each such case is counted. Retrying every slow change would hide
//! a cluster that drops changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use cartwheel_campaign::{cluster_api::LayoutChange, fault::NodeNumber};
use cartwheel_client::{
    NodeId,
    members::{Command, Members, NewChange, StagedChange},
};
use uuid::Uuid;

/// The time between two attempts to stage a change that no node took.
const STAGE_EVERY: Duration = Duration::from_secs(1);
/// How long a change may be settled without being carried out before it is staged again.
const NEW_ID_AFTER: Duration = Duration::from_secs(5);

/// All changes that were begun and are not completed.
#[derive(Debug, Default)]
pub struct Changes {
    pending: Vec<Change>,
    /// The progress of every counted change, including the completed ones.
    progress: Vec<LayoutChange>,
    completed: BTreeMap<&'static str, u64>,
    /// The nodes that are replaced with `--accept-loss`.
    lost: BTreeSet<NodeId>,
    staged_again: u64,
    staged_with_new_id: u64,
}

/// A run of a node. While the one that took a staged change goes on, the node knows the change and
/// tells others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NodeRun {
    /// The node's slot.
    pub slot: NodeNumber,
    /// The id of its process.
    pub pid: u32,
}

/// One membership change.
#[derive(Debug)]
struct Change {
    change: Command,
    id: u128,
    accept_loss: bool,
    /// The name under which its completion is counted.
    counts_as: Option<&'static str>,
    /// Its index in [`Changes::progress`], if it is counted.
    progress: Option<usize>,
    /// Whether the node that the change makes a member stages it by itself.
    is_of_node: bool,
    /// The last attempt to stage it.
    tried: Option<Instant>,
    /// The run that took it; `None` until there is one.
    taker: Option<NodeRun>,
    /// The time since which it has been settled without being carried out.
    given_up: Option<Instant>,
    /// Why the last attempt failed.
    refused: Option<String>,
}

/// The cluster as the node with the newest view knows it.
#[derive(Clone, Copy, Debug)]
pub struct NewestView<'a>(&'a Members);

impl<'a> NewestView<'a> {
    /// The newest of what these nodes know; `None` if none has a view.
    pub fn of(reports: &'a [Members]) -> Option<Self> {
        let age = |members: &&Members| {
            members.view.as_ref().map(|view| (view.layout, view.next.is_some()))
        };
        reports.iter().filter(|members| members.view.is_some()).max_by_key(age).map(Self)
    }

    /// Whether a layout of the view lists this node as a member.
    pub fn lists(self, node: u64) -> bool {
        self.0.lists(node)
    }

    /// Whether the node was a member and still drains.
    pub fn drains(self, node: u64) -> bool {
        self.0.drains(node)
    }

    /// Whether no change is in progress.
    pub fn is_single(self) -> bool {
        self.0.view.as_ref().is_some_and(|view| view.next.is_none())
    }

    fn is_on_its_way(self, id: u128) -> bool {
        let in_progress = self.0.view.as_ref().is_some_and(|view| view.in_progress.contains(&id));
        in_progress || self.0.staged.iter().any(|staged| staged.id == id)
    }

    fn is_settled(self, id: u128) -> bool {
        self.0.view.as_ref().is_some_and(|view| view.settled.contains(&id))
    }

    /// Whether the current layout includes a change. A drain or the next change may be under way.
    fn has_cut_over(self, change: &Change) -> bool {
        let Some(view) = &self.0.view else { return false };
        if let Command::Join(new) | Command::Replace { new, .. } = &change.change {
            view.voters.contains(&new.id.0)
        } else if let Command::Leave(node) | Command::Remove(node) = &change.change {
            !view.voters.contains(&node.0) && !self.lists(node.0)
        } else if let Command::Weight(node, weight) = &change.change {
            self.is_settled(change.id)
                && !self.is_on_its_way(change.id)
                && self.0.row(node.0).is_some_and(|row| row.weight == Some(*weight))
        } else {
            false
        }
    }

    /// Whether a change needs no more waiting: it is fulfilled, or its member is gone.
    fn is_over(self, change: &NewChange) -> bool {
        let has_gone = matches!(
            change.change.command(),
            Some(Command::Weight(node, _) | Command::Zone(node, _) | Command::Address(node, _))
                if self.is_single() && !self.lists(node.0)
        );
        has_gone || self.0.fulfils(change)
    }
}

impl Changes {
    /// Begins a change. Its completion is counted as `counts_as`, if there is such a name.
    pub fn begin(&mut self, change: Command, counts_as: Option<&'static str>) {
        self.add(change, counts_as, false);
    }

    /// Follows a change that the node which it makes a member stages by itself.
    pub fn expect(&mut self, change: Command, counts_as: &'static str) {
        self.add(change, Some(counts_as), true);
    }

    /// Accepts the loss of a node's data in any later change that replaces it.
    pub fn declare_lost(&mut self, node: NodeId) {
        self.lost.insert(node);
    }

    fn add(&mut self, change: Command, counts_as: Option<&'static str>, is_of_node: bool) {
        let accept_loss =
            matches!(&change, Command::Replace { old, .. } if self.lost.contains(old));
        let progress = counts_as.and(Some(self.progress.len()));
        if progress.is_some() {
            self.progress.push(LayoutChange::default());
        }
        self.pending.push(Change {
            progress,
            change,
            accept_loss,
            id: Uuid::new_v4().as_u128(),
            counts_as,
            is_of_node,
            tried: None,
            taker: None,
            given_up: None,
            refused: None,
        });
    }

    /// Whether all changes are completed.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether an equal change was begun and is not completed.
    pub fn has(&self, change: &Command) -> bool {
        self.pending.iter().any(|pending| pending.change == *change)
    }

    /// Whether the operator has staged this node as a replacement, and that is not completed.
    pub fn awaits_replacement_by(&self, node: u64) -> bool {
        self.pending.iter().any(|pending| {
            !pending.is_of_node
                && matches!(&pending.change, Command::Replace { new, .. } if new.id.0 == node)
        })
    }

    /// The number of pending changes that take a member away.
    pub fn shrinking(&self) -> usize {
        let shrinks =
            |change: &&Change| matches!(change.change, Command::Leave(_) | Command::Remove(_));
        self.pending.iter().filter(shrinks).count()
    }

    /// Counts of completed changes by name. Beside them: how many changes were staged again because
    /// the node that took them ended before any other knew them, and how many were staged again
    /// because an amended change gave them up.
    pub fn completed(&self) -> BTreeMap<&'static str, u64> {
        let again =
            [("wishes-staged-again", self.staged_again), ("wished-anew", self.staged_with_new_id)];
        self.completed.clone().into_iter().chain(again).collect()
    }

    /// The changes that are not completed yet, in sentences.
    pub fn waits_for(&self) -> Vec<String> {
        let sentence = |change: &Change| {
            let why = change.refused.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            let name = change.counts_as.unwrap_or("forgotten");
            format!("not yet {name}: {}{why}", change.change)
        };
        self.pending.iter().map(sentence).collect()
    }

    /// The progress of every change that moves data, in the order in which they began.
    pub fn progress(&self) -> &[LayoutChange] {
        &self.progress
    }

    /// Notes the changes that have taken effect or are complete at the cluster's time `now`.
    pub fn note_progress(&mut self, view: NewestView<'_>, now: Duration) {
        for change in &self.pending {
            let Some(index) = change.progress else { continue };
            if view.has_cut_over(change) {
                self.progress[index].cutover.get_or_insert(now);
            }
            if view.is_over(&change.to_stage()) {
                self.progress[index].ended = Some(now);
            }
        }
    }

    /// Removes the completed changes, and returns the changes that are to be staged now. `runs`
    /// tells whether a run of a node still goes on.
    pub fn due(
        &mut self,
        view: NewestView<'_>,
        now: Instant,
        runs: impl Fn(NodeRun) -> bool,
    ) -> Vec<NewChange> {
        let completed = &mut self.completed;
        self.pending.retain(|change| {
            let is_completed = view.is_over(&change.to_stage());
            if let (true, Some(name)) = (is_completed, change.counts_as) {
                *completed.entry(name).or_default() += 1;
            }
            !is_completed
        });
        let mut due = Vec::new();
        for change in &mut self.pending {
            match change.next(view, now, &runs) {
                Next::Wait => continue,
                Next::Stage => {}
                Next::StageAgain => self.staged_again += 1,
                Next::StageWithNewId => self.staged_with_new_id += 1,
            }
            (change.tried, change.taker) = (Some(now), None);
            due.push(change.to_stage());
        }
        due
    }

    /// Notes the run that took a change, or why none did.
    pub fn note_staged(&mut self, id: u128, staged: Result<NodeRun, String>) {
        if let Some(change) = self.pending.iter_mut().find(|change| change.id == id) {
            (change.taker, change.refused) = match staged {
                Ok(taker) => (Some(taker), None),
                Err(why) => (None, Some(why)),
            };
        }
    }
}

/// The next step for a change.
enum Next {
    /// It is on its way, or it is too early.
    Wait,
    /// No node has taken it yet.
    Stage,
    /// The node that took it ended before any other knew of it.
    StageAgain,
    /// The cluster gave it up.
    StageWithNewId,
}

impl Change {
    fn next(&mut self, view: NewestView<'_>, now: Instant, runs: impl Fn(NodeRun) -> bool) -> Next {
        // Only a former member can be forgotten: it is one once it was removed or replaced.
        let is_early = matches!(self.change, Command::Forget(node) if !view.drains(node.0));
        let is_late = matches!(self.change, Command::Leave(node) if view.drains(node.0));
        if self.is_of_node || view.is_on_its_way(self.id) || is_early || is_late {
            return Next::Wait;
        }
        if view.is_settled(self.id) {
            let since = *self.given_up.get_or_insert(now);
            if now.duration_since(since) < NEW_ID_AFTER {
                return Next::Wait;
            }
            (self.id, self.given_up) = (Uuid::new_v4().as_u128(), None);
            return Next::StageWithNewId;
        }
        match (self.taker, self.tried) {
            (Some(taker), _) if runs(taker) => Next::Wait,
            (Some(_), _) => Next::StageAgain,
            (None, Some(last)) if now.duration_since(last) < STAGE_EVERY => Next::Wait,
            (None, _) => Next::Stage,
        }
    }

    fn to_stage(&self) -> NewChange {
        let command = self.change.clone();
        let change = StagedChange::Change { command, accept_loss: self.accept_loss, force: true };
        NewChange { id: self.id, change, skips_disk_check: true }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use cartwheel_campaign::fault::NodeNumber;
    use cartwheel_client::{
        NodeId, Zone,
        members::{Command, Member, MemberStatus, Members, ViewSeen},
    };

    use super::{Changes, LayoutChange, NEW_ID_AFTER, NewestView, NodeRun, STAGE_EVERY};

    /// Layout `layout` with these members, and those that drain.
    fn report(layout: u64, members: &[u64], draining: &[u64]) -> Members {
        let row =
            |node: &u64| MemberStatus { node: *node, weight: Some(1), ..MemberStatus::default() };
        let view = ViewSeen { layout, draining: draining.to_vec(), ..ViewSeen::default() };
        Members { rows: members.iter().map(row).collect(), view: Some(view), ..Members::default() }
    }

    /// A run that goes on, and one that has ended.
    const RUNS: NodeRun = NodeRun { slot: NodeNumber(0), pid: 10 };
    const ENDED: NodeRun = NodeRun { slot: NodeNumber(0), pid: 9 };

    fn staged(changes: &mut Changes, members: &Members, now: Instant) -> Vec<Command> {
        let reports = [Members::default(), members.clone()];
        let view = NewestView::of(&reports).expect("one has a view");
        let due = changes.due(view, now, |taker| taker == RUNS);
        due.iter().map(|new| new.change.command().expect("no withdrawal").clone()).collect()
    }

    #[test]
    fn the_newest_view_counts() {
        let mut joint = report(3, &[1], &[]);
        joint.view.as_mut().expect("a view").next = Some(4);
        let reports = [report(3, &[1, 2], &[]), joint, Members::default()];
        let view = NewestView::of(&reports).expect("two have views");
        assert!(!view.is_single() && view.lists(1) && !view.lists(2));
        assert!(NewestView::of(&[Members::default()]).is_none());
    }

    #[test]
    fn a_removed_node_is_forgotten_only_after_it_was_removed() {
        let mut changes = Changes::default();
        let now = Instant::now();
        changes.begin(Command::Remove(NodeId(2)), Some("removals-completed"));
        changes.begin(Command::Forget(NodeId(2)), None);
        let before = report(1, &[1, 2], &[]);
        assert_eq!(staged(&mut changes, &before, now), [Command::Remove(NodeId(2))]);
        assert_eq!(staged(&mut changes, &before, now), [], "it was just tried");
        assert_eq!(staged(&mut changes, &before, now + STAGE_EVERY), [Command::Remove(NodeId(2))]);
        let after = report(2, &[1, 2], &[2]);
        assert_eq!(staged(&mut changes, &after, now), [Command::Forget(NodeId(2))]);
        assert_eq!(changes.completed()["removals-completed"], 1);
        assert_eq!(changes.waits_for().len(), 1);
        assert_eq!(staged(&mut changes, &report(3, &[1], &[]), now), []);
        assert!(changes.is_empty());
    }

    #[test]
    fn a_node_that_left_again_between_two_polls_has_joined() {
        let mut changes = Changes::default();
        let now = Instant::now();
        let member = |node| Member {
            id: NodeId(node),
            name: "n3".into(),
            address: "127.0.0.1:9".into(),
            zone: Zone("z1".into()),
            weight: 1,
        };
        changes
            .begin(Command::Replace { old: NodeId(2), new: member(3) }, Some("replaces-completed"));
        changes.begin(Command::Join(member(4)), Some("joins-completed"));
        let mut members = report(3, &[1, 3], &[3]);
        assert_eq!(staged(&mut changes, &members, now).len(), 1, "the join is yet to come");
        members.rows.push(MemberStatus {
            node: 4,
            status: "removed".to_owned(),
            ..MemberStatus::default()
        });
        staged(&mut changes, &members, now);
        assert!(changes.is_empty());
        assert_eq!(changes.completed().values().sum::<u64>(), 2);
    }

    #[test]
    fn an_accepted_change_is_restaged_only_if_its_node_exits_before_gossiping_it() {
        let mut changes = Changes::default();
        let now = Instant::now();
        let before = report(1, &[1, 2], &[]);
        let later = now + 2 * STAGE_EVERY;
        changes.begin(Command::Leave(NodeId(2)), Some("leaves-completed"));
        assert_eq!(staged(&mut changes, &before, now), [Command::Leave(NodeId(2))]);
        let id = changes.pending[0].id;
        changes.note_staged(id, Err("nobody answers".into()));
        assert_eq!(
            staged(&mut changes, &before, later),
            [Command::Leave(NodeId(2))],
            "nobody took it"
        );
        changes.note_staged(id, Ok(RUNS));
        assert_eq!(staged(&mut changes, &before, later + 2 * STAGE_EVERY), [], "it was taken");
        assert_eq!(changes.completed()["wishes-staged-again"], 0);
        changes.note_staged(id, Ok(ENDED));
        assert_eq!(staged(&mut changes, &before, later), [Command::Leave(NodeId(2))]);
        assert_eq!((changes.completed()["wishes-staged-again"], changes.pending[0].id), (1, id));
    }

    #[test]
    fn a_change_that_a_node_stages_by_itself_is_only_followed() {
        let mut changes = Changes::default();
        let now = Instant::now();
        changes.expect(Command::Remove(NodeId(2)), "removals-completed");
        assert_eq!(staged(&mut changes, &report(1, &[1, 2], &[]), now), []);
        assert_eq!(changes.waits_for().len(), 1);
        assert_eq!(staged(&mut changes, &report(2, &[1], &[]), now), []);
        assert_eq!(changes.completed()["removals-completed"], 1);
    }

    #[test]
    fn a_running_change_is_awaited_and_an_abandoned_one_is_restaged() {
        let mut changes = Changes::default();
        let now = Instant::now();
        changes.begin(Command::Leave(NodeId(2)), Some("leaves-completed"));
        assert_eq!(changes.shrinking(), 1);
        let id = changes.pending[0].id;
        let mut members = report(1, &[1, 2], &[]);
        members.view.as_mut().expect("a view").in_progress = vec![id];
        members.view.as_mut().expect("a view").next = Some(2);
        assert_eq!(staged(&mut changes, &members, now), []);
        let view = members.view.as_mut().expect("a view");
        (view.next, view.in_progress, view.settled) = (None, vec![], vec![id]);
        assert_eq!(staged(&mut changes, &members, now), [], "it may be draining next");
        let later = now + NEW_ID_AFTER + Duration::from_millis(1);
        assert_eq!(staged(&mut changes, &members, later), [Command::Leave(NodeId(2))]);
        assert_ne!(changes.pending[0].id, id);
        assert_eq!(changes.completed()["wished-anew"], 1);
        assert_eq!(staged(&mut changes, &report(2, &[1], &[2]), later), [], "it drains");
        assert_eq!(staged(&mut changes, &report(3, &[1], &[]), later), []);
        assert_eq!(changes.completed()["leaves-completed"], 1);
    }

    #[test]
    fn a_leave_cuts_over_before_its_drain_ends_and_an_unchanged_weight_never_does() {
        let mut changes = Changes::default();
        changes.begin(Command::Leave(NodeId(2)), Some("leaves-completed"));
        changes.begin(Command::Weight(NodeId(1), 1), Some("weights-completed"));
        let mut joint = report(1, &[1, 2], &[2]);
        joint.view.as_mut().expect("a view").voters = vec![1, 2];
        for (second, members) in (0..).zip([joint, report(2, &[1], &[2]), report(3, &[1], &[])]) {
            changes.note_progress(NewestView(&members), Duration::from_secs(second));
        }
        let [cutover, ended] = [1, 2].map(|second| Some(Duration::from_secs(second)));
        assert_eq!(changes.progress()[0], LayoutChange { cutover, ended });
        assert_eq!(changes.progress()[1].cutover, None);
    }
}
