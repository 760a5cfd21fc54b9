//! The clients of a replay: records the requests of a trace, and the nodes' replies, as a history
//! of carts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Instant, SystemTime},
};

use cartwheel_campaign::{
    executor::{Required, Setup},
    history::{Invocation, Recorder},
    workload::Workload,
};
use cartwheel_checker::cart::{CartValue, Item, Line, Shown};
use cartwheel_model::{
    trace::{Fact, Order, Step, Task, Trace, items},
    world::client::Op,
};
use cartwheel_protocol::{
    Input,
    id::NodeId,
    object::Object,
    request::{Request, Response},
};

/// The distance between the processes of one client. Those of `c2` are 2, 102 and so on.
const STRIDE: u64 = 100;

pub(super) struct Clients<'a> {
    trace: &'a Trace,
    recorder: &'a Recorder,
    began: Instant,
    /// The process of each client, until an unknown outcome retires it.
    processes: BTreeMap<u8, u64>,
    /// The number of processes besides the clients' first.
    further_processes: u64,
    open: BTreeMap<Op, OpenTask>,
    /// The requests in flight by node and number, with their tasks.
    attempts: BTreeMap<(NodeId, u64), Op>,
    /// The final reads by node and number, with their carts and results.
    copies: BTreeMap<(NodeId, u64), (String, Option<Object>)>,
    killed: BTreeSet<NodeId>,
}

struct OpenTask {
    /// An operation has one addition at most, so a batch is several concurrent ones.
    operations: Vec<(Invocation, CartValue)>,
    /// Whether an attempt has failed that may still take effect.
    is_unknown: bool,
}

impl<'a> Clients<'a> {
    /// Begins the history of a trace.
    pub(super) fn new(trace: &'a Trace, recorder: &'a Recorder) -> Self {
        let setup = Setup {
            workload: Some(Workload::Cart),
            concurrency: STRIDE,
            fresh_reads: trace.needs_fresh_reads(),
            require: trace.monitors().map(Required::Monitor).collect(),
            ..Setup::default()
        };
        setup.record(recorder);
        recorder.origin(&humantime::format_rfc3339_millis(SystemTime::now()).to_string());
        Self {
            trace,
            recorder,
            began: Instant::now(),
            processes: trace.tasks.keys().map(|op| (op.client, u64::from(op.client) + 1)).collect(),
            further_processes: 0,
            open: BTreeMap::new(),
            attempts: BTreeMap::new(),
            copies: BTreeMap::new(),
            killed: BTreeSet::new(),
        }
    }

    /// Records the requests and faults of a step that is about to be taken.
    pub(super) fn before(&mut self, step: &Step) {
        for &(node, ref order) in &step.orders {
            match order {
                Order::Input(Input::Request { number, request }) => match step.task {
                    Some(op) => {
                        self.attempts.insert((node, *number), op);
                        self.invoke(op, node, request);
                    }
                    None => drop(self.copies.insert((node, *number), (cart(request), None))),
                },
                Order::Input(Input::Abandon { number }) => {
                    self.fail((node, *number), "the client stopped waiting", false);
                }
                Order::Crash(_) => self.kill(node, "kill"),
                Order::Wipe => self.kill(node, "wipe"),
                Order::Start(..) if self.killed.remove(&node) => {
                    self.recorder.nemesis(self.began.elapsed(), "start", self.trace.name(node));
                }
                Order::Start(..) | Order::Input(_) | Order::Sync => {}
            }
        }
    }

    /// Records the replies among the facts that have followed from a step.
    pub(super) fn after(&mut self, facts: &[Fact]) {
        for fact in facts {
            let Fact::Replied(node, number, response) = fact else { continue };
            let attempt = (*node, *number);
            match response {
                Response::Written { .. } => self.succeed(attempt, |_, value| value),
                Response::Found { object, degraded, .. } => {
                    self.succeed(attempt, |invocation, value| {
                        invocation.shown = degraded.then(|| degraded_lines(object));
                        read(value.cart(), Some(object))
                    });
                }
                Response::Held { object, .. } => {
                    self.copies.entry(attempt).and_modify(|it| it.1 = Some(object.clone()));
                }
                Response::Refused(refusal) => {
                    // A duplicate of a forwarded request may succeed after its original has failed.
                    let may_run_twice = self.trace.has_duplicates && !refusal.is_node_specific();
                    let is_definite = refusal.is_definite() && !may_run_twice;
                    self.fail(attempt, &refusal.to_string(), is_definite);
                }
            }
        }
    }

    /// Records the final reads, unless one has failed. Copies that need not have converged count as
    /// one read from all of their nodes.
    pub(super) fn finish(self) {
        let mut reads = BTreeMap::new();
        for ((node, _), (cart, copy)) in &self.copies {
            let Some(copy) = copy else { return };
            let node = self.trace.has_converged.then(|| self.trace.name(*node));
            let merged: &mut Object = reads.entry((cart, node)).or_default();
            *merged = merged.merge(copy, self.trace.merge_policy());
        }
        for ((cart, node), object) in reads {
            let local = node.is_some();
            let invocation = Invocation { node, local, final_read: true, ..Invocation::by(0) };
            self.recorder.invoke(self.began.elapsed(), &invocation, read(cart, None));
            self.recorder.ok(self.began.elapsed(), &invocation, read(cart, Some(&object)));
        }
    }

