//! Last known runs of other nodes: learned from gossip, shared with the handshake checks, and
//! persisted (rule I3).

use std::time::{Duration, Instant};

use cartwheel_protocol::membership::{MemberInput, Row, Sighting};

use super::Control;
use crate::{committer::Commit, store::metadata};

/// Interval at which the last known runs of other nodes are saved, if they have changed.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// Reason for which a node stops that a newer run of it has displaced.
pub(super) fn displaced(newer: &Sighting) -> String {
    format!(
        "others know a newer run of this very node, which this store does not list: {newer}. \
         Either this process was thought to be gone and another one serves its store, or somebody \
         started a copy of it"
    )
}

impl Control {
    /// Tells membership where the other nodes were before this start.
    pub(super) fn remember_runs(&mut self) {
        for sighting in self.parts.runs.known() {
            self.step(MemberInput::Met(sighting));
        }
    }

    /// Takes note of how far this store and the other nodes are, and saves the latter now and then.
    pub(super) fn note_runs(&mut self) {
        let commits = self.parts.writer.watermarks.commits();
        self.parts.runs.set_commits(commits);
        self.step(MemberInput::Commits(commits));
        let me = self.parts.me;
        let others = self.parts.membership.rows().filter(|row| row.node != me && row.run.start > 0);
        self.parts.runs.learn(others.map(sighting));
        let (saved_at, saved) = &self.saved_runs;
        if saved_at.elapsed() >= SAVE_EVERY {
            let known = self.parts.runs.known();
            if known != *saved {
                self.save_runs(&known);
            }
            self.saved_runs = (Instant::now(), known);
        }
    }

    fn save_runs(&mut self, known: &[Sighting]) {
        let writer = &mut self.parts.writer;
        writer.step += 1;
        let shard = writer.shard;
        let step = writer.step;
        let commit = Commit { shard, step, writes: vec![metadata::write_known_runs(known)] };
        // The committer has stopped the node.
        self.has_stopped |= writer.commits.send(commit).is_err();
    }
}

fn sighting(row: &Row) -> Sighting {
    Sighting { node: row.node, run: row.run, address: row.label.address.clone() }
}
