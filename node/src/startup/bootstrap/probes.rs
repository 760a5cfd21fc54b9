//! Discovery probes: their results determine whether the node joins, bootstraps or keeps waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use cartwheel_protocol::id::ClusterId;
use cartwheel_rpc::bootstrap::WaitingNode;

/// Maximum number of addresses listed in a status message.
const MAX_LISTED: usize = 4;

/// The result of probing one address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum ProbeResult {
    /// The node belongs to the given cluster.
    Cluster(ClusterId),
    /// The node is also waiting for a cluster.
    Waiting(Box<WaitingNode>),
    /// The address is the probing node's own, as happens when all nodes share one seed list.
    Itself,
    /// The probe failed with the given error.
    Silent(String),
}

/// A probed address and how it was learned.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Target {
    pub(super) address: String,
    pub(super) source: Source,
}

/// How a node learned of an address.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Source {
    /// It is a configured seed.
    Seed,
    /// A connecting member announced it.
    Caller,
    /// A waiting node announced it, to this node or to another.
    Contact,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.source {
            Source::Seed => "seed",
            Source::Caller => "caller",
            Source::Contact => "node",
        };
        write!(f, "{kind} {}", self.address)
    }
}

/// The results of one round of probes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Probes(pub(super) Vec<(Target, ProbeResult)>);

impl Probes {
    /// Returns the cluster id and its nodes' addresses if the probes found exactly one cluster.
    pub(super) fn cluster(&self) -> Option<(ClusterId, Vec<String>)> {
        let mut clusters = self.clusters().into_iter();
        let (cluster, nodes) = clusters.next()?;
        let nodes = nodes.into_iter().map(str::to_owned).collect();
        clusters.next().is_none().then_some((cluster, nodes))
    }

    /// Returns the other nodes that wait for a cluster.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &WaitingNode> {
        self.0.iter().filter_map(|(_, result)| match result {
            ProbeResult::Waiting(node) => Some(&**node),
            ProbeResult::Cluster(_) | ProbeResult::Itself | ProbeResult::Silent(_) => None,
        })
    }

    fn clusters(&self) -> BTreeMap<ClusterId, BTreeSet<&str>> {
        let mut clusters: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for (target, result) in &self.0 {
            if let ProbeResult::Cluster(cluster) = result {
                clusters.entry(*cluster).or_default().insert(&target.address);
            }
        }
        clusters
    }

    /// Returns why bootstrapping is unsafe, or `None` if it is allowed. An unreachable node may
    /// already have a cluster, so it blocks the bootstrap unless `despite_silence` is set.
    pub(super) fn bootstrap_objection(&self, despite_silence: bool) -> Option<String> {
        if self.clusters().len() > 1 {
            return Some(self.to_string());
        }
        self.0.iter().find_map(|(target, result)| match result {
            ProbeResult::Cluster(cluster) => Some(format!("{target} belongs to cluster {cluster}")),
            ProbeResult::Waiting(node) if node.is_bootstrapping => {
                Some(format!("{target} is bootstrapping one"))
            }
            ProbeResult::Silent(why) if !despite_silence => Some(format!(
                "{target} is unreachable ({why}) and may already have a cluster, whose data a new \
                 one would lack; start it, or override with --despite-silence"
            )),
            ProbeResult::Waiting(_) | ProbeResult::Itself | ProbeResult::Silent(_) => None,
        })
    }
}

