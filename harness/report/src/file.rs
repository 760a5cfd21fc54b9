//! `cartwheel check`: selects a checker by name, and runs it on a history file.

use std::{
    cell::RefCell,
    collections::HashMap,
    path::{Path, PathBuf},
};

use cartwheel_campaign::{
    executor::{AdditionTraces, Judged, Record, Required},
    history::{file, read_events},
    words::counted,
    workload::Workload,
};
use cartwheel_checker::{ReadError, Value, Verdict, cart, cas_register, duplicates, set, set_full};

use super::{
    brief, diagnosis,
    explained::Explained,
    history::History,
    page, property, replay,
    story::class_name,
    summary::{Summary, availability, list},
    timeline::{Anchor, Finding, Model, element_name},
};

/// Selects a checker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Checker {
    /// The [`cart`] checker, with everything else that belongs to a campaign's verdict.
    Cart,
    /// The [`cas_register`] checker, likewise.
    CasRegister {
        /// The value of every register before its first write; nil for a missing key.
        initial: Value,
    },
    /// The availability checker alone.
    Writable,
    /// Jepsen's [`set`] checker.
    Set,
    /// Jepsen's [`set_full`] checker, for eventual consistency or linearizability.
    SetFull(set_full::Options),
}

/// The results of checking a history file.
#[derive(Debug)]
pub struct Checked {
    /// The verdict and its explanation.
    pub summary: Summary,
    /// The checker's full results.
    pub results: serde_json::Value,
    path: PathBuf,
    model: Model,
}

impl Checked {
    /// Renders the HTML report, which takes three more passes over the history.
    ///
    /// # Errors
    /// The timeline cannot be serialized, which would be a bug.
    pub fn page(&self) -> anyhow::Result<String> {
        // If the file cannot be read, the summary says so.
        let history = History::read(&self.path, &[]).unwrap_or_default();
        page::of_history(&self.summary, &history, self.model)
    }
}

impl Checker {
    /// All checkers, by name.
    pub const ALL: [(&'static str, Self); 6] = [
        ("cart", Self::Cart),
        ("cas-register", Self::CasRegister { initial: Value::Nil }),
        ("writable", Self::Writable),
        ("set", Self::Set),
        ("set-full", Self::SetFull(set_full::Options { linearizable: false })),
        ("set-full-linearizable", Self::SetFull(set_full::Options { linearizable: true })),
    ];

    fn name(&self) -> &'static str {
        // Only a register with another initial value is not among them.
        let known = Self::ALL.into_iter().find(|(_, checker)| checker == self);
        known.map_or("cas-register", |(name, _)| name)
    }
}

/// Checks a history file, by default with the checker of its campaign's workload. If the file
/// cannot be read, the verdict is unknown and `error` in the results says why. Violations whose
/// explanation needs another pass over the file are first listed to `on_violation`.
///
/// # Errors
/// Fails if the results cannot be serialized to JSON, which would be a bug in the checker.
pub fn check_file(
    path: &Path,
    checker: Option<Checker>,
    require: &[Required],
    on_violation: impl FnOnce(&str),
) -> serde_json::Result<Checked> {
    let mut checked = run_checker(path, checker, require, on_violation)?;
    let shift_s = file(path).time_shift_s();
    if shift_s != 0 {
        checked.summary.facts.push(("times", format!("shifted: 0 s is {shift_s} s in the file")));
        checked.results["time-shift-s"] = shift_s.into();
    }
    Ok(checked)
}

