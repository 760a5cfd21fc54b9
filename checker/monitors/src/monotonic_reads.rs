//! Monotonic strict reads, across clients. Once a strict read has returned an item, later ones
//! return it unless a client removes it. Once one of them has found it removed, it stays away.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Finding, Id, Monitor, Outcome, Request};

/// The most removals of one key that are remembered although no strict read has found them.
const MAX_REMOVED: usize = 1_024;

/// An item is forgotten once it is found removed, so the state does not grow with the history. A
/// read never finds that out about an item that was not shown, so those need a limit.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct State {
    /// The items that a read may return.
    added: BTreeSet<Id>,
    /// The items that a strict read has returned.
    shown: BTreeSet<Id>,
    /// The items that a read may lack, because a client has begun to remove them.
    removed: BTreeSet<Id>,
    /// The highest id that [`MAX_REMOVED`] has evicted. No forgotten id up to it is judged.
    floor: Option<Id>,
    /// The open strict reads, by client.
    reads: BTreeMap<u64, OpenRead>,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct OpenRead {
    /// The items that had been shown when it began.
    due: BTreeSet<Id>,
    /// The items that a concurrent read has found removed. This one may return them or not.
    optional: BTreeSet<Id>,
}

impl State {
    fn forget(&mut self, id: &Id) {
        self.added.remove(id);
        self.shown.remove(id);
        for read in self.reads.values_mut() {
            read.optional.insert(id.clone());
        }
    }
}

impl Monitor for State {
    const NAME: &str = "strict reads are monotonic";
    const MEANING: &str = "No strict read undoes an addition or a removal that an earlier one saw.";

    fn invoke(&mut self, request: &Request) {
        let judged = request.adds.iter().filter(|id| Some(*id) > self.floor.as_ref());
        self.added.extend(judged.cloned());
        self.removed.extend(request.removes.iter().cloned());
        while self.removed.len() > MAX_REMOVED
            && let Some(lowest) = self.removed.pop_first()
        {
            self.forget(&lowest);
            self.floor = self.floor.take().max(Some(lowest));
        }
        if request.is_read && request.is_strict {
            let read = OpenRead { due: self.shown.clone(), optional: BTreeSet::new() };
            self.reads.insert(request.client, read);
        }
    }

    fn complete(&mut self, request: &Request, outcome: &Outcome) -> Finding {
        let Some(read) = self.reads.remove(&request.client) else { return Finding::Nothing };
        let Outcome::Read(items) = outcome else { return Finding::Nothing };

        for id in items.difference(&read.optional) {
            if self.added.contains(id) {
                self.shown.insert(id.clone());
            } else if Some(id) > self.floor.as_ref() {
                let why = format!("a strict read returns {id}, which an earlier one found removed");
                return Finding::Violated { id: id.clone(), why };
            }
        }

        for id in read.due.difference(items).filter(|id| !read.optional.contains(*id)) {
            if !self.removed.remove(id) {
                let why = format!("a strict read misses {id}, which an earlier one returned");
                return Finding::Violated { id: id.clone(), why };
            }
            self.forget(id);
        }
        if read.due.is_empty() { Finding::Nothing } else { Finding::Holds }
    }
}
