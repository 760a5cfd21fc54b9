//! Seeded random walks through scripted clusters. A failing walk prints its last actions.

mod agreement;
mod anti_entropy;
mod barriers;
#[cfg(feature = "mutants")]
mod mutants;
