//! The flat generator: every line of a preset is generated independently, and every node is chosen
//! uniformly.
//!
//! It has no idea of which lines belong together, so it reaches combinations that the author of a
//! [theme](super::themed) would not think of. It omits only what leaves the guarantees:
//! `clock-entries`, `without`, `require`, and retries of register writes (rule F1).

use std::fmt::Display;

use rand::RngExt;

use super::{Choose, Generator, node, times};
use crate::budget::Budget;

/// The percentage of presets that check voting instead of replication.
const VOTERS_PERCENT: u32 = 6;

/// The percentage of node choices that reuse a previously chosen node.
const REPEAT_PERCENT: u32 = 35;

/// Each limit, the percentage of presets that lower it, and the values that a small cluster
/// reaches. Limits that refuse requests are rare, because a refused request exercises little.
const LIMITS: [(&str, u32, &[usize]); 19] = [
    ("handoff-page", 55, &[1, 1, 1, 2]),
    ("tree-page", 50, &[1]),
    ("reap-page", 50, &[1]),
    ("page-bytes", 40, &[1, 150, 200, 300]),
    ("eager-bytes", 40, &[1]),
    ("first-source", 30, &[1, 2]),
    ("first-fallback", 30, &[1]),
    ("large-object-bytes", 25, &[1]),
    ("read-all-one-in", 25, &[2, 200]),
    ("max-marks", 20, &[1]),
    ("repair-parallel", 20, &[1]),
    ("max-loss-requests", 20, &[1]),
    ("cancelled", 10, &[1, 2]),
    ("max-replied", 10, &[1]),
    ("max-siblings", 6, &[1, 2]),
    ("max-cart-entries", 6, &[1, 2]),
    ("max-removals", 6, &[1]),
    ("max-pending", 4, &[1]),
    ("max-object-bytes", 4, &[1, 255]),
];

/// Each fault, and the percentage of presets that allow it.
const FAULTS: [(Budget, u32); 11] = [
    (Budget::Crash, 30),
    (Budget::Corrupt, 40),
    (Budget::Drop, 30),
    (Budget::Duplicate, 30),
    (Budget::Retry, 40),
    (Budget::ReplicaTimeout, 35),
    (Budget::Suspect, 30),
    (Budget::Deadline, 15),
    (Budget::Abandon, 15),
    (Budget::Wipe, 8),
    (Budget::Rollback, 4),
];

/// Each kind of background work, and its largest budget. With small pages a pass takes many steps.
const BACKGROUND: [(Budget, usize); 6] = [
    (Budget::Handoff, 6),
    (Budget::CatchUp, 10),
    (Budget::AntiEntropy, 4),
    (Budget::Recover, 5),
    (Budget::ViewBump, 3),
    (Budget::Reap, 4),
];

/// The tasks on a register, with their weights.
const REGISTER_TASKS: [(usize, &str); 5] =
    [(48, "put"), (30, "get"), (18, "delete"), (3, "accept-loss"), (1, "put-forged")];

/// The tasks on a cart, with their weights.
const CART_TASKS: [(usize, &str); 8] = [
    (43, "add"),
    (20, "get"),
    (20, "cancel"),
    (7, "cancel-shown"),
    (6, "change"),
    (6, "set"),
    (3, "accept-loss"),
    (1, "add-forged"),
];

/// Generates the text of a preset.
pub(super) fn text(rng: &mut Generator) -> String {
    let mut draft = Draft { rng, lines: Vec::new(), nodes: 0, named: Vec::new() };
    if draft.chance(VOTERS_PERCENT) {
        draft.draw_voters();
    } else {
        draft.draw_world();
    }
    format!("why: Drawn line by line.\n{}\n", draft.lines.join("\n"))
}

/// A preset under construction.
struct Draft<'a> {
    rng: &'a mut Generator,
    lines: Vec<String>,
    /// Number of nodes, including those that join later.
    nodes: usize,
    /// The nodes chosen so far, with repetitions.
    named: Vec<usize>,
}

/// The properties of the bucket that tasks depend on.
#[derive(Clone, Copy)]
struct Bucket {
    owners: usize,
    keys: usize,
    is_cart: bool,
}

/// A task that later lines may refer to.
struct Task {
    /// Such as `c1.2`.
    name: String,
    key: usize,
    /// Whether it adds to a cart.
    adds: bool,
}

