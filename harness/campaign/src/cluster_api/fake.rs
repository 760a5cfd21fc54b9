//! A fake cluster for tests: one in-memory map shared by all nodes, with configurable bugs.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::{Duration, Instant},
};

use cartwheel_checker::cart::Item;
use futures::future::LocalBoxFuture;

use crate::{
    cluster_api::{
        Action, AtomicAction, Call, CallError, CallResponse, Cluster, LayoutChange, LocalCopy,
    },
    fault::{Fault, NodeNumber},
    history::Recorder,
};

/// The bugs of a fake cluster; none by default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flaws {
    /// Every n-th write is acknowledged but not stored.
    pub(crate) forgets_every: Option<u64>,
    /// Every n-th write takes effect, but its client gets no response.
    pub(crate) silent_every: Option<u64>,
    /// This node's local copy always reads as empty.
    pub(crate) empty_copy: Option<NodeNumber>,
    /// The last node, a non-owner, has a pending handoff.
    pub(crate) keeps_hints: bool,
    /// The last node, a non-owner, keeps a copy without a pending handoff.
    pub(crate) keeps: bool,
    /// This node's local copy has the same contents as the others, but a different digest.
    pub(crate) odd_copy: Option<NodeNumber>,
    /// Only the first node stores a cart until a strict read repairs it.
    pub(crate) under_replicated: bool,
    /// The first node's copy of `cart-0` is different at every read, as if repair were under way.
    pub(crate) keeps_changing: bool,
    /// This node never answers.
    pub(crate) dead: Option<NodeNumber>,
    /// This node refuses all writes.
    pub(crate) read_only: Option<NodeNumber>,
    /// Every sloppy quorum read fails.
    pub(crate) refuses_reads: bool,
    /// The cluster is another store, in which each node reads its own copy.
    pub(crate) black_box: bool,
    /// The cluster never settles.
    pub(crate) unsettled: bool,
    /// A membership change completes only after this many writes in all, or when the executor waits
    /// for the cluster to settle. Its cutover is observed only in the first case.
    pub(crate) changes_after_writes: Option<u64>,
    /// A register forgets siblings: the last write wins.
    pub(crate) last_write_wins: bool,
    /// Every compare-and-set fails without an effect.
    pub(crate) refuses_cas: bool,
}

/// The replication factor. The lowest-numbered members own every key.
const OWNERS: usize = 3;

#[derive(Clone, Debug, Default)]
struct Register {
    /// The number of writes so far.
    writes: u64,
    /// The siblings, each with the sequence number of its write.
    values: Vec<(u64, Vec<u8>)>,
}

/// An in-memory [`Cluster`] that runs in real time.
pub(crate) struct FakeCluster {
    members: RefCell<BTreeSet<NodeNumber>>,
    flaws: Flaws,
    began: Instant,
    writes: Cell<u64>,
    carts: RefCell<BTreeMap<String, BTreeMap<String, Item>>>,
    registers: RefCell<BTreeMap<String, Register>>,
    /// The keys that a strict read has repaired.
    repaired: RefCell<BTreeSet<String>>,
    pub(crate) active: RefCell<BTreeSet<usize>>,
    pub(crate) begun: Cell<usize>,
    /// Membership changes that are not completed yet.
    changing: Cell<u64>,
    changed: Cell<u64>,
    cutover: Cell<Option<Duration>>,
    pub(crate) snapshots: Cell<usize>,
    /// The number of disks lost since the cluster was last settled.
    lost: Cell<usize>,
    pub(crate) max_lost: Cell<usize>,
    /// The nodes that received requests after the second fault began.
    pub(crate) asked: RefCell<BTreeSet<NodeNumber>>,
}

impl FakeCluster {
    pub(crate) fn new(nodes: usize, flaws: Flaws) -> Self {
        Self {
            members: RefCell::new((0..nodes).map(NodeNumber).collect()),
            flaws,
            began: Instant::now(),
            writes: Cell::new(0),
            carts: RefCell::default(),
            registers: RefCell::default(),
            repaired: RefCell::default(),
            active: RefCell::default(),
            begun: Cell::new(0),
            changing: Cell::new(0),
            changed: Cell::new(0),
            cutover: Cell::new(None),
            snapshots: Cell::new(0),
            lost: Cell::new(0),
            max_lost: Cell::new(0),
            asked: RefCell::default(),
        }
    }

    fn change(&self, key: &str, cancel: &[String], add: Option<Item>) {
        let mut carts = self.carts.borrow_mut();
        let cart = carts.entry(key.to_owned()).or_default();
        cart.retain(|add_id, _| !cancel.contains(add_id));
        cart.extend(add.map(|item| (item.add_id.clone(), item)));
    }

