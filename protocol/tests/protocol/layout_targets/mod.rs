//! Tests layouts against their design targets for balance, data movement, zones and failover.

mod clusters;
mod commands;
mod histories;
mod measure;
mod pinned;
mod poor_rings;
mod sweep;
