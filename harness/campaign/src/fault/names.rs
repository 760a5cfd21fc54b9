//! Names of nodes, zones and links in schedules, flags and histories.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A zero-based node index, displayed as `n1`, `n2` and so on. It identifies a port and a data
/// directory, so a wiped node keeps its number although its id changes. Joiners get new numbers.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeNumber(pub usize);

/// A zero-based zone index, displayed as `z1`, `z2` and so on.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneNumber(pub usize);

/// A directed link between two nodes, serialized as `["n1", "n3"]`.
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

/// Parses a one-based name such as `n3` into a zero-based index.
fn number(letter: char, name: &str) -> Option<usize> {
    name.strip_prefix(letter)?.parse::<usize>().ok()?.checked_sub(1)
}
