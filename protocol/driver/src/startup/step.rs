//! The inputs and effects of [`Startup`](super::Startup).

use std::time::Duration;

use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::{
        IdentityResponse, IncarnationHistory, LastSeenIncarnation, StagedChange,
        bootstrap::{BootstrapId, NewCluster, WaitingNode},
    },
    ring::Layout,
};

use super::{Advice, FirstLayout, Objection, Roster, Successor};

/// An event that a starting node handles.
#[derive(Clone, Debug)]
pub enum Input {
    /// The store has been opened.
    Begin,
    /// [`Task::Sleep`] has ended.
    Timeout,
    /// The result of [`Task::Resolve`], in the order of its names.
    Resolved(Vec<Lookup>),
    /// The result of [`Task::Ask`]: each address with its answer, in order.
    Answers(Vec<(String, Answer)>),
    /// The result of [`Task::Plan`].
    Planned(Result<Layout, Objection>),
    /// The result of [`Decision::ChooseSuccessor`].
    Successor(Successor),
    /// Somebody has connected. Each call gets one [`Effect::Reply`], unless it bootstraps the
    /// cluster. Calls may still be passed after [`Decision::Bind`] and [`Decision::Serve`].
    Call {
        /// A number that identifies the call.
        call: u64,
        /// Who has connected, and why.
        caller: Caller,
    },
    /// Another store has taken the path of the data directory (rule R2).
    Displaced,
}

/// What the caller must do, in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Begins a task, and abandons the current one. Its result is an [`Input`].
    Begin(Task),
    /// Answers a call, and closes its connection.
    Reply {
        /// The number of the call.
        call: u64,
        /// The answer.
        reply: Reply,
    },
    /// Logs an event.
    Info(String),
    /// Logs a problem.
    Warn(String),
    /// Logs a problem that only an operator may be able to solve.
    Advise {
        /// Why the node cannot serve yet.
        why: String,
        /// What to log after that.
        advice: Advice,
    },
    /// Sets the reason for waiting that health checks show.
    Status(String),
    /// Ends the current task, and acts on the store. It is the last effect of its step.
    Decide(Decision),
}

/// Work that takes time. At most one task runs at once.
#[derive(Clone, Debug)]
pub enum Task {
    /// Waits.
    Sleep(Duration),
    /// Looks up these `host:port` names.
    Resolve(Vec<String>),
    /// Asks all addresses concurrently, each with a timeout.
    Ask {
        /// What to ask.
        question: Question,
        /// Whom to ask.
        addresses: Vec<String>,
    },
    /// Computes layout 1, which takes seconds for a large cluster.
    Plan(FirstLayout),
}

/// The lookup of one name.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The name that was looked up.
    pub name: String,
    /// The addresses at which to look for its nodes, or the resolver's error.
    pub found: Result<Vec<String>, String>,
}

/// A question for another node.
#[derive(Clone, Debug)]
pub enum Question {
    /// Asks which cluster the node has. The answer is [`Answer::Serves`] or [`Answer::Waits`].
    Probe {
        /// The asking node's address.
        address: String,
        /// Whether the asking node is about to bootstrap, and so needs the other's contacts.
        is_survey: bool,
    },
    /// Asks for the node's [`Roster`]. With a cluster, a node of any other must refuse.
    Roster(Option<ClusterId>),
    /// Asks what the node knows of the asking node's incarnations.
    Identity {
        /// The asking node's cluster.
        cluster: ClusterId,
        /// Its id.
        node: NodeId,
        /// Its address.
        address: String,
        /// Its store's incarnations, including the one about to start.
        past: IncarnationHistory,
    },
    /// Stages these changes, each with its id, or none of them.
    Stage {
        /// The cluster to which the node must belong.
        cluster: ClusterId,
        /// The changes.
        changes: Vec<(u128, StagedChange)>,
    },
}

/// What came of a [`Question`] at one address.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The node serves a cluster.
    Serves {
        /// Its cluster.
        cluster: ClusterId,
        /// Its id.
        node: NodeId,
    },
    /// The node waits for a cluster.
    Waits(Box<WaitingNode>),
    /// The node's knowledge of its cluster.
    Roster(Roster),
    /// The node's knowledge of the asking one.
    Identity(IdentityResponse),
    /// The changes are staged.
    Staged,
    /// A connection was accepted, but the handshake or the request was refused, failed or timed
    /// out. A node may be there, and may have a cluster.
    Failed {
        /// The node's cluster, if the handshake has succeeded.
        cluster: Option<ClusterId>,
        /// The error.
        why: String,
    },
    /// A node has responded to a probe, but one side has rejected the other, for this reason.
    Refused(String),
    /// The name did not resolve or no connection was established, with this error.
    Silent(String),
}

