//! Enumerated presets: every scenario of two cart operations on at most three members, and of a
//! register with three owners whose value is removed and then read.
//!
//! Handwritten presets share their author's blind spots, and drawn ones are only sampled. These
//! combine all coordinators, suspected owners and layout changes within a small scope. Most are
//! still too large to exhaust in every check, so their searches are bounded.

use std::collections::BTreeSet;

/// The number of states at which a search ends by default. All of them take about a CPU minute.
pub const MAX_STATES: u64 = 3_000;
/// The beginning of each name, which a number follows.
pub(super) const PREFIX: &str = "enumerated-";

/// The numbers of owners and of fallbacks.
const CLUSTERS: [(u8, u8); 3] = [(1, 1), (2, 0), (2, 1)];
/// The operations that may follow the first addition.
const SECOND_OPERATIONS: [&str; 3] = ["add", "get", "cancel c1.1"];
/// The second client of a register, if it has one. Its quorum of 1 keeps the search small.
const SIBLINGS: [&str; 4] = [
    "",
    "client: put at n1 quorum 1\n",
    "client: put at n2 quorum 1\n",
    "client: put at n3 quorum 1\n",
];

/// Returns the text of each preset. The few of a register come first, so that `cargo verify`
/// reaches both kinds early.
pub(super) fn texts() -> Vec<String> {
    [registers(), carts()].concat()
}

/// Returns the scenarios in which a client removes a register's value and reads the register, while
/// another may write a sibling. With three owners, a read quorum can include one that has missed an
/// acknowledged delete, which takes no dot and so leaves no trace in a vector clock.
fn registers() -> Vec<String> {
    let mut texts = Vec::new();
    for removal in ["delete", "put"] {
        // n1 has coordinated the value. The other two owners are alike.
        for remover in 1..=2 {
            for reader in 1..=3 {
                for (mode, cluster) in quorums(remover) {
                    texts.extend(SIBLINGS.map(|sibling| {
                        format!(
                            "why: One of the smallest scenarios in which a value is removed.\n\
                             owners: 3\n{cluster}client: put at n1, get at n1, \
                             {removal} at n{remover}{mode}, get at n{reader}{mode}\n\
                             {sibling}begins-after: c1.2\ndrawn: yes\n"
                        )
                    }));
                }
            }
        }
    }
    texts
}

/// Returns each kind of quorum as a word for the tasks and lines for the cluster: strict, strict
/// with an owner that has missed the value, and sloppy with a hint for an owner.
fn quorums(coordinator: u8) -> [(&'static str, String); 3] {
    [
        (" strict", String::new()),
        (" strict", "unreachable: n3\n".to_owned()),
        ("", format!("fallbacks: 1\nhandoff: 1\nsuspects: n{coordinator} n3\n")),
    ]
}

/// Returns the scenarios in which a client adds to a cart, and then sends one more request. The
/// smallest cluster comes first.
fn carts() -> Vec<String> {
    let mut texts = Vec::new();
    for (owners, fallbacks) in CLUSTERS {
        for client in clients(owners, owners + fallbacks) {
            for change in layout_changes(owners, fallbacks) {
                // After a warm-up, a bounded search gets further into the second operation.
                for warm_up in ["begins-after: c1.1\n", ""] {
                    texts.push(format!(
                        "why: One of the smallest scenarios with two cart operations.\n\
                         kind: cart\nowners: {owners}\nfallbacks: {fallbacks}\nhandoff: 1\n\
                         {client}{change}{warm_up}drawn: yes\n"
                    ));
                }
            }
        }
    }
    texts
}

/// Returns the lines of each client, with the suspicions of its coordinators.
fn clients(owners: u8, members: u8) -> BTreeSet<String> {
    let mut clients = BTreeSet::new();
    for first in 1..=members {
        for second in 1..=members {
            for suspected in 0..=owners {
                let suspicions = suspicions([first, second].into(), suspected);
                clients.extend(SECOND_OPERATIONS.map(|operation| {
                    format!("client: add at n{first}, {operation} at n{second}\n{suspicions}")
                }));
            }
        }
    }
    clients
}

/// Returns the lines by which these nodes suspect the first `count` owners, except themselves.
fn suspicions(nodes: BTreeSet<u8>, count: u8) -> String {
    let mut lines = String::new();
    for node in nodes {
        let owners = (1..=count).filter(|owner| *owner != node);
        lines.extend(owners.map(|owner| format!("suspects: n{node} n{owner}\n")));
    }
    lines
}

/// Returns the lines of each layout change: none, a leave that keeps N members, or a replacement.
fn layout_changes(owners: u8, fallbacks: u8) -> Vec<String> {
    const CATCH_UP: &str = "catch-up: 2\n";
    let members = owners + fallbacks;
    let mut changes = vec![String::new()];
    if fallbacks > 0 {
        for node in 1..=members {
            let catch_up = if node <= owners { CATCH_UP } else { "" };
            changes.push(format!("decree: leave n{node}\ndecree: finish\n{catch_up}"));
        }
    }
    let new = members + 1;
    changes.push(format!("outsiders: 1\ndecree: replace n1 by n{new}\ndecree: finish\n{CATCH_UP}"));
    changes
}
