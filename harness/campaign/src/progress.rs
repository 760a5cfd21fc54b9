//! Progress output: a bar on a terminal, otherwise a line every few seconds. Results are printed
//! through this module too, because it remembers whether standard output could be written.

use std::{
    io::{self, IsTerminal, Write},
    sync::OnceLock,
    time::Duration,
};

use cartwheel_text::{one_line, printable};
use indicatif::{ProgressBar, ProgressStyle};

/// The time between two lines if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// The first error of a write to standard output.
static OUTPUT_ERROR: OnceLock<String> = OnceLock::new();

/// A progress indicator for a task of known duration.
#[derive(Debug)]
pub struct Progress {
    bar: Option<ProgressBar>,
    length: Duration,
    next_line: Duration,
}

impl Progress {
    /// Creates an indicator for a task that takes `length`.
    pub fn new(length: Duration) -> Self {
        let bar = io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new(length.as_secs());
            let style = ProgressStyle::with_template("{bar:20} {pos:>3}/{len} s  {wide_msg}");
            bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        });
        Self { bar, length, next_line: LINE_EVERY }
    }

    /// Raises the expected duration to `length`, unless it is longer already.
    pub fn extend_to(&mut self, length: Duration) {
        self.length = self.length.max(length);
        if let Some(bar) = &self.bar {
            bar.set_length(self.length.as_secs());
        }
    }

    /// Makes the next call of [`Progress::at`] show its message, even without a terminal.
    pub fn show_next(&mut self) {
        self.next_line = Duration::ZERO;
    }

    /// Shows how much time has passed, with a message.
    pub fn at(&mut self, passed: Duration, message: impl FnOnce() -> String) {
        let seconds = passed.min(self.length).as_secs();
        if let Some(bar) = &self.bar {
            bar.set_position(seconds);
            bar.set_message(one_line(&message()));
        } else if passed >= self.next_line {
            self.next_line = passed + LINE_EVERY;
            say(&format!("{seconds:>4} s  {}", message()));
        }
    }

    /// Announces a new phase of unknown duration.
    pub fn part(&self, message: &str) {
        match &self.bar {
            Some(bar) => bar.set_message(one_line(message)),
            None => say(message),
        }
    }

    /// Removes the bar.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Prints and flushes a line, with anything that a terminal or a CI server would interpret escaped.
/// A failure does not stop the work: see [`output_error`].
pub fn say(line: &str) {
    say_styled(&printable(line));
}

/// Like [`say`], for a line with colours. The caller has escaped the text between them.
pub fn say_styled(line: &str) {
    let mut out = io::stdout().lock();
    record_output(writeln!(out, "{line}").and_then(|()| out.flush()));
}

/// Records the result of a write to standard output. A closed pipe is not an error.
pub fn record_output(written: io::Result<()>) {
    if let Err(error) = written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        OUTPUT_ERROR.get_or_init(|| format!("cannot write to standard output: {error}"));
    }
}

/// Returns why output was lost, if any was. The process must then not exit with 0.
pub fn output_error() -> Option<&'static str> {
    OUTPUT_ERROR.get().map(String::as_str)
}
