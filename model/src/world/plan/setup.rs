//! Setup: the constants derived from a plan, shared by all states of a model.

use std::sync::Arc;

use cartwheel_protocol::{
    Config,
    bucket::{Bucket, BucketName, Kind},
    id::{ClusterId, Incarnation, NodeId},
    key::{Key, Partition, Partitions, RecordKey},
    layout::Layout,
    membership::nodes_to_catch_up,
    rules::Rules,
    version::{Actor, Dot},
    view::{View, ViewId},
};

use crate::{
    budget::Budget,
    world::plan::{
        Quorums, WorldPlan,
        decrees::{member, planned_views},
    },
};

/// The constants shared by all states of a data model.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Setup {
    pub(crate) plan: WorldPlan,
    /// Every possible view, ascending: the initial view and the view of each decree, each followed
    /// by its possible bumps.
    pub(crate) views: Vec<Arc<View>>,
    /// The number of the view at the start, then of the view that each decree leads to.
    pub(crate) decreed_views: Vec<u8>,
    /// The nodes that must catch up before the change of each view may finish.
    pub(crate) must_catch_up: Vec<Vec<NodeId>>,
    /// The configuration of every replica.
    pub(crate) config: Arc<Config>,
    /// The bucket of all keys.
    pub(crate) bucket: Bucket,
    /// The keys, each with its partition.
    pub(crate) keys: Vec<RecordKey>,
    /// The keys of another bucket in the same partition.
    pub(crate) other_keys: Vec<RecordKey>,
    /// All nodes, in the order of the preference list, which is also that of their ids.
    pub(crate) nodes: Vec<NodeId>,
}

const CLUSTER: ClusterId = ClusterId(1);

/// The reason why no node ids fit a plan. A later variant means that the search got further.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum NoLayout {
    /// No first layout has the nodes in the order of the plan.
    AtStart,
    /// The decree at this position never leads to the expected layout.
    AtDecree(usize),
}

/// Views in ascending order, and the positions of those that were decreed.
struct Views {
    all: Vec<Arc<View>>,
    decreed: Vec<u8>,
}

/// The bucket of all keys.
pub(crate) fn bucket(plan: &WorldPlan) -> Bucket {
    let name = BucketName::new("b").expect("a valid bucket name");
    let strict = plan.strict_quorums();
    Bucket {
        strict_r: strict.r,
        strict_w: strict.w,
        r: plan.quorums.r,
        w: plan.quorums.w,
        conflict: plan.conflict,
        spread: plan.spread,
        cancelled_bound: plan.cancelled_bound,
        ..Bucket::new(name, plan.kind, plan.owners)
    }
}

/// A bucket that no client uses.
pub(crate) fn other_bucket(plan: &WorldPlan, name: &str) -> Bucket {
    let name = BucketName::new(name).expect("a valid bucket name");
    let bucket = Bucket::new(name, Kind::Register, plan.others.owners);
    let or = |quorum, majority| if quorum == 0 { majority } else { quorum };
    let Quorums { r, w } = plan.others.quorums;
    Bucket { strict_r: or(r, bucket.strict_r), strict_w: or(w, bucket.strict_w), ..bucket }
}

impl Setup {
    /// The setup of a plan whose replicas follow these rules.
    pub fn new(plan: &WorldPlan, rules: Rules) -> Self {
        let bucket = bucket(plan);
        let name = bucket.name.clone();
        let (nodes, decreed) = choose_nodes(plan, &bucket).expect("the plan was checked");
        let views = with_bumps(&decreed, &nodes, plan.budgets.left(Budget::Raise));
        let first = &views.all[0];
        let keys = |bucket: BucketName, count: u8| -> Vec<RecordKey> {
            let names = (b'k'..=b'z').chain(b'a'..b'k').map(|n| Key::new(bucket.clone(), [n]));
            let placed = names.map(|key| first.place(key));
            let here = placed.filter(|key| key.partition == Partition(0));
            let mut keys: Vec<RecordKey> = here.take(count.into()).collect();
            // Presets number their keys in scan order.
            keys.sort_unstable();
            keys
        };
        let other_keys = keys(other_bucket(plan, "a").name, plan.others.keys);
        let keys = keys(name, plan.keys);
        let mut config = Config::new(CLUSTER);
        // The model has no time: these intervals only switch anti-entropy on or off and disable
        // scheduled partition scans.
        config.anti_entropy_every_ms = u32::from(plan.trees);
        config.anti_entropy_batch = 1;
        config.anti_entropy_skips_equal = false;
        config.anti_entropy_doublings = 0;
        config.retransmit_doublings = 0;
        config.tree_rescan_every_ms = 0;
        config.tree_depth = 1;
        config.tree_page = 2;
        for (name, value) in &plan.limits {
            *config.limit_mut(name).expect("the preset was read") = *value;
        }
        config.backup_page = config.handoff_page.min(2);
        config.clock_entries = plan.clock_entries.map(usize::from);
        config.rules = rules;
        Self {
            plan: plan.clone(),
            must_catch_up: views.all.iter().map(|view| nodes_to_catch_up(view)).collect(),
            views: views.all,
            decreed_views: views.decreed,
            config: Arc::new(config),
            bucket,
            keys,
            other_keys,
            nodes,
        }
    }

