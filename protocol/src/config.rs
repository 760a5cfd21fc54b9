//! Configuration of a replica: time-outs, page sizes and limits.

use crate::{bucket::Bucket, id::ClusterId, requests::limits::MAX_SIBLINGS, rules::Rules};

/// What varies between replicas and is fixed while one runs.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Config {
    /// The cluster, for contexts.
    pub cluster: ClusterId,
    /// Silence of an owner after which a fallback is asked, in milliseconds.
    pub fallback_after_ms: u32,
    /// Number of times that this doubles between the retransmissions of one request. Without
    /// backoff, the retransmissions to a slow node keep it from catching up.
    pub retransmit_doublings: u8,
    /// Whether fallbacks stand in for owners. Without them only owners fill slots and coordinate
    /// writes, no hints arise, and a write fails where too few owners answer: for campaigns in
    /// which only repair may bring the owners together.
    pub fallbacks: bool,
    /// The fallback that is asked first, by its place among those of the partition: which of them
    /// holds a slot must not matter.
    pub first_fallback: usize,
    /// One of so many reads asks all owners at once, so that read repair reaches each of them. The
    /// others ask as many as they need, and the rest when an answer is late or differs. With 1, as
    /// in the paper, every read asks all; with 0 none does.
    pub read_all_one_in: usize,
    /// The longest time-out of a request, in milliseconds; a longer one is cut to this.
    pub max_timeout_ms: u32,
    /// Entries of a version vector that a coordinator leaves, as the paper truncates its clocks
    /// (§4.4); `None`, the default, keeps all. Truncation can bring back replaced values: see
    /// `Object::truncated`.
    pub clock_entries: Option<usize>,
    /// Pause between two passes over the hints, in milliseconds.
    pub handoff_every_ms: u32,
    /// Records that a pass over hints, or the search for damage, reads in one step.
    pub handoff_page: usize,
    /// Records in a page of a backup; the page ends sooner if they are large.
    pub backup_page: usize,
    /// Bytes of objects at which a page of any background work ends, however few records it has.
    /// The record that reaches the limit is the page's last one.
    pub page_bytes: usize,
    /// Partitions of a shard that catch up at the same time.
    pub catch_up_parallel: usize,
    /// The place in the preference list of the owner that is asked first when a partition is caught
    /// up: which of them hold a write must not matter.
    pub first_source: usize,
    /// Silence of the sources of catching up after which other sources are asked, in milliseconds.
    pub catch_up_retry_ms: u32,
    /// Rate limit of each kind of background transfer (catching up, handing off), in bytes a
    /// second.
    pub move_bytes_per_s: u32,
    /// Pause between two batches of exchanges of trees, and between two pages of one exchange, in
    /// milliseconds. 0 turns anti-entropy off: there are no trees then.
    pub anti_entropy_every_ms: u32,
    /// Roots that are compared at the same time.
    pub anti_entropy_batch: usize,
    /// Pause after every tree was compared with every partner, in milliseconds.
    pub anti_entropy_rest_ms: u32,
    /// Silence of a partner after which an exchange is given up, in milliseconds.
    pub anti_entropy_timeout_ms: u32,
    /// Number of times that this doubles while a partner is late with a page of objects: they may
    /// be large, and who asks again from the beginning would never get them.
    pub anti_entropy_doublings: u8,
    /// Levels of a tree below its root, each node with 16 children: 0 to
    /// [`crate::MAX_TREE_DEPTH`]. Nodes may differ in it.
    pub tree_depth: u8,
    /// Records that are read in one step when trees are built and when keys are compared.
    pub tree_page: usize,
    /// Time after which the next partition's trees are built again, although all are complete, in
    /// milliseconds: a disk may have lost something silently. 0 for never.
    pub tree_rescan_every_ms: u32,
    /// Damaged records of a shard that other owners are asked about at the same time.
    pub repair_parallel: usize,
    /// Time after which the next damaged records are asked about, or the same again, in
    /// milliseconds.
    pub repair_retry_ms: u32,
    /// Marks of damaged records that a shard remembers, besides those whose loss is to be accepted.
    /// The others are found again in later searches.
    pub max_marks: usize,
    /// Losses that a shard may be asked to accept at the same time; more requests are refused as
    /// overloaded.
    pub max_loss_requests: usize,
    /// Siblings that a register may have and still take a put that resolves none of them. Clients
    /// are told the default.
    pub max_siblings: usize,
    /// Live additions that a cart may have and still take another one.
    pub max_cart_entries: usize,
    /// Objects that one reap round names at most.
    pub reap_page: usize,
    /// Number of rounds after which a page that came to nothing is given up.
    pub reap_tries: u8,
    /// Number of times that a view or a verdict is asked for before a round is given up.
    pub reap_waits: u8,
    /// Time after which the view of a reap round, or a verdict, is asked for again, in
    /// milliseconds.
    pub reap_retry_ms: u32,
    /// Requests that may wait for their reply; more are refused as overloaded.
    pub max_pending: usize,
    /// Requests that may go on after their reply, until all owners have answered or their time-out
    /// (paper §4.5); beyond that the oldest ends early. This bounds memory and refuses nobody: an
    /// acknowledged write is durable on its quorum, and read repair brings it to the other owners.
    pub max_replied: usize,
    /// Bytes of the objects that requests may hold, those of reads counted twice, because the
    /// answer is as large again. Where they hold more than half as much, those that go on after
    /// their reply end early, the oldest first; where those that wait for theirs hold as much, more
    /// are refused as overloaded.
    pub max_object_bytes: usize,
    /// Size in bytes from which an object is *large*: who has some of its entries is sent the
    /// others alone.
    pub large_object_bytes: usize,
    /// Rate at which nodes are expected to read, send and store objects at least, in bytes a
    /// second: the larger a request's object, the longer an owner may be silent.
    pub object_bytes_per_s: u32,
    /// Which rules hold.
    pub rules: Rules,
}

