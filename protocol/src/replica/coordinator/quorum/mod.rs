//! Quorums: which responses count towards R and W, strictly or sloppily (paper §4.5 and §4.6).

pub(crate) mod read;
pub(crate) mod write;
