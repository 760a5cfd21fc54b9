//! Seeded random walks through scripted clusters. A failing walk prints its last actions.

mod agreement;
mod anti_entropy;
#[cfg(feature = "mutants")]
mod mutants;
