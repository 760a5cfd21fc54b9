//! Snapshot of membership, for the node's services, status and HTTP pages.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use cartwheel_driver::startup::{RosterRow, ViewSummary, suspected_peers};
use cartwheel_protocol::{
    TreeId,
    id::NodeId,
    key::Partition,
    membership::{Disposition, Membership, Row, Status, nodes_to_catch_up},
    ring::Command,
    shard_of,
    view::{View, ViewId},
};
use cartwheel_rpc::members::{
    MemberStatus, Members, ShardSeen, StagedSeen, Standing, TreeRange, ViewSeen, ZoneRange,
};

use super::{Parts, capacity::joiner};
use crate::{shard::ShardStatus, transport::LASTING};

/// State of membership that other threads may read.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    /// The view that the shards use; `None` before the first one.
    pub(crate) view: Option<Arc<View>>,
    /// This node's membership status.
    pub(crate) standing: Standing,
    /// Suspected peers, sorted.
    pub(crate) suspected: Vec<NodeId>,
    /// The address of each node's newest incarnation, including this node (rule I2).
    pub(crate) addresses: BTreeMap<NodeId, Arc<str>>,
    /// Whether this run has exchanged gossip at its advertised address, or was the only member.
    pub(crate) is_reachable: bool,
}

impl Snapshot {
    pub(crate) fn new(me: NodeId, membership: &Membership) -> Self {
        let view = membership.view().cloned();
        let row = membership.rows().find(|row| row.node == me);
        let is_removed = row.is_some_and(|row| row.status == Status::Removed);
        let standing = match &view {
            None => Standing::NoView,
            Some(view) if view.is_member(me) => Standing::Member,
            Some(view) if view.lists(me) => Standing::Draining,
            Some(_) if is_removed => Standing::Removed,
            Some(_) => Standing::Joining,
        };
        let suspected = suspected_peers(membership);
        let mut addresses = membership.addresses();
        addresses.extend(row.map(|row| (me, row.label.address.clone())));
        Self { view, standing, suspected, addresses, is_reachable: false }
    }

    /// Returns whether a layout change is under way in a cluster that is too small for a quorum.
    pub(crate) fn awaits_members(&self) -> bool {
        self.view.as_deref().is_some_and(awaits_members)
    }
}

fn awaits_members(view: &View) -> bool {
    let members = view.layout().members().len();
    let mut buckets = view.layout().live_buckets();
    view.next().is_some() && buckets.any(|bucket| usize::from(bucket.r.max(bucket.w)) > members)
}

/// Builds the `members` response: all members, their views, and this node's shard status.
pub(super) fn members(parts: &Parts, uptime: Duration) -> Members {
    let &Parts { me, ref name, ref membership, ref shards, ref reaping, ref dialer, .. } = parts;
    let Snapshot { view, standing, suspected, .. } = Snapshot::new(me, membership);
    let catching_up = view.as_deref().map(nodes_to_catch_up).unwrap_or_default();
    let rows =
        membership.rows().map(|row| row_seen(row, view.as_deref(), &suspected, &catching_up));
    let mut staged: Vec<StagedSeen> =
        membership.dispositions().iter().map(StagedSeen::new).collect();
    for stalled in view.iter().flat_map(|view| stalled_changes(view, &suspected)) {
        if staged.iter().all(|known| known.id != stalled.id) {
            staged.push(stalled);
        }
    }
    Members {
        node: me.0,
        name: name.clone(),
        standing,
        rows: rows.collect(),
        staged,
        shards: shards.iter().map(|shard| shard_seen(shard)).collect(),
        trees: view.as_deref().map(|view| trees_seen(me, view, shards)).unwrap_or_default(),
        view: view.as_deref().map(view_seen),
        reaps: reaping.is_running(),
        is_behind: is_behind(view.as_deref(), membership.rows()),
        unreachable: dialer.transport.unreachable().iter().map(|node| node.0).collect(),
        is_starting: uptime < LASTING,
    }
}

/// Describes the changes in progress that wait for a suspected node which they add, whoever has
/// staged them. If that node never returns, only an operator can end the change (rule L5).
fn stalled_changes(view: &View, suspected: &[NodeId]) -> Vec<StagedSeen> {
    let Some(next) = view.next() else { return Vec::new() };
    let mut stalled = Vec::new();
    for begun in view.change().commands.iter() {
        let Some(new) = joiner(begun) else { continue };
        if !suspected.contains(&new) || next.member(new).is_none() {
            continue;
        }
        let mut seen = StagedSeen::new(&(begun.clone(), Disposition::SuccessorDown(new)));
        if let Some(Command::Join(_)) = begun.change.command() {
            seen.why = format!(
                "waits: the joining node {new} is down; start it, or run `cartwheel member \
                 withdraw {:032x}`",
                begun.id
            );
        }
        stalled.push(seen);
    }
    stalled
}

