//! Rosters: what a starting node learns of a cluster from one of its nodes.

use cartwheel_protocol::{
    id::{ClusterId, NodeId, Zone},
    membership::{Membership, Row, Status},
    ring::Member,
    view::View,
};

/// A node's knowledge of its cluster, which may be stale.
#[derive(Clone, Debug)]
pub struct Roster {
    /// The cluster.
    pub cluster: ClusterId,
    /// The answering node.
    pub node: NodeId,
    /// Its view, unless it has yet to receive one.
    pub view: Option<ViewSummary>,
    /// Every node that it knows of, including itself.
    pub rows: Vec<RosterRow>,
}

/// The parts of a view that startup needs.
#[derive(Clone, Debug, Default)]
pub struct ViewSummary {
    /// The view's id as text.
    pub id: String,
    /// The number of its current layout, which is the older one during a change.
    pub layout: u64,
    /// The members of that layout.
    pub voters: Vec<NodeId>,
    /// The former members that are still handing off records.
    pub draining: Vec<NodeId>,
}

/// One node of a [`Roster`].
#[derive(Clone, Debug)]
pub struct RosterRow {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// The address that it advertises.
    pub address: String,
    /// Its zone and weight, if it is a member of a layout in the view.
    pub membership: Option<(Zone, u32)>,
    /// Whether the answering node suspects it.
    pub is_suspected: bool,
}

impl Roster {
    /// Describes the `membership` of `node`.
    pub fn new(cluster: ClusterId, node: NodeId, membership: &Membership) -> Self {
        let view = membership.view().map(|view| &**view);
        let suspected = suspected_peers(membership);
        let rows = membership.rows().map(|row| RosterRow::new(row, view, &suspected)).collect();
        Self { cluster, node, view: view.map(ViewSummary::new), rows }
    }

    /// Returns the members of any layout in the view.
    pub(super) fn members(&self) -> impl Iterator<Item = &RosterRow> {
        self.rows.iter().filter(|row| row.membership.is_some() && !self.drains(row.node))
    }

    /// Returns whether `node` is a member of any layout in the view.
    pub(super) fn lists(&self, node: NodeId) -> bool {
        self.members().any(|row| row.node == node)
    }

    /// Returns whether `node` is a former member that is still handing off records.
    pub(super) fn drains(&self, node: NodeId) -> bool {
        self.view.as_ref().is_some_and(|view| view.draining.contains(&node))
    }
}

impl ViewSummary {
    /// Summarizes a view.
    pub fn new(view: &View) -> Self {
        let ids = |members: &[Member]| members.iter().map(|member| member.id).collect();
        Self {
            id: view.id().to_string(),
            layout: view.layout().number(),
            voters: ids(view.layout().members()),
            draining: ids(view.layout().draining()),
        }
    }
}

impl RosterRow {
    /// Describes a gossiped row, for a node with this view and these [`suspected_peers`].
    pub fn new(row: &Row, view: Option<&View>, suspected: &[NodeId]) -> Self {
        let member = view.and_then(|view| view.member(row.node));
        Self {
            node: row.node,
            name: row.label.name.to_string(),
            address: row.label.address.to_string(),
            membership: member.map(|member| (member.zone.clone(), member.weight)),
            is_suspected: suspected.contains(&row.node),
        }
    }
}

/// Returns the peers that a node reports as suspected, sorted. Removed nodes are not among them.
pub fn suspected_peers(membership: &Membership) -> Vec<NodeId> {
    let mut suspected = membership.suspected();
    for removed in membership.rows().filter(|row| row.status == Status::Removed) {
        suspected.retain(|node| *node != removed.node);
    }
    suspected
}
