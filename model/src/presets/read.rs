//! The parser of preset files.

use cartwheel_protocol::{
    Config,
    bucket::{Conflict, Kind, Spread},
    id::{AddId, ClusterId},
};

use super::{
    ErrorMessage, Plan, Preset,
    tasks::{Words, decree, task},
};
use crate::{
    budget::Budget,
    decrees::DecreePlan,
    observer::Witness,
    world::{
        client::Script,
        plan::{Reaper, Suspicion, WorldPlan},
    },
};

/// A line of a file: `key: value`.
#[derive(Clone, Copy, Debug)]
struct Line<'a> {
    /// Its number, or none for a setting of the command line.
    number: Option<usize>,
    key: &'a str,
    value: &'a str,
}

impl Line<'_> {
    fn number(&self) -> Result<u8, ErrorMessage> {
        self.value.parse().map_err(|_| format!("`{}` is not a number from 0 to 255", self.value))
    }

    fn flag(&self) -> Result<bool, ErrorMessage> {
        match self.value {
            "yes" => Ok(true),
            "no" => Ok(false),
            other => Err(format!("`{other}` is not yes or no")),
        }
    }

    fn nodes(&self) -> Result<Vec<u8>, ErrorMessage> {
        let mut words = Words::of(self.value);
        let nodes = words.nodes();
        let rest = words.next();
        rest.map_or(Ok(nodes), |word| Err(format!("`{word}` is not a node such as n1")))
    }

    /// What is wrong, and where.
    fn wrong(&self, why: &str) -> ErrorMessage {
        match self.number {
            Some(number) => format!("line {number}: {}: {why}", self.key),
            None => format!("--set {}: {why}", self.key),
        }
    }
}

impl Preset {
    /// Reads a file. `settings` are further lines, with `=` in place of the colon, that come after
    /// those of the file.
    pub fn read(name: &str, text: &str, settings: &[String]) -> Result<Self, ErrorMessage> {
        let mut lines = Vec::new();
        for (at, line) in text.lines().enumerate() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let (key, value) = line
                .split_once(':')
                .ok_or_else(|| format!("line {}: `{line}` is not `key: value`", at + 1))?;
            lines.push(Line { number: Some(at + 1), key: key.trim(), value: value.trim() });
        }
        for setting in settings {
            let (key, value) =
                setting.split_once('=').ok_or_else(|| format!("`{setting}` is not NAME=VALUE"))?;
            lines.push(Line { number: None, key: key.trim(), value: value.trim() });
        }
        let mut preset = Self {
            name: name.to_owned(),
            why: String::new(),
            plan: Plan::World(Box::new(WorldPlan::new(1, 0, Kind::Register))),
            shows: Vec::new(),
            states: None,
            settings: settings.to_vec(),
            text: text.to_owned(),
        };
        lines.retain(|line| !preset.take_title(line));
        if let Some(line) = lines.iter().find(|line| line.key == "shows") {
            return Err(line.wrong(&format!("there is no event `{}`", line.value)));
        }
        preset.plan = if lines.iter().any(|line| line.key == "voters") {
            Plan::Decrees(decree_plan(&lines)?)
        } else {
            Plan::World(Box::new(world_plan(&lines)?))
        };
        Ok(preset)
    }

    /// Takes a line that is not part of the plan; `false` if it is.
    fn take_title(&mut self, line: &Line<'_>) -> bool {
        match line.key {
            "why" => line.value.clone_into(&mut self.why),
            "states" => self.states = line.value.parse().ok(),
            "shows" => match Witness::named(line.value) {
                Some(witness) => self.shows.push(witness),
                None => return false,
            },
            _ => return false,
        }
        true
    }
}

