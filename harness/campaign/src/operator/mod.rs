//! The operator: carries out faults on real and simulated clusters.
//!
//! It decides whether a fault may begin, which [`Action`]s it takes and whether it counts, and it
//! follows membership changes and rolling jobs. A cluster only offers its [`Primitives`].
//!
//! A fault *counts* only if it changes the state of an existing node, of a link between two such
//! nodes, of a clock or of the layout, or if it adds load.

mod changes;
mod conditions;
mod primitives;
mod rolling;

use std::{collections::BTreeMap, slice::from_ref, sync::Arc, time::Duration};

use anyhow::Context as _;
use cartwheel_protocol::{
    id::NodeId,
    ring::{Command, Member},
    view::View,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

pub use changes::Changes;
pub use conditions::{Conditions, NodeCondition};
pub use primitives::{Action, Node, Primitives, Role};
pub use rolling::Job;

use self::{changes::Stager, rolling::Rolling};
use crate::{
    fault::{Fault, NodeNumber, REAP_OLDER_THAN, Rejoin, Remove, Replace},
    schedule::MIN_MEMBERS,
};

/// The active faults of one cluster, and the work that they have begun. A method that takes the
/// cluster fails if one of its actions does.
#[derive(Debug, Default)]
pub struct Operator {
    accepts_losses: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The faults that have begun and not ended, by id.
    active: BTreeMap<usize, Fault>,
    conditions: Arc<Conditions>,
    /// The rolling jobs of active faults, except while they are being advanced.
    rolling: BTreeMap<usize, Rolling>,
    changes: Changes,
}

impl Operator {
    /// Creates an operator without faults, who may replace nodes with `--accept-loss`.
    pub fn new(accepts_losses: bool) -> Self {
        Self { accepts_losses, state: Mutex::default() }
    }

    /// Begins a fault, unless its preconditions are not met. Returns whether it counts.
    pub async fn begin(
        &self,
        cluster: &impl Primitives,
        id: usize,
        fault: &Fault,
    ) -> anyhow::Result<bool> {
        let nodes = cluster.nodes().await;
        if !self.can_begin(fault, &nodes, cluster.members()) {
            return Ok(false);
        }

        let before = self.conditions();
        self.edit_faults(|active| active.insert(id, fault.clone()));
        let exists = |node: &NodeNumber| nodes.contains_key(node);
        let is_imposed = cluster.apply(Action::Impose(id, fault)).await?
            && self.conditions().differ_from(&before, exists);

        let id_of = |node| nodes[&node].member.id;
        Ok(match fault {
            Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Partition(_)
            | Fault::Slow(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::ZoneKill(_)
            | Fault::Wait(_)
            | Fault::Power(_)
            | Fault::DiskFull(_)
            | Fault::Command(_) => is_imposed,
            // The disks are erased when the fault ends.
            Fault::ZoneDestroy(zone) => !zone.nodes.is_empty(),
            Fault::Join(join) => {
                cluster
                    .apply(Action::Add { node: join.node, zone: join.zone, joins: true })
                    .await?;
                let new = member(cluster, join.node).await?;
                self.changes().begin(Command::Join(new));
                true
            }
            Fault::Leave(leave) => {
                cluster.apply(Action::Drain(leave.node)).await?;
                self.changes().begin(Command::Leave(id_of(leave.node)));
                true
            }
            Fault::Remove(remove) => {
                self.changes().begin(Command::Remove(id_of(remove.node)));
                true
            }
            Fault::Replace(Replace { old, new }) => {
                let zone = nodes[old].member.zone.to_string();
                let zone = zone.try_into().map_err(anyhow::Error::msg)?;
                cluster.apply(Action::Add { node: *new, zone, joins: false }).await?;
                self.replace(id_of(*old), member(cluster, *new).await?);
                true
            }
            Fault::Weight(weight) => {
                let joined = &nodes[&weight.node].member;
                let mut changes = self.changes();
                changes.begin(Command::Weight(joined.id, weight.weight));
                let listed = changes.view().and_then(|view| view.member(joined.id));
                listed.unwrap_or(joined).weight != weight.weight
            }
            Fault::Wipe(wipe) => {
                self.wipe(cluster, from_ref(&wipe.node), wipe.way).await?;
                true
            }
            Fault::Reap(reap) => {
                let older_than = Duration::from_secs(reap.older_than_s.into());
                self.roll(cluster, id, Rolling::new(Job::Reap { older_than }, &reap.nodes)).await?
            }
            Fault::RollingRestart(restart) => {
                self.roll(cluster, id, Rolling::new(Job::Restart, &restart.nodes)).await?
            }
            Fault::Upgrade(upgrade) => {
                self.roll(cluster, id, Rolling::new(Job::Switch(upgrade.to), &upgrade.nodes))
                    .await?
            }
            Fault::Clock(_) => {
                let job = Job::Reap { older_than: REAP_OLDER_THAN };
                self.roll(cluster, id, Rolling::new(job, &cluster.members())).await?;
                is_imposed
            }
            Fault::Readdress(readdress) => {
                let moving: Vec<_> = readdress.nodes.iter().copied().filter(exists).collect();
                !moving.is_empty() && cluster.apply(Action::Readdress(&moving)).await?
            }
            Fault::Impostor(impostor) => {
                exists(&impostor.node)
                    && cluster.apply(Action::StartImpostor(id, impostor.node)).await?
            }
            Fault::Corrupt(corrupt) => cluster.apply(Action::Corrupt(corrupt)).await?,
            Fault::Rollback(rollback) => cluster.apply(Action::CopyStore(rollback.node)).await?,
            Fault::CloneStore(clone) => cluster.apply(Action::StartClone(clone.node)).await?,
            Fault::Overload(overload) => cluster.apply(Action::StartBurst(id, overload)).await?,
        })
    }

    /// Ends a fault, if it is active.
    pub async fn end(&self, cluster: &impl Primitives, id: usize) -> anyhow::Result<()> {
        self.state.lock().rolling.remove(&id);
        let Some(fault) = self.edit_faults(|active| active.remove(&id)) else { return Ok(()) };
        let action = match &fault {
            Fault::Remove(Remove { node, returns: true }) => Some(Action::Drain(*node)),
            Fault::Remove(Remove { node: old, .. }) | Fault::Replace(Replace { old, .. }) => {
                // A node that hangs is given up when it has been removed.
                if let Some(node) = cluster.nodes().await.get(old)
                    && node.role != Role::Hangs
                {
                    self.give_up(cluster, *old, node.member.id).await?;
                }
                None
            }
            // The nodes are gone before any link heals.
            Fault::ZoneDestroy(zone) => {
                let nodes = cluster.nodes().await;
                let mut remaining = zone.nodes.clone();
                remaining.retain(|node| nodes.contains_key(node));
                self.wipe(cluster, &remaining, Rejoin::Replace).await?;
                None
            }
            Fault::Impostor(impostor) => Some(Action::StopImpostor(impostor.node)),
            Fault::Rollback(rollback) => Some(Action::RollBack(rollback.node)),
            Fault::CloneStore(clone) => Some(Action::StopClone(clone.node)),
            Fault::Overload(_) => Some(Action::StopBurst(id)),
            Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Partition(_)
            | Fault::Slow(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::ZoneKill(_)
            | Fault::Wait(_)
            | Fault::Power(_)
            | Fault::DiskFull(_)
            | Fault::Command(_)
            | Fault::Join(_)
            | Fault::Leave(_)
            | Fault::Weight(_)
            | Fault::Wipe(_)
            | Fault::Reap(_)
            | Fault::RollingRestart(_)
            | Fault::Upgrade(_)
            | Fault::Clock(_)
            | Fault::Readdress(_)
            | Fault::Corrupt(_) => None,
        };
        for action in action.into_iter().chain([Action::Lift(id, &fault)]) {
            cluster.apply(action).await?;
        }
        Ok(())
    }

    /// Ends all active faults.
    pub async fn heal(&self, cluster: &impl Primitives) -> anyhow::Result<()> {
        let active: Vec<usize> = self.state.lock().active.keys().copied().collect();
        for id in active {
            self.end(cluster, id).await?;
        }
        Ok(())
    }

    /// Advances every rolling job.
    pub async fn poll_jobs(&self, cluster: &impl Primitives) -> anyhow::Result<()> {
        let ids: Vec<usize> = self.state.lock().rolling.keys().copied().collect();
        for id in ids {
            let Some(rolling) = self.state.lock().rolling.remove(&id) else { continue };
            self.roll(cluster, id, rolling).await?;
        }
        Ok(())
    }

    /// Notes the newest view, stages the changes that are due, and stops former members. `is_known`
    /// tells whether a node has the staged change with some id.
    pub async fn poll_changes(
        &self,
        cluster: &impl Primitives,
        view: &Arc<View>,
        is_known: impl Fn(u128) -> bool,
    ) -> anyhow::Result<()> {
        let now = cluster.now();
        self.changes().observe(view, now);
        let due = self.changes().due(view, now, is_known);
        for (id, command, accept_loss) in due {
            let outcome = cluster.stage(id, command, accept_loss).await;
            self.changes().note_attempt(id, now, outcome);
        }

        if view.next().is_some() {
            return Ok(());
        }
        for (number, Node { member, role, .. }) in cluster.nodes().await {
            if role == Role::Drains && !view.lists(member.id) {
                cluster.apply(Action::Retire(number)).await?;
            } else if role == Role::Hangs && !view.is_member(member.id) {
                self.give_up(cluster, number, member.id).await?;
            }
        }
        Ok(())
    }

    /// Erases the disks of all these nodes, and only then starts new nodes that join in this way.
    pub async fn wipe(
        &self,
        cluster: &impl Primitives,
        numbers: &[NodeNumber],
        way: Rejoin,
    ) -> anyhow::Result<()> {
        self.renew(cluster, numbers, way, self.accepts_losses, &|| {}).await
    }

    /// See [`Cluster::destroy_disks`](crate::cluster_api::Cluster::destroy_disks).
    pub async fn destroy_disks(
        &self,
        cluster: &impl Primitives,
        numbers: &[NodeNumber],
        on_erased: &dyn Fn(),
    ) -> anyhow::Result<()> {
        self.renew(cluster, numbers, Rejoin::Replace, true, on_erased).await
    }

    /// Begins to replace a member, which is then forgotten.
    pub fn replace(&self, old: NodeId, new: Member) {
        self.changes().replace(old, new, Stager::Operator { accept_loss: self.accepts_losses });
    }

    /// Returns the conditions of all active faults.
    pub fn conditions(&self) -> Arc<Conditions> {
        Arc::clone(&self.state.lock().conditions)
    }

    /// Locks the operator, and returns its membership changes.
    pub fn changes(&self) -> MappedMutexGuard<'_, Changes> {
        MutexGuard::map(self.state.lock(), |state| &mut state.changes)
    }

    /// Whether the cluster meets the preconditions of a fault. The planner cannot guarantee them,
    /// because it only assumes when a change is complete. A fault that can be undone has none.
    fn can_begin(
        &self,
        fault: &Fault,
        nodes: &BTreeMap<NodeNumber, Node>,
        mut voters: Vec<NodeNumber>,
    ) -> bool {
        let cost = fault.cost();
        if !cost.is_permanent {
            return true;
        }
        let State { active, changes, .. } = &*self.state.lock();
        voters.retain(|voter| nodes.get(voter).is_some_and(|node| !changes.adds(node.member.id)));
        let serves = |number: &NodeNumber| {
            voters.contains(number) && nodes[number].role == Role::Serves && nodes[number].is_sound
        };

        // A majority must survive a destroyed zone, to decide its replacement.
        let shrinks = cost.leaves.is_some() && cost.joins.is_none();
        let leaving = changes.shrinking() + usize::from(shrinks);
        let keeps_a_majority = |fault: &Fault| {
            let Fault::ZoneDestroy(zone) = fault else { return true };
            2 * zone.nodes.len() + leaving < voters.len()
        };
        let can_shrink =
            voters.len() >= MIN_MEMBERS + leaving && active.values().all(keeps_a_majority);
        fault.nodes().iter().all(serves) && keeps_a_majority(fault) && (can_shrink || !shrinks)
    }

    /// Edits the active faults, and combines their conditions again.
    fn edit_faults<T>(&self, edit: impl FnOnce(&mut BTreeMap<usize, Fault>) -> T) -> T {
        let mut state = self.state.lock();
        let edited = edit(&mut state.active);
        state.conditions = Arc::new(Conditions::of(state.active.values()));
        edited
    }

    /// Advances the rolling job of a fault, past the nodes that are gone, down or paused. Returns
    /// whether a node has begun.
    async fn roll(
        &self,
        cluster: &impl Primitives,
        id: usize,
        mut rolling: Rolling,
    ) -> anyhow::Result<bool> {
        let job = rolling.job;
        let begin = async |number| {
            let runs = cluster.nodes().await.get(&number).is_some_and(|node| node.is_sound)
                && !self.conditions().node(number).is_paused;
            Ok(runs && cluster.apply(Action::Begin(number, job)).await?)
        };
        let is_done = async |number| cluster.is_done(number, job).await;
        let has_begun = rolling.advance(|| cluster.now(), is_done, begin).await?;

        let mut state = self.state.lock();
        if state.active.contains_key(&id) {
            state.rolling.insert(id, rolling);
        }
        Ok(has_begun)
    }

    async fn renew(
        &self,
        cluster: &impl Primitives,
        numbers: &[NodeNumber],
        way: Rejoin,
        accept_loss: bool,
        on_erased: &dyn Fn(),
    ) -> anyhow::Result<()> {
        let before = cluster.nodes().await;
        cluster.apply(Action::Erase(numbers)).await?;
        on_erased();
        cluster.apply(Action::Renew(numbers, way != Rejoin::Replace)).await?;

        for number in numbers {
            let old = before.get(number).with_context(|| format!("{number} is gone"))?.member.id;
            let new = member(cluster, *number).await?;
            let mut changes = self.changes();
            match way {
                Rejoin::Replace => changes.replace(old, new, Stager::Operator { accept_loss }),
                Rejoin::ByItself => changes.replace(old, new, Stager::Node),
                Rejoin::Join => {
                    changes.begin(Command::Remove(old));
                    changes.begin(Command::Forget(old));
                    changes.begin(Command::Join(new));
                }
            }
        }
        Ok(())
    }

    /// Gives up a node that was taken out and does not return.
    async fn give_up(
        &self,
        cluster: &impl Primitives,
        number: NodeNumber,
        id: NodeId,
    ) -> anyhow::Result<()> {
        cluster.apply(Action::Discard(number)).await?;
        self.changes().begin(Command::Forget(id));
        Ok(())
    }
}

async fn member(cluster: &impl Primitives, number: NodeNumber) -> anyhow::Result<Member> {
    let node = cluster.nodes().await.remove(&number);
    Ok(node.with_context(|| format!("{number} is gone"))?.member)
}
