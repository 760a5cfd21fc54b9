//! The themed generator: a preset combines up to three themes, such as hints and crashes.

use rand::RngExt;

use super::{Choose, Generator, clients, node, times};

/// A feature or fault that a preset exercises. Each theme adds all the lines that it requires.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Theme {
    Barrier,
    Change,
    Rollback,
    Crash,
    Corrupt,
    Deadline,
    Drop,
    Duplicate,
    Fill,
    Hints,
    Late,
    Limits,
    Pages,
    Quorums,
    Reap,
    Retry,
    Timeout,
    NonOwners,
    Trees,
    Wipe,
    Zones,
}

use Theme::{
    Barrier, Change, Corrupt, Crash, Deadline, Drop, Duplicate, Fill, Hints, Late, Limits,
    NonOwners, Pages, Quorums, Reap, Retry, Rollback, Timeout, Trees, Wipe, Zones,
};

/// The main themes, each with its weight and the themes that affect the same records, of which up
/// to two are added.
const THEMES: [(usize, Theme, &[Theme]); 13] = [
    (17, Change, &[Crash, Crash, Pages, Quorums, Hints, Retry, Corrupt, Reap, Wipe, Trees, Fill]),
    (13, Reap, &[Retry, Retry, Hints, Crash, Duplicate, Pages, Corrupt, Change, NonOwners]),
    (
        12,
        Hints,
        &[Crash, Wipe, Retry, Timeout, Change, Reap, Trees, Quorums, Zones, Duplicate, Fill],
    ),
    (10, Corrupt, &[Crash, Change, Hints, Quorums, Pages, Drop, Retry, Reap, Wipe, Fill]),
    (10, Trees, &[Wipe, Drop, Crash, Retry, Corrupt, Pages, Change, Hints, Quorums]),
    (10, NonOwners, &[Duplicate, Duplicate, Timeout, Change, Retry, Fill, Limits, Crash]),
    (9, Retry, &[Crash, Drop, Hints, Trees, Change, Reap, Duplicate, Deadline, Limits, Corrupt]),
    (8, Crash, &[Hints, Retry, Change, Quorums, Trees, Reap, Duplicate, Limits, Rollback]),
    (9, Late, &[Retry, Retry, NonOwners, Hints, Crash, Duplicate, Change, Pages, Limits]),
    (7, Barrier, &[Crash, Crash, Trees, Trees, Hints, Corrupt, Change, Drop, Reap, Quorums, Fill]),
    (5, Timeout, &[Hints, Crash, Retry, Duplicate, NonOwners, Zones, Quorums, Change]),
    (4, Pages, &[Change, Trees, Reap, Corrupt]),
    (4, Quorums, &[Wipe, Drop, Deadline, Crash, Zones, Limits]),
];

/// Limits and settings that take effect with only a few records and nodes.
const LIMITS: [&str; 7] = [
    "cancelled",
    "first-source",
    "large-object-bytes",
    "max-cart-entries",
    "max-pending",
    "max-replied",
    "max-siblings",
];

/// A preset under construction.
pub(super) struct Draft<'a> {
    pub(super) rng: &'a mut Generator,
    themes: Vec<Theme>,
    pub(super) is_cart: bool,
    pub(super) owners: usize,
    pub(super) fallbacks: usize,
    pub(super) outsiders: usize,
    pub(super) keys: usize,
    /// The bucket's w.
    w: usize,
    lines: Vec<String>,
}

/// Generates the text of a preset.
pub(super) fn text(rng: &mut Generator) -> String {
    let mut draft = Draft::new(rng);
    draft.draw_bucket();
    let tasks = clients::draw(&mut draft);
    if draft.has(Change) {
        draft.draw_change(&tasks);
    }
    draft.draw_suspicions();
    let rounds = if draft.has(Reap) { draft.draw_reaper(&tasks) } else { 0 };
    draft.draw_faults(rounds);
    if draft.has(Barrier) {
        draft.draw_barriers();
    }
    format!("why: Drawn from themes.\n{}\n", draft.lines.join("\n"))
}

impl<'a> Draft<'a> {
    /// Chooses themes and nodes.
    fn new(rng: &'a mut Generator) -> Self {
        let (_, theme, near) = THEMES[rng.weighted(&THEMES.map(|(weight, ..)| weight))];
        let mut themes = vec![theme];
        for _ in 0..rng.weighted(&[15, 45, 40]) {
            themes.push(*rng.pick(near));
        }
        if theme == Late {
            // Late additions meet the floor of a reap round.
            themes.push(Reap);
        }

        let has = |theme| themes.contains(&theme);
        let owners = 1 + rng.weighted(&[15, 55, if has(Trees) { 50 } else { 25 }]);
        let needs_fallback = has(Hints) || has(Timeout) || has(NonOwners);
        Self {
            is_cart: has(Late) || rng.random_ratio(if has(Retry) { 75 } else { 45 }, 100),
            owners,
            fallbacks: match needs_fallback {
                true => 1 + usize::from(rng.random_ratio(12, 100)),
                false => usize::from(rng.random_ratio(8, 100)),
            },
            outsiders: has(Change).into(),
            keys: if has(Pages) { 2 } else { 1 },
            w: owners / 2 + 1,
            lines: Vec::new(),
            themes,
            rng,
        }
    }

