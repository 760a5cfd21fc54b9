//! The queue of messages for one peer, and its counters.
//!
//! Messages that are longer than a batch are *long*: they have a limit of their own, so that short
//! ones, acknowledgements above all, are never dropped for them. What waits for all peers counts in
//! the node's memory, and a long message that finds it taken is dropped.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use cartwheel_rpc::service::Piece;
use tokio::sync::{Notify, watch};

use super::{
    Dropped, Limits, PeerCounts, lock,
    pieces::{Cut, split},
};
use crate::sync::Gate;

/// One peer: its queue and its counters.
pub(super) struct Link {
    pub(super) address: Arc<str>,
    queue: Mutex<Queue>,
    /// The bytes that wait for any peer.
    memory: Arc<Gate>,
    filled: Notify,
    gossip_filled: Notify,
    /// Reason why the last attempt to connect failed; `None` while there is a connection.
    pub(super) connect_error: Mutex<Option<String>>,
    pub(super) stop: watch::Sender<bool>,
    sent: AtomicU64,
    full: AtomicU64,
    unconnected: AtomicU64,
    overloaded: AtomicU64,
    opened: AtomicU64,
}

#[derive(Default)]
struct Queue {
    is_open: bool,
    messages: VecDeque<Vec<u8>>,
    /// The bytes of the short messages, and those of the long ones.
    bytes: [usize; 2],
    /// The long message that is being sent: no other long one is begun before it is through.
    cut: Option<Cut>,
    /// Messages between memberships, in pieces: they overtake the rest.
    gossip: VecDeque<Piece>,
}

/// The limit of queued pieces of gossip for one peer.
const QUEUED_GOSSIP: usize = 256;

impl Queue {
    /// Whether this message waits already, or is being sent.
    fn contains(&self, message: &[u8]) -> bool {
        self.cut.as_ref().is_some_and(|cut| cut.message() == message)
            || self.messages.iter().any(|queued| queued == message)
    }

    /// Takes the next part of the long message that is being sent. Returns the message's length
    /// when that was the last one.
    fn next_part(&mut self, batch: &mut Vec<Piece>) -> usize {
        let Some(cut) = &mut self.cut else { return 0 };
        batch.push(cut.next_part());
        if !cut.is_over() {
            return 0;
        }
        self.cut.take().map_or(0, |cut| cut.message().len())
    }
}

impl Link {
    pub(super) fn new(address: Arc<str>, memory: Arc<Gate>) -> Self {
        Self {
            address,
            memory,
            queue: Mutex::default(),
            filled: Notify::new(),
            gossip_filled: Notify::new(),
            connect_error: Mutex::default(),
            stop: watch::Sender::new(false),
            sent: AtomicU64::new(0),
            full: AtomicU64::new(0),
            unconnected: AtomicU64::new(0),
            overloaded: AtomicU64::new(0),
            opened: AtomicU64::new(0),
        }
    }

    /// Queues a message. A long one that waits already is not queued again: who repeats it would
    /// only make the link slower.
    pub(super) fn push(&self, message: Vec<u8>, limits: &Limits) -> Result<(), Dropped> {
        let mut queue = lock(&self.queue);
        if !queue.is_open {
            self.unconnected.fetch_add(1, Ordering::Relaxed);
            return Err(Dropped::NotConnected);
        }
        let is_long = message.len() > limits.batch_bytes;
        if is_long && queue.contains(&message) {
            return Ok(());
        }
        let before = queue.bytes[usize::from(is_long)];
        let fits = queue.messages.len() < limits.queued_messages
            && (before == 0 || before + message.len() <= limits.queued_bytes);
        let is_taken = fits && (!is_long || self.memory.enter(message.len()));
        if !is_taken {
            self.full.fetch_add(1, Ordering::Relaxed);
            return Err(Dropped::Full);
        }
        if !is_long {
            self.memory.add(message.len());
        }
        queue.bytes[usize::from(is_long)] += message.len();
        queue.messages.push_back(message);
        Ok(())
    }

    /// Wakes whoever waits for a batch.
    pub(super) fn flush(&self) {
        self.filled.notify_one();
    }

    pub(super) fn push_gossip(&self, message: Vec<u8>, limits: &Limits) -> Result<(), Dropped> {
        let mut queue = lock(&self.queue);
        if !queue.is_open {
            self.unconnected.fetch_add(1, Ordering::Relaxed);
            return Err(Dropped::NotConnected);
        }
        let pieces = split(message, limits.piece_bytes);
        if queue.gossip.len() + pieces.len() > QUEUED_GOSSIP && !queue.gossip.is_empty() {
            self.full.fetch_add(1, Ordering::Relaxed);
            return Err(Dropped::Full);
        }
        queue.gossip.extend(pieces);
        drop(queue);
        self.gossip_filled.notify_one();
        Ok(())
    }