/// Whether some node has reported the outcome of a later decree than `view`.
fn is_behind<'a>(view: Option<&View>, mut rows: impl Iterator<Item = &'a Row>) -> bool {
    rows.any(|row| row.view.map(ViewId::epoch) > view.map(|view| view.id().epoch()))
}

/// Number of partition ranges in the anti-entropy summary.
const RANGES: u32 = 8;

/// Summarizes this node's anti-entropy exchanges by partition range.
fn trees_seen(me: NodeId, view: &View, shards: &[Arc<ShardStatus>]) -> Vec<TreeRange> {
    let sizes = view.layout().sizes();
    let all = view.partitions().count();
    let width = all.div_ceil(RANGES);
    let range = |first: u32| {
        let last = (first + width).min(all) - 1;
        let mut range = TreeRange { first, last, ..TreeRange::default() };
        for (partition, n) in
            (first..=last).flat_map(|p| sizes.iter().map(move |n| (Partition(p), *n)))
        {
            if !view.owns(me, partition, n) {
                continue;
            }
            range.trees += 1;
            let shard = shards.get(usize::from(shard_of(partition, shards.len() as u16)));
            if let Some((ago, repaired)) =
                shard.and_then(|shard| shard.exchanges.of(TreeId { partition, n }))
            {
                range.compared += 1;
                range.repaired += repaired;
                range.oldest_ms = range.oldest_ms.max(ago.as_millis() as u64);
            }
        }
        range
    };
    (0..all).step_by(width as usize).map(range).collect()
}

fn row_seen(
    row: &Row,
    view: Option<&View>,
    suspected: &[NodeId],
    catching_up: &[NodeId],
) -> MemberStatus {
    let RosterRow { node, name, address, membership, is_suspected } =
        RosterRow::new(row, view, suspected);
    let (zone, weight) = membership.unzip();
    let must_catch_up = catching_up.contains(&row.node);
    // Compare epochs, because a view bump does not require catching up again.
    let caught_up = row.caught_up.map(ViewId::epoch);
    let has_caught_up = view.is_some_and(|view| caught_up >= Some(view.id().epoch()));
    // The gossiped status only advances, so it outlasts a leave that was withdrawn.
    let stays =
        view.is_some_and(|view| view.next().unwrap_or(view.layout()).member(row.node).is_some());
    let status = if stays && row.status == Status::Leaving { Status::Up } else { row.status };
    MemberStatus {
        node: node.0,
        name,
        address,
        zone: zone.map(|zone| zone.to_string()),
        weight,
        status: status.to_string(),
        view: row.view.map(|view| view.to_string()),
        must_catch_up,
        has_caught_up: must_catch_up && has_caught_up,
        is_suspected,
    }
}

fn shard_seen(shard: &ShardStatus) -> ShardSeen {
    // Read this before `left`, so that trees whose build has not started never appear complete.
    let (exchanges, equal) = shard.exchanges.equal();
    ShardSeen {
        pending: shard.pending.load(Ordering::Relaxed) as u64,
        unsynced: shard.unsynced.load(Ordering::Relaxed) as u64,
        catching_up: shard.catching_up.load(Ordering::Relaxed) as u64,
        is_counting_hints: shard.is_counting_hints.load(Ordering::Acquire),
        hints: shard.hints.load(Ordering::Relaxed),
        trees_left: shard.exchanges.left(),
        exchanges,
        equal,
        unrepaired: shard.unrepaired.load(Ordering::Relaxed) as u64,
        is_scanning_for_corruption: shard.is_scanning_for_corruption.load(Ordering::Relaxed),
    }
}

