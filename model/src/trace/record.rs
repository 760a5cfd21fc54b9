//! Records a trace while a world takes a path.

use std::collections::BTreeSet;

use cartwheel_protocol::{
    Effect, Input, Timer,
    bucket::Kind,
    format,
    id::NodeId,
    membership::PersistentState,
    mutants::Mutant,
    request::{Operation, Request},
};

use super::{Fact, Order, Step, Task, Trace};
use crate::{
    budget::{Budget, Budgets},
    counterexample::{Counterexample, Describe as _},
    observer::Observer,
    presets::{ErrorMessage, Plan, Preset},
    property::Property,
    world::{
        World,
        action::Action,
        client::{Op, write_name},
        network::Packet,
    },
};

/// The most handoff timers that fire at the end of a path. A hint may never be delivered.
const FINAL_HANDOFFS: u8 = 8;

const VOTES: &str = "votes on the layout";
const LAYOUT_CHANGE: &str = "a change of the layout";
const REAPING: &str = "reaping";
const BARRIER: &str = "a barrier";
const CORRUPTION: &str = "a corrupt record";
const DISK_COPY: &str = "a copy of a disk";

impl Observer for Step {
    fn input(&mut self, at: NodeId, input: &Input) {
        if !matches!(input, Input::Synced(_)) {
            self.orders.push((at, Order::Input(input.clone())));
        }
    }

    fn sync(&mut self, at: NodeId) {
        self.orders.push((at, Order::Sync));
    }

    fn effect(&mut self, at: NodeId, effect: &Effect) {
        match effect.clone() {
            Effect::Send { to, message } => {
                self.facts.push(Fact::Sent(Packet { from: at, to, message }));
            }
            Effect::Reply { number, response } => {
                self.facts.push(Fact::Replied(at, number, response));
            }
            Effect::Sync(_)
            | Effect::SetTimer { .. }
            | Effect::CancelTimer(_)
            | Effect::Report(_) => {}
        }
    }
}

impl Step {
    /// Whether its messages and views meet the invariants that decoding checks.
    fn is_decodable(&self) -> bool {
        let is_sound_view = |(_, order): &(NodeId, Order)| {
            let Order::Input(Input::View(view)) = order else { return true };
            let saved = format::encode_persistent_state(&PersistentState::new(view.clone()));
            format::decode_persistent_state(&saved).is_ok()
        };
        let is_sound_message = |fact: &Fact| {
            let Fact::Sent(packet) = fact else { return true };
            format::decode_message(&format::encode_message(&packet.message)).is_ok()
        };
        self.orders.iter().all(is_sound_view) && self.facts.iter().all(is_sound_message)
    }
}

/// Traces the path whose actions `next` chooses, up to its end or its first violation.
pub(super) fn trace(
    preset: &Preset,
    mutant: Option<Mutant>,
    next: &mut dyn FnMut(&World) -> Option<Action>,
) -> Result<Trace, ErrorMessage> {
    let refusal = |what| refusal(preset, what);
    let Plan::World(plan) = &preset.plan else { return Err(refusal(VOTES)) };
    let mut first = Step { label: "the start".to_owned(), ..Step::default() };
    let mut world = World::started(plan, mutant, &mut first);
    if let Some(what) = world.unsupported_start().or_else(|| world.panic()) {
        return Err(refusal(what));
    }
    first.orders.splice(..0, (0..plan.nodes()).map(|at| world.last_start(at)));
    let mut steps = vec![world.with_disks(first)];
    if let Some(op) = plan.begins_after {
        world.warm_up_to(op, &mut |world, action| steps.push(world.take("warm-up", action)));
    }

    let start = world.clone();
    let mut path = Vec::new();
    let mut violated = world.violation();
    while violated.is_none()
        && let Some(action) = next(&world)
    {
        if let Some(what) = unsupported(action) {
            return Err(refusal(what));
        }
        path.push(action);
        let step = world.take(&format!("step {}", path.len()), action);
        steps.push(Step { is_on_path: true, ..step });
        violated = world.violation();
    }

    let mut violation = violated.map(|property| {
        let why = Counterexample::new(&start, &path, property).why;
        format!("{property}: {}", why.replace('\n', " "))
    });

    world.left =
        Budgets::default().with(Budget::Deadline, u8::MAX).with(Budget::Handoff, FINAL_HANDOFFS);
    // A further write could hide a violation from the final reads.
    while let Some(action) = world.next_towards_rest(violation.is_none()) {
        let step = world.take("ending", action);
        let describe = |property| format!("{property}: it fails at the {}", step.label);
        violation = violation.or_else(|| world.violation().map(describe));
        steps.push(step);
    }
    if let Some(what) = world.panic() {
        return Err(refusal(what));
    }
    // Without a mutant, that would be a bug of the codec, which the nodes must show.
    if mutant.is_some() && !steps.iter().all(Step::is_decodable) {
        return Err(refusal("a message or a view that no node would decode"));
    }
    let has_converged = world.is_quiet();
    steps.extend(world.read_finally(has_converged));

    let tasks = steps.iter().filter_map(|step| step.task);
    Ok(Trace {
        preset: preset.name.clone(),
        tasks: tasks.map(|op| (op, world.as_cart_task(op))).collect(),
        steps,
        violation,
        ended_early: None,
        doubt: None,
        has_converged,
        has_duplicates: path.iter().any(|action| matches!(action, Action::Duplicate(_))),
        setup: world.setup,
    })
}

