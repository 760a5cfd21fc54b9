//! The state of every cart seen so far. Cart names and add_ids are interned as indexes.

use hashbrown::HashTable;

use super::{
    addition::{Addition, ReadKind},
    batch::NameHash,
    timeline::Moment,
    tracker::{Expected, Miss},
};

/// The state of one cart. Everything about its additions lies together: an operation touches one
/// cart only, so it finds most of what it needs in the cache.
#[derive(Debug)]
pub(crate) struct Cart {
    pub(crate) hash: NameHash,
    pub(crate) name: Box<str>,
    pub(crate) additions: Vec<Addition>,
    table: HashTable<u32>,
    /// The number after the one found last. Reads show additions in much the order in which they
    /// were attempted, so this is probably the next one, and the table need not be searched.
    next: u32,
    /// All add_ids, one after the other.
    names: String,
    /// The additions that reads must show, for each [`ReadKind`].
    pub(crate) expected: [Expected; 3],
    /// Misses that ended while a cancellation was in flight: they count if all of those fail.
    pub(crate) held: Vec<HeldMiss>,
    /// The final reads that failed and did not succeed since.
    pub(crate) failed_finally: Vec<FinalRead>,
    /// The invocation of the last final read.
    pub(crate) read_finally: Option<Moment>,
    /// The last own copy that each owner showed in a final read.
    pub(crate) copies: Vec<OwnCopy>,
}

/// A miss that may be excused by a cancellation in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldMiss {
    pub(crate) kind: ReadKind,
    pub(crate) addition: u32,
    pub(crate) miss: Miss,
}

/// A final read, by the node that was asked and whether for its own copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct FinalRead {
    pub(crate) node: Option<u32>,
    pub(crate) local: bool,
}

/// An owner's own copy of a cart.
#[derive(Debug)]
pub(crate) struct OwnCopy {
    /// The owner's number.
    pub(crate) node: u32,
    /// The additions that it showed.
    pub(crate) shown: Vec<u32>,
    /// Its digest, if the history has it.
    pub(crate) digest: Option<Box<str>>,
}

impl Cart {
    fn new(hash: NameHash, name: &str) -> Self {
        Self {
            hash,
            name: name.into(),
            additions: Vec::new(),
            table: HashTable::new(),
            next: 0,
            names: String::new(),
            expected: Default::default(),
            held: Vec::new(),
            failed_finally: Vec::new(),
            read_finally: None,
            copies: Vec::new(),
        }
    }

    /// The addition's number in this cart. An unknown one gets the next.
    pub(crate) fn intern(&mut self, hash: NameHash, add_id: &str) -> u32 {
        let Self { additions, table, names, next, .. } = self;
        let same = |number: &u32| additions.get(*number as usize).is_some_and(|a| a.hash == hash);
        let known = Some(*next).filter(same).or_else(|| table.find(hash.short(), same).copied());
        if let Some(number) = known {
            *next = number + 1;
            return number;
        }
        let number = additions.len() as u32;
        names.push_str(add_id);
        additions.push(Addition::new(hash, names.len()));
        table.insert_unique(hash.short(), number, |n| additions[*n as usize].hash.short());
        number
    }

    /// The add_id of an addition.
    pub(crate) fn add_id(&self, number: u32) -> &str {
        let place = number as usize;
        let start = if place == 0 { 0 } else { self.additions[place - 1].name_end };
        &self.names[start..self.additions[place].name_end]
    }
}

/// All carts.
#[derive(Debug, Default)]
pub(crate) struct Carts {
    pub(crate) list: Vec<Cart>,
    table: HashTable<u32>,
}

impl Carts {
    /// The cart's number. An unknown one gets the next.
    pub(crate) fn intern(&mut self, hash: NameHash, name: &str) -> u32 {
        let Self { list, table } = self;
        let same = |number: &u32| list[*number as usize].hash == hash;
        if let Some(number) = table.find(hash.short(), same) {
            return *number;
        }
        let number = list.len() as u32;
        list.push(Cart::new(hash, name));
        table.insert_unique(hash.short(), number, |n| list[*n as usize].hash.short());
        number
    }
}
