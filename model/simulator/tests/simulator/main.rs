//! Tests of the simulator through its public interface.

mod anti_entropy;
mod barriers;
mod changes;
mod cluster;
mod transfers;
