//! End-to-end tests of the command: real processes on loopback, in folders of their own.

mod access;
mod availability;
mod backups;
mod bench;
mod campaigns;
mod changing;
mod cluster;
mod command;
mod dev;
mod durability;
mod dynamodb;
mod founding;
mod fuzz;
mod large_objects;
mod layouts;
mod members;
mod reaping;
mod refusals;
mod running;
mod slots;
mod sort_keys;
