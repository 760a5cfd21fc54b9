//! Overrides: the requests whose quorum is not the bucket's, what `--set` leaves unchanged,
//! and what it switches off.

use super::{
    Plan, Preset,
    read::{LIST_KEYS, Line},
};
use crate::{
    budget::Budget,
    world::{
        client::{Op, Task, TaskKind},
        plan::WorldPlan,
    },
};

impl Preset {
    /// Describes each request whose quorum is not the bucket's: ``c1.1 has W=1 (`quorum 1`)``.
    pub(crate) fn own_quorums(&self) -> Vec<String> {
        let Plan::World(plan) = &self.plan else { return Vec::new() };
        tasks(plan).filter_map(|(op, task)| own_quorum(plan, op, task)).collect()
    }

    /// Returns a sentence for each `--set` that changes less than it seems to.
    pub(crate) fn unchanged_by_overrides(&self) -> Vec<String> {
        let (of_file, overrides): (Vec<Line<'_>>, Vec<Line<'_>>) =
            self.lines().into_iter().partition(|line| line.number.is_some());
        let note = |&Line { key, value, .. }: &Line<'_>| {
            let rest = if LIST_KEYS.contains(&key) {
                let is_added = of_file.iter().any(|line| line.key == key);
                is_added.then(|| format!("adds to the preset's `{key}` lines, and replaces none"))
            } else if let Plan::World(plan) = &self.plan {
                unchanged_quorums(plan, key)
            } else {
                None
            };
            Some(format!("--set {key}={value} {}", rest?))
        };
        overrides.iter().filter_map(note).collect()
    }

    /// Returns the values that the command line gives to a key.
    pub(crate) fn overridden(&self, key: &str) -> impl Iterator<Item = &str> {
        let lines = self.lines().into_iter();
        lines.filter(move |line| line.number.is_none() && line.key == key).map(|line| line.value)
    }

    /// Whether the command line switches off a mechanism, or an event or the fallbacks of the file.
    pub(super) fn has_switched_off(&self) -> bool {
        let (of_file, overrides): (Vec<Line<'_>>, Vec<Line<'_>>) =
            self.lines().into_iter().partition(|line| line.number.is_some());
        let is_off = |line: &Line<'_>| line.value == "no" || line.value.parse() == Ok(0_u8);
        overrides.iter().any(|line| {
            let key = line.key;
            let is_switch = Budget::named(key).is_some() || ["fallbacks", "trees"].contains(&key);
            let was_on = of_file.iter().rfind(|line| line.key == key).is_some_and(|it| !is_off(it));
            key == "without" || (is_switch && was_on && is_off(line))
        })
    }
}

/// Says which requests a line does not affect, if its `key` is that of a quorum.
fn unchanged_quorums(plan: &WorldPlan, key: &str) -> Option<String> {
    let (letter, only_strict, requests) = match key {
        "r" => ('R', false, "reads"),
        "w" => ('W', false, "writes"),
        "strict-r" => ('R', true, "strict reads"),
        "strict-w" => ('W', true, "strict writes"),
        _ => return None,
    };
    let mut concerned: Vec<(Op, &Task)> = tasks(plan).collect();
    concerned.retain(|(_, task)| quorum_letter(task) == letter && (task.strict || !only_strict));
    if concerned.is_empty() {
        return Some(format!("changes no request, because the preset has no {requests}"));
    }

    // A strict request without a quorum of its own does follow `strict-r` or `strict-w`.
    concerned.retain(|(_, task)| task.quorum.is_some() || !only_strict);
    let unchanged: Vec<String> =
        concerned.iter().filter_map(|(op, task)| own_quorum(plan, *op, task)).collect();
    (!unchanged.is_empty()).then(|| format!("does not change that {}", unchanged.join(", ")))
}

/// Describes the quorum of a task and the words that set it, unless it is the bucket's R or W.
fn own_quorum(plan: &WorldPlan, op: Op, task: &Task) -> Option<String> {
    let letter = quorum_letter(task);
    let (usual, strict) = match letter {
        'R' => (plan.quorums.r, plan.strict_quorums().r),
        _ => (plan.quorums.w, plan.strict_quorums().w),
    };
    let (quorum, cause) = match task.quorum {
        Some(own) if own != usual => (own, format!("quorum {own}")),
        None if task.strict && strict > usual => (strict, "strict".to_owned()),
        Some(_) | None => return None,
    };
    Some(format!("{op} has {letter}={quorum} (`{cause}`)"))
}

fn quorum_letter(task: &Task) -> char {
    if task.kind == TaskKind::Get { 'R' } else { 'W' }
}

/// Returns the tasks that wait for a quorum.
fn tasks(plan: &WorldPlan) -> impl Iterator<Item = (Op, &Task)> {
    let all = plan.clients.iter().zip(0..).flat_map(|(script, client)| {
        script.tasks.iter().zip(0..).map(move |(task, step)| (Op { client, step }, task))
    });
    all.filter(|(_, task)| task.kind != TaskKind::AcceptLoss)
}
