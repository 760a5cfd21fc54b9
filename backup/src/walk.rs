//! Iteration over the partitions that a backup still lacks, starting a new part file by size or
//! time.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use crate::{dir::BackupDir, error::BackupError, part::PartWriter};

/// A part ends with the partition in which it reaches this length.
const PART_BYTES: u64 = 64 << 20;
/// A part ends with the partition in which it has taken this long: what is in it need not be read
/// again after an interruption.
const PART_TIME: Duration = Duration::from_secs(20);

/// How far a backup or a restore is.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// The number of partitions that are done.
    pub partitions: u32,
    /// The number of all partitions.
    pub of: u32,
    /// The number of records so far.
    pub records: u64,
    /// The number of bytes so far.
    pub bytes: u64,
}

/// The backup that is written.
pub(crate) struct Walk {
    dir: BackupDir,
    partition: u32,
    part: Option<(PartWriter, Instant)>,
}

impl Walk {
    pub(crate) fn new(dir: BackupDir) -> Self {
        Self { partition: dir.manifest().next_partition(), dir, part: None }
    }

    /// The partitions that are not written yet.
    pub(crate) fn left(&self) -> Range<u32> {
        self.partition..self.dir.manifest().origin.partitions
    }

    /// Where the records of the next partition are written.
    pub(crate) fn writer(&mut self) -> Result<&mut PartWriter, BackupError> {
        let (writer, _) = match &mut self.part {
            Some(part) => part,
            none => {
                none.insert((PartWriter::create(self.dir.path(), self.partition)?, Instant::now()))
            }
        };
        Ok(writer)
    }

    /// Ends the partition for which [`Walk::writer`] was asked.
    pub(crate) fn end(&mut self) -> Result<Progress, BackupError> {
        let of = self.dir.manifest().origin.partitions;
        let is_last = self.partition + 1 == of;
        let is_full = |(writer, began): &mut (PartWriter, Instant)| {
            is_last || writer.part().bytes >= PART_BYTES || began.elapsed() >= PART_TIME
        };
        if let Some((writer, _)) = self.part.take_if(is_full) {
            self.dir.add(writer.finish(self.partition)?)?;
        }
        self.partition += 1;
        let manifest = self.dir.manifest();
        let open = self.part.as_ref().map(|(writer, _)| writer.part());
        Ok(Progress {
            partitions: self.partition,
            of,
            records: manifest.records() + open.map_or(0, |part| part.records),
            bytes: manifest.bytes() + open.map_or(0, |part| part.bytes),
        })
    }

    /// Ends the backup, of which all partitions are written.
    pub(crate) fn complete(mut self) -> Result<BackupDir, BackupError> {
        self.dir.complete()?;
        Ok(self.dir)
    }
}
