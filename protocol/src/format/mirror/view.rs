//! Views.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    format::{
        DecodeError,
        mirror::{
            layout::{self, DecodedLayout},
            primitive::{Each, Id128, Random64, ascending},
            reap::{self, Page, Reaped},
            staged::{self, Staged},
            view_id::{ViewId, into_view_id, view_id},
        },
    },
    id::NodeId,
    layout::view::{Change, View as LiveView, ViewParts},
};

/// `L` is the mirror of a layout, `C` that of the commands, `I` that of the ids of lost nodes:
/// other types when written than when read.
#[derive(Deserialize, Serialize)]
pub(super) struct View<'a, L, C, I> {
    id: ViewId,
    present: L,
    next: Option<L>,
    accepted_losses: I,
    commands: C,
    settled: Vec<Id128>,
    reaped: Reaped,
    #[serde(borrow)]
    page: Option<Page<'a>>,
}

pub(super) type DecodedView<'a> = View<'a, DecodedLayout<'a>, Vec<Staged<'a>>, Vec<Random64>>;

pub(super) fn view(view: &LiveView) -> impl Serialize {
    let change = view.change();
    View {
        id: view_id(view.id()),
        present: layout::layout(view.layout()),
        next: view.next().map(|next| layout::layout(next)),
        accepted_losses: Each(change.accepted_losses.iter().map(|node| Random64(node.0))),
        commands: Each(change.commands.iter().map(staged::staged)),
        settled: change.settled.iter().map(|id| Id128(*id)).collect(),
        reaped: reap::reaped(view.reaped()),
        page: view.page().map(|page| reap::page(page)),
    }
}

pub(super) fn into_view(view: DecodedView<'_>) -> Result<LiveView, DecodeError> {
    let losses: Vec<NodeId> = view.accepted_losses.iter().map(|node| NodeId(node.0)).collect();
    let why = "the accepted losses of a view are not in ascending order";
    let losses = ascending(losses, |node| *node, why)?;
    if view.settled.len() > Change::MAX_SETTLED {
        return Err(DecodeError::Invalid("a view has settled too many changes"));
    }
    let commands = view.commands.iter().map(staged::into_staged);
    let change = Change {
        accepted_losses: losses.into(),
        commands: commands.collect::<Result<Arc<[_]>, _>>()?,
        settled: view.settled.iter().map(|id| id.0).collect(),
    };
    let is_single = view.next.is_none();
    if is_single && !(change.accepted_losses.is_empty() && change.commands.is_empty()) {
        return Err(DecodeError::Invalid("a view carries out commands and has no next layout"));
    }
    let present = Arc::new(layout::into_layout(&view.present)?);
    let next = view.next.as_ref().map(layout::into_layout).transpose()?.map(Arc::new);
    if next.as_ref().is_some_and(|next| next.partitions() != present.partitions()) {
        return Err(DecodeError::Invalid("the layouts of a view differ in their partitions"));
    }
    if next.as_ref().is_some_and(|next| !present.sizes().iter().all(|n| next.sizes().contains(n))) {
        return Err(DecodeError::Invalid("the next layout of a view lacks a size that is in use"));
    }
    let parts = ViewParts {
        id: into_view_id(view.id),
        present,
        next,
        change,
        reaped: reap::into_reaped(view.reaped),
        page: view.page.as_ref().map(reap::into_page).transpose()?.map(Arc::new),
    };
    LiveView::assemble(parts)
        .ok_or(DecodeError::Invalid("a view's number does not fit its layouts"))
}

/// The approximate size of a view, in bytes.
pub(super) fn size_hint(view: &LiveView) -> usize {
    let layouts = view.layouts().map(|layout| layout::size_hint(layout));
    let change = view.change();
    let page = view.page().map_or(0, |page| reap::items_size_hint(&page.items));
    112 + page + layouts.sum::<usize>() + 16 * change.settled.len() + 100 * change.commands.len()
}
