//! Random operator commands: the adversary changes zones, weights and buckets, adds nodes that
//! never start, and withdraws changes, even while another change is in progress.
//!
//! A joiner that never starts cannot catch up, so its change stays open for amendments. When the
//! adversary pauses, it cleans up as an operator would, and the cluster must then become quiet.

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, RestoreId, Spread},
    id::Zone,
    membership::{Disposition, Membership, Staged, StagedChange},
    ring::{Command, Member, Plan},
    view::View,
};

use super::upgrades::is_new;
use crate::{
    cluster::{Cluster, Purpose},
    host::member,
};

/// No random changes are added at a node that already has this many staged.
const MAX_STAGED: usize = 6;
/// The number of changes in a burst, which is more than one decree can take.
const BURST: u64 = 30;
/// The lowest host number of a joiner that never starts. No such host exists.
const FIRST_DEAD_JOINER: usize = 1 << 20;
/// The bucket that random commands create and modify. No workload uses it.
pub(crate) const SPARE_BUCKET: &str = "spare";

impl Cluster {
    /// Stages a few random changes at a node, or cleans up if the adversary is paused.
    pub(crate) fn maybe_issue_commands(&mut self, host: usize) {
        let chance_ppm = self.settings.adversary.map_or(0, |adversary| adversary.command_ppm);
        if chance_ppm == 0 {
            return;
        }
        let Some(process) = &self.hosts[host].process else { return };
        let staged: Vec<Staged> = process.membership.staged().cloned().collect();
        let Some(view) = process.membership.view().cloned() else { return };

        let mut changes = self.clean_up(&process.membership, &view, &staged);
        if !self.adversary.is_paused {
            let mut rng = self.random(Purpose::Adversary, host as u64);
            if rng.below(1_000_000) >= chance_ppm {
                return;
            }
            changes.retain(|_| rng.chance(0.3));
            if staged.len() < MAX_STAGED {
                let is_burst = self.uses_all_commands() && rng.chance(0.1);
                let count = if is_burst { BURST } else { rng.between(1, 3) };
                changes.extend(
                    (0..count).filter_map(|_| self.random_change(&view, &staged, &mut rng)),
                );
            }
        }

        changes.retain(|change| !(self.hosts[host].has_old_binary && is_new(change)));
        let is_withdrawn = |id| staged.iter().any(|of| of.change == StagedChange::Withdraw(id));
        for change in changes {
            if staged.iter().all(|staged| staged.change != change || is_withdrawn(staged.id)) {
                // The node may legitimately refuse a random command.
                let is_accepted = self.stage_change(host, self.next_change_id(), change).is_ok();
                self.counts.targeted_faults += u64::from(is_accepted);
            }
        }
    }

    fn uses_all_commands(&self) -> bool {
        self.settings.adversary.is_some_and(|adversary| adversary.uses_all_commands)
    }

    /// Generates a random change; `None` if the chosen kind does not apply.
    fn random_change(&self, view: &View, staged: &[Staged], rng: &mut Rng) -> Option<StagedChange> {
        let newest = view.next().unwrap_or(view.layout());
        let node = rng.pick(newest.members())?.id;
        let listed = newest.members().iter().chain(newest.draining());
        let dead = listed.map(|member| member.id).find(|node| self.host_of(*node).is_none());
        let name = BucketName::new(SPARE_BUCKET).expect("a valid name");
        let template = self.settings.buckets.first()?;
        let quorum = |rng: &mut Rng| rng.between(1, template.n.into()) as u8;
        let changes_spread = self.settings.adversary.is_some_and(|of| of.changes_spread);
        let kinds = if self.uses_all_commands() { 14 } else { 10 };

        let command = match (rng.below(kinds), dead) {
            (0, _) => Command::Weight(node, 1 << rng.below(3)),
            (1, _) => {
                // Only two nodes change zones, so that removing a dead joiner never empties one.
                let node = self.hosts[rng.below(2) as usize].id();
                Command::Zone(node, Zone(format!("z{}", rng.between(1, 2)).into()))
            }
            (2 | 10 | 11, _) if newest.bucket(&name).is_none() => {
                Command::BucketCreate(Bucket { name, ..template.clone() })
            }
            (2, _) if changes_spread && rng.chance(0.5) => {
                Command::BucketSpread { name, spread: *rng.pick(&[Spread::Node, Spread::Zone])? }
            }
            (2, _) => Command::BucketSet { name, r: quorum(rng), w: quorum(rng) },
            (3..=5, None) => {
                // One joiner per layout, so that the live members remain a majority.
                let host = FIRST_DEAD_JOINER + view.layout().number() as usize;
                Command::Join(Member { weight: 4, ..member(host, 0, 0) })
            }
            (3, Some(dead)) => Command::Leave(dead),
            (4, Some(dead)) => Command::Remove(dead),
            (5, Some(dead)) => Command::Forget(dead),
            (10, _) => Command::BucketSpread { name, spread: Spread::Zone },
            (11, _) => {
                Command::BucketRestore { name, restore: RestoreId::new(rng.below(2) as u32) }
            }
            (12, _) => self.upgrade_command(),
            (13, Some(dead)) => Command::Address(dead, format!("nowhere:{}", rng.below(9)).into()),
            _ => {
                let open = staged.iter().chain(view.change().commands.iter());
                let commands = open.filter(|of| matches!(of.change, StagedChange::Change { .. }));
                let ids: Vec<u128> = commands.map(|staged| staged.id).collect();
                return rng.pick(&ids).copied().map(StagedChange::Withdraw);
            }
        };
        Some(StagedChange::Change { command, accept_loss: false, force: true })
    }

    /// The changes that withdraw refused commands, and remove and forget dead joiners.
    fn clean_up(&self, membership: &Membership, view: &View, all: &[Staged]) -> Vec<StagedChange> {
        let newest = view.next().unwrap_or(view.layout());
        let is_dead = |member: &&Member| self.host_of(member.id).is_none();
        let removals = newest.members().iter().filter(is_dead).map(|of| Command::Remove(of.id));
        let forgets = newest.draining().iter().filter(is_dead).map(|of| Command::Forget(of.id));
        let commands = removals.chain(forgets);
        let commands = commands.map(|command| StagedChange::Change {
            command,
            accept_loss: false,
            force: true,
        });
        let preview = (!all.is_empty()).then(|| membership.preview(all)).flatten();
        let dispositions = preview.into_iter().flat_map(|preview| preview.dispositions);
        let refused = dispositions.filter(|(_, why)| matches!(why, Disposition::Refused(_)));
        let mut withdrawn: Vec<u128> = refused.map(|(staged, _)| staged.id).collect();
        // Two dead joiners can block each other's removal, and with a strict quorum of one a single
        // joiner blocks its own, so withdraw their joins instead.
        let dead: Vec<_> = newest.members().iter().filter(is_dead).map(|of| of.id).collect();
        let is_below_quorum = !Plan::below_quorum(newest, &dead).is_empty();
        if self.adversary.is_paused && (dead.len() > 1 || is_below_quorum) {
            let applied = &view.change().commands;
            let joins = applied.iter().filter(|staged| {
                matches!(staged.change.command(), Some(Command::Join(member)) if is_dead(&member))
            });
            let mut blocking = Vec::from_iter(joins);
            // One that got no partition has finished its join, and this change makes it an owner.
            if is_below_quorum && blocking.is_empty() {
                blocking.extend(applied.iter());
            }
            withdrawn.extend(blocking.iter().map(|staged| staged.id));
        }
        commands.chain(withdrawn.into_iter().map(StagedChange::Withdraw)).collect()
    }
}
