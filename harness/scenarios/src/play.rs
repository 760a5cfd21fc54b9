//! Runs one scenario and classifies its failure, if any.
//!
//! The history gets the same [`Judgement`] as that of any campaign, apart from its
//! [`Availability`]. This module only picks the first finding that the scenario does not allow.
//! Unlike a campaign, one seed need not show much: it passes even if a nemesis never acted, or too
//! few writes had to succeed. A batch reports its [`Shares`] instead.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use cartwheel_campaign::{
    executor::{Ending, Judged, Judgement, Setup, Stop},
    history::{History, Recorder},
    workload::Workload,
};
use cartwheel_checker::{
    Event, EventType, Value, Verdict, cart, cas_register, writable::ErrorKind,
};
use cartwheel_protocol::mutants::Mutant;
use cartwheel_simulator::{
    Behaviour, Cluster as Simulation, Counts, EntryEvent, Property, Settings, Subject,
    deployment::Deployment, panics, with_node_names,
};

use super::{
    Scenario, Shares,
    judge::{
        availability::{Availability, adds},
        monitors::{self, Exercised},
        subject,
    },
};
use crate::simulated_cluster::{Covered, Moments, SimulatedCluster};

/// The result of a simulated campaign.
#[derive(Debug, Default)]
pub struct Played {
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The simulator's event and fault counters.
    pub counts: Counts,
    /// The number of faults that took effect, by nemesis name.
    pub faults: Vec<(&'static str, u64)>,
    /// How much of each property that has excuses was judged.
    pub shares: Shares,
    /// How often each required monitor was exercised.
    pub exercised: Exercised,
    /// The use of each replication path during each nemesis's faults.
    pub covered: Covered,
    /// When each nemesis first coincided with each replication path.
    pub moments: Moments,
    /// The virtual time that has passed.
    pub lasted: Duration,
    /// The running hash of all events.
    pub trace: u64,
    /// The recording of every step, if one was requested.
    pub behaviour: Option<Behaviour>,
    /// The history of operations and faults.
    pub history: History,
    /// A final status line for each node.
    pub nodes: Vec<String>,
    /// The trace of the entry that was watched.
    pub entry_events: Vec<EntryEvent>,
    /// The last steps that involved the watched key.
    pub steps: Vec<String>,
    /// The last requests of proposers for that key, if it is an atomic register.
    pub proposer_steps: Vec<String>,
    /// The last membership steps, if membership was traced.
    pub member_steps: Vec<String>,
    /// The log of the deployment, if that has failed.
    pub deployment_log: Vec<String>,
}

/// The failure of a simulated campaign.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failure {
    /// The category. Failures of the same kind may share a cause.
    pub kind: Kind,
    /// A detailed message.
    pub what: String,
    /// The affected entry, if any.
    pub subject: Option<Subject>,
}

/// Defines [`Kind`] from the name and the meaning of each finding.
macro_rules! kinds {
    ($($Variant:ident = $name:literal: $meaning:literal,)+) => {
        /// Kinds of failures.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub enum Kind {
            /// The simulator panicked, or code that it runs outside the steps of the core.
            Panic,
            /// A step has violated a property.
            Violation(Property),
            $(#[doc = $meaning] $Variant,)+
        }

        impl Kind {
            /// Returns the name used in summaries.
            pub fn name(self) -> &'static str {
                match self {
                    Self::Panic => "panic",
                    Self::Violation(property) => property.name(),
                    $(Self::$Variant => $name,)+
                }
            }

            /// Returns a one-sentence description.
            pub fn meaning(self) -> &'static str {
                match self {
                    Self::Panic => "The simulator panicked, or code that it runs outside a step.",
                    Self::Violation(property) => property.meaning(),
                    $(Self::$Variant => $meaning,)+
                }
            }
        }
    };
}

kinds! {
    Lost = "lost": "An acknowledged addition is lost.",
    Resurrected = "resurrected": "A cancelled addition is back.",
    PhantomOrDuplicate = "phantom or duplicate": "A read returned a duplicate or phantom addition.",
    Denied = "denied": "An addition exists although its client was told that the write failed.",
    Stale = "stale": "A strict read missed a strict write.",
    Unseen = "unseen": "A read did not show a change of its own session.",
    Misreported = "misreported": "A read showed a wrong line or quantity.",
    Nonlinearizable = "nonlinearizable":
        "No order of a register's operations explains their results.",
    Undecided = "undecided": "The checker reached no verdict on the history of a register.",
    Diverged = "diverged": "The replicas of a key have permanently diverged.",
    Refused = "refused": "A write failed although a quorum was available.",
    UnexpectedError = "unexpected error":
        "A node exited unexpectedly, or two nodes disagree on a layout.",
    NotConverged = "not converged": "The cluster did not converge after the faults ended.",
    TooFewWrites = "too few writes": "Too few writes were acknowledged for a meaningful result.",
}

