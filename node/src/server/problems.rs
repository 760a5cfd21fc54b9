//! Problem log: warns once when a lasting problem begins, and says when it ends.
//!
//! It covers every problem in the node's status, and the state of its links, which only a client
//! can judge for the whole cluster.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use cartwheel_protocol::id::NodeId;
use cartwheel_rpc::tls::Tls;
use tokio::time::{Instant, MissedTickBehavior};

use super::{NodeHandle, http::Pages, isolation::Isolation};
use crate::{control::Snapshot, transport::LASTING};

/// The interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// What a problem is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Topic {
    Certificate,
    Tokens,
    Stall,
    Space,
    Peer(NodeId),
    Isolation,
    Quorum,
    Join,
    Name,
    Expiry,
}

/// Something that needs an operator.
#[derive(Debug)]
pub(super) struct Problem {
    topic: Topic,
    /// One sentence, in which details and advice follow the first semicolon.
    pub(super) text: String,
}

/// A line for the log.
#[derive(Debug, Eq, PartialEq)]
enum Change {
    Began(String),
    Ended(String),
}

/// The problems that have been logged and have not ended.
#[derive(Debug, Default)]
struct ProblemLog(Vec<Problem>);

impl Topic {
    /// Returns a problem for each text.
    pub(super) fn problems(self, texts: impl IntoIterator<Item = String>) -> Vec<Problem> {
        texts.into_iter().map(|text| Problem { topic: self, text }).collect()
    }
}

impl Problem {
    /// Returns whether `earlier` is the same problem. Some texts quote figures or errors, which
    /// change while the problem lasts.
    fn continues(&self, earlier: &Self) -> bool {
        let text_varies =
            matches!(self.topic, Topic::Peer(_) | Topic::Isolation | Topic::Join | Topic::Expiry);
        self.topic == earlier.topic && (text_varies || self.text == earlier.text)
    }
}

impl ProblemLog {
    /// Records the current problems, and returns what has changed. A problem that gives way to
    /// another on its topic has not ended: an expiring certificate may have expired.
    fn update(&mut self, mut problems: Vec<Problem>) -> Vec<Change> {
        let (lasting, mut gone): (Vec<_>, Vec<_>) = mem::take(&mut self.0)
            .into_iter()
            .partition(|logged| problems.iter().any(|problem| problem.continues(logged)));
        problems.retain(|problem| !lasting.iter().any(|logged| problem.continues(logged)));
        gone.retain(|logged| problems.iter().all(|new| new.topic != logged.topic));
        let ended = gone.iter().map(|Problem { text, .. }| {
            Change::Ended(text.split_once("; ").map_or(&**text, |(what, _)| what).to_owned())
        });
        let began = problems.iter().map(|problem| Change::Began(problem.text.clone()));
        let changes = ended.chain(began).collect();
        self.0 = lasting;
        self.0.extend(problems);
        changes
    }

    fn has(&self, topic: Topic) -> bool {
        self.0.iter().any(|problem| problem.topic == topic)
    }
}

/// Logs the node's problems until the task is aborted. Before the node serves, only its certificate
/// can have one.
pub(crate) async fn watch(tls: Option<Tls>, pages: Arc<Pages>) {
    let mut ticks = tokio::time::interval(CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut log = ProblemLog::default();
    let mut isolation = Isolation::default();
    let mut serves_since = None;
    loop {
        ticks.tick().await;
        let problems = if let Some((node, server)) = pages.serving() {
            let mut problems = silent_peers(node, &log);
            problems.extend(Topic::Isolation.problems(isolation.check(node, server)));
            problems.extend(node.problems());
            // Nodes that start together cannot connect to each other at once.
            if serves_since.get_or_insert_with(Instant::now).elapsed() < LASTING {
                problems.retain(|problem| problem.topic != Topic::Quorum);
            }
            problems
        } else {
            Topic::Certificate.problems(tls.iter().flat_map(Tls::problems))
        };
        for change in log.update(problems) {
            match change {
                Change::Began(text) => tracing::warn!("{text}"),
                Change::Ended(text) => tracing::info!("problem ended: {text}"),
            }
        }
    }
}

/// Describes the members and draining nodes that have been silent or disconnected for [`LASTING`].
fn silent_peers(node: &NodeHandle, log: &ProblemLog) -> Vec<Problem> {
    let Snapshot { view: Some(view), suspected, addresses, .. } = node.snapshot() else {
        return Vec::new();
    };
    // A disconnected peer is suspected at once. That only prolongs a problem, such as that of a
    // silent peer whose connection has now timed out.
    let connected = node.peers.connected();
    let is_lasting = |peer: &NodeId| connected.contains(peer) || log.has(Topic::Peer(*peer));
    let mut silent: BTreeSet<_> = suspected.into_iter().filter(is_lasting).collect();
    silent.extend(node.peers.unreachable());
    let listed = view.layouts().flat_map(|layout| layout.members().iter().chain(layout.draining()));
    listed
        .filter(|member| silent.remove(&member.id))
        .map(|member| {
            let id = member.id;
            let address = addresses.get(&id).unwrap_or(&member.address);
            let why = node.peers.connect_error(id);
            let why = why.as_deref().unwrap_or("connected, but it does not respond");
            let text = format!(
                "{} ({id}) in zone {} is unreachable; at {address}: {why}",
                member.name, member.zone
            );
            Problem { topic: Topic::Peer(id), text }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(log: &mut ProblemLog, topic: Topic, texts: &[&str]) -> Vec<Change> {
        log.update(topic.problems(texts.iter().map(|text| (*text).to_owned())))
    }

    #[test]
    fn problem_is_logged_when_it_begins_worsens_and_ends() {
        let mut log = ProblemLog::default();
        let mut update = |texts: &[&str]| update(&mut log, Topic::Certificate, texts);
        let began = |text: &str| Change::Began(text.to_owned());
        assert_eq!(update(&["expires", "broken"]), [began("expires"), began("broken")]);
        assert_eq!(update(&["expires", "broken"]), []);
        assert_eq!(update(&["expires"]), [Change::Ended("broken".to_owned())]);
        assert_eq!(update(&["expired; renew it"]), [began("expired; renew it")]);
        assert_eq!(update(&[]), [Change::Ended("expired".to_owned())]);
        assert_eq!(update(&[]), []);
        assert_eq!(update(&["expires"]), [began("expires")]);
    }

    #[test]
    fn new_figures_are_not_a_new_problem() {
        let mut log = ProblemLog::default();
        assert_eq!(update(&mut log, Topic::Join, &["needs 1 MiB"]).len(), 1);
        assert_eq!(update(&mut log, Topic::Join, &["needs 2 MiB"]), []);
    }
}
