//! The state of every cart seen so far. Cart names and add_ids are interned as indexes.

use std::collections::BTreeMap;

use hashbrown::HashTable;

use super::{
    addition::{Addition, NameHash, ReadKind},
    timeline::Moment,
    tracker::{Expected, Miss},
};

/// The state of one cart. An operation touches only one cart, so storing the additions per cart
/// gives good cache locality.
#[derive(Debug)]
pub(crate) struct Cart {
    hash: NameHash,
    pub(crate) name: Box<str>,
    pub(crate) additions: Vec<Addition>,
    table: HashTable<u32>,
    /// The index after the last addition that was looked up. Reads return additions roughly in
    /// insertion order, so trying this index first usually saves a hash lookup.
    next: u32,
    /// All add_ids, concatenated.
    names: String,
    /// The additions that reads must return, for each [`ReadKind`].
    pub(crate) expected: [Expected; 3],
    /// Misses deferred because cancellations were in flight. They count if all of those fail.
    pub(crate) deferred: Vec<DeferredMiss>,
    /// The final reads that failed and have not been retried successfully.
    pub(crate) failed_final_reads: Vec<FinalRead>,
    /// The invocations of the successful retries of failed final reads.
    pub(crate) retries: Vec<Moment>,
    /// For each addition that a strict read has resurrected, the invocation of the first such read.
    pub(crate) strict_resurrections: BTreeMap<u32, Moment>,
    /// The invocation of the last final read.
    pub(crate) last_final_read: Option<Moment>,
    /// Each owner's replica, from its last local final read.
    pub(crate) copies: Vec<LocalReplica>,
    /// The sorted result of the last final read through each node, if neither strict nor local.
    pub(crate) node_reads: BTreeMap<u32, Vec<u32>>,
    /// The sorted result of each node's last final read of any kind. Reads that name no node count
    /// as one node.
    pub(crate) last_reads: BTreeMap<Option<u32>, Vec<u32>>,
}

/// A miss that may be excused by a cancellation in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeferredMiss {
    /// The kind of read that did not return the addition; `None` if its session did not show it.
    pub(crate) kind: Option<ReadKind>,
    pub(crate) addition: u32,
    pub(crate) miss: Miss,
}

/// A final read that did not succeed. A retry has the same `node` and `local`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct FinalRead {
    pub(crate) node: Option<u32>,
    pub(crate) local: bool,
    /// Whether it was a strict quorum read, which any other node can answer as well.
    pub(crate) strict: bool,
    /// The time since which the node has been down, if that is known.
    pub(crate) down_since: Option<i64>,
}

/// One owner's local replica of a cart.
#[derive(Debug)]
pub(crate) struct LocalReplica {
    /// The owner's index among the interned node names.
    pub(crate) node: u32,
    /// The invocation of the local read.
    pub(crate) read: Moment,
    /// The additions that it returned.
    pub(crate) returned: Vec<u32>,
    /// The replica's digest, if the history records it.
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
            deferred: Vec::new(),
            failed_final_reads: Vec::new(),
            retries: Vec::new(),
            strict_resurrections: BTreeMap::new(),
            last_final_read: None,
            copies: Vec::new(),
            node_reads: BTreeMap::new(),
            last_reads: BTreeMap::new(),
        }
    }

    /// Returns the index of an addition in this cart, inserting it if it is new.
    pub(crate) fn intern(&mut self, add_id: &str) -> u32 {
        let hash = NameHash::of(add_id);
        let Self { additions, table, names, next, .. } = self;
        let same = |number: &u32| additions.get(*number as usize).is_some_and(|a| a.hash == hash);
        let known = Some(*next).filter(same).or_else(|| table.find(hash.short(), same).copied());
        if let Some(number) = known {
            *next = number + 1;
            return number;
        }
        let number = additions.len() as u32;
        // A long history has many small carts, in which doubling would leave a third unused.
        if additions.len() == additions.capacity() {
            let more = 4 + additions.len() / 8;
            additions.reserve_exact(more);
            names.reserve_exact(more * add_id.len());
        }
        names.push_str(add_id);
        additions.push(Addition::new(hash, names.len()));
        table.insert_unique(hash.short(), number, |n| additions[*n as usize].hash.short());
        number
    }

    /// Returns the failed final reads of nodes that may hold writes which no other read shows.
    pub(crate) fn unread_nodes(&self) -> impl Iterator<Item = &FinalRead> {
        self.failed_final_reads.iter().filter(|read| read.local || !read.strict)
    }

    /// Returns the add_id of the addition with this index.
    pub(crate) fn add_id(&self, number: u32) -> &str {
        let position = number as usize;
        let start = if position == 0 { 0 } else { self.additions[position - 1].name_end };
        &self.names[start..self.additions[position].name_end]
    }
}

/// All carts.
#[derive(Debug, Default)]
pub(crate) struct Carts {
    pub(crate) list: Vec<Cart>,
    table: HashTable<u32>,
}

impl Carts {
    /// Returns the index of a cart, inserting it if it is new.
    pub(crate) fn intern(&mut self, name: &str) -> u32 {
        let hash = NameHash::of(name);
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
