//! Identity claim: before an existing store serves again, the node asks its peers whether another
//! process runs with the same node id, and whether the store was rolled back (rule I3).
//!
//! Meanwhile the node answers the same inquiry from others, so that nodes which start together can
//! check each other, and refuses all other connections. Peers that do not respond in time are
//! ignored, so an isolated node still starts.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    id::Incarnation,
    membership::{Claim, Past, Run, Saved, Sighting, Testimony},
    rules::Rules,
};
use cartwheel_rpc::{
    connect::inquire,
    handshake::{Answer, Hello, Kind, Refused},
};
use futures::{
    FutureExt,
    future::{join_all, ready},
};
use tokio::time::sleep;

use super::listeners::{Listeners, answer_handshakes};
use crate::{
    committer::durable_commits,
    config::NodeConfig,
    engine::{Engine, EngineError},
    error::NodeError,
    server::http::Pages,
    store::{
        Store,
        metadata::{read_known_runs, read_own_runs, write_own_runs},
    },
    transport::{Identity, Runs},
};

/// Time within which the others must answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a waiting node asks again.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// Interval at which a waiting node logs again that it waits.
const LOG_EVERY: Duration = Duration::from_secs(30);

/// Runs that a store lists of its own and remembers of other nodes, before its next run begins.
pub(crate) struct StoredRuns {
    /// Own runs, each with the address on which it listened.
    own: Vec<Sighting>,
    known: Vec<Sighting>,
    commits: u64,
}

impl StoredRuns {
    pub(crate) fn read(engine: &dyn Engine) -> Result<Self, EngineError> {
        let own = read_own_runs(engine)?;
        let known = read_known_runs(engine)?;
        Ok(Self { own, known, commits: durable_commits(engine)? })
    }

    /// Address on which the last run listened.
    pub(crate) fn listened(&self) -> Option<&str> {
        self.own.last().map(|run| &*run.address)
    }

    /// Runs as they are once this one begins.
    pub(crate) fn runs(&self, incarnation: Incarnation, rules: Rules) -> Runs {
        let past = Past::new(self.own.iter().map(|own| own.run).collect()).unwrap_or_default();
        let known = self.known.iter().cloned().collect();
        Runs::new(past.begin(incarnation, self.commits), known, rules)
    }

    /// Addresses at which somebody may know the node, or be it: those of all members, and those
    /// that are remembered.
    pub(crate) fn addresses(&self, saved: Option<&Saved>) -> BTreeSet<Arc<str>> {
        let listed = saved.iter().flat_map(|saved| saved.view.layouts());
        let members = listed.flat_map(|layout| layout.members()).map(|member| &member.address);
        members.chain(self.known.iter().map(|known| &known.address)).cloned().collect()
    }
}

/// Node that wants to run.
pub(crate) struct Claimant {
    /// Identity that it will have; its runs include the one that is to begin.
    identity: Identity,
    /// Addresses at which others may answer: seeds, members, and where the node itself was.
    addresses: BTreeSet<Arc<str>>,
    /// Whether an operator accepts that the store lacks what others remember.
    accepts_loss: bool,
}

impl Claimant {
    /// Others may answer at `addresses`, and at the seeds.
    pub(crate) fn new(
        identity: Identity,
        config: &NodeConfig,
        mut addresses: BTreeSet<Arc<str>>,
    ) -> Self {
        addresses.extend(config.seed.iter().map(|seed| seed.as_str().into()));
        Self { identity, addresses, accepts_loss: config.accept_rollback }
    }

    /// Waits until the node may run, and has its store list the new run. Nobody knows a store that
    /// has never served.
    ///
    /// # Errors
    /// [`NodeError::Behind`], and the engine's.
    pub(crate) async fn claim(
        mut self,
        store: &Store,
        listeners: &Listeners,
    ) -> Result<Identity, NodeError> {
        let mut identity = self.identity.clone();
        if store.has_served {
            let asked = identity.clone();
            let decide = Arc::new(move |hello: Hello| ready(answer(&asked, &hello)).boxed());
            let past = tokio::select! {
                free = self.ask_until_free(&listeners.pages) => free?,
                never = answer_handshakes(listeners, decide) => match never {},
            };
            identity.runs = Arc::new(identity.runs.with_past(past));
        }
        let address: Arc<str> = listeners.address.to_string().into();
        let own = |run: &Run| Sighting { node: identity.node, run: *run, address: address.clone() };
        let runs: Vec<Sighting> = identity.runs.past().runs().iter().map(own).collect();
        write_own_runs(store.engine.as_ref(), &runs)?;
        Ok(identity)
    }

    async fn ask_until_free(&mut self, pages: &Pages) -> Result<Past, NodeError> {
        let node = self.identity.node;
        let mut past = self.identity.runs.past();
        let mut logged: Option<Instant> = None;
        loop {
            let heard = self.ask_all().await;
            match self.identity.runs.judge(node, &past, &heard) {
                Claim::Free => return Ok(past),
                Claim::Held(other) => {
                    if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                        let why = wait_reason(&self.identity, &other);
                        tracing::warn!("{why}");
                        pages.wait_for(why);
                        logged = Some(Instant::now());
                    }
                    sleep(ASK_EVERY).await;
                }
                Claim::Behind(known) if self.accepts_loss => {
                    tracing::warn!(%known, "the store lacks this run, and its loss is accepted");
                    let mine = past.last();
                    past = Past::begin_after(&known.run, mine.incarnation, mine.commits);
                }
                Claim::Behind(known) => return Err(NodeError::Behind { node, known }),
            }
        }
    }

    /// Asks at all places, and where those who answer have last seen this node.
    async fn ask_all(&mut self) -> Vec<Testimony> {
        let mut heard: Vec<Testimony> = Vec::new();
        let mut asked = BTreeSet::new();
        loop {
            let known =
                heard.iter().filter_map(|other| Some(other.knows.as_ref()?.address.clone()));
            self.addresses.extend(known);
            let new: Vec<Arc<str>> = self.addresses.difference(&asked).cloned().collect();
            if new.is_empty() {
                return heard;
            }
            let inquiry = self.identity.inquiry();
            let tls = self.identity.tls.as_ref();
            let ask = |target| inquire(target, &inquiry, tls, RESPONSE_TIMEOUT);
            let answers = join_all(new.iter().map(|target| ask(target))).await;
            for (target, answer) in new.iter().zip(answers) {
                match answer {
                    Ok(testimony) => heard.push(testimony),
                    Err(why) => tracing::debug!(%target, %why, "nobody to ask"),
                }
            }
            asked.extend(new);
        }
    }
}

fn wait_reason(identity: &Identity, other: &Sighting) -> String {
    let Identity { node, address, .. } = identity;
    format!(
        "{other} is also running as node {node}; this process, at {address}, will not serve until \
         that one stops. If one store is a copy of the other, stop that node and restart it with \
         an empty data directory"
    )
}

/// Answers inquiries, and refuses everybody else.
fn answer(identity: &Identity, hello: &Hello) -> Answer {
    match &hello.kind {
        Kind::Inquiry { node, .. } if hello.cluster == Some(identity.cluster) => {
            identity.testify(*node, true)
        }
        Kind::Bootstrap { .. } => {
            let Identity { cluster, node, .. } = *identity;
            Answer::Refused(Refused::HasCluster { cluster, node })
        }
        Kind::Inquiry { .. } | Kind::Peer { .. } | Kind::Client => {
            Answer::Refused(Refused::NotServing(identity.node))
        }
    }
}
