//! Conventions shared by all flags and configuration options.
//!
//! Durations and sizes always carry a unit (`500ms`, `90s`, `512MiB`), and a mistyped name gets a
//! suggestion. The node, the campaigns and the command all parse user input, and have no other
//! crate in common. The programs that reply to it also share their formatting, such as [`wrap`].

mod named_enum;

use std::{borrow::Borrow, fmt::Display, time::Duration};

const DURATION_UNITS: [(&str, u128); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const SIZE_UNITS: [(&str, u128); 6] = [
    ("PiB", 1 << 50),
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("B", 1),
];

/// Parses a duration such as `500ms`, `90s` or `1h 30m`.
///
/// # Errors
/// The text is not a duration. A bare number, even 0, is refused.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if text.parse::<f64>().is_ok_and(f64::is_finite) {
        return Err(format!("a duration needs a unit, such as {text}ms, {text}s or {text}m"));
    }
    humantime::parse_duration(text)
        .map_err(|_| "expected a duration, such as 500ms, 90s or 2m".to_owned())
}

/// Formats whole milliseconds in the largest unit that is exact: `1500ms`, `90s`, `2m`.
pub fn format_duration(duration: Duration) -> String {
    in_largest_unit(duration.as_millis(), &DURATION_UNITS).unwrap_or_else(|| "0s".to_owned())
}

/// Returns a parser for durations from `min` to `max`, both included.
///
/// # Panics
/// If a bound is not a duration.
pub fn duration_in(
    min: &'static str,
    max: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    bounded(parse_duration, min, max)
}

/// Quotes a text as one word of a shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:,".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Parses a size in bytes, such as `100B`, `64KiB` or `512MiB`.
///
/// # Errors
/// The text is not a whole number followed by a binary unit.
pub fn parse_size(text: &str) -> Result<u64, String> {
    if text.parse::<u64>().is_ok() {
        return Err(format!("a size needs a unit, such as {text}B, {text}KiB or {text}MiB"));
    }
    let in_unit = |(unit, bytes): &(&str, u128)| {
        let count: u64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        u64::try_from(u128::from(count) * bytes).ok()
    };
    let bytes = SIZE_UNITS.iter().find_map(in_unit);
    bytes.ok_or_else(|| "expected a size, such as 100B, 64KiB, 512MiB or 2GiB".to_owned())
}

/// Formats a size in the largest unit that is exact: `100B`, `1536KiB`, `2GiB`.
pub fn format_size(bytes: u64) -> String {
    in_largest_unit(bytes.into(), &SIZE_UNITS).unwrap_or_else(|| "0B".to_owned())
}

/// Returns a parser for sizes from `min` to `max`, both included.
///
/// # Panics
/// If a bound is not a size.
pub fn size_in(
    min: &'static str,
    max: &'static str,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    bounded(parse_size, min, max)
}

/// Returns the known name that `name` is most likely a misspelling or an abbreviation of.
pub fn suggest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let name = name.to_lowercase();
    let distance = |known: &str| strsim::damerau_levenshtein(&name, &known.to_lowercase());
    let is_close = |known: &&str| {
        let shorter = name.len().min(known.len());
        let is_prefix = shorter >= 3 && (known.starts_with(&name) || name.starts_with(*known));
        is_prefix || distance(known) <= (name.len() / 3).max(1)
    };
    let mut close: Vec<&str> = known.iter().copied().filter(is_close).collect();
    close.sort_by_key(|known| distance(known));
    match close[..] {
        // n9 is as close to n1 as to n2, so neither is a useful guess.
        [best, next, ..] if distance(best) == distance(next) => None,
        [best, ..] => Some(best),
        [] => None,
    }
}

/// Describes an unknown name of some `kind`, with a suggestion or else with all known names.
pub fn unknown_name(kind: &str, name: &str, known: &[&str]) -> String {
    match suggest(name, known) {
        Some(similar) => format!("unknown {kind} '{name}'; did you mean '{similar}'?"),
        None => format!("unknown {kind} '{name}'; expected one of {}", known.join(", ")),
    }
}

