//! Presets of the model from scenarios that fail: what a few nodes do with one cart.
//!
//! A scenario shows one order of events. The model tries all orders of the same operations with the
//! same kinds of faults, each once or twice: a seed becomes a proof that a mend is whole. Times and
//! links are lost on the way, and so is what a preset cannot say; the preset names that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use cartwheel_simulator::{
    Cluster as Simulation, Property,
    protocol::{id::NodeId, rules::Rules},
};

use super::{Failure, Kind, Scenario, subject};
use crate::{
    campaign::PlannedOperation,
    fault::{Condition, Fault, NodeNumber},
    workload::Workload,
};

/// The operations of a preset: with more of them there are too many orders.
const MAX_OPERATIONS: usize = 4;

/// The pairs of nodes of which one may suspect the other.
const MAX_SUSPICIONS: usize = 2;

/// A preset in the making.
#[derive(Default)]
struct Preset {
    /// The numbers of owners and fallbacks.
    sizes: (u8, u8),
    /// The zone of each node, if copies are spread over zones.
    zones: Vec<String>,
    /// The tasks of each client, by its number in the scenario.
    clients: Vec<(u64, Vec<String>)>,
    /// What may happen, and how often.
    budgets: BTreeMap<&'static str, u8>,
    /// Lines about changes and reapers.
    lines: BTreeSet<String>,
    outsiders: u8,
    left_out: BTreeSet<String>,
}

/// Writes the preset for a scenario: `model check FILE` explores it.
pub fn as_preset(scenario: &Scenario, failure: &Failure) -> String {
    let operations = operations(scenario, failure);
    let nodes = names(scenario, operations.last().map_or("", |operation| &operation.cart));
    let mut preset = Preset { sizes: sizes(scenario, operations.len()), ..Preset::default() };
    let (owners, fallbacks) = preset.sizes;
    let members = owners + fallbacks;
    if scenario.schedule.zones > 1 {
        let mut by_place: Vec<_> = nodes.iter().map(|(node, place)| (place, node.0)).collect();
        by_place.sort_unstable();
        let zones = by_place.iter().map(|(_, node)| (node % scenario.schedule.zones).to_string());
        preset.zones = zones.take(usize::from(members)).collect();
    }
    for operation in &operations {
        preset.operation(scenario, operation, &nodes);
    }
    if failure.kind == Kind::Stale {
        let last = preset.clients.len();
        preset.clients.push((u64::MAX, vec![format!("get at n1 strict after c{last}.1")]));
    }
    for planned in &scenario.schedule.faults {
        preset.fault(&planned.fault);
        preset.suspect(&planned.fault.condition(), &nodes, usize::from(members));
    }
    preset.network(scenario);
    if scenario.cluster.writes_all {
        preset.lines.extend(["r: 1".to_owned(), format!("w: {owners}")]);
    }
    preset.may(&[("crash", 1), ("silence", 1), ("deadline", 1), ("handoff", 1)]);
    if operations.len() == 1 {
        preset.may(&[("duplicate", 1), ("handoff", 2)]);
    }
    if scenario.clients.workload == Workload::Cart {
        preset.may(&[("retry", 1)]);
    }
    preset.write(scenario, failure)
}

/// The last operations on the cart that the failure is about, or else on the last cart.
fn operations(scenario: &Scenario, failure: &Failure) -> Vec<PlannedOperation> {
    let all = scenario.operations.iter().flatten();
    let about = failure.subject.as_ref().map(|subject| subject.key.key.name.as_ref());
    let last = scenario.operations.iter().flatten().last().map(|last| last.cart.as_bytes());
    let is_it = |operation: &&PlannedOperation| {
        let cart = Some(operation.cart.as_bytes());
        cart == about || (about.is_none() && cart == last)
    };
    let mut found: Vec<PlannedOperation> = all.filter(is_it).cloned().collect();
    found.sort_by_key(|operation| operation.at_us);
    found.split_off(found.len().saturating_sub(MAX_OPERATIONS))
}

