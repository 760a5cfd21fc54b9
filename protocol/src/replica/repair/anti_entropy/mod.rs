//! Anti-entropy: owners compare their Merkle trees and merge the keys that differ (paper §4.7).
//!
//! A node compares every tree with every other owner in rotation, and pauses after each rotation.
//! It sends root hashes in batches; if the partner's are equal, a short reply ends the exchange. It
//! descends into differing trees one at a time, level by level. Under the differing leaves it
//! compares keys in order, page by page: the initiator sends its digests, and receives the objects
//! that it lacks and the keys that the partner lacks. Both sides merge (V5), so an exchange is safe
//! between any two views. Only owners take part, because a fallback's copies are hints.
//!
//! A rotation skips the pairs that are known to be equal ([`equal`]), and most rotations skip the
//! trees that are being written ([`busy`]).
//!
//! The partner keeps no state for an exchange. If two trees differ but no key does, one of them is
//! wrong: the initiator rebuilds its own, and the partner does the same when it initiates. A reply
//! echoes the sums that it refers to, and a tree that was written to during the exchange is not
//! reported as equal. The check that a cluster has converged relies on that.

mod busy;
mod equal;
mod exchange;
mod leaves;
pub(crate) mod tree_scan;
pub(crate) mod trees;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    id::NodeId,
    key::{Key, RecordKey},
    merkle::{Branch, Differing, Sum, Tree, TreeId},
    message::Body,
    record::Stored,
    replica::{
        env::Env,
        own_copy::{self, Merged},
        repair::{
            anti_entropy::{
                equal::EqualPairs,
                exchange::{ComparedPairs, Exchange, Pair, ResumePoint, Stage},
                leaves::Leaves,
            },
            pages::{self, KeyPage, KeyPageReply, PageLimit, PartitionPage},
        },
        step::{Compared, Timer},
    },
    versions::object::Digest,
};

/// A shard's state as the initiator of anti-entropy exchanges.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct AntiEntropy {
    /// The most recently started pair of this rotation.
    last: Option<Pair>,
    /// The root hashes that await a response.
    sent: BTreeMap<Pair, Sum>,
    /// The pairs whose roots differ, queued behind the open exchange.
    differing: BTreeSet<Pair>,
    /// The one exchange that is descending into its tree.
    open: Option<Exchange>,
    /// The cursor of the last key comparison that timed out.
    resume: Option<ResumePoint>,
    /// The number of consecutive page timeouts, capped. Each one doubles the response timeout.
    backoff_exponent: u8,
    compared: ComparedPairs,
}

/// The maximum number of hashes compared per message. A correct peer never sends more.
const MAX_SUMS: usize = 1 << 8;
/// A shard with busy trees watches for further writes for the pause between rotations divided by
/// this.
const WATCHES_PER_REST: u32 = 8;

impl AntiEntropy {
    /// Aborts all exchanges in a new view, because the partners may have changed. A view bump keeps
    /// the partners, so a key comparison resumes at its current page: reaping bumps the view so
    /// often that a restarted comparison might never finish. The pause between rotations also
    /// continues, or every reap round would trigger a comparison of all trees.
    pub(crate) fn adopt(&mut self, env: &mut Env<'_>, is_bump: bool) {
        let is_idle = self.last.is_none()
            && self.open.is_none()
            && self.sent.is_empty()
            && self.differing.is_empty();
        let open = self.open.take().filter(|_| is_bump).and_then(Exchange::for_resend);
        let resume = self.resume.take().filter(|_| is_bump);
        *self = Self { last: self.last, open, resume, ..Self::default() };
        env.trees.equal = EqualPairs::default();
        env.trees.busy.end_period();
        let every_ms = env.config.anti_entropy_every_ms;
        if every_ms > 0 && !(is_bump && is_idle) {
            env.pause(Timer::AntiEntropy, every_ms);
        }
    }

