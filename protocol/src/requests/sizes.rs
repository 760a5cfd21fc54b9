//! Memory accounting for the objects of in-flight requests, used for backpressure.

use alloc::collections::BTreeMap;

use crate::{config::Config, id::RequestId};

/// The requests with counted objects, and the sum of their sizes.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Sizes {
    each: BTreeMap<RequestId, usize>,
    total: usize,
}

impl Sizes {
    /// All counted bytes.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Notes that the objects of a request take so many bytes now. Those far below a large object
    /// are bounded by the number of requests, and are not counted.
    pub(crate) fn set(&mut self, id: RequestId, bytes: usize, config: &Config) {
        self.remove(id);
        if bytes >= config.large_object_bytes / 16 {
            self.each.insert(id, bytes);
            self.total += bytes;
        }
    }

    /// Notes that a request has ended.
    pub(crate) fn remove(&mut self, id: RequestId) {
        self.total -= self.each.remove(&id).unwrap_or(0);
    }
}
