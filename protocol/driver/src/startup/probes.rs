//! Discovery probes: their results determine whether the node joins, bootstraps or keeps waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{Ipv4Addr, SocketAddr},
};

use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::bootstrap::WaitingNode,
    ring::Member,
};

use super::{Advice, Answer, Roster};

/// Maximum number of addresses listed in a status message.
const MAX_LISTED: usize = 4;
/// The address that Debian's `/etc/hosts` adds to the machine's own name.
const OWN_NAME_ALIAS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// The result of probing one address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum ProbeResult {
    /// The node belongs to the given cluster. Only callers are asked for the [`Listing`].
    Cluster(ClusterId, Listing),
    /// The node is also waiting for a cluster.
    Waiting(Box<WaitingNode>),
    /// The address is the probing node's own, as happens when all nodes share one seed list.
    Itself,
    /// A node has responded, but one side has rejected the other. It may have a cluster.
    Refused(String),
    /// The address accepted the connection, but the handshake failed or timed out for the given
    /// reason. A node may be there, and may have a cluster.
    Failed(String),
    /// The name did not resolve or no connection was established, with the given error.
    Silent(String),
}

/// How a cluster's members include the probing node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Listing {
    /// No member is known to have its id, or both its name and its address.
    Unlisted,
    /// A member has its name and its address, so that member may have lost its disk.
    Name,
    /// A member has its id, which is random, so the cluster has chosen this very store.
    Id,
}

impl ProbeResult {
    /// Interprets the answer to a probe by `me`.
    pub(super) fn of(me: &Member, answer: Answer) -> Self {
        match answer {
            Answer::Serves { node, .. } if node == me.id => Self::Itself,
            Answer::Serves { cluster, .. } => Self::Cluster(cluster, Listing::Unlisted),
            Answer::Waits(node) if node.member == *me => Self::Itself,
            Answer::Waits(node) => Self::Waiting(node),
            Answer::Refused(why) => Self::Refused(why),
            Answer::Silent(why) => Self::Silent(why),
            Answer::Failed { .. } | Answer::Roster(_) | Answer::Identity(_) | Answer::Staged => {
                Self::Failed(answer.into_error())
            }
        }
    }
}

impl Listing {
    /// Looks for `me` among the members of a `roster`.
    pub(super) fn of(me: &Member, roster: &Roster) -> Self {
        if roster.lists(me.id) {
            Self::Id
        } else if roster.members().any(|row| *row.name == *me.name && *row.address == *me.address) {
            Self::Name
        } else {
            Self::Unlisted
        }
    }
}

/// A probed address and how it was learned.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Target {
    pub(super) address: String,
    pub(super) source: Source,
}

impl Target {
    /// Returns whether the address is a literal IPv6 address.
    fn is_ipv6(&self) -> bool {
        matches!(self.address.parse(), Ok(SocketAddr::V6(_)))
    }

    /// Returns whether the address is that of [`OWN_NAME_ALIAS`].
    fn is_own_name_alias(&self) -> bool {
        matches!(self.address.parse(), Ok(SocketAddr::V4(at)) if *at.ip() == OWN_NAME_ALIAS)
    }
}

