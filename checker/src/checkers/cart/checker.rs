//! The cart checker's state machine: it pairs completions with invocations and applies the rules to
//! the affected cart.

use hashbrown::HashTable;

use super::{
    batch::{Batch, Operation, Places},
    results::OpCounts,
    rules::{Findings, Read, Recorder},
    session::Sessions,
    state::{Cart, Carts, FinalRead, OwnCopy},
    timeline::{Moment, Timeline, WriteGaps},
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
    /// The nodes' names, by their numbers.
    pub(crate) nodes: Vec<String>,
    /// Faults that reads revealed, each addition once in each class.
    pub(crate) found: Vec<Findings>,
    processes: Processes,
    sessions: Sessions,
    reads: u32,
}

/// The state of a client's process.
#[derive(Debug)]
enum Slot {
    Idle,
    Busy(Pending),
    /// It got `info`: its operation may still happen, so it must not begin another.
    Dead,
}

/// All processes, by their numbers. Each operation needs two look-ups: the standard library's hash,
/// which defends itself against chosen keys, would show in the time of a check.
#[derive(Debug, Default)]
struct Processes(HashTable<(u64, Slot)>);

impl Processes {
    fn slot(&mut self, process: u64) -> &mut Slot {
        let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let same = |(other, _): &(u64, Slot)| *other == process;
        let entry = self.0.entry(hash(process), same, |(other, _)| hash(*other));
        &mut entry.or_insert_with(|| (process, Slot::Idle)).into_mut().1
    }

    fn slots(&self) -> impl Iterator<Item = &Slot> {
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
    /// The additions that it adds and cancels.
    add: Option<u32>,
    cancel: Vec<u32>,
}

impl CartChecker {
    /// Takes the next event of a client.
    ///
    /// # Errors
    /// Why the history makes no sense here, in words. Nothing more may be concluded from it.
    pub(crate) fn observe(&mut self, batch: &Batch, event: &Operation) -> Result<(), String> {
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
            Slot::Busy(_) => {
                return Err(format!("process {process} is still busy and begins another"));
            }
            Slot::Dead => {
                return Err(format!("process {process} had an unknown outcome and goes on"));
            }
            Slot::Idle => {}
        }
        let Places { cart, items, cancel } = event.argument;
        let cart = self.carts.intern(cart.hash, batch.text(cart.text));
        let (state, mut recorder) = self.cart_and_recorder(cart);
        // A write attempts one addition at most.
        let add = batch.items(items).first();
        let add = add.map(|item| state.attempt(batch, item)).transpose()?;
        let cancel = state.begin_cancel(batch, batch.items(cancel), &mut recorder);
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
            add,
            cancel,
        };
        *self.processes.slot(process) = Slot::Busy(pending);
        Ok(())
    }

    fn complete(&mut self, batch: &Batch, event: &Operation, moment: Moment) -> Result<(), String> {
        let process = event.process;
        let outcome = event.event_type;
        let after = if outcome == EventType::Info { Slot::Dead } else { Slot::Idle };
        let before = std::mem::replace(self.processes.slot(process), after);
        let Slot::Busy(pending) = before else {
            return Err(format!("process {process} completes what it did not begin"));
        };
        if pending.operation != event.operation {
            let began = pending.operation.name();
            let ended = event.operation.name();
            return Err(format!("process {process} began {began} and completes {ended}"));
        }
        let counts = &mut self.counts[event.operation as usize];
        match outcome {
            EventType::Ok => counts.ok_count += 1,
            EventType::Fail => counts.fail_count += 1,
            EventType::Info | EventType::Invoke => counts.info_count += 1,
        }
        if event.operation == CartOperation::Read {
            if pending.final_read || event.final_read {
                self.note_final_read(batch, event, &pending);
            }
            return match outcome {
                EventType::Ok => self.read(batch, event, &pending),
                EventType::Fail | EventType::Info | EventType::Invoke => Ok(()),
            };
        }
        let Pending { cart: number, strict, add, cancel, .. } = pending;
        match outcome {
            EventType::Ok => {
                self.gaps.acknowledge(event.time);
                if let Some(addition) = add {
                    self.sessions.wrote(process, number, addition);
                }
                let cart = &mut self.carts.list[number as usize];
                cart.acknowledge(add, &cancel, strict || event.strict, moment);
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

    /// Remembers a final read that failed: it has told nothing, until it is made again.
    fn note_final_read(&mut self, batch: &Batch, event: &Operation, pending: &Pending) {
        let node = event.node.map(|node| self.node(batch.text(node)));
        let read = FinalRead { node, local: pending.local || event.local };
        let failed = &mut self.carts.list[pending.cart as usize].failed_finally;
        failed.retain(|other| *other != read);
        if event.event_type != EventType::Ok {
            failed.push(read);
        }
    }

    fn read(&mut self, batch: &Batch, event: &Operation, pending: &Pending) -> Result<(), String> {
        let Places { cart: name, items, .. } = event.argument;
        self.reads += 1;
        let local = pending.local || event.local;
        let read = Read {
            number: self.reads,
            invoked: pending.invoked,
            strict: (pending.strict || event.strict) && !local,
            final_read: pending.final_read || event.final_read,
            local,
        };
        let Self { carts, timeline, found, sessions, .. } = self;
        let cart = &mut carts.list[pending.cart as usize];
        if cart.hash != name.hash {
            return Err(format!("process {} reads another cart than it asked for", event.process));
        }
        let mut recorder = Recorder { timeline, found, cart: pending.cart };
        let shown = cart.read(batch, batch.items(items), read, &mut recorder);
        if !read.local {
            sessions.read(event.process, cart, read, shown, &mut recorder);
        } else if read.final_read {
            let node = event.node.ok_or("a local read names no node")?;
            let node = self.node(batch.text(node));
            let copies = &mut self.carts.list[pending.cart as usize].copies;
            copies.retain(|other| other.node != node);
            let digest = event.digest.map(|digest| batch.text(digest).into());
            copies.push(OwnCopy { node, shown, digest });
        }
        Ok(())
    }

    /// Ends the check: what is missing now was missed, operations in flight are unknown.
    pub(crate) fn finish(&mut self) {
        for cart in 0..self.carts.list.len() as u32 {
            let (state, mut recorder) = self.cart_and_recorder(cart);
            state.end_all_misses(&mut recorder);
        }
        for slot in self.processes.slots() {
            if let Slot::Busy(pending) = slot {
                self.counts[pending.operation as usize].info_count += 1;
            }
        }
    }

    fn cart_and_recorder(&mut self, cart: u32) -> (&mut Cart, Recorder<'_>) {
        let Self { carts, timeline, found, .. } = self;
        (&mut carts.list[cart as usize], Recorder { timeline, found, cart })
    }

    /// The node's number. An unknown one gets the next.
    fn node(&mut self, name: &str) -> u32 {
        let place = self.nodes.iter().position(|node| node == name).unwrap_or_else(|| {
            self.nodes.push(name.to_owned());
            self.nodes.len() - 1
        });
        place as u32
    }
}
