//! Anti-entropy: owners compare their Merkle trees and merge the keys that differ (paper §4.7).
//!
//! A node compares every tree with every other owner in rotation, and pauses after each rotation.
//! It sends root hashes in batches; if the partner's are equal, a short reply ends the exchange. It
//! descends into differing trees one at a time, level by level. Under the differing leaves it
//! compares keys in order, page by page: the initiator sends its digests, and receives the objects
//! that it lacks and the keys that the partner lacks. Both sides merge (V5), so an exchange is safe
//! between any two views. Only owners take part, because a fallback's copies are hints.
//!
//! The partner keeps no state for an exchange. If two trees differ but no key does, one of them is
//! wrong: the initiator rebuilds its own, and the partner does the same when it initiates. A reply
//! echoes the sums that it refers to, and a tree that was written to during the exchange is not
//! reported as equal. The check that a cluster has converged relies on that.

mod exchange;
mod leaves;
pub(crate) mod tree_scan;
pub(crate) mod trees;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

use crate::{
    env::Env,
    id::NodeId,
    key::{Key, RecordKey},
    merkle::{Branch, Differing, Sum, Tree, TreeId},
    message::Body,
    record::{Storage, Stored},
    records::{self, Merged},
    repair::{
        anti_entropy::{
            exchange::{ComparedPairs, Exchange, Pair, ResumePoint, Stage},
            leaves::Leaves,
        },
        pages::{self, KeyPage, KeyPageReply, PageLimit, PartitionPage},
    },
    rules::Mutant,
    step::{Compared, Timer},
    versions::object::Digest,
};

/// The exchanges of a shard.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct AntiEntropy {
    /// The pair that had its turn last in this rotation.
    last: Option<Pair>,
    /// The roots that were sent and are not answered.
    asked: BTreeMap<Pair, Sum>,
    /// The pairs whose roots differed, and whose turn to descend has not come.
    differing: BTreeSet<Pair>,
    /// The tree that is descended.
    open: Option<Exchange>,
    /// The comparison of keys that was given up last.
    resume: Option<ResumePoint>,
    /// Pages of objects in a row that came too late or never.
    late: u8,
    compared: ComparedPairs,
}

/// The most sums of one message that are compared: no sound exchange has more.
const MAX_SUMS: usize = 1 << 8;

impl AntiEntropy {
    /// Ends all exchanges in a new view: there may be other partners. In a view that was raised
    /// there are not, and a comparison of keys goes on with the page that it had come to: while
    /// nodes reap the view is raised so often that one from the start might never end. A rest goes
    /// on too, or every reap round would have all trees compared.
    pub(crate) fn adopt<S: Storage>(&mut self, env: &mut Env<'_, S>, is_raised: bool) {
        let rests = self.last.is_none()
            && self.open.is_none()
            && self.asked.is_empty()
            && self.differing.is_empty();
        let open = self.open.take().filter(|_| is_raised).and_then(Exchange::asking_again);
        let resume = self.resume.take().filter(|_| is_raised);
        *self = Self { last: self.last, open, resume, ..Self::default() };
        let every_ms = env.config.anti_entropy_every_ms;
        if every_ms > 0 && !(is_raised && rests) {
            env.pause(Timer::AntiEntropy, every_ms);
        }
    }