/// What the nodes of a scenario are called in a preset: by their places in the preference list.
fn names(scenario: &Scenario, cart: &str) -> BTreeMap<NodeNumber, usize> {
    let simulation = Simulation::new(scenario.settings(Rules::sound()));
    let subject = subject::of_cart(scenario, cart);
    let placed = simulation.ok().zip(subject).and_then(|(simulation, subject)| {
        let view = simulation.newest_view()?.clone();
        let n = scenario.cluster.n;
        let list = view.preference_list(subject.key.partition, n).iter().enumerate();
        let name =
            |(place, id): (usize, &NodeId)| Some((NodeNumber(simulation.host_of(*id)?), place + 1));
        Some(list.filter_map(name).collect())
    });
    placed.unwrap_or_default()
}

impl Preset {
    fn operation(
        &mut self,
        scenario: &Scenario,
        operation: &PlannedOperation,
        nodes: &BTreeMap<NodeNumber, usize>,
    ) {
        let (owners, fallbacks) = self.sizes;
        let place = operation.node.and_then(|node| nodes.get(&node));
        let at = place.map_or(1, |place| (*place).min(usize::from(owners + fallbacks)));
        let how = if operation.strict { " strict" } else { "" };
        let is_read = operation.cancel.is_empty() && operation.add.is_none();
        let tasks = match scenario.clients.workload {
            _ if is_read => vec![format!("get at n{at}{how}")],
            Workload::PaperCart | Workload::LwwCart => {
                vec![format!("get at n{at}{how}"), format!("put at n{at}{how}")]
            }
            Workload::Cart | Workload::DynamodbCart => {
                let made = operation.cancel.iter().find_map(|add_id| self.task_of(add_id));
                let cancel = made.map(|task| format!("cancel {task} at n{at}{how}"));
                let add = operation.add.as_ref();
                let add = add.map(|(add_id, ..)| {
                    let other = if at == 1 && owners + fallbacks > 1 { 2 } else { 1 };
                    format!("add at n{at} retry n{other}{how} #{add_id}")
                });
                cancel.into_iter().chain(add).collect()
            }
        };
        match self.clients.iter_mut().find(|(thread, _)| *thread == operation.thread) {
            Some((_, earlier)) => earlier.extend(tasks),
            None if tasks.is_empty() => {}
            None => self.clients.push((operation.thread, tasks)),
        }
    }

    /// The task that makes an addition, as `c1.2`. Until the end each carries the add_id.
    fn task_of(&self, add_id: &str) -> Option<String> {
        let tasks = self.clients.iter().enumerate().flat_map(|(client, (_, tasks))| {
            tasks.iter().enumerate().map(move |(task, text)| (client + 1, task + 1, text))
        });
        let mut made = tasks.filter(|(.., text)| text.ends_with(&format!("#{add_id}")));
        made.next().map(|(client, task, _)| format!("c{client}.{task}"))
    }

