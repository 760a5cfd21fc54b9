//! Shrinking: the lines, tasks and words that a violation does not need are dropped.

use crate::presets::Preset;

/// Greedily removes parts of a preset and lowers its numbers, as long as it still `fails`.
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
        let checked = checked.filter(|preset| preset.is_drawn == smallest.is_drawn);
        // The printer emits some lines even if the parsed text omits them.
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

/// Returns the shrink candidates, largest reduction first: without a line, a task, two words or one
/// word, or with a number decremented.
fn smaller(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    // Keep the first line, which is `why`.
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

/// Joins `lines`, with the line at index `at` replaced by `line`.
fn replaced(lines: &[&str], at: usize, line: &str) -> String {
    [&lines[..at], &[line], &lines[at + 1..]].concat().join("\n")
}
