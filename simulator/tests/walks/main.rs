//! Seeded walks through scripted clusters. A walk that fails tells its story in named actions.

mod agreement;
mod anti_entropy;
#[cfg(feature = "mutants")]
mod mutants;
