//! Checker tests on sample histories, generated histories and corrupt files.

mod cas_register;
mod edn;
mod formats;
mod generated;
mod jepsen;
mod limits;
mod misread;
mod pairs;
mod token_limits;
mod wait;
