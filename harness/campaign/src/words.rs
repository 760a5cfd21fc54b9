//! Formatting of numbers, times, paths and paragraphs for people.

use std::path::{Path, PathBuf};

pub use cartwheel_args::listed;
use cartwheel_text::mask_credentials;

/// Formats a number with thousands separators: `8,206`.
pub fn thousands(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        high => format!("{},{:03}", thousands(high), number % 1_000),
    }
}

/// Formats a number and a noun with a regular plural: `1 read`, `8,206 reads`.
pub fn counted(number: u64, noun: &str) -> String {
    cartwheel_args::counted(thousands(number), noun)
}

/// Formats a latency in milliseconds: `0.8 ms`, `45 ms`, `1,204 ms`.
pub fn millis(ms: f64) -> String {
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{} ms", thousands(ms.round() as u64)) }
}

/// Formats a time of the history, in nanoseconds: `1.234 s`.
pub fn seconds(time_ns: i64) -> String {
    format!("{:.3} s", time_ns as f64 / 1e9)
}

/// Formats a share as a percentage, rounded down so that only all is `100%`.
pub fn percent(part: u64, whole: u64) -> String {
    let hundredths = part * 10_000 / whole.max(1);
    if part == whole {
        "100%".to_owned()
    } else {
        format!("{}.{:02}%", hundredths / 100, hundredths % 100)
    }
}

/// Returns a path relative to the working directory, if it is inside it.
pub fn relative(path: &Path) -> PathBuf {
    let here = std::env::current_dir().ok();
    here.and_then(|here| path.strip_prefix(here).ok()).unwrap_or(path).to_owned()
}

/// Breaks a text into lines of at most `width` characters. A longer word gets its own line.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    cartwheel_args::wrap(text.split_whitespace(), width, "")
}

/// Escapes a text for HTML, masks its credentials, and makes its control characters visible.
pub fn escape(text: &str) -> String {
    let text = cartwheel_text::printable(&mask_credentials(text));
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
