//! The cart checker's state machine: it pairs completions with invocations and applies the rules to
//! the affected cart.

use std::{borrow::Cow, collections::BTreeMap};

use hashbrown::HashTable;

use super::{
    addition::Content,
    results::OpCounts,
    rules::{Finding, Read, Recorder},
    shown::{ShownChecker, ShownRead},
    state::{Cart, Carts, FinalRead, LocalReplica},
    timeline::{Moment, Timeline, WriteGaps},
    wait::{WaitEvent, Waits, Write},
};
use crate::history::{
    Event, EventType, Process,
    cart::{CartOperation, CartValue, parse_down_since},
};

/// The state of a check.
#[derive(Debug, Default)]
pub(crate) struct CartChecker {
    pub(crate) carts: Carts,
    pub(crate) timeline: Timeline,
    pub(crate) gaps: WriteGaps,
    /// Counts of each [`CartOperation`].
    pub(crate) counts: [OpCounts; 4],
    /// The interned node names.
    pub(crate) nodes: Vec<String>,
    node_indexes: BTreeMap<String, u32>,
    /// The anomalies found so far, at most one per addition and class.
    pub(crate) found: Vec<Finding>,
    pub(crate) waits: Waits,
    pub(crate) shown: ShownChecker,
    processes: Processes,
    /// The invocation of each successful read, in the order of their numbers.
    reads: Vec<Moment>,
    /// The cart of the latest final read that has completed.
    finally_read: Option<u32>,
}

/// The state of a client's process.
#[derive(Debug)]
enum ProcessState {
    Idle,
    Busy(Pending),
    /// The last operation ended in `info` and may still take effect, so the process is retired.
    Dead,
}

/// The state of each process, by process number. Every operation needs two lookups, so this uses a
/// multiplicative hash: the standard library's SipHash would measurably slow the check.
#[derive(Debug, Default)]
struct Processes(HashTable<(u64, ProcessState)>);

impl Processes {
    fn slot(&mut self, process: u64) -> &mut ProcessState {
        let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let same = |(other, _): &(u64, ProcessState)| *other == process;
        let entry = self.0.entry(hash(process), same, |(other, _)| hash(*other));
        &mut entry.or_insert_with(|| (process, ProcessState::Idle)).into_mut().1
    }

    fn slots(&self) -> impl Iterator<Item = &ProcessState> {
        self.0.iter().map(|(_, slot)| slot)
    }
}

/// An operation in flight.
#[derive(Debug)]
struct Pending {
    operation: CartOperation,
    cart: u32,
    invoked: Moment,
    strict: bool,
    final_read: bool,
    local: bool,
    session: Option<u64>,
    /// The indexes of the additions that the operation adds and cancels.
    add: Option<u32>,
    cancel: Vec<u32>,
}

/// One event of a client.
#[derive(Clone, Copy)]
struct ClientEvent<'a> {
    event: &'a Event,
    process: u64,
    operation: CartOperation,
    typed: Option<&'a CartValue>,
}

impl<'a> ClientEvent<'a> {
    fn value(self) -> Result<Cow<'a, CartValue>, String> {
        match self.typed {
            Some(value) => Ok(Cow::Borrowed(value)),
            None => CartValue::new(self.operation, &self.event.value).map(Cow::Owned),
        }
    }
}

impl CartChecker {
    /// Processes the next event. A `typed` value is used instead of the event's own.
    ///
    /// # Errors
    /// Fails if the history is malformed. The check must not continue.
    pub(crate) fn observe(
        &mut self,
        event: &Event,
        typed: Option<&CartValue>,
    ) -> Result<(), String> {
        event.validate_process()?;
        let Process::Client(process) = event.process else {
            if let Some(wait) = WaitEvent::named(&event.f) {
                let moment = self.timeline.push(event.index, event.time);
                self.waits.observe(wait, moment).iter().for_each(|write| self.excuse(write));
            }
            return Ok(());
        };

        let operation = CartOperation::from_name(&event.f)?;
        let client = ClientEvent { event, process, operation, typed };
        let moment = self.timeline.push(event.index, event.time);
        match event.event_type {
            EventType::Invoke => self.invoke(client, moment),
            EventType::Ok | EventType::Fail | EventType::Info => self.complete(client, moment),
        }
    }

    fn excuse(&mut self, write: &Write) {
        let (cart, mut recorder) = self.cart_and_recorder(write.cart);
        cart.excuse(write, &mut recorder);
    }

