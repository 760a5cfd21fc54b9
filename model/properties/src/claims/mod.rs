//! Claims: a node's statements about its own storage, checked in the step that makes them.
//!
//! A false claim usually loses data only after further faults, which a small model may not inject.
//! These checks need no faults, because they compare the claim directly with the storage.
//!
//! | claim | required condition |
//! | --- | --- |
//! | a write or a hint is acknowledged | it is stored, and a fallback will hand it off |
//! | a record is written | it includes the earlier one, and repeats no known addition |
//! | an input is served | it is not fenced, the node is a member, and the bucket permits it |
//! | a request is forwarded | it has just come from a client |
//! | a copy, a new offer or a page of catch-up | it is exactly what is stored |
//! | a digest is acknowledged, or listed for catch-up | it is that of a stored record |
//! | a hint is settled for an owner | that owner has acknowledged the stored digest |
//! | the number of hints | it is the number of targets in the stored records |
//! | a read's response | it includes the copy that completed its quorum, and that copy's removals |
//! | a sloppy read is *degraded*, or is not | it has waited for its owners, or has R of them |
//! | a message's view, *adopted* | it is the shard's view |
//! | a view is adopted | every partition has N distinct owners, spread over the zones |
//! | a message's partition and slot | they are those that the view gives the key |
//! | *drained* | the node is not a member, and its storage is empty |
//! | *fit* in a reap round | an owner stores the listed versions, a non-owner nothing |
//! | an addition is accepted, a cancellation reaped | its id is above, or not above, the floor |
//! | a cart has too many removals, or has not | it has reached the limit, or has not |
//! | a digest | it depends on every part of its object |
//! | the pages of a backup | they hold every record, and count the corrupt ones |
//! | a promise, a vote, a view for the shards | it is on disk |
//! | a proposal, a decision | the promises or votes on a majority of disks lead to it |

mod admission;
mod backup;
mod digest;
mod members;
mod reads;
mod receipts;
mod records;
mod removals;
mod ring;
mod step;
mod votes;

use cartwheel_protocol::{
    Replica,
    id::NodeId,
    key::{Key, Partition, RecordKey},
    record::{Record, Storage, Stored},
    view::View,
};

pub use self::{
    backup::check_backup,
    digest::check_digest,
    members::{check_member_effect, stages_own_forget},
    reads::SloppyReads,
    receipts::HintReceipts,
    step::{Step, includes},
    votes::MemberStep,
};
use crate::{Property, Violation};

/// Returns the nodes to which `holder` must still hand off a record in `view` (rule H1): none if it
/// owns the key, and all owners unless the record has targets from this view.
pub fn handoff_targets(
    holder: NodeId,
    view: &View,
    key: &RecordKey,
    record: &Record,
) -> Vec<NodeId> {
    let bucket = view.bucket(&key.key.bucket);
    let Some(bucket) = bucket.filter(|bucket| !view.owns(holder, key.partition, bucket.n)) else {
        return Vec::new();
    };
    match record.hint_targets.as_ref().filter(|targets| targets.view == view.id()) {
        Some(targets) => targets.owners.to_vec(),
        None => view.all_owners(key.partition, bucket.n).collect(),
    }
}

/// Checks a shard's count of its hints against its storage, unless it is still counting (rule H2).
/// If a record `may_be_corrupted`, the count may be too high, because its targets are lost.
///
/// # Errors
/// Returns a violation if the count is wrong.
pub fn check_hint_count(
    replica: &Replica,
    view: &View,
    storage: &impl Storage,
    may_be_corrupted: bool,
) -> Result<(), Violation> {
    let node = replica.id();
    if replica.is_counting_hints() || !view.lists(node) {
        return Ok(());
    }
    let records = view.partitions().iter().flat_map(|of| records_after(storage, of, None));
    let targets = |(key, stored)| match stored {
        Stored::Found(record) => handoff_targets(node, view, &key, &record).len(),
        Stored::Absent | Stored::Corrupt => 0,
    };
    let stored: usize = records.map(targets).sum();
    let counted = replica.hints();
    let is_true = counted == stored || (may_be_corrupted && counted > stored);
    require(is_true, Property::ResponsesMatchStorage, || {
        format!("{node} counts {counted} hints, and stores {stored}")
    })
}

/// Returns a violation of `property` unless `holds` is true. `why` builds the message.
fn require(holds: bool, property: Property, why: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { property, about: None, why: why() }) }
}

/// The records of a partition after a key, or all of them, read lazily.
fn records_after(
    storage: &impl Storage,
    partition: Partition,
    after: Option<&Key>,
) -> impl Iterator<Item = (RecordKey, Stored)> {
    const BATCH: usize = 16;
    let mut after = after.map(|key| RecordKey { partition, key: key.clone() });
    let batches = std::iter::from_fn(move || {
        let from = after.clone().unwrap_or_else(|| RecordKey::start_of(partition));
        let mut batch = storage.scan(&from, Some(Partition(partition.0 + 1)), BATCH);
        batch.retain(|(key, _)| Some(key) != after.as_ref());
        after = Some(batch.last()?.0.clone());
        Some(batch)
    });
    batches.flatten()
}
