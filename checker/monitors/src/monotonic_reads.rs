//! Monotonic strict reads, across clients. Once a strict read has returned an item, later ones
//! return it unless a client removes it. Once one of them has found it removed, it stays away.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Finding, Id, Judging, Monitor, Outcome, Request};

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct State {
    /// The items that a strict read has returned, and none has found removed.
    shown: BTreeSet<Id>,
    /// The items that a read may lack, because a client has begun to remove them.
    removed: BTreeSet<Id>,
    /// The items that a strict read has found removed. A retry must not bring them back.
    gone: BTreeSet<Id>,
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
            if self.gone.contains(id) {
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
            self.shown.remove(id);
            self.gone.insert(id.clone());
            for concurrent in self.reads.values_mut() {
                concurrent.optional.insert(id.clone());
            }
        }
        if read.due.is_empty() { Finding::Nothing } else { Finding::Holds }
    }

    /// The disk may have had the only copy of what a read returned.
    fn lose_disk(&mut self) -> Judging {
        Judging::Stops
    }
}