    fn invoke(&mut self, client: ClientEvent<'_>, invoked: Moment) -> Result<(), String> {
        let ClientEvent { event, process, operation, .. } = client;
        let value = client.value()?;
        match self.processes.slot(process) {
            ProcessState::Busy(_) => {
                return Err(format!("process {process} is still busy with another operation"));
            }
            ProcessState::Dead => {
                return Err(format!("process {process} is reused after an unknown outcome"));
            }
            ProcessState::Idle => {}
        }

        let cart = self.carts.intern(value.cart());
        let (state, mut recorder) = self.cart_and_recorder(cart);
        let add = value.added().map(|item| state.attempt(item, invoked)).transpose()?;
        let cancel = state.begin_cancel(value.cancelled(), &mut recorder);
        if let Some(session) = event.session {
            self.shown.begin(session, cart, add, &cancel)?;
        }

        if operation != CartOperation::Read {
            self.gaps.begin(event.time);
        }
        self.counts[operation as usize].count += 1;

        let pending = Pending {
            operation,
            cart,
            invoked,
            strict: event.strict,
            final_read: event.final_read,
            local: event.local,
            session: event.session,
            add,
            cancel,
        };
        *self.processes.slot(process) = ProcessState::Busy(pending);
        Ok(())
    }

    fn complete(&mut self, client: ClientEvent<'_>, moment: Moment) -> Result<(), String> {
        let ClientEvent { event, process, operation, .. } = client;
        let outcome = event.event_type;
        let after =
            if outcome == EventType::Info { ProcessState::Dead } else { ProcessState::Idle };
        let before = std::mem::replace(self.processes.slot(process), after);
        let ProcessState::Busy(pending) = before else {
            return Err(format!("process {process} has no open operation"));
        };
        if pending.operation != operation {
            let began = pending.operation.name();
            let ended = operation.name();
            return Err(format!("process {process} invoked {began} but completed {ended}"));
        }

        let counts = &mut self.counts[operation as usize];
        match outcome {
            EventType::Ok => counts.ok_count += 1,
            EventType::Fail => counts.fail_count += 1,
            EventType::Info | EventType::Invoke => counts.info_count += 1,
        }
        if let Some(session) = pending.session {
            self.shown.end(session, pending.cart);
        }

        if operation == CartOperation::Read {
            if pending.final_read || event.final_read {
                self.track_final_read(event, &pending);
            }
            return match outcome {
                EventType::Ok => self.read(client, &pending),
                EventType::Fail | EventType::Info | EventType::Invoke => Ok(()),
            };
        }

        let Pending { cart: number, invoked, strict, session, add, cancel, .. } = pending;
        match outcome {
            EventType::Ok => {
                self.gaps.acknowledge(event.time);
                let cart = &mut self.carts.list[number as usize];
                // The completion of a write need not repeat its value.
                if client.value().is_ok_and(|value| has_other_addition(&value, cart, add)) {
                    return Err(format!(
                        "process {process} invoked one addition but completed another"
                    ));
                }
                cart.acknowledge(add, &cancel, strict || event.strict, moment);
                let write = Write { cart: number, add, cancel, invoked, acknowledged: moment };
                if let Some(session) = session {
                    self.shown.acknowledge(session, cart, &write);
                }
                if let Some(write) = self.waits.acknowledged(write) {
                    self.excuse(&write);
                }
            }
            EventType::Fail => {
                self.gaps.give_up(event.time);
                let (cart, mut recorder) = self.cart_and_recorder(number);
                cart.fail(add, &cancel, &mut recorder);
            }
            EventType::Info | EventType::Invoke => {
                self.gaps.give_up(event.time);
                self.carts.list[number as usize].leave_unknown(&cancel);
            }
        }
        Ok(())
    }

    /// Tracks failed final reads. Each makes the verdict unknown until a retry succeeds.
    fn track_final_read(&mut self, event: &Event, pending: &Pending) {
        let node = event.node.as_ref().map(|node| self.node(node));
        let local = pending.local || event.local;
        let strict = pending.strict || event.strict;
        self.finally_read = Some(pending.cart);
        let cart = &mut self.carts.list[pending.cart as usize];
        let failed = &mut cart.failed_final_reads;
        let failures = failed.len();
        failed.retain(|other| (other.node, other.local) != (node, local));
        if event.event_type != EventType::Ok {
            let down_since = event.error.as_ref().and_then(parse_down_since);
            failed.push(FinalRead { node, local, strict, down_since });
        } else if failed.len() < failures {
            cart.retries.push(pending.invoked);
        }
    }

