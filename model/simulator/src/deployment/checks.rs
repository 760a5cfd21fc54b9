//! Checks of startup (rules I2 to I4): each decision when it is made, and the outcome at the end.
//!
//! They use the true state of the machines that a node has asked, and none of its own conclusions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_driver::startup::{Advice, CONTACT_TTL, Caller, Decision, Question};
use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    view::{View, ViewId},
};

use super::{Damage, Deployment, Machine, Process};

/// The time that nodes get after the faults have ended. It spans two attempts at a replacement.
const PATIENCE_US: u64 = 200_000_000;
/// The interval at which the outcome is checked.
const POLL_US: u64 = 1_000_000;
/// The number of consecutive checks that must pass, because nodes still find each other at first.
const STEADY_POLLS: u32 = 5;
/// The time for which `init --if-needed` waits for a member to dial its node.
const CALLER_WAIT_US: u64 = 7_000_000;

/// Ghost state: what a node could know during one start.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// Every address that its seeds have stood for.
    seed_addresses: BTreeSet<String>,
    /// Those that they stood for at the last lookup.
    last_seed_addresses: BTreeSet<String>,
    /// The clusters of the serving nodes that it has asked, each with the node's address.
    clusters: BTreeSet<(ClusterId, String)>,
    /// The clusters that have answered its probes at its seeds' addresses since the last lookup.
    last_seed_clusters: BTreeSet<ClusterId>,
    /// A cluster whose node has answered or refused its survey since the last lookup.
    surveyed: Option<ClusterId>,
    /// The views that the serving nodes had, each with the nodes that had it.
    views: BTreeMap<(ClusterId, ViewId), (Arc<View>, BTreeSet<NodeId>)>,
    /// The clusters whose rosters have shown it a member with its name and its address.
    namesake_clusters: BTreeSet<ClusterId>,
    /// The peers at known addresses that have seen more than its rolled-back store has.
    informed: Vec<usize>,
    /// The time from which they count: the start, or the first retry after a later step.
    since_us: u64,
    /// The address of each member that has dialled it, and the time of the last dial.
    dials: BTreeMap<String, u64>,
    /// The calls of `init`.
    inits: BTreeSet<u64>,
    /// Each `init` without `--despite-silence`, by its call: its time, and the addresses of the
    /// members that had just dialled.
    careful_inits: BTreeMap<u64, (u64, BTreeSet<String>)>,
}

/// Ghost state: a cluster that an `init` without `--despite-silence` has created.
#[derive(Debug)]
pub(super) struct Bootstrap {
    cluster: ClusterId,
    machine: usize,
    /// The time at which `init` called.
    called_us: u64,
    seed_addresses: BTreeSet<String>,
}

impl Witness {
    pub(super) fn note_call(&mut self, call: u64, caller: &Caller, now_us: u64) {
        if let Caller::Member { address, .. } = caller {
            self.dials.insert(address.clone(), now_us);
        } else if let Caller::Init { cluster, .. } = caller {
            self.inits.insert(call);
            if cluster.despite_silence {
                return;
            }
            self.dials.retain(|_, dialled_us| now_us - *dialled_us <= CALLER_WAIT_US);
            self.careful_inits.insert(call, (now_us, self.dials.keys().cloned().collect()));
        }
    }

    /// Whether a node of `cluster` has answered at an address of a seed.
    fn seeds_lead_to(&self, cluster: ClusterId) -> bool {
        self.clusters.iter().any(|(of, at)| *of == cluster && self.seed_addresses.contains(at))
    }

    fn views_of(&self, cluster: ClusterId) -> impl Iterator<Item = &(Arc<View>, BTreeSet<NodeId>)> {
        self.views.iter().filter(move |((of, _), _)| *of == cluster).map(|(_, seen)| seen)
    }
}

impl Deployment {
    /// Begins the ghost state of a start.
    pub(super) fn witness(&self, machine: usize) -> Witness {
        let mut informed = self.known_peers(machine, &self.seed_addresses(machine));
        informed.retain(|peer| self.has_seen_more(*peer, machine));
        Witness { informed, since_us: self.now_us, ..Witness::default() }
    }

