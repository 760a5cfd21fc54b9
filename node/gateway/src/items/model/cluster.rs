//! The cluster, reduced to one record: a list of commits, of which a read merges any subset.
//!
//! A replica's copy is the merge of the commits that have reached it, so the subsets include every
//! earlier state, every merge of states, and the empty answer of a fallback.

use std::collections::{BTreeMap, BTreeSet};

use super::{history::Ids, story::Read};
use crate::items::{Commit, Stored};

/// All commits to one register or cart.
pub(super) struct Cluster {
    is_cart: bool,
    commits: Vec<Committed>,
}

struct Committed {
    commit: Commit,
    /// In a register: the commits that its context covers.
    context: Ids,
    is_acknowledged: bool,
}

impl Cluster {
    pub(super) fn new(is_cart: bool) -> Self {
        Self { is_cart, commits: Vec::new() }
    }

    /// Stores a commit that is based on a read of these commits.
    pub(super) fn commit(&mut self, commit: Commit, read: &Ids, is_acknowledged: bool) {
        let context = match commit {
            Commit::Nothing | Commit::PutSibling(_) | Commit::Change { .. } => Ids::new(),
            Commit::Put(_) | Commit::Delete => &self.covered(read) | read,
        };
        self.commits.push(Committed { commit, context, is_acknowledged });
    }

    /// Returns the commits that a read merges.
    pub(super) fn choose(&self, read: Read) -> Ids {
        let is_merged = |id: &usize| match read {
            Read::Strict(mask) => mask >> id & 1 == 1 || self.commits[*id].is_acknowledged,
            Read::Sloppy(mask) => mask >> id & 1 == 1,
        };
        (0..self.commits.len()).filter(is_merged).collect()
    }

    /// Returns the merge of these commits, as the core computes it.
    pub(super) fn merge(&self, commits: &Ids) -> Stored {
        let mut siblings = Vec::new();
        let mut additions = BTreeMap::new();
        let mut cancelled = BTreeSet::new();
        for id in commits - &self.covered(commits) {
            match &self.commits[id].commit {
                Commit::Nothing | Commit::Delete => {}
                Commit::Put(value) | Commit::PutSibling(value) => siblings.push(value.clone()),
                Commit::Change { cancel, add } => {
                    cancelled.extend(cancel.iter().copied());
                    for addition in add {
                        // A known add_id adds nothing (rule C1).
                        additions.entry(addition.add_id).or_insert_with(|| addition.clone());
                    }
                }
            }
        }
        if !self.is_cart {
            return Stored::Register(siblings);
        }
        additions.retain(|add_id, _| !cancelled.contains(add_id));
        Stored::Cart {
            additions: additions.into_values().collect(),
            cancelled: cancelled.into_iter().collect(),
        }
    }

    fn covered(&self, commits: &Ids) -> Ids {
        commits.iter().flat_map(|id| &self.commits[*id].context).copied().collect()
    }
}
