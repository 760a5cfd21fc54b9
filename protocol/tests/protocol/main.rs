//! Tests of the core through its public interface: golden scripts, property tests of its data
//! types, and clusters of replicas with a simulated network, disks and timers.

mod availability;
mod backoff;
mod barriers;
mod cart_changes;
mod catching_up;
mod digest_reads;
mod exchange_reads;
mod handoff;
mod idle_exchanges;
mod latency;
mod layout_targets;
mod limits;
mod mass_corruption;
mod membership;
mod merge_laws;
mod metadata;
mod misplaced_messages;
mod no_std;
mod pages;
mod reap_runs;
mod restoring;
mod script_runner;
mod scripts;
mod support;
mod vectors_and_contexts;
mod view_changes;
mod writes_in_flight;
