//! Runs one scenario and classifies its failure, if any.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use cartwheel_checker::{Event, EventType, Value, Verdict, cas_register, writable};
use cartwheel_simulator::{
    Behaviour, Cluster as Simulation, Counts, EntryEvent, Property, Settings, Subject,
    protocol::rules::Rules, with_node_names,
};

use super::{Scenario, subject};
use crate::{
    driver::{Campaign, Gate, Stop},
    history::{History, Recorder},
    simulate::cluster::{Covered, Moments, SimulatedCluster},
    workload::Workload,
};

/// What became of a simulated campaign.
#[derive(Debug)]
pub struct Played {
    /// What is wrong, if anything is.
    pub failure: Option<Failure>,
    /// What has happened in the cluster.
    pub counts: Counts,
    /// How many faults of each nemesis changed something, by its name.
    pub faults: Vec<(&'static str, u64)>,
    /// How many copies took each way while a nemesis was at work.
    pub covered: Covered,
    /// When each of these began, in microseconds: with the first fault of its kind.
    pub moments: Moments,
    /// The virtual time that has passed.
    pub lasted: Duration,
    /// The running hash of all events.
    pub trace: u64,
    /// The recording of every step, if one was requested.
    pub behaviour: Option<Behaviour>,
    /// The history.
    pub history: History,
    /// What each node was about at the end.
    pub nodes: Vec<String>,
    /// The trace of the entry that was watched.
    pub entry_events: Vec<EntryEvent>,
    /// The last steps that had to do with its key.
    pub steps: Vec<String>,
    /// The last requests of proposers for that key, if it is an atomic register.
    pub proposer_steps: Vec<String>,
    /// The last membership steps, if membership was traced.
    pub member_steps: Vec<String>,
}

/// What is wrong with a simulated campaign.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failure {
    /// Its kind: two failures of one kind may have the same cause.
    pub kind: Kind,
    /// What exactly.
    pub what: String,
    /// The entry that it is about, if it is about one.
    pub subject: Option<Subject>,
}

/// Kinds of failures.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// A node's own code panicked.
    Panic,
    /// A step has violated a property.
    Violation(Property),
    /// An acknowledged addition is gone.
    Lost,
    /// A cancelled addition is back.
    Resurrected,
    /// An addition is shown twice, or was never made.
    Invented,
    /// An addition is there that was refused for certain.
    Denied,
    /// A strict read missed a strict write.
    Stale,
    /// The history of a register is not linearizable.
    Nonlinearizable,
    /// The checker reached no verdict on the history of a register.
    Undecided,
    /// Owners hold different copies at the end.
    Diverged,
    /// A write failed although its quorum was there.
    Refused,
    /// A node ended by itself, or two have different layouts.
    Mishap,
    /// The faults have ended and something never does.
    Endless,
    /// Hardly anything was acknowledged, so that nothing is proved.
    Idle,
}

/// The part of the additions that reached a node and must be acknowledged, in hundredths.
const MIN_ACKNOWLEDGED: u64 = 20;

/// Plays a scenario.
pub fn play(scenario: &Scenario, rules: Rules) -> Played {
    play_with(scenario, scenario.settings(rules), |_| {})
}

/// Plays a scenario and traces one entry, or membership if there is no `subject`.
pub fn play_watching(scenario: &Scenario, rules: Rules, subject: Option<Subject>) -> Played {
    play_with(scenario, scenario.settings(rules), |cluster| match subject {
        Some(subject) => cluster.watch(subject),
        None => cluster.simulation_mut().watch_members(),
    })
}

/// Plays a scenario and records every step in `behaviour` if there is one.
pub fn play_recorded(scenario: &Scenario, rules: Rules, behaviour: Option<Behaviour>) -> Played {
    play_with(scenario, scenario.settings(rules), |cluster| {
        if let Some(behaviour) = behaviour {
            cluster.simulation_mut().record(behaviour);
        }
    })
}

