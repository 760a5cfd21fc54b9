//! Capacity check (rule I8): decides whether the receivers of a layout change have the disk space.
//!
//! A receiver gets no credit for the partitions that it gives away: it stores them until they are
//! handed off, and their space returns only after a compaction.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    id::NodeId,
    key::Partition,
    layout::{Command, Layout, Member, Staged, StagedChange},
    membership::{ChangePreview, Disposition},
    view::View,
};
use cartwheel_rpc::members::{DiskReport, Fit, NewChange, Receiver, name_order};

/// Each node's report, or why there is none.
pub(crate) type Survey = BTreeMap<NodeId, Result<DiskReport, String>>;

/// The most disk space that one live byte takes beyond itself, in bytes: once in the engine's log,
/// and once in the output of a compaction.
const OVERHEAD_FACTOR: u64 = 2;

/// The data that new changes move.
pub(super) struct Movement<'a> {
    view: &'a View,
    /// The layout that results from the changes that were staged before.
    before: Arc<Layout>,
    /// The layout that results from those and the new changes.
    after: Arc<Layout>,
    /// Every partition, with every replication factor that has buckets.
    replicas: Vec<(Partition, u8)>,
}

impl<'a> Movement<'a> {
    pub(super) fn new(view: &'a View, before: Arc<Layout>, after: Arc<Layout>) -> Self {
        let mut sizes = view.layout().sizes();
        sizes.retain(|n| view.layout().live_buckets().any(|bucket| bucket.n == *n));
        let with_sizes = |partition| sizes.iter().map(move |n| (partition, *n));
        let replicas = view.partitions().iter().flat_map(with_sizes).collect();
        Self { view, before, after, replicas }
    }

    /// Returns the members that get a partition replica because of the new changes. A node that
    /// only an earlier change fills is not among them, so it blocks no other change.
    pub(super) fn gainers(&self) -> impl Iterator<Item = &Member> {
        self.after.members().iter().filter(|member| {
            self.replicas.iter().any(|&(partition, n)| {
                self.after.owns(member.id, partition, n)
                    && !self.before.owns(member.id, partition, n)
                    && !self.view.owns(member.id, partition, n)
            })
        })
    }

    /// Judges the disk of every gainer, except those that are known to receive nothing.
    pub(super) fn receivers(&self, survey: &Survey) -> Vec<Receiver> {
        let mut receivers: Vec<Receiver> =
            self.gainers().filter_map(|member| self.receiver(member, survey)).collect();
        receivers.sort_by(|a, b| name_order(&a.name, &b.name));
        receivers
    }

    fn receiver(&self, member: &Member, survey: &Survey) -> Option<Receiver> {
        let node = member.id;
        let mut live_bytes = 0;
        let mut unmeasured = 0;
        for &(partition, n) in &self.replicas {
            let gets = self.after.owns(node, partition, n) || self.view.owns(node, partition, n);
            let owners = self.view.owners(partition, n);
            if !gets || owners.contains(&node) {
                continue;
            }
            let stored_by = |node: &NodeId| {
                survey.get(node)?.as_ref().ok()?.live_bytes.get(&(partition.0, n)).copied()
            };
            // An owner that has missed writes reports too little.
            match owners.iter().filter_map(stored_by).max() {
                Some(bytes) => live_bytes += bytes.saturating_sub(stored_by(&node).unwrap_or(0)),
                None => unmeasured += 1,
            }
        }
        if live_bytes == 0 && unmeasured == 0 {
            return None;
        }
        let fit = match survey.get(&node) {
            Some(Ok(disk)) => fit(disk, live_bytes, unmeasured),
            Some(Err(why)) => Fit::Unknown(why.clone()),
            None => Fit::Unknown("the layout changed during the check".to_owned()),
        };
        Some(Receiver { node: node.0, name: member.name.to_string(), live_bytes, fit })
    }
}

/// Judges a disk that receives `live_bytes`, and `unmeasured` partition replicas of unknown size.
fn fit(disk: &DiskReport, live_bytes: u64, unmeasured: usize) -> Fit {
    let overhead = disk.overhead_bytes.min(live_bytes.saturating_mul(OVERHEAD_FACTOR));
    let needed = disk.reserve_bytes.saturating_add(live_bytes).saturating_add(overhead);
    match disk.free_bytes.checked_sub(needed) {
        None => Fit::ShortfallBytes(needed - disk.free_bytes),
        Some(spare) if unmeasured == 0 => Fit::SpareBytes(spare),
        Some(_) => Fit::Unknown(format!(
            "no owner reports the size of {unmeasured} of the partitions that it receives"
        )),
    }
}

/// Returns whether a lack of space only warns. Until a dead member is removed or replaced, its
/// partitions lack a replica, so that must not wait.
pub(super) fn only_warns(change: &NewChange, is_dead: impl Fn(NodeId) -> bool) -> bool {
    change.skips_disk_check
        || match change.change.command() {
            Some(Command::Remove(old) | Command::Replace { old, .. }) => is_dead(*old),
            // This moves nothing, and accompanies an automatic replacement.
            Some(Command::Address(..)) => true,
            Some(_) | None => false,
        }
}

/// Returns the layout once all changes in `preview` are carried out. The preview's own layout omits
/// the deferred ones, and assumes that the change in progress is not withdrawn.
pub(super) fn final_layout(view: &View, preview: &ChangePreview) -> Arc<Layout> {
    let with = |wanted: Disposition| {
        let changes = preview.dispositions.iter().filter(move |(_, is)| *is == wanted);
        changes.filter_map(|(staged, _)| staged.change.command())
    };
    let is_withdrawn = |applied: &Staged| {
        let withdrawal = StagedChange::Withdraw(applied.id);
        preview.dispositions.iter().any(|(staged, _)| staged.change == withdrawal)
    };
    // A command that is invalid by its turn is not carried out.
    let step = |layout: Arc<Layout>, command: &Command| {
        layout.step(std::slice::from_ref(command), true).map_or(layout, Arc::new)
    };
    let in_progress = &view.change().commands;
    let next = if view.next().is_some() && in_progress.iter().any(is_withdrawn) {
        let kept = in_progress.iter().filter(|applied| !is_withdrawn(applied));
        let kept = kept.filter_map(|applied| applied.change.command());
        kept.chain(with(Disposition::Next)).fold(view.layout().clone(), step)
    } else {
        preview.next.clone()
    };
    with(Disposition::Later).fold(next, step)
}