fn view_seen(view: &View) -> ViewSeen {
    let ViewSummary { id, layout, voters, draining } = ViewSummary::new(view);
    ViewSeen {
        id,
        layout,
        hash: view.layout().hash().0,
        wire_version: view.wire_version(),
        next: view.next().map(|next| next.number()),
        in_progress: view.change().commands.iter().map(|staged| staged.id).collect(),
        settled: view.change().settled.to_vec(),
        draining: draining.iter().map(|node| node.0).collect(),
        zones: ZoneRange::of(view.layout()),
        voters: voters.iter().map(|node| node.0).collect(),
        buckets: view.layout().live_buckets().cloned().collect(),
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        bucket::Bucket,
        id::Zone,
        key::Partitions,
        reap_page::Reaped,
        ring::{Layout, Member, Staged, StagedChange},
        view::Change,
    };

    use super::*;

    fn member(id: u64) -> Member {
        let name = "n".into();
        let address = "127.0.0.1:1".into();
        Member { id: NodeId(id), name, address, zone: Zone("z1".into()), weight: 1 }
    }

    fn view_of(members: u64) -> View {
        let partitions = Partitions::new(8).expect("a power of two");
        let layout = Layout::form((1..=members).map(member), partitions, Bucket::built_in());
        View::new(Arc::new(layout.expect("a layout")))
    }

    #[test]
    fn only_a_cluster_below_its_quorums_awaits_a_joining_member() {
        for (members, expected) in [(1, true), (2, false)] {
            let partitions = Partitions::new(16).expect("a power of two");
            let layout = Layout::form((1..=members).map(member), partitions, Bucket::built_in());
            let before = View::new(Arc::new(layout.expect("a layout")));
            let next = before.layout().step(&[Command::Join(member(9))], false);
            let next = Arc::new(next.expect("it may join"));
            let joint = before.joint(1, next, Change::default(), before.reaped());
            assert!(!awaits_members(&before));
            assert_eq!(awaits_members(&joint), expected);
        }
    }

    #[test]
    fn node_is_behind_a_later_decree_but_not_a_view_bump() {
        let view = view_of(3);
        let next = view.layout().step(&[Command::Join(member(4))], false).expect("it fits");
        let joint = view.joint(1, Arc::new(next), Change::default(), Reaped::default());
        let mut row = Row::new(NodeId(2), "n".into(), "127.0.0.1:1".into());
        for (theirs, expected) in [(&view, false), (&view.bumped(NodeId(2)), false), (&joint, true)]
        {
            row.view = Some(theirs.id());
            assert_eq!(is_behind(Some(&view), [&row].into_iter()), expected, "{}", theirs.id());
        }
    }

    #[test]
    fn member_whose_leave_was_withdrawn_is_up() {
        let view = view_of(4);
        let left = view.layout().step(&[Command::Leave(NodeId(4))], false).expect("it may leave");
        let joint = view.joint(1, Arc::new(left), Change::default(), Reaped::default());
        let mut row = Row::new(NodeId(4), "n".into(), "127.0.0.1:1".into());
        row.status = Status::Leaving;
        assert_eq!(row_seen(&row, Some(&joint), &[], &[]).status, "leaving");
        assert_eq!(row_seen(&row, Some(&view), &[], &[]).status, "up");
    }

    #[test]
    fn caught_up_node_stays_caught_up_after_a_view_bump() {
        let view = view_of(3);
        let joined = view.layout().step(&[Command::Join(member(4))], false).expect("it fits");
        let joint = |decree| {
            let next = Arc::new(joined.clone());
            let change = Change::default();
            view.joint(decree, next, change, Reaped::default())
        };
        let amended = joint(2);
        let joint = joint(1);
        let bumped = joint.bumped(NodeId(1));
        assert!(bumped.id() > joint.id());
        let mut row = Row::new(NodeId(4), "n".into(), "127.0.0.1:1".into());
        row.caught_up = Some(joint.id());
        for (view, has_caught_up) in [(&joint, true), (&bumped, true), (&amended, false)] {
            let seen = row_seen(&row, Some(view), &[], &nodes_to_catch_up(view));
            assert!(seen.must_catch_up, "{}", view.id());
            assert_eq!(seen.has_caught_up, has_caught_up, "{}", view.id());
        }
    }

    #[test]
    fn change_that_adds_a_suspected_node_names_its_withdrawal() {
        let view = view_of(3);
        let replace = Command::Replace { old: NodeId(3), new: member(4) };
        for command in [replace, Command::Join(member(4))] {
            let next = view.layout().step(std::slice::from_ref(&command), false).expect("it fits");
            let change = StagedChange::Change { command, accept_loss: false, force: false };
            let commands = [Staged { id: 7, base: 1, change }].into();
            let change = Change { commands, ..Change::default() };
            let joint = view.joint(1, Arc::new(next), change, Reaped::default());

            assert_eq!(stalled_changes(&joint, &[NodeId(3)]), []);
            let stalled = stalled_changes(&joint, &[NodeId(4)]);
            let advice = format!("`cartwheel member withdraw {:032x}`", 7);
            assert!(matches!(&stalled[..], [only] if only.why.ends_with(&advice)), "{stalled:?}");
        }
    }
}
