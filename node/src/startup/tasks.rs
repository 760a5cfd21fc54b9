//! Tasks of the startup machine: sleeps, lookups, and questions for other nodes.

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use cartwheel_driver::startup::{
    Answer, Input, Objection, Question, Roster, RosterRow, Task, ViewSummary,
};
use cartwheel_protocol::{
    id::{ClusterId, NodeId, Zone},
    membership::StagedChange,
    wire_version::Formats,
};
use cartwheel_rpc::{
    connect::{ConnectionError, dial, query_identity},
    handshake::{HandshakeError, Hello, Kind, Refused},
    members::{Changes, MemberStatus, Members, NewChange},
    tls::Tls,
};
use futures::future::join_all;
use tarpc::context;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{control::look_up, server::disks::connect, transport::Limits};

/// Timeout of an identity query.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(1);

/// A starting node's access to other nodes.
pub(super) struct Network {
    pub(super) tls: Option<Tls>,
    /// The address on which the node listens.
    pub(super) origin: String,
}

impl Network {
    /// Performs a task, and returns its result.
    pub(super) async fn perform(&self, task: Task) -> Input {
        match task {
            Task::Sleep(duration) => {
                sleep(duration).await;
                Input::Timeout
            }
            Task::Resolve(names) => Input::Resolved(join_all(names.into_iter().map(look_up)).await),
            Task::Ask { question, addresses } => {
                let asked: Vec<_> = addresses.iter().map(|to| self.ask(to, &question)).collect();
                let answers = join_all(asked).await;
                let answers: Vec<_> = addresses.into_iter().zip(answers).collect();
                for (address, answer) in &answers {
                    if let Answer::Failed { why, .. } | Answer::Refused(why) | Answer::Silent(why) =
                        answer
                    {
                        tracing::debug!(address, why, ?question, "a question got no answer");
                    }
                }
                Input::Answers(answers)
            }
            Task::Plan(layout) => {
                let planned = spawn_blocking(move || layout.compute()).await;
                Input::Planned(planned.unwrap_or_else(|it| Err(Objection::Invalid(it.to_string()))))
            }
        }
    }

    async fn ask(&self, target: &str, question: &Question) -> Answer {
        match question.clone() {
            Question::Probe { address, is_survey } => self.probe(target, address, is_survey).await,
            Question::Roster(cluster) => self.fetch_roster(target, cluster).await,
            Question::Identity { cluster, node, address, past } => {
                let kind = Kind::IdentityQuery { node, address, past };
                let hello = Hello { kind, cluster: Some(cluster), formats: Formats::SUPPORTED };
                let result = query_identity(target, &hello, self.tls.as_ref(), IDENTITY_TIMEOUT);
                result.await.map_or_else(failure, Answer::Identity)
            }
            Question::Stage { cluster, changes } => {
                match self.stage(target, cluster, changes).await {
                    Ok(()) => Answer::Staged,
                    Err(why) => Answer::Failed { cluster: None, why },
                }
            }
        }
    }

    async fn probe(&self, target: &str, address: String, is_survey: bool) -> Answer {
        let mut formats = Formats::SUPPORTED;
        if is_survey {
            // The first view has the newest wire version, which all its members need (rule U1).
            formats.oldest = formats.newest;
        }
        let kind = Kind::Probe { address, wants_contacts: is_survey };
        let hello = Hello { kind, cluster: None, formats };
        let Limits { connect, handshake, .. } = Limits::default();
        match dial(target, &hello, self.tls.as_ref(), connect, handshake).await {
            Ok((_, welcome)) => Answer::Serves { cluster: welcome.cluster, node: welcome.node },
            Err(ConnectionError::Handshake(HandshakeError::Refused(Refused::Waiting(node)))) => {
                Answer::Waits(node)
            }
            Err(error) if is_refusal(&error) => Answer::Refused(error.to_string()),
            Err(error) => failure(error),
        }
    }

    async fn fetch_roster(&self, target: &str, cluster: Option<ClusterId>) -> Answer {
        let connected = connect(target, &self.origin, cluster, self.tls.as_ref()).await;
        let (client, welcome) = match connected {
            Ok(connected) => connected,
            Err(why) => return Answer::Failed { cluster: None, why },
        };
        let mut context = context::current();
        context.deadline = Instant::now() + Limits::default().handshake;
        match client.members(context).await {
            Ok(members) => Answer::Roster(roster(welcome.cluster, members)),
            Err(error) => Answer::Failed { cluster: Some(welcome.cluster), why: error.to_string() },
        }
    }

    async fn stage(
        &self,
        target: &str,
        cluster: ClusterId,
        changes: Vec<(u128, StagedChange)>,
    ) -> Result<(), String> {
        let new = |(id, change)| NewChange { id, change, skips_disk_check: false };
        let changes = Changes(changes.into_iter().map(new).collect());
        let (client, _) = connect(target, &self.origin, Some(cluster), self.tls.as_ref()).await?;
        let response = client.stage(context::current(), changes, false).await;
        let staged = response.map_err(|error| error.to_string())?;
        staged.map(drop).map_err(|refused| refused.to_string())
    }
}

/// Returns whether a node has responded, but either side has rejected the other.
fn is_refusal(error: &ConnectionError) -> bool {
    if let ConnectionError::Insecure { why, .. }
    | ConnectionError::Handshake(HandshakeError::Io(why)) = error
    {
        // TLS reports a rejected certificate like this.
        return why.kind() == ErrorKind::InvalidData;
    }
    matches!(error, ConnectionError::Handshake(HandshakeError::Refused(_)))
}

/// Tells an address at which nobody listens from one whose node has not answered as asked.
fn failure(error: ConnectionError) -> Answer {
    if let ConnectionError::Unreachable { why, .. } = error {
        Answer::Silent(why.to_string())
    } else if let ConnectionError::Unresolved { .. } = error {
        Answer::Silent(error.to_string())
    } else {
        Answer::Failed { cluster: None, why: error.to_string() }
    }
}

/// Decodes the parts of a `members` response that the driver has supplied.
fn roster(cluster: ClusterId, members: Members) -> Roster {
    let ids = |nodes: Vec<u64>| nodes.into_iter().map(NodeId).collect();
    let view = members.view.map(|view| ViewSummary {
        id: view.id,
        layout: view.layout,
        voters: ids(view.voters),
        draining: ids(view.draining),
    });
    let rows = members.rows.into_iter().map(roster_row).collect();
    Roster { cluster, node: NodeId(members.node), view, rows }
}

fn roster_row(row: MemberStatus) -> RosterRow {
    let MemberStatus { node, name, address, zone, weight, is_suspected, .. } = row;
    let membership = zone.map(|zone| Zone(zone.into())).zip(weight);
    RosterRow { node: NodeId(node), name, address, membership, is_suspected }
}
