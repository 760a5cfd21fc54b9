//! Checker tests on sample histories, generated histories and corrupt files.

mod cas_register;
mod formats;
mod generated;
mod jepsen;
mod pairs;
mod token_limits;
mod wait;
