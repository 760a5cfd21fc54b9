//! Membership step by step, and in scripted clusters with crashes, lost messages and partitions.
//!
//! Shards are stubs here. What a layout change means for data is tested with the replica and in the
//! model.

mod addresses;
mod buckets;
mod bumps;
mod changes;
mod gossip;
mod reaps;
mod regressions;
mod staging;
mod upgrades;
mod zones;