/// Formats a count and a noun with a regular plural: `1 preset`, `2 presets`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let plural = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Lists names in a sentence: `n1, n2 and n3`.
pub fn listed(names: &[impl Borrow<str>], conjunction: &str) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => {
            format!("{} {conjunction} {}", first.join(", "), last.borrow())
        }
        _ => names.concat(),
    }
}

/// Lays out rows of equal length in columns. The first `left` columns are aligned to the left, and
/// the others to the right.
pub fn table(rows: &[impl AsRef<[String]>], left: usize) -> Vec<String> {
    let width = |at: usize| rows.iter().map(|row| row.as_ref()[at].chars().count()).max();
    let columns = rows.first().map_or(0, |row| row.as_ref().len());
    let widths: Vec<usize> = (0..columns).filter_map(width).collect();
    let cell = |(at, text): (usize, &String)| {
        let width = widths[at];
        if at < left { format!("{text:<width$}  ") } else { format!("{text:>width$}  ") }
    };
    let lines = rows.iter().map(|row| row.as_ref().iter().enumerate().map(cell).collect());
    lines.map(|line: String| line.trim_end().to_owned()).collect()
}

/// Joins words with spaces into lines of at most `width` characters. A longer word gets its own
/// line. All lines but the first begin with `indent`.
pub fn wrap(words: impl IntoIterator<Item: AsRef<str>>, width: usize, indent: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        let word = word.as_ref();
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.extend([" ", word]);
            }
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

fn bounded<T: Clone + PartialOrd>(
    parse: fn(&str) -> Result<T, String>,
    min: &'static str,
    max: &'static str,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    let range = parse(min).expect("a valid lower bound")..=parse(max).expect("a valid upper bound");
    move |text: &str| {
        let value = parse(text)?;
        if range.contains(&value) { Ok(value) } else { Err(format!("expected {min} to {max}")) }
    }
}

/// Returns `None` for zero, which every unit divides.
fn in_largest_unit(amount: u128, units: &[(&str, u128)]) -> Option<String> {
    let (unit, size) = units.iter().find(|(_, size)| amount > 0 && amount.is_multiple_of(*size))?;
    Some(format!("{}{unit}", amount / size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_round_trip() {
        for text in ["0s", "1500ms", "90s", "2m", "36h", "365d"] {
            assert_eq!(parse_duration(text).map(format_duration).as_deref(), Ok(text));
        }
        for text in ["0B", "100B", "1536KiB", "512MiB", "2GiB", "1PiB"] {
            assert_eq!(parse_size(text).map(format_size).as_deref(), Ok(text));
        }
        assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_size("2KiB"), Ok(2_048));
    }

    #[test]
    fn bare_numbers_are_refused_with_an_example() {
        for number in ["0", "30"] {
            assert!(parse_duration(number).is_err_and(|why| why.contains(&format!("{number}s"))));
            assert!(parse_size(number).is_err_and(|why| why.contains(&format!("{number}MiB"))));
        }
        for text in ["", "MiB", "-1MiB", "1MB", "99999999PiB"] {
            assert!(parse_size(text).is_err_and(|why| why.contains("512MiB")), "{text}");
        }
    }

    #[test]
    fn bounds_are_inclusive() {
        let parse = duration_in("1s", "1m");
        assert!(parse("1000ms").is_ok() && parse("60s").is_ok() && parse("999ms").is_err());
        assert_eq!(parse("61s"), Err("expected 1s to 1m".to_owned()));
        assert_eq!(size_in("1B", "1KiB")("1025B"), Err("expected 1B to 1KiB".to_owned()));
    }

    #[test]
    fn only_an_unambiguous_close_name_is_suggested() {
        let known = ["kill", "partition", "zone", "zone-destroy", "n1", "n2"];
        for (name, expected) in [
            ("kil", Some("kill")),
            ("partiton", Some("partition")),
            ("part", Some("partition")),
            ("zones", Some("zone")),
            ("N2", Some("n2")),
            ("n9", None),
            ("flood", None),
        ] {
            assert_eq!(suggest(name, &known), expected, "{name}");
        }
    }
}
