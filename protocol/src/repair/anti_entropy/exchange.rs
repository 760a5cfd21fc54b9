//! Exchange state: the progress of comparing one tree with one partner, and the pairs completed in
//! the current view.

use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

use crate::{
    env::Env,
    id::NodeId,
    key::Key,
    merkle::{Branch, Sum, TreeId},
    record::Storage,
    repair::anti_entropy::tree_scan,
    step::{Compared, Effect, Fact},
};

/// A tree and the partner that it is compared with.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Pair {
    pub(super) tree: TreeId,
    pub(super) partner: NodeId,
}

/// A comparison of keys whose next page did not come: the next exchange of the pair goes on there.
/// One that began anew might never get through many pages where some are late.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct ResumePoint {
    pub(super) pair: Pair,
    pub(super) after: Key,
    pub(super) found: u32,
}

/// A tree that is descended with a partner.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Exchange {
    pub(super) pair: Pair,
    /// The own root when the exchange began.
    pub(super) root: Sum,
    /// The number of keys that were found to differ.
    pub(super) found: u32,
    pub(super) stage: Stage,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) enum Stage {
    /// Sums of branches at this depth were sent; `asked` is their sum. `leaves` are those found so
    /// far.
    Descending { depth: u8, asked: Sum, leaves: Vec<Branch> },
    /// The keys under these leaves, after this one or all, are asked for, or will be after a pause.
    Keys { leaves: Arc<[Branch]>, after: Option<Key>, asked: bool },
    /// No key differs. The roots are compared once more, by this one: the first time may have been
    /// in the middle of a write.
    Confirming(Sum),
}

impl Exchange {
    /// The same exchange if it compares keys, before it asks for the present page.
    pub(super) fn asking_again(self) -> Option<Self> {
        let Stage::Keys { leaves, after, .. } = self.stage else { return None };
        Some(Self { stage: Stage::Keys { leaves, after, asked: false }, ..self })
    }
}

/// The trees and partners whose exchange has completed in this view. They are tracked only while a
/// former member drains: its replacement has it forgotten once all owners have converged (H3).
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct ComparedPairs(BTreeSet<(TreeId, NodeId)>);

impl ComparedPairs {
    /// Reports how the exchange of a tree with a partner ended.
    pub(super) fn report<S>(
        &mut self,
        env: &mut Env<'_, S>,
        tree: TreeId,
        with: NodeId,
        outcome: Compared,
    ) {
        if outcome != Compared::Missed && !env.view.layout().draining().is_empty() {
            self.0.insert((tree, with));
        }
        env.effects.push(Effect::Report(Fact::Compared { tree, with, outcome }));
    }

    /// Reports that every tree was compared with every partner, if so.
    pub(super) fn report_all<S: Storage>(&self, env: &mut Env<'_, S>) {
        let is_compared = |tree| {
            let partners = tree_scan::owners(env).partners(tree);
            partners.into_iter().all(|partner| self.0.contains(&(tree, partner)))
        };
        let is_awaited = !env.view.layout().draining().is_empty() && env.trees.is_complete();
        if is_awaited && env.trees.after(None).all(is_compared) {
            env.effects.push(Effect::Report(Fact::ComparedAll(env.view.id())));
        }
    }
}
