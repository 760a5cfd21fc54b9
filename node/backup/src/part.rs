//! Part files: each holds the records of a range of partitions. Readers do not rely on the order of
//! records within a partition.
//!
//! A part starts with [`MAGIC`] and its format version, followed by frames: a four-byte
//! little-endian length, the payload, and the payload's xxh3 seeded with the frame's index. This
//! detects bit flips as well as missing or reordered frames. A record's payload is the key's length
//! (two bytes), the key and the record, both in the protocol's [format](mod@format). An empty frame
//! ends the file.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
};

use cartwheel_protocol::{
    format, key::RecordKey, object::Object, record::Record, wire_version::BASE_VERSION,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::{
    dir::{create_private, io_error},
    error::{BackupError, Fault},
};

/// The first bytes of a part.
pub const MAGIC: &[u8; 16] = b"CARTWHEEL BACKUP";

/// The number of the format that this build reads and writes.
pub const FORMAT: u32 = BASE_VERSION as u32;

/// The extension of a part's file name.
pub(crate) const EXTENSION: &str = "cwb";

/// A finished part, as `backup.json` lists it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Part {
    /// The file's name in the directory.
    pub file: String,
    /// The first partition.
    pub first: u32,
    /// The last partition, included.
    pub last: u32,
    /// The number of records.
    pub records: u64,
    /// The file's length in bytes.
    pub bytes: u64,
    /// The xxh3-128 of the whole file, in hexadecimal.
    pub digest: String,
}

/// A part that is being written.
pub struct PartWriter {
    path: PathBuf,
    file: BufWriter<File>,
    digest: Xxh3,
    frames: u64,
    part: Part,
}

/// The records of a part. The last item is an error unless the whole file is sound.
pub struct PartReader {
    path: PathBuf,
    file: BufReader<File>,
    digest: Xxh3,
    frames: u64,
    bytes: u64,
    expected: String,
    ended: bool,
}

impl PartWriter {
    /// Begins the part whose first partition is `first`.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn create(dir: &Path, first: u32) -> Result<Self, BackupError> {
        let name = format!("records-{first:05}.{EXTENSION}");
        let path = dir.join(&name);
        let file = create_private(&path)?;
        let part = Part { file: name, first, ..Part::default() };
        let file = BufWriter::new(file);
        let digest = Xxh3::new();
        let mut writer = Self { path, file, digest, frames: 0, part };
        writer.write(MAGIC)?;
        writer.write(&FORMAT.to_le_bytes())?;
        Ok(writer)
    }

    /// Adds a record. Its partition must not be below that of the one before.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn push(&mut self, key: &RecordKey, object: Object) -> Result<(), BackupError> {
        let key = format::record_key_bytes(key);
        let record = format::encode_record(&Record { object, ..Record::default() });
        let mut content = Vec::with_capacity(2 + key.len() + record.len());
        content.extend_from_slice(&(key.len() as u16).to_le_bytes());
        content.extend_from_slice(&key);
        content.extend_from_slice(&record);
        self.part.records += 1;
        self.write_frame(&content)
    }

    /// What was written so far.
    pub fn part(&self) -> &Part {
        &self.part
    }

    /// Ends the part with partition `last`, and returns when its content is durable.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn finish(mut self, last: u32) -> Result<Part, BackupError> {
        self.write_frame(&[])?;
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(io_error(&self.path))?;
        let digest = format!("{:032x}", self.digest.digest128());
        Ok(Part { last, digest, ..self.part })
    }

    fn write_frame(&mut self, content: &[u8]) -> Result<(), BackupError> {
        let sum = xxh3_64_with_seed(content, self.frames);
        self.frames += 1;
        let length = u32::try_from(content.len()).map_err(io::Error::other);
        self.write(&length.map_err(io_error(&self.path))?.to_le_bytes())?;
        self.write(content)?;
        self.write(&sum.to_le_bytes())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.digest.update(bytes);
        self.part.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map_err(io_error(&self.path))
    }
}

impl PartReader {
    /// Opens a part of the backup in this directory.
    ///
    /// # Errors
    /// [`BackupError::Io`], or [`BackupError::Bad`] if the file is of no format that this build
    /// reads.
    pub fn open(dir: &Path, part: &Part) -> Result<Self, BackupError> {
        let path = dir.join(&part.file);
        let file = File::open(&path).map_err(io_error(&path))?;
        let file = BufReader::new(file);
        let digest = Xxh3::new();
        let expected = part.digest.clone();
        let mut reader = Self { path, file, digest, frames: 0, bytes: 0, expected, ended: false };
        let magic = reader.read::<16>()?;
        if magic != *MAGIC {
            return Err(reader.bad(Fault::NotABackup));
        }
        match u32::from_le_bytes(reader.read()?) {
            FORMAT => Ok(reader),
            other => Err(reader.bad(Fault::Format(other))),
        }
    }

    fn next_record(&mut self) -> Result<Option<(RecordKey, Object)>, BackupError> {
        let begins = self.bytes;
        let length = u32::from_le_bytes(self.read()?);
        let content = self.read_content(u64::from(length))?;
        let sum = u64::from_le_bytes(self.read()?);
        if sum != xxh3_64_with_seed(&content, self.frames) {
            return Err(self.bad(Fault::Corrupt(begins)));
        }
        self.frames += 1;
        if content.is_empty() {
            return self.check_end().map(|()| None);
        }
        let undecodable = |why: String| self.bad(Fault::Undecodable(why));
        let (key, record) = content
            .split_first_chunk::<2>()
            .and_then(|(length, rest)| rest.split_at_checked(u16::from_le_bytes(*length).into()))
            .ok_or_else(|| undecodable("a record without a key".to_owned()))?;
        let key = format::parse_record_key(key).map_err(|error| undecodable(error.to_string()))?;
        let record =
            format::decode_record(record).map_err(|error| undecodable(error.to_string()))?;
        Ok(Some((key, record.object)))
    }

    /// After the last frame nothing follows, and the file is the one that was listed.
    fn check_end(&mut self) -> Result<(), BackupError> {
        let more = self.file.read(&mut [0]).map_err(io_error(&self.path))?;
        let digest = format!("{:032x}", self.digest.digest128());
        if more > 0 || digest != self.expected { Err(self.bad(Fault::Other)) } else { Ok(()) }
    }

    fn read<const N: usize>(&mut self) -> Result<[u8; N], BackupError> {
        let bytes = self.read_content(N as u64)?;
        bytes.try_into().map_err(|_| self.bad(Fault::Truncated(self.bytes)))
    }

    /// Reads this number of bytes. Memory grows with what is there, whatever the length says.
    fn read_content(&mut self, length: u64) -> Result<Vec<u8>, BackupError> {
        let mut content = Vec::new();
        let read = (&mut self.file).take(length).read_to_end(&mut content);
        self.bytes += read.map_err(io_error(&self.path))? as u64;
        self.digest.update(&content);
        let is_whole = content.len() as u64 == length;
        if is_whole { Ok(content) } else { Err(self.bad(Fault::Truncated(self.bytes))) }
    }

    fn bad(&self, fault: Fault) -> BackupError {
        BackupError::Bad { path: self.path.clone(), fault }
    }
}

impl Iterator for PartReader {
    type Item = Result<(RecordKey, Object), BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.next_record().transpose();
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}
