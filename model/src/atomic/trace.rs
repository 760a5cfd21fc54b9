//! Counterexamples as text.

use super::{
    AtomicModel,
    presets::Planned,
    world::{Action, Event, Reaction, World},
};

/// Replays `actions` and describes each: the event, then the client's reaction to it.
pub(super) fn narrate(model: &AtomicModel, actions: &[Action]) -> String {
    let mut world = World::new(model);
    let mut lines = Vec::new();
    let mut answers = Vec::new();
    for (number, &action) in (1..).zip(actions) {
        let Action(at, event) = action;
        let Planned { client, operation, .. } = model.preset.operation(at);
        let client = format!("c{}", client + 1);
        let event = match event {
            Event::Begin => format!("begins as proposer {}: {operation}", at + 1),
            Event::Found(view) => {
                let siblings: Vec<_> =
                    world.register.siblings(view).map(ToString::to_string).collect();
                match siblings.as_slice() {
                    [] => "gets nothing".to_owned(),
                    siblings => format!("gets {}", siblings.join("\n          and ")),
                }
            }
            Event::GetFailed => "fails to get".to_owned(),
            Event::Acknowledged => "has its put acknowledged".to_owned(),
            Event::PutUnknown => "has its put time out".to_owned(),
        };
        lines.push(format!("{number:>4}. {client} {event}"));
        let reaction = match world.apply(model, action) {
            Reaction::Get => continue,
            Reaction::Put(record) => format!("puts {record}"),
            Reaction::Retry => "retries".to_owned(),
            Reaction::End(answer) => {
                let answer = answer.map_or("outcome unknown".into(), |answer| answer.to_string());
                answers.push(format!("  {client} {operation}: {answer}"));
                format!("returns: {answer}")
            }
        };
        lines.push(format!("         {reaction}"));
    }

    if !world.merges_commute {
        return format!(
            "{}\n\nThe merge of these siblings depends on their order.",
            lines.join("\n")
        );
    }
    let conclusion = if world.is_linearizable {
        "A value that was sent before a failing operation began took effect after it"
    } else {
        "No order of the operations that respects real time explains these answers"
    };
    format!("{}\n\n{conclusion}:\n{}", lines.join("\n"), answers.join("\n"))
}
