//! Journal verification and repair: finds the batches that fjall cannot read.
//!
//! fjall truncates a journal where parsing fails, which destroys the valid batches after that
//! point. It rejects a journal with a batch that parses and has a checksum mismatch. A power loss
//! leaves such a batch when a sector inside a value is lost and a later one reaches the disk. fjall
//! reports no offsets, so this module parses the journal: each batch has a start marker, items, and
//! an end marker with their checksum.
//!
//! **Internals:** this module knows the journal's file names and batch format. Before fjall opens a
//! store, it refuses a corrupt journal, and truncates any other to its valid batches, so that fjall
//! has [no reason to](super::recovery). It also finds the batches to rewrite after a failed fsync,
//! and removes corrupt batches from a salvage copy.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use cartwheel_driver::engine::Writes;
use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};
use xxhash_rust::xxh3::xxh3_64;

use super::number_of;
use crate::{
    engine::{EngineError, anchor::Anchor, ledger::Ledger},
    system::rewrite,
};

/// Tag and size of a batch's start: the tag, the number of items, the sequence number.
const START: (u8, usize) = (1, 13);
/// Tag and size of an item's header. Its last ten bytes are the key length and two value lengths.
const ITEM: (u8, usize) = (2, 21);
/// Tag and size of a batch's end: the tag, the checksum, [`TRAILER`].
const END: (u8, usize) = (3, 13);
const TRAILER: &[u8] = b"FJL\x03";
/// More zeros in a row than a batch can contain, in bytes: a key and a value have 64 KiB each.
const MAX_ZEROS: u64 = 256 << 10;

/// A journal batch that could be parsed. Its checksum may still mismatch.
struct Parsed {
    /// The batch's byte range in the journal.
    bytes: Range<usize>,
    is_valid: bool,
    /// The commit number, taken from the commit mark that is the batch's last key.
    number: u64,
    /// Whether the batch has entries other than chunks and commit marks. Such a batch was fsynced
    /// before the next one was written.
    has_heads: bool,
}

/// The unbroken run of valid batches with which a journal begins.
pub(super) struct Prefix {
    journal: PathBuf,
    /// The end of the batches that the ledger shows to be durable.
    recorded_end: u64,
    end: u64,
    /// Whether anything but zeros follows.
    is_torn: bool,
}

impl Prefix {
    /// Writes the batches again that may not be durable, and fsyncs the journal.
    pub(super) fn rewrite(&self) -> io::Result<()> {
        rewrite::part(&self.journal, self.recorded_end..self.end)
    }

    /// Removes the rest of the journal: unused space, or a torn batch and all that follows it.
    pub(super) fn truncate(&self) -> io::Result<()> {
        if self.is_torn {
            let journal = self.journal.file_name().unwrap_or_default().display();
            tracing::warn!(%journal, at = self.end, "truncating the journal at a torn batch");
        }
        let file = File::options().write(true).open(&self.journal)?;
        if file.metadata()?.len() > self.end {
            file.set_len(self.end)?;
            file.sync_all()?;
        }
        Ok(())
    }
}

/// Returns an upper bound on the size of the batch with these writes and their commit marks.
pub(super) fn max_batch_bytes(writes: &Writes) -> usize {
    const MARK_BYTES: usize = ITEM.1 + 17;
    let items = writes
        .iter()
        .map(|(key, value)| ITEM.1 + key.len() + value.as_ref().map_or(0, |value| value.len()));
    START.1 + items.sum::<usize>() + 2 * MARK_BYTES + END.1
}

/// Lists the journals of a store, oldest first.
pub(super) fn journals(store: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files =
        fs::read_dir(store)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| journal_id(path).is_some());
    files.sort_by_key(|path| journal_id(path));
    Ok(files)
}

/// Returns the number in a journal's file name; `None` for any other file.
pub(super) fn journal_id(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_suffix(".jnl")?.parse().ok()
}