fn run_checker(
    path: &Path,
    checker: Option<Checker>,
    require: &[Required],
    on_violation: impl FnOnce(&str),
) -> serde_json::Result<Checked> {
    let record = Record::read(path, require);
    let is_cas = record.setup.workload.is_some_and(Workload::is_cas);
    let default = if is_cas { Checker::CasRegister { initial: Value::Nil } } else { Checker::Cart };
    let is_guess = checker.is_none() && record.setup.workload.is_none();
    let checker = checker.unwrap_or(default);
    let name = checker.name();
    let mut checked = match checker {
        Checker::Cart => {
            let judged =
                brief::judge(cart::check_file(file(path)), record, |_, what| on_violation(what));
            let mut checked = explain(path, &judged)?;
            if judged.check.cart_count == 0 {
                checked.summary.clear_findings();
                if is_guess {
                    let how = "cart is the default; for other histories, pass --checker \
                               cas-register, set or set-full";
                    checked.summary.reasons.push(("remedy", how.to_owned()));
                }
            }
            checked
        }
        Checker::CasRegister { initial } => {
            let check = cas_register::check_file(file(path), &initial);
            // The conventions of a campaign's history are ours.
            let convention = if is_cas {
                None
            } else {
                cas_register::excusing_convention(&file(path), &initial, &check)
            };
            let judged = brief::judge(check, record, |_, what| on_violation(what));
            let mut checked = explain(path, &judged)?;
            checked.summary.reasons.extend(convention.map(|it| ("convention", describe(&it))));
            checked
        }
        Checker::Writable => check_availability(path, &record)?,
        Checker::Set => check_set(path, None)?,
        Checker::SetFull(options) => check_set(path, Some(options))?,
    };
    checked.summary.facts.insert(0, ("checker", name.to_owned()));
    Ok(checked)
}

/// Explains the verdict on the history at `path`.
pub(crate) fn explain<C: Explained>(
    path: &Path,
    judged: &Judged<C>,
) -> serde_json::Result<Checked> {
    // If the file cannot be read, the checker has already said so.
    let history = History::read(path, judged.check.lost()).unwrap_or_default();
    let subject = path.display().to_string();
    let mut summary = Summary::of_judged(judged, subject, &history, &AdditionTraces::new());
    match &judged.ending.observed_faults {
        Some(faults) => summary.note_faults(faults, &history, judged.ending.is_live),
        None => summary.facts.push(("faults", list(&history.faults.counts()))),
    }
    match &judged.ending.replay {
        Some(replay) => replay::explain(replay, &mut summary),
        None => summary.facts.extend(availability(&history)),
    }
    Ok(Checked {
        summary,
        results: serde_json::to_value(judged)?,
        path: path.to_owned(),
        model: C::MODEL,
    })
}

fn describe(convention: &cas_register::Convention) -> String {
    match convention {
        cas_register::Convention::Initial(value) => {
            let argument = if *value == Value::Nil {
                "null".to_owned()
            } else if matches!(value, Value::Text(_)) {
                format!("'{value}'")
            } else {
                value.to_string()
            };
            format!("linearizable if registers start at {value}; if so, pass --initial {argument}")
        }
        cas_register::Convention::NilMatchesAnything => {
            "linearizable apart from its reads of nil, which Knossos accepts as any value"
                .to_owned()
        }
    }
}

fn check_availability(path: &Path, record: &Record) -> serde_json::Result<Checked> {
    let found = record.availability();
    let error = record.error.as_deref().or(found.recovery_doubt());
    let mut summary = Summary::new(found.verdict(), path.display().to_string(), error);
    summary.properties.push(property::writable(&found, error.is_none()));
    let note = found.not_judged.as_ref().map(|why| Required::Availability.note(why));
    summary.note_excuses(note.as_slice(), &found);
    let mut results = serde_json::to_value(&found)?;
    results["valid?"] = serde_json::to_value(found.verdict())?;
    if let Some(error) = error {
        results["error"] = error.into();
    }
    summary.list_results(&results);
    summary.diagnosis.findings = diagnosis::failed_writes(&found.refused).collect();
    let is_cas = record.setup.workload.is_some_and(Workload::is_cas);
    let model = if is_cas { Model::Registers } else { Model::Carts };
    Ok(Checked { summary, results, path: path.to_owned(), model })
}

