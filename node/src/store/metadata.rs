//! Node metadata in the engine: the persistent membership state, this store's incarnations, the
//! last seen incarnations of other nodes (rule I3), and the times of the last and next reap runs.

use std::time::Duration;

use bytes::Bytes;
use cartwheel_driver::{
    commit::Write,
    control::PEER_INCARNATIONS,
    storage::{MEMBERSHIP, encode_membership},
};
use cartwheel_protocol::{
    format::{self, DecodeError},
    membership::{LastSeenIncarnation, PersistentState},
};

use crate::engine::{Batch, Engine, EngineError, checksum};

/// Key of this store's incarnations.
const OWN_INCARNATIONS: &[u8] = &[2];
/// Key of the time at which the next scheduled reap is due.
const REAP_DUE: &[u8] = &[3, 0];
/// Key of the time of the last complete reap run.
const REAP_COMPLETED: &[u8] = &[3, 1];

/// Reads the persistent membership state; `None` if the store never had a view.
///
/// # Errors
/// Fails if the read fails, or if the value is corrupt or has another format.
pub(crate) fn read_membership(engine: &dyn Engine) -> Result<Option<PersistentState>, EngineError> {
    let Some(sealed) = engine.read(MEMBERSHIP)? else { return Ok(None) };
    let corrupt = |why: String| EngineError::Corrupt(format!("the node's view: {why}"));
    let bytes = checksum::open(MEMBERSHIP, &sealed).map_err(|error| corrupt(error.to_string()))?;
    match format::decode_persistent_state(&bytes) {
        Ok(saved) => Ok(Some(saved)),
        Err(format @ DecodeError::Format(_)) => {
            Err(EngineError::Format(format!("the node's view has {format}")))
        }
        Err(error) => Err(corrupt(error.to_string())),
    }
}

/// Commits the membership state directly to the engine, or with `None` removes it. It is for use
/// before the committer starts.
///
/// # Errors
/// Fails if the commit fails.
pub(crate) fn write_membership(
    engine: &dyn Engine,
    saved: Option<&PersistentState>,
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    batch.write(Bytes::from_static(MEMBERSHIP), saved.map(encode_membership));
    engine.commit(batch)
}

/// Reads this store's incarnations, each with its listen address. A new store has none.
///
/// # Errors
/// Fails if the read fails, or if the value is corrupt or has a newer format.
pub(crate) fn read_own_incarnations(
    engine: &dyn Engine,
) -> Result<Vec<LastSeenIncarnation>, EngineError> {
    read_incarnations(engine, OWN_INCARNATIONS)
}

/// Reads the last seen incarnations of other nodes.
///
/// # Errors
/// Fails if the read fails, or if the value is corrupt or has a newer format.
pub(crate) fn read_peer_incarnations(
    engine: &dyn Engine,
) -> Result<Vec<LastSeenIncarnation>, EngineError> {
    read_incarnations(engine, PEER_INCARNATIONS)
}

/// Durably writes this store's incarnations. Call it before the newest one starts serving.
///
/// # Errors
/// Fails if the commit fails.
pub(crate) fn write_own_incarnations(
    engine: &dyn Engine,
    incarnations: &[LastSeenIncarnation],
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    let sealed = checksum::seal(OWN_INCARNATIONS, &format::encode_incarnations(incarnations));
    batch.write(Bytes::from_static(OWN_INCARNATIONS), Some(sealed));
    engine.commit(batch)
}

/// A persisted time of garbage collection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReapTime {
    /// When the next scheduled run is due.
    Due,
    /// When the last complete run ended.
    Completed,
}

impl ReapTime {
    fn key(self) -> &'static [u8] {
        match self {
            Self::Due => REAP_DUE,
            Self::Completed => REAP_COMPLETED,
        }
    }
}

/// Reads a Unix time; `None` if it was never written. A corrupt value reads as zero, so that a run
/// is overdue.
///
/// # Errors
/// Fails if the read fails.
pub(crate) fn read_reap_time(
    engine: &dyn Engine,
    which: ReapTime,
) -> Result<Option<Duration>, EngineError> {
    let Some(sealed) = engine.read(which.key())? else { return Ok(None) };
    let bytes = checksum::open(which.key(), &sealed).ok();
    let Some(bytes) = bytes.and_then(|bytes| bytes.as_ref().try_into().ok()) else {
        tracing::warn!(?which, "a saved reap time is corrupt; a run counts as overdue");
        return Ok(Some(Duration::ZERO));
    };
    Ok(Some(Duration::from_secs(u64::from_be_bytes(bytes))))
}

/// Returns the engine write that persists a Unix time.
pub(crate) fn write_reap_time(which: ReapTime, time: Duration) -> Write {
    let sealed = checksum::seal(which.key(), &time.as_secs().to_be_bytes());
    Write::new(Bytes::from_static(which.key()), Some(sealed))
}

fn read_incarnations(
    engine: &dyn Engine,
    key: &[u8],
) -> Result<Vec<LastSeenIncarnation>, EngineError> {
    let Some(sealed) = engine.read(key)? else { return Ok(Vec::new()) };
    let corrupt = |why: String| EngineError::Corrupt(format!("the incarnation list: {why}"));
    let bytes = checksum::open(key, &sealed).map_err(|error| corrupt(error.to_string()))?;
    match format::decode_incarnations(&bytes) {
        Ok(incarnations) => Ok(incarnations),
        Err(DecodeError::Format(format)) => {
            Err(EngineError::Format(format!("the incarnation list has format {format}")))
        }
        Err(error) => Err(corrupt(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, sync::Arc};

    use cartwheel_protocol::{
        bucket::Bucket,
        id::{NodeId, Zone},
        key::Partitions,
        ring::{Layout, Member},
        view::View,
    };

    use super::*;
    use crate::engine::MemoryEngine;

    #[test]
    fn saved_state_round_trips_and_corruption_is_reported() {
        let engine = MemoryEngine::new();
        assert_eq!(read_membership(&engine).expect("the engine reads"), None);
        let member = Member {
            id: NodeId(1),
            name: "n1".into(),
            address: "nowhere:1".into(),
            zone: Zone("z1".into()),
            weight: 1,
        };
        let layout = Layout::form([member], Partitions::DEFAULT, Bucket::built_in());
        let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
        let saved = PersistentState::new(view);
        write_membership(&engine, Some(&saved)).expect("it is written");
        assert_eq!(read_membership(&engine).expect("the engine reads"), Some(saved));
        let mut bytes = engine.read(MEMBERSHIP).expect("it reads").expect("it is there").to_vec();
        bytes[20] ^= 1;
        let mut batch = Batch::new();
        batch.write(Bytes::from_static(MEMBERSHIP), Some(bytes.into()));
        engine.commit(batch).expect("it is written");
        let error = read_membership(&engine).expect_err("it is corrupt").to_string();
        assert!(error.contains("the node's view"), "{error}");
    }

    #[test]
    fn newer_format_is_not_corruption() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.write(Bytes::from_static(MEMBERSHIP), Some(checksum::seal(MEMBERSHIP, &[99, 0, 0])));
        engine.commit(batch).expect("it is written");
        assert_matches!(read_membership(&engine), Err(EngineError::Format(_)));
    }
}
