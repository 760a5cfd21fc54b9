//! The record of which binary each node ran, in campaigns with `--binary` or the nemesis `upgrade`.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Serialize;

use crate::fault::{Build, NodeNumber};

/// A Cartwheel binary.
#[derive(Clone, Debug, Serialize)]
pub struct Binary {
    /// Its canonical path.
    pub path: PathBuf,
    /// The version that its `--version` prints.
    pub version: String,
}

/// The two binaries of a campaign.
#[derive(Clone, Debug, Serialize)]
pub struct Binaries {
    /// The binary on which the nodes start.
    pub old: Binary,
    /// The harness's own binary.
    pub new: Binary,
}

/// The start of a period in which a node ran one binary.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RunningSince {
    /// When the harness first observed the binary, in milliseconds on the history's clock.
    pub time_ms: u64,
    /// The binary.
    pub build: Build,
}

/// The binaries, and which of them each node ran.
#[derive(Clone, Debug, Serialize)]
pub struct Versions {
    /// The binaries.
    #[serde(flatten)]
    pub binaries: Binaries,
    /// Each node's first binary and every change, in order.
    pub nodes: BTreeMap<NodeNumber, Vec<RunningSince>>,
}

impl Versions {
    /// Describes the record in one line. Nodes with the same sequence of binaries are grouped:
    /// `old 0.3.0, new 0.4.0; n1 n3 old→new→old; n2 old`.
    pub fn summary(&self) -> String {
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (node, changes) in &self.nodes {
            let builds: Vec<_> = changes.iter().map(|since| since.build.to_string()).collect();
            groups.entry(builds.join("→")).or_default().push(node.to_string());
        }
        let Binaries { old, new } = &self.binaries;
        let mut parts = vec![format!("old {}, new {}", old.version, new.version)];
        parts.extend(groups.iter().map(|(builds, nodes)| format!("{} {builds}", nodes.join(" "))));
        parts.join("; ")
    }
}
