//! Answers: what a starting node hears at an address, from a node that serves or starts there.

use cartwheel_driver::startup::{Answer, Caller, Question, Reply, Roster};
use cartwheel_protocol::{
    id::ClusterId,
    membership::{IdentityResponse, Status},
};

use super::Deployment;
use crate::Span;

/// The usual one-way delay of a question or an answer.
const DELAY_US: Span = Span::new(100, 20_000);
/// The delay of a late one. Both ways together stay below the shortest timeout.
const LATE_US: Span = Span::new(20_000, 400_000);
/// The probability that a question or an answer is late.
const LATE: f64 = 0.05;
/// The time after which a node gives up on an address behind a cut.
const TIMEOUT_US: u64 = 1_000_000;

impl Deployment {
    /// Returns a one-way delay for the question with this index.
    pub(super) fn delay_us(&self, machine: usize, index: usize) -> u64 {
        let mut rng = self.random((index + 1) * self.hosts + machine);
        if rng.chance(LATE) { LATE_US } else { DELAY_US }.draw(&mut rng)
    }

    /// Puts a question of the node on `from`. Returns the answer, and the time until it is back.
    pub(super) fn answer(
        &mut self,
        from: usize,
        task: u64,
        address: &str,
        question: Question,
    ) -> (Answer, u64) {
        let refused = Answer::Silent("connection refused".to_owned());
        let Some(to) = self.listener(address) else { return (refused, 0) };
        if !self.are_linked(from, to) {
            return (Answer::Silent("timed out".to_owned()), TIMEOUT_US);
        }
        let is_survey = matches!(question, Question::Probe { is_survey: true, .. });
        let answer = match self.cluster_served_by(to) {
            Some(cluster) => {
                self.note_answer(from, task, to, &question);
                self.ask_serving(to, cluster, question)
            }
            None => self.ask_starting(to, question).unwrap_or(refused),
        };
        if let Answer::Identity(_) = answer {
            self.note_identity(from, task, to);
        } else if is_survey && let Answer::Refused(_) = answer {
            self.note_refused_survey(from, task, to);
        }
        (answer, self.delay_us(from, to))
    }

    /// Returns `None` if no process runs on the machine.
    fn ask_starting(&mut self, machine: usize, question: Question) -> Option<Answer> {
        let caller = match question {
            Question::Probe { address, is_survey } => Caller::Prober { address, is_survey },
            Question::Identity { cluster, node, address, .. } => {
                Caller::Member { cluster, node, address, asks_identity: true }
            }
            Question::Roster(_) | Question::Stage { .. } => Caller::Client,
        };
        let reject = if let Caller::Prober { .. } = caller { Answer::Refused } else { failed };
        Some(match self.call(machine, caller)? {
            Reply::Waiting(node) => Answer::Waits(node),
            Reply::Identity(_, response) => Answer::Identity(response),
            Reply::NoCluster { .. }
            | Reply::InvalidLayout(_)
            | Reply::HasCluster { .. }
            | Reply::NotServing(_) => reject("it does not serve".to_owned()),
        })
    }

    fn ask_serving(&mut self, machine: usize, id: ClusterId, question: Question) -> Answer {
        let expected = match &question {
            Question::Probe { .. } => None,
            Question::Roster(cluster) => *cluster,
            Question::Identity { cluster, .. } | Question::Stage { cluster, .. } => Some(*cluster),
        };
        if expected.is_some_and(|expected| expected != id) {
            return failed(format!("it belongs to cluster {id}"));
        }

        let cluster = self.cluster(id);
        let host = &cluster.hosts[machine];
        let me = host.id();
        let membership = &host.process.as_ref().expect("the node serves").membership;
        match question {
            Question::Probe { .. } => Answer::Serves { cluster: id, node: me },
            Question::Roster(_) => Answer::Roster(Roster::new(id, me, membership)),
            Question::Identity { node, .. } => {
                let knows = host.incarnations().last(node);
                let from = host.announcement();
                Answer::Identity(IdentityResponse { from, waits: false, knows })
            }
            Question::Stage { changes, .. } => {
                if membership.rows().any(|row| row.node == me && row.status == Status::Removed) {
                    return failed("it was removed from the cluster".to_owned());
                }
                cluster.stage_changes(machine, changes).map_or_else(failed, |()| Answer::Staged)
            }
        }
    }
}

fn failed(why: String) -> Answer {
    Answer::Failed { cluster: None, why }
}
