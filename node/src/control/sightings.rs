//! Last known runs of other nodes: learned from gossip, shared with the handshake checks, and
//! persisted (rule I3).

use std::time::{Duration, Instant};

use cartwheel_protocol::membership::{MemberInput, Row, Sighting};

use super::Control;
use crate::store::metadata;

/// Interval at which the commit counts of other nodes are saved, if they have changed.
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

    /// Tells membership and the handshakes how many commits are durable, so that peers learn it.
    pub(super) fn announce_commits(&mut self) {
        let commits = self.parts.writer.watermarks.commits();
        self.parts.runs.set_commits(commits);
        self.step(MemberInput::Commits(commits));
    }

    /// Learns the other nodes' runs from gossip and handshakes. A new run is saved at once, and
    /// newer commit counts every [`SAVE_EVERY`].
    pub(super) fn note_runs(&mut self) {
        let known = self.learn_runs();
        let (saved_at, saved) = &self.saved_runs;
        let identity = |of: &Sighting| (of.node, of.run.start, of.run.incarnation);
        let has_new_run = !known.iter().map(identity).eq(saved.iter().map(identity));
        if has_new_run || saved_at.elapsed() >= SAVE_EVERY {
            self.save_runs();
        }
    }

    /// Saves all that is known of the other nodes' runs, unless it is saved already.
    pub(super) fn save_runs(&mut self) {
        let known = self.learn_runs();
        if known != self.saved_runs.1 {
            self.commit(metadata::write_known_runs(&known));
        }
        self.saved_runs = (Instant::now(), known);
    }

    /// Adds the runs that gossip has brought to the known ones, and returns them all.
    fn learn_runs(&self) -> Vec<Sighting> {
        let me = self.parts.me;
        let others = self.parts.membership.rows().filter(|row| row.node != me && row.run.start > 0);
        self.parts.runs.learn(others.map(sighting));
        self.parts.runs.known()
    }
}

fn sighting(row: &Row) -> Sighting {
    Sighting { node: row.node, run: row.run, address: row.label.address.clone() }
}
