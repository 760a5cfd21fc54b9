//! Turns: everything that one node does in response to one input.
//!
//! A turn depends on that node alone, and many worlds contain the same node state. Each thread
//! therefore memoizes turns, so that the protocol core runs once for each. So do the checks of what
//! the node claims about its own disk.

use std::{cell::RefCell, collections::HashMap, hash::BuildHasherDefault, rc::Rc};

use cartwheel_properties::{Property, PropertySet, Violation, claims, panics};
use cartwheel_protocol::{Effect, Input, Report, SyncToken, Timer, view::View};

use crate::{
    budget::Budget,
    hashed::{Hashed, IdentityHasher, fingerprint},
    reduction::Reduction,
    world::{
        disk::{Batch, Replacement},
        host::Host,
        network::Packet,
        plan::setup::Setup,
        reap::RoundRequest,
    },
};

/// The event that triggers a turn.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Cause {
    /// The process handles an input.
    Input(Box<Input>),
    /// A message arrives.
    Message(Hashed<Packet>),
    /// The oldest unsynced batch becomes durable.
    Sync,
}

/// A node's state after a turn, and the turn's externally visible events.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) host: Hashed<Host>,
    pub(crate) acts: Vec<Act>,
}

/// One event in a turn.
#[derive(Debug)]
pub(crate) enum Act {
    /// The process handled this input.
    Input(Input),
    /// The next effect sends this packet. All worlds that take the turn share it.
    Send(Hashed<Packet>),
    /// The process emitted this effect.
    Effect(Effect),
    /// The process wrote to its disk.
    Write(Written),
    /// The oldest unsynced batch became durable.
    Sync,
    /// The process made true claims, which exercise these properties.
    TrueClaims(PropertySet),
    /// The process claimed something that its disk contradicts.
    FalseClaim(Violation),
}

/// The writes of one step.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) batch: Hashed<Batch>,
    pub(crate) drops_hint: bool,
    pub(crate) repairs_record: bool,
    /// The objects that a reap round replaced.
    pub(crate) reaped: Vec<Replacement>,
}

/// The turns that one thread has computed, by the fingerprint of their node, cause and `is_safe`.
#[derive(Default)]
struct Memo {
    /// The fingerprint of the setup that the turns belong to.
    setup: u64,
    turns: HashMap<u64, Rc<Turn>, BuildHasherDefault<IdentityHasher>>,
}

thread_local!(static MEMO: RefCell<Memo> = RefCell::default());

/// The size at which the memo is cleared: a few hundred megabytes.
const MAX_TURNS: usize = 1 << 17;

impl Turn {
    /// Whether the node responds to a client or sends a message.
    pub(crate) fn responds(&self) -> bool {
        let is_output =
            |act: &Act| matches!(act, Act::Effect(Effect::Reply { .. } | Effect::Send { .. }));
        self.acts.iter().any(is_output)
    }

    /// Whether the node only sets timers, and makes no false claim.
    pub(crate) fn is_silent(&self) -> bool {
        let is_local =
            |act: &Act| matches!(act, Act::Input(_) | Act::Effect(Effect::SetTimer { .. }));
        self.acts.iter().all(is_local)
    }

    /// Returns the turn from this thread's memo, and runs the core only if it is not there.
    /// `view` is the one that the host's replica has adopted.
    pub(crate) fn memoized(
        setup: &Hashed<Setup>,
        host: &Hashed<Host>,
        view: Option<&View>,
        cause: &Cause,
        is_safe: bool,
    ) -> Rc<Self> {
        MEMO.with_borrow_mut(|memo| {
            if memo.setup != setup.fingerprint() || memo.turns.len() == MAX_TURNS {
                memo.setup = setup.fingerprint();
                memo.turns.clear();
            }
            let entry = memo.turns.entry(fingerprint(&(host, cause, is_safe)));
            Rc::clone(
                entry.or_insert_with(|| Rc::new(Self::new(setup, host, view, cause, is_safe))),
            )
        })
    }

