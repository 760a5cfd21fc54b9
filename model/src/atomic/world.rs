//! The state of the model: the register, the clients' proposers and the history so far.

use cartwheel_atomic::{Mutant, Outcome, Proposer, ProposerId, Record, Step, Versioned};
use stateright::{
    Property,
    semantics::{ConsistencyTester, LinearizabilityTester},
};

use super::{
    AtomicModel,
    presets::Planned,
    register::{Puts, Register},
    settlement::Settlement,
    spec::{Answer, Operation, Sequential},
};
use crate::{hashed::Hashed, reduction::Reduction};

#[derive(Clone, Debug, Hash, PartialEq)]
pub(super) struct World {
    pub(super) register: Register,
    /// One entry per operation of the preset.
    progress: Vec<Progress>,
    failed_gets_left: u8,
    unknown_puts_left: u8,
    /// Each operation is a thread of its own, so that one of unknown outcome can stay in flight
    /// while its client goes on.
    history: Hashed<LinearizabilityTester<usize, Sequential>>,
    pub(super) is_linearizable: bool,
    /// Whether no merge of siblings has depended on their order, of which the model tries only one.
    /// A merge compares ballots, so this fails if a ballot has two values.
    pub(super) merges_commute: bool,
    /// Stays empty unless the preset checks it.
    pub(super) settlement: Settlement,
    /// The witness produced by the last action, if the preset requires it. The next action clears
    /// it.
    witness: Option<Witness>,
}

#[derive(Clone, Debug, Hash, PartialEq)]
enum Progress {
    Waiting,
    Running(Running),
    Ended,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct Running {
    proposer: Hashed<Proposer>,
    request: Request,
    rounds_left: u8,
    /// The number of puts that the current round has begun.
    puts: u8,
}

/// A request in flight. It begins as early as possible, which gives it the most possible results.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Request {
    Get { required: Puts },
    Put { bit: Puts },
}

/// An event of the operation with this index in the preset.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Action(pub(super) usize, pub(super) Event);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    Begin,
    /// A get ends, and has seen these puts.
    Found(Puts),
    GetFailed,
    Acknowledged,
    /// A put times out. Gets may still see it, or never do.
    PutUnknown,
}

/// How an operation reacted to an event.
pub(super) enum Reaction {
    Get,
    Put(Record),
    Retry,
    /// The operation has ended, without a response if its outcome is unknown.
    End(Option<Answer>),
}

macro_rules! witnesses {
    ($($variant:ident = $name:literal,)+) => {
        /// A situation that a preset must reach, or else its check proves too little.
        #[derive(Clone, Copy, Debug, Hash, PartialEq)]
        pub(super) enum Witness { $($variant,)+ }

        impl Witness {
            pub(super) fn property(self) -> Property<AtomicModel> {
                match self {
                    $(Self::$variant => Property::sometimes($name, |_, world: &World| {
                        world.witness == Some(Self::$variant)
                    }),)+
                }
            }
        }
    };
}

witnesses! {
    Siblings = "a value is computed from siblings",
    AllWritten = "an answer includes every write",
    ConditionFailed = "a condition fails in a round",
    FailsAtOnce = "a condition fails without a round",
    AttemptSettled = "a failed condition rules out a value that was sent earlier",
    ReadRound = "a read finishes a round",
    MarkedRead = "a read returns a marked value at once",
    OwnWriteFound = "a retry finds its own write",
    OwnWriteForgotten = "a retry cannot tell whether it has written",
    GivesUpUnknown = "an update gives up with an unknown outcome",
    GivesUpUnavailable = "an operation gives up without effect",
}

impl World {
    pub(super) fn new(model: &AtomicModel) -> Self {
        Self {
            register: Register::default(),
            progress: model.preset.operations().map(|_| Progress::Waiting).collect(),
            failed_gets_left: model.preset.failed_gets,
            unknown_puts_left: model.preset.unknown_puts,
            history: Hashed::new(LinearizabilityTester::default()),
            is_linearizable: true,
            merges_commute: true,
            settlement: Settlement::default(),
            witness: None,
        }
    }