impl Config {
    /// Numbers to start from, for a cluster on one site.
    pub fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            fallback_after_ms: 50,
            retransmit_doublings: 4,
            fallbacks: true,
            first_fallback: 0,
            read_all_one_in: 1,
            max_timeout_ms: 10_000,
            clock_entries: None,
            handoff_every_ms: 500,
            handoff_page: 64,
            backup_page: 256,
            page_bytes: 256 << 10,
            catch_up_parallel: 8,
            first_source: 0,
            catch_up_retry_ms: 500,
            move_bytes_per_s: 64 << 20,
            anti_entropy_every_ms: 5,
            anti_entropy_batch: 64,
            anti_entropy_rest_ms: 2_000,
            anti_entropy_timeout_ms: 1_000,
            anti_entropy_doublings: 6,
            tree_depth: 2,
            tree_page: 64,
            tree_rescan_every_ms: 60_000,
            repair_parallel: 64,
            repair_retry_ms: 500,
            max_marks: 4_096,
            max_loss_requests: 64,
            max_siblings: MAX_SIBLINGS,
            max_cart_entries: Bucket::MAX_CART_ENTRIES,
            reap_page: 64,
            reap_tries: 4,
            reap_waits: 10,
            reap_retry_ms: 500,
            max_pending: 4_096,
            max_replied: 4_096,
            max_object_bytes: 128 << 20,
            large_object_bytes: 64 << 10,
            object_bytes_per_s: 16 << 20,
            rules: Rules::sound(),
        }
    }

    /// A limit by its name: the field's, with hyphens. Small ones make small worlds show what needs
    /// many records otherwise.
    pub fn limit_mut(&mut self, name: &str) -> Option<&mut usize> {
        match name {
            "handoff-page" => Some(&mut self.handoff_page),
            "first-source" => Some(&mut self.first_source),
            "first-fallback" => Some(&mut self.first_fallback),
            "read-all-one-in" => Some(&mut self.read_all_one_in),
            "max-siblings" => Some(&mut self.max_siblings),
            "max-cart-entries" => Some(&mut self.max_cart_entries),
            "max-loss-requests" => Some(&mut self.max_loss_requests),
            "tree-page" => Some(&mut self.tree_page),
            "reap-page" => Some(&mut self.reap_page),
            "page-bytes" => Some(&mut self.page_bytes),
            "max-marks" => Some(&mut self.max_marks),
            "repair-parallel" => Some(&mut self.repair_parallel),
            "max-pending" => Some(&mut self.max_pending),
            "max-replied" => Some(&mut self.max_replied),
            "max-object-bytes" => Some(&mut self.max_object_bytes),
            "large-object-bytes" => Some(&mut self.large_object_bytes),
            _ => None,
        }
    }
}
