//! The running binary, which campaigns, `dev` and `bench` also start as their nodes.

use std::path::PathBuf;

use cartwheel_protocol::mutants::{self, Mutant};

use crate::exit::Failure;

/// The path of this binary.
pub(crate) fn path() -> Result<PathBuf, Failure> {
    let unknown = |error| Failure::crashed(format!("cannot find this binary's path: {error}"));
    std::env::current_exe().map_err(unknown)
}

/// Checks that nodes can run a mutant, before any of them starts.
pub(crate) fn check_mutant(name: Option<&str>) -> Result<(), Failure> {
    let Some(name) = name else { return Ok(()) };
    let mutant = Mutant::named(name).ok_or_else(|| {
        let names: Vec<&str> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
        Failure::arguments(cartwheel_args::unknown_name("mutant", name, &names))
    })?;
    mutants::require(Some(mutant)).map(|_| ()).map_err(Failure::arguments)
}