/// Somebody who connects to a starting node.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A node of a cluster.
    Member {
        /// Its cluster.
        cluster: ClusterId,
        /// Its id.
        node: NodeId,
        /// The address that it advertises.
        address: String,
        /// Whether it is starting too, and asks [`Question::Identity`].
        asks_identity: bool,
    },
    /// A node without a cluster, which asks [`Question::Probe`].
    Prober {
        /// The address that it advertises.
        address: String,
        /// Whether it wants this node's contacts.
        is_survey: bool,
    },
    /// An operator who runs `cartwheel init`.
    Init {
        /// The id of the request, which its retries share.
        id: BootstrapId,
        /// The settings of the cluster.
        cluster: NewCluster,
        /// How long each seed must have been waiting, so that a member could have dialled it.
        caller_wait: Duration,
    },
    /// Any other client.
    Client,
}

/// A starting node's answer to a [`Caller`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// The node has no cluster. A member that probes its seeds then announces its address.
    NoCluster {
        /// The answering node.
        node: NodeId,
        /// What it waits for, or why it will not bootstrap.
        why: String,
    },
    /// The answer to a probe, from a node that waits for a cluster.
    Waiting(Box<WaitingNode>),
    /// The settings of `init` and the waiting nodes make no valid layout, for this reason.
    InvalidLayout(String),
    /// The node cannot bootstrap, because its store belongs to a cluster.
    HasCluster {
        /// That cluster.
        cluster: ClusterId,
        /// The answering node.
        node: NodeId,
    },
    /// This node has a cluster, but does not serve yet.
    NotServing(NodeId),
    /// The answer to an identity query within this cluster.
    Identity(ClusterId, IdentityResponse),
}

/// What happens to the store.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Binds the empty store to a cluster, and serves.
    Bind {
        /// The cluster.
        cluster: ClusterId,
        /// The addresses of discovered members that are not seeds. They are used as seeds too.
        callers: Vec<String>,
        /// If the node bootstraps the cluster: the call of `init`, which is welcomed once the node
        /// serves, and layout 1, which must be durable before the store is bound.
        bootstrap: Option<(u64, Layout)>,
    },
    /// Stores this incarnation history, and serves.
    Serve(IncarnationHistory),
    /// Closes the store, durably chooses an id for its successor unless an earlier start has, and
    /// continues with [`Input::Successor`].
    ChooseSuccessor {
        /// What the store lacks, if it was rolled back.
        behind: Option<LastSeenIncarnation>,
    },
    /// Pins the successor to this cluster, sets the store aside, and creates the successor's.
    SetAside(ClusterId),
    /// Like [`Decision::SetAside`] with a new successor, but deletes the store. It has no records,
    /// and this cluster has forgotten its node.
    Erase(ClusterId),
    /// Ends the process, and leaves the store as it is.
    Exit(Exit),
}

/// Why a node does not start.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Exit {
    /// The store is unusable, and the node lacks the options to be replaced.
    Unusable,
    /// The store lacks this incarnation, and the node lacks the options to be replaced.
    Behind(LastSeenIncarnation),
    /// The cluster has not agreed to a replacement in time.
    NoReplacement {
        /// The reason from each address.
        why: String,
        /// What follows from those reasons.
        advice: Advice,
    },
    /// Another store has taken the path of the data directory.
    Displaced,
}

impl Exit {
    /// Returns what the node's error tells its operator to do.
    pub fn advice(&self) -> Advice {
        match self {
            Self::Unusable => Advice::ReplaceOrSalvage,
            Self::Behind(_) => Advice::ReplaceOrAcceptRollback,
            Self::NoReplacement { advice, .. } => advice.clone(),
            Self::Displaced => Advice::CheckVolume,
        }
    }
}

impl Lookup {
    /// Returns the addresses to ask. After a failed lookup that is the name itself, whose dial
    /// reports the error.
    pub fn into_addresses(self) -> Vec<String> {
        let addresses = self.found.unwrap_or_else(|_| vec![self.name]);
        mutant!(SeedHasOneAddress, return addresses.into_iter().take(1).collect());
        addresses
    }
}

impl Answer {
    /// Returns the cluster of the answering node, if it has named one.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self {
            Self::Serves { cluster, .. } | Self::Roster(Roster { cluster, .. }) => Some(*cluster),
            Self::Failed { cluster, .. } => *cluster,
            Self::Waits(_)
            | Self::Identity(_)
            | Self::Staged
            | Self::Refused(_)
            | Self::Silent(_) => None,
        }
    }

    /// Returns the roster that was asked for, or why there is none.
    pub(super) fn into_roster(self) -> Result<Roster, String> {
        let Self::Roster(roster) = self else { return Err(self.into_error()) };
        Ok(roster)
    }

    /// Describes an answer that is not the desired one.
    pub(super) fn into_error(self) -> String {
        match self {
            Self::Failed { why, .. } | Self::Refused(why) | Self::Silent(why) => why,
            Self::Serves { .. }
            | Self::Waits(_)
            | Self::Roster(_)
            | Self::Identity(_)
            | Self::Staged => "it answers another question".to_owned(),
        }
    }
}