    /// Returns an entry of a vector clock as text for [`Self::renamed`]. A node's first actor is
    /// named after the node; later ones keep their full name, such as `i12.1` for the first actor
    /// in the second incarnation of n1.
    pub(crate) fn dot_name(&self, dot: Dot) -> String {
        let first_actor = |node: &NodeId| Actor { incarnation: Incarnation(node.0 * 16 + 1), n: 1 };
        match self.nodes.iter().find(|node| first_actor(node) == dot.actor) {
            Some(node) => format!("{node}:{}", dot.counter),
            None => dot.to_string(),
        }
    }

    /// Rewrites `text` so that nodes are named n1, n2 and so on in preference-list order, and their
    /// incarnations i11, i12, i21. The real ids are chosen to produce the planned layouts.
    pub(crate) fn renamed(&self, text: &str) -> String {
        let mut renamed = String::with_capacity(text.len());
        let mut rest = text;
        let mut before = ' ';
        while let Some(at) = rest.find(['n', 'i']) {
            let is_run = rest[at..].starts_with('i');
            let radix = if is_run { 16 } else { 10 };
            let is_digit = |letter: &char| letter.is_digit(radix);
            let end = at + 1 + rest[at + 1..].chars().take_while(is_digit).count();
            let begins = !rest[..at].chars().next_back().unwrap_or(before).is_alphanumeric();
            let number = u64::from_str_radix(&rest[at + 1..end], radix).ok().filter(|_| begins);
            let position = number.and_then(|number| {
                let node = NodeId(if is_run { number / 16 } else { number });
                self.nodes.binary_search(&node).ok()
            });
            match (position, number) {
                (Some(position), Some(number)) if is_run => {
                    let run = (position as u64 + 1) * 16 + number % 16;
                    renamed += &format!("{}{run:x}", &rest[..=at]);
                }
                (Some(position), Some(_)) => {
                    renamed += &format!("{}{}", &rest[..=at], position + 1);
                }
                _ => renamed += &rest[..end],
            }
            before = rest[..end].chars().next_back().unwrap_or(before);
            rest = &rest[end..];
        }
        renamed + rest
    }

    /// The index of a node in [`Setup::nodes`].
    pub(crate) fn index(&self, node: NodeId) -> usize {
        self.nodes.binary_search(&node).expect("messages go to members only")
    }

    /// Returns the planned view with this index, without changes by reap rounds.
    pub(crate) fn view(&self, number: u8) -> &Arc<View> {
        &self.views[usize::from(number)]
    }

    /// The number of the view with this id.
    pub(crate) fn number_of(&self, id: ViewId) -> Option<u8> {
        self.views.iter().position(|view| view.id() == id).map(|at| at as u8)
    }

    /// The keys of another bucket that a node owns in the first view.
    pub(crate) fn other_keys_of(&self, at: usize) -> Vec<RecordKey> {
        let owns = |key: &&RecordKey| {
            self.views[0].owns(self.nodes[at], key.partition, self.plan.others.owners)
        };
        self.other_keys.iter().filter(owns).cloned().collect()
    }

    /// Whether a node owns the keys in some layout of a view.
    pub(crate) fn owns_in(&self, at: usize, view: &View) -> bool {
        let partition = self.keys[0].partition;
        view.owns(self.nodes[at], partition, self.bucket.n)
    }
}

