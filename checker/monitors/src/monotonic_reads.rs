//! Monotonic strict reads, across clients. Once a strict read has returned an item, later ones
//! return it unless a client removes it. Once one of them has found it removed, it stays away.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Finding, Id, Monitor, Outcome, Request};

/// An item is forgotten once it is found removed, so the state does not grow with the history.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct State {
    /// The items that a read may return.
    added: BTreeSet<Id>,
    /// The items that a strict read has returned.
    shown: BTreeSet<Id>,
    /// The items that a read may lack, because a client has begun to remove them.
    removed: BTreeSet<Id>,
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

impl Monitor for State {
    const NAME: &str = "strict reads are monotonic";
    const MEANING: &str = "No strict read undoes an addition or a removal that an earlier one saw.";

    fn invoke(&mut self, request: &Request) {
        self.added.extend(request.adds.iter().cloned());
        self.removed.extend(request.removes.iter().cloned());
        if request.is_read && request.is_strict {
            let read = OpenRead { due: self.shown.clone(), optional: BTreeSet::new() };
            self.reads.insert(request.client, read);
        }
    }

    fn complete(&mut self, request: &Request, outcome: &Outcome) -> Finding {
        let Some(read) = self.reads.remove(&request.client) else { return Finding::Nothing };
        let Outcome::Read(items) = outcome else { return Finding::Nothing };

        for id in items.difference(&read.optional) {
            if !self.added.contains(id) {
                let why = format!("a strict read returns {id}, which an earlier one found removed");
                return Finding::Violated { id: id.clone(), why };
            }
            self.shown.insert(id.clone());
        }

        for id in read.due.difference(items).filter(|id| !read.optional.contains(*id)) {
            if !self.removed.remove(id) {
                let why = format!("a strict read misses {id}, which an earlier one returned");
                return Finding::Violated { id: id.clone(), why };
            }
            self.added.remove(id);
            self.shown.remove(id);
            for other in self.reads.values_mut() {
                other.optional.insert(id.clone());
            }
        }
        if read.due.is_empty() { Finding::Nothing } else { Finding::Holds }
    }
}