/// How a node learned of an address.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Source {
    /// It is a configured seed, or one of the addresses of that seed's name.
    Seed,
    /// A connecting member announced it.
    Caller,
    /// A waiting node announced it, or has been contacted from it.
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
    /// Combines the results from all addresses of `seed`. Each counts as a seed, except for an
    /// address family that is entirely silent while the other is not: the nodes behind a dual-stack
    /// name may listen on only one. Nor need they listen on [`OWN_NAME_ALIAS`].
    pub(super) fn of_seed(seed: &str, mut probed: Vec<(Target, ProbeResult)>) -> Self {
        let is_silent = |result: &ProbeResult| matches!(result, ProbeResult::Silent(_));
        if probed.iter().all(|(_, result)| is_silent(result)) {
            // The order of a name's addresses may vary, and the reason for waiting should not.
            let first = probed.into_iter().min_by(|(one, _), (other, _)| one.cmp(other));
            let target = Target { address: seed.to_owned(), source: Source::Seed };
            return Self(Vec::from_iter(first.map(|(_, result)| (target, result))));
        }

        let reached = probed.iter().filter(|(_, result)| !is_silent(result));
        let families: BTreeSet<bool> = reached.map(|(target, _)| target.is_ipv6()).collect();
        probed.retain(|(target, _)| families.contains(&target.is_ipv6()));
        probed.retain(|(target, result)| !(target.is_own_name_alias() && is_silent(result)));
        probed.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self(probed)
    }

    /// Returns whether `address` was probed as a seed's.
    pub(super) fn is_seed(&self, address: &str) -> bool {
        self.0.iter().any(|(target, _)| target.source == Source::Seed && target.address == address)
    }

    /// Returns the cluster that `me` joins and its nodes' addresses, if there is exactly one.
    ///
    /// The seeds decide if any of them has a cluster. A caller may have dialled an address that has
    /// passed from its cluster to another, so it counts only if its cluster lists this node's id,
    /// or lists the name and address of a node that has no seed to ask (rule I4).
    pub(super) fn cluster(&self, me: &Member) -> Option<(ClusterId, Vec<String>)> {
        let has_other_seed = self.0.iter().any(|(target, result)| {
            let is_me = *result == ProbeResult::Itself || *target.address == *me.address;
            target.source == Source::Seed && !is_me
        });

        let mut candidates = self.clusters(|source, _| source == Source::Seed);
        if candidates.is_empty() {
            candidates = self.clusters(|_, listing| listing == Listing::Id);
        }
        if candidates.is_empty() && !has_other_seed {
            candidates = self.clusters(|_, listing| listing == Listing::Name);
        }
        mutant!(FollowsAnyCaller, if candidates.is_empty() => {
            candidates = self.clusters(|_, _| true);
        });
        let (cluster, _) = candidates.pop_first().filter(|_| candidates.is_empty())?;
        Some((cluster, self.nodes_of(cluster)?))
    }

    /// Returns the addresses of the seeds and callers that belong to `cluster`, if there are any.
    pub(super) fn nodes_of(&self, cluster: ClusterId) -> Option<Vec<String>> {
        let nodes = self.clusters(|_, _| true).remove(&cluster)?;
        Some(nodes.into_iter().map(str::to_owned).collect())
    }

    /// Returns the other nodes that wait for a cluster.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &WaitingNode> {
        self.0.iter().filter_map(|(_, result)| {
            let ProbeResult::Waiting(node) = result else { return None };
            Some(&**node)
        })
    }

    /// Returns the ids of the other seeds that wait for a cluster.
    pub(super) fn waiting_seeds(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter_map(|(target, result)| {
            let ProbeResult::Waiting(node) = result else { return None };
            (target.source == Source::Seed).then_some(node.member.id)
        })
    }

    /// Returns the addresses of each cluster's nodes, among the results that `counts` selects.
    fn clusters(
        &self,
        counts: impl Fn(Source, Listing) -> bool,
    ) -> BTreeMap<ClusterId, BTreeSet<&str>> {
        let mut clusters: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for (target, result) in &self.0 {
            if let ProbeResult::Cluster(cluster, listing) = result
                && counts(target.source, *listing)
            {
                clusters.entry(*cluster).or_default().insert(&target.address);
            }
        }
        clusters
    }

    /// Returns why bootstrapping is unsafe, or `None` if it is allowed. An unreachable node may
    /// already have a cluster, so it blocks the bootstrap unless `despite_silence` is set.
    pub(super) fn bootstrap_objection(&self, despite_silence: bool) -> Option<String> {
        if let Some((why, advice)) = self.conflict() {
            return Some(format!("{why}. {advice}"));
        }

        let mut silence = None;
        for (target, result) in &self.0 {
            match result {
                ProbeResult::Cluster(cluster, _) if target.source == Source::Contact => {
                    let advice = Advice::AddSeedOfCaller;
                    return Some(format!(
                        "{target} has contacted a waiting node, and is in cluster {cluster}. \
                         {advice}"
                    ));
                }
                ProbeResult::Cluster(cluster, _) => {
                    return Some(format!("{target} belongs to cluster {cluster}"));
                }
                ProbeResult::Waiting(node) if node.is_bootstrapping => {
                    return Some(format!("{target} is bootstrapping one"));
                }
                ProbeResult::Refused(why) => {
                    return Some(format!("{target} is up, but cannot be probed ({why})"));
                }
                ProbeResult::Failed(why) | ProbeResult::Silent(why) if !despite_silence => {
                    silence.get_or_insert(format!(
                        "{target} is unreachable ({why}) and may already have a cluster, whose \
                         data a new one would lack; start it, or override with --despite-silence"
                    ));
                }
                ProbeResult::Waiting(_)
                | ProbeResult::Itself
                | ProbeResult::Failed(_)
                | ProbeResult::Silent(_) => {}
            }
        }
        silence
    }

    /// Returns what an operator can do for `me`, if these results make it join no cluster.
    pub(super) fn advice(&self, me: &Member) -> Option<Advice> {
        if let Some((_, advice)) = self.conflict() {
            Some(advice)
        } else if self.0.iter().any(|(_, result)| matches!(result, ProbeResult::Refused(_))) {
            Some(Advice::AddSeedOrRepair)
        } else if self.waiting().any(|node| !node.contacts.is_empty()) {
            // Outside a survey, a node reports only its callers.
            Some(Advice::AddSeedOfCaller)
        } else if self.bootstrap_objection(true).is_none() {
            Some(Advice::AddSeedOrInit(me.address.clone()))
        } else {
            None
        }
    }

    /// Describes the clusters among which only an operator can choose: several that the seeds
    /// belong to or, if the seeds have none, those of the callers.
    fn conflict(&self) -> Option<(String, Advice)> {
        let describe = |clusters: BTreeMap<ClusterId, BTreeSet<&str>>, verb: &str| {
            let parts = clusters.iter().map(|(cluster, nodes)| {
                let nodes: Vec<&str> = nodes.iter().take(MAX_LISTED).copied().collect();
                format!("{} {verb} {cluster}", nodes.join(" and "))
            });
            Vec::from_iter(parts).join(", ")
        };

        let of_seeds = self.clusters(|source, _| source == Source::Seed);
        if of_seeds.len() > 1 {
            let why =
                format!("its seeds belong to different clusters: {}", describe(of_seeds, "to"));
            return Some((why, Advice::KeepSeedsOfOneCluster));
        }
        let of_callers = self.clusters(|source, _| source == Source::Caller);
        if !of_seeds.is_empty() || of_callers.is_empty() {
            return None;
        }
        let callers = describe(of_callers, "in cluster");
        let why = format!("no seed has a cluster, but its address is being dialled ({callers})");
        Some((why, Advice::AddSeedOfCaller))
    }
}

