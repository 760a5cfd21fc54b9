//! Checks of membership changes: a node keeps the changes that it has accepted, a view keeps the
//! nodes that may hold data, a vanished successor evicts nobody, and the failure detector follows a
//! node's own observations.

use std::{collections::BTreeSet, sync::Arc};

use cartwheel_driver::control::staging::{self, Plan, Refusal};
use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    bucket::RestoreId,
    id::NodeId,
    membership::{
        Decree, Disposition, Evidence, MemberInput, MemberMessage, Membership, Proposal, Staged,
        StagedChange, Status, auto_successor, conditional_id,
    },
    ring::{Command, Layout},
    view::{Change, View},
};

use super::Checks;

/// Ghost state: the history of the nodes that views have listed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listings {
    /// The outcome of the latest decree.
    latest: Option<Arc<View>>,
    /// The nodes that have been dropped from the view.
    forgotten: BTreeSet<NodeId>,
}

impl Checks<'_> {
    /// Checks that a node is dropped from the view only by a finished `Forget` command.
    pub(crate) fn check_listed(&mut self, view: &Arc<View>) {
        let latest = &mut self.ghost.listings.latest;
        if latest.as_ref().is_some_and(|latest| latest.id().epoch() >= view.id().epoch()) {
            return;
        }
        let Some(before) = latest.replace(view.clone()) else { return };
        for node in before.listed().into_iter().filter(|node| !view.lists(*node)) {
            self.ghost.listings.forgotten.insert(node);
            let forgets = |staged: &Staged| staged.change.command() == Some(&Command::Forget(node));
            if view.next().is_some() || !before.change().commands.iter().any(forgets) {
                let why = format!(
                    "{} lists {node} and {} does not, although no change has forgotten it.",
                    before.id(),
                    view.id()
                );
                self.report_violation(Property::NodesStayListed, why);
            }
        }
    }

    /// Checks the driver's verdict on an operator's changes.
    pub(crate) fn check_staging(
        &mut self,
        host: usize,
        changes: &[(u128, StagedChange)],
        verdict: &Result<Plan, Refusal>,
    ) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let expected = allowed(at.id(), &process.membership, changes);
        if verdict.as_ref().ok().map(|plan| &plan.new) != expected.as_ref() {
            let does = if verdict.is_ok() { "stages" } else { "refuses" };
            let changes: Vec<String> = changes.iter().map(|(_, it)| it.to_string()).collect();
            let why = format!("{} wrongly {does} {}.", at.id(), changes.join(", "));
            self.report_violation(Property::AcceptedChangesAreKept, why);
        }
    }

    /// Asks a node's driver about changes that simulated operators rarely try.
    pub(crate) fn probe_staging(&mut self, host: usize, view: &View) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let [first, .., last] = view.layout().members() else { return };
        let change =
            |command, accept_loss| StagedChange::Change { command, accept_loss, force: true };
        let room = Staged::MAX.saturating_sub(process.membership.staged().count()) as u128;
        for changes in [
            vec![(0, change(Command::Remove(last.id), true))],
            vec![(0, change(Command::Replace { old: first.id, new: last.clone() }, false))],
            (0..=room).map(|id| (u128::MAX - id, StagedChange::Withdraw(0))).collect(),
        ] {
            let verdict = staging::check(at.id(), &process.membership, changes.clone());
            self.check_staging(host, &changes, &verdict);
        }
    }

    /// Checks that a node would not close a bucket that is in another state than the restore
    /// expects (rule I5). No simulated operator restores a backup.
    pub(crate) fn probe_condition(&mut self, host: usize, view: &View) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let Some(bucket) = view.layout().live_buckets().next() else { return };
        // The adversary's commands use only smaller ids.
        let id = conditional_id(u128::MAX, RestoreId::new(2));
        let command =
            Command::BucketRestore { name: bucket.name.clone(), restore: RestoreId::new(3) };
        let change = StagedChange::Change { command, accept_loss: false, force: true };
        let staged = Staged { id, base: view.layout().number(), change };

        let Some(preview) = process.membership.preview(&[staged]) else { return };
        if let [(staged, Disposition::Next)] = &preview.dispositions[..] {
            let why = format!("{} would apply {staged}, which expects another restore.", at.id());
            self.report_violation(Property::InadmissibleInputIsRefused, why);
        }
    }

    /// Records a change that a node is about to accept from an operator.
    pub(crate) fn note_accepted(&mut self, host: usize, input: &MemberInput) {
        if let MemberInput::Stage(staged) = input
            && let Some(process) = &self.hosts[host].process
            && process.membership.staged().count() < Staged::MAX
        {
            self.ghost.processes[host].accepted.push(staged.clone());
        }
    }

    /// Checks that a node drops an accepted change only if it is settled, expired or redundant.
    pub(crate) fn check_accepted(&mut self, host: usize) {
        let node = self.hosts[host].id();
        let Some(process) = &self.hosts[host].process else { return };
        let membership = &process.membership;
        let is_dropped = |change: &mut Staged| membership.staged().all(|of| of.id != change.id);
        let dropped: Vec<Staged> =
            self.ghost.processes[host].accepted.extract_if(.., is_dropped).collect();
        let is_lost = |staged: &Staged| {
            membership.view().is_none_or(|view| !self.ghost.listings.is_complete(view, staged))
        };
        if let Some(lost) = dropped.into_iter().find(is_lost) {
            let why = format!(
                "{node} has accepted {lost} and dropped it, although it is neither carried out nor \
                 withdrawn."
            );
            self.report_violation(Property::AcceptedChangesAreKept, why);
        }
    }

    /// Checks that a node's failure detector agrees with the evidence that it has just handled.
    pub(crate) fn check_suspicion(&mut self, host: usize, evidence: Evidence) {
        let Some(process) = &self.hosts[host].process else { return };
        let (peer, has_failed) = match evidence {
            Evidence::Silent(peer) | Evidence::Closed(peer) => (peer, true),
            Evidence::Responded(peer) | Evidence::Opened(peer) => (peer, false),
        };
        if process.membership.suspected().contains(&peer) != has_failed {
            let node = self.hosts[host].id();
            let opinion = if has_failed { "does not suspect" } else { "still suspects" };
            let why = format!("{node} observes \"{evidence}\" and {opinion} {peer}.");
            self.report_violation(Property::SuspicionFollowsEvidence, why);
        }
    }

    /// Checks that a node proposes a new automatic replacement only if it suspected the old member,
    /// and not the successor, when the ballot began. A proposal that an earlier vote binds is
    /// exempt: it may have been decided.
    pub(crate) fn check_successors(&mut self, host: usize, message: &MemberMessage) {
        let MemberMessage::Accept(.., Proposal { decree, is_bound: false }) = message else {
            return;
        };
        let Decree::Joint { commands, .. } = decree else { return };
        let Some(process) = &self.hosts[host].process else { return };
        let Some(view) = process.membership.view() else { return };

        let added = commands.iter().filter(|staged| !view.change().settled.contains(&staged.id));
        let suspected = &self.ghost.processes[host].suspected_at_ballot;
        let mut replacements = added.filter_map(|staged| {
            let Command::Replace { old, .. } = staged.change.command()? else { return None };
            Some((*old, auto_successor(staged)?))
        });
        if let Some((old, new)) =
            replacements.find(|(old, new)| suspected.contains(new) || !suspected.contains(old))
        {
            let node = self.hosts[host].id();
            let suspects = if suspected.contains(&new) { "the former" } else { "neither" };
            let why = format!("{node} proposes that {new} replace {old}, and suspects {suspects}.");
            self.report_violation(Property::VanishedSuccessorsEvictNobody, why);
        }
    }

    pub(super) fn report_violation(&mut self, property: Property, why: String) {
        self.record_violation(Err(Violation { property, about: None, why }));
    }
}