    pub(super) fn has(&self, theme: Theme) -> bool {
        self.themes.contains(&theme)
    }

    pub(super) fn line(&mut self, key: &str, value: impl std::fmt::Display) {
        self.lines.push(format!("{key}: {value}"));
    }

    /// Returns the number of owners and fallbacks.
    pub(super) fn members(&self) -> usize {
        self.owners + self.fallbacks
    }

    fn draw_bucket(&mut self) {
        self.line("owners", self.owners);
        self.line("fallbacks", self.fallbacks);
        self.line("outsiders", self.outsiders);
        if self.fallbacks > 1 && self.rng.random_ratio(50, 100) {
            self.line("first-fallback", 1);
        }

        match self.is_cart {
            true => self.line("kind", "cart"),
            false if self.rng.random_ratio(15, 100) => self.line("conflict", "last-write-wins"),
            false => {}
        }

        if self.has(Quorums) {
            self.w = 1 + self.rng.random_range(0..self.owners);
            let least = self.owners + 1 - self.w;
            let more = usize::from(least < self.owners && self.rng.random_ratio(25, 100));
            self.line("r", least + more);
            self.line("w", self.w);
        }

        if self.keys > 1 {
            self.line("keys", 2);
            let others = ["tree-page", "reap-page", "max-marks", "repair-parallel"];
            let moves = self.has(Change) && self.rng.random_ratio(60, 100);
            let page = if moves { "handoff-page" } else { *self.rng.pick(&others) };
            self.line(page, 1);
        }

        if self.has(Zones) {
            // A bucket cannot ask for more zones than its owners have.
            let owners = (0..self.owners).map(|owner| owner % self.w.max(2)).collect::<Vec<_>>();
            let others = (0..3).map(|_| self.rng.random_range(0..2)).collect::<Vec<_>>();
            let zones = owners.iter().chain(&others).map(usize::to_string);
            self.line("zones", zones.collect::<Vec<_>>().join(" "));
            self.line("spread", "zone");
        }

        if self.rng.random_ratio(25, 100) {
            let owners = self.rng.random_range(1..=3);
            self.line("other-owners", owners);
            let keys = self.rng.random_range(0..3);
            self.line("other-keys", keys);
        }
    }

    /// Generates a layout change, enabled after one of the tasks or at any time.
    fn draw_change(&mut self, tasks: &[String]) {
        let after = if self.rng.random_ratio(65, 100) {
            format!(", after {}", self.rng.pick(tasks))
        } else {
            String::new()
        };

        let new = node(self.members());
        let old = node(self.rng.random_range(0..self.owners));
        let replace = format!("replace {old} by {new}");
        let lost = if self.has(Wipe) { 30 } else { 0 };
        let (first, then) = match self.rng.weighted(&[50, 12, 12, 4, lost, 7, 7]) {
            0 => (replace, vec!["finish"]),
            1 => (format!("join {new}"), vec!["finish"]),
            2 => (format!("leave {old}"), vec!["finish"]),
            3 => (format!("address {old}"), vec!["finish"]),
            4 => (format!("replace-lost {old} by {new}"), vec!["finish"]),
            5 => (format!("join {new}"), vec!["abort"]),
            _ => (replace.clone(), vec!["abort", &*replace, "finish"]),
        };

        self.line("decree", format!("{first}{after}"));
        then.into_iter().for_each(|decree| self.line("decree", decree));

        if self.rng.random_ratio(50, 100) {
            let count = 1 + self.rng.random_range(0..2);
            self.line("catch-up", count);
        }
        if after.is_empty() && self.rng.random_ratio(20, 100) {
            self.line("decreed", 1);
            let behind = self.rng.random_range(0..self.owners);
            self.line("behind", node(behind));
        }
    }

    fn draw_suspicions(&mut self) {
        let one = self.rng.random_range(0..self.members());
        let other = self.rng.random_range(0..self.owners);
        if one != other && (self.has(Hints) || self.rng.random_ratio(8, 100)) {
            let suspicion = format!("{} {}", node(one), node(other));
            self.line("suspects", &suspicion);
            if self.rng.random_ratio(25, 100) {
                self.line("may-suspect", &suspicion);
            }
        }
        let moves = self.has(Change) && self.rng.random_ratio(40, 100);
        if self.has(Hints) || self.has(Timeout) || self.has(NonOwners) || moves {
            let count = 1 + self.rng.random_range(0..2);
            self.line("handoff", count);
        }
        if self.rng.random_ratio(40, 100) {
            self.line("eager-bytes", 1);
        }
    }