    /// Runs the core. A batch becomes durable immediately if it is empty or `is_safe` is set.
    fn new(
        setup: &Setup,
        host: &Hashed<Host>,
        view: Option<&View>,
        cause: &Cause,
        is_safe: bool,
    ) -> Self {
        let given = if let Cause::Input(input) = cause
            && let Input::View(given) = &**input
        {
            Some(&**given)
        } else {
            None
        };
        let view = given.or(view);

        let mut after = host.clone();
        let host = after.make_mut();
        let mut acts = Vec::new();
        match cause {
            Cause::Input(input) => host.take(setup, view, (**input).clone(), &mut acts),
            Cause::Message(packet) => {
                let from = packet.from;
                let message = packet.message.clone();
                host.take(setup, view, Input::Message { from, message }, &mut acts);
            }
            Cause::Sync => host.sync(setup, view, &mut acts),
        }

        let skips_empty = setup.plan.reductions.has(Reduction::EmptySync);
        let is_instant = |batch: &Hashed<Batch>| is_safe || (skips_empty && batch.is_empty());
        while host.is_up() && host.disk.tail().first().is_some_and(is_instant) {
            host.sync(setup, view, &mut acts);
        }
        Self { host: after, acts }
    }
}

impl Host {
    /// Makes the oldest batch durable and delivers its sync tokens.
    fn sync(&mut self, setup: &Setup, view: Option<&View>, acts: &mut Vec<Act>) {
        acts.push(Act::Sync);
        for token in self.disk.sync() {
            self.take(setup, view, Input::Synced(token), acts);
        }
    }

    /// Passes one input to the replica and executes the node-local effects.
    fn take(&mut self, setup: &Setup, view: Option<&View>, input: Input, acts: &mut Vec<Act>) {
        self.note_input(setup, &input);
        let Some(replica) = &mut self.replica else { return };
        let mut effects = Vec::new();
        let node = replica.id();
        let step = || replica.step(&mut self.disk, input.clone(), &mut effects);
        panics::step(node, Some(&input), step);

        self.reads.note_input(view, &input);
        let claimed = view.map(|view| {
            let mut exercised = self.check_claims(setup, view, &input, &effects)?;
            if self.reads.check(node, view, &self.disk, &effects)? {
                exercised |= Property::ReadsWaitOrDegrade;
            }
            let written = self.disk.overwritten();
            if self.receipts.check(node, view, &input, &effects, &written, &self.disk)? {
                exercised |= Property::HintsAwaitReceipts;
            }
            Ok(exercised)
        });

        acts.push(Act::Input(input));
        let mut tokens: Vec<SyncToken> = Vec::new();
        let is_reap = |effect: &Effect| matches!(effect, Effect::Report(Report::Reaped(_)));
        let reaps = effects.iter().any(is_reap);
        for effect in effects {
            match &effect {
                Effect::Sync(token) => tokens.push(token.clone()),
                Effect::SetTimer { timer, after_ms: _, yields } => {
                    self.timers.insert(*timer);
                    if *yields && matches!(timer, Timer::Barrier | Timer::CatchUp) {
                        self.pauses.insert(*timer);
                    } else {
                        self.pauses.remove(timer);
                    }
                }
                Effect::CancelTimer(timer) => {
                    self.timers.remove(timer);
                }
                Effect::Report(report) => self.note_report(setup, report),
                Effect::Send { to, message } => {
                    let packet = Packet { from: node, to: *to, message: message.clone() };
                    acts.push(Act::Send(Hashed::new(packet)));
                }
                Effect::Reply { .. } => {}
            }
            acts.push(Act::Effect(effect));
        }
        self.pauses.retain(|timer| self.timers.contains(timer));

        // These describe the step's writes, so they are read before the step ends.
        let drops_hint = self.disk.drops_hint();
        let repairs_record = self.disk.repairs_record();
        let reaped = self.disk.replacements().filter(|_| reaps).collect();
        if let Some(batch) = self.disk.end_step(tokens) {
            let written = Written { batch, drops_hint, repairs_record, reaped };
            acts.push(Act::Write(written));
        }

        match claimed {
            Some(Err(violation)) => acts.push(Act::FalseClaim(violation)),
            Some(Ok(exercised)) if !exercised.is_empty() => acts.push(Act::TrueClaims(exercised)),
            Some(Ok(_)) | None => {}
        }
    }

