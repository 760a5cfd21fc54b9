//! The cost of background work (rules H2 and H4): copies sent against copies needed, and the disk
//! reads for hints that cannot be delivered.
//!
//! Replicas of a hot key differ all the time, so no number of copies is right for it. The check
//! therefore writes *cold values*, each once. A copy of one is *needed* if it changes its
//! receiver's disk. Copies count on delivery, so lost ones cost nothing. Neither do those of a
//! stale message: a node retransmits into a partition, and all attempts arrive when it heals. Every
//! fault also excuses a few pages of redundant copies, up to a multiple of the need.

use std::collections::BTreeSet;

use cartwheel_properties::{Property, Share, Violation};
use cartwheel_protocol::{
    FreeSpace, Message, ReplicationPath,
    id::{NodeId, PutId},
    object::{Entry, Object},
    view::ViewId,
};

use super::{Checks, object_of};
use crate::{
    cluster::{
        Counts,
        inputs::neighbours::{COLD_VALUE_BYTES, FIRST_COLD_ID},
    },
    event::Envelope,
};

/// The age from which a value's copies count. Until then, they may race with its replication.
const COLD_AFTER_US: u64 = 1_000_000;
/// On a congested network, that age grows by the longest queueing delay of this many hops: the
/// forwarded request, its replication, a digest and the copy.
const RACING_HOPS: u64 = 4;
/// The copies that may be delivered per needed one. With so few partitions, a hint holder and
/// anti-entropy often send the same page at once. The tests have tighter limits.
const MAX_COPIES: u64 = 2;
/// One in this many needed copies may be handed off again by the same node.
const REPEATS_ONE_IN: u64 = 10;
/// The pages per shard that a fault excuses.
const PAGES_PER_FAULT: u64 = 2;
/// The most copies that faults excuse per needed one, however many faults there are.
const MAX_EXCUSED: u64 = 4;
/// A run counts as judged if it is allowed at most this many copies per needed one.
const MAX_JUDGED: u64 = 10;
/// The handoffs that are excused for each holder, which sends a few hints with their offer.
const EAGER_HINTS: u64 = 16;

/// The counts of the whole run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    delivered: u64,
    needed: u64,
    /// The sender, receiver and value of each handoff, and the number of repetitions.
    handed_off: BTreeSet<(NodeId, usize, PutId)>,
    repeated: u64,
    /// The newest view. Each one interrupts transfers, and so counts as a fault.
    view: Option<ViewId>,
    /// The views, crashes, pauses, slow fsyncs and link faults. Other faults are in `Counts`.
    pub(crate) faults: u64,
    /// Whether the message that is being delivered is stale.
    pub(crate) is_delivering_stale: bool,
    /// The longest time that a message has waited for a link's bandwidth.
    pub(crate) longest_queue_us: u64,
    /// The disk reads on the timers of hinted handoff.
    pub(crate) handoff_reads: u64,
    /// The steps that wrote a record.
    pub(crate) writing_steps: u64,
}

impl Transfers {
    /// Returns the id of the object's value, if that is a cold value and old enough to count.
    fn cold_id(&self, object: &Object, now_us: u64) -> Option<PutId> {
        let [(_, Entry::Value(value))] = object.entries() else { return None };
        let written_us = (value.put_id.0 ^ FIRST_COLD_ID) >> 64;
        let min_age_us = COLD_AFTER_US + RACING_HOPS * self.longest_queue_us;
        (written_us + u128::from(min_age_us) <= now_us.into()).then_some(value.put_id)
    }

    /// Returns whether a message that is being sent has copies that a stale one asked for.
    pub(crate) fn answers_stale_message(&self, envelope: &Envelope, to: NodeId) -> bool {
        self.is_delivering_stale
            && matches!(envelope, Envelope::Shard(message) if message.copies(to).is_some())
    }

    pub(crate) fn note_view(&mut self, view: ViewId) {
        if self.view < Some(view) {
            self.faults += u64::from(self.view.replace(view).is_some());
        }
    }
}

