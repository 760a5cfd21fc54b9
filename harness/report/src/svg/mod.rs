//! The pictures of the HTML report, as inline SVG.

pub(super) mod chart;
pub(super) mod diagram;
pub(super) mod lanes;
pub(super) mod plot;