impl Listings {
    /// Whether a staged change is settled, expired or redundant in `view`.
    fn is_complete(&self, view: &View, staged: &Staged) -> bool {
        let settled = &view.change().settled;
        let may_have_expired = settled.len() >= Change::MAX_SETTLED
            && view.layout().number().saturating_sub(staged.base) >= Staged::TOO_OLD;
        let is_redundant = match &staged.change {
            StagedChange::Withdraw(id) => settled.contains(id),
            // The change in progress may finish or be aborted, so check both layouts.
            StagedChange::Change { command, .. } => {
                view.layouts().all(|layout| self.is_redundant(view, layout, command))
            }
        };
        settled.contains(&staged.id) || may_have_expired || is_redundant
    }

    /// Whether `command` would have no effect on `layout`, or its node has permanently left.
    fn is_redundant(&self, view: &View, layout: &Layout, command: &Command) -> bool {
        let has_left = |node: &NodeId| {
            self.forgotten.contains(node) || layout.draining().iter().any(|of| of.id == *node)
        };
        let has_joined = |node: &NodeId| layout.member(*node).is_some() || has_left(node);
        match command {
            Command::Join(new) => has_joined(&new.id),
            Command::Leave(node) | Command::Remove(node) => has_left(node),
            Command::Replace { old, new } => has_left(old) || has_joined(&new.id),
            Command::Upgrade(version) => view.wire_version() >= *version,
            Command::Forget(node) => self.forgotten.contains(node) || !layout.lists(*node),
            Command::Weight(node, weight) => {
                has_left(node) || layout.member(*node).is_some_and(|of| of.weight == *weight)
            }
            Command::Zone(node, zone) => {
                has_left(node) || layout.member(*node).is_some_and(|of| of.zone == *zone)
            }
            Command::Address(node, address) => {
                has_left(node) || layout.member(*node).is_some_and(|of| of.address == *address)
            }
            Command::BucketCreate(bucket) => layout.buckets().contains(bucket),
            Command::BucketSet { name, r, w } => {
                layout.bucket(name).is_some_and(|of| of.r == *r && of.w == *w)
            }
            Command::BucketExpiry { name, after_s } => {
                layout.bucket(name).is_some_and(|bucket| bucket.expire_after_s == *after_s)
            }
            Command::BucketSpread { name, spread } => {
                layout.bucket(name).is_some_and(|bucket| bucket.spread == *spread)
            }
            Command::BucketRestore { name, restore } => {
                layout.bucket(name).is_some_and(|of| of.restore == *restore)
            }
        }
    }
}

