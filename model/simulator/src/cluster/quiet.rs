//! Quiescence: reports the background work that is still pending. After the faults end, all of it
//! must finish.

use std::collections::BTreeMap;

use cartwheel_protocol::{Sum, TreeId, id::NodeId, key::RecordKey, record::Stored, view::View};

use super::Cluster;
use crate::host::{Host, Process};

impl Cluster {
    /// Records that the cluster is quiet, which resets the count of lost disks, and checks
    /// convergence, its cost, and repair under further writes.
    pub fn note_quiet(&mut self) {
        let _guard = self.enable_mutant();
        // The final reads must not wait behind the redundant pages that a slow link still queues.
        if self.adversary.is_retired {
            self.set_network(crate::Network { bytes_per_s: None, ..self.settings.network });
        }
        let checked = self.checks().check_quiet().and_then(|()| self.check_busy_trees());
        self.record_violation(checked);
    }

    /// Returns the reasons why the cluster is not quiet, such as a membership change or reap in
    /// progress, a stopped node, a pending handoff, a corrupt record, or differing Merkle trees.
    pub fn unsettled(&self) -> Vec<String> {
        let Some(view) = self.newest_view().cloned() else {
            return vec!["no node has a view".to_owned()];
        };
        let mut why = Vec::new();
        if view.next().is_some() {
            why.push(format!("the change to {} is in progress", view.id()));
        }
        let draining = view.layout().draining().iter();
        why.extend(draining.map(|member| format!("{} is draining", member.name)));
        for member in view.layout().members() {
            if self.host_of(member.id).is_none_or(|host| !self.hosts[host].is_responsive()) {
                why.push(format!("{} is not running", member.name));
            }
        }
        for host in &self.hosts {
            if let Some(process) = &host.process {
                why.extend(is_unsettled(host, process, &view));
            }
        }
        if why.is_empty() {
            why.extend(self.differing_trees(&view));
        }
        why
    }

    /// Returns one status line per node: its view, staged changes, connections and suspected peers.
    pub fn describe(&self) -> Vec<String> {
        let _guard = self.enable_mutant();
        self.hosts.iter().map(describe).collect()
    }

    /// Describes the first Merkle tree that differs between two owners.
    fn differing_trees(&self, view: &View) -> Option<String> {
        let mut roots: BTreeMap<TreeId, (NodeId, Sum)> = BTreeMap::new();
        for host in &self.hosts {
            let shards = host.process.iter().flat_map(|process| &process.shards);
            for (tree, sum) in shards.flat_map(|shard| shard.replica().trees()) {
                if !view.owns(host.id(), tree.partition, tree.n) {
                    continue;
                }
                let (other, first) = *roots.entry(tree).or_insert((host.id(), sum));
                if first != sum {
                    return Some(format!("{other} and {} differ in {tree}", host.id()));
                }
            }
        }
        None
    }
}

fn describe(host: &Host) -> String {
    let name = &host.member.name;
    let id = host.id();
    let Some(process) = &host.process else { return format!("{name} ({id}) is down") };
    let membership = &process.membership;
    let view = membership.view().map_or("no view".to_owned(), |view| view.id().to_string());
    let staged: Vec<String> = membership
        .dispositions()
        .into_iter()
        .map(|(staged, disposition)| format!("{staged}: {disposition}"))
        .collect();
    let nodes = |nodes: &mut dyn Iterator<Item = NodeId>| {
        nodes.map(|node| node.to_string()).collect::<Vec<_>>().join(" ")
    };
    let connected = nodes(&mut process.connected.keys().copied());
    let suspected = nodes(&mut membership.suspected().into_iter());
    let staged = staged.join("; ");
    format!(
        "{name} ({id}) is in {view}, staged [{staged}], connected to [{connected}], suspects \
         [{suspected}]"
    )
}

/// Returns the first reason why a running node is not quiet.
fn is_unsettled(host: &Host, process: &Process, newest: &View) -> Option<String> {
    let name = &host.member.name;
    let replicas = || process.shards.iter().map(|shard| shard.replica());
    let is_listed = newest.lists(host.id());
    let view = process.membership.view().map(|view| view.id());
    if process.membership.staged().next().is_some() {
        Some(format!("{name} has a staged change"))
    } else if is_listed && view != Some(newest.id()) {
        Some(format!("{name} has not adopted {}", newest.id()))
    } else if !is_listed {
        Some(format!("{name} is running but is not a member"))
    } else if host.disk.saved().is_some_and(|saved| saved.accepted.is_some()) {
        Some(format!("{name} has an undecided vote"))
    } else if process.reaping.is_some() || replicas().any(|replica| replica.is_purging()) {
        Some(format!("{name} is reaping"))
    } else if !process.calls.is_empty() || replicas().any(|replica| replica.pending() > 0) {
        Some(format!("{name} has pending requests"))
    } else if replicas().any(|replica| replica.catching_up() > 0) {
        Some(format!("{name} is catching up"))
    } else if replicas()
        .any(|replica| replica.unrepaired() > 0 || replica.is_scanning_for_corruption())
    {
        Some(format!("{name} has corrupt records or is scanning for them"))
    } else if replicas().any(|replica| replica.trees_left() > 0) {
        Some(format!("{name} is building its Merkle trees"))
    } else {
        let owns = |key: &RecordKey| {
            let n = newest.bucket(&key.key.bucket).map_or(0, |bucket| bucket.n);
            newest.owns(host.id(), key.partition, n)
        };
        let is_left = |key: &RecordKey, stored: &Stored| match stored {
            // An owner has nothing to hand off, even with hint targets from an old view (rule H1).
            Stored::Found(_) => !owns(key),
            Stored::Corrupt => true,
            Stored::Absent => false,
        };
        let leftover = host.disk.records().iter().find(|(key, stored)| is_left(key, stored));
        leftover.map(|(key, stored)| {
            format!("{name} must still hand off or repair {}: {stored}", key.key)
        })
    }
}
