//! End-to-end tests of the `cartwheel` binary, with real processes on loopback and temporary data
//! directories.

mod access;
mod availability;
mod backups;
mod bench;
mod bootstrap;
mod campaigns;
mod cluster;
mod command;
mod console;
mod dev;
mod durability;
mod dynamodb;
mod fuzz;
mod large_objects;
mod layouts;
mod members;
mod reaping;
mod reference;
mod refusals;
mod running;
mod schedules;
mod shopper;
mod slots;
mod sort_keys;
mod status;
