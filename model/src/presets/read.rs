//! The parser of preset files.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Config, Mechanism,
    bucket::{Conflict, Kind, Spread},
    id::{AddId, ClusterId},
};

use super::{
    ErrorMessage, Plan, Preset,
    tasks::{Words, decree, task},
};
use crate::{
    budget::Budget,
    decrees::{DecreePlan, Resize},
    observer::Witness,
    property::Property,
    reduction::Reduction,
    suggest::{suggest, suggest_or_list},
    world::{
        client::{ClientKind, Script},
        plan::{Reaper, Suspicion, WorldPlan, clocks::SlowClock},
    },
};

/// The length of the longest line, in bytes.
const MAX_LINE_BYTES: usize = 4_096;
/// The largest number that a `states` line may declare.
const MAX_STATES: u64 = 1_000_000_000_000;

/// The keys whose lines each add a client.
pub(super) const CLIENT_KEYS: [&str; 3] = ["client", "client-continues", "session"];
/// The keys whose lines each add something to the plan.
pub(super) const LIST_KEYS: [&str; 7] =
    ["client", "client-continues", "session", "decree", "suspects", "may-suspect", "change"];
/// The other keys that may be repeated.
const SET_KEYS: [&str; 5] = ["require", "shows", "idle", "no-reduction", "without"];
/// The keys that imply the value of another: `keys` and `propose`.
const IMPLYING_KEYS: [&str; 2] = ["key-owners", "proposing"];

/// A line of a file: `key: value`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Line<'a> {
    /// The line number, or `None` for a command-line override.
    pub(super) number: Option<usize>,
    pub(super) key: &'a str,
    pub(super) value: &'a str,
}

impl<'a> Line<'a> {
    fn new(number: Option<usize>, key: &'a str, value: &'a str) -> Self {
        let key = if key.trim() == "n" { "owners" } else { key.trim() };
        Self { number, key, value: value.trim() }
    }

    /// Whether a later line with the same key adds to this one, and does not override it.
    pub(super) fn is_repeatable(&self) -> bool {
        LIST_KEYS.contains(&self.key) || SET_KEYS.contains(&self.key)
    }

    fn number(&self) -> Result<u8, ErrorMessage> {
        self.value.parse().map_err(|_| format!("`{}` is not a number from 0 to 255", self.value))
    }

    fn limit(&self) -> Result<u8, ErrorMessage> {
        match self.number()? {
            0 => Err("a limit must be at least 1".into()),
            limit => Ok(limit),
        }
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

    /// Parses the value with `parse`, which must use all of its words.
    fn whole<T>(
        &self,
        parse: impl FnOnce(&mut Words<'a>) -> Result<T, ErrorMessage>,
    ) -> Result<T, ErrorMessage> {
        let mut words = Words::of(self.value);
        let parsed = parse(&mut words)?;
        words.next().map_or(Ok(parsed), |word| Err(format!("unexpected `{word}` at the end")))
    }

    fn script(&self, kind: ClientKind) -> Result<Script, ErrorMessage> {
        Ok(Script { tasks: self.value.split(',').map(task).collect::<Result<_, _>>()?, kind })
    }

    /// Parses the value as a property, which must be in `allowed`.
    fn property(&self, allowed: &[Property]) -> Result<Property, ErrorMessage> {
        let name = self.value;
        Property::named(name).filter(|property| allowed.contains(property)).ok_or_else(|| {
            let names: Vec<&str> = allowed.iter().map(|property| property.name()).collect();
            format!("`{name}` is not a property for this line; {}", suggest_or_list(name, &names))
        })
    }

    /// Returns an error message that names this line.
    pub(super) fn wrong(&self, why: &str) -> ErrorMessage {
        let has_capitals = self.key.chars().chain(self.value.chars()).any(char::is_uppercase);
        let case = if has_capitals && self.key != "why" { " (letter case matters)" } else { "" };
        match self.number {
            Some(number) => format!("line {number}: {}: {why}{case}", self.key),
            None if self.key == "without" => format!("--without: {why}{case}"),
            None => format!("--set {}: {why}{case}", self.key),
        }
    }
}

/// Splits a file into its lines. `overrides` are further lines, with `=` in place of the colon,
/// that come after those of the file.
pub(super) fn lines<'a>(
    text: &'a str,
    overrides: &'a [String],
) -> Result<Vec<Line<'a>>, ErrorMessage> {
    let mut lines = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if line.len() > MAX_LINE_BYTES {
            return Err(format!("line {number} is longer than {MAX_LINE_BYTES} bytes"));
        }
        let content = without_comment(line).trim();
        if content.is_empty() {
            continue;
        }
        let (key, value) = content
            .split_once(':')
            .ok_or_else(|| format!("line {number}: `{content}` is not `key: value`"))?;
        lines.push(Line::new(Some(number), key, value));
    }
    for line in overrides {
        if line.len() > MAX_LINE_BYTES || line.contains('\n') {
            return Err(format!("--set takes one line of at most {MAX_LINE_BYTES} bytes"));
        }
        let (key, value) = line
            .split_once('=')
            .ok_or_else(|| format!("--set {line}: expected NAME=VALUE, such as crash=2"))?;
        lines.push(Line::new(None, key, value));
    }
    Ok(lines)
}