    /// Goes on with the next page, exchange or batch of roots, and gives up partners that were
    /// silent.
    pub(crate) fn timeout<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        if let Some(Exchange { stage: Stage::Keys { leaves, after, asked: false }, .. }) =
            &self.open
        {
            let leaves = leaves.clone();
            let after = after.clone();
            return self.send_keys(env, leaves, after);
        }
        if let Some(Exchange { pair, found, stage: Stage::Keys { after, .. }, .. }) = &self.open {
            let resume = |after| ResumePoint { pair: *pair, after, found: *found };
            self.resume = after.clone().map(resume);
            self.late = env.config.anti_entropy_doublings.min(self.late + 1);
        }
        let silent = core::mem::take(&mut self.asked).into_keys();
        let silent = silent.chain(self.open.take().map(|exchange| exchange.pair));
        silent.for_each(|pair| self.report(env, pair, Compared::Missed));
        match self.differing.pop_first() {
            Some(pair) => self.send_root(env, pair),
            None => self.send_roots(env),
        }
        self.pause(env, 0);
    }

    /// Sends the next roots of the rotation.
    fn send_roots<S: Storage>(&mut self, env: &mut Env<'_, S>) {
        let mut next = self.next_pair(env);
        for _ in 0..env.config.anti_entropy_batch {
            let Some(pair) = next else { break };
            self.send_root(env, pair);
            self.last = Some(pair);
            next = self.next_pair(env);
        }
        if next.is_none() {
            // The next batch begins another rotation.
            self.last = None;
            self.compared.report_all(env);
        }
    }

    fn report<S>(&mut self, env: &mut Env<'_, S>, pair: Pair, outcome: Compared) {
        self.compared.report(env, pair.tree, pair.partner, outcome);
    }

    fn send_root<S: Storage>(&mut self, env: &mut Env<'_, S>, pair: Pair) {
        let root = root_of(env, pair.tree).filter(|_| !env.is_suspected(pair.partner));
        let Some(root) = root else {
            return self.report(env, pair, Compared::Missed);
        };
        self.asked.insert(pair, root);
        send_sums(env, pair, [(Branch::ROOT, root)].into());
    }

    /// The pair whose turn it is: the next partner for the same tree, or the first for a later one;
    /// `None` at the end of the rotation.
    fn next_pair<S: Storage>(&self, env: &Env<'_, S>) -> Option<Pair> {
        let partners = |tree| tree_scan::owners(env).partners(tree);
        let same = self.last.filter(|last| env.trees.tree(last.tree).is_some());
        let next = same.and_then(|Pair { tree, partner: last }| {
            let later = partners(tree).into_iter().find(|partner| *partner > last);
            later.map(|partner| Pair { tree, partner })
        });
        next.or_else(|| {
            let mut later = env.trees.after(self.last.map(|last| last.tree));
            later.find_map(|tree| Some(Pair { tree, partner: *partners(tree).first()? }))
        })
    }

    /// Sets the timer: for the answers that are awaited, or for the next page, exchange or
    /// rotation, after `moved` bytes of objects.
    fn pause<S: Storage>(&self, env: &mut Env<'_, S>, moved: usize) {
        let config = env.config;
        let has_page =
            matches!(&self.open, Some(Exchange { stage: Stage::Keys { asked: false, .. }, .. }));
        // Roots that are not answered yet hold up no page: they are given up when the exchange is
        // over.
        if has_page {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_every_ms, moved);
        } else if !self.asked.is_empty() || self.open.is_some() {
            if !env.mutant(Mutant::ExchangeWaitsForEver) {
                let patience_ms = config.anti_entropy_timeout_ms.saturating_mul(1 << self.late);
                env.set_timer(Timer::AntiEntropy, patience_ms);
            }
        } else if self.open.is_none() && self.differing.is_empty() && self.last.is_none() {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_rest_ms, moved);
        } else {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_every_ms, moved);
        }
    }

    /// Ends the open exchange, whose last page moved that many bytes of objects.
    fn end<S: Storage>(&mut self, env: &mut Env<'_, S>, outcome: Compared, moved: usize) {
        if let Some(exchange) = self.open.take() {
            self.report(env, exchange.pair, outcome);
        }
        self.pause(env, moved);
    }

    /// Handles the partner's comparison of sums, whose sum is `of`. `differing` is `None` if the
    /// partner's tree is not complete.
    pub(crate) fn compared<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        partner: NodeId,
        tree: TreeId,
        of: Sum,
        differing: Option<&[Differing]>,
    ) {
        let pair = Pair { tree, partner };
        if self.asked.get(&pair) == Some(&of) {
            self.asked.remove(&pair);
            return self.compared_roots(env, pair, of, differing);
        }
        let exchange = self.open.as_ref().filter(|exchange| exchange.pair == pair);
        match exchange.map(|exchange| &exchange.stage) {
            Some(Stage::Descending { asked, .. }) if *asked == of => self.descend(env, differing),
            Some(Stage::Confirming(root)) if *root == of => self.confirmed(env, differing),
            Some(Stage::Descending { .. } | Stage::Confirming(_) | Stage::Keys { .. }) | None => {}
        }
    }

    fn compared_roots<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        pair: Pair,
        root: Sum,
        differing: Option<&[Differing]>,
    ) {
        match differing {
            None => self.report(env, pair, Compared::Missed),
            Some([]) => {
                let outcome = equal_unless_written(env, pair.tree, root);
                self.report(env, pair, outcome);
            }
            Some(_) if self.open.is_some() => drop(self.differing.insert(pair)),
            Some(_) => {
                let stage = Stage::Descending { depth: 0, asked: root, leaves: Vec::new() };
                self.open = Some(Exchange { pair, root, found: 0, stage });
                return self.descend(env, differing);
            }
        }
        if self.asked.is_empty() && self.open.is_none() {
            self.pause(env, 0);
        }
    }

    /// Compares the children of branches that differ, or, below leaves, their keys.
    fn descend<S: Storage>(&mut self, env: &mut Env<'_, S>, differing: Option<&[Differing]>) {
        let Some(exchange) = &mut self.open else { return };
        let Stage::Descending { depth, leaves, .. } = &mut exchange.stage else { return };
        let depth = *depth;
        let mut leaves = core::mem::take(leaves);
        let pair = exchange.pair;
        let full = env.config.tree_depth;
        let (Some(differing), Some(tree)) = (differing, env.trees.tree(pair.tree)) else {
            return self.end(env, Compared::Missed, 0);
        };
        let mut deeper = Vec::new();
        for (branch, theirs) in differing.iter().filter(|(branch, _)| branch.depth == depth) {
            if depth == full || theirs.is_empty() {
                leaves.push(*branch);
                continue;
            }
            let differs = differing_children(tree, *branch, theirs, full);
            if depth + 1 == full { leaves.extend(differs) } else { deeper.extend(differs) }
        }
        if deeper.is_empty() {
            let resume = self.resume.take_if(|resume| resume.pair == pair);
            exchange.found = resume.as_ref().map_or(0, |resume| resume.found);
            return self.send_keys(env, leaves.into(), resume.map(|resume| resume.after));
        }
        let sums: Arc<[_]> =
            deeper.iter().map(|branch| (*branch, tree.sum(*branch, full))).collect();
        exchange.stage = Stage::Descending { depth: depth + 1, asked: Sum::of_all(&sums), leaves };
        send_sums(env, pair, sums);
        self.pause(env, 0);
    }

    /// Ends an exchange in which no key differed, after the roots were compared again.
    fn confirmed<S: Storage>(&mut self, env: &mut Env<'_, S>, differing: Option<&[Differing]>) {
        let Some(Exchange { pair, root, found, stage: Stage::Confirming(sent) }) = &self.open
        else {
            return;
        };
        let tree = pair.tree;
        let began = *root;
        let found = *found;
        let sent = *sent;
        if differing.is_some_and(<[_]>::is_empty) {
            let outcome = equal_unless_written(env, tree, sent);
            return self.end(env, outcome, 0);
        }
        if root_of(env, tree) == Some(began) {
            env.rebuild_trees(tree.partition);
        }
        self.end(env, Compared::Differed(found), 0);
    }

    /// Sends the digests of the next page of keys, to learn what the partner holds there. Without
    /// leaves that differ the roots are compared again.
    fn send_keys<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        leaves: Arc<[Branch]>,
        after: Option<Key>,
    ) {
        if leaves.is_empty() {
            return self.end_keys(env, 0);
        }
        let Some(exchange) = &mut self.open else { return };
        let Pair { tree: TreeId { partition, n }, partner } = exchange.pair;
        let page = read_leaves(env, exchange.pair.tree, &leaves, after.as_ref());
        let keys = page.records.into_iter().filter_map(|(key, stored)| match stored {
            Stored::Found(record) => {
                let digest = record.object.digest(&key);
                Some((key, digest))
            }
            Stored::Absent | Stored::Damaged => None,
        });
        let body = Body::Keys {
            n,
            leaves: leaves.clone(),
            after: after.clone(),
            until: page.last,
            keys: keys.collect(),
        };
        exchange.stage = Stage::Keys { leaves, after, asked: true };
        env.send(partner, partition, body);
        self.pause(env, 0);
    }

    /// Ends the comparison of keys, whose last page moved that many bytes. If none differed the
    /// roots are compared again.
    fn end_keys<S: Storage>(&mut self, env: &mut Env<'_, S>, moved: usize) {
        let Some(exchange) = &mut self.open else { return };
        let pair = exchange.pair;
        let found = exchange.found;
        let Some(root) = root_of(env, pair.tree).filter(|_| found == 0) else {
            return self.end(env, Compared::Differed(found), moved);
        };
        exchange.stage = Stage::Confirming(root);
        send_sums(env, pair, [(Branch::ROOT, root)].into());
        self.pause(env, 0);
    }

    /// Merges the objects of the partner's answer to a page of keys, and sends those that it wants.
    pub(crate) fn merge_reply<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        partner: NodeId,
        reply: KeyPageReply,
    ) {
        let partition = reply.id.partition;
        let pair = Pair { tree: reply.id, partner };
        let exchange = self.open.as_mut().filter(|exchange| exchange.pair == pair);
        let Some(exchange) = exchange else { return };
        let Stage::Keys { leaves, after, asked: true } = &exchange.stage else { return };
        let goes_back = reply.next.as_ref().is_some_and(|next| Some(next) <= after.as_ref());
        if *after != reply.after || goes_back {
            return;
        }
        self.late = 0;
        let leaves = leaves.clone();
        let is_new = |key: &&Key| reply.objects.iter().all(|(known, _)| known != *key);
        let differ = reply.objects.len() + reply.wanted.iter().filter(is_new).count();
        exchange.found = exchange.found.saturating_add(differ as u32);
        let mut moved = 0;
        for (key, object) in reply.objects.iter() {
            if env.view.partitions().of(key) != partition {
                // A peer's fault: no reader would look for the record here.
                return;
            }
            moved += object.size_hint();
            let key = RecordKey { partition, key: key.clone() };
            match records::merge(env, &key, object, None) {
                Merged::Held { .. } | Merged::UnknownBucket | Merged::NoSpace => {}
            }
        }
        for key in reply.wanted.iter() {
            let key = RecordKey { partition, key: key.clone() };
            if let Stored::Found(record) = env.storage.read(&key) {
                moved += record.object.size_hint();
                let body = Body::Repair { key: key.key, object: record.object };
                env.send(partner, partition, body);
            }
        }
        if reply.next.is_none() {
            return self.end_keys(env, moved);
        }
        if let Some(exchange) = &mut self.open {
            exchange.stage = Stage::Keys { leaves, after: reply.next, asked: false };
        }
        self.pause(env, moved);
    }
}

