//! Capacity check (rule I8): decides whether the receivers of a layout change have the disk space.
//!
//! A receiver gets no credit for the partitions that it gives away: it stores them until they are
//! handed off, and their space returns only after a compaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_protocol::{
    id::NodeId,
    key::Partition,
    membership::{ChangePreview, Disposition},
    ring::{Command, Layout, Member, Staged, StagedChange},
    view::View,
};
use cartwheel_rpc::members::{DiskError, DiskReport, Fit, NewChange, Receiver, name_order};

/// Each node's report, or why there is none.
pub(crate) type Survey = BTreeMap<NodeId, Result<DiskReport, DiskError>>;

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
        let sizes = view.layout().live_sizes();
        let with_sizes = |partition| sizes.iter().map(move |n| (partition, *n));
        let replicas = view.partitions().iter().flat_map(with_sizes).collect();
        Self { view, before, after, replicas }
    }

    /// Returns the members that get a partition replica because of the new changes. A node that
    /// only an earlier change fills is not among them, so it blocks no other change.
    pub(super) fn gainers(&self) -> impl Iterator<Item = &Member> {
        let mut gainers = BTreeSet::new();
        for &(partition, n) in &self.replicas {
            gainers.extend(self.after.owners(partition).take(n.into()).filter(|node| {
                !self.before.owns(*node, partition, n) && !self.view.owns(*node, partition, n)
            }));
        }
        self.after.members().iter().filter(move |member| gainers.contains(&member.id))
    }

    /// Judges the disk of every gainer, except those that are known to receive nothing.
    pub(super) fn receivers(&self, survey: &Survey) -> Vec<Receiver> {
        let incoming = self.incoming(survey);
        let judge = |member: &Member| {
            let data = incoming.get(&member.id).filter(|data| **data != Incoming::default())?;
            let fit = match survey.get(&member.id) {
                Some(Ok(disk)) => fit(disk, *data),
                Some(Err(why)) => Fit::Unknown(why.to_string()),
                None => Fit::Unknown("the layout changed during the check".to_owned()),
            };
            let name = member.name.to_string();
            Some(Receiver { node: member.id.0, name, live_bytes: data.live_bytes, fit })
        };
        let mut receivers: Vec<Receiver> = self.gainers().filter_map(judge).collect();
        receivers.sort_by(|a, b| name_order(&a.name, &b.name));
        receivers
    }

    /// Sums what each node has yet to receive, including the rest of a change in progress.
    fn incoming(&self, survey: &Survey) -> BTreeMap<NodeId, Incoming> {
        let mut incoming: BTreeMap<NodeId, Incoming> = BTreeMap::new();
        for &(partition, n) in &self.replicas {
            let stored_by = |node: &NodeId| {
                survey.get(node)?.as_ref().ok()?.live_bytes.get(&(partition.0, n)).copied()
            };
            let owners = self.view.owners(partition, n);
            let later = self.after.owners(partition).take(n.into());
            let all = later.chain(self.view.all_owners(partition, n));
            for node in BTreeSet::from_iter(all.filter(|node| !owners.contains(node))) {
                let data = incoming.entry(node).or_default();
                let arrived = stored_by(&node).unwrap_or(0);
                // An owner that has missed writes reports too little.
                match owners.iter().filter_map(stored_by).max() {
                    Some(bytes) => data.live_bytes += bytes.saturating_sub(arrived),
                    None => data.unmeasured += 1,
                }
            }
        }
        incoming
    }
}

/// The data that one node has yet to receive.
#[derive(Clone, Copy, Default, PartialEq)]
struct Incoming {
    live_bytes: u64,
    /// The number of further partition replicas, whose size is unknown.
    unmeasured: usize,
}

/// Judges whether a disk can hold the incoming data.
fn fit(disk: &DiskReport, Incoming { live_bytes, unmeasured }: Incoming) -> Fit {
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
/// partitions lack a replica, so that must not wait. Withdrawing one of the `pending` changes
/// removes the node that it adds.
pub(super) fn only_warns(
    change: &NewChange,
    pending: &[&Staged],
    is_dead: impl Fn(NodeId) -> bool,
) -> bool {
    if change.skips_disk_check {
        return true;
    }
    if let StagedChange::Withdraw(id) = change.change {
        let withdrawn = pending.iter().find(|staged| staged.id == id);
        return withdrawn.and_then(|staged| joiner(staged)).is_some_and(is_dead);
    }
    match change.change.command() {
        Some(Command::Remove(old) | Command::Replace { old, .. }) => is_dead(*old),
        // This moves nothing, and accompanies an automatic replacement.
        Some(Command::Address(..)) => true,
        Some(_) | None => false,
    }
}

/// Returns the node that `staged` adds to the cluster, if it is a join or a replacement.
pub(super) fn joiner(staged: &Staged) -> Option<NodeId> {
    let (Command::Join(new) | Command::Replace { new, .. }) = staged.change.command()? else {
        return None;
    };
    Some(new.id)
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
