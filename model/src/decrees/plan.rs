//! Plans of the membership model, and the constants derived from them.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::{AddId, NodeId, Zone},
    key::{Key, Partition, Partitions},
    membership::{Decree, MemberConfig, Staged, StagedChange, outcome},
    mutants::Mutant,
    object::Digest,
    reap_page::{ReapPage, ReapScope, Reapable},
    ring::{Command, Layout, Member},
    view::View,
};

use crate::{
    budget::{Budget, Budgets},
    reduction::Reductions,
    world::plan::clocks::SlowClock,
};

/// The id of the staged change that is in progress at the start. Its withdrawal has the next.
const RESIZE_ID: u128 = 0x100;

/// A small cluster of members, the changes that are staged in it, and its faults.
#[derive(Clone, Debug)]
pub struct DecreePlan {
    /// Number of members, named n1, n2 and so on.
    pub members: u8,
    /// The replication factor N.
    pub owners: u8,
    /// The change of the members that is ready to finish at the start.
    pub in_progress: Option<Resize>,
    /// The members at which that change is withdrawn. They have missed the others' progress, or
    /// they would propose to finish it.
    pub aborting: Vec<u8>,
    /// The members, numbered from zero, at which a change is staged. The n-th change gives n1 the
    /// weight n + 1.
    pub changes: Vec<u8>,
    /// Whether shards report on their views. Without that no new change finishes.
    pub reports: bool,
    /// Number of shards of each member. They report one after the other.
    pub shards: u16,
    /// Whether members know all staged changes initially, and gossip alone must make them converge
    /// from every state.
    pub gossip: bool,
    /// The proposers, in order. If empty, any member may propose within the budget.
    pub proposing: Vec<u8>,
    /// The members that may crash, within the budget. If empty, all may.
    pub crashing: Vec<u8>,
    /// The members whose shards may request a view bump, within the budget.
    pub bumping: Vec<u8>,
    /// The member whose shard may begin a reap round, within the budget.
    pub reaper: Option<u8>,
    /// The floor that the reap round requests.
    pub floor: AddId,
    /// The clock that limits that floor, to one day before its time.
    pub slow_clock: Option<SlowClock>,
    /// How often each kind of event may happen.
    pub budgets: Budgets,
    /// The reductions that are applied.
    pub reductions: Reductions,
}

/// A change of the number of members.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Resize {
    /// One more node joins.
    Join,
    /// The last member leaves.
    Leave,
}

/// The constants shared by all states of a membership model.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct DecreeSetup {
    pub(super) nodes: Vec<NodeId>,
    pub(super) configs: Vec<Arc<MemberConfig>>,
    /// The mutant that the members run, if any.
    pub(super) mutant: Option<Mutant>,
    pub(super) view: Arc<View>,
    pub(super) changes: Vec<StagedAt>,
    pub(super) reports: bool,
    pub(super) shards: u16,
    pub(super) gossip: bool,
    pub(super) proposing: Vec<u8>,
    /// The budget of proposals.
    pub(super) proposals: u8,
    pub(super) crashing: Vec<u8>,
    pub(super) bumping: Vec<u8>,
    pub(super) reaper: Option<u8>,
    pub(super) floor: AddId,
    pub(super) reductions: Reductions,
    pub(super) slow_clock: Option<SlowClock>,
    /// The page of a reap round.
    pub(super) page: Arc<ReapPage>,
}

/// A staged change and the index of the member that stages it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct StagedAt {
    pub(super) at: u8,
    pub(super) staged: Staged,
}

impl DecreePlan {
    /// A cluster in which every member owns everything, without changes and without faults.
    pub fn new(members: u8) -> Self {
        Self {
            members,
            owners: members,
            in_progress: None,
            aborting: Vec::new(),
            changes: Vec::new(),
            reports: false,
            shards: 1,
            gossip: false,
            proposing: Vec::new(),
            crashing: Vec::new(),
            bumping: Vec::new(),
            reaper: None,
            floor: AddId(1),
            slow_clock: None,
            budgets: Budgets::default(),
            reductions: Reductions::default(),
        }
    }

    /// Returns the number of nodes: the members, and one that joins.
    pub(crate) fn nodes(&self) -> u8 {
        self.members + u8::from(self.in_progress == Some(Resize::Join))
    }

    pub(super) fn setup(&self, mutant: Option<Mutant>) -> DecreeSetup {
        let nodes: Vec<NodeId> = (1..=u64::from(self.nodes())).map(NodeId).collect();
        let name = BucketName::new("b").expect("a valid bucket name");
        let bucket = Bucket::new(name.clone(), Kind::Register, self.owners);
        // With more than one partition a change of weight makes new owners.
        let count = if self.owners < self.members { 8 } else { 1 };
        let partitions = Partitions::new(count).expect("a power of two");
        let members = nodes.iter().take(self.members.into()).map(|node| member(*node));

        let key = Key::new(name, *b"k");
        let item = Reapable { key, digest: Digest(0), scope: ReapScope::Whole };
        let page = ReapPage { partition: Partition(0), items: [item].into() };
        let layout = Layout::form(members, partitions, [bucket]).expect("the layout forms");

        let config = |node: &NodeId| {
            let Member { name, address, .. } = member(*node);
            Arc::new(MemberConfig { shards: self.shards, ..MemberConfig::new(&name, &address) })
        };
        let change = |(number, at): (usize, &u8)| {
            let command = Command::Weight(nodes[0], number as u32 + 2);
            StagedAt { at: *at, staged: staged(number as u128 + 1, command) }
        };
        let mut changes: Vec<StagedAt> = self.changes.iter().enumerate().map(change).collect();
        let abort =
            Staged { id: RESIZE_ID + 1, base: 1, change: StagedChange::Withdraw(RESIZE_ID) };
        changes.extend(self.aborting.iter().map(|at| StagedAt { at: *at, staged: abort.clone() }));

        DecreeSetup {
            configs: nodes.iter().map(config).collect(),
            mutant,
            view: Arc::new(self.first_view(layout)),
            changes,
            reports: self.reports,
            shards: self.shards,
            gossip: self.gossip,
            proposing: self.proposing.clone(),
            proposals: self.budgets.left(Budget::Propose),
            crashing: self.crashing.clone(),
            bumping: self.bumping.clone(),
            reaper: self.reaper,
            floor: self.floor,
            reductions: self.reductions,
            slow_clock: self.slow_clock,
            page: Arc::new(page),
            nodes,
        }
    }

    /// Returns the view in which all nodes start, which is joint if a change is in progress.
    fn first_view(&self, layout: Layout) -> View {
        let view = View::new(Arc::new(layout));
        let last = NodeId(self.nodes().into());
        let command = match self.in_progress {
            Some(Resize::Join) => Command::Join(member(last)),
            Some(Resize::Leave) => Command::Leave(last),
            None => return view,
        };
        let commands = [staged(RESIZE_ID, command)].into();
        let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
        outcome(&view, &decree).expect("a member remains")
    }
}

fn staged(id: u128, command: Command) -> Staged {
    Staged {
        id,
        base: 1,
        change: StagedChange::Change { command, accept_loss: false, force: true },
    }
}

fn member(id: NodeId) -> Member {
    let name = format!("{id}").into();
    let address = format!("host-{id}").into();
    Member { id, name, address, zone: Zone("z".into()), weight: 1 }
}