/// This node's root of a tree, if the tree is complete.
fn root_of<S>(env: &Env<'_, S>, tree: TreeId) -> Option<Sum> {
    env.trees.tree(tree).map(|tree| tree.sum(Branch::ROOT, env.config.tree_depth))
}

/// The outcome where the partner's root equals the one that was sent: nothing can be said of a tree
/// that was written to since.
fn equal_unless_written<S>(env: &Env<'_, S>, tree: TreeId, sent: Sum) -> Compared {
    if root_of(env, tree) == Some(sent) { Compared::Equal } else { Compared::Missed }
}

fn send_sums<S>(env: &mut Env<'_, S>, pair: Pair, sums: Arc<[(Branch, Sum)]>) {
    env.send(pair.partner, pair.tree.partition, Body::Compare { n: pair.tree.n, sums });
}

/// The children of a branch whose sums differ from the partner's.
fn differing_children(tree: &Tree, branch: Branch, theirs: &[(u8, Sum)], full: u8) -> Vec<Branch> {
    let mut sums: BTreeMap<u8, (Sum, Sum)> = BTreeMap::new();
    for (digit, sum) in tree.children(branch, full) {
        sums.entry(digit).or_default().0 = sum;
    }
    for (digit, sum) in theirs.iter().filter(|(digit, _)| *digit < Branch::CHILDREN) {
        sums.entry(*digit).or_default().1 = *sum;
    }
    let differs = sums.into_iter().filter(|(_, (mine, theirs))| mine != theirs);
    differs.map(|(digit, _)| branch.child(digit)).collect()
}