/// The minimum percentage of acknowledged additions, among those that reached a node.
const MIN_ACKNOWLEDGED: u64 = 20;

/// Runs a scenario.
pub fn play(scenario: &Scenario, mutant: Option<Mutant>) -> Played {
    play_with(scenario, scenario.settings(mutant), |_| {})
}

/// Runs a scenario and traces one entry, or membership if there is no `subject`.
pub fn play_watching(
    scenario: &Scenario,
    mutant: Option<Mutant>,
    subject: Option<Subject>,
) -> Played {
    play_with(scenario, scenario.settings(mutant), |cluster| match subject {
        Some(subject) => cluster.watch(subject),
        None => cluster.simulation_mut().watch_members(),
    })
}

/// Runs a scenario and records every step in `behaviour`, if given.
pub fn play_recorded(
    scenario: &Scenario,
    mutant: Option<Mutant>,
    behaviour: Option<Behaviour>,
) -> Played {
    play_with(scenario, scenario.settings(mutant), |cluster| {
        if let Some(behaviour) = behaviour {
            cluster.simulation_mut().record(behaviour);
        }
    })
}

/// Runs a scenario on correct nodes, with proposers that may have a mutant.
pub fn play_with_proposers(scenario: &Scenario, config: cartwheel_atomic::Config) -> Played {
    let settings = scenario.settings(None);
    play_with(scenario, settings, |cluster| cluster.set_proposer_config(config))
}

pub(super) fn play_with(
    scenario: &Scenario,
    settings: Settings,
    prepare: impl FnOnce(&mut SimulatedCluster),
) -> Played {
    let simulation = match panics::catch(|| Simulation::new(settings)) {
        Ok(simulation) => simulation.expect("the scenario has a valid layout"),
        Err(panic) => {
            let what = with_node_names(&format!("while the nodes start, {panic}"));
            let failure = Failure::new(Kind::Violation(Property::NoStepPanics), what);
            return Played { failure: Some(failure), ..Played::default() };
        }
    };
    let mut cluster = SimulatedCluster::new(simulation);
    prepare(&mut cluster);
    cluster.set_uses_other(scenario.cluster.uses_other);
    cluster.set_request_quorums(scenario.clients.quorums);
    cluster.set_reaping(scenario.cluster.reaping);

    let recorder = Recorder::in_memory();
    let plan = &scenario.plan();
    let workload = Some(plan.workload);
    Setup { workload, require: scenario.monitors(), ..Setup::default() }.record(&recorder);

    // A panic is reported as a failure of the scenario, like any other finding.
    let drive = || panics::catch(|| cluster.drive(plan, &recorder, &Stop::default()));
    let run = catch_unwind(AssertUnwindSafe(drive));
    if let Ok(Ok(Some(run))) = &run {
        let missing = run.final_phase.missing.clone();
        let unexpected_errors = cluster.simulation().unexpected_errors().to_vec();
        Ending { missing_evidence: missing, unexpected_errors, ..Ending::default() }
            .record(&recorder);
    }

    let intervals = recorder.faults();
    let history = recorder.into_history();
    let mut faults = Vec::new();
    let mut shares = Shares::default();
    let mut exercised = Exercised::default();
    let mut behaviour = cluster.simulation().behaviour().cloned();
    let failure = match run {
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
            Some(Failure::new(Kind::Panic, text.unwrap_or_default()))
        }
        Ok(Err(panic)) => {
            if let Some(behaviour) = &mut behaviour {
                behaviour.panic(&panic);
                behaviour.end_step(cluster.simulation().now_us());
            }
            let what = with_node_names(&panic.to_string());
            Some(Failure::new(Kind::Violation(Property::NoStepPanics), what))
        }
        Ok(Ok(None)) => violation(&cluster),
        Ok(Ok(Some(run))) => {
            faults = run.faults.into_iter().collect();
            let simulation = cluster.simulation();
            let availability = Availability::of(scenario, &simulation, &history);
            let judgement = Judgement::of(&history);
            shares = Shares::of(&availability.writes, &intervals, &judgement, simulation.counts());
            if let Judgement::Carts(judged) = &judgement {
                exercised = Exercised::new(&judged.monitors);
            }
            first_finding(scenario, &history, judgement, availability.refused)
        }
    };

    let simulation = cluster.simulation();
    // End the trace at the entry's last change only if that change explains the failure. Stale
    // reads, denied writes and violations are explained by the final steps.
    let is_gone = failure.as_ref().is_some_and(|failure: &Failure| {
        !matches!(failure.kind, Kind::Stale | Kind::Denied | Kind::Violation(_))
    });
    let steps = if is_gone && !simulation.entry_events().is_empty() {
        simulation.steps_to_last_change().map(str::to_owned).collect()
    } else {
        simulation.last_steps().map(str::to_owned).collect()
    };
    for line in behaviour.iter_mut().flat_map(|behaviour| &mut behaviour.description) {
        *line = with_node_names(line);
    }

    let mut played = Played {
        failure,
        counts: simulation.counts(),
        faults,
        shares,
        exercised,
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
        deployment_log: Vec::new(),
    };
    if played.failure.is_none() && !scenario.deployment.is_empty() {
        deploy(scenario, simulation.settings().mutant, &mut played);
    }
    played
}

