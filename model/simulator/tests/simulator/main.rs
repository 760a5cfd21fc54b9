//! Tests of the simulator through its public interface.

mod cluster;
mod transfers;
mod walks;
