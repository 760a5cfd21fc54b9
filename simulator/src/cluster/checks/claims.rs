//! Checks of claims: that a shard has caught up, that a record is repaired, or that a strict write
//! has its quorum. A false claim loses data only if further faults follow, so each claim is
//! compared with the cluster's disks and views in the step that makes it.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::NodeId,
    key::RecordKey,
    record::{Record, Stored},
    shard_of,
    view::ViewId,
};

use crate::{cluster::Cluster, host::Write};

impl Cluster {
    /// Checks that a shard which has caught up durably holds the strict writes of earlier eras
    /// (rule L3).
    pub(crate) fn check_caught_up(&self, host: usize, shard: u16) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let Some(view) = &process.shards[usize::from(shard)].view else { return Ok(()) };
        let is_claimed = |key: &&RecordKey| {
            let n = view.bucket(&key.key.bucket).map(|bucket| bucket.n);
            shard_of(key.partition, process.shards.len() as u16) == shard
                && n.is_some_and(|n| view.must_catch_up(at.id(), key.partition, n))
        };
        let is_due = |written: ViewId| written.era() < view.id().era();
        let claim = || format!("{} has caught up in {} on a disk", at.member.name, view.id());
        let mut keys = self.ledger.strict_keys().filter(is_claimed);
        keys.try_for_each(|key| self.ledger.claimed(key, at.disk.durable(key), is_due, claim))
    }

    /// Checks a record whose mark has gone (rule W1): it holds the strict writes that may have
    /// counted the damaged copy, and so many owners have left their views that no more can follow.
    pub(crate) fn check_repaired(
        &self,
        host: usize,
        key: &RecordKey,
        before: &Stored,
    ) -> Result<(), Violation> {
        let Stored::Found(Record { damaged: Some(found), .. }) = before else { return Ok(()) };
        let at = &self.hosts[host];
        let Some(view) = at.view_of(key.partition) else { return Ok(()) };
        let Some(bucket) = view.bucket(&key.key.bucket) else { return Ok(()) };
        let after = at.disk.record(key);
        let is_marked = matches!(after, Stored::Found(Record { damaged: Some(_), .. }));
        if is_marked || !view.owns(at.id(), key.partition, bucket.n) {
            return Ok(());
        }
        let name = &at.member.name;
        let claim = || format!("{name} has mended its record");
        self.ledger.claimed(key, after, |written| written <= *found, claim)?;
        let owners = view.owners(key.partition, bucket.n);
        let others = owners.iter().filter(|node| **node != at.id());
        let is_behind = |node: &&NodeId| self.adopted.get(node) <= Some(found);
        let behind = others.filter(|node| !view.names_lost(**node)).filter(is_behind).count();
        // What the damaged copy has answered before counts too, unless its node is an owner to be.
        let may_count = behind + usize::from(owners.contains(&at.id()));
        if behind == 0 || may_count < usize::from(bucket.strict_w) {
            return Ok(());
        }
        let key = &key.key;
        let why = format!("{name} has mended {key} while {behind} owners are not beyond {found}");
        Err(Violation { property: Property::QuorumsShareAView, about: None, why })
    }

    /// Checks that a quorum of each layout has come to the view in which a coordinator acknowledges
    /// a strict write (rule L2).
    pub(crate) fn check_strict_quorum(&self, host: usize, write: &Write) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let partition = write.key.partition;
        let Some(view) = at.view_of(partition) else { return Ok(()) };
        let has_come = |node: &&NodeId| self.adopted.get(node) >= Some(&view.id());
        let layouts = [Some(view.owners(partition, write.n)), view.next_owners(partition, write.n)];
        let counts = layouts.into_iter().flatten().map(|of| of.iter().filter(has_come).count());
        let Some(count) = counts.min().filter(|count| *count < usize::from(write.quorum)) else {
            return Ok(());
        };
        let name = &at.member.name;
        let key = &write.key.key;
        let view = view.id();
        let why = format!("{name} acknowledges {key} in {view}, to which {count} owners have come");
        Err(Violation { property: Property::QuorumsShareAView, about: None, why })
    }
}
