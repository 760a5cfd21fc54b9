//! The executor of the cas workloads: client operations and final reads.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use cartwheel_checker::{
    EventType,
    cas_register::{CONDITION_FAILED, Request},
};
use cartwheel_environment::rng::Rng;

use crate::{
    cluster_api::{Action, AtomicAction, CallError, CallResponse},
    executor::{Campaign, final_phase::MAX_NAMED},
    fault::NodeNumber,
    history::Invocation,
    workload::{
        CallOptions, Workload,
        cas::{CasGenerator, execute_sloppily},
    },
};

/// The label of the generator's random stream.
const GENERATOR: u64 = 0xca5;
/// The first of the registers to which members must accept a write after healing. No workload
/// reaches it.
const FIRST_PROBE_KEY: i64 = 1_000_000_000;
/// The number of quorum requests in an uncontended atomic operation (rule A1).
const REQUESTS_PER_ROUND: u32 = 5;

/// The state that the clients of a cas workload share.
pub(super) struct Registers<'a> {
    campaign: &'a Campaign<'a>,
    generator: RefCell<CasGenerator>,
    /// The keys of all operations so far.
    keys: RefCell<BTreeSet<i64>>,
    /// The number of successful operations before the final reads, by operation name.
    successes: RefCell<BTreeMap<&'static str, u64>>,
}

impl<'a> Registers<'a> {
    pub(super) fn new(campaign: &'a Campaign<'a>) -> Self {
        let plan = campaign.plan;
        let rng = Rng::of(plan.seed, GENERATOR);
        let has_cas = plan.workload != Workload::Register;
        let generator = RefCell::new(CasGenerator::new(rng, plan.carts, plan.cart_size, has_cas));
        let mut successes = BTreeMap::from([("read", 0), ("write", 0)]);
        successes.extend(has_cas.then_some(("cas", 0)));
        Self { campaign, generator, keys: RefCell::default(), successes: RefCell::new(successes) }
    }

    /// Executes the next operation as `process`, and returns its outcome.
    pub(super) async fn operate(&self, process: u64, options: CallOptions) -> EventType {
        let thread = process % self.campaign.plan.concurrency;
        let (key, action) = self.generator.borrow_mut().next(thread);
        self.operate_as_planned(process, key, action, options).await
    }

    /// Executes `action` on `key` as `process`, and returns its outcome. A failed condition is an
    /// answer, and counts as `Ok`.
    pub(super) async fn operate_as_planned(
        &self,
        process: u64,
        key: i64,
        action: AtomicAction,
        options: CallOptions,
    ) -> EventType {
        self.keys.borrow_mut().insert(key);
        match self.execute(Invocation::by(process), key, action, options).await {
            Err(error) if !error.definite => {
                self.generator.borrow_mut().unknown(key);
                EventType::Info
            }
            Err(error) if error.message != CONDITION_FAILED => EventType::Fail,
            Ok(()) | Err(_) => EventType::Ok,
        }
    }

    /// Describes the kinds of operation that succeeded too seldom, if there are any. A store that
    /// refuses every read or compare-and-set has a linearizable history too.
    pub(super) fn missing_evidence(&self) -> Option<String> {
        let min = self.campaign.plan.min_additions / 5;
        let successes = self.successes.borrow();
        let rare = successes.iter().filter(|(_, count)| **count < min);
        let rare: Vec<_> = rare.map(|(f, count)| format!("{count} {f}")).collect();
        (!rare.is_empty()).then(|| {
            format!(
                "only {} operations succeeded, and fewer than {min} of a kind prove nothing: see \
                 the errors in the history, or raise --time-limit, --rate or --timeout",
                rare.join(" and ")
            )
        })
    }

