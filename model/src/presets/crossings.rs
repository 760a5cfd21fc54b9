//! The generated presets of the subject `crossings`: each background process meets a waiting hint
//! and each single fault, in a cluster so small that the search takes milliseconds.
//!
//! A fallback stores the hint before the search begins. Each preset requires that the process does
//! its work, that the hint is delivered, that the fault takes effect, and that one path spends all
//! of their budgets.
//!
//! In a second family, each kind of client operation meets each background transfer of its key, at
//! the transfer's sender or receiver. A response to the one must not count for the other.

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

/// Each operation's name, the kind of its bucket, the write that precedes it, and its task.
const OPERATIONS: [(&str, &str, &str, &str); 5] = [
    ("get", "register", "put", "get"),
    ("put", "register", "put", "put"),
    ("delete", "register", "put", "delete"),
    ("add", "cart", "add", "add"),
    ("cancel", "cart", "add", "cancel c1.1"),
];

/// A background transfer of the write c1.1, which the client has read before the operation.
struct Transfer {
    /// Its part of a preset's name and purpose.
    name: &'static str,
    /// The node that coordinates that write and its read.
    first: &'static str,
    /// The sender and the receiver, either of which may get the operation.
    ends: &'static str,
    /// The lines that start it, and any that require it to do its work.
    lines: &'static str,
}

const TRANSFERS: [Transfer; 7] = [
    Transfer {
        name: "handoff",
        first: "n3",
        ends: "n2 n3",
        lines: "owners: 2\nfallbacks: 1\nsuspects: n3 n1\nsuspects: n3 n2\nhandoff: 1\n\
                shows: a hint is delivered",
    },
    Transfer {
        name: "drain",
        first: "n1",
        ends: "n1 n2",
        lines: "fallbacks: 1\ndecree: leave n1, owners n2\ndecree: finish\ndecreed: 1\n\
                handoff: 2\nshows: a former member is drained",
    },
    Transfer {
        name: "catch-up",
        first: "n1",
        ends: "n1 n3",
        lines: "owners: 2\noutsiders: 1\ndecree: replace n2 by n3, owners n1 n3\n\
                shows: a new owner has caught up",
    },
    Transfer {
        name: "anti-entropy",
        first: "n1",
        ends: "n1 n2",
        lines: "owners: 2\ntrees: yes\nunreachable: n2\nanti-entropy: 1\n\
                shows: owners compare trees and repair a difference",
    },
    Transfer {
        name: "barrier",
        first: "n1",
        ends: "n1 n2",
        lines: "owners: 2\ntrees: yes\nunreachable: n2\nbarrier: 1\nshows: a barrier completes",
    },
    Transfer {
        name: "read-repair",
        first: "n1",
        ends: "n1 n2",
        lines: "owners: 2\nunreachable: n2\nbegins-after: c1.1",
    },
    Transfer {
        name: "recovery",
        first: "n1",
        ends: "n1 n2",
        lines: "owners: 2\nr: 1\nfaulty-disks: n1\ncorrupt: 1\nview-bump: 1\nrecover: 2\n\
                shows: a corrupt record is repaired",
    },
];

/// The name and the text of each preset.
pub(super) static TEXTS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let faults = PROCESSES.iter().flat_map(|process| FAULTS.map(|fault| preset(process, fault)));
    let requests = TRANSFERS.iter().flat_map(|it| OPERATIONS.map(|op| with_operation(it, op)));
    faults.chain(requests).collect()
});

fn with_operation(
    Transfer { name: transfer, first, ends, lines }: &Transfer,
    (operation, kind, write, task): (&str, &str, &str, &str),
) -> (String, String) {
    let name = format!("{transfer}+{operation}");
    let warm_up = if lines.contains("begins-after") { "" } else { "begins-after: c1.2\n" };
    let states = super::declared_states(STATES, &name).unwrap_or_default();
    let text = format!(
        "why: A client's `{operation}` meets the {transfer} of its key, at either end.\n\
         kind: {kind}\n\
         client: {write} at {first} quorum 1, get at {first} quorum 1, {task} at {ends}\n\
         {warm_up}{lines}\n{states}\n"
    );
    (name, text)
}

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
