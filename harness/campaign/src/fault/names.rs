//! Names of nodes, zones and links in schedules, flags and histories.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A node by its slot, counted from zero; written as its name, `n1` for the first. A slot has a
/// port and a directory and may see several nodes: a wiped disk makes another node under the old
/// name. New nodes take new slots.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeNumber(pub usize);

/// A zone by its number, counted from zero; written as its name, `z1` for the first.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneNumber(pub usize);

/// One direction between two nodes; written as a pair of names, `["n1", "n3"]`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(from = "(NodeNumber, NodeNumber)", into = "(NodeNumber, NodeNumber)")]
pub struct Link {
    /// The sender.
    pub from: NodeNumber,
    /// The receiver.
    pub to: NodeNumber,
}

impl Link {
    /// The nodes at both ends of all these links.
    pub(super) fn ends(links: &[Self]) -> Vec<NodeNumber> {
        links.iter().flat_map(|link| [link.from, link.to]).collect()
    }
}

impl From<(NodeNumber, NodeNumber)> for Link {
    fn from((from, to): (NodeNumber, NodeNumber)) -> Self {
        Self { from, to }
    }
}

impl From<Link> for (NodeNumber, NodeNumber) {
    fn from(link: Link) -> Self {
        (link.from, link.to)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}→{}", self.from, self.to)
    }
}

impl fmt::Display for NodeNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

impl From<NodeNumber> for String {
    fn from(node: NodeNumber) -> Self {
        node.to_string()
    }
}

impl TryFrom<String> for NodeNumber {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        name.parse()
    }
}

impl FromStr for NodeNumber {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        number('n', name)
            .map(Self)
            .ok_or_else(|| format!("invalid node '{name}'; expected n1, n2, …"))
    }
}

impl fmt::Display for ZoneNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "z{}", self.0 + 1)
    }
}

impl From<ZoneNumber> for String {
    fn from(zone: ZoneNumber) -> Self {
        zone.to_string()
    }
}

impl TryFrom<String> for ZoneNumber {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        number('z', &name)
            .map(Self)
            .ok_or_else(|| format!("invalid zone '{name}'; expected z1, z2, …"))
    }
}

/// The number, from zero, in a name of a letter and a number from 1.
fn number(letter: char, name: &str) -> Option<usize> {
    name.strip_prefix(letter)?.parse::<usize>().ok()?.checked_sub(1)
}
