//! The node from outside: whole clusters over loopback, node processes, storage engines and the
//! committer.
//!
//! [`cluster`] starts the nodes and talks to them; each other file is about one subject. What needs
//! a lossy disk or loom has a test binary of its own.

#![cfg(not(feature = "loom"))]

mod anti_entropy;
mod bootstrap;
mod changes;
mod cluster;
mod committer;
mod damage;
mod engines;
mod flipped_node;
mod flipped_store;
mod flips;
mod identity;
mod losses;
#[cfg(target_os = "linux")]
mod process;
mod reaping;
mod serving;
#[cfg(target_os = "linux")]
mod space;
mod throttle;
