//! `corrupt`: files of a killed node are damaged before it starts again.

use std::{fmt, slice::from_ref};

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::{
    fault::{Condition, Cost, Events, Need, Nemesis, NodeNumber, describe::Describe},
    schedule::{Drawn, Planner},
};

/// The most bits that are flipped on a damaged disk.
const MAX_FLIPS: u64 = 32;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "corrupt",
    about: "corrupt a node's data files",
    needs: &[Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 300..=4_000,
    draw,
};

/// A process is killed and its files damaged; it starts again at the end. The node may repair its
/// store, set it aside or refuse it. If it comes up as another node or not at all, it is replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Corrupt {
    /// The node whose disk it is.
    pub node: NodeNumber,
    /// What is done to its files.
    pub damage: Damage,
}

/// One piece of damage. Positions are in parts per million of all written bytes of the directory,
/// its files in the order of their paths, so that damage can be planned before there is a file.
/// Zeros at the end of a file were allocated in advance and do not count as written.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "how", deny_unknown_fields)]
pub enum Damage {
    /// One bit is flipped at each position, in the first byte from there on that is not zero.
    Flip {
        /// The positions.
        at_ppm: Vec<u32>,
        /// The bit, 0 to 7.
        bit: u8,
    },
    /// The file at the position ends there.
    Truncate {
        /// The position.
        at_ppm: u32,
    },
}

/// Costs as much as a wiped disk, because a damaged one may be set aside.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    planner.members.unsettle(node, at_ms);
    let rng = &mut planner.rng;
    let damage = if rng.chance(0.75) {
        let flips = rng.between(1, MAX_FLIPS);
        let at_ppm = (0..flips).map(|_| rng.below(1_000_000) as u32).collect();
        Damage::Flip { at_ppm, bit: rng.below(8) as u8 }
    } else {
        Damage::Truncate { at_ppm: rng.below(1_000_000) as u32 }
    };
    Some(Drawn::new(at_ms, Corrupt { node, damage }))
}

impl Describe for Corrupt {
    fn text(&self) -> String {
        format!("corrupt {} {}", self.node, self.damage)
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.damage.to_string().into()];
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

impl fmt::Display for Damage {
    /// `flip 3 bits`, `truncate`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flip { at_ppm, .. } => write!(f, "flip {} bits", at_ppm.len()),
            Self::Truncate { .. } => f.write_str("truncate"),
        }
    }
}
