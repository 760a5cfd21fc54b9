//! The times of log lines, on the clock of a campaign's history.
//!
//! Nodes write straight to their log files, so a slow harness cannot block them, and their lines
//! may have any format. A thread notes when each file grows, in `log-times.tsv` beside the logs.
//! That file begins with the history's origin. Each further line has a time in nanoseconds, the
//! length that a log had reached by then, and the log's name, separated by tabs.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, LineWriter, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// The name of the file of times.
pub(crate) const FILE: &str = "log-times.tsv";
/// The time between two looks at the logs, by which a line's time may be late.
const POLL_EVERY: Duration = Duration::from_millis(10);
/// The time of the lines that were written before the capture began.
pub(crate) const EARLIER_NS: i64 = -1;
/// The number of bytes of a line that are read. The rest is skipped.
const MAX_LINE_BYTES: u64 = 4 << 10;

/// The thread that notes the times. Dropping this stops it too.
pub struct Capture {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

/// The times that were noted for the logs of a directory.
#[derive(Debug, Default)]
pub(crate) struct LogTimes {
    dir: PathBuf,
    /// The lengths of each log in ascending order, each with its time.
    lengths: BTreeMap<String, Vec<(u64, i64)>>,
}

impl Capture {
    /// Begins to follow the logs in `dir`, for the history with this origin, whose time is `now`.
    pub fn start(dir: PathBuf, origin: String, now: Duration) -> Self {
        let began = Instant::now();
        let (stop, stopped) = mpsc::channel();
        let clock = move || (now + began.elapsed()).as_nanos() as i64;
        Self { stop, thread: thread::spawn(move || follow(&dir, &origin, clock, &stopped)) }
    }

    /// Looks at the logs once more, and stops.
    ///
    /// # Errors
    /// The directory could not be read, or the times could not be written.
    pub fn finish(self) -> io::Result<()> {
        drop(self.stop);
        self.thread.join().map_err(|_| io::Error::other("the thread panicked"))?
    }
}

impl LogTimes {
    /// Reads the times in `dir`. There are none unless they belong to the history with this origin.
    ///
    /// # Errors
    /// The file exists, but cannot be read.
    pub(crate) fn read(dir: &Path, origin: &str) -> io::Result<Self> {
        let mut times = Self { dir: dir.to_owned(), lengths: BTreeMap::new() };
        let mut lines = match File::open(dir.join(FILE)) {
            Ok(file) => BufReader::new(file).lines(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(times),
            Err(error) => return Err(error),
        };
        if lines.next().transpose()?.as_deref() != Some(origin) {
            return Ok(times);
        }

        for line in lines {
            // The last line is incomplete if the campaign was killed.
            if let [time_ns, length, name] = line?.split('\t').collect::<Vec<_>>()[..]
                && let (Ok(time_ns), Ok(length)) = (time_ns.parse(), length.parse())
            {
                times.lengths.entry(name.to_owned()).or_default().push((length, time_ns));
            }
        }
        Ok(times)
    }

    /// The names of the logs that have times, even if they no longer exist.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.lengths.keys()
    }

    /// Whether the lines of this log have times.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.lengths.contains_key(name)
    }

    /// Visits each line of a log that began during the capture or before it, with its time.
    ///
    /// # Errors
    /// The log cannot be read.
    pub(crate) fn scan(&self, name: &str, mut visit: impl FnMut(i64, &str)) -> io::Result<()> {
        let mut log = BufReader::new(File::open(self.dir.join(name))?);
        let mut offset = 0;
        let mut line = Vec::new();
        for (length, time_ns) in self.lengths.get(name).into_iter().flatten() {
            while offset < *length {
                line.clear();
                let read = log.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
                if read == 0 {
                    return Ok(());
                }
                let skipped = if line.ends_with(b"\n") { 0 } else { log.skip_until(b'\n')? };
                offset += (read + skipped) as u64;
                visit(*time_ns, String::from_utf8_lossy(&line).trim_end());
            }
        }
        Ok(())
    }
}

/// Returns the names of the logs in `dir`, in the order of their nodes. There are none if the
/// directory does not exist, as for simulated nodes.
///
/// # Errors
/// The directory cannot be read.
pub(crate) fn log_names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    if dir.is_dir() {
        for file in fs::read_dir(dir)? {
            names.push(file?.file_name().to_string_lossy().into_owned());
        }
    }
    names.retain(|name| name.ends_with(".log"));
    names.sort_by_key(|name| (name.len(), name.clone()));
    Ok(names)
}

fn follow(
    dir: &Path,
    origin: &str,
    clock: impl Fn() -> i64,
    stopped: &mpsc::Receiver<()>,
) -> io::Result<()> {
    let mut times = LineWriter::new(File::create(dir.join(FILE))?);
    let mut lengths = BTreeMap::new();
    let mut look = |times: &mut LineWriter<File>, clock: &dyn Fn() -> i64| {
        for name in log_names(dir)? {
            // A log that has vanished must not end the capture of the others.
            let Ok(metadata) = fs::metadata(dir.join(&name)) else { continue };
            let length = metadata.len();
            if lengths.insert(name.clone(), length) != Some(length) {
                writeln!(times, "{}\t{length}\t{name}", clock())?;
            }
        }
        io::Result::Ok(())
    };

    writeln!(times, "{origin}")?;
    look(&mut times, &|| EARLIER_NS)?;
    while stopped.recv_timeout(POLL_EVERY) == Err(RecvTimeoutError::Timeout) {
        look(&mut times, &clock)?;
    }
    look(&mut times, &clock)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(dir: &Path, origin: &str) -> Vec<(i64, String)> {
        let mut lines = Vec::new();
        let times = LogTimes::read(dir, origin).expect("readable times");
        times.scan("n1.log", |ns, line| lines.push((ns, line.to_owned()))).expect("a log");
        lines
    }

    #[test]
    fn line_gets_the_time_at_which_it_appeared() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut log = File::create(dir.path().join("n1.log")).expect("a log");
        log.write_all(b"starting\n").expect("a line");
        let now = Duration::from_secs(5);
        let capture = Capture::start(dir.path().to_owned(), "noon".to_owned(), now);
        let began = Instant::now();
        while lines(dir.path(), "noon").is_empty() {
            assert!(began.elapsed() < Duration::from_secs(60), "the capture did not begin");
            thread::yield_now();
        }
        log.write_all(b"1999-01-01 failover \xff\r\n").expect("a line");
        capture.finish().expect("a capture");
        log.write_all(b"stopping\n").expect("a line");

        let [first, second] = &lines(dir.path(), "noon")[..] else { panic!("not two lines") };
        assert_eq!(*first, (EARLIER_NS, "starting".to_owned()));
        assert_eq!(second.1, "1999-01-01 failover \u{fffd}");
        assert!(second.0 >= now.as_nanos() as i64, "{second:?}");
        assert_eq!(lines(dir.path(), "midnight"), [], "those are another history's times");
    }

    #[test]
    fn long_line_is_cut_and_keeps_the_time_of_its_beginning() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("n1.log"), "x".repeat(9_999) + "\nnext\n").expect("a log");
        let times = "noon\n1\t50\tn1.log\n2\t10000\tn1.log\n3\t10005\tn1.log\n4\t10";
        fs::write(dir.path().join(FILE), times).expect("times");
        let expected = [(1, "x".repeat(MAX_LINE_BYTES as usize)), (3, "next".to_owned())];
        assert_eq!(lines(dir.path(), "noon"), expected);
    }
}