/// Plays a scenario on sound nodes, with proposers that may have a mutant.
pub fn play_with_proposers(scenario: &Scenario, config: cartwheel_atomic::Config) -> Played {
    let settings = scenario.settings(Rules::sound());
    play_with(scenario, settings, |cluster| cluster.set_proposer_config(config))
}

/// Plays a scenario in which from a moment on, in microseconds, everything random follows from
/// another number.
pub(super) fn play_in_future(scenario: &Scenario, rules: Rules, future: (u64, u64)) -> Played {
    let mut settings = scenario.settings(rules);
    settings.futures.retain(|(from_us, _)| *from_us < future.0);
    settings.futures.push(future);
    play_with(scenario, settings, |_| {})
}

fn play_with(
    scenario: &Scenario,
    settings: Settings,
    prepare: impl FnOnce(&mut SimulatedCluster),
) -> Played {
    let epoch = Duration::from_micros(settings.epoch_us);
    let simulation = Simulation::new(settings).expect("a layout that can be had");
    let mut cluster = SimulatedCluster::new(simulation);
    prepare(&mut cluster);
    cluster.set_uses_other(scenario.cluster.uses_other);
    cluster.set_reaping(scenario.cluster.reaping);
    let recorder = Recorder::in_memory();
    let plan = &scenario.plan();
    let stop = &Stop::default();
    let gate = &Gate::default();
    let campaign = Campaign {
        cluster: &cluster,
        item_api: None,
        plan,
        recorder: &recorder,
        stop,
        gate,
        epoch,
    };
    let run = catch_unwind(AssertUnwindSafe(|| cluster.run(campaign.drive())));
    let history = recorder.into_history();
    let mut faults = Vec::new();
    let failure = match run {
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
            Some(Failure::new(Kind::Panic, text.unwrap_or_default()))
        }
        Ok(None) => violation(&cluster),
        Ok(Some(run)) => {
            faults = run.faults.into_iter().collect();
            let judge = if plan.workload.is_cas() { judge_registers } else { judge_carts };
            judge(scenario, &history, &run.final_phase.missing).or_else(|| mishap(&cluster))
        }
    };
    let simulation = cluster.simulation();
    // What a read missed is there all the time, and a violation ends with its last step.
    let is_gone = failure.as_ref().is_some_and(|failure: &Failure| {
        !matches!(failure.kind, Kind::Stale | Kind::Denied | Kind::Violation(_))
    });
    let steps = if is_gone && !simulation.entry_events().is_empty() {
        simulation.steps_to_last_change().map(str::to_owned).collect()
    } else {
        simulation.last_steps().map(str::to_owned).collect()
    };
    let mut behaviour = simulation.behaviour().cloned();
    for line in behaviour.iter_mut().flat_map(|behaviour| &mut behaviour.description) {
        *line = with_node_names(line);
    }
    Played {
        failure,
        counts: simulation.counts(),
        faults,
        covered: cluster.covered(),
        moments: cluster.moments(),
        lasted: Duration::from_micros(simulation.now_us()),
        trace: simulation.trace(),
        behaviour,
        history,
        nodes: simulation.describe(),
        entry_events: simulation.entry_events().to_vec(),
        steps,
        proposer_steps: cluster.proposer_steps(),
        member_steps: simulation.member_steps().collect(),
    }
}

fn violation(cluster: &SimulatedCluster) -> Option<Failure> {
    let simulation = cluster.simulation();
    let violation = simulation.violation()?;
    let about = violation.about.clone();
    let subject = about.map(|(key, entry)| Subject { key, entry, until_us: u64::MAX });
    let kind = Kind::Violation(violation.property);
    Some(Failure { kind, what: violation.to_string(), subject })
}

fn mishap(cluster: &SimulatedCluster) -> Option<Failure> {
    let simulation = cluster.simulation();
    Some(Failure::new(Kind::Mishap, simulation.mishaps().first()?))
}

