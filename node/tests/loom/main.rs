//! Cross-thread structures in all interleavings, explored by loom.

#![cfg(feature = "loom")]

mod bell;
mod drain;
mod gate;
mod watermark;
