//! Snapshots for the [disk audit](cartwheel_campaign::audit), and the disks that count as lost.
//!
//! A snapshot blocks the thread that drives the campaign. No operation is recorded meanwhile, and
//! no node is started or erased, so the snapshot is a consistent cut of history and disks.

mod freeze;
mod reader;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use cartwheel_campaign::{
    audit::{Audit, Judge, Moment},
    driver::CampaignPlan,
};
use parking_lot::MutexGuard;

pub use self::reader::{ReadStore, StoreContents};
use self::{
    freeze::{Frozen, copy_store},
    reader::{Copied, Reader, Snapshot},
};
use super::{NodeSlot, NodeSlots, ProcessCluster};
use crate::{
    cluster::Cluster as _,
    fault::{Fault, NodeNumber},
    history::Recorder,
    stall,
};

/// Snapshots may disturb the clients for one part in this many of the time.
const TIME_DIVISOR: u32 = 5;
/// A freeze that is a stall disturbs them for this many times its length, since it excuses writes.
const STALL_FACTOR: u32 = 5;

/// The state of a running audit.
pub(super) struct Auditor {
    reader: Reader,
    counts_zones: bool,
    losses: Vec<Loss>,
    fewest_domains: usize,
    /// The time for which snapshots have disturbed the clients.
    disturbed_for: Duration,
    pub(super) frozen_for: Duration,
    /// The first error in taking a snapshot.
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
    /// When those nodes were gone and every layout change was complete.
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
            fewest_domains: usize::MAX,
            disturbed_for: Duration::ZERO,
            frozen_for: Duration::ZERO,
            error: None,
        });
        Ok(())
    }

    /// Waits until all snapshots are judged, and returns the findings if there was an audit.
    pub(crate) fn finish_audit(&self) -> Option<Audit> {
        let Auditor { reader, error, frozen_for, .. } = self.auditor().take()?;
        let mut audit = Audit { frozen_ms: frozen_for.as_millis() as u64, ..reader.finish() };
        let none = "the audit took no snapshot: the machine lacked disk space, or was too slow";
        let none = (audit.snapshot_count == 0).then(|| none.to_owned());
        audit.error = audit.error.or(error).or(none);
        Some(audit)
    }

    pub(super) fn auditor(&self) -> MutexGuard<'_, Option<Auditor>> {
        self.auditor.lock()
    }

    /// Notes the disks that a fault is about to lose, if any. A `wait` loses its disks only later.
    pub(super) fn note_fault(&self, fault: &Fault) {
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
            } else if are_gone && self.changes().is_empty() {
                loss.until = Some(self.now());
            }
        }
        auditor.losses.retain(|loss| loss.until.is_none_or(|until| until > quiet_at));
        let domains = auditor.count_domains(slots, self.members());
        auditor.fewest_domains = auditor.fewest_domains.min(domains);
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

        // Corruption from before the last quiet point has probably done no harm. It excuses one
        // copy at most, and none beside a current loss, so that a copy is still required.
        let (old, current): (Vec<_>, Vec<_>) =
            self.losses.iter().partition(|loss| loss.from < recorder.quiet_at());
        let old = old.into_iter().max_by_key(|loss| loss.until.unwrap_or(Duration::MAX));
        let old = old.filter(|_| current.iter().all(|loss| loss.until.is_some()));
        let losses = current.into_iter().chain(old).flat_map(|loss| {
            let domains = self.count_domains(slots, loss.nodes.iter().map(|(node, _)| *node));
            std::iter::repeat_n(loss.until.unwrap_or(Duration::MAX), domains)
        });
        Moment {
            time,
            faults: active.map(|interval| interval.fault.label()).collect(),
            due: due.collect(),
            losses: losses.collect(),
            fewest_domains: self.fewest_domains,
        }
    }
}