    /// Stores a value, keeping the siblings that `context` does not cover. A context is the
    /// register's write count.
    fn put(&self, key: &str, context: Option<Vec<u8>>, value: Vec<u8>) {
        let mut registers = self.registers.borrow_mut();
        let register = registers.entry(key.to_owned()).or_default();
        let seen = context.map_or(0, |bytes| u64::from(bytes[0]) << 8 | u64::from(bytes[1]));
        register.writes += 1;
        let last_write_wins = self.flaws.last_write_wins;
        register.values.retain(|(written, _)| *written > seen && !last_write_wins);
        register.values.push((register.writes, value));
    }

    /// Executes an atomic operation on a register.
    fn atomic(&self, key: &str, action: AtomicAction) -> Result<CallResponse, CallError> {
        let mut registers = self.registers.borrow_mut();
        let values = &mut registers.entry(key.to_owned()).or_default().values;
        let current = values.first().map(|(_, value)| &value[..]);
        if action == AtomicAction::Read {
            return AtomicAction::decode(current).map(CallResponse::Value);
        }
        if self.flaws.refuses_cas && matches!(action, AtomicAction::Cas { .. }) {
            return Err(CallError::new(true, "refused"));
        }
        let Some(new) = action.new_value(current) else { return Ok(CallResponse::ConditionFailed) };
        self.writes.set(self.writes.get() + 1);
        if !self.is_every(self.flaws.forgets_every) {
            *values = vec![(0, new)];
        }
        if self.is_every(self.flaws.silent_every) {
            return Err(CallError::new(false, "silence"));
        }
        Ok(CallResponse::Written)
    }

    /// Returns the metadata of a local read that returned `shown`.
    fn local_copy(&self, call: &Call, shown: impl Debug) -> LocalCopy {
        let odd = self.flaws.odd_copy.is_some() && call.node == self.flaws.odd_copy;
        let last = call.node.is_some() && call.node == self.members.borrow().last().copied();
        let is_first = call.key == "cart-0" && call.node == Some(NodeNumber(0));
        let version = (self.flaws.keeps_changing && is_first).then(|| self.now());
        LocalCopy {
            digest: format!("{shown:?}{version:?}{}", if odd { " and more" } else { "" }),
            is_stored: self.is_owner(call) || (last && self.flaws.keeps),
            hint_targets: u8::from(last && self.flaws.keeps_hints),
        }
    }

    /// Whether the call's node is an owner that already stores the key.
    fn is_owner(&self, call: &Call) -> bool {
        let late = self.flaws.under_replicated && !self.repaired.borrow().contains(&call.key);
        let members = self.members.borrow();
        let mut owners = members.iter().take(if late { 1 } else { OWNERS });
        owners.any(|owner| call.node == Some(*owner))
    }

    fn refuses(&self, call: &Call) -> bool {
        let is_at = |node: Option<NodeNumber>| call.only && node.is_some() && call.node == node;
        let is_refused = match call.action {
            Action::Read => self.flaws.refuses_reads && !call.strict,
            Action::ReadLocal | Action::Atomic(AtomicAction::Read) => false,
            Action::Change { .. } | Action::Put { .. } | Action::Atomic(_) => {
                is_at(self.flaws.read_only)
            }
        };
        is_refused || is_at(self.flaws.dead)
    }

    fn is_every(&self, every: Option<u64>) -> bool {
        every.is_some_and(|every| self.writes.get().is_multiple_of(every))
    }
}