/// Explains why the node is still waiting.
impl fmt::Display for Probes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clusters = self.clusters();
        if clusters.len() > 1 {
            f.write_str("its seeds and peers belong to different clusters:")?;
            for (number, (cluster, nodes)) in clusters.iter().enumerate() {
                let comma = if number > 0 { "," } else { "" };
                let nodes: Vec<&str> = nodes.iter().take(MAX_LISTED).copied().collect();
                write!(f, "{comma} {} to {cluster}", nodes.join(" and "))?;
            }
            return f.write_str("; it will join when they agree");
        }
        let others = self.0.iter().filter(|(_, result)| *result != ProbeResult::Itself);
        let mut message = others.clone().take(MAX_LISTED).map(|(target, result)| match result {
            ProbeResult::Cluster(cluster) => format!("{target} belongs to cluster {cluster}"),
            ProbeResult::Waiting(_) => format!("{target} is also waiting"),
            ProbeResult::Silent(why) => format!("{target} is unreachable ({why})"),
            ProbeResult::Itself => String::new(),
        });
        match message.next() {
            None => f.write_str("it knows no other node, and no member has contacted it")?,
            Some(first) => f.write_str(&first)?,
        }
        message.try_for_each(|next| write!(f, "; {next}"))?;
        match others.count().saturating_sub(MAX_LISTED) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::startup::bootstrap::first_layout;

    const C1: ClusterId = ClusterId(0xc1);
    const C2: ClusterId = ClusterId(0xc2);

    fn probes(result: &[ProbeResult]) -> Probes {
        let target = |number| Target { address: format!("n{number}:7400"), source: Source::Seed };
        Probes(result.iter().enumerate().map(|(at, result)| (target(at), result.clone())).collect())
    }

    fn waiting() -> ProbeResult {
        ProbeResult::Waiting(Box::new(first_layout::tests::waiting(1, None)))
    }

    fn bootstrapping() -> ProbeResult {
        let node = WaitingNode { is_bootstrapping: true, ..first_layout::tests::waiting(1, None) };
        ProbeResult::Waiting(Box::new(node))
    }

    fn silent() -> ProbeResult {
        ProbeResult::Silent("connection refused".to_owned())
    }

    #[test]
    fn cluster_is_joined_only_if_all_probes_agree() {
        let cluster = |result: &[ProbeResult]| probes(result).cluster();
        let n1 = vec!["n1:7400".to_owned()];
        assert_eq!(cluster(&[waiting(), ProbeResult::Cluster(C1), silent()]), Some((C1, n1)));
        assert_eq!(cluster(&[waiting(), bootstrapping(), silent(), ProbeResult::Itself]), None);
        assert_eq!(cluster(&[]), None);
        let differ = [ProbeResult::Cluster(C1), waiting(), ProbeResult::Cluster(C2)];
        assert_eq!(cluster(&differ), None);
        let message = probes(&differ).to_string();
        let named = format!("n0:7400 to {C1}, n2:7400 to {C2}");
        assert!(message.contains("different clusters") && message.contains(&named), "{message}");
    }

    #[test]
    fn bootstrap_is_allowed_only_if_no_cluster_can_exist() {
        let against = |result: &[ProbeResult]| probes(result).bootstrap_objection(false);
        assert_eq!(against(&[]), None);
        assert_eq!(against(&[waiting(), ProbeResult::Itself]), None);
        let silence = against(&[waiting(), silent()]).expect("there may be a cluster");
        assert!(silence.contains("n1:7400") && silence.contains("--despite-silence"), "{silence}");
        assert_eq!(probes(&[waiting(), silent()]).bootstrap_objection(true), None);
        for result in [ProbeResult::Cluster(C1), bootstrapping()] {
            assert!(probes(&[result]).bootstrap_objection(true).is_some());
        }
    }

    #[test]
    fn wait_reason_lists_a_bounded_number_of_other_nodes() {
        let message = probes(&[ProbeResult::Itself, waiting(), silent()]).to_string();
        let expected =
            "seed n1:7400 is also waiting; seed n2:7400 is unreachable (connection refused)";
        assert_eq!(message, expected);
        assert!(probes(&[ProbeResult::Itself]).to_string().contains("knows no other node"));
        let message = probes(&vec![waiting(); 9]).to_string();
        assert!(message.ends_with("n3:7400 is also waiting; and 5 more"), "{message}");
    }
}