/// Fails if a preset allows anything that real nodes cannot follow.
pub(super) fn check_all_paths(preset: &Preset) -> Result<(), ErrorMessage> {
    let Plan::World(plan) = &preset.plan else { return Err(refusal(preset, VOTES)) };
    let allows = |kind| plan.budgets.left(kind) > 0;
    let features = [
        (!plan.decrees.is_empty() || allows(Budget::ViewBump), LAYOUT_CHANGE),
        (allows(Budget::Reap), REAPING),
        (allows(Budget::Barrier), BARRIER),
        (allows(Budget::Corrupt), CORRUPTION),
        (allows(Budget::Rollback), DISK_COPY),
    ];
    let allowed = features.into_iter().find(|(is_allowed, _)| *is_allowed).map(|(_, what)| what);
    match allowed.or_else(|| World::new(plan, None).unsupported_start()) {
        Some(what) => Err(refusal(preset, what)),
        None => Ok(()),
    }
}

fn refusal(preset: &Preset, what: &str) -> ErrorMessage {
    format!("real nodes cannot follow a path of {} with {what}", preset.name)
}

/// Names an action that real nodes cannot follow.
fn unsupported(action: Action) -> Option<&'static str> {
    match action {
        Action::Decree(_) | Action::Adopt { .. } | Action::Bump(_) => Some(LAYOUT_CHANGE),
        Action::Reap(_) => Some(REAPING),
        Action::Poll { .. } => Some(BARRIER),
        Action::Corrupt { .. } => Some(CORRUPTION),
        Action::Copy(_) | Action::RollBack(_) => Some(DISK_COPY),
        Action::Invoke { .. }
        | Action::Retry { .. }
        | Action::Abandon { .. }
        | Action::Deliver(_)
        | Action::Duplicate(_)
        | Action::Drop(_)
        | Action::DropSent(_)
        | Action::Sync(_)
        | Action::Fire(..)
        | Action::Suspect { .. }
        | Action::Trust { .. }
        | Action::Crash { .. }
        | Action::Restart(_)
        | Action::Wipe(_)
        | Action::Fill(_) => None,
    }
}