    pub(super) fn actions(&self, model: &AtomicModel, actions: &mut Vec<Action>) {
        let mut previous_client = None;
        for (at, Planned { client, .. }) in model.preset.operations().enumerate() {
            let mut offer = |event| actions.push(Action(at, event));
            let is_first = previous_client.replace(client) != Some(client);
            match &self.progress[at] {
                Progress::Waiting if is_first || self.progress[at - 1] == Progress::Ended => {
                    offer(Event::Begin);
                }
                Progress::Running(Running { request: Request::Get { required }, .. }) => {
                    for view in self.register.views(*required) {
                        offer(Event::Found(view));
                    }
                    if self.failed_gets_left > 0 {
                        offer(Event::GetFailed);
                    }
                }
                Progress::Running(Running { request: Request::Put { .. }, .. }) => {
                    offer(Event::Acknowledged);
                    if self.unknown_puts_left > 0 {
                        offer(Event::PutUnknown);
                    }
                }
                Progress::Waiting | Progress::Ended => {}
            }
        }
    }

    /// Reports an event to its proposer, and begins the request that the proposer asks for.
    pub(super) fn apply(&mut self, model: &AtomicModel, Action(at, event): Action) -> Reaction {
        self.witness = None;
        let operation = model.preset.operation(at).operation;
        let mut running = match std::mem::replace(&mut self.progress[at], Progress::Ended) {
            Progress::Waiting => self.begin(model, at, operation),
            Progress::Running(running) => running,
            Progress::Ended => unreachable!("an operation that has ended has no events"),
        };

        let step = self.deliver(model, &mut running, operation, event);
        let reaction = self.react(model, &mut running, operation, step);
        match (&reaction, event) {
            (Reaction::Get | Reaction::Retry, _) => {
                running.request = Request::Get { required: self.required(model) };
                self.progress[at] = Progress::Running(running);
            }
            (Reaction::Put(record), Event::Found(context)) => {
                let bit = self.register.begin_put(at, context, record.clone());
                running.request = Request::Put { bit };
                running.puts += 1;
                self.progress[at] = Progress::Running(running);
            }
            (Reaction::Put(_), _) => panic!("the proposer asked for a put without a get before it"),
            (Reaction::End(Some(answer)), _) => {
                let history = self.history.make_mut();
                history.on_return(at, answer.clone()).expect("the operation is in flight");
                self.is_linearizable &= history.is_consistent();
            }
            (Reaction::End(None), _) => {}
        }
        if let Reaction::End(answer) = &reaction
            && self.settlement.on_end(at, answer.as_ref())
        {
            self.observe(model, Witness::AttemptSettled);
        }

        if model.reductions.has(Reduction::ReplacedPuts) {
            self.forget_replaced_puts(model);
        }
        reaction
    }

    fn begin(&mut self, model: &AtomicModel, at: usize, operation: Operation) -> Running {
        self.history.make_mut().on_invoke(at, operation).expect("an operation begins once");
        if matches!(operation, Operation::Lock(_)) && model.preset.checks_settlement {
            self.settlement.on_begin(at);
        }
        let start = if operation == Operation::Read { Proposer::read } else { Proposer::update };
        Running {
            proposer: Hashed::new(start(ProposerId(at as u64 + 1), model.config)),
            request: Request::Get { required: self.required(model) },
            rounds_left: model.preset.operation(at).rounds,
            puts: 0,
        }
    }

    fn deliver(
        &mut self,
        model: &AtomicModel,
        running: &mut Running,
        operation: Operation,
        event: Event,
    ) -> Step {
        let proposer = running.proposer.make_mut();
        match event {
            Event::Begin => Step::Get,
            Event::Found(view) => {
                let siblings = || self.register.siblings(view).cloned();
                let found = siblings().fold(Record::default(), Record::merge);
                if self.register.siblings(view).count() > 1 {
                    let swapped = siblings().reduce(|merged, next| next.merge(merged));
                    self.merges_commute &= swapped.as_ref() == Some(&found);
                }
                let mut computed_from = None;
                let step = proposer.on_found(found, |old| {
                    computed_from = Some(old.clone());
                    operation.change(old.value.as_deref())
                });
                if running.puts == 1 && matches!(step, Step::Put(_)) {
                    self.observe_proposal(model, operation, view, computed_from);
                }
                step
            }
            Event::GetFailed => {
                self.failed_gets_left -= 1;
                proposer.on_failed()
            }
            Event::Acknowledged => {
                let Request::Put { bit } = running.request else {
                    unreachable!("only a put is acknowledged");
                };
                self.register.acknowledge(bit);
                proposer.on_acknowledged()
            }
            Event::PutUnknown => {
                self.unknown_puts_left -= 1;
                proposer.on_failed()
            }
        }
    }