impl Draft<'_> {
    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn line(&mut self, key: &str, value: impl Display) {
        self.lines.push(format!("{key}: {value}"));
    }

    /// Adds a line to `percent` of all presets.
    fn maybe<T: Display>(&mut self, percent: u32, key: &str, value: impl FnOnce(&mut Self) -> T) {
        if self.chance(percent) {
            let value = value(self);
            self.line(key, value);
        }
    }

    /// A number from 1 to `max`.
    fn up_to(&mut self, max: usize) -> usize {
        self.rng.random_range(1..=max)
    }

    /// Samples a node from a Pólya urn: all are equally likely, but one that was named before
    /// tends to be named again. Most bugs need several events at the same node.
    fn node(&mut self) -> String {
        let repeats = !self.named.is_empty() && self.chance(REPEAT_PERCENT);
        let number = if repeats {
            *self.rng.pick(&self.named)
        } else {
            self.rng.random_range(0..self.nodes)
        };
        self.named.push(number);
        node(number)
    }

    /// One node, or sometimes two.
    fn some_nodes(&mut self) -> String {
        let first = self.node();
        let second = self.node();
        if first != second && self.chance(25) { format!("{first} {second}") } else { first }
    }

    fn draw_world(&mut self) {
        let owners = 1 + self.rng.weighted(&[27, 54, 18, 1]);
        let fallbacks = self.rng.weighted(&[35, 58, 7]);
        let mut members = owners + fallbacks;
        self.line("owners", owners);
        self.line("fallbacks", fallbacks);
        if self.chance(5) {
            members = self.up_to(members);
            self.line("members", members);
        }
        self.nodes = members;

        let decrees = self.draw_decrees();
        self.line("outsiders", self.nodes - members);
        let bucket = self.draw_buckets(owners, members);
        let tasks = self.draw_clients(bucket);

        for (number, decree) in decrees.iter().enumerate() {
            let waits = self.chance(if number == 0 { 60 } else { 10 });
            let after = format!(", after {}", self.rng.pick(&tasks).name);
            self.line("decree", format!("{decree}{}", if waits { &after } else { "" }));
        }
        if !decrees.is_empty() && self.chance(12) {
            self.line("decreed", 1);
            self.maybe(70, "behind", Self::some_nodes);
        }

        self.maybe(30, "reaper", |draft| {
            let reaper = format!("{} after {}", draft.node(), draft.rng.pick(&tasks).name);
            let up_to = format!(" up-to {}", draft.rng.pick(&tasks).name);
            reaper + if draft.chance(30) { &up_to } else { "" }
        });
        self.maybe(30, "slow-clock", |draft| {
            format!("{} {}", draft.node(), times::time(draft.rng))
        });

        let first_client = tasks.iter().take_while(|task| task.name.starts_with("c1.")).count();
        if self.chance(25) {
            let last = self.up_to(first_client);
            self.line("begins-after", format!("c1.{last}"));
            self.maybe(50, "unreachable", Self::node);
        }

        self.draw_faults();
        self.draw_settings();
    }

    fn draw_buckets(&mut self, owners: usize, members: usize) -> Bucket {
        let keys = 1 + self.rng.weighted(&[62, 32, 6]);
        let is_cart = self.chance(50);
        self.line("keys", keys);
        if is_cart {
            self.line("kind", "cart");
        } else {
            self.maybe(12, "conflict", |_| "last-write-wins");
        }

        self.maybe(60, "r", |draft| draft.up_to(owners));
        self.maybe(60, "w", |draft| draft.up_to(owners));
        if self.chance(25) {
            self.draw_overlapping_quorums(["strict-r", "strict-w"], owners);
        }

        if members > owners && self.chance(25) {
            let partitions = if keys > 2 { 4 } else { *self.rng.pick(&[2, 4]) };
            self.line("partitions", partitions);
            // The owners of consecutive keys are one node apart, as on a classic ring.
            let of_key = |key| (key..key + owners).map(|at| node(at % members)).collect::<Vec<_>>();
            let lists: Vec<String> = (0..keys).map(|key| of_key(key).join(" ")).collect();
            self.maybe(70, "key-owners", |_| lists.join(", "));
        } else if keys == 2 && owners <= 2 && self.chance(30) {
            // The keys have the same owners, in different partitions.
            let list = (0..owners.min(members)).map(node).collect::<Vec<_>>().join(" ");
            self.line("partitions", 4);
            self.line("key-owners", format!("{list}, {list}"));
        }

        if self.chance(15) {
            // Layouts spread the owners over zones, so only the other nodes' zones are free.
            let count = 1 + self.up_to(2);
            let zone = |at| if at < owners { at % count } else { self.rng.random_range(0..count) };
            let zones: Vec<String> = (0..self.nodes).map(zone).map(|z| z.to_string()).collect();
            self.line("zones", zones.join(" "));
            let is_spread = self.chance(60);
            if is_spread {
                self.line("spread", "zone");
            }
            if self.chance(35) {
                self.line("decree", if is_spread { "spread node" } else { "spread zone" });
                self.line("decree", "finish");
            }
        }

        if self.chance(55) {
            let others = self.up_to(owners + 1);
            self.line("other-owners", others);
            self.maybe(85, "other-keys", |draft| draft.up_to(2));
            if self.chance(30) {
                self.draw_overlapping_quorums(["other-r", "other-w"], others);
            }
        }
        Bucket { owners, keys, is_cart }
    }

    fn draw_overlapping_quorums(&mut self, [read, write]: [&str; 2], owners: usize) {
        let w = self.up_to(owners);
        let r = owners - w + self.up_to(w);
        self.line(read, r);
        self.line(write, w);
    }

    /// Generates up to three layout changes, and adds the nodes that they bring in.
    fn draw_decrees(&mut self) -> Vec<String> {
        let mut decrees = Vec::new();
        let mut roster = Roster { members: (0..self.nodes).collect(), former: Vec::new() };
        for _ in 0..self.rng.weighted(&[50, 36, 12, 2]) {
            let before = roster.clone();
            decrees.push(self.draw_commands(&mut roster));
            // An amendment or an abort starts from the same layout as the change that it replaces.
            if self.chance(15) {
                roster = before;
                let aborts = self.chance(50);
                decrees.push(if aborts { "abort".into() } else { self.draw_commands(&mut roster) });
            }
            decrees.push("finish".into());
        }
        decrees
    }

    /// The commands of one decree.
    fn draw_commands(&mut self, roster: &mut Roster) -> String {
        let count = 1 + usize::from(self.chance(12));
        let commands: Vec<String> = (0..count).map(|_| self.draw_command(roster)).collect();
        commands.join(", ")
    }

    fn draw_command(&mut self, Roster { members, former }: &mut Roster) -> String {
        let place = self.rng.random_range(0..members.len());
        let old = node(members[place]);
        let new = node(self.nodes);
        let leave = if members.len() > 1 { 25 } else { 0 };
        let forget = if former.is_empty() { 0 } else { 100 };
        let weights = [30, 6, 20, leave, forget, 8, 3, 3];

        let (command, removes, adds) = match self.rng.weighted(&weights) {
            0 => (format!("replace {old} by {new}"), true, true),
            1 => {
                // The decree waits until the disk is lost.
                self.line("wipe", 1);
                (format!("replace-lost {old} by {new}"), true, true)
            }
            2 => (format!("join {new}"), false, true),
            3 => (format!("leave {old}"), true, false),
            4 => (format!("forget {}", node(former.remove(0))), false, false),
            5 => (format!("weight {old} {}", 1 + self.up_to(3)), false, false),
            6 => (format!("address {old}"), false, false),
            _ => ("delete-bucket".into(), false, false),
        };

        if removes {
            former.push(members.remove(place));
        }
        if adds {
            members.push(self.nodes);
            self.nodes += 1;
        }
        command
    }

    /// Generates the clients and returns their tasks, of which there is at least one.
    fn draw_clients(&mut self, bucket: Bucket) -> Vec<Task> {
        let mut tasks: Vec<Task> = Vec::new();
        let strict_percent = *self.rng.pick(&[0, 50, 100]);
        for client in 1..=1 + self.rng.weighted(&[25, 45, 30]) {
            let mut script = Vec::new();
            let mut last_read = None;
            for step in 1..=1 + self.rng.weighted(&[35, 30, 25, 10]) {
                let (kind, key) = self.draw_operation(bucket, &tasks, last_read);
                let repeatable = tasks.iter().filter(|task| task.adds && task.key == key);
                let earlier: Vec<&str> = repeatable.map(|task| task.name.as_str()).collect();
                let contents = times::contents(self.rng, &kind, &earlier, 35);
                let mut words =
                    vec![format!("{kind} at {} key {key}{contents}", self.some_nodes())];
                if (bucket.is_cart || kind == "get") && self.chance(35) {
                    words.push(format!("retry {}", self.node()));
                }
                if self.chance(strict_percent) {
                    words.push("strict".into());
                } else if self.chance(30) {
                    words.push(format!("quorum {}", self.up_to(bucket.owners)));
                }
                if client > 1 && step == 1 && self.chance(50) {
                    words.push(format!("after {}", self.rng.pick(&tasks).name));
                }
                script.push(words.join(" "));
                last_read = (kind == "get").then_some(key).or(last_read);
                let adds = times::adds(&kind);
                tasks.push(Task { name: format!("c{client}.{step}"), key, adds });
            }
            let sets = script.iter().any(|task| task.starts_with("set "));
            let own = &tasks[tasks.len() - script.len()..];
            let has_one_cart = bucket.is_cart && own.iter().all(|task| task.key == own[0].key);
            let key = if sets || (has_one_cart && self.chance(40)) {
                "session"
            } else if self.chance(30) {
                "client-continues"
            } else {
                "client"
            };
            self.line(key, script.join(", "));
        }
        tasks
    }

    /// Generates the first words of a task and its key. `last_read` is the key that its client read
    /// last, whose context later writes carry.
    fn draw_operation(
        &mut self,
        bucket: Bucket,
        earlier: &[Task],
        last_read: Option<usize>,
    ) -> (String, usize) {
        let kinds: &[_] = if bucket.is_cart { &CART_TASKS } else { &REGISTER_TASKS };
        let additions: Vec<&Task> = earlier.iter().filter(|task| task.adds).collect();
        let weight = |(weight, kind): &(usize, &str)| match *kind {
            "cancel" if additions.is_empty() => 0,
            "get" | "accept-loss" if earlier.is_empty() => weight / 3,
            // These operations remove nothing without a preceding read, so they are favoured after
            // one.
            "delete" | "cancel-shown" | "change" if last_read.is_none() => weight / 6,
            "delete" | "cancel-shown" | "change" => weight * 4,
            _ => *weight,
        };
        let (_, kind) = kinds[self.rng.weighted(&kinds.iter().map(weight).collect::<Vec<_>>())];
        let any_key = self.rng.random_range(0..bucket.keys);
        match kind {
            "cancel" => {
                let added = self.rng.pick(&additions);
                (format!("{kind} {}", added.name), added.key)
            }
            "get" | "accept-loss" => (kind.into(), any_key),
            _ => (kind.into(), last_read.unwrap_or(any_key)),
        }
    }

    fn draw_faults(&mut self) {
        for (fault, percent) in FAULTS {
            self.maybe(percent, fault.name(), |draft| 1 + draft.rng.weighted(&[80, 20]));
        }
        self.maybe(15, Budget::Fill.name(), |draft| 1 + draft.rng.weighted(&[20, 40, 40]));
        self.maybe(20, "slow-disks", |_| "yes");
        for (key, percent) in [("faulty-disks", 75), ("crashing", 60), ("lossy", 40), ("slow", 50)]
        {
            self.maybe(percent, key, Self::some_nodes);
        }
        for one in 0..self.nodes {
            let suspicion_percent = *self.rng.pick(&[0, 0, 40, 100]);
            for other in (0..self.nodes).filter(|other| *other != one) {
                let pair = format!("{} {}", node(one), node(other));
                self.maybe(suspicion_percent, "suspects", |_| &pair);
                self.maybe(15, "may-suspect", |_| &pair);
            }
        }
    }

    /// Generates limits and the budgets of background work.
    fn draw_settings(&mut self) {
        self.maybe(30, "trees", |_| "yes");
        self.maybe(30, "distant", Self::some_nodes);
        self.maybe(15, "deeper-trees", Self::node);
        for (work, max) in BACKGROUND {
            self.maybe(90, work.name(), |draft| draft.up_to(max));
        }
        // Barriers repair replicas, so in every preset they would hide the bugs of other repairs.
        if self.chance(12) {
            self.maybe(100, Budget::Barrier.name(), |draft| 1 + draft.rng.weighted(&[75, 25]));
            self.maybe(90, Budget::Repoll.name(), |draft| draft.up_to(4));
        }
        for (limit, percent, values) in LIMITS {
            self.maybe(percent, limit, |draft| *draft.rng.pick(values));
        }
    }

    fn draw_voters(&mut self) {
        let voters = 1 + self.rng.weighted(&[5, 35, 50, 10]);
        self.nodes = voters;
        self.line("voters", voters);
        self.maybe(40, "owners", |draft| draft.up_to(voters));
        for _ in 0..self.rng.weighted(&[5, 35, 50, 10]) {
            let at = self.node();
            self.line("change", at);
        }
        self.maybe(50, "reports", |_| "yes");
        self.maybe(20, "gossip", |_| "yes");
        self.maybe(25, "shards", |_| 2);
        self.maybe(100, "propose", |draft| 1 + draft.up_to(4));
        for (budget, nodes) in [("crash", "crashing"), ("view-bump", "bumping")] {
            self.maybe(45, budget, |draft| draft.up_to(2));
            self.maybe(100, nodes, Self::some_nodes);
        }
        self.maybe(45, "reap", |draft| draft.up_to(2));
        self.maybe(100, "reaper", Self::node);
        self.maybe(35, "floor", |draft| format!("{}d", draft.up_to(3)));
        self.maybe(80, "slow-clock", |draft| format!("{} {}d", draft.node(), draft.up_to(3)));
    }
}

/// The nodes of a layout, by number.
#[derive(Clone)]
struct Roster {
    members: Vec<usize>,
    /// The nodes that were removed and are not forgotten yet.
    former: Vec<usize>,
}