    /// Handles the timer: sends the next page of keys if one is due. Otherwise it times out the
    /// outstanding requests, and starts the next exchange or batch of roots.
    pub(crate) fn timeout(&mut self, env: &mut Env<'_>) {
        if let Some(Exchange { stage: Stage::Keys { leaves, after, sent: false }, .. }) = &self.open
        {
            let leaves = leaves.clone();
            let after = after.clone();
            return self.send_keys(env, leaves, after);
        }
        if let Some(Exchange { pair, found, stage: Stage::Keys { after, .. }, .. }) = &self.open {
            let resume = |after| ResumePoint { pair: *pair, after, found: *found };
            self.resume = after.clone().map(resume);
            self.backoff_exponent = env.config.page_doublings.min(self.backoff_exponent + 1);
        }
        let expired = core::mem::take(&mut self.sent).into_keys();
        let expired = expired.chain(self.open.take().map(|exchange| exchange.pair));
        expired.for_each(|pair| self.report(env, pair, Compared::Missed));
        match self.next_differing(env) {
            Some(pair) => self.send_root(env, pair),
            None if self.last.is_none() && !env.trees.busy.maybe_begin_rotation() => {
                let watch_ms = env.config.anti_entropy_rest_ms / WATCHES_PER_REST;
                return env.set_timer(Timer::AntiEntropy, watch_ms);
            }
            None => self.send_roots(env),
        }
        self.pause(env, 0);
    }

    /// Takes the next differing pair from the queue. Each node has its own order: a stale owner and
    /// its partners would otherwise all repair the same tree at once, with the same objects.
    fn next_differing(&mut self, env: &Env<'_>) -> Option<Pair> {
        let rank = |pair: &&Pair| xxh3_64_with_seed(&pair.tree.partition.0.to_le_bytes(), env.me.0);
        let pair = *self.differing.iter().min_by_key(rank)?;
        self.differing.take(&pair)
    }

