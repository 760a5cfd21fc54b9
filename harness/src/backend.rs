//! Where a campaign runs: on real processes or in the simulator.

/// The kind of cluster that a campaign runs on.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Backend {
    /// Processes of this program on this machine.
    Processes,
    /// A simulated cluster in virtual time.
    Simulator,
}
