//! The report's view of the `cas-register` checker: its property, stories and statistics.

use cartwheel_campaign::{
    executor::AdditionTraces,
    words::{counted, listed, seconds, thousands},
};
use cartwheel_checker::{
    Value,
    cas_register::{self, Operation, Outcome, Request, Violation},
    writable::Writable,
};

use super::{
    explained::{Diagnosis, Explained, Headline, Row},
    history::{History, faults::Faults},
    property::{Evidence, Property},
    story::{self, MAX_PER_CLASS, Role, Step, Story},
    svg::lanes,
    timeline::{Anchor, Finding, Model},
};

/// The class of a violation of linearizability.
const CLASS: &str = "violation";
/// The maximum number of possible values that a story lists.
const MAX_VALUES: usize = 6;

impl Explained for cas_register::Results {
    const MODEL: Model = Model::Registers;

    fn properties(&self, _: &History, _: &Writable) -> Vec<Property> {
        let evidence = Evidence {
            violations: self.invalid_key_count,
            checked: self.checked_count,
            noun: "operation",
            is_conclusive: self.error.is_none(),
        };
        let invalid = thousands(self.invalid_key_count);
        let verb = if self.invalid_key_count == 1 { "was" } else { "were" };
        let keys = counted(self.key_count, "key");
        let violation = format!("{invalid} of {keys} {verb} not linearizable");
        vec![Property::new("every key was linearizable", evidence, violation)]
    }

    fn diagnose(&self, history: &History, _: &Writable, _: &AdditionTraces) -> Diagnosis {
        let examples = self.violations.iter().take(MAX_PER_CLASS);
        let completions = self.violations.iter().filter_map(|it| it.operation.completed);
        Diagnosis {
            pattern: None,
            stories: examples.map(|violation| explain(violation, &history.faults)).collect(),
            times_ns: completions.map(|completed| completed.time_ns).collect(),
            findings: self.violations.iter().map(|it| finding(it, &history.faults)).collect(),
        }
    }

    fn headline(&self) -> Headline {
        Headline {
            acknowledged: "writes took effect",
            failures: self.invalid_key_count,
            failure: "keys not linearizable",
        }
    }

    fn never_succeeded(&self) -> Vec<&'static str> {
        self.ops.iter().filter(|(_, counts)| counts.ok_count == 0).map(|(f, _)| *f).collect()
    }

    fn details(&self) -> Vec<Row> {
        let labels = std::iter::once("requests").chain(std::iter::repeat(""));
        let requests = self.ops.iter().map(|(f, counts)| {
            let [ok, failed, unknown] =
                [counts.ok_count, counts.fail_count, counts.info_count].map(thousands);
            format!("{f}: {ok} ok, {failed} failed, {unknown} unknown")
        });
        let mut rows: Vec<Row> = labels.zip(requests).collect();
        // Jepsen's histories do not mark failed conditions, so 0 may be wrong.
        if self.condition_failed_count > 0 {
            let refused = counted(self.condition_failed_count, "cas operation");
            let text = format!("{refused} failed on another value (counted as answered)");
            rows.push(("conditions", text));
        }
        rows.push(("keys", thousands(self.key_count)));
        rows
    }
}

fn finding(violation: &Violation, faults: &Faults) -> Finding {
    let Violation { operation, .. } = violation;
    let outcome =
        if operation.outcome == Outcome::Ok { "succeeded" } else { "failed its condition" };
    let values = possible_values(violation);
    let mut remark = format!("it {outcome}, but the register could only hold {values}");

    // Without times, it is unknown which faults overlap the operation.
    let from_ns = operation.invoked.time_ns;
    let to_ns = operation.completed.unwrap_or(operation.invoked).time_ns;
    if faults.all().is_empty() || (from_ns >= 0 && faults.between(from_ns, to_ns).next().is_none())
    {
        remark += "; no fault was active at that time";
    }
    Finding {
        remark,
        legal_order: Some(violation.legal_order.clone()),
        ..Finding::new(CLASS, Anchor::Invocation(violation.operation.invoked.position))
    }
}

fn explain(violation: &Violation, faults: &Faults) -> Story {
    let Violation { key, operation, .. } = violation;
    let result = match (&operation.request, operation.outcome) {
        (Request::Read(value), _) => format!("read returned {value}"),
        (request, Outcome::Ok) => format!("{request} succeeded"),
        (request, _) => format!("{request} failed its condition"),
    };
    let node = operation.node.as_ref().map(|node| format!(" at {node}")).unwrap_or_default();
    let time = operation.completed.map(|completed| completed.time_ns).filter(|time| *time >= 0);
    let time = time.map(|time| format!(" ({})", seconds(time))).unwrap_or_default();
    let values = possible_values(violation);
    let register =
        if *key == Value::Nil { "the register".to_owned() } else { format!("key {key}") };
    let mut text = format!(
        "client {}'s {result}{node}{time}, but {register} could only hold {values}.",
        operation.process
    );

    let mut operations: Vec<_> = violation.context.iter().chain([operation]).collect();
    operations.sort_by_key(|operation| operation.invoked);
    let to_ns = operation.completed.unwrap_or(operation.invoked).time_ns;
    let faults: Vec<_> = faults.between(operations[0].invoked.time_ns, to_ns).collect();
    text += &story::meanwhile(&faults);

    let bars: Vec<_> = operations.iter().map(|other| bar(other, other == &operation)).collect();
    let step = |(operation, bar): (&&Operation, &lanes::Bar)| Step {
        from_ns: operation.invoked.time_ns,
        to_ns: operation.completed.map(|completed| completed.time_ns),
        who: format!("client {}", operation.process),
        what: format!("{}: {}", bar.label, bar.note),
        role: if bar.kind == lanes::Kind::Violation { Role::Proof } else { Role::Write },
    };

    Story {
        class: CLASS,
        text,
        anchor: Anchor::Invocation(operation.invoked.position),
        steps: operations.iter().zip(&bars).map(step).collect(),
        picture: Some(lanes::render(&bars, &format!("could only hold {values}"))),
    }
}

fn bar(operation: &Operation, is_violation: bool) -> lanes::Bar {
    let (kind, outcome) = match operation.outcome {
        Outcome::Ok if operation.written().is_some() => (lanes::Kind::Write, "ok"),
        Outcome::Ok => (lanes::Kind::Observation, "ok"),
        Outcome::ConditionFailed => (lanes::Kind::Observation, "condition failed"),
        Outcome::Fail => (lanes::Kind::Failed, "failed"),
        Outcome::Info => (lanes::Kind::Unknown, "unknown"),
    };
    let node = operation.node.as_ref().map(|node| format!(" at {node}")).unwrap_or_default();
    lanes::Bar {
        process: operation.process,
        from: operation.invoked,
        to: operation.completed,
        label: operation.request.to_string(),
        note: format!("{outcome}{node}"),
        kind: if is_violation { lanes::Kind::Violation } else { kind },
    }
}

/// Lists the values that the register could hold: `nil, 1 or 2`.
fn possible_values(violation: &Violation) -> String {
    let all = &violation.possible_values;
    let mut values: Vec<_> = all.iter().map(Value::to_string).collect();
    if all.len() > MAX_VALUES {
        values.truncate(MAX_VALUES - 1);
        values.push(format!("{} other values", all.len() - values.len()));
    }
    listed(&values, "or")
}
