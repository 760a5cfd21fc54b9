//! The cart checker's state machine: it pairs completions with invocations and applies the rules to
//! the affected cart.

use std::collections::BTreeMap;

use hashbrown::HashTable;

use super::{
    batch::{ArgumentSpans, Batch, Entry, Operation},
    results::OpCounts,
    rules::{Finding, Read, Recorder},
    shown::{ShownChecker, ShownRead},
    state::{Cart, Carts, FinalRead, LocalReplica},
    timeline::{Moment, Timeline, WriteGaps},
    wait::{Waits, Write},
};
use crate::history::{EventType, cart::CartOperation};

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

impl CartChecker {
    /// Processes the next events.
    ///
    /// # Errors
    /// Returns the line and the reason if the history is malformed. The check must not continue.
    pub(crate) fn observe(&mut self, batch: &Batch) -> Result<(), (u64, String)> {
        for entry in &batch.entries {
            match entry {
                Entry::Client(event) => {
                    self.observe_client(batch, event).map_err(|reason| (event.line, reason))?;
                }
                Entry::Wait { event, index, time } => {
                    let moment = self.timeline.push(*index, *time);
                    self.waits.observe(*event, moment).iter().for_each(|write| self.excuse(write));
                }
            }
        }
        Ok(())
    }

    fn excuse(&mut self, write: &Write) {
        let (cart, mut recorder) = self.cart_and_recorder(write.cart);
        cart.excuse(write, &mut recorder);
    }

    fn observe_client(&mut self, batch: &Batch, event: &Operation) -> Result<(), String> {
        let moment = self.timeline.push(event.index, event.time);
        match event.event_type {
            EventType::Invoke => self.invoke(batch, event, moment),
            EventType::Ok | EventType::Fail | EventType::Info => {
                self.complete(batch, event, moment)
            }
        }
    }

    fn invoke(&mut self, batch: &Batch, event: &Operation, invoked: Moment) -> Result<(), String> {
        let process = event.process;
        match self.processes.slot(process) {
            ProcessState::Busy(_) => {
                return Err(format!("process {process} is still busy with another operation"));
            }
            ProcessState::Dead => {
                return Err(format!("process {process} is reused after an unknown outcome"));
            }
            ProcessState::Idle => {}
        }

        let ArgumentSpans { cart, items, cancel } = event.argument;
        let cart = self.carts.intern(cart.hash, batch.text(cart.text));
        let (state, mut recorder) = self.cart_and_recorder(cart);
        // A write attempts one addition at most.
        let add = batch.items(items).first();
        let add = add.map(|item| state.attempt(batch, item, invoked)).transpose()?;
        let cancel = state.begin_cancel(batch, batch.items(cancel), &mut recorder);
        if let Some(session) = event.session {
            self.shown.begin(session, cart, add, &cancel)?;
        }

        if event.operation != CartOperation::Read {
            self.gaps.begin(event.time);
        }
        self.counts[event.operation as usize].count += 1;

        let pending = Pending {
            operation: event.operation,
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

    fn complete(&mut self, batch: &Batch, event: &Operation, moment: Moment) -> Result<(), String> {
        let process = event.process;
        let outcome = event.event_type;
        let after =
            if outcome == EventType::Info { ProcessState::Dead } else { ProcessState::Idle };
        let before = std::mem::replace(self.processes.slot(process), after);
        let ProcessState::Busy(pending) = before else {
            return Err(format!("process {process} has no open operation"));
        };
        if pending.operation != event.operation {
            let began = pending.operation.name();
            let ended = event.operation.name();
            return Err(format!("process {process} invoked {began} but completed {ended}"));
        }

        let counts = &mut self.counts[event.operation as usize];
        match outcome {
            EventType::Ok => counts.ok_count += 1,
            EventType::Fail => counts.fail_count += 1,
            EventType::Info | EventType::Invoke => counts.info_count += 1,
        }
        if let Some(session) = pending.session {
            self.shown.end(session, pending.cart);
        }

        if event.operation == CartOperation::Read {
            if pending.final_read || event.final_read {
                self.track_final_read(batch, event, &pending);
            }
            return match outcome {
                EventType::Ok => self.read(batch, event, &pending),
                EventType::Fail | EventType::Info | EventType::Invoke => Ok(()),
            };
        }

        let Pending { cart: number, invoked, strict, session, add, cancel, .. } = pending;
        match outcome {
            EventType::Ok => {
                self.gaps.acknowledge(event.time);
                let cart = &mut self.carts.list[number as usize];
                if !repeats_invocation(batch, event, cart, add) {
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
    fn track_final_read(&mut self, batch: &Batch, event: &Operation, pending: &Pending) {
        let node = event.node.map(|node| self.node(batch.text(node)));
        let local = pending.local || event.local;
        let strict = pending.strict || event.strict;
        self.finally_read = Some(pending.cart);
        let cart = &mut self.carts.list[pending.cart as usize];
        let failed = &mut cart.failed_final_reads;
        let failures = failed.len();
        failed.retain(|other| (other.node, other.local) != (node, local));
        if event.event_type != EventType::Ok {
            failed.push(FinalRead { node, local, strict, down_since: event.down_since });
        } else if failed.len() < failures {
            cart.retries.push(pending.invoked);
        }
    }

    fn read(&mut self, batch: &Batch, event: &Operation, pending: &Pending) -> Result<(), String> {
        let ArgumentSpans { cart: name, items, .. } = event.argument;
        self.reads.push(pending.invoked);
        let local = pending.local || event.local;
        let read = Read {
            number: self.reads.len() as u32,
            invoked: pending.invoked,
            strict: (pending.strict || event.strict) && !local,
            final_read: pending.final_read || event.final_read,
            local,
        };

        let Self { carts, timeline, found, shown, .. } = self;
        let cart = &mut carts.list[pending.cart as usize];
        if cart.hash != name.hash {
            return Err(format!("process {} completed a read of another cart", event.process));
        }

        let mut recorder = Recorder { timeline, found, cart: pending.cart };
        let mut returned = cart.read(batch, batch.items(items), read, &mut recorder);
        if let Some(spans) = event.shown {
            let read =
                ShownRead { read, session: pending.session, returned: &returned, batch, spans };
            shown.check(cart, read, &mut recorder);
        }

        if !read.final_read {
            return Ok(());
        }

        // Final reads are kept, so that the nodes can be compared at the end.
        returned.sort_unstable();
        let node = event.node.map(|node| self.node(batch.text(node)));
        let cart = &mut self.carts.list[pending.cart as usize];
        cart.last_reads.insert(node, returned.clone());
        if read.local {
            let node = node.ok_or("a local read names no node")?;
            cart.copies.retain(|other| other.node != node);
            let digest = event.digest.map(|digest| batch.text(digest).into());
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

/// Returns whether a write's completion has the addition `add` of its invocation, or none.
fn repeats_invocation(
    batch: &Batch,
    completion: &Operation,
    cart: &Cart,
    add: Option<u32>,
) -> bool {
    let Some(item) = batch.items(completion.argument.items).first() else { return true };
    let Some(add) = add else { return false };
    completion.argument.cart.hash == cart.hash
        && batch.text(item.add_id.text) == cart.add_id(add)
        && item.content == cart.additions[add as usize].content
}