    fn may(&mut self, budgets: &[(&'static str, u8)]) {
        for (name, count) in budgets {
            let most = self.budgets.entry(name).or_default();
            *most = (*most).max(*count);
        }
    }

    fn fault(&mut self, fault: &Fault) {
        match fault {
            Fault::Kill(_) | Fault::ZoneKill(_) | Fault::RollingRestart(_) => {}
            Fault::Pause(_) | Fault::Partition(_) | Fault::Slow(_) | Fault::ZoneCut(_) => {
                self.may(&[("drop", 1)]);
            }
            Fault::Wipe(_) | Fault::ZoneDestroy(_) => self.may(&[("wipe", 1)]),
            Fault::Rollback(_) => self.may(&[("copy", 1)]),
            Fault::Corrupt(_) => self.may(&[("damage", 1), ("mend", 2), ("raise", 1)]),
            Fault::DiskFull(_) => self.may(&[("fill", 1)]),
            Fault::Reap(_) => self.reap(),
            Fault::Join(_) | Fault::Replace(_) => {
                self.outsiders = 1;
                self.lines.insert("decree: replace n1 by OUTSIDER, owners CHANGED".to_owned());
            }
            Fault::Leave(_) | Fault::Remove(_) => {
                self.lines.insert("decree: leave n1, owners NEXT".to_owned());
            }
            Fault::Weight(_)
            | Fault::Impostor(_)
            | Fault::Clock(_)
            | Fault::Readdress(_)
            | Fault::CloneStore(_) => {
                self.left_out.insert(fault.nemesis().name.to_owned());
            }
        }
    }

    /// Nodes may suspect those that a fault keeps from them.
    fn suspect(
        &mut self,
        condition: &Condition<'_>,
        nodes: &BTreeMap<NodeNumber, usize>,
        members: usize,
    ) {
        let place = |node: &NodeNumber| nodes.get(node).copied().filter(|place| *place <= members);
        let silent = condition.killed.iter().chain(condition.paused).filter_map(place);
        let silent = silent.flat_map(|of| (1..=members).map(move |by| (by, of)));
        let cut = condition.links.iter().filter_map(|link| place(&link.from).zip(place(&link.to)));
        let pairs = silent.chain(cut).filter(|(by, of)| by != of).take(MAX_SUSPICIONS);
        let lines: Vec<String> =
            pairs.map(|(by, of)| format!("may-suspect: n{by} n{of}")).collect();
        if !lines.is_empty() {
            self.lines.extend(lines);
            self.may(&[("suspect", 1)]);
        }
    }

    fn reap(&mut self) {
        self.lines.insert("reaper: n1 after LAST".to_owned());
        self.may(&[("reap", 1), ("raise", 1)]);
    }

    fn network(&mut self, scenario: &Scenario) {
        if scenario.cluster.reaping.is_some() {
            self.reap();
        }
        let Some(network) = scenario.cluster.network else { return };
        let chances = [
            (network.lost_ppm, "drop"),
            (network.twice_ppm, "duplicate"),
            (network.late_ppm, "silence"),
        ];
        let may = chances.into_iter().filter(|(ppm, _)| *ppm > 0);
        may.for_each(|(_, name)| self.may(&[(name, 1)]));
    }

    fn write(&self, scenario: &Scenario, failure: &Failure) -> String {
        let mut text = String::new();
        let mut line = |line: &str| {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{line}");
        };
        let left_out: Vec<&str> = self.left_out.iter().map(String::as_str).collect();
        let left_out = match left_out.join(", ") {
            none if none.is_empty() => none,
            some => format!(" What presets cannot say: {some}."),
        };
        let seed = scenario.seed;
        let kind = failure.kind.name();
        line(&format!("why: A simulated cluster failed, seed {seed}: {kind}.{left_out}"));
        match scenario.clients.workload {
            Workload::Cart | Workload::DynamodbCart => line("kind: cart"),
            Workload::LwwCart => line("conflict: last-write-wins"),
            Workload::PaperCart => {}
        }
        let (owners, fallbacks) = self.sizes;
        let members = owners + fallbacks;
        let last = owners + fallbacks + self.outsiders;
        let is_of_trees = matches!(
            failure.kind,
            Kind::Violation(Property::EqualTreesMeanEqualCopies) | Kind::Diverged | Kind::Endless
        );
        if is_of_trees {
            line("trees: yes");
        }
        line(&format!("owners: {owners}"));
        line(&format!("fallbacks: {fallbacks}"));
        if !self.zones.is_empty() {
            line("spread: zone");
            line(&format!("zones: {}", self.zones.join(" ")));
        }
        if self.outsiders > 0 {
            line(&format!("outsiders: {}", self.outsiders));
        }
        for (_, tasks) in &self.clients {
            let tasks = tasks.iter().map(|task| task.split(" #").next().unwrap_or_default());
            line(&format!("client: {}", tasks.collect::<Vec<_>>().join(", ")));
        }
        let names = |from: u8, to: u8| {
            (from..=to).map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
        };
        let tasks = self.clients.last().map_or(0, |(_, tasks)| tasks.len());
        let last_task = format!("c{}.{tasks}", self.clients.len());
        let changed = format!("{} n{last}", names(2, owners));
        for other in &self.lines {
            let other = other.replace("OUTSIDER", &format!("n{last}"));
            let other = other.replace("CHANGED", changed.trim()).replace("LAST", &last_task);
            line(&other.replace("NEXT", &names(2, members.min(owners + 1))));
        }
        if self.lines.iter().any(|line| line.starts_with("decree")) {
            line("decree: finish");
        }
        self.budgets.iter().for_each(|(name, count)| line(&format!("{name}: {count}")));
        text
    }
}

/// The numbers of owners and fallbacks: a few nodes are enough, and more have too many states.
fn sizes(scenario: &Scenario, operations: usize) -> (u8, u8) {
    let owners = if scenario.cluster.n > 2 && operations <= 2 { 3 } else { 2 };
    (owners, u8::from(scenario.schedule.nodes > usize::from(owners)))
}
