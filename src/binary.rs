//! The running binary, which campaigns, `dev` and `bench` also start as their nodes.

use std::path::PathBuf;

use cartwheel_harness::pinned::PinnedBinary;
use cartwheel_protocol::mutants::{self, Mutant};

use crate::{exit::Failure, output};

/// The path of this binary.
pub(crate) fn path() -> Result<PathBuf, Failure> {
    let unknown = |error| Failure::crashed(format!("cannot find this binary's path: {error}"));
    std::env::current_exe().map_err(unknown)
}

/// Pins this binary, so that a rebuild does not change it.
pub(crate) fn pin() -> Result<PinnedBinary, Failure> {
    PinnedBinary::own().map_err(|why| Failure::crashed(format!("cannot open this binary: {why}")))
}

/// Names a process of a pinned binary for `top` and `pgrep`, which would show a file descriptor.
pub(crate) fn restore_name() {
    if std::env::args_os().next().is_some_and(|path| PathBuf::from(path).starts_with("/proc"))
        && let Err(error) = std::fs::write("/proc/self/comm", "cartwheel")
    {
        output::warning(format!("cannot name this process: {error}"));
    }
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
