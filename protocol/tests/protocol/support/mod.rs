//! Values and parsers that several tests share.

pub(crate) mod arguments;
pub(crate) mod history;
pub(crate) mod layouts;
pub(crate) mod listing;
pub(crate) mod metadata;

pub(crate) use cartwheel_simulator::scripted::requests;