    /// Notes the second put of a round, which follows a get that saw `view`.
    fn observe_proposal(
        &mut self,
        model: &AtomicModel,
        operation: Operation,
        view: Puts,
        computed_from: Option<Versioned>,
    ) {
        let Some(old) = computed_from else {
            if operation != Operation::Read {
                self.observe(model, Witness::OwnWriteFound);
            }
            return;
        };
        if self.register.siblings(view).count() > 1 {
            self.observe(model, Witness::Siblings);
        }
        if model.preset.checks_settlement
            && let Some(written) = operation.written(&old)
        {
            self.settlement.on_sent(written);
        }
    }

    /// Decides what follows `step`, as the client library does. Its timeout is a number of rounds.
    fn react(
        &mut self,
        model: &AtomicModel,
        running: &mut Running,
        operation: Operation,
        step: Step,
    ) -> Reaction {
        let (answer, witness) = match step {
            Step::Get => return Reaction::Get,
            Step::Put(record) => return Reaction::Put(record),
            Step::Retry if running.rounds_left > 1 => {
                running.rounds_left -= 1;
                running.puts = 0;
                return Reaction::Retry;
            }
            Step::Retry if running.proposer.may_have_written() => {
                (None, Some(Witness::GivesUpUnknown))
            }
            Step::Retry => (Some(Answer::Unavailable), Some(Witness::GivesUpUnavailable)),
            Step::Done(Outcome::Unknown) => (None, Some(Witness::OwnWriteForgotten)),
            Step::Done(Outcome::Aborted(current)) => {
                let witness =
                    if running.puts == 0 { Witness::FailsAtOnce } else { Witness::ConditionFailed };
                (Some(Answer::ConditionFailed(current)), Some(witness))
            }
            Step::Done(Outcome::Ok(current)) => {
                let witness = match operation {
                    Operation::Read if running.puts > 0 => Some(Witness::ReadRound),
                    Operation::Read => (current.version > 0).then_some(Witness::MarkedRead),
                    Operation::Append(_) | Operation::Lock(_) | Operation::Delete => {
                        (current.version == model.preset.updates()).then_some(Witness::AllWritten)
                    }
                };
                (Some(Answer::Ok(current)), witness)
            }
        };
        if let Some(witness) = witness {
            self.observe(model, witness);
        }
        Reaction::End(answer)
    }

    fn observe(&mut self, model: &AtomicModel, witness: Witness) {
        self.witness = model.preset.witnesses.contains(&witness).then_some(witness);
    }

    fn forget_replaced_puts(&mut self, model: &AtomicModel) {
        let mut seen_by_all = self.required(model);
        for request in self.requests() {
            if let Request::Get { required } = request {
                seen_by_all &= *required;
            }
        }
        let forgotten = self.register.forget_replaced(seen_by_all);
        // Their bits will be reused, so no request in flight may refer to them.
        for Request::Get { required: puts } | Request::Put { bit: puts } in self.requests() {
            *puts &= !forgotten;
        }
    }

    fn requests(&mut self) -> impl Iterator<Item = &mut Request> {
        self.progress.iter_mut().filter_map(|progress| match progress {
            Progress::Running(running) => Some(&mut running.request),
            Progress::Waiting | Progress::Ended => None,
        })
    }

    /// Returns the puts that a get must see if it begins now.
    fn required(&self, model: &AtomicModel) -> Puts {
        if model.config.has(Mutant::SloppyRead) { 0 } else { self.register.acknowledged }
    }
}
