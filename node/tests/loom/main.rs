//! Cross-thread structures in all interleavings, explored by loom.

#![cfg(feature = "loom")]

mod drain;
mod gate;
mod lend;
mod wakeup;
mod watermark;
