//! Quiescence: reports the background work that is still pending. After the faults end, all of it
//! must finish.

use std::collections::BTreeMap;

use cartwheel_protocol::{Sum, TreeId, id::NodeId, key::RecordKey, record::Stored, view::View};

use super::Cluster;
use crate::host::{Host, Process};

impl Cluster {
    /// The reasons why the cluster is not quiet, in sentences: a change is under way, a node does
    /// not run or reaps, somebody owes a copy, a damaged record is not repaired, trees differ.
    pub fn unsettled(&self) -> Vec<String> {
        let Some(view) = self.newest_view().cloned() else {
            return vec!["no node has a view".to_owned()];
        };
        let mut why = Vec::new();
        if view.next().is_some() {
            why.push(format!("the change to {} is under way", view.id()));
        }
        let draining = view.layout().draining().iter();
        why.extend(draining.map(|member| format!("{} drains", member.name)));
        for member in view.layout().members() {
            if self.host_of(member.id).is_none_or(|host| !self.hosts[host].answers()) {
                why.push(format!("{} does not run", member.name));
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

    /// What each node is about, one line a node: its view, the changes that it has staged with what
    /// becomes of them, and whom it suspects.
    pub fn describe(&self) -> Vec<String> {
        self.hosts.iter().map(describe).collect()
    }

    /// The first tree in which two owners differ.
    fn differing_trees(&self, view: &View) -> Option<String> {
        let mut roots: BTreeMap<TreeId, (NodeId, Sum)> = BTreeMap::new();
        for host in &self.hosts {
            let shards = host.process.iter().flat_map(|process| &process.shards);
            for (tree, sum) in shards.flat_map(|shard| shard.replica.trees()) {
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
    let staged: Vec<_> = membership.staged().cloned().collect();
    let preview = membership.preview(&staged);
    let staged: Vec<String> = preview
        .into_iter()
        .flat_map(|preview| preview.dispositions)
        .map(|(staged, disposition)| format!("{staged}: {disposition}"))
        .collect();
    let nodes = |nodes: &mut dyn Iterator<Item = NodeId>| {
        nodes.map(|node| node.to_string()).collect::<Vec<_>>().join(" ")
    };
    let connected = nodes(&mut process.connected.keys().copied());
    let suspected = nodes(&mut membership.suspected().into_iter());
    let staged = staged.join("; ");
    format!(
        "{name} ({id}) goes by {view}, staged [{staged}], connected to [{connected}], suspects \
         [{suspected}]"
    )
}

/// The first reason why a running node is not settled.
fn is_unsettled(host: &Host, process: &Process, newest: &View) -> Option<String> {
    let name = &host.member.name;
    let replicas = || process.shards.iter().map(|shard| &shard.replica);
    let is_listed = newest.lists(host.id());
    let view = process.membership.view().map(|view| view.id());
    if process.membership.staged().next().is_some() {
        Some(format!("{name} has a staged change"))
    } else if is_listed && view != Some(newest.id()) {
        Some(format!("{name} does not go by {}", newest.id()))
    } else if !is_listed {
        Some(format!("{name} is no member, and runs"))
    } else if host.disk.saved().is_some_and(|saved| saved.accepted.is_some()) {
        Some(format!("{name} has voted and sees no outcome"))
    } else if process.reaping.is_some() {
        Some(format!("{name} reaps"))
    } else if replicas().any(|replica| replica.pending() > 0) {
        Some(format!("{name} has requests under way"))
    } else if replicas().any(|replica| replica.catching_up() > 0) {
        Some(format!("{name} catches up"))
    } else if replicas().any(|replica| replica.unrepaired() > 0 || replica.is_looking_for_damage())
    {
        Some(format!("{name} has damaged records, or looks for them"))
    } else if replicas().any(|replica| replica.trees_left() > 0) {
        Some(format!("{name} builds its trees"))
    } else {
        let owns = |key: &RecordKey| {
            let n = newest.bucket(&key.key.bucket).map_or(0, |bucket| bucket.n);
            newest.owns(host.id(), key.partition, n)
        };
        let is_left = |key: &RecordKey, stored: &Stored| match stored {
            // An owner owes nobody, whatever its record says of an earlier view (rule H1).
            Stored::Found(_) => !owns(key),
            Stored::Damaged => true,
            Stored::Absent => false,
        };
        let owed = host.disk.records().iter().find(|(key, stored)| is_left(key, stored));
        owed.map(|(key, stored)| {
            format!("{name} has to hand over or recover {}: {stored}", key.key)
        })
    }
}
