//! Corruption of the files of a directory: bit flips, truncation, zeroing and deletion.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A seeded generator of random numbers.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.0 >> 16) % bound
    }
}

/// Lists all files below a directory.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir).expect("it can be listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() { all.extend(files(&path)) } else { all.push(path) }
    }
    all.sort();
    all
}

/// Reads all files below a directory.
pub(crate) fn contents(dir: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    files(dir).into_iter().map(|path| (fs::read(&path).expect("a file"), path)).collect()
}

/// Copies a directory recursively.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("it is copied");
        }
    }
}

/// Length of a file up to its last byte that is not zero: sled's log is longer than its content.
fn used(path: &Path) -> u64 {
    let bytes = fs::read(path).expect("it can be read");
    // Skip whole pages first: an unoptimized build is slow to scan megabytes of zeros bytewise.
    let mut content = bytes.as_slice();
    while let Some(rest) = content.strip_suffix(&[0; 4096]) {
        content = rest;
    }
    content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

/// Flips a random bit, in the log at least three times out of four. Returns the file and offset.
pub(crate) fn flip(dir: &Path, number: usize, random: &mut Random) -> String {
    let mut all = files(dir);
    all.retain(|path| used(path) > 0);
    let log = all
        .iter()
        .position(|path| path.ends_with("sled/db") || path.ends_with("0.jnl"))
        .expect("the engine has a log");
    let any = random.below(all.len() as u64) as usize;
    let path = &all[if number.is_multiple_of(4) { any } else { log }];
    let at = random.below(used(path));
    let mut bytes = fs::read(path).expect("it can be read");
    bytes[at as usize] ^= 1 << random.below(8);
    fs::write(path, bytes).expect("it can be written");
    format!("{} byte {at}", path.display())
}

/// A way to corrupt one file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Flips one bit of the byte at this offset.
    Flip(usize),
    /// Truncates the file to this length.
    Truncate(usize),
    /// Overwrites `length` bytes from `at` with zeros.
    Zero {
        at: usize,
        length: usize,
    },
    Delete,
}

impl Fault {
    /// Faults of every kind for a file, at the start, in the middle and at the end of its content.
    pub(crate) fn all_for(path: &Path) -> Vec<Self> {
        let used = used(path) as usize;
        let mut faults = vec![Self::Delete];
        if used > 0 {
            faults.push(Self::Zero { at: 0, length: used });
            for at in [0, used / 2, used - 1] {
                let length = (used - at).min(512);
                faults.extend([Self::Flip(at), Self::Truncate(at), Self::Zero { at, length }]);
            }
        }
        faults
    }

    pub(crate) fn apply(self, path: &Path) {
        let mut bytes = fs::read(path).expect("it can be read");
        match self {
            Self::Flip(at) => bytes[at] ^= 1 << (at % 8),
            Self::Truncate(length) => bytes.truncate(length),
            Self::Zero { at, length } => bytes[at..at + length].fill(0),
            Self::Delete => return fs::remove_file(path).expect("it can be removed"),
        }
        fs::write(path, bytes).expect("it can be written");
    }
}
