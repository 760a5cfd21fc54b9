//! Snapshots for the [disk audit](cartwheel_campaign::audit), and the disks that count as lost.
//!
//! A snapshot blocks the thread that drives the campaign. No operation is recorded meanwhile, and
//! no node is started or erased, so the snapshot is a consistent cut of history and disks.

mod commits;
mod freeze;
mod reader;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use cartwheel_campaign::{
    audit::{Audit, Judge, Moment},
    cluster_api::Cluster as _,
    executor::CampaignPlan,
    fault::{Fault, NodeNumber},
    history::Recorder,
};
use parking_lot::MutexGuard;

pub use self::reader::{ReadStore, StoreContents, Unreadable};
use self::{
    freeze::{Frozen, copy_store},
    reader::{Copied, Reader, Snapshot},
};
use super::{NodeSlot, NodeSlots, ProcessCluster, Role};
use crate::stall;

/// Snapshots may disturb the clients for one part in this many of the time.
const TIME_DIVISOR: u32 = 5;
/// A freeze that is a stall disturbs them for this many times its length, since it excuses writes.
const STALL_FACTOR: u32 = 5;

/// The state of a running audit.
pub(super) struct Auditor {
    reader: Reader,
    counts_zones: bool,
    losses: Vec<Loss>,
    /// How many failure domains the members spanned, at times since the last quiet point.
    domain_counts: Vec<(Duration, usize)>,
    fewest_domains_with_lost: usize,
    /// The time for which snapshots have disturbed the clients.
    disturbed_for: Duration,
    pub(super) frozen_for: Duration,
    /// See [`Audit::slow_commits_ns`].
    slow_commits_ns: Option<[i64; 2]>,
    /// The first error in taking a snapshot or in delaying commits.
    error: Option<String>,
}

/// The disks that one fault has lost.
///
/// Guarantees: "A corrupt store counts as a lost disk, and so does a removed node until it has
/// handed off its data."
struct Loss {
    /// The slots, each with the id of the node that it had then.
    nodes: Vec<(NodeNumber, Option<u64>)>,
    /// Whether the loss outlasts a quiet point: a node may notice corruption at any later time.
    is_latent: bool,
    from: Duration,
    /// When the victim's [exit](ProcessCluster::note_exit) was observed, or else when those nodes
    /// were gone and every layout change was complete.
    until: Option<Duration>,
}

impl ProcessCluster {
    /// Turns the audit on. Its snapshots are kept in `dir` until `read` has read them.
    pub(crate) fn begin_audit(
        &self,
        plan: &CampaignPlan,
        dir: PathBuf,
        read: ReadStore,
    ) -> anyhow::Result<()> {
        let judge = Judge::new(plan.n, plan.w, plan.spread);
        let served = self.members().into_iter().filter_map(|node| self.roster.node(node)).collect();
        *self.auditor() = Some(Auditor {
            counts_zones: judge.audit.counts_zones,
            reader: Reader::spawn(dir, judge, served, read)?,
            losses: Vec::new(),
            domain_counts: Vec::new(),
            fewest_domains_with_lost: usize::MAX,
            disturbed_for: Duration::ZERO,
            frozen_for: Duration::ZERO,
            slow_commits_ns: None,
            error: None,
        });
        Ok(())
    }

    /// Waits until all snapshots are judged, and returns the findings if there was an audit.
    pub(crate) fn finish_audit(&self) -> Option<Audit> {
        let Auditor { reader, error, frozen_for, slow_commits_ns, .. } = self.auditor().take()?;
        let mut audit =
            Audit { frozen_ms: frozen_for.as_millis() as u64, slow_commits_ns, ..reader.finish() };
        if let Some(dir) = &self.spec.commit_audit
            && let Err(error) = commits::collect(dir, &mut audit)
        {
            audit
                .error
                .get_or_insert(format!("the audit cannot read the nodes' findings: {error}"));
        }

        let none = "the audit took no snapshot: the machine lacked disk space, or was too slow";
        let none = (audit.snapshot_count == 0).then(|| none.to_owned());
        audit.error = audit.error.or(error).or(none);
        Some(audit)
    }

