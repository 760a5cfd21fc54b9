//! The node's identity in handshakes, with the runs of its store and the last known runs of its
//! peers, which detect rolled-back and duplicated stores (rule I3).

use std::sync::{
    Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
    atomic::{AtomicU64, Ordering},
};

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
    layout::LayoutHash,
    membership::{Claim, Past, Run, Sighting, Sightings, Testimony, judge},
    rules::Rules,
};
use cartwheel_rpc::{
    handshake::{Answer, Hello, Kind},
    tls::Tls,
};

/// A node's identity, as every handshake tells it.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The cluster; others are refused.
    pub(crate) cluster: ClusterId,
    /// The node's id.
    pub(crate) node: NodeId,
    /// The node's address, as layouts list it.
    pub(crate) address: Arc<str>,
    /// The formats that the node speaks.
    pub(crate) formats: Formats,
    /// The first layout, if a cluster file describes it: peers whose file describes another are
    /// refused. A node that joined by a seed has none.
    pub(crate) layout: Option<LayoutHash>,
    /// The runs of the node's store, and those that are known of others.
    pub(crate) runs: Arc<Runs>,
    /// The node's certificate; without one everybody may do everything.
    pub(crate) tls: Option<Tls>,
}

impl Identity {
    /// The hello with which the node dials peers now.
    pub(crate) fn hello(&self) -> Hello {
        let Self { node, address, .. } = self;
        let address = address.to_string();
        let past = self.runs.past();
        self.hello_as(Kind::Peer { node: *node, address, past })
    }

    /// The question that the node sends before it runs.
    pub(crate) fn inquiry(&self) -> Hello {
        let Self { node, address, .. } = self;
        let address = address.to_string();
        let past = self.runs.past();
        self.hello_as(Kind::Inquiry { node: *node, address, past })
    }

    fn hello_as(&self, kind: Kind) -> Hello {
        let Self { cluster, formats, layout, .. } = self;
        Hello { kind, cluster: Some(*cluster), formats: *formats, layout: *layout }
    }

    /// The answer to the inquiry of a node.
    pub(crate) fn testify(&self, of: NodeId, waits: bool) -> Answer {
        let run = self.runs.past().last();
        let from = Sighting { node: self.node, run, address: self.address.clone() };
        Answer::Testimony(self.cluster, Testimony { from, waits, knows: self.runs.last(of) })
    }
}

/// Runs that this node lists of its own, and remembers of others.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// Runs of this node's store, this one included.
    past: Past,
    /// Durable commits of the store, as far as others have been told.
    commits: AtomicU64,
    known: RwLock<Sightings>,
    rules: Rules,
}

impl Runs {
    pub(crate) fn new(past: Past, known: Sightings, rules: Rules) -> Self {
        let commits = AtomicU64::new(past.last().commits);
        Self { past, commits, known: RwLock::new(known), rules }
    }

    /// Runs of this node's store, with the present number of commits.
    pub(crate) fn past(&self) -> Past {
        self.past.as_far_as(self.commits.load(Ordering::Relaxed))
    }

    /// Whether this node's store has, by now, all that is known of one of its runs.
    pub(crate) fn holds(&self, known: &Run) -> bool {
        self.past().holds(known, self.rules)
    }

    /// Notes how many commits are durable. Call it before anybody is told.
    pub(crate) fn set_commits(&self, commits: u64) {
        self.commits.fetch_max(commits, Ordering::Relaxed);
    }

    /// Decides whether `node`, of which these are the runs, may serve.
    pub(crate) fn judge(&self, node: NodeId, past: &Past, heard: &[Testimony]) -> Claim {
        judge(node, past, heard, self.rules)
    }

    /// These runs with another past of this node's store.
    pub(crate) fn with_past(&self, past: Past) -> Self {
        Self::new(past, self.read().clone(), self.rules)
    }

    /// Last known run of another node.
    pub(crate) fn last(&self, node: NodeId) -> Option<Sighting> {
        self.read().last(node).cloned()
    }

    /// All last known runs of other nodes.
    pub(crate) fn known(&self) -> Vec<Sighting> {
        self.read().iter().cloned().collect()
    }

    /// Notes runs that gossip tells of.
    pub(crate) fn learn(&self, sightings: impl Iterator<Item = Sighting>) {
        let mut known = self.write();
        sightings.for_each(|sighting| known.learn(sighting));
    }

    /// Takes the run in which a peer dials, unless its store lacks the last one that is known.
    pub(crate) fn take(&self, node: NodeId, address: &str, past: &Past) -> Result<(), Sighting> {
        self.write().take(node, address, past, self.rules)
    }

    /// Whether a newer run of the node is known than this one.
    pub(crate) fn is_outdated(&self, node: NodeId, run: &Run) -> bool {
        self.read().is_outdated(node, run)
    }

    fn read(&self) -> RwLockReadGuard<'_, Sightings> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Sightings> {
        self.known.write().unwrap_or_else(PoisonError::into_inner)
    }
}
