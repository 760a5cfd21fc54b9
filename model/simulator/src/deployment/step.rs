//! The steps of a deployment: what operators and faults do to its machines.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An action on one machine. It is skipped if the machine is not installed, or is retired.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The time of the action, in milliseconds.
    pub at_ms: u64,
    /// The number of the machine.
    pub machine: usize,
    /// What happens to it.
    pub action: Action,
}

/// What happens to a machine. An action that changes its store or address restarts its node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub enum Action {
    /// Creates the machine with an empty store, and starts its node.
    Install {
        /// The node's name.
        name: Name,
        /// Its address. Any machine that has this address is retired.
        address: Address,
        /// The DNS name that it shares with others.
        service: Service,
        /// Its seeds, which never change.
        seeds: Vec<Seed>,
        /// Whether the node has `--join`.
        joins: bool,
    },
    /// Asks the node once to bootstrap a cluster.
    Init {
        /// The number of nodes that must be found.
        expect: usize,
        /// Whether to proceed without the nodes that do not respond.
        despite_silence: bool,
    },
    /// Kills the node, and keeps it down.
    Stop,
    /// Starts a stopped node.
    Start,
    /// Switches the machine off for good.
    Retire,
    /// Gives the machine another address, and retires any machine that has it.
    Move {
        /// The new address.
        address: Address,
    },
    /// Erases the data directory.
    Wipe,
    /// Makes the records of a store that has served unreadable.
    Corrupt,
    /// Makes the identity of a store that has served unreadable.
    LoseIdentity,
    /// Copies a store that has served.
    Snapshot,
    /// Puts that copy in the store's place.
    RollBack,
    /// Puts a copy of another machine's store in the store's place. If the other machine does not
    /// serve, this one is retired instead.
    Clone {
        /// The number of the other machine.
        original: usize,
    },
    /// Hangs the disk. Its node keeps answering, from a view that goes stale.
    Hang,
    /// Lets the disk resume.
    Resume,
    /// Cuts the machine off from those that are not cut off.
    Cut,
    /// Ends the cut.
    Reconnect,
    /// Asks the node's cluster to let it leave.
    Leave,
    /// Asks the node's cluster to remove it.
    Remove,
}

/// A node's `--seed`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub enum Seed {
    /// A literal address.
    Address(Address),
    /// The DNS name of one machine, which follows its address.
    Machine(usize),
    /// The DNS name of all machines of a service.
    Service(Service),
}

/// A node's name: `node-1`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Name(pub u8);

/// An address on the network: `192.0.2.1:7400`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Address(pub u8);

/// A DNS name that several machines share: `service1:7400`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Service(pub u8);

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(Address(number)) => write!(f, "192.0.2.{number}:7400"),
            Self::Machine(number) => write!(f, "machine{number}:7400"),
            Self::Service(Service(number)) => write!(f, "service{number}:7400"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Install { address, service, seeds, joins, .. } => {
                write!(f, "is installed at {}", Seed::Address(*address))?;
                write!(f, " in {}, with", Seed::Service(*service))?;
                seeds.iter().try_for_each(|seed| write!(f, " --seed {seed}"))?;
                f.write_str(if *joins { " --join" } else { "" })
            }
            Self::Init { expect, despite_silence } => {
                write!(f, "is asked to init --expect {expect}")?;
                f.write_str(if *despite_silence { " --despite-silence" } else { "" })
            }
            Self::Stop => f.write_str("is stopped"),
            Self::Start => f.write_str("is started"),
            Self::Retire => f.write_str("is retired"),
            Self::Move { address } => write!(f, "moves to {}", Seed::Address(*address)),
            Self::Wipe => f.write_str("is wiped"),
            Self::Corrupt => f.write_str("gets a corrupt store"),
            Self::LoseIdentity => f.write_str("loses its node.toml"),
            Self::Snapshot => f.write_str("has its store copied"),
            Self::RollBack => f.write_str("is rolled back to that copy"),
            Self::Clone { original } => write!(f, "is cloned from machine {original}"),
            Self::Hang => f.write_str("has a disk that hangs"),
            Self::Resume => f.write_str("has a disk that resumes"),
            Self::Cut => f.write_str("is cut off"),
            Self::Reconnect => f.write_str("is reconnected"),
            Self::Leave => f.write_str("is told to leave"),
            Self::Remove => f.write_str("is removed"),
        }
    }
}