/// Returns the valid prefix of each journal. Refuses a store whose invalid bytes cannot be a torn
/// write, so that the batches after the corruption are kept for a salvage. The store must be locked
/// until the prefixes have been used.
pub(super) fn verify(store: &Anchor) -> Result<Vec<Prefix>, EngineError> {
    // A store without a readable ledger is refused in any case.
    let recorded = Ledger::recorded_in(&store.path)?.unwrap_or(u64::MAX);
    let mut prefixes = Vec::new();
    for journal in journals(&store.path)? {
        let bytes = read_used_part(&journal)?;
        let mut end = 0;
        let mut recorded_end = 0;
        let mut lacks_recorded = false;
        for batch in batches(&bytes).take_while(|batch| batch.is_valid) {
            end = batch.bytes.end;
            lacks_recorded = batch.number < recorded;
            if batch.number <= recorded {
                recorded_end = end as u64;
            }
        }

        // An invalid batch that is known to have been fsynced is corrupt, not torn.
        let rest = &bytes[end..];
        let parsed: Vec<Parsed> = batches(rest).collect();
        let was_synced = lacks_recorded || parsed.iter().rev().skip(1).any(|batch| batch.has_heads);
        let precedes_recorded = valid_batches(rest).any(|batch| batch.number <= recorded);
        if (was_synced && !parsed.is_empty()) || precedes_recorded {
            let name = journal.file_name().unwrap_or_default().display();
            let reason = format!("the journal {name} is corrupt at byte {end}");
            return Err(EngineError::CannotOpen { path: store.name.clone(), reason });
        }
        let is_torn = !rewrite::is_zero(rest);
        prefixes.push(Prefix { journal, recorded_end, end: end as u64, is_torn });
    }
    Ok(prefixes)
}

/// Reads a journal without the hole at its end, which is the part that fjall has not written yet.
fn read_used_part(journal: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(journal)?;
    let mut used = 0;
    loop {
        match seek(&file, SeekFrom::Data(used)) {
            Ok(start) => used = seek(&file, SeekFrom::Hole(start))?,
            Err(Errno::NXIO) => break,
            // The file system does not report holes, as HFS+ on macOS.
            Err(Errno::NOTTY | Errno::NOTSUP | Errno::INVAL) => return fs::read(journal),
            Err(error) => return Err(error.into()),
        }
    }
    let mut bytes = Vec::with_capacity((used + 2 * MAX_ZEROS) as usize);
    bytes.resize(used as usize, 0);
    file.read_exact_at(&mut bytes, 0)?;

    // Pages whose fsync has failed may be reported as a hole, but fjall will read them.
    file.seek(io::SeekFrom::Start(used))?;
    loop {
        let start = bytes.len();
        (&file).take(MAX_ZEROS).read_to_end(&mut bytes)?;
        if rewrite::is_zero(&bytes[start..]) {
            return Ok(bytes);
        }
    }
}

/// Rewrites the journals in a *copy* of a store, keeping only valid batches. Returns whether a
/// valid batch followed corrupt bytes. A corrupt tail may be just a torn write, so it is left to
/// the ledger check.
pub(in crate::engine) fn remove_corrupt_batches(copy: &Path) -> io::Result<bool> {
    let mut has_gap = false;
    for journal in journals(copy)? {
        let bytes = fs::read(&journal)?;
        let mut file = io::BufWriter::new(File::create(&journal)?);
        let mut end = 0;
        for batch in valid_batches(&bytes) {
            has_gap |= batch.bytes.start > end;
            end = batch.bytes.end;
            file.write_all(&bytes[batch.bytes])?;
        }
        file.flush()?;
    }
    Ok(has_gap)
}

/// Iterates over the batches of a journal until parsing fails.
fn batches(journal: &[u8]) -> impl Iterator<Item = Parsed> {
    std::iter::successors(parse(journal, 0), |before| parse(journal, before.bytes.end))
}

/// Iterates over the valid batches of a journal, including those after corrupt bytes.
fn valid_batches(journal: &[u8]) -> impl Iterator<Item = Parsed> {
    let next_valid = |mut at: usize| {
        // A batch that parses is skipped whole, because a value in it may look like a batch.
        while let Some(batch) = parse(journal, at) {
            if batch.is_valid {
                return Some(batch);
            }
            at = batch.bytes.end;
        }
        // Fast path for the zero-filled tail of the journal.
        if !journal[at..].contains(&START.0) {
            return None;
        }
        (at..journal.len()).find_map(|at| parse(journal, at).filter(|batch| batch.is_valid))
    };
    std::iter::successors(next_valid(0), move |before| next_valid(before.bytes.end))
}

