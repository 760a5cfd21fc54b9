//! The traffic that the harness generates and forwards: the [`load`] of a benchmark, the [`burst`]
//! of an overload, and the fault-injecting [`proxy`] between nodes.
//!
//! This code shares the processors with the nodes under test, so a release build optimizes it,
//! unlike the much larger crate `cartwheel-harness`. An `async fn` is compiled in the crate that
//! polls it. The entry points here therefore box or spawn their futures, and are not generic.

pub mod burst;
pub mod client;
pub mod http;
pub mod load;
pub mod proxy;
