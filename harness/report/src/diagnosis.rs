//! The diagnosis of a cart history with anomalies, in two more passes over its file. The first
//! finds what the worst class of anomalies has in common. The second collects the operations of the
//! few carts that become examples.

use std::collections::BTreeSet;

use cartwheel_campaign::executor::AdditionTraces;
use cartwheel_checker::{
    EventType,
    cart::{self, Anomaly, Class, Diverged},
    writable::Refused,
};

use super::{
    explained::Diagnosis,
    history::{History, Operation},
    pattern::{Pattern, Survey},
    story::{DIVERGED, FAILED_WRITE, MAX_PER_CLASS, Sources, class_name},
    timeline::{Anchor, Finding},
};

/// The operations among which a class of anomalies is compared with the rest.
#[derive(Clone, Copy)]
enum Subject {
    Lost,
    Resurrected,
    /// The reads that prove any other anomaly of an addition.
    Reads,
    Diverged,
    Refused,
}

/// Explains the anomalies of a cart history, and the writes that were wrongly `refused`.
pub(crate) fn of_carts(
    check: &cart::Results,
    refused: &[Refused],
    history: &History,
    traces: &AdditionTraces,
) -> Diagnosis {
    let Some((subject, keys)) = Subject::worst(check, refused) else { return Diagnosis::default() };
    let mut survey = Survey::new(keys.into_iter(), check.ops.values().map(|it| it.count).sum());
    let findings = findings(check, refused);
    let mut marks = marks(check, refused);
    let mut times_ns = Vec::new();
    history.scan(|operation| {
        subject.observe(&operation, &mut survey);
        times_ns.extend(std::iter::repeat_n(operation.completed.time_ns, marks(&operation)));
    });
    let (anomalous, others) = subject.words();
    let pattern = survey.pattern(&history.faults, anomalous, others);

    let examples = examples(check, &pattern, traces);
    let mut diverged: Vec<_> = check.diverged.iter().collect();
    diverged.sort_by_key(|cart| !cart.differing.keys().any(|id| pattern.typical.contains(id)));
    diverged.truncate(MAX_PER_CLASS);
    let refused = &refused[..refused.len().min(MAX_PER_CLASS)];
    let carts = examples.iter().map(|it| &*it.cart).chain(diverged.iter().map(|it| &*it.cart));
    let carts: BTreeSet<_> = carts.collect();
    let operations = history.select(|operation| {
        let is_refused = refused.iter().any(|write| write.index == operation.completed.index);
        is_refused || carts.contains(operation.cart())
    });

    let sources = Sources { operations: &operations, faults: &history.faults };
    let trace = |add_id| traces.get(add_id).map_or(&[][..], Vec::as_slice);
    let mut stories: Vec<_> =
        examples.iter().map(|anomaly| sources.anomaly(anomaly, trace(&anomaly.add_id))).collect();
    stories.extend(diverged.into_iter().map(|cart| {
        let add_id = cart.differing.keys().min_by_key(|id| !pattern.typical.contains(*id));
        sources.divergence(cart, add_id)
    }));
    stories.extend(refused.iter().filter_map(|write| sources.refusal(write)));
    Diagnosis { pattern: pattern.text, stories, times_ns, findings }
}

/// Lists every anomaly, under the name that its story has.
fn findings(check: &cart::Results, refused: &[Refused]) -> Vec<Finding> {
    let is_listed = |anomaly: &&Anomaly| {
        (anomaly.class != Class::Stale || check.fresh_reads)
            && !repeats_a_loss(check, anomaly.class, &anomaly.add_id)
    };
    let mut anomalies: Vec<_> = check.described.iter().filter(is_listed).collect();
    anomalies.sort_by_key(|anomaly| (anomaly.class, &anomaly.add_id));

    let mut findings = Vec::new();
    for Anomaly { class, add_id, witnesses, .. } in anomalies {
        let finding = Finding::new(class_name(*class), Anchor::Item(add_id.clone()));
        findings.push(Finding { witnesses: witnesses.clone(), ..finding });
    }
    for Diverged { cart, differing, witnesses, .. } in &check.diverged {
        let whole = differing.is_empty().then(|| Anchor::Key(cart.clone()));
        for anchor in differing.keys().cloned().map(Anchor::Item).chain(whole) {
            findings
                .push(Finding { witnesses: witnesses.clone(), ..Finding::new(DIVERGED, anchor) });
        }
    }
    findings.extend(failed_writes(refused));
    findings
}

/// Returns the writes that were wrongly `refused` as findings.
pub(crate) fn failed_writes(refused: &[Refused]) -> impl Iterator<Item = Finding> {
    refused.iter().map(|write| Finding {
        witnesses: vec![write.index],
        ..Finding::new(FAILED_WRITE, Anchor::Completion(write.index))
    })
}

/// Strict final reads miss every lost addition, so those are not reported again as stale reads.
fn repeats_a_loss(check: &cart::Results, class: Class, add_id: &String) -> bool {
    class == Class::StaleStrict && check.lost.binary_search(add_id).is_ok()
}