/// Parses the batch that starts at this offset, if there is one.
fn parse(journal: &[u8], at: usize) -> Option<Parsed> {
    let mut rest = &journal[at..];
    let mut missing = number(&take(&mut rest, START)?[1..5]);
    let end_of_heads = cartwheel_driver::engine::end_of_heads();
    let items = rest;
    let mut key = &[][..];
    let mut has_heads = false;
    while let Some(item) = take(&mut rest, ITEM) {
        key = rest.split_off(..number(&item[11..13]) as usize)?;
        rest.split_off(..number(&item[17..]) as usize)?;
        // A torn chunk's key may be zeroed, which must not be mistaken for a head's zero prefix.
        has_heads |= key < end_of_heads.as_slice() && key.get(1) > Some(&0);
        missing = missing.wrapping_sub(1);
    }
    let items = &items[..items.len() - rest.len()];
    let end = take(&mut rest, END)?;
    let is_valid = missing == 0 && end.ends_with(TRAILER) && number(&end[1..9]) == xxh3_64(items);
    let bytes = at..journal.len() - rest.len();
    Some(Parsed { bytes, is_valid, number: number_of(key), has_heads })
}

/// Splits `size` bytes off the front of `rest`, if they start with `tag`.
fn take<'a>(rest: &mut &'a [u8], (tag, size): (u8, usize)) -> Option<&'a [u8]> {
    if rest.first() == Some(&tag) { rest.split_off(..size) } else { None }
}

/// Reads a little-endian number of up to eight bytes.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::engine::{Batch, Engine, FjallEngine, Options, ledger};

    /// Commits values of these sizes, zeroes some bytes of the second one in the journal, and opens
    /// the store. Returns the number of its values; `None` if it is refused and left as it was.
    fn reopen_torn(sizes: &[usize], ledger_is_current: bool) -> Option<usize> {
        let dir = tempfile::tempdir().expect("a directory");
        let store = dir.path().join("store");
        let options = Options::default();
        let engine = FjallEngine::open(&store, &options).expect("a new store");
        let first_ledger = fs::read(store.join(ledger::FILE)).expect("a ledger");
        for (byte, size) in (b'a'..).zip(sizes) {
            let mut batch = Batch::new();
            batch.write(Bytes::from(vec![byte]), Some(vec![byte; *size].into()));
            engine.commit(batch).expect("it commits");
        }
        drop(engine);
        let journal = journals(&store).expect("a directory").pop().expect("a journal");
        let mut bytes = fs::read(&journal).expect("it is read");
        // Simulate a power loss during the last commit, before it removes its orphaned chunks.
        let after = batches(&bytes).last().filter(|batch| !batch.has_heads);
        bytes.truncate(after.map_or(bytes.len(), |batch| batch.bytes.start));
        let at = bytes.windows(100).position(|part| part == [b'b'; 100]).expect("the value");
        bytes[at + 50..at + 100].fill(0);
        fs::write(&journal, &bytes).expect("it is written");
        if !ledger_is_current {
            fs::write(store.join(ledger::FILE), first_ledger).expect("it is written");
        }
        let engine = FjallEngine::open(&store, &options).ok();
        assert!(engine.is_some() || fs::read(&journal).expect("it is read") == bytes, "modified");
        Some(engine?.scan(b"", None, 9).expect("it is listed").len())
    }

    #[test]
    fn torn_last_commit_is_truncated_even_with_torn_chunks() {
        assert_eq!(reopen_torn(&[200, 200], false), Some(1));
        assert_eq!(reopen_torn(&[200, 3 << 20], false), Some(1));
    }

    #[test]
    fn synced_batch_with_a_bad_checksum_is_corrupt_not_torn() {
        assert_eq!(reopen_torn(&[200, 200], true), None);
        assert_eq!(reopen_torn(&[200, 200, 200], false), None);
        assert_eq!(reopen_torn(&[200, 3 << 20, 200], false), None);
    }
}