    pub(super) fn auditor(&self) -> MutexGuard<'_, Option<Auditor>> {
        self.auditor.lock()
    }

    /// Notes the members before a join, and the disks that a fault is about to lose, if any.
    /// A `wait` loses its disks only later.
    pub(super) async fn note_fault(&self, fault: &Fault) {
        if matches!(fault, Fault::Join(_)) {
            let slots = self.slots.lock().await;
            if let Some(auditor) = self.auditor().as_mut() {
                auditor.note_members(self.now(), &slots, self.members());
            }
        }

        let cost = fault.cost();
        if cost.disks > 0 && !matches!(fault, Fault::Wait(_)) {
            self.note_loss(cost.down, matches!(fault, Fault::Corrupt(_)));
        }
    }

    pub(super) fn note_loss(&self, nodes: &[NodeNumber], is_latent: bool) {
        if let Some(auditor) = self.auditor().as_mut() {
            auditor.losses.push(Loss {
                nodes: nodes.iter().map(|node| (*node, self.roster.node(*node))).collect(),
                is_latent,
                from: self.now(),
                until: None,
            });
        }
    }

    /// Ends the latest loss, that of a wipe, removal or replacement whose victim has exited. A
    /// later addition reaches that disk only if the node returns, and snapshots then include it.
    pub(super) async fn note_exit(&self, victim: NodeNumber) {
        let slots = self.slots.lock().await;
        let mut auditor = self.auditor();
        let Some(auditor) = auditor.as_mut() else { return };
        auditor.losses.last_mut().expect("the fault was noted").until = Some(self.now());

        // The cluster may shrink, and grow again, before the next snapshot.
        let mut members = self.members();
        members.retain(|member| *member != victim);
        auditor.note_members(self.now(), &slots, members);
    }

    /// Takes a snapshot, unless that would starve the clients or fill the disk.
    pub(super) async fn maybe_snapshot(&self, recorder: &Recorder) {
        let slots = self.slots.lock().await;
        let mut auditor = self.auditor();
        let Some(auditor) = auditor.as_mut() else { return };
        self.update_losses(auditor, &slots, recorder.quiet_at());
        let began = self.now();
        let is_over_budget =
            auditor.reader.count > 0 && auditor.disturbed_for > began / TIME_DIVISOR;
        if is_over_budget || recorder.acknowledged() == 0 || !auditor.reader.has_room() {
            return;
        }

        match self.copy_stores(auditor, &slots) {
            Ok(Some(stores)) => {
                let moment = auditor.moment(began, &slots, recorder);
                auditor.reader.send(Snapshot { moment, stores });
            }
            // The wait is recorded as a stall below.
            Ok(None) => {}
            Err(error) => {
                auditor.error.get_or_insert(format!("the audit cannot take a snapshot: {error}"));
            }
        }

        let ended = self.now();
        let is_stall = stall::record_freeze(recorder, began, ended);
        auditor.frozen_for += ended - began;
        auditor.disturbed_for += (ended - began) * if is_stall { STALL_FACTOR } else { 1 };
    }

    /// Ends the losses from which the cluster has recovered, and forgets those that ended by the
    /// last quiet point.
    fn update_losses(&self, auditor: &mut Auditor, slots: &NodeSlots, quiet_at: Duration) {
        for loss in auditor.losses.iter_mut().filter(|loss| loss.until.is_none()) {
            let are_gone = loss.nodes.iter().all(|(node, id)| self.roster.node(*node) != *id);
            if loss.from < quiet_at && !loss.is_latent {
                loss.until = Some(quiet_at);
            } else if are_gone && self.operator.changes().have_ended() {
                loss.until = Some(self.now());
            }
        }
        auditor.losses.retain(|loss| loss.until.is_none_or(|until| until > quiet_at));

        // At the quiet point, every addition was on all its owners, however few there were before.
        auditor.domain_counts.retain(|(time, _)| *time >= quiet_at);
        auditor.note_members(self.now(), slots, self.members());
    }

    /// Freezes the nodes and copies their stores. Returns `None` if they do not stop in time.
    fn copy_stores(
        &self,
        auditor: &mut Auditor,
        slots: &NodeSlots,
    ) -> std::io::Result<Option<Vec<Copied>>> {
        let frozen = Frozen::signal(slots.values().map(|slot| &slot.process))?;
        if !frozen.await_stopped()? {
            return Ok(None);
        }

        let dir = auditor.reader.next_dir();
        let copy = |slot: &NodeSlot| {
            let node = slot.number;
            let data = dir.join(node.to_string());
            let open = auditor.losses.iter().filter(|loss| loss.until.is_none());
            Ok(Copied {
                node,
                id: self.roster.node(node),
                domain: auditor.domain(slot),
                is_lost: open.flat_map(|loss| &loss.nodes).any(|(lost, _)| *lost == node),
                bytes: copy_store(&slot.data, &data)?,
                data,
            })
        };
        slots.values().filter(|slot| slot.is_in_use()).map(copy).collect::<Result<_, _>>().map(Some)
    }
}

impl Auditor {
    /// Notes how many failure domains the members span, without those that are leaving.
    fn note_members(&mut self, now: Duration, slots: &NodeSlots, mut members: Vec<NodeNumber>) {
        members.retain(|node| slots.get(node).is_some_and(|slot| slot.role == Role::Serves));
        self.domain_counts.push((now, self.count_domains(slots, members)));

        let serving = slots.values().filter(|slot| slot.role == Role::Serves);
        let domains = self.count_domains(slots, serving.map(|slot| slot.number));
        self.fewest_domains_with_lost = self.fewest_domains_with_lost.min(domains);
    }

    fn domain(&self, slot: &NodeSlot) -> usize {
        if self.counts_zones { slot.zone.0 } else { slot.number.0 }
    }

    fn count_domains(
        &self,
        slots: &NodeSlots,
        nodes: impl IntoIterator<Item = NodeNumber>,
    ) -> usize {
        let domains = nodes.into_iter().filter_map(|node| Some(self.domain(slots.get(&node)?)));
        domains.collect::<BTreeSet<_>>().len()
    }

    fn moment(&self, time: Duration, slots: &NodeSlots, recorder: &Recorder) -> Moment {
        let active = recorder.faults().into_iter().filter(|interval| interval.to.is_none());
        let due = recorder.carts().into_iter().map(|cart| (cart.clone(), recorder.kept(&cart)));

        let mut losses = Vec::new();
        let mut latent_losses = Vec::new();
        for loss in &self.losses {
            let domains = self.count_domains(slots, loss.nodes.iter().map(|(node, _)| *node));
            let ends = std::iter::repeat_n(loss.until.unwrap_or(Duration::MAX), domains);
            if loss.from < recorder.quiet_at() {
                latent_losses.extend(ends);
            } else {
                losses.extend(ends);
            }
        }

        let counts = self.domain_counts.iter().map(|(_, count)| *count);
        Moment {
            time,
            faults: active.map(|interval| interval.fault.label()).collect(),
            due: due.collect(),
            losses,
            latent_losses,
            fewest_domains: counts.min().expect("the members were noted"),
            fewest_domains_with_lost: self.fewest_domains_with_lost,
        }
    }
}