/// Runs the deployment of a scenario, and adds its result to that of the campaign.
fn deploy(scenario: &Scenario, mutant: Option<Mutant>, played: &mut Played) {
    let settings = scenario.deployment_settings(mutant);
    let deployment = match panics::catch(|| Deployment::run(settings, &scenario.deployment)) {
        Ok(deployment) => deployment,
        Err(panic) => {
            let what = format!("in the deployment, {} panics at {}", panic.node, panic.report);
            played.failure = Some(Failure::new(Kind::Violation(Property::NoStepPanics), what));
            return;
        }
    };

    played.trace ^= deployment.trace();
    let last_us = deployment.log().last().map_or(0, |(at_us, _)| *at_us);
    if let Some(behaviour) = &mut played.behaviour {
        for (at_us, line) in deployment.log() {
            behaviour.result(format_args!("{line}"));
            behaviour.end_step(*at_us);
        }
        behaviour.result(format_args!("the deployment's events hash to {}", deployment.trace()));
        behaviour.end_step(last_us);
    }
    if let Some(violation) = deployment.violation() {
        let kind = Kind::Violation(violation.property);
        played.failure = Some(Failure::new(kind, violation.to_string()));
        played.lasted = Duration::from_micros(last_us);
        let timed = |(at_us, line): &(u64, String)| format!("{:.3} s {line}", *at_us as f64 / 1e6);
        played.deployment_log = deployment.log().iter().map(timed).collect();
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

/// Returns the most serious finding in a complete history. `refused` describes the writes that
/// failed although they had to succeed.
fn first_finding(
    scenario: &Scenario,
    history: &History,
    judgement: Judgement,
    refused: Option<String>,
) -> Option<Failure> {
    match judgement {
        Judgement::Carts(judged) => cart_anomaly(scenario, history, &judged.check)
            .or_else(|| Some(Failure::new(Kind::Refused, refused?)))
            .or_else(|| judged.monitors.iter().find_map(|it| monitors::failure(scenario, it)))
            .or_else(|| unclassified_violation(scenario, &judged.check))
            .or_else(|| no_convergence(&judged))
            .or_else(|| idle_carts(scenario, history, &judged.check))
            .or_else(|| unexpected_error(&judged.ending)),
        Judgement::Registers(judged) => register_anomaly(scenario, &judged.check)
            .or_else(|| no_convergence(&judged))
            .or_else(|| unexpected_error(&judged.ending))
            .or_else(|| idle_registers(scenario, &judged.check)),
    }
}

fn unexpected_error(ending: &Ending) -> Option<Failure> {
    Some(Failure::new(Kind::UnexpectedError, ending.unexpected_errors.first()?))
}

/// Returns why the final phase did not complete.
fn no_convergence<C>(judged: &Judged<C>) -> Option<Failure> {
    let missing = &judged.ending.missing_evidence;
    (!missing.is_empty()).then(|| Failure::new(Kind::NotConverged, missing.join("; ")))
}

fn register_anomaly(scenario: &Scenario, check: &cas_register::Results) -> Option<Failure> {
    if let Some(violation) = check.violations.first() {
        let subject = subject::of_register(scenario, violation);
        return Some(Failure { kind: Kind::Nonlinearizable, what: describe(violation), subject });
    }
    // A key count of zero means that the checker could not parse the history.
    let is_malformed = check.key_count == 0 && scenario.operations.is_none();
    let is_undecided = is_malformed || !check.undecided_keys.is_empty();
    is_undecided.then(|| Failure::new(Kind::Undecided, check.error.clone().unwrap_or_default()))
}

fn idle_registers(scenario: &Scenario, check: &cas_register::Results) -> Option<Failure> {
    // Faults may leave no strict quorum (A6), and shrinking may leave no write.
    // Guarantees: "they refuse requests without a quorum of owners"
    let is_undisturbed = scenario.schedule.faults.is_empty() && scenario.must_be_writable();
    let idle = check.error.as_ref().filter(|_| is_undisturbed && scenario.operations.is_none());
    idle.map(|why| Failure::new(Kind::TooFewWrites, why))
}

/// Returns a sentence like `read 1 succeeded at 2.104 s, but register 3 could only hold 2`.
fn describe(violation: &cas_register::Violation) -> String {
    let cas_register::Violation { key, operation, possible_values, .. } = violation;
    let is_refused = operation.outcome == cas_register::Outcome::ConditionFailed;
    let outcome = if is_refused { "failed its condition" } else { "succeeded" };
    let seconds = operation.completed.unwrap_or(operation.invoked).time_ns as f64 / 1e9;
    let values = possible_values.iter().map(Value::to_string).collect::<Vec<_>>().join(" or ");
    let request = &operation.request;
    format!("{request} {outcome} at {seconds:.3} s, but register {key} could only hold {values}")
}

fn cart_anomaly(scenario: &Scenario, history: &History, check: &cart::Results) -> Option<Failure> {
    let diverged: Vec<String> = check.diverged.iter().map(|cart| cart.cart.clone()).collect();
    let found = [
        (Kind::Lost, check.lost.len() as u64, &check.lost),
        (Kind::Resurrected, check.resurrected_count, &check.resurrected),
        (Kind::PhantomOrDuplicate, check.duplicated_count, &check.duplicated),
        (Kind::PhantomOrDuplicate, check.phantom_count, &check.phantom),
        (Kind::Denied, check.denied_count, &check.denied),
        (Kind::Stale, check.stale_strict_count, &check.stale_strict),
        (Kind::Diverged, diverged.len() as u64, &diverged),
        (Kind::Unseen, check.unseen_count, &check.unseen),
        (Kind::Misreported, check.misreported_count, &check.misreported),
    ];

    let is_allowed = |kind| kind == Kind::Resurrected && may_resurrect(scenario);
    let (kind, count, list) =
        found.into_iter().find(|(kind, count, _)| *count > 0 && !is_allowed(*kind))?;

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
    Some(Failure { kind, what: format!("{first}{others}"), subject })
}

/// Whether removed additions may come back. In the paper's carts they do (§4.4), because siblings
/// are merged by union.
///
/// Guarantees: "Concurrent puts to a register are all kept, as siblings."
fn may_resurrect(scenario: &Scenario) -> bool {
    scenario.clients.workload != Workload::Cart
}

/// Keeps an invalid history from passing because its anomaly has no [`Kind`].
fn unclassified_violation(scenario: &Scenario, check: &cart::Results) -> Option<Failure> {
    let is_invalid = check.valid == Verdict::Invalid && !may_resurrect(scenario);
    is_invalid.then(|| Failure::new(Kind::Stale, check.error.clone().unwrap_or_default()))
}

fn idle_carts(scenario: &Scenario, history: &History, check: &cart::Results) -> Option<Failure> {
    let acknowledged = check.acknowledged_count;
    let attempts = check.attempt_count;
    let unsent = history.outline().filter(|event| reached_no_node(event)).count() as u64;
    let sent = attempts.saturating_sub(unsent);
    let is_idle = acknowledged * 100 < sent * MIN_ACKNOWLEDGED || acknowledged == 0;
    // Shrinking may leave any number of writes, so check only generated workloads. Schedules leave
    // a majority of nodes in service, but not any larger quorum.
    let may_lack_quorum = scenario.exceeds_majorities() && !scenario.schedule.faults.is_empty();
    let may_refuse = may_lack_quorum || scenario.has_full_carts() || !scenario.must_be_writable();
    (is_idle && scenario.operations.is_none() && !may_refuse)
        .then(|| Failure::new(Kind::TooFewWrites, format!("{acknowledged} of {sent} additions")))
}

/// Whether the event is an addition that failed without reaching any node. A pinned client produces
/// many of these while its node is down.
///
/// Guarantees: "A client that never fails over is only as available as its node."
fn reached_no_node(event: &Event) -> bool {
    adds(event)
        && event.event_type == EventType::Fail
        && ErrorKind::of(event) == Some(ErrorKind::Unreachable)
}

impl Failure {
    fn new(kind: Kind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into(), subject: None }
    }

    /// Whether two failures appear to have the same cause: they are of the same kind and, for
    /// liveness failures, are stuck on the same thing.
    pub fn is_like(&self, other: &Self) -> bool {
        let stuck_reason = |failure: &Self| {
            let reason = failure.what.split("; ").nth(1).unwrap_or_default();
            let words = reason.split_whitespace();
            let plain = words.filter(|word| !word.contains(char::is_numeric)).take(4);
            plain.collect::<Vec<_>>().join(" ")
        };
        self.kind == other.kind
            && (self.kind != Kind::NotConverged || stuck_reason(self) == stuck_reason(other))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.what)
    }
}
