//! Progress output: a bar on a terminal, otherwise a line every few seconds.

use std::{
    io::{IsTerminal, Write},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};

/// The time between two lines if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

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
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new(length.as_secs());
            let style = ProgressStyle::with_template("{bar:20} {pos:>3}/{len} s  {wide_msg}");
            bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        });
        Self { bar, length, next_line: LINE_EVERY }
    }

    /// Shows how much time has passed, with a message.
    pub fn at(&mut self, passed: Duration, message: impl FnOnce() -> String) {
        let seconds = passed.min(self.length).as_secs();
        if let Some(bar) = &self.bar {
            bar.set_position(seconds);
            bar.set_message(message());
        } else if passed >= self.next_line {
            self.next_line = passed + LINE_EVERY;
            say(&format!("{seconds:>4} s  {}", message()));
        }
    }

    /// Announces a new phase of unknown duration.
    pub fn part(&self, message: &str) {
        match &self.bar {
            Some(bar) => bar.set_message(message.to_owned()),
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

/// Prints and flushes a line, ignoring errors such as a closed pipe.
pub fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}