    /// Records that a node has slept. If a step has intervened, other peers may now be informed.
    pub(super) fn note_retry(&mut self, machine: usize) {
        let Process::Starting(starting) = &self.machines[&machine].process else { return };
        if self.disturbed_us <= starting.witness.since_us {
            return;
        }
        let mut informed = self.known_peers(machine, &starting.witness.seed_addresses);
        informed.retain(|peer| self.has_seen_more(*peer, machine));
        let now_us = self.now_us;
        let witness = &mut self.starting(machine).expect("the node is starting").witness;
        witness.informed = informed;
        witness.since_us = now_us;
    }

    /// Returns the serving machines of its cluster that a rolled-back store reaches, at the
    /// addresses of its `seeds` and of its layout.
    fn known_peers(&self, machine: usize, seeds: &BTreeSet<String>) -> Vec<usize> {
        let Some(Damage::RolledBack(old)) = &self.machines[&machine].store.damage else {
            return Vec::new();
        };
        let members = old.store.saved.iter().flat_map(|saved| saved.view.layout().members());
        let mut peers: Vec<usize> = seeds.iter().filter_map(|seed| self.listener(seed)).collect();
        peers.extend(members.filter_map(|member| self.listener(&member.address)));
        peers.retain(|peer| {
            self.cluster_served_by(*peer) == Some(old.store.cluster)
                && self.are_linked(machine, *peer)
        });
        peers
    }

    /// Records the addresses of a starting node's seeds, when it looks them up.
    pub(super) fn note_seed_addresses(&mut self, machine: usize) {
        let addresses = self.seed_addresses(machine);
        let witness = &mut self.starting(machine).expect("the node is starting").witness;
        witness.seed_addresses.extend(addresses.iter().cloned());
        witness.last_seed_addresses = addresses;
        witness.last_seed_clusters.clear();
        witness.surveyed = None;
    }

    /// Records that a question of `task` has reached the serving node on the machine `to`.
    pub(super) fn note_answer(&mut self, from: usize, task: u64, to: usize, question: &Question) {
        let cluster = self.cluster_served_by(to).expect("the node serves");
        let view = self.view_at(to).cloned();
        let node = self.machines[&to].store.node;
        let address = self.machines[&to].address.to_string();
        let shows_namesake = matches!(question, Question::Roster(_)) && self.has_namesake(to, from);
        let Some(starting) = self.starting(from).filter(|it| it.task == task) else { return };
        let witness = &mut starting.witness;
        match question {
            Question::Probe { is_survey: true, .. } => witness.surveyed = Some(cluster),
            Question::Probe { .. } if witness.last_seed_addresses.contains(&address) => {
                witness.last_seed_clusters.insert(cluster);
            }
            Question::Probe { .. }
            | Question::Roster(_)
            | Question::Identity { .. }
            | Question::Stage { .. } => {}
        }
        witness.namesake_clusters.extend(shows_namesake.then_some(cluster));
        witness.clusters.insert((cluster, address));
        if let Some(view) = view {
            let seen = witness.views.entry((cluster, view.id()));
            seen.or_insert((view, BTreeSet::new())).1.insert(node);
        }
    }

    /// Whether the node on `peer` knows a member with the name and the address of `machine`.
    fn has_namesake(&self, peer: usize, machine: usize) -> bool {
        let Machine { name, address, .. } = &self.machines[&machine];
        let (Some(process), Some(view)) = (self.process_at(peer), self.view_at(peer)) else {
            return false;
        };
        let mut members = process.membership.rows().filter(|row| view.is_member(row.node));
        members.any(|row| row.label.name == *name && row.label.address == *address)
    }

    /// Records that the starting node on `to` has refused a survey.
    pub(super) fn note_refused_survey(&mut self, from: usize, task: u64, to: usize) {
        let cluster = self.machines[&to].store.cluster();
        if let Some(starting) = self.starting(from).filter(|it| it.task == task) {
            starting.witness.surveyed = cluster.or(starting.witness.surveyed);
        }
    }

