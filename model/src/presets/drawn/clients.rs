//! The clients of themed presets: their operations, coordinators and quorums.

use std::fmt::Write as _;

use rand::RngExt;

use super::{
    Choose, node,
    themed::{Draft, Theme},
    times,
};

/// Operation sequences on a register. Most remove a value, because broken rules tend to resurrect
/// removed values.
const REGISTERS: [&str; 10] = [
    "put | get",
    "put, put | get",
    "put | put, get",
    "put | put | get",
    "put, get, delete | get",
    "put, get, put | get",
    "put | get, put | get",
    "put | get, delete | get",
    "put | get, delete | put",
    "put, get, delete | put, get, delete",
];

/// Operation sequences on a cart. Only `cancel` refers to another task, which has the same key.
const CARTS: [&str; 10] = [
    "add | get",
    "add | add | get",
    "add, cancel c1.1 | get",
    "add | cancel c1.1 | get",
    "add | get, cancel-shown | get",
    "add | get, change | get",
    "add, cancel c1.1, add | get",
    "add, cancel c1.1 | add | get",
    "add, cancel c1.1 | add, cancel c2.1",
    "add, get, cancel-shown | add, get",
];

/// Operation sequences on a cart in which the first client ends with a removal, and additions
/// follow.
const LATE_ADDITIONS: [&str; 5] = [
    "add, cancel c1.1 | add | get",
    "add, cancel c1.1 | add, add",
    "add, add, cancel c1.1 | add | get",
    "add, get, change | add, get",
    "add, add, get, cancel-shown | add | add",
];

/// Operation sequences on one cart, by clients that keep sessions.
const SESSIONS: [&str; 8] = [
    "add, cancel c1.1, get, get",
    "add | get, cancel-shown, get, get",
    "add, get, get | cancel c1.1",
    "add, add, get, get | get, cancel-shown",
    "add, get, cancel-shown, get | add, get",
    "add, set, get | get",
    "add, get, set, get | add | get",
    "add, get, set, get | get, set, get",
];

/// Generates the lines of clients and returns the names of their tasks.
pub(super) fn draw(draft: &mut Draft<'_>) -> Vec<String> {
    let has_sessions = draft.is_cart && draft.rng.random_ratio(30, 100);
    let (stories, batch_percent): (&[&str], _) = match draft.is_cart {
        true if has_sessions => (&SESSIONS, 30),
        true if draft.has(Theme::Late) => (&LATE_ADDITIONS, 70),
        true => (&CARTS, 30),
        false => (&REGISTERS, 0),
    };
    let story = *draft.rng.pick(stories);
    let strict = [100, 0, 50][draft.rng.weighted(&[45, 25, 30])];
    let who = if has_sessions {
        "session"
    } else if draft.rng.random_ratio(12, 100) {
        "client-continues"
    } else {
        "client"
    };

    let has_second_key = draft.keys > 1 && !has_sessions;
    let mut names = Vec::new();
    let mut on_second_key = Vec::new();
    let mut additions: [Vec<String>; 2] = Default::default();

    for (client, script) in story.split(" | ").enumerate() {
        let mut tasks = Vec::new();
        let mut read = None;
        for (step, kind) in script.split(", ").enumerate() {
            let mut task = format!("{kind} at {}", places(draft, kind));
            if draft.rng.random_ratio(strict, 100) {
                task += " strict";
            } else if draft.rng.random_ratio(50, 100) {
                let quorum = 1 + draft.rng.random_range(0..draft.owners);
                write!(task, " quorum {quorum}").expect("a string takes all");
            }
            let is_second = match kind.strip_prefix("cancel ") {
                Some(added) => on_second_key.iter().any(|name| name == added),
                None => read.unwrap_or_else(|| has_second_key && draft.rng.random_ratio(40, 100)),
            };
            // Tasks after a read depend on its context.
            read = read.or((kind == "get").then_some(is_second));
            let name = format!("c{}.{}", client + 1, step + 1);
            if is_second {
                task += " key 1";
                on_second_key.push(name.clone());
            }
            let additions = &mut additions[usize::from(is_second)];
            let earlier: Vec<&str> = additions.iter().map(String::as_str).collect();
            task += &times::contents(draft.rng, kind, &earlier, batch_percent);
            additions.extend(times::adds(kind).then(|| name.clone()));
            if let Some(last) =
                names.last().filter(|_| step == 0 && draft.rng.random_ratio(75, 100))
            {
                write!(task, " after {last}").expect("a string takes all");
            }
            names.push(name);
            tasks.push(task);
        }
        draft.line(who, tasks.join(", "));
    }
    names
}

/// Generates a task's possible coordinators and retry targets.
fn places(draft: &mut Draft<'_>, kind: &str) -> String {
    let place = |draft: &mut Draft<'_>| {
        if draft.outsiders > 0 && draft.rng.random_ratio(if kind == "get" { 35 } else { 15 }, 100) {
            draft.members()
        } else if draft.fallbacks > 0
            && draft.rng.random_ratio(if draft.has(Theme::NonOwners) { 60 } else { 8 }, 100)
        {
            draft.owners + draft.rng.random_range(0..draft.fallbacks)
        } else {
            draft.rng.random_range(0..draft.owners)
        }
    };
    let first = place(draft);
    let mut text = node(first);
    let other = place(draft);
    let elsewhere = place(draft);
    if other != first && draft.rng.random_ratio(12, 100) {
        write!(text, " {}", node(other)).expect("a string takes all");
    }
    let is_retried = draft.has(Theme::Retry) && draft.is_cart && kind != "get";
    if is_retried && elsewhere != first && draft.rng.random_ratio(80, 100) {
        write!(text, " retry {}", node(elsewhere)).expect("a string takes all");
    }
    text
}