impl Checks<'_> {
    /// Counts the cold values that a message delivers in the background to a host with disk space,
    /// and returns whether there are any.
    pub(crate) fn count_cold_copies(&mut self, from: NodeId, to: usize, message: &Message) -> bool {
        let at = &self.hosts[to];
        if self.settings.cold_values_per_s == 0 || at.space != FreeSpace::Ample {
            return false;
        }
        let Some((path, objects)) = message.copies(at.id()) else { return false };
        if matches!(path, ReplicationPath::Replicated | ReplicationPath::Hinted) {
            return false;
        }
        // A holder whose disk hangs cannot adopt the owners' view, so no receipt ends its handoff.
        let is_hung = self.host_of(from).is_some_and(|host| self.hosts[host].is_hung);
        let transfers = &mut self.ghost.transfers;
        // A handoff is retransmitted without its objects, so a delay does not multiply them.
        let is_stale = transfers.is_delivering_stale && path != ReplicationPath::HandedOff;
        let is_excused = is_hung || is_stale;
        let ids = objects.into_iter().filter_map(|object| transfers.cold_id(object, self.now_us));
        let ids: Vec<PutId> = ids.collect();
        for id in ids.iter().filter(|_| !is_excused) {
            transfers.delivered += 1;
            if path == ReplicationPath::HandedOff && !transfers.handed_off.insert((from, to, *id)) {
                transfers.repeated += 1;
            }
        }
        !ids.is_empty()
    }

    /// Counts the cold values that were new to a host in its last step.
    pub(crate) fn count_needed_copies(&mut self, host: usize) {
        let new = self.hosts[host].disk.written().filter(|(_, old, _)| object_of(old).is_none());
        let needed = new.filter_map(|(_, _, stored)| {
            self.ghost.transfers.cold_id(object_of(stored)?, self.now_us)
        });
        self.ghost.transfers.needed += needed.count() as u64;
    }

    /// Returns the number of redundant copies that the faults so far excuse.
    fn excused_copies(&self) -> u64 {
        let Transfers { needed, faults, .. } = self.ghost.transfers;
        let Counts { lost, duplicated, late, blocked, targeted_faults, .. } = *self.counts;
        let faults = faults + lost + duplicated + late + blocked + targeted_faults;
        let page = self.settings.core.page_bytes.div_ceil(COLD_VALUE_BYTES) as u64;
        let pages = (1 + faults) * PAGES_PER_FAULT * u64::from(self.settings.shards);
        let holders: Vec<NodeId> =
            self.ghost.transfers.handed_off.iter().map(|sent| sent.0).collect();
        let by_holder = holders.chunk_by(NodeId::eq).map(|sent| EAGER_HINTS.min(sent.len() as u64));
        let eager = by_holder.sum::<u64>().max(EAGER_HINTS);
        eager + (pages * page).min(MAX_EXCUSED * (needed + EAGER_HINTS))
    }

    /// Returns this run if it has needed copies. It is judged if it is allowed few others.
    pub(super) fn judged_transfers(&self) -> Share {
        let needed = self.ghost.transfers.needed;
        let is_judged = MAX_COPIES * needed + self.excused_copies() <= MAX_JUDGED * needed;
        (needed > 0).then_some(is_judged).into_iter().collect()
    }

    /// Checks the copies that were delivered so far against those that were needed.
    pub(super) fn check_transfers(&self) -> Result<(), Violation> {
        let Transfers { delivered, needed, repeated, .. } = self.ghost.transfers;
        let excused = self.excused_copies();
        let what = if delivered > MAX_COPIES * needed + excused {
            format!("background transfers delivered {delivered} copies of cold values")
        } else if repeated > needed / REPEATS_ONE_IN + excused {
            format!("nodes repeated {repeated} handoffs of cold values that had arrived")
        } else {
            return Ok(());
        };
        let why = format!("{what}; {needed} were needed, and faults excuse {excused}");
        Err(Violation { property: Property::TransfersSendWhatIsNeeded, about: None, why })
    }
}