    /// Records that the node on `to`, which may be starting too, has answered an identity query.
    pub(super) fn note_identity(&mut self, from: usize, task: u64, to: usize) {
        if self.has_seen_more(to, from)
            && let Some(starting) = self.starting(from).filter(|it| it.task == task)
        {
            starting.witness.informed.push(to);
        }
    }

    /// Whether the intact store on `peer` knows more than the rolled-back one on `machine` has.
    fn has_seen_more(&self, peer: usize, machine: usize) -> bool {
        let Some(Damage::RolledBack(old)) = &self.machines[&machine].store.damage else {
            return false;
        };
        let store = &self.machines[&peer].store;
        let disk = &self.clusters[&old.store.cluster].hosts[peer].disk;
        store.damage.is_none() && disk.peer_progress.get(&old.store.node) > Some(&old.progress)
    }

    pub(super) fn check_decision(&mut self, machine: usize, decision: &Decision) {
        let at = &self.machines[&machine];
        let Process::Starting(starting) = &at.process else { unreachable!("it is starting") };
        let witness = &starting.witness;
        let (property, checked) = match decision {
            Decision::Bind { cluster, bootstrap: Some((call, _)), .. }
                if !witness.inits.contains(call) =>
            {
                (Property::InitsMakeOneCluster, Err(format!("creates {cluster} without an `init`")))
            }
            Decision::Bind { cluster, bootstrap: Some((call, _)), .. } => {
                if let Some(other) = witness.surveyed.or(at.store.pinned) {
                    let what = format!("creates {cluster}, although it knows of {other}");
                    return self.violate(machine, Property::InitsMakeOneCluster, &what);
                }
                let Some(&(called_us, ref callers)) = witness.careful_inits.get(call) else {
                    return;
                };
                let seed_addresses = witness.last_seed_addresses.clone();
                let new = Bootstrap { cluster: *cluster, machine, called_us, seed_addresses };
                let callers = callers | &self.callers_of_seeds(machine, called_us);
                let checked = self.check_bootstrap(&new, &callers);
                self.bootstraps.push(new);
                (Property::InitsMakeOneCluster, checked)
            }
            Decision::Bind { cluster, .. } => {
                (Property::NodesJoinTheirOwnCluster, check_join(at, witness, *cluster))
            }
            Decision::Serve(_) => {
                (Property::OnlyCurrentStoresServe, self.check_serve(machine, witness))
            }
            Decision::ChooseSuccessor { behind: Some(known) } if at.store.damage.is_none() => {
                (Property::OnlyCurrentStoresServe, Err(format!("takes itself for behind {known}")))
            }
            Decision::SetAside(cluster) => {
                (Property::StoresAreGivenUpByMajority, check_set_aside(at, witness, *cluster))
            }
            Decision::Erase(cluster) => {
                (Property::StoresAreGivenUpByMajority, self.check_erase(machine, witness, *cluster))
            }
            Decision::ChooseSuccessor { .. } | Decision::Exit(_) => return,
        };
        if let Err(what) = checked {
            self.violate(machine, property, &what);
        }
    }

    /// Returns the addresses of the members that have dialled another empty seed of a machine
    /// shortly before `at_us`.
    fn callers_of_seeds(&self, machine: usize, at_us: u64) -> BTreeSet<String> {
        let recent_us = at_us.saturating_sub(CALLER_WAIT_US)..at_us;
        let mut callers = BTreeSet::new();
        for seed in self.seed_addresses(machine).iter().filter_map(|seed| self.listener(seed)) {
            if let Machine { process: Process::Starting(starting), store, .. } =
                &self.machines[&seed]
                && seed != machine
                && store.bound.is_none()
            {
                let dials = starting.witness.dials.iter();
                let recent = dials.filter(|(_, dialled_us)| recent_us.contains(dialled_us));
                callers.extend(recent.map(|(address, _)| address.clone()));
            }
        }
        callers
    }

