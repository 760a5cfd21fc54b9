//! Progress reporting for long operations: a bar on a terminal, otherwise a line every few seconds.
//! It is written to standard error, so that standard output holds only the result.

use std::{
    io::{IsTerminal, stderr},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};

use crate::output;

/// The time between two lines if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// The progress of something with a known number of steps.
pub(crate) struct Progress {
    what: &'static str,
    bar: Option<ProgressBar>,
    printed: Instant,
}

impl Progress {
    /// Nothing is shown yet. `what` names the steps.
    pub(crate) fn new(what: &'static str) -> Self {
        let bar = stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {prefix}  {msg}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(0).with_style(style).with_prefix(what)
        });
        Self { what, bar, printed: Instant::now() }
    }

    /// Shows that this number of steps is done.
    pub(crate) fn at(&mut self, done: u64, of: u64, message: impl FnOnce() -> String) {
        if let Some(bar) = &self.bar {
            bar.set_length(of);
            bar.set_position(done);
            bar.set_message(output::one_line(&message()));
        } else if self.printed.elapsed() >= LINE_EVERY {
            self.printed = Instant::now();
            output::note(format!("{done} of {of} {}: {}", self.what, message()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
