//! Exchange state: the progress of comparing one tree with one partner, and the pairs completed in
//! the current view.

use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    key::Key,
    merkle::{Branch, Sum, TreeId},
    replica::{
        env::Env,
        repair::anti_entropy::tree_scan,
        step::{Compared, Effect, Report},
    },
};

/// A tree and the partner that it is compared with.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Pair {
    pub(super) tree: TreeId,
    pub(super) partner: NodeId,
}

/// The cursor of a key comparison that timed out, at which the pair's next exchange resumes. If it
/// started over, a long comparison with occasional timeouts might never finish.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct ResumePoint {
    pub(super) pair: Pair,
    pub(super) after: Key,
    pub(super) found: u32,
}

/// An exchange in progress for a tree whose root differs from the partner's.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Exchange {
    pub(super) pair: Pair,
    /// The local root hash at the start of the exchange.
    pub(super) root: Sum,
    /// The number of keys that were found to differ.
    pub(super) found: u32,
    pub(super) stage: Stage,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) enum Stage {
    /// The hashes of the branches at `depth` were sent, and the response must echo their sum,
    /// `sent`. `leaves` are the differing leaves found so far.
    Descending { depth: u8, sent: Sum, leaves: Vec<Branch> },
    /// The keys under `leaves` are compared, starting after the cursor `after`. `sent` is false
    /// during the pause before a page.
    Keys { leaves: Arc<[Branch]>, after: Option<Key>, sent: bool },
    /// No key differs, so this root hash was sent for a second comparison: the first may have raced
    /// with a write.
    Confirming(Sum),
}

impl Exchange {
    /// Resets a key comparison to resend its current page. Returns `None` in any other stage.
    pub(super) fn for_resend(self) -> Option<Self> {
        let Stage::Keys { leaves, after, .. } = self.stage else { return None };
        Some(Self { stage: Stage::Keys { leaves, after, sent: false }, ..self })
    }
}

/// The trees and partners whose exchange has completed in this view. They are tracked only while a
/// former member drains: a replaced node is forgotten once all owners have converged (H3).
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct ComparedPairs(BTreeSet<(TreeId, NodeId)>);

impl ComparedPairs {
    /// Reports how the exchange of a tree with a partner ended.
    pub(super) fn report(
        &mut self,
        env: &mut Env<'_>,
        tree: TreeId,
        with: NodeId,
        outcome: Compared,
    ) {
        if outcome != Compared::Missed && !env.view.layout().draining().is_empty() {
            self.0.insert((tree, with));
        }
        env.effects.push(Effect::Report(Report::Compared { tree, with, outcome }));
    }

    /// Reports when every tree has been compared with every partner while a node is draining.
    pub(super) fn report_all(&self, env: &mut Env<'_>) {
        let is_compared = |tree| {
            let partners = tree_scan::owners(env).partners(tree);
            partners.into_iter().all(|partner| self.0.contains(&(tree, partner)))
        };
        let is_awaited = !env.view.layout().draining().is_empty() && env.trees.is_complete();
        if is_awaited && env.trees.after(None).all(is_compared) {
            env.effects.push(Effect::Report(Report::ComparedAll(env.view.id())));
        }
    }
}
