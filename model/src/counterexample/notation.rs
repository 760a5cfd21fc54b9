//! The notation of traces, explanations, diagrams and the Explorer.
//!
//! The core, and the checks that the simulator shares, print the protocol's exact notation. This
//! module rewrites their text with the short names that only a preset can give:
//!
//! | exact | readable |
//! | --- | --- |
//! | `{i11.1:1 a11=milk×1; seen [i11.1:1]}` | `{c1.1} [n1:1]` |
//! | `i12.1`, the first actor of n1 after a restart | `n1'` |
//! | `i11.2`, the second actor of n1 | `n1.2` |
//! | request ids, digests, a record's own dot, `hint targets: 0` | omitted |

use std::fmt;

use crate::world::{World, client::write_name};

/// The punctuation that may precede a name.
const OPENING: [char; 6] = ['{', '[', '(', '`', '+', '-'];
/// The punctuation that may follow a name.
const CLOSING: [char; 7] = ['}', ']', ')', '`', ',', ';', '.'];

/// Formats a value or a sentence, which has the nodes' real ids, in the readable notation.
pub(super) fn readable(world: &World, exact: impl fmt::Display) -> String {
    rewrite(&world.setup.renamed(&exact.to_string()))
}

/// Returns the key to the notation of a trace. It explains further actors only if there are any.
pub(crate) fn legend(trace: &str) -> String {
    let mut legend =
        "c1.1 is client 1's first request and the value it writes; [n1:1] is a vector clock."
            .to_owned();
    let mut actors = trace.split([' ', '[']).filter_map(|word| Some(word.split_once(':')?.0));
    if actors.any(|actor| actor.starts_with('n') && actor.contains(['\'', '.'])) {
        legend += "\nIn a clock, n1' is n1 after a restart, and n1.2 is another actor of n1.";
    }
    legend
}

fn rewrite(exact: &str) -> String {
    let text = rewrite_objects(exact).replace(", hint targets: 0", "");
    let mut rewritten = String::new();
    for word in text.split(' ') {
        let (start, closing) = word.split_at(word.trim_end_matches(CLOSING).len());
        let name = start.trim_start_matches(OPENING);
        let opening = &start[..start.len() - name.len()];
        let short = actor_name(name).or_else(|| entry_name(name));
        let is_request_or_digest = name.contains('@') || name.starts_with('#');
        if let Some(before) = rewritten.strip_suffix(" own").filter(|_| short.is_some()) {
            rewritten.truncate(before.len());
        } else if !is_request_or_digest {
            rewritten.extend([" ", opening, short.as_deref().unwrap_or(name)]);
        }
        rewritten += closing;
    }
    rewritten.trim_start().to_owned()
}

/// Rewrites each object in a text as its entries and cancellations, followed by its vector clock.
fn rewrite_objects(mut text: &str) -> String {
    let mut rewritten = String::new();
    while let Some((before, rest)) = text.split_once('{')
        && let Some((object, after)) = rest.split_once('}')
        && let Some((entries, rest)) = object.split_once("seen [")
        && let Some((clock, cancelled)) = rest.split_once(']')
    {
        let live = entries.split(' ').filter_map(entry_name);
        let cancelled = cancelled.split([' ', '[', ']']).filter_map(entry_name);
        let all: Vec<String> = live.chain(cancelled.map(|id| format!("cancelled {id}"))).collect();
        rewritten += &format!("{before}{{{}}} [{clock}]", all.join(", "));
        text = after;
    }
    rewritten + text
}

/// Returns `c1.2` for the id `a12` or `p12`, with or without its contents.
fn entry_name(word: &str) -> Option<String> {
    let id = word.split('=').next()?.strip_prefix(['a', 'p'])?;
    // The word "add" is no id.
    let is_id = id.contains(|letter: char| letter.is_ascii_digit());
    u128::from_str_radix(id, 16).ok().filter(|_| is_id).map(write_name)
}

/// Returns `n1` for the incarnation `i11` or the actor `i11.1`, and `n1:3` for the dot `i11.1:3`.
fn actor_name(word: &str) -> Option<String> {
    let (actor, counter) = word.split_at(word.find(':').unwrap_or(word.len()));
    let actor = actor.strip_prefix('i')?;
    let (incarnation, number) = actor.split_once('.').unwrap_or((actor, "1"));
    // The word "if" is no incarnation.
    let incarnation = usize::from_str_radix(incarnation, 16).ok().filter(|id| *id >= 16)?;
    let restarts = "'".repeat((incarnation % 16).checked_sub(1)?);
    let number = if number == "1" { String::new() } else { format!(".{number}") };
    Some(format!("n{}{restarts}{number}{counter}", incarnation / 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_notation_becomes_readable() {
        for (exact, readable) in [
            (
                "{i11.1:1 p11=c1.1, i22.1:1 p21=c2.1; seen [i11.1:1 i22.1:1]} own i22.1:1.",
                "{c1.1, c2.1} [n1:1 n2':1].",
            ),
            (
                "{seen [i11.2:1]; cancelled [a11 a12]} as a hint for n2",
                "{cancelled c1.1, cancelled c1.2} [n1.2:1] as a hint for n2",
            ),
            ("aa4cb8000000000000000000021, a36ee8000000000000000000000", "c2.1, 1h"),
            ("PutOk r1@i11 for n2", "PutOk for n2"),
            ("Handoff b/k #27247b35, and a12.", "Handoff b/k, and c1.2."),
            ("SyncPage q0 n=1 for i22, all", "SyncPage q0 n=1 for n2', all"),
            ("{seen []}, marked as corrupt in v1.1", "{} [], marked as corrupt in v1.1"),
            ("if a node (add) does not own it.", "if a node (add) does not own it."),
        ] {
            assert_eq!(rewrite(exact), readable);
        }
    }

    #[test]
    fn the_legend_explains_further_actors_if_there_are_any() {
        for (clock, lines) in [("[n1:1 n2:1]", 1), ("[n1':1]", 2), ("[n1:1 n1.2:1]", 2)] {
            assert_eq!(legend(clock).lines().count(), lines, "{clock}");
        }
    }
}