    /// Generates the faults, and enough view bumps for them and for the reap `rounds`.
    fn draw_faults(&mut self, rounds: usize) {
        let all = self.members() + self.outsiders;
        if self.has(Crash) {
            self.line("crash", 1);
            let joiner = self.outsiders > 0 && self.rng.random_ratio(40, 100);
            let crashing = if joiner { all - 1 } else { self.rng.random_range(0..all) };
            if self.rng.random_ratio(80, 100) {
                self.line("crashing", node(crashing));
            }
        } else if self.rng.random_ratio(8, 100) {
            self.line("slow-disks", "yes");
        }

        for (theme, budget, count) in
            [(Wipe, "wipe", 1), (Rollback, "rollback", 1), (Fill, "fill", 3)]
        {
            if self.has(theme) {
                self.line(budget, count);
            }
        }

        let mut bumps = rounds;
        if self.has(Corrupt) {
            let count = 1 + self.rng.weighted(&[70, 30]);
            bumps += count;
            self.line("corrupt", count);
            self.line("recover", 2 * count);
        }
        if self.has(Wipe) || self.has(Rollback) || self.has(Corrupt) || self.has(Fill) {
            let faulty = self.rng.random_range(0..all);
            self.line("faulty-disks", node(faulty));
        }
        if self.has(Trees) {
            self.line("trees", "yes");
            let count = 1 + self.rng.random_range(0..2);
            self.line("anti-entropy", count);
        }
        if self.has(Drop) || self.has(Trees) && self.rng.random_ratio(35, 100) {
            self.line("drop", 1);
        }
        if self.has(Duplicate) {
            self.line("duplicate", 1);
        }
        if (self.has(Drop) || self.has(Duplicate)) && self.rng.random_ratio(50, 100) {
            let lossy = self.rng.random_range(0..all);
            self.line("lossy", node(lossy));
        }

        for (theme, budget) in [(Timeout, "replica-timeout"), (Retry, "retry")] {
            if self.has(theme) {
                self.line(budget, 1);
            }
        }
        let is_late = (self.has(Retry) || self.has(Drop)) && self.rng.random_ratio(50, 100);
        if self.has(Deadline) || is_late {
            self.line("deadline", 1);
        }

        if self.has(Limits) {
            let limit = *self.rng.pick(&LIMITS);
            self.line(limit, 1);
        }
        if bumps > 0 {
            self.line("view-bump", bumps);
        }
    }

    /// Allows one or two barriers, which may begin again and retransmit.
    fn draw_barriers(&mut self) {
        let count = 1 + self.rng.weighted(&[75, 25]);
        self.line("barrier", count);
        self.line("repoll", 3);
        self.line("replica-timeout", 2);
        self.line("handoff", 2);
    }

    /// Chooses the node that reaps, usually after the last task. In a cart, reaping may be limited
    /// to older additions, by the operator or by a slow clock. Returns the number of rounds.
    fn draw_reaper(&mut self, tasks: &[String]) -> usize {
        let end_of_first = tasks.iter().rfind(|task| task.starts_with("c1."));
        let end_of_first = end_of_first.expect("the first client has a task");
        let reaper = node(self.rng.random_range(0..self.owners));
        let last = if self.has(Late) { Some(end_of_first) } else { tasks.last() };
        let last = last.filter(|_| self.rng.random_ratio(75, 100));
        let after = last.unwrap_or_else(|| self.rng.pick(tasks));
        let up_to = if self.is_cart && self.rng.random_ratio(60, 100) {
            format!(" up-to {}", self.rng.pick(tasks))
        } else {
            String::new()
        };
        self.line("reaper", format!("{reaper} after {after}{up_to}"));

        let count = if self.keys > 1 || self.rng.random_ratio(15, 100) { 2 } else { 1 };
        // A round whose floor is lowered is retried.
        let has_slow_clock = self.is_cart && self.rng.random_ratio(30, 100);
        if has_slow_clock {
            let slow = node(self.rng.random_range(0..self.members() + self.outsiders));
            let time = times::time(self.rng);
            self.line("slow-clock", format!("{slow} {time}"));
        }
        self.line("reap", count + usize::from(has_slow_clock));

        // Most reaping bugs need a prior deletion, which takes many steps.
        if !self.has(Change) && self.rng.random_ratio(50, 100) {
            self.line("begins-after", end_of_first);
            if self.rng.random_ratio(40, 100) {
                let unreachable = self.rng.random_range(0..self.members());
                self.line("unreachable", node(unreachable));
            }
        }
        self.keys + usize::from(has_slow_clock)
    }
}
