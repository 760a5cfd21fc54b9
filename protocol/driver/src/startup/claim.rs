//! Identity claim: before a store serves again, the node asks its peers whether another process
//! runs with the same node id, and whether the store was rolled back (rule I3).
//!
//! Meanwhile the node responds to identity queries, so that nodes which start together can check
//! each other, and refuses all other connections. Peers that do not respond in time are ignored, so
//! an isolated node still starts.
//!
//! A node that has left its cluster can rejoin only with a new id. It first asks its seeds whether
//! it may erase its store.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use cartwheel_protocol::{
    id::{ClusterId, Incarnation, NodeId},
    membership::{
        Claim, IdentityResponse, IncarnationHistory, LastSeenIncarnation, LastSeenIncarnations,
        PersistentState, judge,
    },
};

use super::{
    Advice, Answer, Caller, Decision, Env, Exit, Input, Lookup, Predecessor, Question, Reply,
    Roster, Task, unexpected,
};

/// Retry delay while another process is using this node's id.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A store that has served a cluster.
#[derive(Clone, Debug)]
pub struct BoundStore {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its node's id.
    pub node: NodeId,
    /// Its node's name.
    pub name: String,
    /// The address that the node will advertise.
    pub address: Arc<str>,
    /// Its incarnations, including the one about to start.
    pub past: IncarnationHistory,
    /// The last seen incarnations of its peers.
    pub known: LastSeenIncarnations,
    /// Its membership state, unless it has yet to receive a view.
    pub saved: Option<Arc<PersistentState>>,
    /// Whether its node [has left](has_left), and it holds no record. A node with records starts
    /// under its old id.
    pub is_drained: bool,
}

/// Returns whether `node` was a member, and is none in the view that it has `saved`.
pub fn has_left(node: NodeId, saved: &PersistentState) -> bool {
    saved.was_member && !saved.view.is_member(node)
}

/// A starting node that must verify its identity before it serves.
#[derive(Clone, Debug)]
pub(super) struct Claimant {
    store: BoundStore,
    /// Whether the current task asks the seeds whether the store may be erased.
    asks_to_rejoin: bool,
    /// The addresses to query: seeds, members, former peers, and this node's previous addresses.
    addresses: BTreeSet<String>,
    /// The addresses that have been queried in this attempt.
    asked: BTreeSet<String>,
    /// Their responses.
    responses: Vec<IdentityResponse>,
    /// The other process of this node that was logged last.
    logged: Option<Incarnation>,
}

impl Claimant {
    pub(super) fn new(store: BoundStore) -> Self {
        let layouts = store.saved.iter().flat_map(|saved| saved.view.layouts());
        let members = layouts.flat_map(|layout| layout.members()).map(|member| &member.address);
        let peers = members.chain(store.known.iter().map(|known| &known.address));
        Self {
            addresses: peers.map(ToString::to_string).collect(),
            store,
            asks_to_rejoin: false,
            asked: BTreeSet::new(),
            responses: Vec::new(),
            logged: None,
        }
    }

    /// Handles an input. Returns the incarnation that the store lacks, once it is found behind.
    pub(super) fn step(&mut self, input: Input, env: &mut Env<'_>) -> Option<LastSeenIncarnation> {
        match input {
            Input::Begin => {
                self.addresses.extend(env.config.seeds.iter().cloned());
                env.begin(Task::Resolve(self.addresses.iter().cloned().collect()));
            }
            Input::Resolved(lookups) => self.resolved(lookups, env),
            Input::Answers(answers) if self.asks_to_rejoin => self.maybe_rejoin(answers, env),
            Input::Answers(answers) => return self.queried(answers, env),
            Input::Timeout => self.begin_attempt(env),
            Input::Call { call, caller } => env.reply(call, self.answer(&caller)),
            Input::Displaced => env.decide(Decision::Exit(Exit::Displaced)),
            Input::Planned(_) | Input::Successor(_) => unexpected(&input),
        }
        None
    }

    /// Identifies the store, for its replacement.
    pub(super) fn as_predecessor(&self) -> Predecessor {
        let BoundStore { cluster, node, name, .. } = &self.store;
        Predecessor { name: name.clone(), known: Some((*cluster, *node)) }
    }

    /// Responds to identity queries and refuses all other calls.
    fn answer(&self, caller: &Caller) -> Reply {
        let BoundStore { cluster, node: me, .. } = self.store;
        match caller {
            Caller::Member { cluster: theirs, node, asks_identity: true, .. }
                if *theirs == cluster =>
            {
                let address = self.store.address.clone();
                let from = LastSeenIncarnation { node: me, run: self.store.past.last(), address };
                let knows = self.store.known.last(*node).cloned();
                Reply::Identity(cluster, IdentityResponse { from, waits: true, knows })
            }
            Caller::Init { .. } => Reply::HasCluster { cluster, node: me },
            Caller::Member { .. } | Caller::Prober { .. } | Caller::Client => Reply::NotServing(me),
        }
    }

