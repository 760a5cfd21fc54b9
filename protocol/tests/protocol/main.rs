//! Tests of the core through its public interface: golden scripts, laws of its values, and clusters
//! of replicas whose network, disks and timers are plain values.

mod backoff;
mod catching_up;
mod exchange_reads;
mod former_owners;
mod handing_over;
mod limits;
mod many_marks;
mod merge_laws;
mod metadata;
mod misplaced_messages;
mod no_std;
mod pages;
mod restoring;
mod script_runner;
mod scripts;
mod support;
mod vectors_and_contexts;
mod views_between;
mod writes_in_flight;
