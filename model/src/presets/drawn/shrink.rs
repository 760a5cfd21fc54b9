//! Shrinking: the lines, tasks and words that a violation does not need are dropped.

use crate::presets::Preset;

/// Drops one thing after the other and lowers numbers, as long as the preset still `fails`.
pub fn shrink(preset: Preset, fails: &mut dyn FnMut(&Preset) -> bool) -> Preset {
    let mut smallest = preset;
    let mut at = 0;
    let mut has_shrunk = false;
    loop {
        let text = smallest.to_string();
        let Some(smaller) = smaller(&text).into_iter().nth(at) else {
            if !has_shrunk {
                return smallest;
            }
            (at, has_shrunk) = (0, false);
            continue;
        };
        let checked = Preset::checked(&smallest.name, &smaller, &[]).ok();
        // Some lines are written whether they are read or not.
        let is_smaller = |preset: &Preset| {
            let smaller = preset.to_string();
            (smaller.len(), &smaller) < (text.len(), &text)
        };
        match checked.filter(|preset| is_smaller(preset) && fails(preset)) {
            Some(preset) => (smallest, has_shrunk) = (preset, true),
            None => at += 1,
        }
    }
}

/// The texts that lack one thing, the largest first: a line, a task, two words, a word, one of a
/// number.
fn smaller(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    // All but the first line, which says why.
    let mut all: Vec<String> = (1..lines.len()).map(|at| replaced(&lines, at, "")).collect();
    for (separator, count) in [(", ", 1), (" ", 2), (" ", 1)] {
        for (at, line) in lines.iter().enumerate().skip(1) {
            let Some((key, value)) = line.split_once(": ") else { continue };
            let parts: Vec<&str> = value.split(separator).collect();
            for from in 0..(parts.len() + 1).saturating_sub(count) {
                let rest = [&parts[..from], &parts[from + count..]].concat().join(separator);
                all.push(replaced(&lines, at, &format!("{key}: {rest}")));
            }
        }
    }
    let lower = |(at, letter): (usize, char)| {
        let less = letter.to_digit(10)?.checked_sub(1)?;
        Some(format!("{}{less}{}", &text[..at], &text[at + 1..]))
    };
    all.extend(text.char_indices().filter_map(lower));
    all
}

/// The text of these lines with another one in this place.
fn replaced(lines: &[&str], at: usize, line: &str) -> String {
    [&lines[..at], &[line], &lines[at + 1..]].concat().join("\n")
}
