//! Places at which a waiting node asks for a cluster, and the conclusion from their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use cartwheel_protocol::id::ClusterId;

/// Number of places that a reason names.
const NAMED: usize = 4;

/// Answer at one place.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Heard {
    /// A node of this cluster answers.
    Cluster(ClusterId),
    /// A node answers that waits too.
    Waits,
    /// A node answers that is about to found a cluster.
    Founds,
    /// The waiting node itself answers: all nodes may have the same list of seeds.
    Itself,
    /// Nobody answers, for this reason.
    Silent(String),
}

/// Place that was asked.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Place {
    /// Address that was dialled.
    pub(super) address: String,
    /// Whether it is a seed. Otherwise a member that told this address has dialled the node.
    pub(super) is_seed: bool,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_seed { "seed" } else { "caller" };
        write!(f, "{kind} {}", self.address)
    }
}

/// Answers of all places, asked at the same time.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Answers(pub(super) Vec<(Place, Heard)>);

impl Answers {
    /// The cluster, if all places that know of one name the same, and the addresses of its nodes.
    pub(super) fn cluster(&self) -> Option<(ClusterId, Vec<String>)> {
        let mut clusters = self.clusters().into_iter();
        let (cluster, nodes) = clusters.next()?;
        let nodes = nodes.into_iter().map(str::to_owned).collect();
        clusters.next().is_none().then_some((cluster, nodes))
    }

    fn clusters(&self) -> BTreeMap<ClusterId, BTreeSet<&str>> {
        let mut clusters: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for (place, heard) in &self.0 {
            if let Heard::Cluster(cluster) = heard {
                clusters.entry(*cluster).or_default().insert(&place.address);
            }
        }
        clusters
    }

    /// Reason why the node may not found a cluster now, if there is one. Silent places are one
    /// unless the operator has said that they do not matter: a cluster may be behind them.
    pub(super) fn against_founding(&self, despite_silence: bool) -> Option<String> {
        if !self.clusters().is_empty() {
            return Some(self.to_string());
        }
        self.0.iter().find_map(|(place, heard)| match heard {
            Heard::Founds => Some(format!("{place} is about to found one itself")),
            Heard::Silent(why) if !despite_silence => Some(format!(
                "{place} does not answer ({why}), and may have a cluster; start it first, or \
                     found one without it with --despite-silence"
            )),
            Heard::Cluster(_) | Heard::Waits | Heard::Itself | Heard::Silent(_) => None,
        })
    }
}

/// For what the node waits.
impl fmt::Display for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clusters = self.clusters();
        if clusters.len() > 1 {
            f.write_str("the nodes that it knows belong to different clusters:")?;
            for (number, (cluster, nodes)) in clusters.iter().enumerate() {
                let comma = if number > 0 { "," } else { "" };
                let nodes: Vec<&str> = nodes.iter().take(NAMED).copied().collect();
                write!(f, "{comma} {} to {cluster}", nodes.join(" and "))?;
            }
            return f.write_str("; it joins when they agree");
        }
        let others = self.0.iter().filter(|(_, heard)| *heard != Heard::Itself);
        let mut said = others.clone().take(NAMED).map(|(place, heard)| match heard {
            Heard::Cluster(cluster) => format!("{place} is of cluster {cluster}"),
            Heard::Waits => format!("{place} waits too"),
            Heard::Founds => format!("{place} is about to found one"),
            Heard::Silent(why) => format!("{place} does not answer ({why})"),
            Heard::Itself => String::new(),
        });
        match said.next() {
            None => f.write_str("it knows no other node, and no member has dialled it")?,
            Some(first) => f.write_str(&first)?,
        }
        said.try_for_each(|next| write!(f, "; {next}"))?;
        match others.count().saturating_sub(NAMED) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const C1: ClusterId = ClusterId(0xc1);
    const C2: ClusterId = ClusterId(0xc2);

    fn answers(heard: &[Heard]) -> Answers {
        let place = |number| Place { address: format!("n{number}:7400"), is_seed: true };
        Answers(heard.iter().enumerate().map(|(at, heard)| (place(at), heard.clone())).collect())
    }

    fn silent() -> Heard {
        Heard::Silent("connection refused".to_owned())
    }

    #[test]
    fn a_cluster_is_joined_if_all_who_know_one_name_the_same() {
        let cluster = |heard: &[Heard]| answers(heard).cluster();
        let n1 = vec!["n1:7400".to_owned()];
        assert_eq!(cluster(&[Heard::Waits, Heard::Cluster(C1), silent()]), Some((C1, n1)));
        assert_eq!(cluster(&[Heard::Waits, Heard::Founds, silent(), Heard::Itself]), None);
        assert_eq!(cluster(&[]), None);
        let differ = [Heard::Cluster(C1), Heard::Waits, Heard::Cluster(C2)];
        assert_eq!(cluster(&differ), None);
        let said = answers(&differ).to_string();
        let named = format!("n0:7400 to {C1}, n2:7400 to {C2}");
        assert!(said.contains("different clusters") && said.contains(&named), "{said}");
    }

    #[test]
    fn a_cluster_is_founded_only_where_none_can_be() {
        let against = |heard: &[Heard]| answers(heard).against_founding(false);
        assert_eq!(against(&[]), None);
        assert_eq!(against(&[Heard::Waits, Heard::Itself]), None);
        let silence = against(&[Heard::Waits, silent()]).expect("there may be a cluster");
        assert!(silence.contains("n1:7400") && silence.contains("--despite-silence"), "{silence}");
        assert_eq!(answers(&[Heard::Waits, silent()]).against_founding(true), None);
        for heard in [Heard::Cluster(C1), Heard::Founds] {
            assert!(answers(&[heard]).against_founding(true).is_some());
        }
    }

    #[test]
    fn the_reason_names_each_place_but_the_node_itself_and_has_an_end() {
        let said = answers(&[Heard::Itself, Heard::Waits, silent()]).to_string();
        let expected = "seed n1:7400 waits too; seed n2:7400 does not answer (connection refused)";
        assert_eq!(said, expected);
        assert!(answers(&[Heard::Itself]).to_string().contains("knows no other node"));
        let said = answers(&vec![Heard::Waits; 9]).to_string();
        assert!(said.ends_with("n3:7400 waits too; and 5 more"), "{said}");
    }
}
