//! The report of a replay, in which real nodes have followed a path of the model.

use cartwheel_campaign::{
    executor::{Difference, Judged, Replayed},
    progress::say,
    words::relative,
};
use quick_junit::TestSuite;

use super::{
    file, junit, markdown,
    property::{Evidence, Property},
    run_dir::RunDir,
    summary::{NOT_CHECKED, Summary},
};

/// Prints the verdict on the history in `dir`, and writes the same reports as [`write()`].
/// `command` repeats the replay.
///
/// # Errors
/// A file cannot be written.
///
/// [`write()`]: crate::write
pub fn write_replay(
    dir: &RunDir,
    judged: &Judged,
    subject: String,
    command: &str,
    verbose: bool,
) -> anyhow::Result<()> {
    let mut checked = file::explain(&dir.join("history.jsonl"), judged)?;
    let summary = &mut checked.summary;
    summary.subject = subject;
    summary.next_steps.push(("report", relative(&dir.join("report.html")).display().to_string()));
    summary.next_steps.push(("reproduce", command.to_owned()));
    say("");
    summary.print(verbose);

    let suite = TestSuite::new("campaign replay");
    dir.write("junit.xml", &junit::render_into(suite, judged, summary, command)?)?;
    dir.write("summary.md", &markdown::render(summary))?;
    checked.results["command"] = command.into();
    dir.write_json("results.json", &checked.results)?;
    dir.write("report.html", &checked.page()?)
}

pub(crate) fn property(replay: &Replayed) -> Property {
    let evidence = Evidence {
        violations: replay.difference.is_some().into(),
        checked: replay.step_count,
        noun: "step",
        is_conclusive: replay.is_complete,
    };
    let violation = "the nodes differed from the model".to_owned();
    Property::new("the nodes matched the model", evidence, violation)
}

/// Adds both sides of the difference, where the path ended, and what no replay tests.
pub(crate) fn explain(replay: &Replayed, summary: &mut Summary) {
    if let Some(Difference { step, model, nodes }) = &replay.difference {
        // The history is inconclusive only because the difference has ended it.
        summary.reasons = vec![("differs after", step.clone())];
        summary.reasons.extend(model.iter().map(|fact| ("only in model", fact.clone())));
        summary.reasons.extend(nodes.iter().map(|fact| ("only on nodes", fact.clone())));
    }
    summary.reasons.extend(replay.ended_early.clone().map(|text| ("ended early", text)));
    let untested = "the client library's retries, the timer queue, membership and fsync";
    summary.facts.push((NOT_CHECKED, untested.to_owned()));
}