impl Subject {
    /// Returns the subject of the worst class, and the keys of its anomalies.
    fn worst(check: &cart::Results, refused: &[Refused]) -> Option<(Self, Vec<String>)> {
        Some(match check.anomalies.first().map(|anomaly| anomaly.class) {
            Some(Class::Lost) => (Self::Lost, check.lost.clone()),
            Some(Class::Resurrected) => (Self::Resurrected, check.resurrected.clone()),
            Some(worst) => {
                let anomalies = check.anomalies.iter().filter(|anomaly| anomaly.class == worst);
                (Self::Reads, anomalies.filter_map(read_key).collect())
            }
            None if !check.diverged.is_empty() => {
                let differing = check.diverged.iter().flat_map(|cart| cart.differing.keys());
                (Self::Diverged, differing.cloned().collect())
            }
            None if refused.is_empty() => return None,
            None => (Self::Refused, refused.iter().map(|it| it.index.to_string()).collect()),
        })
    }

    fn observe(self, operation: &Operation, survey: &mut Survey) {
        let Operation { invoked, completed, .. } = *operation;
        let added = operation.added().map(|item| &item.add_id).into_iter();
        let removed = operation.removed().iter();
        let mut acknowledge = |add_id: &String| {
            if operation.is_ok() {
                survey.record(add_id, operation, completed.time_ns);
            }
        };
        match self {
            Self::Lost => {
                added.for_each(acknowledge);
                if operation.outcome != EventType::Fail {
                    removed.for_each(|add_id| survey.forget(add_id));
                }
            }
            Self::Resurrected => removed.for_each(acknowledge),
            Self::Diverged => added.chain(removed).for_each(&mut acknowledge),
            Self::Reads if operation.is_read() && operation.is_ok() && !operation.is_final => {
                survey.record(&invoked.index.to_string(), operation, invoked.time_ns);
            }
            Self::Refused if !operation.is_read() => {
                survey.record(&completed.index.to_string(), operation, invoked.time_ns);
            }
            Self::Reads | Self::Refused => {}
        }
    }

    /// The words for the anomalous operations and for the others. The checkers list only the first
    /// anomalous reads and failed writes, so only those are examined.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Lost => ("lost additions were acknowledged", "those that survived"),
            Self::Resurrected => ("items that came back were removed", "those that stayed away"),
            Self::Reads => ("wrong reads examined began", "the other reads"),
            Self::Diverged => ("items that differ were last written", "the other items"),
            Self::Refused => ("failed writes examined began", "the other writes"),
        }
    }
}

fn read_key(anomaly: &Anomaly) -> Option<String> {
    anomaly.read_index.map(|index| index.to_string())
}

/// Selects the anomalies that get a story: a few of each class, from different carts. It prefers
/// those that fit the pattern, and then those with a trace.
fn examples<'a>(
    check: &'a cart::Results,
    pattern: &Pattern,
    traces: &AdditionTraces,
) -> Vec<&'a Anomaly> {
    let is_typical = |anomaly: &Anomaly| {
        pattern.typical.contains(&anomaly.add_id)
            || read_key(anomaly).is_some_and(|key| pattern.typical.contains(&key))
    };
    let mut examples = Vec::new();
    for class in check.anomalies.chunk_by(|one, other| one.class == other.class) {
        let is_new = |it: &&Anomaly| !repeats_a_loss(check, it.class, &it.add_id);
        let mut class: Vec<_> = class.iter().filter(is_new).collect();
        class.sort_by_key(|it| (!is_typical(it), !traces.contains_key(&it.add_id)));
        let mut carts = BTreeSet::new();
        examples.extend(class.into_iter().filter(|it| carts.insert(&it.cart)).take(MAX_PER_CLASS));
    }
    examples
}

/// Returns a function that counts the anomalies to be marked at an operation on the time axis. Most
/// are only found by the final reads, so each stands at the write that it concerns, or else at the
/// first read that returned the item.
fn marks(check: &cart::Results, refused: &[Refused]) -> impl FnMut(&Operation) -> usize {
    let added = [
        &check.lost,
        &check.stale_strict,
        &check.duplicated,
        &check.denied,
        &check.unseen,
        &check.misreported,
    ];
    let diverged = check.diverged.iter().flat_map(|cart| cart.differing.keys());
    let mut added: BTreeSet<_> = added.into_iter().flatten().chain(diverged).collect();
    added.extend(check.stale.iter().filter(|_| check.fresh_reads));
    let mut removed: BTreeSet<_> = check.resurrected.iter().collect();
    let mut returned: BTreeSet<_> = check.phantom.iter().collect();
    move |operation| {
        let mut count = operation.added().iter().filter(|item| added.remove(&item.add_id)).count();
        count += operation.returned().iter().filter(|item| returned.remove(&item.add_id)).count();
        count += refused.iter().filter(|write| write.index == operation.completed.index).count();
        if operation.is_ok() {
            count += operation.removed().iter().filter(|add_id| removed.remove(*add_id)).count();
        }
        count
    }
}
