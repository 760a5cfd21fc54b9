//! `corrupt`: a node is killed, and its files are corrupted before it restarts.

use std::{fmt, slice::from_ref};

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Need, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "corrupt",
    about: "corrupt a node's data files",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 300..=4_000,
};

/// A node is killed, its files are corrupted, and it restarts when the fault ends. It may repair,
/// set aside or reject its store. If it fails to start or gets a new id, it is replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Corrupt {
    /// The node whose files are corrupted.
    pub node: NodeNumber,
    /// The corruption to apply.
    pub corruption: Corruption,
}

/// A corruption of a data directory. Positions are in parts per million of all written bytes, with
/// files in path order, so that they can be planned before the files exist. Trailing zeros in a
/// file are preallocated space and do not count as written.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "how", deny_unknown_fields)]
pub enum Corruption {
    /// Flips one bit in the first non-zero byte at or after each position.
    Flip {
        /// The positions.
        at_ppm: Vec<u32>,
        /// The bit, 0 to 7.
        bit: u8,
    },
    /// Truncates the file that contains the position.
    Truncate {
        /// The position.
        at_ppm: u32,
    },
}

impl Describe for Corrupt {
    fn text(&self) -> String {
        format!("corrupt {} {}", self.node, self.corruption)
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.corruption.to_string().into()];
        Events::new("corrupt", "start-corrupted", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: from_ref(&self.node), disks: 1, is_permanent: true, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: from_ref(&self.node), ..Condition::default() }
    }
}

impl fmt::Display for Corruption {
    /// Formats as `flip 3 bits` or `truncate`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flip { at_ppm, .. } => write!(f, "flip {} bits", at_ppm.len()),
            Self::Truncate { .. } => f.write_str("truncate"),
        }
    }
}
