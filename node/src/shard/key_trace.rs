//! Key trace (`--key-trace`): logs which entries were added to or removed from each record,
//! when, and by which input.
//!
//! Campaigns use it to explain what happened to a cart addition. Each line describes one entry, in
//! tab-separated fields:
//!
//! ```text
//! 1767225600123456  carts/cart-3  +  019b76daab937ea285e81eef41b81485   n2: Put carts/cart-3 …
//! ```
//!
//! The entry's id is followed by its value, if that is text. Lines are written before the step
//! ends, so they survive a killed process. A full file is rotated, and one old file is kept.

use std::{
    fmt::{self, Write as _},
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use cartwheel_protocol::{
    Input,
    key::{Partition, RecordKey},
    object::{Digest, Entry, Object},
    record::{Record, Storage, Stored},
    vector_clock::Dot,
};

use crate::committer::ShardId;

/// File size at which the trace is rotated.
const MAX_BYTES: u64 = 16 << 20;
/// Maximum logged length of an input, in bytes.
const MAX_CAUSE: usize = 160;
/// Maximum logged length of a value, in bytes.
const MAX_VALUE: usize = 4 << 10;

/// The key trace of one shard.
pub(crate) struct KeyTrace {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The formatted input of the current step.
    cause: String,
}

/// A storage whose writes are traced.
pub(super) struct Traced<'a, S> {
    trace: &'a mut KeyTrace,
    storage: &'a mut S,
}

impl<S: Storage> Storage for Traced<'_, S> {
    fn read(&self, key: &RecordKey) -> Stored {
        self.storage.read(key)
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        self.trace.wrote(&key, &self.storage.read(&key), record.as_ref());
        self.storage.write(key, record);
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        self.storage.scan(from, until, limit)
    }

    fn digest(&self, key: &RecordKey, object: &Object) -> Digest {
        self.storage.digest(key, object)
    }

    fn is_known_to_have(&self, key: &RecordKey, digest: Digest) -> bool {
        self.storage.is_known_to_have(key, digest)
    }
}

/// A writer that fails at a byte limit, so that the remaining text is never formatted.
struct Truncated<'a>(&'a mut String, usize);

impl fmt::Write for Truncated<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let Self(short, max) = self;
        for c in text.chars() {
            if short.len() >= *max {
                return Err(fmt::Error);
            }
            short.push(if c.is_control() { ' ' } else { c });
        }
        Ok(())
    }
}

impl KeyTrace {
    /// Opens a shard's trace file in `dir`, creating the directory if necessary.
    pub(crate) fn open(dir: &Path, shard: ShardId) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let path = dir.join(format!("shard-{}", shard.0));
        let file = File::options().create(true).append(true).open(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, file, bytes, cause: String::new() })
    }

    /// Returns `storage` for the step that handles `input`.
    pub(super) fn around<'a, S>(&'a mut self, storage: &'a mut S, input: &Input) -> Traced<'a, S> {
        self.begin(input);
        Traced { trace: self, storage }
    }

    /// Records `input` as the cause of the writes that follow.
    fn begin(&mut self, input: &Input) {
        self.cause.clear();
        // An error only means that the text was truncated.
        let _ = write!(Truncated(&mut self.cause, MAX_CAUSE), "{input}");
    }

    /// Logs the entries that a write added or removed. An I/O error only causes a warning.
    fn wrote(&mut self, key: &RecordKey, before: &Stored, after: Option<&Record>) {
        let before = match before {
            Stored::Found(record) => record.object.entries(),
            Stored::Absent | Stored::Corrupt => &[],
        };
        let after = after.map_or(&[][..], |record| record.object.entries());

        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut lines = String::new();
        let time_us = now.as_micros();
        let lacks = |entries: &[(Dot, Entry)], dot| entries.iter().all(|(other, _)| *other != dot);
        let added = after.iter().filter(|(dot, _)| lacks(before, *dot)).map(|entry| ('+', entry));
        let removed = before.iter().filter(|(dot, _)| lacks(after, *dot)).map(|entry| ('-', entry));
        for (sign, (_, entry)) in added.chain(removed) {
            let (id, text) = match entry {
                Entry::Addition(addition) => (addition.add_id.0, String::new()),
                Entry::Value(value) => (value.put_id.0, text_of(&value.bytes)),
            };
            // Writing to a string cannot fail.
            let _ = writeln!(
                lines,
                "{time_us}\t{}\t{sign}\t{id:032x}\t{text}\t{}",
                key.key, self.cause
            );
        }

        if let Err(error) = self.append(&lines) {
            tracing::warn!(path = %self.path.display(), %error, "cannot write the key trace");
        }
    }

    fn append(&mut self, lines: &str) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        if self.bytes > MAX_BYTES {
            fs::rename(&self.path, self.path.with_extension("old"))?;
            self.file = File::options().create(true).append(true).open(&self.path)?;
            self.bytes = 0;
        }
        self.bytes += lines.len() as u64;
        self.file.write_all(lines.as_bytes())
    }
}

fn text_of(value: &[u8]) -> String {
    let mut text = String::new();
    // An error only means that the value was truncated.
    let _ = Truncated(&mut text, MAX_VALUE).write_str(str::from_utf8(value).unwrap_or_default());
    text
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        FreeSpace,
        bucket::BucketName,
        id::{AddId, Incarnation},
        key::{Key, Partition},
        object::{Addition, Object},
        vector_clock::{Actor, VersionVector},
    };

    use super::*;

    fn holding(ids: &[u128]) -> Record {
        let entry = |id: &u128| {
            let actor = Actor { incarnation: Incarnation(1), n: 1 };
            let addition = Addition::new(AddId(*id), "milk", 1);
            (Dot { actor, counter: *id as u64 }, Entry::Addition(addition))
        };
        let entries: Vec<_> = ids.iter().map(entry).collect();
        let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
        Record { object: Object::from_parts(seen, entries, vec![]), ..Record::default() }
    }

    #[test]
    fn trace_lists_added_and_removed_entries_and_rotates() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut trace = KeyTrace::open(dir.path(), ShardId(2)).expect("it opens");
        let bucket = BucketName::new("carts").expect("a name");
        let key = RecordKey { partition: Partition(0), key: Key::new(bucket, &b"c"[..]) };
        trace.begin(&Input::Space(FreeSpace::Short));
        trace.wrote(&key, &Stored::Found(holding(&[1, 2])), Some(&holding(&[2, 3])));
        let path = dir.path().join("shard-2");
        let text = fs::read_to_string(&path).expect("it is there");
        let fields = |line: &str| line.split('\t').skip(1).map(str::to_owned).collect::<Vec<_>>();
        let lines: Vec<Vec<String>> = text.lines().map(fields).collect();
        let cause = Input::Space(FreeSpace::Short).to_string();
        let line = |sign: &str, id: &str| {
            vec![
                "carts/c".to_owned(),
                sign.to_owned(),
                format!("{id:0>32}"),
                String::new(),
                cause.clone(),
            ]
        };
        assert_eq!(lines, [line("+", "3"), line("-", "1")]);
        trace.bytes = MAX_BYTES + 1;
        trace.wrote(&key, &Stored::Absent, Some(&holding(&[4])));
        assert_eq!(fs::read_to_string(path.with_extension("old")).expect("the old one"), text);
        assert_eq!(fs::read_to_string(&path).expect("the new one").lines().count(), 1);
    }
}
