//! The operator of a deployment, who applies its steps and ends its faults.

use std::time::Duration;

use cartwheel_driver::startup::{BoundStore, Caller};
use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    key::Partitions,
    membership::{
        StagedChange,
        bootstrap::{BootstrapId, NewCluster},
    },
    ring::Command,
};

use super::{
    Action, Address, Damage, Deployment, Machine, Name, Process, Seed, Service, Snapshot, Step,
    Store,
};
use crate::{
    Cut, Link,
    host::{incarnation, member},
};

/// The partitions of every cluster. They are few, so that a stale node holds up few changes.
const PARTITIONS: Partitions = Partitions::new(2).unwrap();

impl Deployment {
    pub(super) fn apply(&mut self, step: &Step) {
        let machine = step.machine;
        match (self.machines.get(&machine), &step.action) {
            (None, Action::Install { name, address, service, seeds, joins }) => {
                self.install(machine, *name, *service, seeds, *joins);
                self.place(machine, *address);
            }
            (Some(installed), _) if !installed.is_retired => {}
            (Some(_) | None, _) => return,
        }
        self.disturbed_us = self.now_us;
        self.note(machine, &step.action);

        match step.action {
            Action::Install { .. } => {}
            Action::Init { expect, despite_silence } => self.init(machine, expect, despite_silence),
            Action::Stop => {
                self.machine(machine).is_stopped = true;
                self.kill(machine);
            }
            Action::Start => self.machine(machine).is_stopped = false,
            Action::Retire => self.retire(machine),
            Action::Move { address } => self.place(machine, address),
            Action::Wipe => {
                self.kill(machine);
                let node = self.new_node_id(machine);
                self.replace_store(machine, Store::empty(node, None));
            }
            Action::Corrupt => self.damage(machine, Damage::Records),
            Action::LoseIdentity => self.damage(machine, Damage::Identity),
            Action::Snapshot => self.snapshot(machine),
            Action::RollBack => {
                if let Some(snapshot) = self.machine(machine).store.snapshot.take() {
                    self.damage(machine, Damage::RolledBack(snapshot));
                }
            }
            Action::Clone { original } => self.clone_store(machine, original),
            Action::Hang => self.set_hung(machine, true),
            Action::Resume => self.set_hung(machine, false),
            Action::Cut => self.machine(machine).is_cut = true,
            Action::Reconnect => self.machine(machine).is_cut = false,
            Action::Leave => self.stage(machine, Command::Leave),
            Action::Remove => self.stage(machine, Command::Remove),
        }
        self.update_network();
        self.start(machine);
    }

    /// Ends all faults, and starts the nodes that were stopped.
    pub(super) fn heal(&mut self) {
        let machines: Vec<usize> = self.machines.keys().copied().collect();
        self.disturbed_us = self.now_us;
        for machine in &machines {
            self.set_hung(*machine, false);
            self.machine(*machine).is_cut = false;
            self.machine(*machine).is_stopped = false;
        }
        self.update_network();
        machines.into_iter().for_each(|machine| self.start(machine));
    }

    /// Gives every cluster the current DNS names and cuts.
    pub(super) fn update_network(&mut self) {
        let names = self.names();
        for cluster in self.clusters.values_mut() {
            cluster.set_names(names.clone());
            for (from, one) in &self.machines {
                for (to, other) in &self.machines {
                    let cut = (one.is_cut != other.is_cut).then_some(Cut::Resets);
                    cluster.set_link(*from, *to, Link { cut, ..Link::default() });
                }
            }
        }
    }

    /// Returns an id that no node has had.
    pub(super) fn new_node_id(&mut self, machine: usize) -> NodeId {
        self.machine(machine).ids += 1;
        member(machine, self.machines[&machine].ids, 0).id
    }

    /// Puts `store` in the place of a stopped machine's store, which its cluster loses.
    pub(super) fn replace_store(&mut self, machine: usize, store: Store) {
        let old = std::mem::replace(&mut self.machine(machine).store, store);
        if let Some(cluster) = old.cluster() {
            self.cluster(cluster).lose_disk(machine);
        }
    }

    /// Ends the machine's process, if it has one.
    pub(super) fn kill(&mut self, machine: usize) {
        if let Some(cluster) = self.cluster_served_by(machine) {
            self.cluster(cluster).crash(machine);
        }
        self.set_process(machine, Process::Down);
    }

