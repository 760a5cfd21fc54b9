//! Migration of a store of format 1, whose records lie in the order of their names.
//!
//! The records move to keys with another first byte. One atomic batch writes the new keys and
//! removes the old ones, so after a crash each record is in one of the two places, and the next
//! start goes on. Nothing is served before all have moved.

use bytes::Bytes;
use cartwheel_protocol::format::v1;

use crate::{
    engine::{Batch, Engine, EngineError, checksum},
    shard::{RECORDS, engine_key},
};

/// First byte of records' keys in a store of format 1.
pub(crate) const OLD_RECORDS: u8 = 0x10;
/// Key of a note that all records have moved. Without it each start would scan the engine's
/// tombstones of the old keys.
const MOVED: &[u8] = &[OLD_RECORDS];
/// The most records that are read at a time. After a large one they are read singly.
const PAGE: usize = 16;
/// The size from which a batch is committed, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Moves all records that are still under keys of format 1.
pub(crate) fn move_records(engine: &dyn Engine) -> Result<(), EngineError> {
    let mut from = MOVED.to_vec();
    let mut batch = Batch::new();
    let mut records = 0_u64;
    let mut limit = 1;
    loop {
        let page = engine.scan(&from, Some(&[OLD_RECORDS + 1]), limit)?;
        let Some((last, _)) = page.last().filter(|(key, _)| key != MOVED) else { break };
        from = [last, &[0][..]].concat();
        limit = PAGE.min(limit + 1);
        if records == 0 {
            tracing::info!("the store has format 1: its records are moved before it serves");
        }
        for (old, value) in page {
            // The last record stays for the batch with the note.
            if batch.bytes() >= BATCH_BYTES {
                commit(engine, std::mem::take(&mut batch))?;
            }
            let (key, value) = moved(&old, value.or_else(|_| read_again(engine, &old))?);
            if value.len() > BATCH_BYTES / PAGE {
                limit = 1;
            }
            batch.write(key, Some(value));
            batch.write(old, None);
            records += 1;
        }
    }
    if records > 0 {
        batch.write(Bytes::from_static(MOVED), Some(Bytes::new()));
        commit(engine, batch)?;
        tracing::info!(records, "all records have moved");
    }
    Ok(())
}

/// Commits a batch. An engine that a full disk has stopped in the background only says that it has
/// failed, for which a sound store would be set aside.
fn commit(engine: &dyn Engine, batch: Batch) -> Result<(), EngineError> {
    match engine.commit(batch) {
        Err(EngineError::Failed(why)) => {
            let why = format!("records cannot be moved, which needs as much room again: {why}");
            Err(std::io::Error::other(why).into())
        }
        committed => committed,
    }
}

/// Reads a value that a scan could not. An empty one has no checksum: what was damaged stays so,
/// and is mended from others.
pub(crate) fn read_again(engine: &dyn Engine, key: &[u8]) -> Result<Bytes, EngineError> {
    match engine.read(key) {
        Err(EngineError::Damaged(reason)) => {
            tracing::error!(key = %key.escape_ascii(), reason, "a damaged record is moved");
            Ok(Bytes::new())
        }
        read => read.map(Option::unwrap_or_default),
    }
}

/// The new key and value of an entry. Only a sound value is sealed anew: a damaged one stays
/// damaged, and is mended from other owners (rule W1).
fn moved(old: &[u8], sealed: Bytes) -> (Bytes, Bytes) {
    let Ok(place) = v1::parse_record_key(&old[1..]) else {
        // It is no key in format 2 either, so scans go on reporting it.
        return ([&[RECORDS], &old[1..]].concat().into(), sealed);
    };
    let key = engine_key(&place);
    let sealed = checksum::open(old, &sealed).map_or(sealed, |value| checksum::seal(&key, &value));
    (key, sealed)
}

#[cfg(test)]
pub(crate) mod tests;
