//! Scans that build Merkle trees, one page of records per step, while requests are served (paper
//! §4.7).
//!
//! Trees live in memory, so all are rebuilt after a crash. A tree that may disagree with its data
//! is rebuilt in the same way, while the old tree stays in use. All trees are also rebuilt in
//! rotation, to detect silent data loss on disk.

use alloc::collections::BTreeSet;

use crate::{
    key::Partition,
    merkle::Sum,
    merkle::TreeId,
    record::Stored,
    replica::{
        env::Env,
        own_copy,
        repair::{
            anti_entropy::trees::{Scanned, TreeOwners},
            pages,
        },
        step::Timer,
    },
};

/// The pause between two pages, in milliseconds, which lets foreground requests run.
const PAGE_GAP_MS: u32 = 1;

/// Returns the assignment of trees to nodes in the current view.
pub(crate) fn owners<'a>(env: &Env<'a>) -> TreeOwners<'a> {
    TreeOwners { view: env.view, me: env.me }
}

/// Starts building the trees that a new view assigns to this node. `is_first` is true for the first
/// view after startup.
pub(crate) fn adopt(env: &mut Env<'_>, is_first: bool) {
    if env.config.anti_entropy_every_ms == 0 {
        return;
    }
    let owned: BTreeSet<TreeId> = owners(env).own(env.shard).collect();
    env.trees.retain_owned(&owned);
    if !env.trees.is_complete() {
        env.set_timer(Timer::Trees, 0);
    } else if is_first {
        schedule_rescan(env);
    }
}

/// Scans one page of records, and sets the timer for the next.
pub(crate) fn scan_page(env: &mut Env<'_>) {
    let owners = owners(env);
    if env.trees.is_complete() && env.config.tree_rescan_every_ms > 0 {
        env.trees.queue_rescan();
    }
    let Some(from) = env.trees.next_page(owners) else { return schedule_rescan(env) };

    let page =
        pages::read(env.storage, from, pages::PageLimit::new(env.config, env.config.tree_page));
    for (key, stored) in page.records {
        let stored = own_copy::inspect(env, &key, stored);
        env.trees.pass_below(owners, key.partition);
        let n = env.view.bucket(&key.key.bucket).map(|bucket| bucket.n);
        let found = match (stored, n) {
            (Stored::Found(record), Some(n)) => {
                Some(Scanned { n, sum: Sum::of(env.storage, &key, &record.object) })
            }
            (Stored::Found(_) | Stored::Absent | Stored::Corrupt, _) => None,
        };
        if !env.trees.add_scanned(key, env.config.tree_depth, found) {
            // The record's partition is not being scanned; the next page seeks to a queued one.
            break;
        }
    }
    if page.last.is_none() {
        let end = Partition(env.view.partitions().count());
        env.trees.pass_below(owners, end);
    }

    if env.trees.is_complete() {
        schedule_rescan(env);
    } else {
        env.pause(Timer::Trees, PAGE_GAP_MS);
    }
}

fn schedule_rescan(env: &mut Env<'_>) {
    if env.config.tree_rescan_every_ms > 0 {
        env.set_timer(Timer::Trees, env.config.tree_rescan_every_ms);
    }
}
