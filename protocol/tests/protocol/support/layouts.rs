//! Small layouts, whose nodes are named after their ids.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::Bucket,
    id::{NodeId, Zone},
    key::Partitions,
    ring::{Layout, Member},
    view::View,
};

/// Returns a member of weight 1. All members share one zone.
pub(crate) fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        name: format!("n{id}").into(),
        address: format!("n{id}:1").into(),
        zone: Zone("z".into()),
        weight: 1,
    }
}

/// The first layout of these nodes, with the built-in buckets.
pub(crate) fn layout(nodes: impl IntoIterator<Item = u64>, partitions: u32) -> Layout {
    let partitions = Partitions::new(partitions).expect("a power of two");
    let members = nodes.into_iter().map(member);
    Layout::form(members, partitions, Bucket::built_in()).expect("a layout")
}

/// Returns the view of the initial layout of `nodes`.
pub(crate) fn view(nodes: impl IntoIterator<Item = u64>, partitions: u32) -> Arc<View> {
    Arc::new(View::new(Arc::new(layout(nodes, partitions))))
}