/// Returns `changes` as node `me` must stage them, or `None` if it must refuse them.
fn allowed(
    me: NodeId,
    membership: &Membership,
    changes: &[(u128, StagedChange)],
) -> Option<Vec<Staged>> {
    let view = membership.view()?;
    let base = view.layout().number();
    let is_member = |node| view.layout().member(node).is_some();
    let mut all: Vec<Staged> = membership.staged().cloned().collect();
    let mut new = Vec::new();
    for (id, change) in changes.iter().cloned() {
        let swaps_members = matches!(change.command(), Some(Command::Replace { old, new })
            if is_member(*old) && is_member(new.id));
        if swaps_members || membership.live_owner_declared_lost(&change).is_some() {
            return None;
        }
        new.push(Staged { id, base, change });
        all.extend(new.last().filter(|_| all.iter().all(|known| known.id != id)).cloned());
    }
    let is_removed = membership.rows().any(|row| row.node == me && row.status == Status::Removed);
    if (is_removed && !view.lists(me)) || all.len() > Staged::MAX {
        return None;
    }
    let is_stuck = membership.preview(&all)?.dispositions.iter().any(|(staged, disposition)| {
        use Disposition::{Blocked, NeedsUpgrade, Refused};
        matches!(disposition, Refused(_) | Blocked(_) | NeedsUpgrade(_))
            && new.iter().any(|new| new.id == staged.id)
    });
    (!is_stuck).then_some(new)
}
