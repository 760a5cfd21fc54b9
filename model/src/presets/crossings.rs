//! The generated presets of the subject `crossings`: each background process meets a waiting hint
//! and each single fault, in a cluster so small that the search takes milliseconds.
//!
//! A fallback stores the hint before the search begins. Each preset requires that the process does
//! its work, that the hint is delivered, that the fault takes effect, and that one path spends all
//! of their budgets.

use std::sync::LazyLock;

/// The file that declares the size of each preset, relative to the repository.
pub(super) const STATES_PATH: &str = "model/presets/crossings.states";
const STATES: &str = include_str!("../../presets/crossings.states");

/// A background process, in a cluster in which a fallback stores the addition c1.1 for n1.
struct Process {
    /// Its part of a preset's name.
    name: &'static str,
    /// Its part of a preset's purpose.
    what: &'static str,
    /// The lines that start it, and those that require it to do its work.
    lines: &'static [&'static str],
    /// The budget of the timer that makes it try again.
    timer: &'static str,
    /// How much of that budget it needs without a timeout.
    firings: u8,
}

const PROCESSES: [Process; 6] = [
    Process {
        name: "barrier",
        what: "A barrier runs while a hint waits",
        lines: &[
            "trees: yes",
            "node-config: yes",
            "client: add at n2",
            "begins-after: c1.1",
            "unreachable: n1",
            "barrier: 1",
            "shows: a barrier completes",
        ],
        timer: "replica-timeout",
        firings: 0,
    },
    Process {
        name: "reap",
        what: "A removal is reaped while its addition waits in a hint",
        lines: &[
            "owners: 2",
            "client: add at n2, cancel c1.1 at n1",
            "begins-after: c1.2",
            "reaper: n1 after c1.2",
            "view-bump: 1",
            "shows: an owner reaps",
        ],
        timer: "reap",
        firings: 1,
    },
    Process {
        name: "reap-other",
        what: "Another cart is reaped while an older addition waits in a hint",
        lines: &[
            "keys: 2",
            "client: add at n2, add at n1 key 1, cancel c1.2 at n1 key 1",
            "begins-after: c1.3",
            "unreachable: n1",
            "reaper: n1 after c1.3",
            "view-bump: 1",
            "shows: an owner reaps",
        ],
        timer: "reap",
        firings: 1,
    },
    Process {
        name: "drain",
        what: "A fallback leaves and drains while its hint waits",
        lines: &[
            "client: add at n2",
            "begins-after: c1.1",
            "unreachable: n1",
            "decree: leave n2, owners n1",
            "decree: finish",
            "shows: a former member is drained",
        ],
        timer: "handoff",
        firings: 2,
    },
    Process {
        name: "catch-up",
        what: "A new owner catches up while a hint waits for the old one",
        lines: &[
            "outsiders: 1",
            "client: add at n2",
            "begins-after: c1.1",
            "unreachable: n1",
            "decree: replace n1 by n3, owners n3",
            "shows: a new owner has caught up",
        ],
        timer: "catch-up",
        firings: 0,
    },
    Process {
        name: "anti-entropy",
        what: "Two owners compare their trees while a hint waits for one of them",
        lines: &[
            "owners: 2",
            "trees: yes",
            "client: add at n2",
            "begins-after: c1.1",
            "unreachable: n1",
            "shows: owners compare trees and repair a difference",
        ],
        timer: "anti-entropy",
        firings: 1,
    },
];

/// Each fault's name, its part of a preset's purpose, and its lines. A rollback is not among them,
/// because in the model it amounts to a crash or a lost disk.
const FAULTS: [(&str, &str, &[&str]); 7] = [
    ("crash", "a node crashes", &["crash: 1", "shows: a crash loses an unsynced write"]),
    ("drop", "a message is lost", &["drop: 1"]),
    ("duplicate", "a message arrives twice", &["duplicate: 1"]),
    ("timeout", "a timeout makes a node try again", &[]),
    ("wipe", "a disk is lost", &["wipe: 1", "shows: a disk is lost"]),
    ("fill", "a disk fills up", &["fill: 3"]),
    ("corrupt", "a record is corrupted", &["corrupt: 1"]),
];

/// The name and the text of each preset.
pub(super) static TEXTS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    PROCESSES.iter().flat_map(|process| FAULTS.map(|fault| preset(process, fault))).collect()
});

fn preset(process: &Process, (fault, what, of_fault): (&str, &str, &[&str])) -> (String, String) {
    let name = format!("{}+{fault}", process.name);
    let mut lines = vec![
        format!("why: {}, and {what}.", process.what),
        "kind: cart\nfallbacks: 1\nsuspects: n2 n1".to_owned(),
    ];
    lines.extend(process.lines.iter().chain(of_fault).map(ToString::to_string));

    let firings = process.firings + u8::from(fault == "timeout");
    if firings > 0 {
        lines.push(format!("{}: {firings}", process.timer));
    }
    if process.timer != "handoff" {
        lines.push("handoff: 1".to_owned());
    }

    lines.push("shows: a hint is delivered\nshows: one path spends every budget".to_owned());
    lines.extend(super::declared_states(STATES, &name));
    (name, lines.join("\n") + "\n")
}
