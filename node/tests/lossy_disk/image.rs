//! File contents: the data that reads return, and the data that survives a power loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::random::Random;

/// Size of an atomic write, in bytes: a write that was not synced may be torn at each multiple.
const SECTOR: usize = 512;
const PAGE: usize = 4096;

/// A sparse file image. Absent pages read as zeros.
#[derive(Clone, Default)]
struct Image {
    pages: BTreeMap<u64, Arc<[u8; PAGE]>>,
    len: u64,
}

impl Image {
    fn read(&self, offset: u64, size: usize) -> Vec<u8> {
        let end = self.len.min(offset + size as u64);
        let mut bytes = vec![0; end.saturating_sub(offset) as usize];
        for (at, in_page, part) in parts(offset, bytes.len()) {
            if let Some(page) = self.pages.get(&at) {
                let from = &page[in_page..in_page + part.len()];
                bytes[part].copy_from_slice(from);
            }
        }
        bytes
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write { offset, bytes } => {
                for (at, in_page, part) in parts(*offset, bytes.len()) {
                    let page = self.pages.entry(at).or_insert_with(|| Arc::new([0; PAGE]));
                    Arc::make_mut(page)[in_page..in_page + part.len()]
                        .copy_from_slice(&bytes[part]);
                }
                self.len = self.len.max(offset + bytes.len() as u64);
            }
            Change::Length(len) => {
                let last = len / PAGE as u64;
                self.pages.retain(|at, _| *at <= last);
                if let Some(page) = self.pages.get_mut(&last) {
                    Arc::make_mut(page)[(len % PAGE as u64) as usize..].fill(0);
                }
                self.len = *len;
            }
        }
    }
}

/// Splits a byte range by page. Yields the page number, the offset in it, and the buffer range.
fn parts(offset: u64, size: usize) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        (done < size).then(|| {
            let at = offset + done as u64;
            let in_page = (at % PAGE as u64) as usize;
            let part = done..size.min(done + PAGE - in_page);
            done = part.end;
            (at / PAGE as u64, in_page, part)
        })
    })
}

#[derive(Clone)]
enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

/// One file on the lossy disk.
#[derive(Clone, Default)]
pub(crate) struct FileBytes {
    /// Bytes that reads return.
    now: Image,
    /// Bytes that were fsynced.
    durable: Image,
    /// Changes since the last fsync, in order.
    pending: Vec<Change>,
    /// The pages whose fsync has failed, and that were not written since. No fsync writes them.
    stale: BTreeSet<u64>,
}

impl FileBytes {
    pub(crate) fn len(&self) -> u64 {
        self.now.len
    }

    pub(crate) fn read(&self, offset: u64, size: usize) -> Vec<u8> {
        self.now.read(offset, size)
    }

    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) {
        // A write makes its pages dirty as a whole.
        for (page, ..) in parts(offset, bytes.len()) {
            if self.stale.remove(&page) {
                let offset = page * PAGE as u64;
                self.pending.push(Change::Write { offset, bytes: self.now.read(offset, PAGE) });
            }
        }
        self.change(Change::Write { offset, bytes: bytes.to_vec() });
    }

    /// Returns the first offset from `offset` on that is in a hole or, unless `is_hole`, in data.
    /// A page that has failed to reach the disk counts as a hole, although reads return it.
    pub(crate) fn seek(&self, offset: u64, is_hole: bool) -> Option<u64> {
        let has_data = |page: &u64| {
            let image = if self.stale.contains(page) { &self.durable } else { &self.now };
            image.pages.contains_key(page)
        };
        let mut pages = offset / PAGE as u64..self.len().div_ceil(PAGE as u64);
        let found = pages.find(|page| has_data(page) != is_hole);
        let found = found.map(|page| offset.max(page * PAGE as u64));
        if offset >= self.len() { None } else { found.or(is_hole.then_some(self.len())) }
    }

    pub(crate) fn set_len(&mut self, len: u64) {
        self.stale.retain(|page| page * (PAGE as u64) < len);
        self.change(Change::Length(len));
    }

    fn change(&mut self, change: Change) {
        self.now.apply(&change);
        self.pending.push(change);
    }

    pub(crate) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            self.durable.apply(&change);
        }
    }

    /// Fails an fsync as Linux does: the dirty pages count as clean, but are not on the disk.
    pub(crate) fn fail_sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            match change {
                Change::Write { offset, bytes } => {
                    self.stale.extend(parts(offset, bytes.len()).map(|(page, ..)| page));
                }
                Change::Length(_) => self.pending.push(change),
            }
        }
        self.pending.push(Change::Length(self.len()));
    }

    /// Returns the file after a power loss. The unsynced changes that survive are chosen at random:
    /// none, a prefix whose last write is torn, or an arbitrary subset of sectors.
    pub(crate) fn after_power_loss(&self, random: &mut Random) -> Self {
        let mut image = self.durable.clone();
        match random.below(3) {
            0 => {}
            1 => {
                let kept = random.below(self.pending.len() as u64 + 1) as usize;
                self.pending[..kept].iter().for_each(|change| image.apply(change));
                if let Some(Change::Write { offset, bytes }) = self.pending.get(kept) {
                    let torn = random.below((bytes.len() / SECTOR) as u64 + 1) as usize * SECTOR;
                    let bytes = bytes[..torn].to_vec();
                    image.apply(&Change::Write { offset: *offset, bytes });
                }
            }
            _ => {
                for change in &self.pending {
                    match change {
                        Change::Write { offset, bytes } => {
                            for (number, sector) in bytes.chunks(SECTOR).enumerate() {
                                if random.below(2) == 0 {
                                    let offset = offset + (number * SECTOR) as u64;
                                    let bytes = sector.to_vec();
                                    image.apply(&Change::Write { offset, bytes });
                                }
                            }
                        }
                        Change::Length(_) if random.below(2) == 0 => image.apply(change),
                        Change::Length(_) => {}
                    }
                }
            }
        }
        Self { now: image.clone(), durable: image, ..Self::default() }
    }
}