/// Runs `set-full` with these options, or else `set`.
fn check_set(path: &Path, full: Option<set_full::Options>) -> serde_json::Result<Checked> {
    let unreadable = RefCell::new(None);
    let events = || {
        let note = |error| drop(unreadable.replace(Some(error)));
        let events = read_events(path).map_err(note).into_iter().flatten();
        events.map_while(move |event| event.map_err(note).ok())
    };

    let mut witnesses = HashMap::new();
    let mut final_read = None;
    let (mut verdict, mut results) = match full {
        Some(options) => {
            let results = set_full::check(events, options);
            let named = results.witnesses.iter();
            witnesses
                .extend(named.map(|(element, events)| (element_name(element), events.clone())));
            (results.valid, serde_json::to_value(&results)?)
        }
        None => {
            let results = set::check(events());
            final_read = results.final_read;
            (results.valid, serde_json::to_value(&results)?)
        }
    };
    let duplicated = duplicates::check(events()).duplicated_count;

    if let Some(error) = unreadable.take() {
        if !matches!(error, ReadError::Truncated { .. }) {
            verdict = Verdict::Unknown;
            results = serde_json::json!({});
        }
        // A later read may have returned what seems lost, which only linearizability forbids.
        if !full.is_some_and(|options| options.linearizable) {
            results["lost"].take();
            results["lost-count"].take();
            verdict = Verdict::from_bool(results["unexpected-count"].as_u64().unwrap_or(0) == 0);
        }
        verdict = verdict.and(Verdict::Unknown);
        results["valid?"] = serde_json::to_value(verdict)?;
        results["error"] = error.to_string().into();
    }

    // Jepsen's results give no reason for this.
    let no_stable_element =
        "no element is stable: there was no read, or the last one returned no added element";
    let doubt = results["error"].as_str();
    let doubt = doubt.or((verdict == Verdict::Unknown).then_some(no_stable_element));
    let mut summary = Summary::new(verdict, path.display().to_string(), doubt);
    summary.properties = property::of_set(full, verdict, &results);
    if duplicated > 0 {
        let elements = counted(duplicated as u64, "element");
        let text = format!("{elements} read twice (Jepsen's checker allows this)");
        summary.facts.push(("duplicates", text));
    }
    summary.list_results(&results);
    summary.diagnosis.findings = set_findings(full, &results, |element| {
        witnesses.remove(element).unwrap_or_else(|| Vec::from_iter(final_read))
    });
    Ok(Checked { summary, results, path: path.to_owned(), model: Model::Set })
}

/// Lists the anomalies in the results of `set-full` with these options, or else of `set`.
fn set_findings(
    full: Option<set_full::Options>,
    results: &serde_json::Value,
    mut witnesses: impl FnMut(&str) -> Vec<u64>,
) -> Vec<Finding> {
    let mut classes = vec![("lost", cart::Class::Lost), ("unexpected", cart::Class::Phantom)];
    if full.is_some_and(|options| options.linearizable) {
        classes.push(("stale", cart::Class::Stale));
    }
    let remark = match full {
        Some(_) => "",
        None => "this checker judges only the last successful read, whenever that began",
    };

    let mut findings = Vec::new();
    for (key, class) in classes {
        findings.extend(elements(&results[key]).into_iter().map(|element| Finding {
            witnesses: witnesses(&element),
            remark: remark.to_owned(),
            ..Finding::new(class_name(class), Anchor::Item(element))
        }));
    }
    findings
}

/// Returns the JSON of each element of an array, or of Jepsen's intervals such as `#{1..3 5}`.
fn elements(list: &serde_json::Value) -> Vec<String> {
    let Some(intervals) = list.as_str() else {
        return list.as_array().into_iter().flatten().map(ToString::to_string).collect();
    };
    let mut elements = Vec::new();
    for interval in intervals.trim_matches(['#', '{', '}']).split_whitespace() {
        let (first, last) = interval.split_once("..").unwrap_or((interval, interval));
        match (first.parse::<i64>(), last.parse()) {
            (Ok(first), Ok(last)) => elements.extend((first..=last).map(|it| it.to_string())),
            _ if interval == "nil" => elements.push("null".to_owned()),
            _ => elements.push(interval.to_owned()),
        }
    }
    elements
}