    /// Reads every key once, round-robin over the nodes that answer. Returns messages for the reads
    /// that failed.
    pub(super) async fn read_everything(&self, process: u64) -> Vec<String> {
        let mut nodes = VecDeque::from(self.campaign.cluster.members());
        let mut missing = Vec::new();
        for key in self.keys.take() {
            while let Some(node) = nodes.pop_front() {
                let read = async || {
                    let invocation = Invocation { final_read: true, ..Invocation::by(process) };
                    let options = self.campaign.plan.options_of(process);
                    // Healing does not end a network's standing delays, so each request gets as
                    // much time as the final read of a cart.
                    let timeout = options.timeout * REQUESTS_PER_ROUND;
                    let options = CallOptions { node: Some(node), only: true, timeout, ..options };
                    self.execute(invocation, key, AtomicAction::Read, options).await
                };
                let Err(error) = self.campaign.retry_final_read(read).await else {
                    nodes.push_back(node);
                    break;
                };
                missing.push(format!("no final read of key {key} from {node}: {error}"));
            }
        }
        missing.truncate(MAX_NAMED);
        missing
    }

    /// Writes to a register that is not in the history. Each node has its own, to avoid contention.
    pub(super) async fn probe(
        &self,
        node: NodeNumber,
        options: CallOptions,
    ) -> Result<(), CallError> {
        let key = FIRST_PROBE_KEY + node.0 as i64;
        self.call(key, AtomicAction::Write(0), options).await.map(drop)
    }

    /// Executes an operation and records its invocation and completion.
    async fn execute(
        &self,
        mut invocation: Invocation,
        key: i64,
        action: AtomicAction,
        options: CallOptions,
    ) -> Result<(), CallError> {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        invocation.node = options.node.map(|node| node.to_string());
        invocation.is_http = options.is_http;
        let request = match action {
            AtomicAction::Read => Request::Read(None),
            AtomicAction::Write(new) => Request::Write(Some(new)),
            AtomicAction::Cas { old, new } => Request::Cas { old: Some(old), new: Some(new) },
        };

        recorder.register(cluster.now(), &invocation, EventType::Invoke, key, request, None);
        let response = self.call(key, action, options).await;
        invocation.note_routing(cluster.last_routing());
        let record = |event_type, request, error: Option<&str>| {
            recorder.register(cluster.now(), &invocation, event_type, key, request, error);
        };

        let result = match (action, response) {
            (AtomicAction::Read, Ok(CallResponse::Value(value))) => {
                Ok((value, Request::Read(value)))
            }
            (
                AtomicAction::Write(new) | AtomicAction::Cas { new, .. },
                Ok(CallResponse::Written),
            ) => Ok((Some(new), request)),
            (AtomicAction::Cas { .. }, Ok(CallResponse::ConditionFailed)) => {
                Err(CallError::new(true, CONDITION_FAILED))
            }
            (_, Ok(response)) => {
                Err(CallError::new(false, format!("unexpected response {response:?}")))
            }
            // A read cannot change the value, so its failure is always definite.
            (AtomicAction::Read, Err(error)) => Err(CallError { definite: true, ..error }),
            (_, Err(error)) => Err(error),
        };

        let (current, completed) = result.inspect_err(|error| {
            let outcome = if error.definite { EventType::Fail } else { EventType::Info };
            record(outcome, request, Some(&error.message));
        })?;
        record(EventType::Ok, completed, None);

        self.generator.borrow_mut().observed(key, current);
        if !invocation.final_read {
            *self.successes.borrow_mut().entry(request.f()).or_default() += 1;
        }
        Ok(())
    }

    async fn call(
        &self,
        key: i64,
        action: AtomicAction,
        options: CallOptions,
    ) -> Result<CallResponse, CallError> {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let bucket = plan.workload.bucket();
        let name = Workload::register_name(key);
        if plan.workload == Workload::CasSloppy {
            execute_sloppily(cluster, bucket, &name, action, options).await
        } else {
            cluster.call(options.call(bucket, &name, Action::Atomic(action))).await
        }
    }
}
