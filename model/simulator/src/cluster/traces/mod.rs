//! Traces that explain a failure.

pub(crate) mod entry_trace;
pub(crate) mod member_trace;