    /// Checks the claims of the step in progress, and the backup pages if they may have changed.
    /// Returns the properties that the step exercises.
    pub(crate) fn check_claims(
        &self,
        setup: &Setup,
        view: &View,
        input: &Input,
        effects: &[Effect],
    ) -> Result<PropertySet, Violation> {
        let Some(replica) = &self.replica else { return Ok(PropertySet::default()) };
        let node = replica.id();
        let storage = &self.disk;
        let written = &storage.overwritten();
        let durable = &|key: &_| storage.read_durable(key);
        let time = Self::TIME;
        let config = replica.config();
        let step =
            claims::Step { node, view, time, config, input, effects, written, storage, durable };
        step.check()?;
        let may_be_corrupted = setup.plan.budgets.left(Budget::Corrupt) > 0;
        claims::check_hint_count(replica, view, storage, may_be_corrupted)?;
        let mut exercised = step.exercised();
        if written.is_empty() && storage.is_intact() && !matches!(input, Input::View(_)) {
            return Ok(exercised);
        }
        let read = |query: &_| replica.copies(storage, query).expect("the replica has a view");
        let check = |partition| claims::check_backup(node, view, storage, partition, read);
        setup.partitions().try_for_each(check)?;
        if !written.is_empty() {
            exercised |= Property::BackupsAreComplete;
        }
        Ok(exercised)
    }

    /// Updates the model's bookkeeping of a node for an input.
    fn note_input(&mut self, setup: &Setup, input: &Input) {
        match input {
            Input::Request { number, .. } => self.requests = *number,
            Input::View(view) => self.view = setup.number_of(view.id()),
            Input::Suspect { node, suspected } => {
                let other = setup.index(*node);
                self.suspects = (self.suspects & !(1 << other)) | (u16::from(*suspected) << other);
            }
            Input::Timeout(timer) => {
                self.timers.remove(timer);
            }
            Input::Space(space) => self.space = *space,
            Input::Abandon { .. }
            | Input::Connection { .. }
            | Input::Latency { .. }
            | Input::Time(_)
            | Input::Message { .. }
            | Input::Synced(_)
            | Input::Barrier(_)
            | Input::Reap { .. } => {}
        }
    }

    /// Records a shard's report in the host's state.
    fn note_report(&mut self, setup: &Setup, report: &Report) {
        match report {
            Report::Adopted(view) => self.progress.view = self.progress.view.max(Some(*view)),
            Report::CaughtUp(view) => {
                self.progress.caught_up = self.progress.caught_up.max(Some(*view));
            }
            Report::Drained(view) => self.drained = self.drained.max(Some(*view)),
            Report::Corrupt(view) => {
                self.wants_above = self.wants_above.max(setup.number_of(*view));
            }
            Report::Reap { view: above, page, floor, .. } => {
                self.round_request =
                    Some(RoundRequest { above: *above, page: page.clone(), floor: *floor });
            }
            // The model has separate actions for suspecting a node and for adopting a newer view.
            Report::Responded(_)
            | Report::Silent(_)
            | Report::Newer(_)
            | Report::Compared { .. }
            | Report::ComparedAll(_)
            | Report::Judged { .. }
            | Report::Reaped(_)
            | Report::ReapEnded { .. } => {}
        }
    }
}