    /// Sends the next roots of the rotation.
    fn send_roots(&mut self, env: &mut Env<'_>) {
        if self.last.is_none() {
            env.trees.equal.begin_rotation();
        }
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

    fn report(&mut self, env: &mut Env<'_>, pair: Pair, outcome: Compared) {
        if outcome == Compared::Equal && env.config.anti_entropy_skips_equal {
            env.trees.equal.insert(pair);
        }
        if outcome != Compared::Missed {
            defer_while_busy(env, pair);
        }
        self.compared.report(env, pair.tree, pair.partner, outcome);
    }

    /// Reports a pair whose partner's root matched `sent`. If the local tree has changed since, the
    /// trees are not known to be equal, although no earlier write is missing.
    fn report_match(&mut self, env: &mut Env<'_>, pair: Pair, sent: Sum) {
        if root_of(env, pair.tree) == Some(sent) {
            return self.report(env, pair, Compared::Equal);
        }
        defer_while_busy(env, pair);
        self.report(env, pair, Compared::Missed);
    }

    fn send_root(&mut self, env: &mut Env<'_>, pair: Pair) {
        let root = root_of(env, pair.tree).filter(|_| !env.is_suspected(pair.partner));
        let Some(root) = root else {
            return self.report(env, pair, Compared::Missed);
        };
        self.sent.insert(pair, root);
        send_sums(env, pair, [(Branch::ROOT, root)].into());
    }

    /// Returns the next pair that is due, in the order of trees and then partners. Returns `None`
    /// at the end of the rotation.
    fn next_pair(&self, env: &Env<'_>) -> Option<Pair> {
        let last_tree = self.last.map(|last| last.tree);
        let same = last_tree.filter(|tree| env.trees.tree(*tree).is_some());
        let mut pairs = same.into_iter().chain(env.trees.after(last_tree)).flat_map(|tree| {
            let partners = tree_scan::owners(env).partners(tree);
            partners.into_iter().map(move |partner| Pair { tree, partner })
        });
        pairs.find(|pair| {
            Some(*pair) > self.last && env.trees.equal.is_due(*pair) && !env.trees.busy.skips(*pair)
        })
    }

    /// Sets the timer, either as a response timeout or as the pause before the next page, exchange
    /// or rotation. The pause grows with `moved`, the bytes just transferred.
    fn pause(&self, env: &mut Env<'_>, moved: usize) {
        let config = env.config;
        let has_page =
            matches!(&self.open, Some(Exchange { stage: Stage::Keys { sent: false, .. }, .. }));
        // Outstanding roots do not delay a page. They time out after the exchange.
        if has_page {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_every_ms, moved);
        } else if !self.sent.is_empty() || self.open.is_some() {
            mutant!(ExchangeNeverTimesOut, return);
            let timeout_ms =
                config.anti_entropy_timeout_ms.saturating_mul(1 << self.backoff_exponent);
            env.set_timer(Timer::AntiEntropy, timeout_ms);
        } else if self.open.is_none() && self.differing.is_empty() && self.last.is_none() {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_rest_ms, moved);
        } else {
            pages::pause(env, Timer::AntiEntropy, config.anti_entropy_every_ms, moved);
        }
    }

    /// Ends the open exchange, whose last page transferred `moved` bytes.
    fn end(&mut self, env: &mut Env<'_>, outcome: Compared, moved: usize) {
        if let Some(exchange) = self.open.take() {
            self.report(env, exchange.pair, outcome);
        }
        self.pause(env, moved);
    }

    /// Handles the response to a hash comparison. `of` echoes the sum of the hashes sent.
    /// `differing` is `None` if the partner's tree is incomplete.
    pub(crate) fn compared(
        &mut self,
        env: &mut Env<'_>,
        partner: NodeId,
        tree: TreeId,
        of: Sum,
        differing: Option<&[Differing]>,
    ) {
        let pair = Pair { tree, partner };
        if self.sent.get(&pair) == Some(&of) {
            self.sent.remove(&pair);
            return self.compared_roots(env, pair, of, differing);
        }
        let exchange = self.open.as_ref().filter(|exchange| exchange.pair == pair);
        match exchange.map(|exchange| &exchange.stage) {
            Some(Stage::Descending { sent, .. }) if *sent == of => self.descend(env, differing),
            Some(Stage::Confirming(root)) if *root == of => self.confirmed(env, differing),
            Some(Stage::Descending { .. } | Stage::Confirming(_) | Stage::Keys { .. }) | None => {}
        }
    }

    fn compared_roots(
        &mut self,
        env: &mut Env<'_>,
        pair: Pair,
        root: Sum,
        differing: Option<&[Differing]>,
    ) {
        env.trees.equal.forget(pair);
        match differing {
            None => self.report(env, pair, Compared::Missed),
            Some([]) => self.report_match(env, pair, root),
            Some(_) if self.open.is_some() => drop(self.differing.insert(pair)),
            Some(_) => {
                let stage = Stage::Descending { depth: 0, sent: root, leaves: Vec::new() };
                self.open = Some(Exchange { pair, root, found: 0, stage });
                return self.descend(env, differing);
            }
        }
        if self.sent.is_empty() && self.open.is_none() {
            self.pause(env, 0);
        }
    }

    /// Descends one level into the differing branches, or starts comparing keys at the leaves.
    fn descend(&mut self, env: &mut Env<'_>, differing: Option<&[Differing]>) {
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
        exchange.stage = Stage::Descending { depth: depth + 1, sent: Sum::of_all(&sums), leaves };
        send_sums(env, pair, sums);
        self.pause(env, 0);
    }

    /// Ends an exchange in which no key differed, after the roots were compared again.
    fn confirmed(&mut self, env: &mut Env<'_>, differing: Option<&[Differing]>) {
        let Some(Exchange { pair, root, found, stage: Stage::Confirming(sent) }) = &self.open
        else {
            return;
        };
        let pair = *pair;
        let initial_root = *root;
        let found = *found;
        let sent = *sent;
        if differing.is_some_and(<[_]>::is_empty) {
            self.open = None;
            self.report_match(env, pair, sent);
            return self.pause(env, 0);
        }
        if root_of(env, pair.tree) == Some(initial_root) {
            env.rebuild_trees(pair.tree.partition);
        }
        self.end(env, Compared::Differed(found), 0);
    }

    /// Sends the digests of the next page of keys. If no leaf differs, ends the key comparison.
    fn send_keys(&mut self, env: &mut Env<'_>, leaves: Arc<[Branch]>, after: Option<Key>) {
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
            Stored::Absent | Stored::Corrupt => None,
        });
        let body = Body::Keys {
            n,
            leaves: leaves.clone(),
            after: after.clone(),
            until: page.last,
            keys: keys.collect(),
        };
        exchange.stage = Stage::Keys { leaves, after, sent: true };
        env.send(partner, partition, body);
        self.pause(env, 0);
    }

    /// Ends the key comparison, whose last page transferred `moved` bytes. If no key differed, the
    /// roots are compared again.
    fn end_keys(&mut self, env: &mut Env<'_>, moved: usize) {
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

    /// Merges the objects in the partner's response to a page of keys, and sends the objects that
    /// the partner requests.
    pub(crate) fn merge_reply(&mut self, env: &mut Env<'_>, partner: NodeId, reply: KeyPageReply) {
        let partition = reply.id.partition;
        let pair = Pair { tree: reply.id, partner };
        let Some(exchange) = &mut self.open else { return };
        let Stage::Keys { leaves, after, sent: true } = &exchange.stage else { return };
        let is_regression = reply.next.as_ref().is_some_and(|next| Some(next) <= after.as_ref());
        if exchange.pair != pair || *after != reply.after || is_regression {
            return;
        }

        self.backoff_exponent = 0;
        let leaves = leaves.clone();
        let is_new = |key: &&Key| reply.objects.iter().all(|(known, _)| known != *key);
        let differ = reply.objects.len() + reply.wanted.iter().filter(is_new).count();
        exchange.found = exchange.found.saturating_add(differ as u32);

        let mut moved = 0;
        for (key, object) in reply.objects.iter() {
            if env.view.partitions().of(key) != partition {
                // The peer sent a key of another partition, which no read would find here.
                return;
            }
            moved += object.size_hint();
            let key = RecordKey { partition, key: key.clone() };
            match own_copy::merge(env, &key, object, None) {
                Merged::Held | Merged::UnknownBucket | Merged::NoSpace => {}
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
            exchange.stage = Stage::Keys { leaves, after: reply.next, sent: false };
        }
        self.pause(env, moved);
    }
}

/// This node's root of a tree, if the tree is complete.
fn root_of(env: &Env<'_>, tree: TreeId) -> Option<Sum> {
    env.trees.tree(tree).map(|tree| tree.sum(Branch::ROOT, env.config.tree_depth))
}

/// Lets rotations skip a pair for the rest of the period while its tree is busy. Nothing is
/// deferred while a node drains, because it waits for a conclusive exchange of every pair (H3).
fn defer_while_busy(env: &mut Env<'_>, pair: Pair) {
    let period_ms = env.config.anti_entropy_busy_ms;
    if period_ms == 0 || !env.view.layout().draining().is_empty() {
        return;
    }
    if env.trees.busy.insert(pair) {
        mutant!(BusyTreesNeverCompared, return);
        env.set_timer(Timer::BusyTrees, period_ms);
    }
}

fn send_sums(env: &mut Env<'_>, pair: Pair, sums: Arc<[(Branch, Sum)]>) {
    env.send(
        pair.partner,
        pair.tree.partition,
        Body::Compare { n: pair.tree.n, sums, is_nonce: false },
    );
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
pub(super) fn read_leaves(
    env: &Env<'_>,
    TreeId { partition, n }: TreeId,
    leaves: &[Branch],
    after: Option<&Key>,
) -> PartitionPage {
    let leaves = Leaves::new(env.view.layout().buckets(), n, leaves);
    leaves.read(env.storage, partition, after, PageLimit::new(env.config, env.config.tree_page))
}

/// Responds to a peer's hashes with the branches that differ in the local tree.
pub(crate) fn compare(
    env: &mut Env<'_>,
    from: NodeId,
    id: TreeId,
    sums: &[(Branch, Sum)],
    is_nonce: bool,
) {
    let depth = env.config.tree_depth;
    let differing: Option<Arc<[Differing]>> = env.trees.tree(id).map(|tree| {
        let differs = |(branch, sum): &&(Branch, Sum)| {
            branch.depth > depth || tree.sum(*branch, depth) != *sum
        };
        let differing = sums.iter().take(MAX_SUMS).filter(differs);
        differing.map(|(branch, _)| (*branch, tree.children(*branch, depth).into())).collect()
    });
    if !is_nonce && differing.as_ref().is_some_and(|differing| !differing.is_empty()) {
        // This tree may be the wrong one, which only an exchange that this node initiates rebuilds.
        env.trees.equal.forget(Pair { tree: id, partner: from });
    }
    let body = Body::CompareOk { n: id.n, of: Sum::of_all(sums), differing };
    env.send(from, id.partition, body);
}

/// Responds to a peer's page of digests with the objects that differ and the keys that the peer
/// should send. A node without the complete tree does not respond.
pub(crate) fn compare_keys(env: &mut Env<'_>, from: NodeId, page: &KeyPage) {
    let KeyPage { id, leaves, after, until, keys } = page;
    if env.trees.tree(*id).is_none() {
        return;
    }

    // Either side's page may end first, and keys can be compared only as far as both reach.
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
            // The local record is corrupt, so request the peer's copy.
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

    // The peer's remaining keys in that range are missing here.
    let is_covered = |key: &&Key| next.as_ref().is_none_or(|next| *key <= next);
    wanted.extend(theirs.into_keys().filter(is_covered).cloned());

    let after = after.clone();
    let objects = objects.into();
    let body = Body::KeysOk { n: id.n, after, next, objects, wanted: wanted.into() };
    env.send(from, id.partition, body);
}
