//! The model: a whole cluster as one value, explored through every order of events.
//!
//! The core is a pure state machine, so replicas, disks, the network and clients together are a
//! value: a [`world::World`]. From each world a number of [`action::Action`]s lead on: a message
//! arrives, a batch becomes durable, a timer fires, a process crashes. A [`preset::Preset`] is a
//! small cluster with few clients and few faults. Stateright visits all worlds that it can reach,
//! and each of them is checked against the [`property::Property`]s. Every rule of the core has
//! mutants that break it; [`mutants::CAUGHT`] says which property catches each of them in which
//! preset. A mutant that survives means that the model is too weak.
//!
//! | to find | read |
//! | --- | --- |
//! | what can happen, and what it does | `action`, `enabled`, `world` |
//! | the parts of a world | `host`, `disk`, `network`, `client`, `ghost` |
//! | what must hold, and where it is checked | `property`, `checks` |
//! | which clusters are explored | `presets`, made of a `plan` and its `budget`s |
//! | members that vote on layouts | `decrees` |
//! | clusters that nobody thought of | `drawn` |
//! | exploring, traces and the command line | `explore`, `replay`, `cli` |
//!
//! # What is left out, and why nothing is missed
//!
//! * A message is lost only within the budget `drop` (`--set drop=N`). For safety a message that is
//!   never delivered is as good as lost, and properties are checked in the worlds on the way; what
//!   must hold once nothing is in flight needs a real loss.
//! * Two identical messages in flight are one.
//! * Time does not pass: any timer that is set may fire next, within a budget.
//! * Failure detection is an action: a node suspects another within a budget, rightly or not.
//! * A disk with nothing to write answers its barrier at once. When no crash can happen any more
//!   every disk does: nothing can be lost, and a late acknowledgement is a late message.
//! * Members do not vote on decrees in a world: a plan lists them, and each may be made whenever
//!   the core allows it ([`change`]). [`decrees`] explores the votes. A node adopts a decreed view
//!   at any later moment, and restarts with the view that it has saved.
//! * The view of a reap round is raised like any other. Later decrees carry the round, as the core
//!   ensures.
//! * Client k begins after client k − 1, which breaks the symmetry between them.

pub mod budget;
mod checks;
pub mod cli;
pub mod counterexample;
pub mod decrees;
pub mod explore;
pub mod hashed;
pub mod model;
pub mod mutants;
pub mod observer;
pub mod presets;
pub mod report;
pub mod world;

pub use cartwheel_properties as property;
