//! The grammar: what a drawn preset says of its nodes, changes, faults and limits.

use super::clients;
use crate::dice::Dice;

/// What a preset is about. Each theme brings all lines that it needs to matter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Theme {
    Change,
    OldCopy,
    Crash,
    Damage,
    Deadline,
    Drop,
    Duplicate,
    Fill,
    Hints,
    Limits,
    Pages,
    Quorums,
    Reap,
    Retry,
    Silence,
    Strangers,
    Trees,
    Wipe,
    Zones,
}

use Theme::{
    Change, Crash, Damage, Deadline, Drop, Duplicate, Fill, Hints, Limits, OldCopy, Pages, Quorums,
    Reap, Retry, Silence, Strangers, Trees, Wipe, Zones,
};

/// The main themes, each with its weight and those that touch the same records: up to two of them
/// come in addition.
const THEMES: [(usize, Theme, &[Theme]); 11] = [
    (17, Change, &[Crash, Crash, Pages, Quorums, Hints, Retry, Damage, Reap, Wipe, Trees]),
    (13, Reap, &[Retry, Retry, Hints, Crash, Duplicate, Pages, Damage, Change, Strangers]),
    (12, Hints, &[Crash, Wipe, Retry, Silence, Change, Reap, Trees, Quorums, Zones, Duplicate]),
    (10, Damage, &[Crash, Change, Hints, Quorums, Pages, Drop, Retry, Reap, Wipe]),
    (10, Trees, &[Wipe, Drop, Crash, Retry, Damage, Pages, Change, Hints, Quorums]),
    (10, Strangers, &[Duplicate, Duplicate, Silence, Change, Retry, Fill, Limits, Crash]),
    (9, Retry, &[Crash, Drop, Hints, Trees, Change, Reap, Duplicate, Deadline, Limits, Damage]),
    (8, Crash, &[Hints, Retry, Change, Quorums, Trees, Reap, Duplicate, Limits, OldCopy]),
    (5, Silence, &[Hints, Crash, Retry, Duplicate, Strangers, Zones, Quorums, Change]),
    (4, Pages, &[Change, Trees, Reap, Damage]),
    (4, Quorums, &[Wipe, Drop, Deadline, Crash, Zones, Limits]),
];

/// Limits and settings that are met with a few records and nodes.
const LIMITS: [&str; 7] = [
    "cancelled",
    "first-source",
    "large-object-bytes",
    "max-cart-entries",
    "max-pending",
    "max-replied",
    "max-siblings",
];

/// A preset in the making.
pub(super) struct Draft<'a> {
    pub(super) dice: &'a mut Dice,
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

/// Draws the text of a preset.
pub(super) fn text(dice: &mut Dice) -> String {
    let mut draft = Draft::new(dice);
    draft.draw_bucket();
    let tasks = clients::draw(&mut draft);
    if draft.has(Change) {
        draft.draw_change(&tasks);
    }
    draft.draw_suspicions();
    draft.draw_faults();
    if draft.has(Reap) {
        draft.draw_reaper(&tasks);
    }
    format!("why: Nobody thought of it.\n{}\n", draft.lines.join("\n"))
}

impl<'a> Draft<'a> {
    /// Chooses themes and nodes.
    fn new(dice: &'a mut Dice) -> Self {
        let (_, theme, near) = THEMES[dice.weighted(&THEMES.map(|(weight, ..)| weight))];
        let mut themes = vec![theme];
        for _ in 0..dice.weighted(&[15, 45, 40]) {
            themes.push(*dice.pick(near));
        }
        let has = |theme| themes.contains(&theme);
        let owners = 1 + dice.weighted(&[15, 55, if has(Trees) { 50 } else { 25 }]);
        let needs_fallback = has(Hints) || has(Silence) || has(Strangers);
        Self {
            is_cart: dice.chance(if has(Retry) { 75 } else { 45 }),
            owners,
            fallbacks: match needs_fallback {
                true => 1 + usize::from(dice.chance(12)),
                false => usize::from(dice.chance(8)),
            },
            outsiders: has(Change).into(),
            keys: if has(Pages) { 2 } else { 1 },
            w: owners / 2 + 1,
            lines: Vec::new(),
            themes,
            dice,
        }
    }

    pub(super) fn has(&self, theme: Theme) -> bool {
        self.themes.contains(&theme)
    }

    pub(super) fn line(&mut self, key: &str, value: impl std::fmt::Display) {
        self.lines.push(format!("{key}: {value}"));
    }

    /// Owners and fallbacks.
    pub(super) fn members(&self) -> usize {
        self.owners + self.fallbacks
    }

    fn draw_bucket(&mut self) {
        self.line("owners", self.owners);
        self.line("fallbacks", self.fallbacks);
        self.line("outsiders", self.outsiders);
        if self.fallbacks > 1 && self.dice.chance(50) {
            self.line("first-fallback", 1);
        }
        match self.is_cart {
            true => self.line("kind", "cart"),
            false if self.dice.chance(10) => self.line("conflict", "last-write-wins"),
            false => {}
        }
        if self.has(Quorums) {
            self.w = 1 + self.dice.below(self.owners);
            let least = self.owners + 1 - self.w;
            let more = usize::from(least < self.owners && self.dice.chance(25));
            self.line("r", least + more);
            self.line("w", self.w);
        }
        if self.keys > 1 {
            self.line("keys", 2);
            let others = ["tree-page", "reap-page", "max-marks", "mend-parallel"];
            let moves = self.has(Change) && self.dice.chance(60);
            let page = if moves { "handoff-page" } else { *self.dice.pick(&others) };
            self.line(page, 1);
        }
        if self.has(Zones) {
            // A bucket cannot ask for more zones than its owners have.
            let owners = (0..self.owners).map(|owner| owner % self.w.max(2)).collect::<Vec<_>>();
            let others = (0..3).map(|_| self.dice.below(2)).collect::<Vec<_>>();
            let zones = owners.iter().chain(&others).map(usize::to_string);
            self.line("zones", zones.collect::<Vec<_>>().join(" "));
            self.line("spread", "zone");
        }
        if self.dice.chance(4) {
            self.line("other-owners", self.members());
            let keys = self.dice.below(3);
            self.line("other-keys", keys);
        }
    }

