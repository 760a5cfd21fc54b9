//! Checks of claims, such as acknowledgements, backup pages, and reports that a shard has caught up
//! or drained. A false claim loses data only if further faults follow, so each claim is compared
//! with the cluster's disks and views in the step that makes it.

use cartwheel_properties::{
    Property, Violation,
    claims::{Step, check_backup, check_digest},
};
use cartwheel_protocol::{
    Compared, CopyQuery, Effect, Input, Replica, Report,
    id::NodeId,
    key::RecordKey,
    object::Object,
    record::{Record, Stored},
    shard_of,
    view::ViewId,
};

use super::{Checks, ghost::ShardGhost, object_of, replies::Write};

/// One in this many writing steps also checks the record's digest and its backup pages.
const AUDIT_ONE_IN: u64 = 64;

impl Checks<'_> {
    /// Checks the claims of a shard's last step against its storage, and periodically checks its
    /// backup pages (rule I5) and digests too.
    pub(crate) fn check_step(
        &mut self,
        host: usize,
        shard: u16,
        replica: &Replica,
        input: &Input,
        effects: &[Effect],
    ) {
        if self.ghost.skips_claims {
            return;
        }

        let at = &self.hosts[host];
        let node = at.id();
        let Some(process) = &at.process else { return };
        let shards = process.shards.len() as u16;
        let view = &process.shards[usize::from(shard)].view;
        let ShardGhost { time, reads, receipts, .. } = self.ghost.shard_mut(host, shard);
        reads.note_input(view.as_deref(), input);
        let Some(view) = view else { return };

        let written = at.disk.written().map(|(key, before, _)| (key.clone(), before.clone()));
        let mut written: Vec<(RecordKey, Stored)> = written.collect();
        written.reverse();
        let is_audit_due = at.disk.step().is_multiple_of(AUDIT_ONE_IN);
        let storage = &at.disk.of_shard(shard, shards);
        let durable = &|key: &RecordKey| at.disk.durable(key).clone();
        let step = Step {
            node,
            view,
            time: *time,
            config: replica.config(),
            input,
            effects,
            written: &written,
            storage,
            durable,
        };
        let mut checked = step.check();

        if let Some((key, _)) = written.first().filter(|_| is_audit_due) {
            let read = |query: &CopyQuery| replica.copies(storage, query).expect("it has a view");
            checked = checked.and_then(|()| check_backup(node, view, storage, key.partition, read));
            if let Stored::Found(Record { object, .. }) = at.disk.record(key) {
                checked = checked.and_then(|()| check_digest(&key.key, object, Object::digest));
            }
        }

        let checked = checked.and(reads.check(node, view, storage, effects).map(drop));
        let settled = receipts.check(node, view, input, effects, &written, storage);
        let checked = checked.and(settled.map(drop));
        let checked = checked.and(self.check_equal_pairs(host, shard, replica, input, effects));
        self.record_violation(checked);
    }

    /// Checks that anti-entropy skips no more pairs of trees than it has found equal in this view
    /// and not written since. Its rechecks would hide a wrongly skipped pair, by repairing it late.
    fn check_equal_pairs(
        &mut self,
        host: usize,
        shard: u16,
        replica: &Replica,
        input: &Input,
        effects: &[Effect],
    ) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let view = &process.shards[usize::from(shard)].view;
        let equal = &mut self.ghost.shard_mut(host, shard).equal;

        for (key, before, after) in at.disk.written() {
            let bucket = view.as_ref().and_then(|view| view.bucket(&key.key.bucket));
            if let Some(bucket) = bucket.filter(|_| object_of(before) != object_of(after)) {
                equal.retain(|(tree, _)| tree.partition != key.partition || tree.n != bucket.n);
            }
        }

        for effect in effects {
            let Effect::Report(report) = effect else { continue };
            if let Report::Compared { tree, with, outcome: Compared::Equal } = report {
                equal.insert((*tree, *with));
            } else if let Report::Adopted(_) = report {
                equal.clear();
            }
        }

        if replica.equal_exchanges() <= equal.len() {
            return Ok(());
        }
        let why = format!(
            "{} counts {} pairs of trees as equal, but only {} are known to be, after {input}",
            at.member.name,
            replica.equal_exchanges(),
            equal.len()
        );
        Err(Violation { property: Property::ResponsesMatchStorage, about: None, why })
    }

    /// Checks that a node which asks to be forgotten stores nothing, in any shard (rule H3).
    pub(crate) fn check_drained(&self, host: usize) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some((key, stored)) = at.disk.records().first_key_value() else { return Ok(()) };
        let name = &at.member.name;
        let why = format!("{name} asks to be forgotten, and still stores {} {stored}", key.key);
        Err(Violation { property: Property::DrainedNodesAreEmpty, about: None, why })
    }

    /// Checks that a shard that reports it has caught up durably stores the strict writes of
    /// earlier epochs (rule L3).
    pub(crate) fn check_caught_up(&self, host: usize, shard: u16) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let Some(view) = &process.shards[usize::from(shard)].view else { return Ok(()) };
        let is_claimed = |key: &&RecordKey| {
            let n = view.bucket(&key.key.bucket).map(|bucket| bucket.n);
            shard_of(key.partition, process.shards.len() as u16) == shard
                && n.is_some_and(|n| view.must_catch_up(at.id(), key.partition, n))
        };
        let is_due = |written: ViewId| written.epoch() < view.id().epoch();
        let claim = || format!("{} has caught up in {} on a disk", at.member.name, view.id());
        let mut keys = self.ghost.ledger.strict_keys().filter(is_claimed);
        keys.try_for_each(|key| self.ghost.ledger.claimed(key, at.disk.durable(key), is_due, claim))
    }

    /// Checks a record whose corruption mark was just cleared (rule W1). It must include every
    /// strict write that may have counted the corrupt copy, and enough owners must be in a newer
    /// view that no further such write can reach its quorum.
    pub(crate) fn check_repaired(
        &self,
        host: usize,
        key: &RecordKey,
        before: &Stored,
    ) -> Result<(), Violation> {
        let Stored::Found(Record { corrupt: Some(found), .. }) = before else { return Ok(()) };
        let at = &self.hosts[host];
        let Some(view) = at.view_of(key.partition) else { return Ok(()) };
        let Some(bucket) = view.bucket(&key.key.bucket) else { return Ok(()) };
        let after = at.disk.record(key);
        let is_marked = matches!(after, Stored::Found(Record { corrupt: Some(_), .. }));
        if is_marked || !view.owns(at.id(), key.partition, bucket.n) {
            return Ok(());
        }
        let name = &at.member.name;
        let claim = || format!("{name} has recovered its record");
        self.ghost.ledger.claimed(key, after, |written| written <= *found, claim)?;
        let owners = view.owners(key.partition, bucket.n);
        let others = owners.iter().filter(|node| **node != at.id());
        let is_behind = |node: &&NodeId| self.ghost.adopted.get(node) <= Some(found);
        let behind = others.filter(|node| !view.is_declared_lost(**node)).filter(is_behind).count();
        // An earlier acknowledgement from the corrupt replica may count too, unless its node is an
        // owner only in the next layout.
        let may_count = behind + usize::from(owners.contains(&at.id()));
        if behind == 0 || may_count < usize::from(bucket.strict_w) {
            return Ok(());
        }
        let key = &key.key;
        let why = format!("{name} repaired {key} while {behind} owners are in {found} or older");
        Err(Violation { property: Property::QuorumsShareAView, about: None, why })
    }

    /// Checks that a quorum of each layout has adopted the view in which a coordinator acknowledges
    /// a strict write (rule L2).
    pub(super) fn check_strict_quorum(&self, host: usize, write: &Write) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let partition = write.key.partition;
        let Some(view) = at.view_of(partition) else { return Ok(()) };
        let has_adopted = |node: &&NodeId| self.ghost.adopted.get(node) >= Some(&view.id());
        let layouts = [Some(view.owners(partition, write.n)), view.next_owners(partition, write.n)];
        let counts = layouts.into_iter().flatten().map(|of| of.iter().filter(has_adopted).count());
        let Some(count) = counts.min().filter(|count| *count < usize::from(write.quorum)) else {
            return Ok(());
        };
        let name = &at.member.name;
        let key = &write.key.key;
        let view = view.id();
        let why = format!("{name} acknowledged {key} in {view}, adopted by only {count} owners");
        Err(Violation { property: Property::QuorumsShareAView, about: None, why })
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::key::Partition;

    use super::*;
    use crate::{Cluster, Settings};

    #[test]
    fn a_pair_that_was_not_found_equal_must_not_be_skipped() {
        let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
        cluster.run_until(5_000_000);
        assert_eq!(cluster.violation(), None);
        cluster.ghost.shard_mut(0, 0).equal.pop_first();
        cluster.run_until(6_000_000);
        assert_eq!(
            cluster.violation().map(|of| of.property),
            Some(Property::ResponsesMatchStorage)
        );
    }

    #[test]
    fn a_node_has_not_drained_while_any_shard_stores_a_record() {
        let settings = Settings { shards: 2, ..Settings::new(1, 3) };
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        assert_eq!(cluster.checks().check_drained(0), Ok(()));
        let key = RecordKey::start_of(Partition(1));
        cluster.hosts[0].disk.overwrite(&key, Stored::Found(Record::default()));
        let violation =
            cluster.checks().check_drained(0).expect_err("the second shard stores a record");
        assert_eq!(violation.property, Property::DrainedNodesAreEmpty);
    }
}
