//! A child process whose output is read line by line, and which can be interrupted.

#[path = "../../node/client/tests/polling/mod.rs"]
mod polling;

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

pub(crate) use self::polling::{eventually, poll};

/// Timeout for a line of output, and for the end.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
/// Timeout of a polled condition.
const TIMEOUT: Duration = MAX_WAIT;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `cartwheel` while it runs. It ends with the test, and its nodes with it.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    /// Starts it, with `dir` as its working directory and its temporary directory.
    pub(crate) fn start(arguments: &[&str], dir: &Path) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_cartwheel"))
            .args(arguments)
            .current_dir(dir)
            .env("TMPDIR", dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // If this were a terminal it would draw a bar there, and print no lines.
            .stderr(Stdio::null())
            .spawn()
            .expect("it starts");
        let out = BufReader::new(child.stdout.take().expect("it is piped"));
        let (told, lines) = channel();
        std::thread::spawn(move || {
            let all_told = out.lines().map_while(Result::ok).all(|line| told.send(line).is_ok());
            drop((told, all_told));
        });
        Self { child, lines }
    }

    /// The id of the process.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for a line with a word. Returns all lines up to that one.
    pub(crate) fn until(&self, word: &str) -> Vec<String> {
        let deadline = Instant::now() + MAX_WAIT;
        let mut heard: Vec<String> = Vec::new();
        while !heard.last().is_some_and(|line| line.contains(word)) {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => heard.push(line),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                    panic!("it did not say {word}; it said:\n{}", heard.join("\n"))
                }
            }
        }
        heard
    }

    /// Sends ctrl-c and waits for the end. Returns the output since then, and the exit code.
    pub(crate) fn interrupt(self) -> (String, Option<i32>) {
        kill_process(Pid::from_child(&self.child), Signal::INT).expect("it runs");
        self.finish()
    }

    /// Waits for the end. Returns the remaining output, and the exit code.
    pub(crate) fn finish(mut self) -> (String, Option<i32>) {
        // The output ends with the process, so there is nothing to poll.
        let mut said = String::new();
        loop {
            match self.lines.recv_timeout(MAX_WAIT) {
                Ok(line) => said = said + &line + "\n",
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => panic!("it does not end; it said:\n{said}"),
            }
        }
        let code = self.child.wait().expect("it ended").code();
        (said, code)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
