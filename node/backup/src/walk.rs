//! Iteration over the partitions of a new backup, starting a new part file by size.

use std::ops::Range;

use cartwheel_protocol::bucket::Bucket;

use crate::{
    dir::{BackupDir, NewBackup},
    error::BackupError,
    manifest::{Coverage, Origin},
    part::{Part, PartWriter},
};

/// A part ends with the partition in which it reaches this length.
const PART_BYTES: u64 = 64 << 20;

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
    backup: NewBackup,
    origin: Origin,
    partition: u32,
    finished: Vec<Part>,
    open: Option<PartWriter>,
}

impl Walk {
    pub(crate) fn new(backup: NewBackup, origin: Origin) -> Self {
        Self { backup, origin, partition: 0, finished: Vec::new(), open: None }
    }

    /// The partitions that are not written yet.
    pub(crate) fn left(&self) -> Range<u32> {
        self.partition..self.origin.partitions
    }

    /// Where the records of the next partition are written.
    pub(crate) fn writer(&mut self) -> Result<&mut PartWriter, BackupError> {
        Ok(match &mut self.open {
            Some(writer) => writer,
            none => none.insert(PartWriter::create(self.backup.path(), self.partition)?),
        })
    }

    /// Ends the partition for which [`Walk::writer`] was asked.
    pub(crate) fn end(&mut self) -> Result<Progress, BackupError> {
        let of = self.origin.partitions;
        let is_last = self.partition + 1 == of;
        let is_full = |writer: &mut PartWriter| is_last || writer.part().bytes >= PART_BYTES;
        if let Some(writer) = self.open.take_if(is_full) {
            self.finished.push(writer.finish(self.partition)?);
        }
        self.partition += 1;
        let parts = self.finished.iter().chain(self.open.as_ref().map(PartWriter::part));
        Ok(Progress {
            partitions: self.partition,
            of,
            records: parts.clone().map(|part| part.records).sum(),
            bytes: parts.map(|part| part.bytes).sum(),
        })
    }

    /// Ends the backup, of which all partitions are written.
    pub(crate) fn complete(
        self,
        buckets: &[Bucket],
        mut coverage: Coverage,
    ) -> Result<BackupDir, BackupError> {
        let closed = buckets.iter().filter(|bucket| bucket.is_closed());
        coverage.closed = closed.map(|bucket| bucket.name.to_string()).collect();
        let opened = |bucket: &Bucket| Bucket { restore: None, ..bucket.clone() };
        let buckets = buckets.iter().map(opened).collect();
        self.backup.complete(self.origin, buckets, self.finished, coverage)
    }
}
