//! Numbers of views.

use serde::{Deserialize, Serialize};

use crate::{
    format::mirror::primitive::Random64,
    id::NodeId,
    layout::view::{Raise, ViewId as LiveViewId},
};

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct ViewId {
    layout: u64,
    decree: u64,
    raise: u64,
    raised_by: Random64,
}

pub(super) fn view_id(view: LiveViewId) -> ViewId {
    let LiveViewId { layout, decree, raise: Raise { number, by } } = view;
    ViewId { layout, decree, raise: number, raised_by: Random64(by.0) }
}

pub(super) fn into_view_id(view: ViewId) -> LiveViewId {
    let raise = Raise { number: view.raise, by: NodeId(view.raised_by.0) };
    LiveViewId { layout: view.layout, decree: view.decree, raise }
}