    pub(super) fn set_process(&mut self, machine: usize, process: Process) {
        self.machine(machine).process = process;
        self.machine(machine).process_us = self.now_us;
    }

    fn install(
        &mut self,
        number: usize,
        name: Name,
        service: Service,
        seeds: &[Seed],
        joins: bool,
    ) {
        let machine = Machine {
            name: format!("node-{}", name.0).into(),
            address: "".into(),
            placed_us: self.now_us,
            service: Seed::Service(service).to_string(),
            seeds: seeds.iter().map(ToString::to_string).collect(),
            joins,
            is_retired: false,
            is_stopped: false,
            is_cut: false,
            store: Store::empty(member(number, 0, 0).id, None),
            ids: 0,
            process: Process::Down,
            process_us: self.now_us,
            advice: None,
        };
        self.machines.insert(number, machine);
    }

    /// Kills the machine's node, and gives the machine an address.
    fn place(&mut self, machine: usize, address: Address) {
        let address = Seed::Address(address).to_string();
        if let Some(other) = self.listener(&address).filter(|other| *other != machine) {
            self.note(other, Action::Retire);
            self.retire(other);
        }
        self.kill(machine);
        self.machine(machine).address = address.into();
        self.machine(machine).placed_us = self.now_us;
    }

    pub(super) fn retire(&mut self, machine: usize) {
        self.kill(machine);
        self.machine(machine).is_retired = true;
    }

    fn init(&mut self, machine: usize, min_members: usize, despite_silence: bool) {
        let cluster = NewCluster {
            min_members,
            partitions: PARTITIONS,
            despite_silence,
            ..NewCluster::default()
        };
        let id = BootstrapId(self.random(machine).bits());
        self.call(machine, Caller::Init { id, cluster, caller_wait: Duration::ZERO });
    }

    /// Damages a store that has served, unless it is damaged already.
    fn damage(&mut self, machine: usize, damage: Damage) {
        let store = &mut self.machine(machine).store;
        if store.bound.is_some() && store.damage.is_none() {
            store.damage = Some(damage);
            self.kill(machine);
        }
    }

    fn snapshot(&mut self, machine: usize) {
        if let Some(copy) = self.copy_store(machine, Incarnation(u64::MAX)) {
            self.machine(machine).store.snapshot = Some(copy);
        }
    }

    fn clone_store(&mut self, machine: usize, original: usize) {
        let Some(copy) = self.copy_store(original, incarnation(machine, 0)) else {
            self.note(machine, Action::Retire);
            return self.retire(machine);
        };
        let store = Store {
            bound: Some((copy.store.cluster, self.now_us)),
            is_clone: true,
            damage: Some(Damage::RolledBack(copy.clone())),
            ..Store::empty(copy.store.node, None)
        };
        self.kill(machine);
        self.replace_store(machine, store);
    }

    /// Copies the store of a machine that serves. A start from the copy has the incarnation `next`,
    /// which it must not share with a start from another store.
    fn copy_store(&self, machine: usize, next: Incarnation) -> Option<Snapshot> {
        let cluster = self.cluster_served_by(machine)?;
        let disk = &self.clusters[&cluster].hosts[machine].disk;
        let past = disk.past.begin(next, disk.commits);
        let store = BoundStore { past, ..self.describe_store(machine, cluster) };
        Some(Snapshot { store, progress: disk.progress() })
    }

    fn set_hung(&mut self, machine: usize, is_hung: bool) {
        if let Some(cluster) = self.machines[&machine].store.cluster() {
            self.cluster(cluster).set_hung(machine, is_hung);
        }
    }

    /// Stages a command about the machine's node, at the first node of its cluster that accepts it.
    fn stage(&mut self, machine: usize, command: fn(NodeId) -> Command) {
        let store = &self.machines[&machine].store;
        let Some(cluster) = store.cluster() else { return };
        let command = command(store.node);
        let change = StagedChange::Change { command, accept_loss: false, force: false };
        let id = self.new_change_id();
        let hosts = self.hosts;
        let cluster = self.cluster(cluster);
        if (0..hosts).any(|host| cluster.stage_change(host, id, change.clone()).is_ok()) {
            self.machine(machine).store.is_dismissed = true;
        } else {
            self.note(machine, "stays, because no node accepts the change");
        }
    }

    /// Returns an id that is greater than all earlier ones, and leaves room for those of a start.
    pub(super) fn new_change_id(&mut self) -> u128 {
        u128::from(self.new_number()) << 32
    }
}
