//! Seeded random walks through scripted clusters. A failing walk prints its last actions.

mod agreement;
#[cfg(feature = "mutants")]
mod mutants;