fn judge_registers(scenario: &Scenario, history: &History, missing: &[String]) -> Option<Failure> {
    let check = cas_register::check(&history.to_events());
    if let Some(violation) = check.violations.first() {
        let subject = subject::of_register(scenario, violation);
        return Some(Failure { kind: Kind::Nonlinearizable, what: describe(violation), subject });
    }
    // Without counts, the checker could not read the history.
    let is_malformed = check.key_count == 0 && scenario.operations.is_none();
    if is_malformed || !check.undecided_keys.is_empty() {
        return Some(Failure::new(Kind::Undecided, check.error.unwrap_or_default()));
    }
    if !missing.is_empty() {
        return Some(Failure::new(Kind::Endless, missing.join("; ")));
    }
    // Faults may leave no strict quorum (A6), and shrinking may leave no write.
    let is_undisturbed = scenario.schedule.faults.is_empty() && scenario.must_be_writable();
    let idle = check.error.filter(|_| is_undisturbed && scenario.operations.is_none());
    idle.map(|why| Failure::new(Kind::Idle, why))
}

/// Returns a sentence like `read 1 succeeded at 2.104 s, but register 3 could only hold 2`.
fn describe(violation: &cas_register::Violation) -> String {
    let cas_register::Violation { key, operation, possible_values, .. } = violation;
    let is_refused = operation.outcome == cas_register::Outcome::ConditionFailed;
    let outcome = if is_refused { "failed its condition" } else { "succeeded" };
    let seconds = operation.completed.unwrap_or(operation.invoked).time_ns as f64 / 1e9;
    let text = |value: &Option<i64>| value.map_or(Value::Nil, Value::Int).to_string();
    let values = possible_values.iter().map(text).collect::<Vec<_>>().join(" or ");
    let request = operation.request;
    format!("{request} {outcome} at {seconds:.3} s, but register {key} could only hold {values}")
}

fn judge_carts(scenario: &Scenario, history: &History, missing: &[String]) -> Option<Failure> {
    let check = history.check();
    let diverged: Vec<String> = check.diverged.iter().map(|cart| cart.cart.clone()).collect();
    let found = [
        (Kind::Lost, check.lost_count, &check.lost),
        (Kind::Resurrected, check.resurrected_count, &check.resurrected),
        (Kind::Invented, check.duplicated_count, &check.duplicated),
        (Kind::Invented, check.phantom_count, &check.phantom),
        (Kind::Denied, check.denied_count, &check.denied),
        (Kind::Stale, check.stale_strict_count, &check.stale_strict),
        (Kind::Diverged, check.diverged_count, &diverged),
    ];
    // In the paper's carts removed additions may come back (§4.4): siblings are merged by union.
    let is_allowed =
        |kind| kind == Kind::Resurrected && scenario.clients.workload != Workload::Cart;
    let mut found = found.into_iter().filter(|(kind, _, _)| !is_allowed(*kind));
    if let Some((kind, count, list)) = found.find(|(_, count, _)| *count > 0) {
        let first = list.first().cloned().unwrap_or_default();
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        let subject = if kind == Kind::Diverged {
            Some(subject::of_cart(scenario, &first))
        } else if kind == Kind::Denied {
            subject::of_refusal(scenario, &history.to_events(), &first)
        } else if kind == Kind::Stale {
            subject::of_stale_read(scenario, &history.to_events(), &first)
        } else {
            subject::of_addition(scenario, &history.to_events(), &first)
        };
        return Some(Failure { kind, what: format!("{first}{others}"), subject });
    }
    if check.valid == Verdict::Invalid && !is_allowed(Kind::Resurrected) {
        return Some(Failure::new(Kind::Stale, check.error.unwrap_or_default()));
    }
    let plan = scenario.plan();
    // A write that is repeated after the reapers' age is too old by then (T1).
    let reaps = scenario.cluster.reaping;
    let is_in_time =
        reaps.is_none_or(|reaps| u128::from(reaps.older_than_ms) >= plan.timeout.as_millis());
    if let Some(may_miss) = scenario.may_miss() {
        let found = writable::check(history.outline(), may_miss);
        let is_wrong = |refused: &&writable::Refused| is_in_time || !may_be_too_old(refused);
        if let Some(first) = found.refused.iter().find(is_wrong) {
            let why = first.error.as_ref().map(ToString::to_string).unwrap_or_default();
            let refused = found.refused_count;
            let judged = found.judged_count;
            let what = format!("{refused} of {judged} writes; #{}: {why}", first.index);
            return Some(Failure::new(Kind::Refused, what));
        }
    }
    if !missing.is_empty() {
        return Some(Failure::new(Kind::Endless, missing.join("; ")));
    }
    let acknowledged = check.acknowledged_count;
    let attempts = check.attempt_count;
    let unsent = history.outline().filter(|event| reached_nobody(event)).count() as u64;
    let sent = attempts.saturating_sub(unsent);
    let is_idle = acknowledged * 100 < sent * MIN_ACKNOWLEDGED || acknowledged == 0;
    // Of a scenario that was shrunk anything may be left.
    (is_idle && scenario.operations.is_none() && scenario.must_be_writable())
        .then(|| Failure::new(Kind::Idle, format!("{acknowledged} of {sent} additions")))
}

