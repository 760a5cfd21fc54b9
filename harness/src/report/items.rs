//! The report's view of the items checker: its properties, stories and statistics.

use cartwheel_campaign::driver::AdditionTraces;
use cartwheel_checker::{
    items::{self, Anomaly, Class},
    writable::Writable,
};

use super::{
    Explained,
    history::History,
    property::{Evidence, Property},
    story::{MAX_PER_CLASS, Role, Step, Story},
    summary::{Row, request_counts},
    words::counted,
};

/// Each property: its classes of anomalies, its claim, and what its checks count.
const PROPERTIES: [(&[Class], &str, &str); 8] = [
    (&[Class::Lost], "no acknowledged addition was lost", "addition"),
    (&[Class::Duplicated, Class::Phantom], "no read had a duplicate or phantom addition", "read"),
    (&[Class::Resurrected], "no overwritten addition came back", "addition"),
    (&[Class::StaleStrict], "no consistent read missed a settled addition", "addition"),
    (&[Class::ExpiredEarly], "no item expired early", "addition"),
    (&[Class::DeletedTable], "no write went to a deleted table", "write"),
    (&[Class::RevokedKey], "no revoked access key was accepted", "request"),
    (&[Class::Refused], "no valid request was refused", "request"),
];

impl Explained for items::Results {
    fn properties(&self, _: &History, _: &Writable) -> Vec<Property> {
        let property = |(classes, claim, noun): (&[Class], &'static str, &'static str)| {
            let found = classes.iter().map(|class| (*class, self.tally(*class).found));
            let found: Vec<_> = found.filter(|(_, count)| *count > 0).collect();
            let mut checked = self.tally(classes[0]).checked;
            if classes == [Class::Lost] && self.error.is_some() {
                // Additions without a final read are unknown, which is worse than not exercised.
                checked = self.acknowledged_count;
            }
            let evidence = Evidence {
                violations: found.iter().map(|(_, count)| count).sum(),
                checked,
                noun,
                is_conclusive: self.error.is_none(),
            };
            let sentences = found.iter().map(|(class, count)| violation(*class, *count));
            Property::new(claim, evidence, sentences.collect::<Vec<_>>().join("; "))
        };
        PROPERTIES.map(property).into()
    }

    fn stories(&self, _: &History, _: &Writable, _: &AdditionTraces) -> Vec<Story> {
        let classes = self.anomalies.chunk_by(|one, other| one.class == other.class);
        classes.flat_map(|class| class.iter().take(MAX_PER_CLASS)).map(story).collect()
    }

    /// Most anomalies are only found by the final reads, so a write stands for its anomaly.
    fn times_ns(&self, _: &History, _: &Writable) -> Vec<i64> {
        let time = |anomaly: &Anomaly| match anomaly.class {
            Class::Lost | Class::Duplicated | Class::Resurrected => {
                anomaly.causes.last().unwrap_or(&anomaly.proof).completed_ns
            }
            Class::Phantom
            | Class::StaleStrict
            | Class::ExpiredEarly
            | Class::DeletedTable
            | Class::RevokedKey
            | Class::Refused => anomaly.proof.completed_ns,
        };
        self.anomalies.iter().map(time).collect()
    }

    fn never_succeeded(&self) -> Vec<&'static str> {
        // The workload describes a table only in order to learn that it is gone.
        let kinds = self.ops.iter().filter(|(kind, _)| **kind != "describe-table");
        kinds.filter(|(_, counts)| counts.ok_count == 0).map(|(kind, _)| *kind).collect()
    }

    fn details(&self, _: &History) -> Vec<Row> {
        request_counts(&self.ops)
    }
}

fn violation(class: Class, count: u64) -> String {
    let additions = counted(count, "addition");
    match class {
        Class::Lost => format!("final reads missed {}", counted(count, "acknowledged addition")),
        Class::Duplicated => format!("reads had {}", counted(count, "duplicate")),
        Class::Phantom => format!("reads had {}", counted(count, "phantom addition")),
        Class::Resurrected => format!("{} came back", counted(count, "overwritten addition")),
        Class::StaleStrict => format!("consistent reads missed {additions} that had settled"),
        Class::ExpiredEarly => format!("{additions} expired early"),
        Class::DeletedTable => format!("{} went to a deleted table", counted(count, "write")),
        Class::RevokedKey => format!("revoked access keys passed {}", counted(count, "request")),
        Class::Refused => format!("nodes refused {}", counted(count, "valid request")),
    }
}

fn story(anomaly: &Anomaly) -> Story {
    let class = match anomaly.class {
        Class::Lost => "lost",
        Class::Duplicated => "duplicate",
        Class::Phantom => "phantom",
        Class::Resurrected => "came back",
        Class::StaleStrict => "stale read",
        Class::ExpiredEarly => "expired early",
        Class::DeletedTable => "deleted table",
        Class::RevokedKey => "revoked key",
        Class::Refused => "refused",
    };
    let step = |step: &items::Step, role| Step {
        from_ns: step.invoked_ns,
        to_ns: Some(step.completed_ns),
        who: format!("client {}", step.process),
        what: step.what.clone(),
        role,
    };
    let mut steps: Vec<_> = anomaly.causes.iter().map(|cause| step(cause, Role::Write)).collect();
    steps.push(step(&anomaly.proof, Role::Proof));
    steps.sort_by_key(|step| step.from_ns);
    Story { class, text: anomaly.text.clone(), add_id: None, steps, picture: None }
}