/// Returns the decreed views, each followed by every bump that a node may issue.
fn with_bumps(decreed_views: &[Arc<View>], nodes: &[NodeId], bumps: u8) -> Views {
    let mut all = Vec::new();
    let mut decreed = Vec::new();
    for view in decreed_views {
        decreed.push(all.len() as u8);
        all.push(view.clone());
        let mut before = view.clone();
        for _ in 0..bumps {
            all.extend(nodes.iter().map(|issuer| Arc::new(before.bumped(*issuer))));
            before = Arc::new(before.bumped(NodeId(0)));
        }
    }
    Views { all, decreed }
}

/// Chooses node ids that make traces easy to read, and gives the views that they lead to: the
/// preference list ascends with the ids, and each change makes those nodes owners that the plan
/// expects. The first fitting choice is taken.
pub(crate) fn choose_nodes(
    plan: &WorldPlan,
    bucket: &Bucket,
) -> Result<(Vec<NodeId>, Vec<Arc<View>>), NoLayout> {
    let partitions = Partitions::new(plan.partitions.into()).expect("the plan was checked");
    let members = plan.members.min(plan.owners + plan.fallbacks);
    let expects_owners = plan.decrees.iter().any(|decree| !decree.owners.is_empty());
    let mut furthest = NoLayout::AtStart;
    for ids in (0_u32..1 << 15).filter(|ids| ids.count_ones() == u32::from(plan.nodes())) {
        let nodes: Vec<NodeId> =
            (0..15).filter(|bit| ids >> bit & 1 == 1).map(|bit| NodeId(bit + 1)).collect();
        let first = &nodes[..usize::from(members)];
        let listed = first.iter().enumerate().map(|(at, id)| member(*id, plan.zone(at)));
        let buckets = [other_bucket(plan, "a"), bucket.clone(), other_bucket(plan, "c")];
        // Anti-entropy runs into the keys of "a" only when it seeks in an empty bucket that sorts
        // before them.
        let name = BucketName::new("0").expect("a valid bucket name");
        let empty = (plan.others.keys > 0).then(|| Bucket { name, ..bucket.clone() });
        let buckets = empty.into_iter().chain(buckets).filter(|bucket| bucket.n > 0);
        let layout = Layout::form(listed, partitions, buckets).map_err(|_| furthest)?;
        let view = View::new(Arc::new(layout));
        let owns = |partition| view.owns(first[0], partition, bucket.n);
        let others = plan.others.owners;
        if others > 0 && !first.starts_with(view.owners(Partition(0), others)) {
            continue;
        }
        if view.layout().preference_list(Partition(0), bucket.n) != first
            || partitions.iter().any(|partition| owns(partition) != (partition.0 % 2 == 0))
        {
            continue;
        }
        match planned_views(plan, Arc::new(view), &nodes) {
            Ok(views) => return Ok((nodes, views)),
            // Other ids would change the owners, but cannot make an invalid command valid.
            Err(number) if !expects_owners => return Err(NoLayout::AtDecree(number)),
            Err(number) => furthest = furthest.max(NoLayout::AtDecree(number)),
        }
    }
    Err(furthest)
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::id::Incarnation;

    use super::*;

    #[test]
    fn nodes_are_named_by_their_place() {
        let setup = Setup::new(&WorldPlan::new(2, 1, Kind::Register), Rules::sound());
        let [first, _, last] = setup.nodes[..] else { panic!("there are three") };
        let text = format!("{first}→{last} in flight {}", Incarnation(last.0 * 16 + 2));
        assert_eq!(setup.renamed(&text), "n1→n3 in flight i32");
    }

    #[test]
    fn nodes_are_in_preference_list_order() {
        for (owners, others) in [(1, 1), (2, 1), (3, 0), (3, 1), (2, 2)] {
            let setup = Setup::new(&WorldPlan::new(owners, others, Kind::Register), Rules::sound());
            let owned = setup.views[0].owners(setup.keys[0].partition, owners);
            assert_eq!(owned, &setup.nodes[..usize::from(owners)]);
            assert_eq!(setup.nodes.len(), usize::from(owners + others));
        }
    }
}
