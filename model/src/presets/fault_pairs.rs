//! The subject `fault-pairs`: the promise in the default configuration, under every pair of faults.
//!
//! A cart has N = 3, R = W = 2 and one fallback. One client removes her item, while another adds
//! one and reads the cart. Each preset requires that its faults take effect, that one path has all
//! of them, and that no acknowledged write is lost.

/// The file that declares the size of each preset, relative to the repository.
pub(super) const STATES_PATH: &str = "model/presets/fault-pairs.states";
const STATES: &str = include_str!("../../presets/fault-pairs.states");

/// A fault or a background process.
struct Fault {
    /// Its part of a preset's name.
    name: &'static str,
    /// Its part of a preset's purpose.
    what: &'static str,
    /// The lines that allow it, and those that require it to take effect.
    lines: &'static [&'static str],
}

/// The faults that are checked in pairs.
const PAIRED: [Fault; 8] = [
    Fault {
        name: "crash",
        what: "a crash",
        lines: &["crash: 1", "shows: a crash loses an unsynced write"],
    },
    Fault { name: "drop", what: "a lost message", lines: &["drop: 1", "shows: a message is lost"] },
    Fault {
        name: "duplicate",
        what: "a duplicated message",
        lines: &["duplicate: 1", "shows: a message arrives twice"],
    },
    Fault { name: "wipe", what: "a lost disk", lines: &["wipe: 1", "shows: a disk is lost"] },
    Fault {
        name: "replica-timeout",
        what: "a slow owner whose timeout brings in the fallback",
        lines: &[
            // These settings decide what a timeout does: it backs off, and widens a read.
            "node-config: yes",
            "replica-timeout: 1",
            "handoff: 1",
            "shows: w is met by a fallback",
            "shows: a hint is delivered",
        ],
    },
    Fault {
        name: "fill",
        what: "a full disk",
        lines: &["fill: 3", "shows: a full disk refuses a write"],
    },
    Fault {
        name: "handoff",
        what: "a suspected owner with handoff",
        lines: &[
            "suspects: n1 n3",
            "handoff: 1",
            "shows: w is met by a fallback",
            "shows: a hint is delivered",
        ],
    },
    Fault {
        name: "retry",
        what: "a timeout with a retry",
        lines: &[
            "deadline: 1",
            "retry: 1",
            "shows: a retry succeeds after an unknown outcome",
            "shows: an entry is coordinated twice",
        ],
    },
];

/// The faults that are too large to pair.
const SINGLE: [Fault; 3] = [
    Fault {
        name: "corrupt",
        what: "a corrupt record at the addition's coordinator",
        lines: &[
            "corrupt: 1",
            "faulty-disks: n2",
            "recover: 2",
            "view-bump: 1",
            "shows: a corrupt record is repaired",
        ],
    },
    Fault {
        name: "leave",
        what: "an owner that leaves",
        lines: &[
            "decree: leave n1, owners n2 n3 n4",
            "decree: finish",
            "handoff: 1",
            "shows: a joint view serves a write",
            "shows: a new owner has caught up",
            "shows: a change is finished",
        ],
    },
    Fault {
        name: "reap",
        what: "a reap round",
        lines: &["reaper: n1 after c1.2", "reap: 1", "view-bump: 1", "shows: an owner reaps"],
    },
];

/// The faults that are also checked all at once.
const TRIPLE: [&str; 3] = ["crash", "drop", "handoff"];

/// The presets that omit the read, to keep them small. `model/README.md` gives the limit.
const WITHOUT_READ: [&str; 6] = [
    "crash+retry",
    "replica-timeout+retry",
    "fill+retry",
    "corrupt-alone",
    "leave-alone",
    "reap-alone",
];

/// The preset that also omits the removal. It has 9 million states without it.
const WITHOUT_REMOVAL: &str = "leave-alone";

/// Returns the name and the text of each preset.
pub(super) fn texts() -> impl Iterator<Item = (String, String)> {
    let pairs = PAIRED
        .iter()
        .enumerate()
        .flat_map(|(at, first)| PAIRED[at + 1..].iter().map(move |second| vec![first, second]));
    let triple = PAIRED.iter().filter(|fault| TRIPLE.contains(&fault.name)).collect();
    let singles = SINGLE.iter().map(|fault| vec![fault]);
    pairs.chain([triple]).chain(singles).map(|faults| preset(&faults))
}

fn preset(faults: &[&Fault]) -> (String, String) {
    let has = |name| faults.iter().any(|fault| fault.name == name);
    let names: Vec<_> = faults.iter().map(|fault| fault.name).collect();
    let name = if let [single] = names[..] { format!("{single}-alone") } else { names.join("+") };
    let has_read = !WITHOUT_READ.contains(&name.as_str());
    let causes: Vec<_> = faults.iter().map(|fault| fault.what).collect();

    let has_removal = name != WITHOUT_REMOVAL;
    let workload = match (has_removal, has_read) {
        (true, true) => "A removal, an addition and a read race",
        (true, false) => "A removal and an addition race",
        (false, _) => "An addition races",
    };

    let removal = if has_removal { ", cancel c1.1 at n1" } else { "" };
    let retry = if has("retry") { " retry n3" } else { "" };
    let read = if has_read { ", get at n3" } else { "" };
    let mut lines = vec![
        format!("why: {workload} with {}.", causes.join(" and ")),
        "kind: cart\nowners: 3\nfallbacks: 1".to_owned(),
        format!("client: add at n1{removal}"),
        format!("client: add at n2{retry}{read}"),
        "begins-after: c1.1".to_owned(),
    ];
    for line in faults.iter().flat_map(|fault| fault.lines).map(ToString::to_string) {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    if faults.len() > 1 {
        lines.push("shows: one path spends every budget".to_owned());
    }
    if has_read {
        lines.push("shows: a cancelled addition is gone".to_owned());
    }
    lines.push("require: no acknowledged write is lost".to_owned());
    lines.extend(super::declared_states(STATES, &name));
    (name, lines.join("\n") + "\n")
}