    /// Adds every address of the seeds. Names are resolved before any query, so that a slow DNS
    /// server does not hide a peer.
    fn resolved(&mut self, lookups: Vec<Lookup>, env: &mut Env<'_>) {
        let mut of_seeds = Vec::new();
        for lookup in lookups {
            if let Lookup { name, found: Err(why) } = &lookup {
                env.warn(format!("starting without {name}, because its DNS lookup failed: {why}"));
            }
            if env.config.seeds.contains(&lookup.name) {
                of_seeds.extend(lookup.into_addresses());
            }
        }
        self.addresses.extend(of_seeds.iter().cloned());

        self.asks_to_rejoin = self.store.is_drained && env.config.joins && env.config.can_replace();
        if self.asks_to_rejoin {
            env.ask(Question::Roster(Some(self.store.cluster)), of_seeds);
        } else {
            self.begin_attempt(env);
        }
    }

    /// Erases the store if a seed allows that. Otherwise the node starts under its old id.
    fn maybe_rejoin(&mut self, answers: Vec<(String, Answer)>, env: &mut Env<'_>) {
        self.asks_to_rejoin = false;
        for (seed, answer) in answers {
            if let Err(why) = answer.into_roster().and_then(|roster| self.may_rejoin(&roster)) {
                env.warn(format!("this node has left and cannot rejoin yet ({seed}: {why})"));
                continue;
            }
            env.info(format!("{} has left the cluster; joining as a new node", self.store.node));
            return env.decide(Decision::Erase(self.store.cluster));
        }
        self.begin_attempt(env);
    }

    /// Checks that the cluster has forgotten this node, and that its name is free. A new node would
    /// replace a member of the same name once that member is suspected.
    fn may_rejoin(&self, roster: &Roster) -> Result<(), String> {
        let BoundStore { node, name, saved, .. } = &self.store;
        let layout = saved.as_ref().map_or(0, |saved| saved.view.layout().number());
        if roster.view.as_ref().is_none_or(|view| view.layout < layout) {
            return Err(format!("the seed does not have layout {layout} yet"));
        }
        if roster.drains(*node) {
            return Err("it is still listed as draining".to_owned());
        }
        if roster.members().any(|row| row.name == *name) {
            return Err(format!("a member is named {name}"));
        }
        Ok(())
    }

    fn begin_attempt(&mut self, env: &mut Env<'_>) {
        self.asked.clear();
        self.responses.clear();
        self.query(env);
    }

    /// Queries the addresses that this attempt has not asked yet.
    fn query(&mut self, env: &mut Env<'_>) {
        let BoundStore { cluster, node, address, past, .. } = self.store.clone();
        let question = Question::Identity { cluster, node, address: address.to_string(), past };
        env.ask(question, self.addresses.difference(&self.asked).cloned());
        self.asked.clone_from(&self.addresses);
    }

    /// Queries any further address at which a responder last saw this node, and then judges.
    fn queried(
        &mut self,
        answers: Vec<(String, Answer)>,
        env: &mut Env<'_>,
    ) -> Option<LastSeenIncarnation> {
        for (_, answer) in answers {
            if let Answer::Identity(response) = answer {
                self.addresses.extend(response.knows.iter().map(|seen| seen.address.to_string()));
                self.responses.push(response);
            }
        }
        if self.asked != self.addresses {
            self.query(env);
            return None;
        }

        match judge(self.store.node, &self.store.past, &self.responses) {
            Claim::Free => env.decide(Decision::Serve(self.store.past.clone())),
            Claim::Held(other) => {
                if self.logged.replace(other.run.incarnation) != Some(other.run.incarnation) {
                    env.wait_for(self.wait_reason(&other), Advice::StopCopy);
                }
                env.begin(Task::Sleep(RETRY_DELAY));
            }
            Claim::Behind(known) if env.config.accepts_rollback => {
                env.warn(format!("accepting rollback: the store lacks {known}"));
                let mine = self.store.past.last();
                self.store.past =
                    IncarnationHistory::begin_after(&known.run, mine.incarnation, mine.commits);
                self.begin_attempt(env);
            }
            Claim::Behind(known) => return Some(known),
        }
        None
    }

    fn wait_reason(&self, other: &LastSeenIncarnation) -> String {
        let BoundStore { node, address, .. } = &self.store;
        format!(
            "{other} is also running as node {node}; this process, at {address}, will not serve \
             until that one stops"
        )
    }
}