    /// A change of the layout, after one of the tasks or at any time.
    fn draw_change(&mut self, tasks: &[String]) {
        let after = if self.dice.chance(65) {
            format!(", after {}", self.dice.pick(tasks))
        } else {
            String::new()
        };
        let new = node(self.members());
        let old = node(self.dice.below(self.owners));
        let replace = format!("replace {old} by {new}");
        let lost = if self.has(Wipe) { 30 } else { 0 };
        let (first, then) = match self.dice.weighted(&[50, 12, 12, 4, lost, 7, 7]) {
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
        if self.dice.chance(50) {
            let count = 1 + self.dice.below(2);
            self.line("catch-up", count);
        }
        if after.is_empty() && self.dice.chance(20) {
            self.line("decreed", 1);
            let behind = self.dice.below(self.owners);
            self.line("behind", node(behind));
        }
    }

    fn draw_suspicions(&mut self) {
        let one = self.dice.below(self.members());
        let other = self.dice.below(self.owners);
        if one != other && (self.has(Hints) || self.dice.chance(8)) {
            let suspicion = format!("{} {}", node(one), node(other));
            self.line("suspects", &suspicion);
            if self.dice.chance(25) {
                self.line("may-suspect", &suspicion);
            }
        }
        let moves = self.has(Change) && self.dice.chance(40);
        if self.has(Hints) || self.has(Silence) || self.has(Strangers) || moves {
            let count = 1 + self.dice.below(2);
            self.line("handoff", count);
        }
    }

    fn draw_faults(&mut self) {
        let all = self.members() + self.outsiders;
        if self.has(Crash) {
            self.line("crash", 1);
            let joiner = self.outsiders > 0 && self.dice.chance(40);
            let crashing = if joiner { all - 1 } else { self.dice.below(all) };
            if self.dice.chance(80) {
                self.line("crashing", node(crashing));
            }
        } else if self.dice.chance(8) {
            self.line("slow-disks", "yes");
        }
        for (theme, budget) in [(Wipe, "wipe"), (OldCopy, "copy"), (Fill, "fill")] {
            if self.has(theme) {
                self.line(budget, 1);
            }
        }
        let mut raises = if self.has(Reap) { self.keys } else { 0 };
        if self.has(Damage) {
            let count = 1 + self.dice.weighted(&[70, 30]);
            raises += count;
            self.line("damage", count);
            self.line("mend", 2 * count);
        }
        if self.has(Wipe) || self.has(OldCopy) || self.has(Damage) || self.has(Fill) {
            let losing = self.dice.below(if self.has(Fill) { self.members() } else { self.owners });
            self.line("losing", node(losing));
        }
        if self.has(Trees) {
            self.line("trees", "yes");
            let count = 1 + self.dice.below(2);
            self.line("anti-entropy", count);
        }
        if self.has(Drop) || self.has(Trees) && self.dice.chance(35) {
            self.line("drop", 1);
        }
        if self.has(Duplicate) {
            self.line("duplicate", 1);
        }
        if (self.has(Drop) || self.has(Duplicate)) && self.dice.chance(50) {
            let lossy = self.dice.below(self.members());
            self.line("lossy", node(lossy));
        }
        for (theme, budget) in [(Silence, "silence"), (Retry, "retry")] {
            if self.has(theme) {
                self.line(budget, 1);
            }
        }
        let is_late = (self.has(Retry) || self.has(Drop)) && self.dice.chance(50);
        if self.has(Deadline) || is_late {
            self.line("deadline", 1);
        }
        if self.has(Limits) {
            let limit = *self.dice.pick(&LIMITS);
            self.line(limit, 1);
        }
        if raises > 0 {
            self.line("raise", raises);
        }
    }

    /// Who reaps, mostly after the last task, and of a cart perhaps only what is old.
    fn draw_reaper(&mut self, tasks: &[String]) {
        let reaper = node(self.dice.below(self.owners));
        let last = tasks.last().filter(|_| self.dice.chance(75));
        let after = last.unwrap_or_else(|| self.dice.pick(tasks));
        let up_to = if self.is_cart && self.dice.chance(60) {
            format!(" up-to {}", self.dice.pick(tasks))
        } else {
            String::new()
        };
        self.line("reaper", format!("{reaper} after {after}{up_to}"));
        let count = if self.keys > 1 || self.dice.chance(15) { 2 } else { 1 };
        self.line("reap", count);
        // Most of what goes wrong needs something deleted first, which takes many steps.
        if !self.has(Change) && self.dice.chance(50) {
            let last = tasks.iter().rfind(|task| task.starts_with("c1.")).cloned();
            self.line("begins-after", last.as_ref().unwrap_or(&tasks[0]));
            if self.dice.chance(40) {
                let away = self.dice.below(self.members());
                self.line("away", node(away));
            }
        }
    }
}

/// The name of the node with this number.
pub(super) fn node(number: usize) -> String {
    format!("n{}", number + 1)
}
