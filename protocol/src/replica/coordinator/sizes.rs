//! Memory accounting for the objects of in-flight requests, used for backpressure.

use alloc::collections::BTreeMap;

use crate::{config::Config, id::RequestId};

/// The tracked object size of each request, and their total.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Sizes {
    each: BTreeMap<RequestId, usize>,
    total: usize,
}

impl Sizes {
    /// Returns the total tracked size, in bytes.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Records the current size of a request's objects. Small objects are not tracked, because the
    /// limit on requests already bounds their memory.
    pub(crate) fn set(&mut self, id: RequestId, bytes: usize, config: &Config) {
        self.remove(id);
        if bytes >= config.large_object_bytes / 16 {
            self.each.insert(id, bytes);
            self.total += bytes;
        }
    }

    /// Stops tracking a finished request.
    pub(crate) fn remove(&mut self, id: RequestId) {
        self.total -= self.each.remove(&id).unwrap_or(0);
    }
}