/// Reads a page of the records under some leaves.
fn read_leaves<S: Storage>(
    env: &Env<'_, S>,
    TreeId { partition, n }: TreeId,
    leaves: &[Branch],
    after: Option<&Key>,
) -> PartitionPage {
    let leaves = Leaves::new(env.view.layout().buckets(), n, leaves);
    leaves.read(env.storage, partition, after, PageLimit::new(env.config, env.config.tree_page))
}

/// Answers a peer that compares sums with this node's tree.
pub(crate) fn compare<S: Storage>(
    env: &mut Env<'_, S>,
    from: NodeId,
    id: TreeId,
    sums: &[(Branch, Sum)],
) {
    let depth = env.config.tree_depth;
    let differing = env.trees.tree(id).map(|tree| {
        let differs = |(branch, sum): &&(Branch, Sum)| {
            branch.depth > depth || tree.sum(*branch, depth) != *sum
        };
        let differing = sums.iter().take(MAX_SUMS).filter(differs);
        differing.map(|(branch, _)| (*branch, tree.children(*branch, depth).into())).collect()
    });
    let body = Body::CompareOk { n: id.n, of: Sum::of_all(sums), differing };
    env.send(from, id.partition, body);
}

/// Answers a peer's page of keys with the objects that it lacks and the keys that it is to send. A
/// node without the tree owns no copy, and says nothing.
pub(crate) fn compare_keys<S: Storage>(env: &mut Env<'_, S>, from: NodeId, page: &KeyPage) {
    let KeyPage { id, leaves, after, until, keys } = page;
    if env.trees.tree(*id).is_none() {
        return;
    }
    let mut theirs: BTreeMap<&Key, Digest> =
        keys.iter().map(|(key, digest)| (key, *digest)).collect();
    let PartitionPage { records: found, last: mut next } =
        read_leaves(env, *id, leaves, after.as_ref());
    if next.is_none() || (until.is_some() && *until < next) {
        next.clone_from(until);
    }
    let mut objects = Vec::new();
    let mut wanted = Vec::new();
    for (key, stored) in found {
        if next.as_ref().is_some_and(|next| key > *next) {
            break;
        }
        let digest = theirs.remove(&key);
        let Stored::Found(record) = stored else {
            // The record is damaged: the peer's copy is welcome.
            wanted.extend(digest.map(|_| key));
            continue;
        };
        if digest == Some(record.object.digest(&key)) {
            continue;
        }
        if digest.is_some() {
            wanted.push(key.clone());
        }
        objects.push((key, record.object));
    }
    let is_covered = |key: &&Key| next.as_ref().is_none_or(|next| *key <= next);
    wanted.extend(theirs.into_keys().filter(is_covered).cloned());
    let after = after.clone();
    let objects = objects.into();
    let body = Body::KeysOk { n: id.n, after, next, objects, wanted: wanted.into() };
    env.send(from, id.partition, body);
}
