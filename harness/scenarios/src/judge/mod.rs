//! Judgement of a played scenario, beside the simulator's own checks.

pub(crate) mod availability;
pub(crate) mod monitors;
pub(crate) mod shares;
pub(crate) mod subject;
