//! Membership tracing: records the last steps that changed views, promises and votes, for failures
//! that are not about one entry.

use std::collections::VecDeque;

use cartwheel_properties::describe_saved;
use cartwheel_protocol::{
    Report,
    membership::{MemberEffect, MemberInput},
};

use crate::cluster::Cluster;

/// The number of steps that are kept.
const MAX_STEPS: usize = 30;

/// The last membership steps, up to the first violation.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberTrace {
    /// The time of each step in microseconds, and its text.
    steps: VecDeque<(u64, String)>,
    /// The latest step of a member, if it was left out because it changed no view and no vote.
    omitted: Option<String>,
}

impl MemberTrace {
    /// Adds the latest membership step if it was omitted. Called on a violation.
    pub(crate) fn add_omitted(&mut self, now_us: u64) {
        if let Some(line) = self.omitted.take() {
            self.add(now_us, line);
        }
    }

    fn add(&mut self, now_us: u64, line: String) {
        if self.steps.len() == MAX_STEPS {
            self.steps.pop_front();
        }
        self.steps.push_back((now_us, line));
    }
}

impl Cluster {
    /// Records membership steps from now on.
    pub fn watch_members(&mut self) {
        self.member_trace = Some(MemberTrace::default());
    }

    /// Returns the last 30 membership steps up to the first violation, oldest first: starts and
    /// crashes, saved promises and votes, installed views, and the progress that shards report.
    pub fn member_steps(&self) -> impl Iterator<Item = String> {
        self.member_trace.iter().flat_map(|trace| &trace.steps).map(|(at_us, text)| {
            format!("{}.{:03} s {text}", at_us / 1_000_000, at_us / 1_000 % 1_000)
        })
    }

    /// Appends a line for `host` to the trace.
    pub(crate) fn trace_member(&mut self, host: usize, what: &str) {
        let Some(trace) = self.member_trace.as_mut().filter(|_| self.ghost.violation.is_none())
        else {
            return;
        };
        trace.add(self.now_us, format!("{} {what}", self.hosts[host].member.name));
    }

    /// Records a shard's report of its progress, unless the trace has it already.
    pub(crate) fn trace_report(&mut self, host: usize, shard: u16, report: &Report) {
        let Some(trace) = &self.member_trace else { return };
        let is_progress = matches!(
            report,
            Report::CaughtUp(_)
                | Report::Drained(_)
                | Report::ComparedAll(_)
                | Report::Corrupt(_)
                | Report::Reap { .. }
                | Report::Judged { .. }
        );
        let what = format!("shard {shard} reports: {report}");
        let line = format!("{} {what}", self.hosts[host].member.name);
        // Shards repeat reports until the view changes. Reap verdicts carry no view id, so equal
        // lines may belong to different rounds.
        let is_repeated = !matches!(report, Report::Judged { .. })
            && trace.steps.iter().any(|(_, earlier)| *earlier == line);
        if is_progress && !is_repeated {
            self.trace_member(host, &what);
        }
    }

    /// Records a step of a member if it starts the member or changes its view, promise or vote.
    /// The effects must not have been carried out yet.
    pub(crate) fn trace_member_step(
        &mut self,
        host: usize,
        input: &MemberInput,
        effects: &[MemberEffect],
    ) {
        let mut last_saved = self.hosts[host].disk.saved().map(|saved| describe_saved(&saved));
        let mut changes = Vec::new();
        for effect in effects {
            if let MemberEffect::Save { saved, .. } = effect {
                let text = describe_saved(saved);
                if last_saved.replace(text.clone()).as_ref() != Some(&text) {
                    changes.push(format!("saves {text}"));
                }
            } else if let MemberEffect::View(view) = effect {
                changes.push(format!("installs {}", view.id()));
            }
        }
        let cause = describe_input(input);
        let mut omitted = None;
        if !changes.is_empty() {
            self.trace_member(host, &format!("{cause}: {}", changes.join("; ")));
        } else if matches!(input, MemberInput::Start(_) | MemberInput::Stage(_)) {
            self.trace_member(host, &cause);
        } else {
            omitted = Some(format!("{} {cause}", self.hosts[host].member.name));
        }
        if let Some(trace) = &mut self.member_trace {
            trace.omitted = omitted;
        }
    }
}

/// Describes what a member does when it gets `input`.
pub(crate) fn describe_input(input: &MemberInput) -> String {
    match input {
        MemberInput::Start(None) => "starts without a view".into(),
        MemberInput::Start(Some(saved)) => format!("starts with {}", describe_saved(saved)),
        MemberInput::Message { from, message } => format!("receives {message} from {from}"),
        MemberInput::Timeout(timer) => format!("runs its {timer} timer"),
        MemberInput::Synced(_) => "completes a sync".into(),
        MemberInput::Evidence(evidence) => format!("observes {evidence}"),
        MemberInput::Report { shard, report } => format!("handles `{report}` of shard {shard}"),
        MemberInput::Stage(staged) => format!("stages {staged}"),
        MemberInput::Join(command) => format!("may {command}"),
        MemberInput::Seed(node) => format!("reaches the seed {node}"),
        MemberInput::Met(last_seen) => format!("meets {last_seen}"),
        MemberInput::WireVersion { node, version } => format!("speaks {version:?} with {node}"),
        MemberInput::Commits(commits) => format!("counts {commits} commits"),
        MemberInput::Chosen(..) => "draws a random number".into(),
        MemberInput::Clock { now_ms, .. } => format!("reads {now_ms} ms from its clock"),
    }
}