    /// Waits for the next piece of gossip.
    pub(super) async fn next_gossip(&self) -> Piece {
        loop {
            let next = lock(&self.queue).gossip.pop_front();
            if let Some(piece) = next {
                return piece;
            }
            self.gossip_filled.notified().await;
        }
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.queue).is_open
    }

    pub(super) fn open(&self) {
        lock(&self.queue).is_open = true;
        *lock(&self.connect_error) = None;
        self.opened.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn close(&self) {
        let lost = std::mem::take(&mut *lock(&self.queue));
        let cut = lost.cut.as_ref().map_or(0, |cut| cut.message().len());
        self.memory.leave(lost.bytes.iter().sum::<usize>() + cut);
        let lost = lost.messages.len() + lost.gossip.len();
        self.unconnected.fetch_add(lost as u64, Ordering::Relaxed);
    }

    /// Counts a batch or gossip that the peer had no room for.
    pub(super) fn note_overloaded(&self) {
        self.overloaded.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits for messages and returns as many as go into a batch: a part of the long message that
    /// is being sent goes first.
    pub(super) async fn batch(&self, limits: &Limits) -> Vec<Piece> {
        loop {
            let batch = self.take_batch(limits);
            if !batch.is_empty() {
                return batch;
            }
            self.filled.notified().await;
        }
    }

    fn take_batch(&self, limits: &Limits) -> Vec<Piece> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut queue = lock(&self.queue);
        let mut gone = queue.next_part(&mut batch);
        while let Some(next) = queue.messages.front() {
            let len = next.len();
            let is_cut = len > limits.piece_bytes;
            if bytes > 0 && bytes + len > limits.batch_bytes || is_cut && queue.cut.is_some() {
                break;
            }
            let Some(message) = queue.messages.pop_front() else { break };
            queue.bytes[usize::from(len > limits.batch_bytes)] -= len;
            bytes += len.min(limits.piece_bytes);
            self.sent.fetch_add(1, Ordering::Relaxed);
            if is_cut {
                queue.cut = Some(Cut::new(message, limits.piece_bytes));
                gone += queue.next_part(&mut batch);
                break;
            }
            gone += len;
            batch.push(Piece::Whole(message.into()));
        }
        drop(queue);
        self.memory.leave(gone);
        batch
    }

    pub(super) fn counts(&self) -> PeerCounts {
        PeerCounts {
            sent: self.sent.load(Ordering::Relaxed),
            full: self.full.load(Ordering::Relaxed),
            unconnected: self.unconnected.load(Ordering::Relaxed),
            overloaded: self.overloaded.load(Ordering::Relaxed),
            opened: self.opened.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: fn() -> Limits =
        || Limits { queued_bytes: 300, batch_bytes: 20, piece_bytes: 50, ..Limits::default() };

    fn link(memory: &Arc<Gate>) -> Link {
        let link = Link::new("nowhere:1".into(), memory.clone());
        link.open();
        link
    }

    #[test]
    fn a_long_message_that_waits_or_is_being_sent_is_not_queued_again() {
        let memory = Arc::new(Gate::new(1_000));
        let link = link(&memory);
        let long = vec![7; 120];
        for _ in 0..3 {
            link.push(long.clone(), &LIMITS()).expect("it waits");
        }
        assert_eq!(memory.within(), 120);
        assert_eq!(link.take_batch(&LIMITS()).len(), 1);
        link.push(long.clone(), &LIMITS()).expect("it is being sent");
        assert_eq!(memory.within(), 120, "until its last part is gone");
        assert_eq!(link.take_batch(&LIMITS()).len() + link.take_batch(&LIMITS()).len(), 2);
        assert_eq!((memory.within(), link.take_batch(&LIMITS()).len()), (0, 0));
        link.push(long, &LIMITS()).expect("it may have been lost since");
        link.close();
        assert_eq!(memory.within(), 0);
    }

    #[test]
    fn short_messages_are_queued_when_long_ones_fill_the_memory() {
        let memory = Arc::new(Gate::new(250));
        let slow = link(&memory);
        let quick = link(&memory);
        slow.push(vec![1; 200], &LIMITS()).expect("there is room");
        assert_eq!(slow.push(vec![2; 200], &LIMITS()), Err(Dropped::Full), "for one peer");
        assert_eq!(quick.push(vec![3; 200], &LIMITS()), Err(Dropped::Full), "for all");
        for link in [&slow, &quick] {
            link.push(vec![4; 20], &LIMITS()).expect("it is short");
        }
        assert_eq!(memory.within(), 240);
    }
}