    /// Records that a task begins, unless this is a retry.
    fn invoke(&mut self, op: Op, node: NodeId, request: &Request) {
        if self.open.contains_key(&op) {
            return;
        }
        let Task { adds, removes, may_remove } = &self.trace.tasks[&op];
        let cart = || cart(request);
        let now = self.began.elapsed();
        let name = self.trace.name(node);
        let by = |process| Invocation {
            node: Some(name.clone()),
            strict: request.strict,
            ..Invocation::by(process)
        };

        if !may_remove.is_empty() {
            let invocation = by(self.new_process(op));
            let value = CartValue::Cancel { cart: cart(), add_ids: may_remove.clone() };
            self.recorder.invoke(now, &invocation, value.clone());
            self.recorder.failed(now, &invocation, value, &format!("{op} may replace them"), false);
        }

        let mut adds = adds.iter().map(|name| item(name));
        let first = match adds.next() {
            _ if request.operation.is_read() => read(&cart(), None),
            Some(item) if removes.is_empty() => CartValue::Add { cart: cart(), item },
            None => CartValue::Cancel { cart: cart(), add_ids: removes.clone() },
            add => CartValue::Change { cart: cart(), cancel: removes.clone(), add },
        };
        let mut operations = vec![(by(self.processes[&op.client]), first)];
        for item in adds {
            operations.push((by(self.new_process(op)), CartValue::Add { cart: cart(), item }));
        }
        for (invocation, value) in &operations {
            self.recorder.invoke(now, invocation, value.clone());
        }
        self.open.insert(op, OpenTask { operations, is_unknown: false });
    }

    /// Ends the task of an attempt, unless it has ended. `result` amends each of its operations.
    fn succeed(
        &mut self,
        attempt: (NodeId, u64),
        result: impl Fn(&mut Invocation, CartValue) -> CartValue,
    ) {
        let task = self.attempts.remove(&attempt).and_then(|op| self.open.remove(&op));
        for (mut invocation, value) in task.into_iter().flat_map(|task| task.operations) {
            let value = result(&mut invocation, value);
            self.recorder.ok(self.began.elapsed(), &invocation, value);
        }
    }

    /// Ends an attempt, and its task if no other attempt is in flight.
    fn fail(&mut self, attempt: (NodeId, u64), why: &str, is_definite: bool) {
        let Some(op) = self.attempts.remove(&attempt) else { return };
        let Some(mut task) = self.open.remove(&op) else { return };
        task.is_unknown |= !is_definite && task.operations[0].1.f() != "read";
        if self.attempts.values().any(|other| *other == op) {
            self.open.insert(op, task);
            return;
        }
        for (invocation, value) in task.operations {
            self.recorder.failed(self.began.elapsed(), &invocation, value, why, !task.is_unknown);
        }
        if task.is_unknown {
            let process = self.new_process(op);
            self.processes.insert(op.client, process);
        }
    }

    fn kill(&mut self, node: NodeId, fault: &str) {
        self.recorder.nemesis(self.began.elapsed(), fault, self.trace.name(node));
        self.killed.insert(node);
        for attempt in Vec::from_iter(self.attempts.keys().copied().filter(|it| it.0 == node)) {
            self.fail(attempt, "the node was killed", false);
        }
    }

    fn new_process(&mut self, op: Op) -> u64 {
        self.further_processes += 1;
        self.further_processes * STRIDE + u64::from(op.client) + 1
    }
}

fn cart(request: &Request) -> String {
    String::from_utf8_lossy(&request.key.name).into_owned()
}

/// Returns an item whose product has its name, because reports name items by their products.
fn item(name: &str) -> Item {
    Item::new(name, name, 1)
}

fn read(cart: &str, result: Option<&Object>) -> CartValue {
    let items = result.map(|object| items(object).iter().map(|name| item(name)).collect());
    CartValue::Read { cart: cart.to_owned(), items }
}

/// Returns what a degraded read shows. A history has no other place for that flag.
fn degraded_lines(object: &Object) -> Shown {
    let line =
        |sku: String| Line { add_ids: vec![sku.clone()], sku, attributes: None, quantity: 1 };
    let lines = items(object).into_iter().map(line).collect();
    Shown { lines, is_degraded: true, is_truncated: false }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::executor::{Ending, Judgement};
    use cartwheel_checker::Verdict;
    use cartwheel_model::{presets::Preset, trace::Paths};

    use super::*;

    /// Judges the history that nodes would give if they matched the model.
    fn verdict(trace: &Trace) -> Verdict {
        let recorder = Recorder::in_memory();
        let mut clients = Clients::new(trace, &recorder);
        for step in &trace.steps {
            clients.before(step);
            clients.after(&step.facts);
        }
        clients.finish();
        Ending::default().record(&recorder);
        Judgement::of(&recorder.into_history()).verdict()
    }

    #[test]
    fn checker_accepts_the_paths_that_the_model_accepts() {
        let mut verdicts = Vec::new();
        for preset in Preset::all() {
            let Ok(paths) = Paths::random([preset.clone()]) else { continue };
            for seed in 0..3 {
                let trace = paths.trace(seed).expect("every path can be followed");
                assert_eq!(trace.violation, None, "{}, seed {seed}", preset.name);
                let verdict = verdict(&trace);
                assert_ne!(verdict, Verdict::Invalid, "{}, seed {seed}", preset.name);
                verdicts.push(verdict);
            }
        }
        let valid = verdicts.iter().filter(|verdict| **verdict == Verdict::Valid).count();
        assert!(2 * valid > verdicts.len(), "only {valid} of {} are conclusive", verdicts.len());
    }
}