    fn read(&mut self, client: ClientEvent<'_>, pending: &Pending) -> Result<(), String> {
        let ClientEvent { event, process, .. } = client;
        let value = client.value()?;
        let CartValue::Read { cart: name, items: Some(items) } = &*value else {
            return Err("a successful read has no list of items".to_owned());
        };

        self.reads.push(pending.invoked);
        let local = pending.local || event.local;
        let read = Read {
            number: self.reads.len() as u32,
            invoked: pending.invoked,
            strict: (pending.strict || event.strict) && !local,
            final_read: pending.final_read || event.final_read,
            local,
        };

        let Self { carts, timeline, found, .. } = self;
        let cart = &mut carts.list[pending.cart as usize];
        if *cart.name != **name {
            return Err(format!("process {process} completed a read of another cart"));
        }

        let mut recorder = Recorder { timeline, found, cart: pending.cart };
        let mut returned = cart.read(items, read, &mut recorder);
        if let Some(shown) = &event.shown {
            let session = pending.session;
            let reap_floor = event.reap_floor.as_deref();
            let read = ShownRead { read, session, returned: &returned, shown, reap_floor };
            self.shown.check(cart, read, &mut recorder);
        }

        if !read.final_read {
            return Ok(());
        }

        // Final reads are kept, so that the nodes can be compared at the end.
        returned.sort_unstable();
        let node = event.node.as_ref().map(|node| self.node(node));
        let cart = &mut self.carts.list[pending.cart as usize];
        cart.last_reads.insert(node, returned.clone());
        if read.local {
            let node = node.ok_or("a local read names no node")?;
            cart.copies.retain(|other| other.node != node);
            let digest = event.digest.as_deref().map(Box::from);
            cart.copies.push(LocalReplica { node, read: read.invoked, returned, digest });
        } else if let Some(node) = node
            && !read.strict
        {
            cart.node_reads.insert(node, returned);
        }
        Ok(())
    }

    /// Notes that the rest of the history is missing. A cart's final reads follow each other
    /// directly, so the next event may have begun to read the latest cart from another node.
    pub(crate) fn truncate(&mut self) {
        if let Some(cart) = self.finally_read {
            let read = FinalRead { node: None, local: true, strict: false, down_since: None };
            self.carts.list[cart as usize].failed_final_reads.push(read);
        }
    }

    /// Ends the check: records the remaining misses, and counts open operations as unknown.
    pub(crate) fn finish(&mut self) {
        for cart in 0..self.carts.list.len() as u32 {
            let (state, mut recorder) = self.cart_and_recorder(cart);
            state.end_all_misses(&mut recorder);
        }
        for slot in self.processes.slots() {
            if let ProcessState::Busy(pending) = slot {
                self.counts[pending.operation as usize].info_count += 1;
                if pending.final_read {
                    let Pending { cart, local, strict, .. } = *pending;
                    let read = FinalRead { node: None, local, strict, down_since: None };
                    self.carts.list[cart as usize].failed_final_reads.push(read);
                }
            }
        }
    }

    /// Returns the invocation of the successful read with this number.
    pub(crate) fn invocation(&self, read: u32) -> Moment {
        self.reads[read as usize - 1]
    }

    fn cart_and_recorder(&mut self, cart: u32) -> (&mut Cart, Recorder<'_>) {
        let Self { carts, timeline, found, .. } = self;
        (&mut carts.list[cart as usize], Recorder { timeline, found, cart })
    }

    /// Interns a node name and returns its index.
    fn node(&mut self, name: &str) -> u32 {
        if let Some(index) = self.node_indexes.get(name) {
            return *index;
        }
        let index = self.nodes.len() as u32;
        self.nodes.push(name.to_owned());
        self.node_indexes.insert(name.to_owned(), index);
        index
    }
}

/// Returns whether a write's completion has an addition other than `add`, that of its invocation.
fn has_other_addition(completion: &CartValue, cart: &Cart, add: Option<u32>) -> bool {
    let Some(item) = completion.added() else { return false };
    let Some(add) = add else { return true };
    completion.cart() != &*cart.name
        || item.add_id != cart.add_id(add)
        || Content::of(item) != cart.additions[add as usize].content
}
