//! Engine layers: wrappers around an engine, for monitoring or fault injection.

use bytes::Bytes;

use super::{Batch, DiskSpace, Engine, EngineError, Entry};

/// A wrapper around an [`Engine`]. By default, every method delegates to the wrapped engine.
pub trait Layer: Send + Sync + 'static {
    /// Returns the wrapped engine.
    fn below(&self) -> &dyn Engine;

    /// See [`Engine::read`].
    ///
    /// # Errors
    /// Propagates the wrapped engine's error.
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.below().read(key)
    }

    /// See [`Engine::scan`].
    ///
    /// # Errors
    /// Propagates the wrapped engine's error.
    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        self.below().scan(from, until, limit)
    }

    /// See [`Engine::commit`].
    ///
    /// # Errors
    /// Propagates the wrapped engine's error.
    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        self.below().commit(batch)
    }

    /// See [`Engine::size_bytes`].
    ///
    /// # Errors
    /// Propagates the wrapped engine's error.
    fn size_bytes(&self) -> Result<u64, EngineError> {
        self.below().size_bytes()
    }

    /// See [`Engine::space`].
    ///
    /// # Errors
    /// Propagates the wrapped engine's error.
    fn space(&self) -> Result<DiskSpace, EngineError> {
        self.below().space()
    }

    /// See [`Engine::compaction_bytes`].
    fn compaction_bytes(&self) -> u64 {
        self.below().compaction_bytes()
    }
}

impl<L: Layer> Engine for L {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Layer::read(self, key)
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        Layer::scan(self, from, until, limit)
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        Layer::commit(self, batch)
    }

    fn size_bytes(&self) -> Result<u64, EngineError> {
        Layer::size_bytes(self)
    }

    fn check(&self) -> Result<(), EngineError> {
        self.below().check()
    }

    fn scrub_table(&self, below: u64) -> Result<Option<u64>, EngineError> {
        self.below().scrub_table(below)
    }

    fn reclaimable_bytes(&self) -> u64 {
        self.below().reclaimable_bytes()
    }

    fn space(&self) -> Result<DiskSpace, EngineError> {
        Layer::space(self)
    }

    fn compaction_bytes(&self) -> u64 {
        Layer::compaction_bytes(self)
    }

    fn overhead_bytes(&self) -> u64 {
        self.below().overhead_bytes()
    }

    fn set_short_of_space(&self, is_short: bool) {
        self.below().set_short_of_space(is_short);
    }
}
