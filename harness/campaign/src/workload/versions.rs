//! Version counts: how many siblings the reads of a register returned (the paper's §6.3).

use std::cell::Cell;

use serde::Serialize;

/// The number of reads by the number of versions that they returned. It includes the read with
/// which every write begins, and excludes reads of a cart that does not exist yet.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct VersionCounts {
    one: Cell<u64>,
    two: Cell<u64>,
    three: Cell<u64>,
    more: Cell<u64>,
}

impl VersionCounts {
    /// Counts a read that returned this many versions.
    pub fn record(&self, versions: usize) {
        let reads = match versions {
            0 => return,
            1 => &self.one,
            2 => &self.two,
            3 => &self.three,
            _ => &self.more,
        };
        reads.set(reads.get() + 1);
    }

    /// The number of reads that returned one, two, three and more versions.
    pub fn reads(&self) -> [u64; 4] {
        [&self.one, &self.two, &self.three, &self.more].map(Cell::get)
    }
}
