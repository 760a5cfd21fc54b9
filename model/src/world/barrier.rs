//! Barriers: operators run the production [`Barrier`] as the client library does, with one poll per
//! node and round. Each poll is an action, so every other event may happen between two of them.
//! When a barrier completes, its claim is compared with the owners' disks (rule B1).

use cartwheel_protocol::{Barrier, BarrierStatus, Input, Timer, id::NodeId, view::ViewId};

use crate::{
    budget::Budget,
    observer::{Observer, Witness},
    property::Property,
    reduction::Reduction,
    world::{World, action::Action, disk::Cell, host::Host},
};

/// An operator who waits for a barrier.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Caller {
    barrier: Barrier,
    /// The writes that were acknowledged before the first poll, as a set of `Op::bit`s.
    earlier: u64,
    /// The nodes to poll, sorted. They are surveyed again after a round that did not advance.
    nodes: Vec<NodeId>,
    /// The responses of the current round, sorted by node.
    round: Vec<BarrierStatus>,
    /// The responses to the request for the current pass; empty until all nodes have accepted it.
    accepted: Vec<BarrierStatus>,
}

impl Caller {
    /// Whether a round with this status would leave the barrier unchanged, even if all other nodes
    /// had finished the pass.
    fn would_wait_for(&self, status: &BarrierStatus) -> bool {
        let Some(view) = self.accepted.iter().map(|of| of.view).max() else { return false };
        let best_case = |of: &BarrierStatus| match of.node == status.node {
            true => status.clone(),
            false => BarrierStatus { finished: of.requested, view, ..of.clone() },
        };
        let round: Vec<BarrierStatus> = self.accepted.iter().map(best_case).collect();
        let mut trial = self.barrier.clone();
        !trial.observe(&round) && trial == self.barrier
    }
}

impl World {
    /// Lists the polls of the running barriers, and the first poll of a new one.
    pub(crate) fn list_polls(&self, actions: &mut Vec<Action>) {
        let may_begin = self.left(Budget::Barrier) > 0 && self.acknowledged().next().is_some();
        let new = may_begin.then(|| self.new_caller());
        for (caller, number) in self.callers.iter().chain(&new).zip(0..) {
            let is_open = |node: &&NodeId| caller.round.iter().all(|status| status.node != **node);
            for at in caller.nodes.iter().filter(is_open).map(|node| self.setup.index(*node)) {
                let poll = |fails| Action::Poll { caller: number, node: at as u8, fails };
                let status = self.barrier_status(at);
                let is_postponed =
                    |status| self.reduces(Reduction::WaitingPolls) && caller.would_wait_for(status);
                if status.as_ref().is_some_and(|status| !is_postponed(status)) {
                    actions.push(poll(false));
                }
                if self.left(Budget::Repoll) > 0
                    && (status.is_none() || self.left(Budget::Drop) > 0)
                {
                    actions.push(poll(true));
                }
            }
        }
    }

    fn new_caller(&self) -> Caller {
        Caller {
            barrier: Barrier::default(),
            earlier: self.acknowledged().fold(0, |ops, write| ops | write.op.bit()),
            nodes: self.survey(),
            round: Vec::new(),
            accepted: Vec::new(),
        }
    }

    fn survey(&self) -> Vec<NodeId> {
        self.setup.nodes.iter().copied().filter(|node| self.newest().lists(*node)).collect()
    }

    /// Returns a node's status, or `None` if it is down or has no view.
    fn barrier_status(&self, at: usize) -> Option<BarrierStatus> {
        self.hosts[at].replica.as_ref()?.barrier_status()
    }

    /// Describes an enabled poll: `barrier 1 asks n2 to push hints and sync`.
    pub(crate) fn poll_line(&self, number: u8, at: u8, fails: bool) -> String {
        let caller = self.callers.get(usize::from(number));
        let barrier = caller.map(|caller| caller.barrier.clone()).unwrap_or_default();
        let node = self.node(at);
        let what = match barrier.request() {
            Some(scope) => format!("asks {node} to push {scope} and sync"),
            None => format!("reads the status of {node}"),
        };
        format!(
            "barrier {} {what}{}",
            number + 1,
            if fails { ", and gets no response" } else { "" }
        )
    }