    /// Checks that no seed or caller has a cluster, and that no concurrent `init` has created one.
    /// A seed tells of the other `init` only while it remembers that node, and until it restarts.
    fn check_bootstrap(&self, new: &Bootstrap, callers: &BTreeSet<String>) -> Result<(), String> {
        let cluster = new.cluster;
        for address in new.seed_addresses.union(callers) {
            if let Some(peer) = self.listener(address).map(|peer| &self.machines[&peer])
                && let Some((other, bound_us)) = peer.store.bound
                && peer.placed_us.max(bound_us) < new.called_us
            {
                let role = if new.seed_addresses.contains(address) { "seed" } else { "caller" };
                return Err(format!(
                    "creates {cluster}, although its {role} {address} has {other}"
                ));
            }
        }

        for other in &self.bootstraps {
            let first = &self.machines[&other.machine];
            let since_us = other.called_us.min(new.called_us);
            let is_in_place = !first.is_retired
                && first.placed_us < since_us
                && first.store.cluster() == Some(other.cluster);
            let remembers = |address: &&String| {
                self.listener(address)
                    .is_some_and(|seed| self.machines[&seed].process_us < since_us)
            };
            if is_in_place
                && self.now_us - since_us < CONTACT_TTL.as_micros() as u64
                && let Some(seed) =
                    new.seed_addresses.intersection(&other.seed_addresses).find(remembers)
            {
                let other = other.cluster;
                return Err(format!("creates {cluster} beside {other}, with the same seed {seed}"));
            }
        }
        Ok(())
    }