impl Cluster for FakeCluster {
    /// The leader changes with every fault.
    fn leader(&self) -> LocalBoxFuture<'_, Option<NodeNumber>> {
        Box::pin(async { self.members().get(self.begun.get()).copied() })
    }

    fn members(&self) -> Vec<NodeNumber> {
        self.members.borrow().iter().copied().collect()
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn sleep_until(&self, at: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(at.saturating_sub(self.now())))
    }

    fn clients_clock_ms(&self) -> i64 {
        0
    }

    fn call(&self, call: Call) -> LocalBoxFuture<'_, Result<CallResponse, CallError>> {
        Box::pin(async move {
            // Let other clients run between the read and the write of a read-modify-write.
            tokio::task::yield_now().await;
            if self.refuses(&call) {
                return Err(CallError::new(true, "refused"));
            }
            let local = matches!(call.action, Action::ReadLocal);
            if self.begun.get() > 1 {
                self.asked.borrow_mut().extend(call.node);
            }
            if matches!(call.action, Action::Read) && call.strict {
                self.repaired.borrow_mut().insert(call.key.clone());
            }
            let empty = self.flaws.empty_copy.is_some() && call.node == self.flaws.empty_copy;
            let empty =
                if local { empty || !self.is_owner(&call) } else { empty && self.flaws.black_box };
            match call.action {
                Action::Read | Action::ReadLocal if call.bucket == crate::workload::CART_BUCKET => {
                    let carts = self.carts.borrow();
                    let cart = carts.get(&call.key).filter(|_| !empty);
                    let items: Vec<Item> =
                        cart.map(|cart| cart.values().cloned().collect()).unwrap_or_default();
                    let copy = local.then(|| self.local_copy(&call, &items));
                    Ok(CallResponse::stored_cart(items, copy))
                }
                Action::Read | Action::ReadLocal => {
                    let registers = self.registers.borrow();
                    let register = registers.get(&call.key).filter(|_| !empty);
                    let Register { writes, values } = register.cloned().unwrap_or_default();
                    let values: Vec<_> = values.into_iter().map(|(_, value)| value).collect();
                    let context = Some(vec![(writes >> 8) as u8, writes as u8]);
                    let copy = local.then(|| self.local_copy(&call, &values));
                    Ok(CallResponse::Register { values, context, copy })
                }
                Action::Atomic(action) => self.atomic(&call.key, action),
                write @ (Action::Change { .. } | Action::Put { .. }) => {
                    self.writes.set(self.writes.get() + 1);
                    if self.is_every(self.flaws.forgets_every) {
                        return Ok(CallResponse::Written);
                    }
                    match write {
                        Action::Change { cancel, add } => self.change(&call.key, &cancel, add),
                        Action::Put { context, value } => self.put(&call.key, context, value),
                        Action::Read | Action::ReadLocal | Action::Atomic(_) => {}
                    }
                    if self.is_every(self.flaws.silent_every) {
                        return Err(CallError::new(false, "silence"));
                    }
                    Ok(CallResponse::Written)
                }
            }
        })
    }

    fn begin<'a>(
        &'a self,
        id: usize,
        fault: &'a Fault,
    ) -> LocalBoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move {
            self.begun.set(self.begun.get() + 1);
            let cost = fault.cost();
            self.changing.set(self.changing.get() + u64::from(cost.is_permanent));
            self.lost.set(self.lost.get() + cost.disks);
            self.max_lost.set(self.max_lost.get().max(self.lost.get()));
            let mut members = self.members.borrow_mut();
            members.extend(cost.joins);
            members.retain(|node| cost.leaves != Some(*node));
            Ok(self.active.borrow_mut().insert(id))
        })
    }

    fn end(&self, id: usize) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.active.borrow_mut().remove(&id);
            Ok(())
        })
    }

    fn poll(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            match self.flaws.changes_after_writes {
                Some(writes) if self.writes.get() < writes => return Ok(()),
                Some(_) if self.changing.get() > 0 => self.cutover.set(Some(self.now())),
                _ => {}
            }
            let never = self.flaws.unsettled;
            self.changed.set(self.changed.get() + self.changing.take() * u64::from(!never));
            Ok(())
        })
    }

    fn unsettled<'a>(
        &'a self,
        _timeout: Duration,
        _tell: &'a mut dyn FnMut(&[String]),
    ) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            if self.flaws.changes_after_writes.is_some() {
                self.changing.set(0);
            }
            if self.changing.get() > 0 || self.flaws.unsettled {
                return vec!["a change is in progress".to_owned()];
            }
            self.lost.set(0);
            Vec::new()
        })
    }

    fn completed(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::from([("changes-completed", self.changed.get())])
    }

    fn heal(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.active.borrow_mut().clear();
            Ok(())
        })
    }

    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move { Ok(()) })
    }

    fn owners<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Vec<NodeNumber>>> {
        let count = if self.flaws.black_box { usize::MAX } else { OWNERS };
        Box::pin(async move { Ok(self.members.borrow().iter().copied().take(count).collect()) })
    }

    fn is_changing(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(async { self.changing.get() > 0 })
    }

    fn layout_changes(&self) -> Option<Vec<LayoutChange>> {
        self.flaws.changes_after_writes?;
        let cutover = self.cutover.get();
        Some(vec![LayoutChange { cutover, ended: cutover }; self.begun.get()])
    }

    fn is_audited(&self) -> bool {
        self.flaws.changes_after_writes.is_some()
    }

    fn snapshot<'a>(&'a self, _: &'a Recorder) -> LocalBoxFuture<'a, ()> {
        Box::pin(async { self.snapshots.set(self.snapshots.get() + 1) })
    }

    fn is_black_box(&self) -> bool {
        self.flaws.black_box
    }

    fn unexpected_errors(&self) -> Vec<String> {
        Vec::new()
    }
}