    /// Lets a caller poll a node. The number after the last caller's begins a new barrier. If
    /// the poll `fails` at a serving node, it takes effect and its response is lost.
    pub(crate) fn poll(
        &mut self,
        number: usize,
        at: usize,
        fails: bool,
        observer: &mut dyn Observer,
    ) {
        let mut caller = if number < self.callers.len() {
            self.callers.make_mut().remove(number)
        } else {
            self.spend(Budget::Barrier);
            self.new_caller()
        };
        if let Some(scope) = caller.barrier.request() {
            self.finish_startup_scan(at, observer);
            self.input(at, Input::Barrier(scope), observer);
        }
        let continues = match self.barrier_status(at) {
            Some(_) if fails => {
                self.spend(Budget::Drop);
                self.maybe_poll_again(&mut caller)
            }
            Some(status) => {
                let position = caller.round.partition_point(|known| known.node < status.node);
                caller.round.insert(position, status);
                caller.round.len() < caller.nodes.len() || self.end_round(&mut caller, observer)
            }
            None => self.maybe_poll_again(&mut caller),
        };
        if continues {
            self.callers.make_mut().insert(number, caller);
        }
    }

    /// Completes a node's search for corrupt records, before which it ignores barriers, unless
    /// there is something to find.
    fn finish_startup_scan(&mut self, at: usize, observer: &mut dyn Observer) {
        let is_pending = |host: &Host| {
            host.replica.as_ref().is_some_and(|replica| replica.is_scanning_for_corruption())
                && host.timers.contains(&Timer::Recover)
                && host.disk.is_intact()
        };
        while self.reduces(Reduction::StartupScan) && is_pending(&self.hosts[at]) {
            self.input(at, Input::Timeout(Timer::Recover), observer);
        }
    }

    /// Gives a complete round to the barrier, and returns whether the caller goes on polling.
    fn end_round(&mut self, caller: &mut Caller, observer: &mut dyn Observer) -> bool {
        let before = caller.barrier.clone();
        let round = std::mem::take(&mut caller.round);
        if caller.barrier.observe(&round) {
            self.check_barrier(caller.earlier, round[0].view, observer);
            return false;
        }
        if before.has_begun() && !caller.barrier.has_begun() {
            observer.note(Witness::BarrierRestarted);
        }
        match (before.request(), caller.barrier.request()) {
            (_, Some(_)) => caller.accepted.clear(),
            (Some(_), None) => caller.accepted = round,
            (None, None) => {}
        }
        let has_advanced = caller.barrier.has_begun() && caller.barrier != before;
        has_advanced || self.maybe_poll_again(caller)
    }

    /// Discards a round that did not advance the barrier. Returns `false` if the `repoll` budget is
    /// spent, which stands for the caller's timeout.
    fn maybe_poll_again(&mut self, caller: &mut Caller) -> bool {
        caller.round.clear();
        caller.nodes = self.survey();
        self.left.spend(Budget::Repoll)
    }

    /// Checks a barrier that has completed in the epoch of `view`: every owner has the `earlier`
    /// writes on its disk.
    ///
    /// After its last poll an owner may have lost its disk or adopted another layout, and it may
    /// not have detected a corrupt record yet. Those owners are excused, and so are the writes that
    /// have lost W disks.
    pub(crate) fn check_barrier(
        &mut self,
        earlier: u64,
        view: ViewId,
        observer: &mut dyn Observer,
    ) {
        observer.note(Witness::BarrierCompleted);
        let writes = self
            .acknowledged()
            .filter(|write| earlier & write.op.bit() != 0 && self.disks_left(write) > 0);
        let mut copies = writes.flat_map(|write| (0..self.hosts.len()).map(|at| (write.op, at)));
        let missing = copies.find(|&(op, at)| {
            let key = self.record_key(op);
            let host = &self.hosts[at];
            let saved = host.saved_view.map(|number| self.view(number));
            let is_owner = saved.is_some_and(|saved| {
                saved.id().epoch() == view.epoch() && self.setup.owns_in(at, saved, key)
            });
            if !is_owner || !host.disk.durable_cell(key).is_none_or(Cell::is_intact) {
                return false;
            }
            observer.exercise(Property::BarriersCoverEarlierWrites.into());
            !self.has_applied(at, op)
        });
        drop(copies);
        if let Some((op, at)) = missing {
            let owner = self.setup.nodes[at];
            let why = format!("The barrier completes although the disk of {owner} lacks {op}.");
            self.ghost.make_mut().violate(Property::BarriersCoverEarlierWrites, why);
        }
    }
}
