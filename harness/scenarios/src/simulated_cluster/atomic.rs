//! Atomic registers in the simulator: the client library's proposer and its retry loop, over the
//! simulated client's strict gets and puts.

use std::{collections::VecDeque, fmt, time::Duration};

use cartwheel_atomic as atomic;
use cartwheel_atomic::{Mutant, Proposer, ProposerId, Record, Store, Update};
use cartwheel_campaign::cluster_api::{AtomicAction, Call, CallError, CallResponse, Cluster as _};
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    client::retry::Failure,
    context::Context,
    id::PutId,
    key::Key,
    request::{Access, Operation, Refusal, Request, Response},
};
use cartwheel_simulator::Subject;

use super::{SimulatedCluster, key_of};

/// The number of steps that a [`ProposerTrace`] keeps.
const MAX_STEPS: usize = 60;

/// The last requests that proposers sent for one key, with the decoded records.
pub(super) struct ProposerTrace {
    pub(super) subject: Subject,
    pub(super) steps: VecDeque<String>,
}

/// One key of the simulated cluster, for the duration of one operation.
struct Register<'a> {
    cluster: &'a SimulatedCluster,
    call: &'a Call,
    action: AtomicAction,
    key: Key,
    /// The quorum of its gets; `None` uses the bucket's default.
    r: Option<u8>,
    /// The quorum of its puts.
    w: Option<u8>,
    /// The context of the latest successful get.
    context: Option<Context>,
    rng: Rng,
}

impl SimulatedCluster {
    /// Executes `action` on the key of `call`, as `Client::atomic` does.
    pub(super) async fn execute_atomic(
        &self,
        call: &Call,
        action: AtomicAction,
    ) -> Result<CallResponse, CallError> {
        let mut rng = self.simulation_mut().client_rng();
        let is_read = action == AtomicAction::Read;
        let start = if is_read { Proposer::read } else { Proposer::update };
        let proposer = start(ProposerId(rng.bits()), self.proposer_config);

        let key = key_of(&call.bucket, &call.key, self.uses_other);
        let r = self.draw_quorum(&key, Access::Read, true);
        let w = self.draw_quorum(&key, Access::Write, true);
        let register = Register { cluster: self, call, action, key, r, w, context: None, rng };
        let change = |old: &atomic::Versioned| {
            action.new_value(old.value.as_deref()).map_or(Update::Abort, Update::Set)
        };

        let failed = |definite, cause: Option<Failure>| {
            let message = cause.map_or("contention".to_owned(), |cause| cause.to_string());
            Err(CallError::new(definite, message))
        };
        let result = match atomic::drive(register, proposer, change, call.timeout).await {
            Ok(read) if is_read => {
                AtomicAction::decode(read.value.as_deref()).map(CallResponse::Value)
            }
            Ok(_) => Ok(CallResponse::Written),
            Err(atomic::Failure::Aborted(_)) => Ok(CallResponse::ConditionFailed),
            Err(atomic::Failure::Unavailable(cause)) => failed(true, cause),
            Err(atomic::Failure::Rejected(cause)) => failed(true, Some(cause)),
            Err(atomic::Failure::Unknown(cause)) => failed(false, cause),
        };

        self.simulation_mut()
            .record_result(|behaviour| behaviour.result(format_args!("{action}: {result:?}")));
        result
    }
}

impl Register<'_> {
    async fn send(&self, operation: Operation, timeout: Duration) -> Result<Response, Failure> {
        let is_sloppy = operation.is_read() && self.cluster.proposer_config.has(Mutant::SloppyRead);
        let key = self.key.clone();
        let quorum = if operation.is_read() { self.r } else { self.w };
        let request = Request::new(key, operation, quorum, !is_sloppy);
        let response = self
            .cluster
            .attempt(request, self.call.zone, self.call.node, self.call.only, timeout)
            .await;
        response.inspect_err(|failure| self.trace(format_args!("request fails: {failure}")))
    }

    /// Adds a step to the trace, if this key is traced.
    fn trace(&self, what: fmt::Arguments<'_>) {
        let now = self.now();
        let mut state = self.cluster.state();
        let Some(ProposerTrace { subject, steps }) = &mut state.proposer_trace else { return };
        if subject.key.key == self.key && now <= Duration::from_micros(subject.until_us) {
            if steps.len() == MAX_STEPS {
                steps.pop_front();
            }
            steps.push_back(format!("{:.3} s {}: {what}", now.as_secs_f64(), self.action));
        }
    }
}

impl Store for Register<'_> {
    type Error = Failure;

    async fn get(&mut self, timeout: Duration) -> Result<Record, Failure> {
        let response = self.send(Operation::Get, timeout).await?;
        let Response::Found { object, context, .. } = response else {
            panic!("a node answered a get with: {response}");
        };
        let values = object.values();
        let siblings: Vec<&[u8]> = values.iter().map(|value| &value.bytes[..]).collect();
        let record = Record::decode(&siblings).expect("only proposers write this key");
        self.trace(format_args!("get returns {record}"));
        self.context = Some(context);
        Ok(record)
    }

    async fn put(&mut self, record: Record, timeout: Duration) -> Result<(), Failure> {
        let put_id = PutId(self.cluster.new_id());
        let put = Operation::put(self.context.clone(), put_id, &record.encode());
        self.trace(format_args!("put sends {record}"));
        self.send(put, timeout).await?;
        self.trace(format_args!("put is acknowledged"));
        Ok(())
    }

    fn is_transient(failure: &Failure) -> bool {
        match failure {
            Failure::Refused(refusal) if refusal.is_overload() => false,
            Failure::Refused(refusal) => {
                refusal.is_node_specific() || matches!(refusal, Refusal::TooManySiblings(_))
            }
            Failure::Unavailable { .. } | Failure::Unknown(_) | Failure::Unreachable(_) => true,
        }
    }

    fn may_be_timeout(failure: &Failure) -> bool {
        !matches!(failure, Failure::Refused(refusal) if *refusal != Refusal::Overloaded)
    }

    fn now(&self) -> Duration {
        self.cluster.now()
    }

    async fn sleep(&mut self, pause: Duration) {
        self.cluster.sleep(self.now() + pause).await;
    }

    fn jitter(&mut self) -> f64 {
        self.rng.unit()
    }
}