/// Cuts a line at its `#`. The value of `why` is prose, in which `#` is a character like any other.
fn without_comment(line: &str) -> &str {
    let is_prose = line.split_once(':').is_some_and(|(key, _)| key.trim() == "why");
    match line.split_once('#') {
        Some((content, _)) if !is_prose => content,
        Some(_) | None => line,
    }
}

/// Refuses a key that the file, or the command line, gives twice.
pub(super) fn refuse_repeated(lines: &[Line<'_>]) -> Result<(), ErrorMessage> {
    let mut seen = BTreeMap::new();
    for line in lines.iter().filter(|line| !line.is_repeatable()) {
        match seen.insert((line.key, line.number.is_some()), line.number) {
            None => {}
            Some(None) => return Err(line.wrong("this is given twice")),
            Some(Some(first)) => {
                return Err(line.wrong(&format!("this is given twice, first in line {first}")));
            }
        }
    }
    Ok(())
}

impl Preset {
    /// Parses a file and the `NAME=VALUE` overrides that follow its lines. Unlike [`Preset::find`],
    /// this does not check that the lines are consistent with each other.
    pub fn read(name: &str, text: &str, overrides: &[String]) -> Result<Self, ErrorMessage> {
        let mut preset = Self {
            name: name.to_owned(),
            why: String::new(),
            plan: Plan::World(Box::new(WorldPlan::new(1, 0, Kind::Register))),
            shows: Vec::new(),
            idle: Vec::new(),
            requested: Vec::new(),
            is_drawn: false,
            expects: None,
            states: None,
            overrides: overrides.to_vec(),
            text: text.to_owned(),
        };
        let mut of_plan = Vec::new();
        for line in lines(text, overrides)? {
            // A budget from the command line must be spent, whatever the file says.
            if line.number.is_none() {
                preset.idle.retain(|budget| budget.name() != line.key);
                preset.requested.extend(Budget::named(line.key));
            }
            if !preset.take_title(&line).map_err(|why| line.wrong(&why))? {
                of_plan.push(line);
            }
        }
        // What a file states wins over what it implies, in whichever order it has these lines.
        of_plan.sort_by_key(|line| line.number.is_none() || !IMPLYING_KEYS.contains(&line.key));
        preset.plan = if of_plan.iter().any(|line| line.key == "voters") {
            Plan::Decrees(decree_plan(&of_plan)?)
        } else {
            Plan::World(Box::new(world_plan(&of_plan)?))
        };
        Ok(preset)
    }

    /// Applies a metadata line. Returns `false` if the line belongs to the plan instead.
    fn take_title(&mut self, line: &Line<'_>) -> Result<bool, ErrorMessage> {
        let value = line.value;
        match line.key {
            "why" => value.clone_into(&mut self.why),
            "states" => {
                let states = value.parse().ok().filter(|states| *states <= MAX_STATES);
                let wrong = || format!("`{value}` is not a number from 0 to {MAX_STATES}");
                self.states = Some(states.ok_or_else(wrong)?);
            }
            "idle" => self.idle.push(Budget::named(value).ok_or_else(|| {
                let names = Budget::ALL.map(Budget::name);
                format!("unknown budget `{value}`; {}", suggest_or_list(value, &names))
            })?),
            "drawn" => self.is_drawn = line.flag()?,
            "expect" => self.expects = Some(line.property(&Property::WITH_MONITORS)?),
            "shows" => self.shows.push(Witness::of_preset(value).ok_or_else(|| {
                let names = Witness::ALL.map(Witness::name);
                format!("unknown event `{value}`; {}", suggest_or_list(value, &names))
            })?),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Parses a data-model plan. Node counts are read first, because default quorums depend on them.
fn world_plan(lines: &[Line<'_>]) -> Result<WorldPlan, ErrorMessage> {
    let count = |key: &str, default: u8| {
        let line = lines.iter().rev().find(|line| line.key == key);
        line.map_or(Ok(default), |line| line.number().map_err(|why| line.wrong(&why)))
    };
    let mut plan = WorldPlan::new(count("owners", 1)?, count("fallbacks", 0)?, Kind::Register);
    for line in lines {
        match set_world(&mut plan, line) {
            Ok(true) => {}
            Ok(false) if line.key == "partition" => return Err(line.wrong(NO_PARTITION)),
            Ok(false) => {
                return Err(line.wrong(&unknown(line.key, WORLD_KEYS, &Budget::of_worlds())));
            }
            Err(why) => return Err(line.wrong(&why)),
        }
    }
    // These lines win over `trees` and `conflict`, in whichever order.
    for line in lines.iter().filter(|line| line.key == "without") {
        let mechanism = mechanism(line.value, plan.kind).map_err(|why| line.wrong(&why))?;
        plan.switch_off(mechanism);
    }
    Ok(plan)
}

/// Parses a mechanism that a bucket of this kind can do without.
fn mechanism(name: &str, kind: Kind) -> Result<Mechanism, ErrorMessage> {
    let names = Mechanism::ALL.map(Mechanism::name);
    match Mechanism::named(name) {
        None => Err(format!("unknown mechanism `{name}`; {}", suggest_or_list(name, &names))),
        Some(Mechanism::VectorClocks) if kind == Kind::Cart => {
            Err("carts always merge, so last-write-wins needs a preset of a register".into())
        }
        Some(mechanism) => Ok(mechanism),
    }
}

/// The error for `partition`, which is a fault in campaigns.
const NO_PARTITION: &str = "unknown name; messages are always delayed arbitrarily, so express a \
                            network partition by its effects: `replica-timeout=1`, `drop=1` or \
                            `suspects=n1 n3` (`partitions` is the number of slices of the ring)";

/// The keys of the data model besides budgets, for suggestions.
const WORLD_KEYS: &str = "owners fallbacks outsiders members zones spread kind conflict r w \
                          strict-r strict-w clock-entries cancelled other-owners other-r other-w \
                          other-keys keys partitions trees slow-disks slow client client-continues \
                          begins-after unreachable decree decreed behind suspects may-suspect \
                          lossy crashing faulty-disks deeper-trees reaper require expect why shows \
                          states skip-equal distant backup-page catch-up-parallel \
                          anti-entropy-batch handoff-page first-source first-fallback \
                          read-all-one-in max-siblings max-cart-entries max-loss-requests \
                          tree-page reap-page max-marks repair-parallel max-pending max-replied \
                          max-object-bytes large-object-bytes page-bytes key-owners slow-clock \
                          no-reduction session eager-bytes node-config idle drawn voters without \
                          digest-read-bytes max-removals";

/// Returns the error for a key that is among neither the `keys` nor the `budgets` of a model.
fn unknown(key: &str, keys: &str, budgets: &[Budget]) -> ErrorMessage {
    let budgets: Vec<&str> = budgets.iter().map(|budget| budget.name()).collect();
    if Budget::named(key).is_some() {
        return format!("this preset's model has only these budgets: {}", budgets.join(", "));
    }
    if Mechanism::named(key).is_some() {
        return format!("this is a mechanism; switch it off with `--without {key}`");
    }

    let names: Vec<&str> = keys.split(' ').chain(budgets).collect();
    // The paper's N is the first thing that people try.
    let meant = if key == "N" { "owners" } else { key };
    let all = format!("expected one of: {}", names.join(", "));
    format!("unknown name; {}", suggest(meant, names, &all))
}

/// Applies one line. Returns `false` if its key is unknown.
fn set_world(plan: &mut WorldPlan, line: &Line<'_>) -> Result<bool, ErrorMessage> {
    match line.key {
        "owners" | "fallbacks" | "without" => {}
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
        "strict-r" => plan.strict_r = Some(line.number()?),
        "strict-w" => plan.strict_w = Some(line.number()?),
        "clock-entries" => plan.clock_entries = Some(line.limit()?),
        "require" => {
            let mut opt_in = Property::WITH_MONITORS.to_vec();
            opt_in.retain(|property| property.is_opt_in());
            plan.required.push(line.property(&opt_in)?);
        }
        "no-reduction" => plan.reductions.switch_off(line.value, &Reduction::OF_PRESETS)?,
        "cancelled" => plan.cancelled_bound = line.number()?.into(),
        "other-owners" => plan.others.owners = line.number()?,
        "other-r" => plan.others.quorums.r = line.number()?,
        "other-w" => plan.others.quorums.w = line.number()?,
        "other-keys" => plan.others.keys = line.number()?,
        "keys" => plan.keys = line.number()?,
        "partitions" => plan.partitions = line.number()?,
        "key-owners" => {
            let owners = line.value.split(',').map(|value| Line { value, ..*line }.nodes());
            plan.key_owners = owners.collect::<Result<_, _>>()?;
            plan.keys = u8::try_from(plan.key_owners.len()).unwrap_or(u8::MAX);
        }
        "trees" => plan.trees = line.flag()?,
        "skip-equal" => plan.skips_equal = line.flag()?,
        "node-config" => plan.has_node_config = line.flag()?,
        "slow-disks" => plan.slow_disks = line.flag()?,
        "slow" => plan.slow = line.nodes()?,
        "begins-after" => plan.begins_after = Some(line.whole(Words::op)?),
        "unreachable" => plan.unreachable = line.nodes()?,
        "decreed" => plan.decreed = line.number()?,
        "behind" => plan.behind = line.nodes()?,
        "lossy" => plan.lossy = line.nodes()?,
        "crashing" => plan.crashing = line.nodes()?,
        "faulty-disks" => plan.faulty_disks = line.nodes()?,
        "distant" => plan.distant = line.nodes()?,
        "deeper-trees" => plan.deeper_trees = line.nodes()?,
        "slow-clock" => plan.slow_clock = Some(slow_clock(line)?),
        "suspects" => plan.suspicions.push(suspicion(line)?),
        "may-suspect" => plan.possible_suspicions.push(suspicion(line)?),
        "client" => plan.clients.push(line.script(ClientKind::Stops)?),
        "client-continues" => plan.clients.push(line.script(ClientKind::Continues)?),
        "session" => plan.clients.push(line.script(ClientKind::Session)?),
        "decree" => plan.decrees.push(decree(line.value)?),
        "reaper" => plan.reaper = Some(line.whole(reaper)?),
        name if Config::new(ClusterId(0)).limit_mut(name).is_some() => {
            let value = if name.starts_with("first-") { line.number()? } else { line.limit()? };
            plan.limits.retain(|(other, _)| other != name);
            plan.limits.push((name.to_owned(), value.into()));
        }
        _ => match Budget::named(line.key).filter(|it| Budget::of_worlds().contains(it)) {
            Some(budget) => plan.budgets = plan.budgets.with(budget, line.number()?),
            None => return Ok(false),
        },
    }
    Ok(true)
}

fn reaper(words: &mut Words<'_>) -> Result<Reaper, ErrorMessage> {
    const EXPECTED: &str = "expected `n1 after c1.3`, or `n1 after c1.3 up-to c1.1`";
    let node = words.node()?;
    if words.next() != Some("after") {
        return Err(EXPECTED.into());
    }
    let after = words.op()?;
    let up_to = match words.next() {
        Some("up-to") => Some(words.op()?),
        Some(_) => return Err(EXPECTED.into()),
        None => None,
    };
    Ok(Reaper { node, after, up_to })
}

fn suspicion(line: &Line<'_>) -> Result<Suspicion, ErrorMessage> {
    match line.nodes()?[..] {
        [node, other] => Ok(Suspicion { node, other }),
        _ => Err(format!("`{}` is not two nodes: n1 n2", line.value)),
    }
}

fn slow_clock(line: &Line<'_>) -> Result<SlowClock, ErrorMessage> {
    let mut words = Words::of(line.value);
    let clock = SlowClock { node: words.node()?, time_ms: words.time_ms()? };
    let wrong = || format!("`{}` is not a node and its time: n2 1h", line.value);
    words.next().map_or(Ok(clock), |_| Err(wrong()))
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

pub(super) fn spread(name: &str) -> Result<Spread, ErrorMessage> {
    match name {
        "node" => Ok(Spread::Node),
        "zone" => Ok(Spread::Zone),
        other => Err(format!("`{other}` is not node or zone")),
    }
}

fn resize(name: &str) -> Result<Resize, ErrorMessage> {
    match name {
        "join" => Ok(Resize::Join),
        "leave" => Ok(Resize::Leave),
        other => Err(format!("`{other}` is not join or leave")),
    }
}

/// The keys of the membership model besides budgets, for suggestions.
const DECREE_KEYS: &str = "voters owners change reports shards gossip proposing crashing bumping \
                           reaper floor slow-clock no-reduction why shows states idle drawn \
                           in-progress aborting";

/// Parses a membership-model plan.
fn decree_plan(lines: &[Line<'_>]) -> Result<DecreePlan, ErrorMessage> {
    let mut plan = DecreePlan::new(0);
    for line in lines {
        match set_decrees(&mut plan, line) {
            Ok(true) => {}
            Ok(false) if line.key == "without" => {
                return Err(line.wrong("this preset's model has no replicas"));
            }
            Ok(false) => {
                return Err(line.wrong(&unknown(line.key, DECREE_KEYS, &Budget::OF_DECREES)));
            }
            Err(why) => return Err(line.wrong(&why)),
        }
    }
    if lines.iter().all(|line| line.key != "owners") {
        plan.owners = plan.members;
    }
    Ok(plan)
}

fn set_decrees(plan: &mut DecreePlan, line: &Line<'_>) -> Result<bool, ErrorMessage> {
    match line.key {
        "voters" => plan.members = line.number()?,
        "change" => plan.changes.extend(line.nodes()?),
        "owners" => plan.owners = line.number()?,
        "in-progress" => plan.in_progress = Some(resize(line.value)?),
        "aborting" => plan.aborting = line.nodes()?,
        "reports" => plan.reports = line.flag()?,
        "shards" => plan.shards = line.number()?.into(),
        "no-reduction" => plan.reductions.switch_off(line.value, &Reduction::OF_PRESETS)?,
        "gossip" => plan.gossip = line.flag()?,
        "proposing" => {
            plan.proposing = line.nodes()?;
            let ballots = u8::try_from(plan.proposing.len());
            let ballots = ballots.map_err(|_| "expected at most 255 proposers")?;
            plan.budgets = plan.budgets.with(Budget::Propose, ballots);
        }
        "crashing" => plan.crashing = line.nodes()?,
        "bumping" => plan.bumping = line.nodes()?,
        "reaper" if line.value.is_empty() => plan.reaper = None,
        "reaper" => plan.reaper = Some(line.whole(Words::node)?),
        "floor" => plan.floor = AddId::first_at(line.whole(Words::time_ms)?),
        "slow-clock" => plan.slow_clock = Some(slow_clock(line)?),
        _ => match Budget::named(line.key).filter(|it| Budget::OF_DECREES.contains(it)) {
            Some(budget) => plan.budgets = plan.budgets.with(budget, line.number()?),
            None => return Ok(false),
        },
    }
    Ok(true)
}