/// Whether a write may have been refused because its add_id was too old. Where an attempt before
/// that one was not answered in time, the client says so instead: that attempt may have succeeded.
/// So does a node that had forwarded the write and takes it back after a silence: nobody holds it.
fn may_be_too_old(refused: &writable::Refused) -> bool {
    let reasons = ["the add_id is too old", "no answer: ", "outcome unknown: 0 of "];
    let is_of = |why: &str| reasons.iter().any(|reason| why.contains(reason));
    matches!(&refused.error, Some(Value::Text(why)) if is_of(why))
}

/// Whether this is the end of an addition that no node was there for. A client that asks one node
/// alone makes many of these while that node is down.
fn reached_nobody(event: &Event) -> bool {
    matches!(event.f.as_str(), "add" | "change")
        && event.event_type == EventType::Fail
        && matches!(&event.error, Some(Value::Text(why)) if why.starts_with("no node could be"))
}

impl Failure {
    fn new(kind: Kind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into(), subject: None }
    }

    /// Whether the other one has the same reason, as far as can be seen from outside: what never
    /// ends must be the same thing.
    pub fn is_like(&self, other: &Self) -> bool {
        let never_ends = |failure: &Self| {
            let reason = failure.what.split("; ").nth(1).unwrap_or_default();
            let words = reason.split_whitespace();
            let plain = words.filter(|word| !word.contains(char::is_numeric)).take(4);
            plain.collect::<Vec<_>>().join(" ")
        };
        self.kind == other.kind
            && (self.kind != Kind::Endless || never_ends(self) == never_ends(other))
    }
}

impl Kind {
    /// The failure in a sentence.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Panic => "The code of a node panicked.",
            Self::Violation(property) => property.meaning(),
            Self::Lost => "An acknowledged addition is lost.",
            Self::Resurrected => "A cancelled addition is back.",
            Self::Invented => "An addition is shown twice, or was never made.",
            Self::Denied => {
                "An addition is there, and its client was told that nothing was stored."
            }
            Self::Stale => "A strict read missed a strict write.",
            Self::Nonlinearizable => "No order of a register's operations explains their results.",
            Self::Undecided => "The checker reached no verdict on the history of a register.",
            Self::Diverged => "Owners hold different copies for good.",
            Self::Refused => "A write failed although its quorum was there.",
            Self::Mishap => "A node ended by itself, or two have different layouts.",
            Self::Endless => "The faults have ended, and something never does.",
            Self::Idle => "Hardly any write was acknowledged, so that nothing is proved.",
        }
    }

    /// Its name in summaries.
    pub fn name(self) -> &'static str {
        match self {
            Self::Panic => "panic",
            Self::Violation(property) => property.name(),
            Self::Lost => "lost",
            Self::Resurrected => "resurrected",
            Self::Invented => "invented",
            Self::Denied => "denied",
            Self::Stale => "stale",
            Self::Nonlinearizable => "nonlinearizable",
            Self::Undecided => "undecided",
            Self::Diverged => "diverged",
            Self::Refused => "refused",
            Self::Mishap => "mishap",
            Self::Endless => "endless",
            Self::Idle => "idle",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.what)
    }
}
