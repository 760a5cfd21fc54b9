//! Node metadata in the engine: membership's persistent state, the runs of this store, the last
//! known runs of other nodes (rule I3), and the time of the next scheduled reap.

use std::time::Duration;

use bytes::Bytes;
use cartwheel_protocol::{
    format::{self, DecodeError},
    membership::{Saved, Sighting},
};

use crate::{
    committer::STEP_PREFIX,
    engine::{Batch, Engine, EngineError, checksum},
};

/// Key in the engine. Records have a greater first byte, the committer's keys a lesser one.
const KEY: &[u8] = &[1];
/// Key of the runs of this store.
const OWN_RUNS: &[u8] = &[2];
/// Key of the last known runs of other nodes.
const KNOWN_RUNS: &[u8] = &[3];
/// Key of the time at which the next scheduled reap is due.
const REAP_DUE: &[u8] = &[3, 0];

const _: () = assert!(KEY[0] > STEP_PREFIX, "the committer's keys are apart");

/// Reads the saved state; `None` in a store that never had a view.
///
/// # Errors
/// The engine's, [`EngineError::Damaged`], and [`EngineError::Newer`].
pub(crate) fn read_saved(engine: &dyn Engine) -> Result<Option<Saved>, EngineError> {
    let Some(sealed) = engine.read(KEY)? else { return Ok(None) };
    let damaged = |why: String| EngineError::Damaged(format!("the node's view: {why}"));
    let bytes = checksum::open(KEY, &sealed).map_err(|error| damaged(error.to_string()))?;
    match format::decode_saved(&bytes) {
        Ok(saved) => Ok(Some(saved)),
        Err(DecodeError::Format(format)) => {
            Err(EngineError::Newer(format!("the node's view has format {format}")))
        }
        Err(error) => Err(damaged(error.to_string())),
    }
}

/// Saves the state durably, before there is a committer.
///
/// # Errors
/// The engine's.
pub(crate) fn write_saved(engine: &dyn Engine, saved: &Saved) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    let (key, value) = write(saved);
    batch.write(key, value);
    engine.commit(batch)
}

/// The write that saves the state.
pub(crate) fn write(saved: &Saved) -> (Bytes, Option<Bytes>) {
    let sealed = checksum::seal(KEY, &format::encode_saved(saved));
    (Bytes::from_static(KEY), Some(sealed))
}

/// Reads the runs that the store lists of its own, with the address on which each listened; none in
/// a new store.
///
/// # Errors
/// As [`read_saved`].
pub(crate) fn read_own_runs(engine: &dyn Engine) -> Result<Vec<Sighting>, EngineError> {
    read_runs(engine, OWN_RUNS)
}

/// Reads the last known runs of other nodes.
///
/// # Errors
/// As [`read_saved`].
pub(crate) fn read_known_runs(engine: &dyn Engine) -> Result<Vec<Sighting>, EngineError> {
    read_runs(engine, KNOWN_RUNS)
}

/// Saves the runs of this store durably, before the newest one begins.
///
/// # Errors
/// The engine's.
pub(crate) fn write_own_runs(engine: &dyn Engine, runs: &[Sighting]) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    let sealed = checksum::seal(OWN_RUNS, &format::encode_sightings(runs));
    batch.write(Bytes::from_static(OWN_RUNS), Some(sealed));
    engine.commit(batch)
}

/// The write that saves the last known runs of other nodes.
pub(crate) fn write_known_runs(runs: &[Sighting]) -> (Bytes, Option<Bytes>) {
    let sealed = checksum::seal(KNOWN_RUNS, &format::encode_sightings(runs));
    (Bytes::from_static(KNOWN_RUNS), Some(sealed))
}

/// Reads when the next scheduled reap is due, as a time since 1970; `None` if none was planned. If
/// the value is corrupt, the reap is due at once.
///
/// # Errors
/// The engine's.
pub(crate) fn read_reap_due(engine: &dyn Engine) -> Result<Option<Duration>, EngineError> {
    let Some(sealed) = engine.read(REAP_DUE)? else { return Ok(None) };
    let bytes = checksum::open(REAP_DUE, &sealed).ok();
    let Some(bytes) = bytes.and_then(|bytes| bytes.as_ref().try_into().ok()) else {
        tracing::warn!("the time of the next scheduled reap is corrupt; it is due now");
        return Ok(Some(Duration::ZERO));
    };
    Ok(Some(Duration::from_secs(u64::from_be_bytes(bytes))))
}

/// The write that saves when the next scheduled reap is due, as a time since 1970.
pub(crate) fn write_reap_due(due: Duration) -> (Bytes, Option<Bytes>) {
    (Bytes::from_static(REAP_DUE), Some(checksum::seal(REAP_DUE, &due.as_secs().to_be_bytes())))
}

fn read_runs(engine: &dyn Engine, key: &[u8]) -> Result<Vec<Sighting>, EngineError> {
    let Some(sealed) = engine.read(key)? else { return Ok(Vec::new()) };
    let damaged = |why: String| EngineError::Damaged(format!("the list of runs: {why}"));
    let bytes = checksum::open(key, &sealed).map_err(|error| damaged(error.to_string()))?;
    match format::decode_sightings(&bytes) {
        Ok(runs) => Ok(runs),
        Err(DecodeError::Format(format)) => {
            Err(EngineError::Newer(format!("the list of runs has format {format}")))
        }
        Err(error) => Err(damaged(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cartwheel_protocol::{
        bucket::Bucket,
        id::{NodeId, Zone},
        key::Partitions,
        layout::{Layout, Member},
        view::View,
    };

    use super::*;
    use crate::engine::MemoryEngine;

    #[test]
    fn saved_state_round_trips_and_corruption_is_reported() {
        let engine = MemoryEngine::new();
        assert_eq!(read_saved(&engine).expect("the engine reads"), None);
        let member = Member {
            id: NodeId(1),
            name: "n1".into(),
            address: "nowhere:1".into(),
            zone: Zone("z1".into()),
            weight: 1,
        };
        let layout = Layout::form([member], Partitions::DEFAULT, Bucket::built_in());
        let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
        let saved = Saved::new(view);
        write_saved(&engine, &saved).expect("it is written");
        assert_eq!(read_saved(&engine).expect("the engine reads"), Some(saved));
        let mut bytes = engine.read(KEY).expect("it reads").expect("it is there").to_vec();
        bytes[20] ^= 1;
        let mut batch = Batch::new();
        batch.write(Bytes::from_static(KEY), Some(bytes.into()));
        engine.commit(batch).expect("it is written");
        let error = read_saved(&engine).expect_err("it is damaged").to_string();
        assert!(error.contains("the node's view"), "{error}");
    }
}
