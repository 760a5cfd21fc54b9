//! The test environment that the simulator and campaigns on real nodes share: seeded random numbers
//! and the latency between zones.

pub mod rng;
mod zone_latency;

pub use zone_latency::ZoneLatency;
