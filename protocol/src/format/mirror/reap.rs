//! Pages of reap rounds, and the trace that rounds leave behind.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    format::{
        DecodeError,
        mirror::{
            key::{self, Key},
            primitive::{Id128, Random64, ascending},
            view_id::{ViewId, into_view_id, view_id},
        },
    },
    id::{AddId, Incarnation},
    key::Partition,
    layout::reap_page::{
        Goes as LiveGoes, ReapPage, Reapable as LiveReapable, Reaped as LiveReaped,
    },
    versions::{object::Digest, version::Actor},
};

#[derive(Deserialize, Serialize)]
pub(super) struct Page<'a> {
    partition: u32,
    #[serde(borrow)]
    items: Vec<Reapable<'a>>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Reapable<'a> {
    #[serde(borrow)]
    key: Key<'a>,
    digest: Id128,
    goes: Goes,
}

#[derive(Deserialize, Serialize)]
enum Goes {
    Whole,
    Spent(Vec<(Random64, u64)>),
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Reaped {
    fence: Option<ViewId>,
    floor: Option<Id128>,
}

pub(super) fn page(page: &ReapPage) -> Page<'_> {
    Page { partition: page.partition.0, items: items(&page.items) }
}

pub(super) fn into_page(page: &Page<'_>) -> Result<ReapPage, DecodeError> {
    let items = into_items(&page.items)?;
    Ok(ReapPage { partition: Partition(page.partition), items })
}

/// Items are encoded in the order of buckets and names, as in the views that stores have saved.
pub(super) fn items(items: &[LiveReapable]) -> Vec<Reapable<'_>> {
    let mut items: Vec<&LiveReapable> = items.iter().collect();
    items.sort_unstable_by_key(|item| (&item.key.bucket, &item.key.name));
    items.into_iter().map(reapable).collect()
}

pub(super) fn into_items(items: &[Reapable<'_>]) -> Result<Arc<[LiveReapable]>, DecodeError> {
    let live = items.iter().map(|item| {
        let key = key::into_key(&item.key)?;
        let digest = Digest(item.digest.0);
        Ok(LiveReapable { key, digest, goes: into_goes(&item.goes)? })
    });
    let why = "the keys of a reap round are not in ascending order";
    let live: Vec<LiveReapable> = live.collect::<Result<_, DecodeError>>()?;
    let mut live = ascending(live, |item| (item.key.bucket.clone(), item.key.name.clone()), why)?;
    live.sort_unstable();
    Ok(live.into())
}

fn reapable(item: &LiveReapable) -> Reapable<'_> {
    Reapable { key: key::key(&item.key), digest: Id128(item.digest.0), goes: goes(&item.goes) }
}

fn goes(goes: &LiveGoes) -> Goes {
    match goes {
        LiveGoes::Whole => Goes::Whole,
        LiveGoes::Spent(actors) => {
            let actors = actors.iter().map(|actor| (Random64(actor.incarnation.0), actor.n));
            Goes::Spent(actors.collect())
        }
    }
}

fn into_goes(goes: &Goes) -> Result<LiveGoes, DecodeError> {
    let Goes::Spent(actors) = goes else { return Ok(LiveGoes::Whole) };
    let actors = actors.iter().map(|(run, n)| Actor { incarnation: Incarnation(run.0), n: *n });
    let why = "the actors of a reap round are not in ascending order";
    Ok(LiveGoes::Spent(ascending(actors.collect(), |actor: &Actor| *actor, why)?.into()))
}

pub(super) fn reaped(reaped: LiveReaped) -> Reaped {
    Reaped { fence: reaped.fence.map(view_id), floor: floor(reaped.floor) }
}

pub(super) fn into_reaped(reaped: Reaped) -> LiveReaped {
    let fence = reaped.fence.map(into_view_id);
    LiveReaped { fence, floor: into_floor(reaped.floor) }
}

pub(super) fn floor(floor: Option<AddId>) -> Option<Id128> {
    floor.map(|floor| Id128(floor.0))
}

pub(super) fn into_floor(floor: Option<Id128>) -> Option<AddId> {
    floor.map(|floor| AddId(floor.0))
}

/// The approximate size of a page's keys, in bytes.
pub(super) fn items_size_hint(items: &[LiveReapable]) -> usize {
    let actors = |item: &LiveReapable| match &item.goes {
        LiveGoes::Whole => 0,
        LiveGoes::Spent(actors) => 16 * actors.len(),
    };
    items.iter().map(|item| 40 + item.key.name.len() + actors(item)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::mirror::samples;

    #[test]
    fn a_page_that_was_saved_in_the_order_of_names_is_read() {
        let mut live = ["a", "b", "c", "d", "e"].map(|name| LiveReapable {
            key: samples::key("default", name),
            digest: Digest(1),
            goes: LiveGoes::Whole,
        });
        assert!(!live.is_sorted(), "the two orders differ");
        let read = into_items(&live.each_ref().map(reapable));
        live.sort_unstable();
        assert_eq!(read.as_deref(), Ok(&live[..]));
    }
}