    /// Checks that a rolled-back or cloned store serves only if no peer could have told it better.
    fn check_serve(&self, machine: usize, witness: &Witness) -> Result<(), String> {
        if self.disturbed_us > witness.since_us {
            return Ok(());
        }
        if let Some(original) = self.serving_original(machine)
            && self.machines[&original].process_us <= witness.since_us
            && self.known_peers(machine, &witness.seed_addresses).contains(&original)
        {
            return Err(format!("serves, although machine {original} serves as the same node"));
        }
        match witness.informed.first() {
            Some(peer) if self.machines[&machine].process_us < self.now_us => {
                Err(format!("serves a rolled-back store, although machine {peer} has seen more"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_erase(&self, machine: usize, witness: &Witness, id: ClusterId) -> Result<(), String> {
        let store = &self.machines[&machine].store;
        let is_empty = self.clusters[&id].hosts[machine].disk.records().is_empty();
        if store.cluster() != Some(id) || (!is_empty && store.damage.is_none()) {
            return Err("erases a store that has records".to_owned());
        }
        let newest = witness.views_of(id).last();
        if newest.is_none_or(|(view, _)| view.lists(store.node)) {
            return Err("erases its store, although no seed has forgotten it".to_owned());
        }
        Ok(())
    }

    /// Waits until every node serves, or cannot and has said what its operator must do.
    pub(super) fn check_outcome(&mut self) {
        let deadline_us = self.now_us + PATIENCE_US;
        let mut steady_polls = 0;
        while steady_polls < STEADY_POLLS && self.violation.is_none() {
            self.run_until(self.now_us + POLL_US);
            let mut running = self.machines.iter().filter(|(_, machine)| !machine.is_retired);
            match running.find_map(|(number, _)| Some((*number, self.check_node(*number).err()?))) {
                None => steady_polls += 1,
                Some(_) if self.now_us < deadline_us => steady_polls = 0,
                Some((machine, what)) => {
                    self.violate(machine, Property::NodesServeOrExplain, &what)
                }
            }
        }
    }

    fn check_node(&self, machine: usize) -> Result<(), String> {
        if let Some(cluster) = self.cluster_served_by(machine) {
            return self.check_view(machine, cluster).and(self.check_joined(machine, cluster));
        }
        let Machine { seeds, store, advice, .. } = &self.machines[&machine];
        if *advice == Some(Advice::StopCopy) && self.serving_original(machine).is_some() {
            return Ok(());
        }
        let can_serve = match (store.cluster(), &store.damage) {
            (None, _) => self.can_join(machine),
            (Some(_), None) => true,
            (Some(cluster), Some(_)) => !seeds.is_empty() && self.can_be_replaced(machine, cluster),
        };
        let fitting = self.fitting_advice(machine);
        if can_serve {
            Err(format!("could serve, but does not; its advice is {advice:?}"))
        } else if advice.as_ref().is_some_and(|advice| fitting.contains(advice)) {
            Ok(())
        } else {
            Err(format!("cannot serve, and its advice is {advice:?} instead of one of {fitting:?}"))
        }
    }

    /// Returns what a node that cannot serve may advise.
    fn fitting_advice(&self, machine: usize) -> Vec<Advice> {
        let Machine { address, seeds, store, .. } = &self.machines[&machine];
        match (&store.damage, store.pinned) {
            (None, Some(cluster)) => vec![Advice::AddSeedOf(cluster)],
            (None, None) if self.clusters_of(&self.serving_seeds(machine)).len() > 1 => {
                vec![Advice::KeepSeedsOfOneCluster]
            }
            (None, None) if !self.callers_of_seeds(machine, self.now_us).is_empty() => {
                vec![Advice::AddSeedOfCaller, Advice::AddSeedOrRepair]
            }
            (None, None) => vec![
                Advice::AddSeedOrInit(address.clone()),
                Advice::AddSeedOfCaller,
                Advice::AddSeedOrRepair,
            ],
            (Some(Damage::RolledBack(_)), _) if seeds.is_empty() => {
                vec![Advice::ReplaceOrAcceptRollback]
            }
            (Some(_), _) if seeds.is_empty() => vec![Advice::ReplaceOrSalvage],
            (Some(_), _) if self.has_reached_nobody(machine) => vec![Advice::AddSeedOrSalvage],
            (Some(_), _) => vec![Advice::Salvage, Advice::AddSeedOrSalvage],
        }
    }

    /// Checks that a node with `--join` has become a member, if its name is free and all members
    /// have its view. A leave that is decided together with the join cancels it.
    fn check_joined(&self, machine: usize, cluster: ClusterId) -> Result<(), String> {
        let Machine { name, joins, store, .. } = &self.machines[&machine];
        let Some(saved) = self.clusters[&cluster].hosts[machine].disk.saved() else {
            return Ok(());
        };
        let view = &saved.view;
        let mut members = view.layouts().flat_map(|layout| layout.members());
        let is_welcome = members.all(|member| {
            member.name != *name && self.host_in_view(cluster, member.id, view).is_some()
        });
        if *joins && !saved.was_member && !store.is_dismissed && is_welcome {
            return Err(format!("has not joined {}, although all its members are up", view.id()));
        }
        Ok(())
    }

    /// Checks that a serving node has a view if a seed has. If that view lists both, it must have
    /// the same one, and be connected to the seed.
    fn check_view(&self, machine: usize, cluster: ClusterId) -> Result<(), String> {
        let node = self.machines[&machine].store.node;
        let own = self.view_at(machine).map(|view| view.id().epoch());
        for seed in self.serving_seeds(machine) {
            if self.cluster_served_by(seed) == Some(cluster)
                && let Some(view) = self.view_at(seed)
                && view.is_member(self.machines[&seed].store.node)
                && (own.is_none() || view.is_member(node))
            {
                let peer = self.machines[&seed].store.node;
                let is_connected =
                    self.process_at(machine).is_some_and(|it| it.connected.contains_key(&peer));
                if own != Some(view.id().epoch()) {
                    return Err(format!("lacks {} of its seed on machine {seed}", view.id()));
                } else if seed != machine && !is_connected {
                    return Err(format!("is not connected to its seed on machine {seed}"));
                }
            }
        }
        Ok(())
    }

    /// Whether rule I4 lets a node with an empty store join a cluster.
    fn can_join(&self, machine: usize) -> bool {
        let Machine { name, address, store, .. } = &self.machines[&machine];
        let seeds = self.serving_seeds(machine);
        let callers = self.callers(machine);
        if store.pinned.is_some() {
            return seeds
                .iter()
                .chain(&callers)
                .any(|it| self.cluster_served_by(*it) == store.pinned);
        }
        if !seeds.is_empty() {
            return self.clusters_of(&seeds).len() == 1;
        }
        let lists_namesake = |caller: &usize| {
            let mut members =
                self.view_at(*caller).into_iter().flat_map(|it| it.layout().members());
            members.any(|member| member.name == *name && member.address == *address)
        };
        self.seed_addresses(machine).iter().all(|seed| **seed == **address)
            && self.clusters_of(&callers).len() == 1
            && callers.iter().any(lists_namesake)
    }

    /// Whether a node with a damaged store reaches a member, and all other members could agree.
    fn can_be_replaced(&self, machine: usize, cluster: ClusterId) -> bool {
        let Machine { name, store, .. } = &self.machines[&machine];
        let Some(view) = self.clusters[&cluster].newest_view() else { return false };
        let reached = self.reached_by_damaged(machine);
        let mut members = view.layouts().flat_map(|layout| layout.members());
        let has_namesake = members.any(|member| member.name == *name && member.id != store.node);
        let is_recognizable =
            self.clusters_of(&reached).len() == 1 && view.is_member(store.node) && !has_namesake;
        if matches!(store.damage, Some(Damage::Identity)) && !is_recognizable {
            return false;
        }

        let mut voters = Vec::new();
        for node in view.listed() {
            match self.host_in_view(cluster, node, view) {
                Some(host) if view.layout().member(node).is_some() => voters.push(host),
                None if view.is_member(node) && node != store.node => return false,
                Some(_) | None => {}
            }
        }
        2 * voters.len() > view.layout().members().len()
            && reached.iter().any(|host| voters.contains(host))
    }

    /// Whether a node with a damaged store can ask no serving node, and has asked none in this
    /// start.
    fn has_reached_nobody(&self, machine: usize) -> bool {
        let Machine { process: Process::Starting(starting), store, .. } = &self.machines[&machine]
        else {
            return false;
        };
        let is_trusted = |cluster: ClusterId| {
            matches!(store.damage, Some(Damage::Identity)) || store.cluster() == Some(cluster)
        };
        self.reached_by_damaged(machine).is_empty()
            && !starting.witness.clusters.iter().any(|(cluster, _)| is_trusted(*cluster))
    }

    /// Returns the serving machines that a node with a damaged store may ask: its seeds, or, if it
    /// knows its cluster, the seeds and callers in that cluster.
    fn reached_by_damaged(&self, machine: usize) -> Vec<usize> {
        let store = &self.machines[&machine].store;
        let mut reached = self.serving_seeds(machine);
        if !matches!(store.damage, Some(Damage::Identity)) {
            reached.extend(self.callers(machine));
            reached.retain(|other| self.cluster_served_by(*other) == store.cluster());
        }
        reached
    }

    /// Returns the machine on which `node` serves `cluster`, if it has this `view` and is connected
    /// to a majority of it. Members that have all moved find each other only through a seed.
    fn host_in_view(&self, cluster: ClusterId, node: NodeId, view: &View) -> Option<usize> {
        let host = self.clusters[&cluster].host_of(node)?;
        let process = self.clusters[&cluster].hosts[host].process.as_ref()?;
        let voters = view.layout().members();
        let reached =
            voters.iter().filter(|it| it.id == node || process.connected.contains_key(&it.id));
        let has_majority = 2 * reached.count() > voters.len();
        (has_majority && process.membership.view()?.id() == view.id()).then_some(host)
    }

    /// Returns the machine that serves as the node of a machine which does not.
    fn serving_original(&self, machine: usize) -> Option<usize> {
        let store = &self.machines[&machine].store;
        let host = self.clusters[&store.cluster()?].host_of(store.node)?;
        (self.cluster_served_by(host) == store.cluster()).then_some(host)
    }

    fn seed_addresses(&self, machine: usize) -> BTreeSet<String> {
        self.machines[&machine].seeds.iter().flat_map(|seed| self.resolve(seed)).collect()
    }

    /// Returns the machines that serve at the addresses of a machine's seeds.
    fn serving_seeds(&self, machine: usize) -> Vec<usize> {
        let addresses = self.seed_addresses(machine);
        let seeds = addresses.iter().filter_map(|address| self.listener(address));
        seeds.filter(|seed| self.cluster_served_by(*seed).is_some()).collect()
    }

    /// Returns the machines whose nodes serve, and dial a machine's address.
    fn callers(&self, machine: usize) -> Vec<usize> {
        let address = &self.machines[&machine].address;
        let dials = |caller: &usize| {
            let process = self.process_at(*caller);
            process.is_some_and(|it| it.peers.values().any(|dialled| dialled == address))
        };
        self.machines.keys().copied().filter(dials).collect()
    }

    fn clusters_of(&self, machines: &[usize]) -> BTreeSet<ClusterId> {
        machines.iter().filter_map(|machine| self.cluster_served_by(*machine)).collect()
    }

    fn process_at(&self, machine: usize) -> Option<&crate::host::Process> {
        self.clusters[&self.cluster_served_by(machine)?].hosts[machine].process.as_ref()
    }

    fn view_at(&self, machine: usize) -> Option<&Arc<View>> {
        self.process_at(machine)?.membership.view()
    }

    fn violate(&mut self, machine: usize, property: Property, what: &str) {
        let Machine { name, store, .. } = &self.machines[&machine];
        let why = format!("machine {machine} ({name}, id {}) {what}", store.node);
        self.violation.get_or_insert(Violation { property, about: None, why });
    }
}

/// Checks that an empty node joins a cluster of its seeds, or of a caller that rule I4 permits.
fn check_join(at: &Machine, witness: &Witness, cluster: ClusterId) -> Result<(), String> {
    if let Some(pinned) = at.store.pinned {
        let what = format!("joins {cluster}, although {pinned} has decided on it");
        return if pinned == cluster { Ok(()) } else { Err(what) };
    }
    if let Some(other) = witness.last_seed_clusters.iter().find(|other| **other != cluster) {
        return Err(format!("joins {cluster}, although a seed belongs to {other}"));
    }
    let has_no_other_seed = witness.last_seed_addresses.iter().all(|seed| **seed == *at.address);
    let is_listed = witness.views_of(cluster).any(|(view, _)| view.is_member(at.store.node))
        || has_no_other_seed && witness.namesake_clusters.contains(&cluster);
    if is_listed || witness.last_seed_clusters.contains(&cluster) {
        return Ok(());
    }
    Err(format!("joins {cluster} of a caller, although that cluster does not list it"))
}

/// Checks that a decree of `cluster` has replaced the store's true node, or that a majority has a
/// view without it.
fn check_set_aside(at: &Machine, witness: &Witness, cluster: ClusterId) -> Result<(), String> {
    let own = at.store.cluster().expect("only a store that has served is damaged");
    // A store without an identity cannot tell its own cluster from the only one that has answered.
    let may_decide = if matches!(at.store.damage, Some(Damage::Identity)) {
        witness.seeds_lead_to(cluster) && (cluster == own || !witness.seeds_lead_to(own))
    } else {
        cluster == own
    };
    if !may_decide {
        return Err(format!("sets a store of {own} aside on the word of {cluster}"));
    }

    let old = at.store.node;
    for (view, seen_at) in witness.views_of(cluster) {
        let newest = view.next().unwrap_or(view.layout());
        let has_successor = at.store.successor.is_some_and(|new| view.is_member(new));
        let voters = view.layout().members();
        let confirming = voters.iter().filter(|voter| seen_at.contains(&voter.id)).count();
        let is_decreed = has_successor && newest.member(old).is_none();
        if is_decreed || (!view.is_member(old) && 2 * confirming > voters.len()) {
            return Ok(());
        }
    }
    Err(format!(
        "sets its store aside, although no majority has replaced {old} or confirmed that it has \
         left"
    ))
}