impl World {
    /// Names what keeps real nodes from starting like this world.
    fn unsupported_start(&self) -> Option<&'static str> {
        if self.decreed > 0 {
            Some(LAYOUT_CHANGE)
        } else if !self.setup.other_keys.is_empty() {
            Some("records that no client has written")
        } else if self.setup.plan.limits.iter().any(|(name, _)| name == "max-pending") {
            Some("max-pending, which a node's request queue applies before its replica")
        } else {
            None
        }
    }

    /// Names a panic of the core, after which this world means nothing.
    fn panic(&self) -> Option<&'static str> {
        (self.ghost.violated == Some(Property::NoStepPanics)).then_some("a panic of the core")
    }

    /// Returns the order that has started a running node.
    fn last_start(&self, at: u8) -> (NodeId, Order) {
        let host = &self.hosts[usize::from(at)];
        let config = host.replica.as_ref().expect("the node runs").config().clone();
        (self.node(at), Order::Start(host.incarnation(self.node(at)), config))
    }

    /// Applies an enabled action, and returns its step.
    fn take(&mut self, phase: &str, action: Action) -> Step {
        let mut step =
            Step { label: format!("{phase}: {}", self.headline(action)), ..Step::default() };
        self.apply(action, &mut step);
        if let Action::Invoke { client, .. } | Action::Retry { client, .. } = action {
            step.task = Some(Op { client, step: self.clients[usize::from(client)].begun - 1 });
        } else if let Action::Crash { node, keep } = action {
            step.orders.insert(0, (self.node(node), Order::Crash(keep)));
        } else if let Action::Wipe(at) = action {
            step.orders.insert(0, (self.node(at), Order::Wipe));
        } else if let Action::Restart(at) = action {
            step.orders.insert(0, self.last_start(at));
        }
        self.with_disks(step)
    }

    /// Adds the state of the running nodes' disks to the facts of a step.
    fn with_disks(&self, mut step: Step) -> Step {
        let hosts = self.setup.nodes.iter().zip(self.hosts());
        for (&node, host) in hosts.filter(|(_, host)| host.is_up()) {
            let records = host.disk.durable().map(|(key, cell)| (key.clone(), cell.stored()));
            step.facts.extend(records.map(|(key, record)| Fact::Durable(node, key, record)));
            step.facts.push(Fact::Unsynced(node, host.disk.tail().len()));
        }
        step
    }

    /// Returns the next action without a fault, until every request has ended and the hints are
    /// delivered. With `begins_tasks`, the clients also do the rest of their tasks.
    fn next_towards_rest(&self, begins_tasks: bool) -> Option<Action> {
        let hands_off = |action: &Action| {
            use Timer::{Handoff, HandoffPage, Transfer};
            matches!(action, Action::Fire(at, Handoff | HandoffPage | Transfer(_))
                if self.holds_a_deliverable_hint(usize::from(*at)))
        };
        let by_urgency: [&dyn Fn(&Action) -> bool; 5] = [
            &|it| matches!(it, Action::Restart(_) | Action::Trust { .. }),
            &|it| matches!(it, Action::Deliver(_) | Action::Sync(_)),
            &|it| matches!(it, Action::Fire(_, Timer::Deadline(_) | Timer::Trees)),
            &|it| begins_tasks && matches!(it, Action::Invoke { .. }),
            &hands_off,
        ];
        let enabled = self.enabled();
        by_urgency.into_iter().find_map(|is_due| enabled.iter().copied().find(is_due))
    }

    /// Reads the copies of each key: at the owners if they have converged, and otherwise wherever
    /// one may be. Nothing is read if lost disks excuse the loss of a write.
    fn read_finally(&mut self, has_converged: bool) -> Vec<Step> {
        let setup = self.setup.clone();
        let mut steps = Vec::new();
        if !setup.plan.checks(Property::NoAcknowledgedWriteIsLost)
            && self.acknowledged().any(|write| self.disks_left(write) == 0)
        {
            return steps;
        }
        for key in &setup.keys {
            for at in 0..self.hosts.len() {
                let Some(view) = self.view_of(at) else { continue };
                if has_converged && !setup.owns_in(at, view, key) {
                    continue;
                }
                let label = format!("ending: read the copy of n{}", at + 1);
                let mut step = Step { label, ..Step::default() };
                let read = Request::new(key.key.clone(), Operation::GetLocal, None, false);
                let request = Request { timeout_ms: 1_000, ..read };
                let number = self.hosts[at].requests + 1;
                self.input(at, Input::Request { number, request }, &mut step);
                steps.push(self.with_disks(step));
            }
        }
        steps
    }

    /// Describes a task of a path that has ended in this world.
    fn as_cart_task(&self, op: Op) -> Task {
        let write = self.ghost.write(op);
        let removed = BTreeSet::from_iter(write.iter().flat_map(|it| self.ghost.removed_by(it)));
        // A put that was coordinated twice has two dots, and a context may cover only one.
        let survives = |id: &u128| {
            let is_spared = |dot| write.is_some_and(|write| !write.removes.covers(dot));
            self.setup.plan.kind == Kind::Register && self.ghost.dots_of(*id).any(is_spared)
        };
        let (mut may_remove, removes): (Vec<_>, Vec<_>) = removed.into_iter().partition(survives);
        if !self.setup.plan.checks(Property::NoAcknowledgedWriteIsLost) {
            may_remove.extend(self.overwritten(op));
        }
        let names = |ids: Vec<u128>| ids.into_iter().map(write_name).collect();
        let adds = self.task(op).additions(op).map(|of| of.to_string()).collect();
        Task { adds, removes: names(removes), may_remove: names(may_remove) }
    }
}
