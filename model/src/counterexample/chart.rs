//! Sequence diagrams of paths, for the Explorer.

use std::fmt::Write as _;

use super::narrate::headline;
use crate::world::{World, action::Action};

const COLUMN: usize = 200;
const ROW: usize = 30;
const TOP: usize = 40;

/// A path as a sequence diagram in SVG: a vertical line for each node, an arrow for each message
/// that arrives, and a label for any other action.
pub(crate) fn draw(start: &World, actions: &[Action]) -> String {
    let nodes = start.setup().nodes.len();
    let width = COLUMN * (nodes + 2);
    let height = TOP + ROW * (actions.len() + 2);
    let x = |at: usize| COLUMN / 2 + at * COLUMN;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' \
         style='width:100%;max-width:{width}px' \
         font-family='monospace' font-size='11'><defs><marker id='a' markerWidth='8' \
         markerHeight='8' refX='8' refY='4' orient='auto'><path d='M0 0 L8 4 L0 8 z'/></marker>\
         <style>text{{paint-order:stroke;stroke:#fff;stroke-width:4px;fill:#111}}</style></defs>\
         <rect width='{width}' height='{height}' fill='#fff'/>"
    );
    let mut put = |text: String| svg.push_str(&text);

    for (at, node) in start.setup().nodes.iter().enumerate() {
        let x = x(at);
        let node = start.setup().renamed(&node.to_string());
        put(format!("<text x='{x}' y='20' text-anchor='middle'>{node}</text>"));
        put(format!("<line x1='{x}' y1='{TOP}' x2='{x}' y2='{height}' stroke='#bbb'/>"));
    }

    let mut world = start.clone();
    for (row, action) in actions.iter().enumerate() {
        let y = TOP + ROW * (row + 1);
        let label = format!("{}. {}", row + 1, escaped(&headline(&world, *action)));
        match action {
            Action::Deliver(index) | Action::Duplicate(index) | Action::Drop(index) => {
                let packet = &world.network().packets()[usize::from(*index)];
                let from = x(start.setup().index(packet.from));
                let to = x(start.setup().index(packet.to));
                let is_lost = matches!(action, Action::Drop(_));
                let colour = if is_lost { "#c00" } else { "#06c" };
                put(format!(
                    "<line x1='{from}' y1='{y}' x2='{to}' y2='{y}' stroke='{colour}' \
                     marker-end='url(#a)'/>"
                ));
                put(format!("<text x='{}' y='{}'>{label}</text>", from.min(to) + 6, y - 7));
            }
            Action::Decree(_) => put(format!("<text x='6' y='{}'>{label}</text>", y - 7)),
            Action::Invoke { at, .. }
            | Action::Retry { at, .. }
            | Action::Abandon { at, .. }
            | Action::Sync(at)
            | Action::Bump(at)
            | Action::Reap(at)
            | Action::Fire(at, _)
            | Action::Suspect { node: at, .. }
            | Action::Trust { node: at, .. }
            | Action::Crash { node: at, .. }
            | Action::DropSent(at)
            | Action::Restart(at)
            | Action::Wipe(at)
            | Action::Copy(at)
            | Action::RollBack(at)
            | Action::Fill(at)
            | Action::Adopt { node: at, .. }
            | Action::Poll { node: at, .. }
            | Action::Corrupt { node: at, .. } => {
                let x = x(usize::from(*at));
                put(format!("<circle cx='{x}' cy='{y}' r='3'/>"));
                put(format!("<text x='{}' y='{}'>{label}</text>", x + 6, y - 7));
            }
        }
        world.apply(*action, &mut ());
    }

    if let Some(property) = world.violation() {
        let y = TOP + ROW * (actions.len() + 1);
        put(format!("<text x='6' y='{y}' style='fill:#c00'>violated: {property}</text>"));
    }

    svg.write_str("</svg>").expect("a String takes all");
    svg
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presets::Preset;

    #[test]
    fn a_message_becomes_an_arrow() {
        let preset = Preset::all().first().expect("there are presets");
        let start = World::new(preset.world(), None);
        let mut world = start.clone();
        let mut actions = Vec::new();
        while !matches!(actions.last(), Some(Action::Deliver(_))) {
            let enabled = world.enabled();
            let deliver = enabled.iter().find(|action| matches!(action, Action::Deliver(_)));
            let action = *deliver.or(enabled.first()).expect("something is enabled");
            world.apply(action, &mut ());
            actions.push(action);
        }
        let svg = draw(&start, &actions);
        assert_eq!(svg.matches("marker-end").count(), 1);
        assert!(svg.starts_with("<svg") && svg.ends_with("</svg>"));
    }
}