/// Reads the plan of a world. The numbers of nodes come first, since majorities follow from them.
fn world_plan(lines: &[Line<'_>]) -> Result<WorldPlan, ErrorMessage> {
    let count = |key: &str, default: u8| {
        let line = lines.iter().rev().find(|line| line.key == key);
        line.map_or(Ok(default), |line| line.number().map_err(|why| line.wrong(&why)))
    };
    let mut plan = WorldPlan::new(count("owners", 1)?, count("fallbacks", 0)?, Kind::Register);
    for line in lines {
        match set_world(&mut plan, line) {
            Ok(true) => {}
            Ok(false) => return Err(line.wrong(&unknown(WORLD_KEYS))),
            Err(why) => return Err(line.wrong(&why)),
        }
    }
    Ok(plan)
}

const WORLD_KEYS: &str = "owners, fallbacks, outsiders, members, zones, spread, kind, conflict, r, \
                          w, cancelled, other-owners, other-r, other-w, other-keys, keys, \
                          partitions, trees, slow-disks, slow, client, client-goes-on, \
                          begins-after, away, decree, decreed, behind, suspects, may-suspect, \
                          lossy, crashing, losing, deeper-trees, reaper, why, shows, states, \
                          limits such as reap-page";

fn unknown(keys: &str) -> ErrorMessage {
    format!(
        "there is nothing of that name; there are {keys}, {}",
        Budget::ALL.map(Budget::name).join(", ")
    )
}

/// Applies one line; `false` if its key means nothing.
fn set_world(plan: &mut WorldPlan, line: &Line<'_>) -> Result<bool, ErrorMessage> {
    match line.key {
        "owners" | "fallbacks" => {}
        "outsiders" => plan.outsiders = line.number()?,
        "members" => plan.members = line.number()?,
        "kind" => plan.kind = kind(line.value)?,
        "conflict" => plan.conflict = conflict(line.value)?,
        "spread" => plan.spread = spread(line.value)?,
        "zones" => {
            let zone = |word: &str| word.parse().map_err(|_| format!("`{word}` is not a number"));
            plan.zones = line.value.split_whitespace().map(zone).collect::<Result<_, _>>()?;
        }
        "r" => plan.quorums.r = line.number()?,
        "w" => plan.quorums.w = line.number()?,
        "cancelled" => plan.cancelled_bound = line.number()?.into(),
        "other-owners" => plan.others.owners = line.number()?,
        "other-r" => plan.others.quorums.r = line.number()?,
        "other-w" => plan.others.quorums.w = line.number()?,
        "other-keys" => plan.others.keys = line.number()?,
        "keys" => plan.keys = line.number()?,
        "partitions" => plan.partitions = line.number()?,
        "trees" => plan.trees = line.flag()?,
        "slow-disks" => plan.slow_disks = line.flag()?,
        "slow" => plan.slow = line.nodes()?,
        "begins-after" => plan.begins_after = Some(Words::of(line.value).op()?),
        "away" => plan.away = line.nodes()?,
        "decreed" => plan.decreed = line.number()?,
        "behind" => plan.behind = line.nodes()?,
        "lossy" => plan.lossy = line.nodes()?,
        "crashing" => plan.crashing = line.nodes()?,
        "losing" => plan.losing = line.nodes()?,
        "deeper-trees" => plan.deeper_trees = line.nodes()?,
        "suspects" => plan.suspicions.push(suspicion(line)?),
        "may-suspect" => plan.possible_suspicions.push(suspicion(line)?),
        "client" | "client-goes-on" => {
            let tasks = line.value.split(',').map(task).collect::<Result<Vec<_>, _>>()?;
            let mut script = Script::new(tasks);
            script.continues_after_failure = line.key == "client-goes-on";
            plan.clients.push(script);
        }
        "decree" => plan.decrees.push(decree(line.value)?),
        "reaper" => {
            let mut words = Words::of(line.value);
            let node = words.node()?;
            let wrong = || format!("`{}` is not `n1 after c1.3 up-to c1.1`", line.value);
            let after = if words.next() == Some("after") { words.op()? } else { Err(wrong())? };
            let up_to = match words.next() {
                Some("up-to") => Some(words.op()?),
                Some(_) => Err(wrong())?,
                None => None,
            };
            plan.reaper = Some(Reaper { node, after, up_to });
        }
        name if Config::new(ClusterId(0)).limit_mut(name).is_some() => {
            let value: usize = line.number()?.into();
            if value == 0 && !name.starts_with("first-") {
                return Err("a limit of 0 lets nothing happen; 1 is the least".into());
            }
            plan.limits.push((name.to_owned(), value));
        }
        _ => match Budget::named(line.key) {
            Some(budget) => plan.budgets = plan.budgets.with(budget, line.number()?),
            None => return Ok(false),
        },
    }
    Ok(true)
}

fn suspicion(line: &Line<'_>) -> Result<Suspicion, ErrorMessage> {
    match line.nodes()?[..] {
        [node, other] => Ok(Suspicion { node, other }),
        _ => Err(format!("`{}` is not two nodes: n1 n2", line.value)),
    }
}

fn kind(name: &str) -> Result<Kind, ErrorMessage> {
    match name {
        "register" => Ok(Kind::Register),
        "cart" => Ok(Kind::Cart),
        other => Err(format!("`{other}` is not register or cart")),
    }
}

fn conflict(name: &str) -> Result<Conflict, ErrorMessage> {
    match name {
        "siblings" => Ok(Conflict::Siblings),
        "last-write-wins" => Ok(Conflict::LastWriteWins),
        other => Err(format!("`{other}` is not siblings or last-write-wins")),
    }
}

fn spread(name: &str) -> Result<Spread, ErrorMessage> {
    match name {
        "node" => Ok(Spread::Node),
        "zone" => Ok(Spread::Zone),
        other => Err(format!("`{other}` is not node or zone")),
    }
}

const DECREE_KEYS: &str = "voters, owners, change, reports, shards, gossip, proposing, crashing, \
                           raising, reaper, floor-ms, why, shows, states";

/// Reads the plan of members that vote.
fn decree_plan(lines: &[Line<'_>]) -> Result<DecreePlan, ErrorMessage> {
    let mut plan = DecreePlan::new(0);
    for line in lines {
        match set_decrees(&mut plan, line) {
            Ok(true) => {}
            Ok(false) => return Err(line.wrong(&unknown(DECREE_KEYS))),
            Err(why) => return Err(line.wrong(&why)),
        }
    }
    Ok(plan)
}

fn set_decrees(plan: &mut DecreePlan, line: &Line<'_>) -> Result<bool, ErrorMessage> {
    match line.key {
        "voters" => (plan.members, plan.owners) = (line.number()?, line.number()?),
        "change" => plan.changes.extend(line.nodes()?),
        "owners" => plan.owners = line.number()?,
        "reports" => plan.reports = line.flag()?,
        "shards" => plan.shards = line.number()?.into(),
        "gossip" => plan.gossip = line.flag()?,
        "proposing" => {
            plan.proposing = line.nodes()?;
            plan.budgets = plan.budgets.with(Budget::Propose, plan.proposing.len() as u8);
        }
        "crashing" => plan.crashing = line.nodes()?,
        "raising" => plan.raising = line.nodes()?,
        "reaper" => plan.reaper = line.nodes()?.first().copied(),
        "floor-ms" => {
            let ms: u64 = line.value.parse().map_err(|_| format!("`{}` is no time", line.value))?;
            plan.floor = AddId(u128::from(ms) << 80);
        }
        _ => match Budget::named(line.key) {
            Some(budget) => plan.budgets = plan.budgets.with(budget, line.number()?),
            None => return Ok(false),
        },
    }
    Ok(true)
}