/// Explains why the node is still waiting.
impl fmt::Display for Probes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((why, _)) = self.conflict() {
            return f.write_str(&why);
        }
        let others = self.0.iter().filter(|(_, result)| *result != ProbeResult::Itself);
        let mut message = others.clone().take(MAX_LISTED).map(|(target, result)| match result {
            ProbeResult::Cluster(cluster, _) => format!("{target} belongs to cluster {cluster}"),
            ProbeResult::Waiting(node) => match node.contacts.first() {
                Some(caller) => {
                    format!("{target} is also waiting, but a member at {caller} dials it")
                }
                None => format!("{target} is also waiting"),
            },
            ProbeResult::Refused(why) => format!("{target} is up, but cannot be probed ({why})"),
            ProbeResult::Failed(why) | ProbeResult::Silent(why) => {
                format!("{target} is unreachable ({why})")
            }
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
    use crate::startup::{
        RosterRow, first_layout,
        tests::{roster, row},
    };

    const C1: ClusterId = ClusterId(0xc1);
    const C2: ClusterId = ClusterId(0xc2);

    fn probes(result: &[ProbeResult]) -> Probes {
        let target = |number| Target { address: format!("n{number}:7400"), source: Source::Seed };
        Probes(result.iter().enumerate().map(|(at, result)| (target(at), result.clone())).collect())
    }

    fn me() -> Member {
        first_layout::tests::waiting(9, None).member
    }

    fn member_of(cluster: ClusterId) -> ProbeResult {
        ProbeResult::Cluster(cluster, Listing::Unlisted)
    }

    /// Returns the probes of these seeds, and of one caller from each of these clusters.
    fn called(seeds: &[ProbeResult], callers: &[(ClusterId, Listing)]) -> Probes {
        let mut probes = probes(seeds);
        for (number, (cluster, listing)) in callers.iter().enumerate() {
            let target = Target { address: format!("c{number}:7400"), source: Source::Caller };
            probes.0.push((target, ProbeResult::Cluster(*cluster, *listing)));
        }
        probes
    }

    fn joined(seeds: &[ProbeResult], callers: &[(ClusterId, Listing)]) -> Option<ClusterId> {
        called(seeds, callers).cluster(&me()).map(|(cluster, _)| cluster)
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
    fn cluster_is_joined_only_if_all_seeds_agree() {
        let cluster = |result: &[ProbeResult]| probes(result).cluster(&me());
        let n1 = vec!["n1:7400".to_owned()];
        assert_eq!(cluster(&[waiting(), member_of(C1), silent()]), Some((C1, n1)));
        assert_eq!(cluster(&[waiting(), bootstrapping(), silent(), ProbeResult::Itself]), None);
        assert_eq!(cluster(&[]), None);
        let differ = [member_of(C1), waiting(), member_of(C2)];
        assert_eq!(cluster(&differ), None);
        let message = probes(&differ).to_string();
        let named = format!("n0:7400 to {C1}, n2:7400 to {C2}");
        assert!(message.contains("different clusters") && message.contains(&named), "{message}");
        assert_eq!(probes(&[member_of(C1), member_of(C1)]).conflict(), None);
    }

    #[test]
    fn cluster_of_a_seed_outranks_callers() {
        for listing in [Listing::Unlisted, Listing::Name, Listing::Id] {
            let probes = called(&[member_of(C1)], &[(C2, listing), (C1, Listing::Unlisted)]);
            let nodes = ["c1:7400", "n0:7400"].map(str::to_owned).to_vec();
            assert_eq!(probes.cluster(&me()), Some((C1, nodes)));
            assert_eq!(joined(&[member_of(C1), member_of(C2)], &[(C1, listing)]), None);
        }
    }

    #[test]
    fn caller_is_followed_for_a_name_only_without_another_seed() {
        let namesake = [(C1, Listing::Name)];
        for seeds in [&[][..], &[ProbeResult::Itself]] {
            assert_eq!(joined(seeds, &namesake), Some(C1));
            assert_eq!(joined(seeds, &[(C1, Listing::Unlisted)]), None);
            assert_eq!(joined(seeds, &[(C1, Listing::Unlisted), (C2, Listing::Name)]), Some(C2));
            assert_eq!(joined(seeds, &[(C1, Listing::Name), (C2, Listing::Name)]), None);
        }
        for other in [waiting(), silent()] {
            assert_eq!(joined(&[ProbeResult::Itself, other], &namesake), None);
        }

        // A node may be unable to reach the address that it advertises.
        let me = Member { address: "n0:7400".into(), ..me() };
        assert!(called(&[silent()], &namesake).cluster(&me).is_some());
    }

    #[test]
    fn caller_whose_cluster_lists_the_id_is_followed_despite_other_seeds() {
        let callers = [(C1, Listing::Name), (C2, Listing::Id)];
        assert_eq!(joined(&[waiting(), silent()], &callers), Some(C2));
        assert_eq!(joined(&[], &callers), Some(C2));
    }

    #[test]
    fn only_present_members_count_as_listed() {
        let listing = |row, draining: &[u64]| Listing::of(&me(), &roster(vec![row], draining));
        let namesake = RosterRow { address: me().address.to_string(), ..row(1, "n9") };
        assert_eq!(listing(row(9, "n9"), &[]), Listing::Id);
        assert_eq!(listing(namesake.clone(), &[]), Listing::Name);
        assert_eq!(listing(namesake.clone(), &[1]), Listing::Unlisted);
        for other in [
            RosterRow { name: "n1".into(), ..namesake.clone() },
            RosterRow { membership: None, ..namesake.clone() },
            RosterRow { address: "elsewhere:7400".into(), ..namesake },
        ] {
            assert_eq!(listing(other, &[]), Listing::Unlisted);
        }
    }

    #[test]
    fn caller_that_is_not_followed_is_named_with_both_ways_out() {
        let probes = called(&vec![silent(); 9], &[(C1, Listing::Name)]);
        let status = format!("{probes}. {}", probes.advice(&me()).expect("an operator must act"));
        for message in [status, probes.bootstrap_objection(true).expect("a cluster")] {
            for part in [&format!("c0:7400 in cluster {C1}"), "--seed", "another address"] {
                assert!(message.contains(part), "{part} is missing in: {message}");
            }
        }
    }

    #[test]
    fn node_whose_seed_rejects_it_advises_another_seed_and_not_init() {
        let probes = probes(&[waiting(), ProbeResult::Refused("too old".into())]);
        assert_eq!(probes.advice(&me()), Some(Advice::AddSeedOrRepair));
    }

    #[test]
    fn bootstrap_is_allowed_only_if_no_cluster_can_exist() {
        let against = |result: &[ProbeResult]| probes(result).bootstrap_objection(false);
        assert_eq!(against(&[]), None);
        assert_eq!(against(&[waiting(), ProbeResult::Itself]), None);
        let silence = against(&[waiting(), silent()]).expect("there may be a cluster");
        assert!(silence.contains("n1:7400") && silence.contains("--despite-silence"), "{silence}");
        assert_eq!(probes(&[waiting(), silent()]).bootstrap_objection(true), None);
        for result in [member_of(C1), bootstrapping(), ProbeResult::Refused("too old".into())] {
            let probes = probes(&[silent(), result]);
            let objection = probes.bootstrap_objection(true).expect("it is not silent");
            assert_eq!(probes.bootstrap_objection(false), Some(objection));
        }
    }

    /// Returns the probes of a seed whose IPv4 and IPv6 addresses have these results.
    fn of_name(ipv4: &[ProbeResult], ipv6: &[ProbeResult]) -> Probes {
        let mut probed = Vec::new();
        for (host, results) in [("127.0.0.1", ipv4), ("[::1]", ipv6)] {
            for (number, result) in results.iter().enumerate() {
                let address = format!("{host}:{}", 7400 + number);
                probed.push((Target { address, source: Source::Seed }, result.clone()));
            }
        }
        Probes::of_seed("all:7400", probed)
    }

    #[test]
    fn silent_address_blocks_a_bootstrap_unless_its_family_is_unused() {
        for responding in [ProbeResult::Itself, waiting()] {
            let both = [responding, silent()];
            let (up, down) = both.split_at(1);
            assert_eq!(of_name(up, down).bootstrap_objection(false), None);
            assert_eq!(of_name(down, up).bootstrap_objection(false), None);
            let silence = of_name(&both, down).bootstrap_objection(false);
            assert!(silence.expect("a node is down").starts_with("seed 127.0.0.1:7401 is unreach"));
            assert_eq!(of_name(&both, down).bootstrap_objection(true), None);
        }
        let silence = of_name(&[silent()], &[silent()]).bootstrap_objection(false);
        assert!(silence.expect("all are silent").starts_with("seed all:7400 is unreachable"));

        let starting = ProbeResult::Refused("it is still starting".to_owned());
        for objecting in [starting, member_of(C1), bootstrapping()] {
            assert!(of_name(&[waiting()], &[objecting]).bootstrap_objection(false).is_some());
        }
    }

    #[test]
    fn silent_alias_of_the_own_host_name_does_not_block_a_bootstrap() {
        let against = |alias, other| {
            let target = |address: &str| Target { address: address.into(), source: Source::Seed };
            let probed = vec![(target("127.0.1.1:7400"), alias), (target("10.0.0.1:7400"), other)];
            Probes::of_seed("host1:7400", probed).bootstrap_objection(false)
        };
        assert_eq!(against(silent(), ProbeResult::Itself), None);
        assert!(against(ProbeResult::Itself, silent()).is_some());
        assert!(against(member_of(C1), ProbeResult::Itself).is_some());
    }

    #[test]
    fn silent_peer_behind_a_shared_name_is_another_seed() {
        let joined = |mut probes: Probes| {
            probes.0.extend(called(&[], &[(C1, Listing::Name)]).0);
            probes.cluster(&me()).map(|(cluster, _)| cluster)
        };
        assert_eq!(joined(of_name(&[ProbeResult::Itself, silent()], &[])), None);
        assert_eq!(joined(of_name(&[ProbeResult::Itself], &[silent()])), Some(C1));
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
