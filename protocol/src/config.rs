//! Configuration of a replica: timeouts, page sizes and limits.

use serde::{Deserialize, Serialize};

use crate::{
    bucket::Bucket,
    id::ClusterId,
    limits::{MAX_REMOVALS, MAX_SIBLINGS},
};

/// A replica's settings, which are immutable while it runs.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Config {
    /// The id of the cluster, to which contexts are bound.
    pub cluster: ClusterId,
    /// Minimum time to wait for an owner's response before trying a fallback, in milliseconds. The
    /// wait grows with the measured [latency](crate::latency).
    pub fallback_after_ms: u32,
    /// Maximum exponent of the retransmission backoff of requests and offers. Without backoff,
    /// retransmissions to a slow node keep it from catching up.
    ///
    /// It is also the number of requests for an object that a shard ignores after sending it,
    /// because they may answer earlier retransmissions of its offer. If those and the object were
    /// lost, transfers to that peer pause for one timeout more than that number: with the defaults,
    /// for up to five timeouts, or 40 seconds.
    pub retransmit_doublings: u8,
    /// Whether sloppy quorums are enabled. If not, only owners fill slots and coordinate writes, so
    /// writes create no hints and fail if too few owners respond. Campaigns disable them to test
    /// convergence by repair alone.
    pub fallbacks: bool,
    /// Whether hints are delivered. If not, fallbacks still store them, and keep them. Only tests
    /// disable this.
    pub hinted_handoff: bool,
    /// Whether a read updates the stale owners that it finds. Only tests disable this.
    pub read_repair: bool,
    /// Index of the first fallback to try. Tests vary it, because correctness must not depend on
    /// the choice.
    pub first_fallback: usize,
    /// One in this many reads queries all owners immediately, so that read repair reaches each of
    /// them. Other reads query only a quorum, and the remaining owners after a timeout or a
    /// mismatch. With 1, every read queries all owners, as in the paper; with 0, none is forced to.
    pub read_all_one_in: usize,
    /// Upper bound to which request timeouts are clamped, in milliseconds.
    pub max_timeout_ms: u32,
    /// Number of entries to which a coordinator truncates version vectors, as in the paper (§4.4).
    /// The default, `None`, disables truncation, because it can resurrect overwritten values: see
    /// `Object::truncated`.
    pub clock_entries: Option<usize>,
    /// Interval at which hinted handoff looks for hints to deliver, in milliseconds.
    pub handoff_every_ms: u32,
    /// Number of records that hinted handoff, catch-up or the corruption scan reads per step.
    pub handoff_page: usize,
    /// Total size up to which fresh hints are sent without offering their digests first, in bytes.
    pub eager_bytes: usize,
    /// Maximum number of records in a backup page.
    pub backup_page: usize,
    /// Size limit of a page of background work, in bytes. The record that reaches the limit is
    /// still included. It also limits the offers that await a peer's receipt.
    pub page_bytes: usize,
    /// Number of partitions that a shard catches up on concurrently.
    pub catch_up_parallel: usize,
    /// Preference-list index of the first owner to catch up from. Tests vary it, because
    /// correctness must not depend on the choice.
    pub first_source: usize,
    /// Initial timeout of catch-up's pages, of offers and of a barrier's batch, in milliseconds.
    pub transfer_timeout_ms: u32,
    /// Rate limit for each of catch-up and hinted handoff, in bytes per second.
    pub move_bytes_per_s: u32,
    /// Pause between batches of anti-entropy exchanges, and between the pages of one exchange, in
    /// milliseconds. 0 disables anti-entropy and Merkle trees.
    pub anti_entropy_every_ms: u32,
    /// Number of Merkle roots that are compared concurrently, and of a barrier's tasks per batch.
    pub anti_entropy_batch: usize,
    /// Pause between two rotations over all trees and partners, in milliseconds.
    pub anti_entropy_rest_ms: u32,
    /// Period in which a tree that is being written is compared only once, in milliseconds. The
    /// default leaves half of a minute for the rotation. With 0, every rotation compares it.
    pub anti_entropy_busy_ms: u32,
    /// Whether equal trees are remembered, and skipped until they change. Only the largest
    /// preset with trees and some saved scenarios disable this.
    pub anti_entropy_skips_equal: bool,
    /// Timeout for a partner's response in an anti-entropy exchange, in milliseconds.
    pub anti_entropy_timeout_ms: u32,
    /// Maximum number of times that the timeout of anti-entropy or catch-up doubles while a page of
    /// objects is overdue. With a fixed timeout, a slow link could be asked for it forever.
    pub page_doublings: u8,
    /// Depth of the Merkle trees, whose fan-out is 16: 0 to [`crate::MAX_TREE_DEPTH`]. Nodes may
    /// use different depths.
    pub tree_depth: u8,
    /// Number of records read per step when building trees or comparing keys.
    pub tree_page: usize,
    /// Interval at which the next partition's trees are rebuilt to detect silent data loss, in
    /// milliseconds. 0 disables these rebuilds.
    pub tree_rescan_every_ms: u32,
    /// Number of corrupt records that a shard repairs concurrently.
    pub repair_parallel: usize,
    /// Interval between attempts to repair corrupt records, in milliseconds.
    pub repair_retry_ms: u32,
    /// Maximum number of corruption marks that a shard tracks in memory, excluding those with a
    /// pending accept-loss request. Later scans find the rest.
    pub max_marks: usize,
    /// Maximum number of concurrent accept-loss requests per shard; more are refused as overloaded.
    pub max_loss_requests: usize,
    /// Number of siblings at which a register refuses puts that resolve none of them. The error
    /// message always quotes the default.
    pub max_siblings: usize,
    /// Maximum number of live additions to which a client may grow a cart.
    pub max_cart_entries: usize,
    /// Number of unreaped removals at which a cart refuses new additions. Above twice as many, it
    /// also refuses to cancel unknown ids. The refusal always quotes the default.
    pub max_removals: usize,
    /// Maximum number of objects in one reap round.
    pub reap_page: usize,
    /// Number of failed reap rounds after which the rest of a page is skipped. Isolating one key
    /// of a full page takes up to eight.
    pub reap_tries: u8,
    /// Number of retry intervals that a reap run waits for a view bump, a verdict or a suspected
    /// node before it ends.
    pub reap_waits: u8,
    /// Retry interval for a reap round's view bump and verdicts, in milliseconds.
    pub reap_retry_ms: u32,
    /// Maximum number of requests that await their reply; more are refused as overloaded.
    pub max_pending: usize,
    /// Maximum number of requests that continue after their reply, until all owners respond or they
    /// time out (paper §4.5). Beyond it, the oldest is ended early. This bounds memory without
    /// refusing requests: an acknowledged write is durable on a quorum, and read repair delivers it
    /// to the other owners.
    pub max_replied: usize,
    /// Memory budget for the objects of in-flight requests, in bytes. Reads count twice, to include
    /// the response. Above half the budget, requests that have already replied are ended early,
    /// oldest first. At the full budget, new requests are refused as overloaded.
    pub max_object_bytes: usize,
    /// Size in bytes from which an object is *large*: reads, and writes of a register, use deltas.
    /// For a read, a cart's cancelled ids do not count.
    pub large_object_bytes: usize,
    /// Size in bytes from which a read of an object that is not large compares digests, so that an
    /// equal replica is not sent.
    pub digest_read_bytes: usize,
    /// Minimum expected throughput for reading, sending and storing objects, in bytes per second.
    /// It extends `fallback_after_ms` in proportion to the object's size.
    pub object_bytes_per_s: u32,
    /// Maximum number of changes that the additions to one cart run at once. Few suffice, because
    /// the additions that [wait](crate::queue) share a change.
    pub max_running_shared: usize,
    /// Total size of the objects that one key's running requests may hold, in bytes. A cart of more
    /// than 1/256 of this also needs room in the window.
    pub max_running_bytes: usize,
    /// Maximum number of requests of one kind and quorum that wait for one key.
    pub max_waiting: usize,
    /// Size of the window in which large carts take turns: the total size of the carts in running
    /// changes, in bytes. It grows in proportion to round trips above 10 ms.
    pub window_bytes: usize,
}

impl Config {
    /// The [`Config::read_all_one_in`] of real nodes.
    pub const NODE_READ_ALL_ONE_IN: usize = 16;

    /// Returns the default settings.
    pub fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            fallback_after_ms: 50,
            retransmit_doublings: 4,
            fallbacks: true,
            hinted_handoff: true,
            read_repair: true,
            first_fallback: 0,
            read_all_one_in: 1,
            max_timeout_ms: 10_000,
            clock_entries: None,
            handoff_every_ms: 500,
            handoff_page: 64,
            eager_bytes: 16 << 10,
            backup_page: 256,
            page_bytes: 256 << 10,
            catch_up_parallel: 8,
            first_source: 0,
            transfer_timeout_ms: 500,
            move_bytes_per_s: 64 << 20,
            anti_entropy_every_ms: 5,
            anti_entropy_batch: 64,
            anti_entropy_rest_ms: 2_000,
            anti_entropy_busy_ms: 30_000,
            anti_entropy_skips_equal: true,
            anti_entropy_timeout_ms: 1_000,
            page_doublings: 6,
            tree_depth: 2,
            tree_page: 64,
            tree_rescan_every_ms: 60_000,
            repair_parallel: 64,
            repair_retry_ms: 500,
            max_marks: 4_096,
            max_loss_requests: 64,
            max_siblings: MAX_SIBLINGS,
            max_cart_entries: Bucket::MAX_CART_ENTRIES,
            max_removals: MAX_REMOVALS,
            reap_page: 64,
            reap_tries: 16,
            reap_waits: 10,
            reap_retry_ms: 500,
            max_pending: 4_096,
            max_replied: 4_096,
            max_object_bytes: 128 << 20,
            large_object_bytes: 64 << 10,
            digest_read_bytes: 512,
            object_bytes_per_s: 16 << 20,
            max_running_shared: 4,
            max_running_bytes: 2 << 20,
            max_waiting: 1_000,
            window_bytes: 512 << 10,
        }
    }

    /// Looks up a limit by its field name in kebab case. Tests use small limits to reach edge cases
    /// with few records.
    pub fn limit_mut(&mut self, name: &str) -> Option<&mut usize> {
        match name {
            "handoff-page" => Some(&mut self.handoff_page),
            "eager-bytes" => Some(&mut self.eager_bytes),
            "backup-page" => Some(&mut self.backup_page),
            "catch-up-parallel" => Some(&mut self.catch_up_parallel),
            "anti-entropy-batch" => Some(&mut self.anti_entropy_batch),
            "first-source" => Some(&mut self.first_source),
            "first-fallback" => Some(&mut self.first_fallback),
            "read-all-one-in" => Some(&mut self.read_all_one_in),
            "max-siblings" => Some(&mut self.max_siblings),
            "max-cart-entries" => Some(&mut self.max_cart_entries),
            "max-removals" => Some(&mut self.max_removals),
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
            "digest-read-bytes" => Some(&mut self.digest_read_bytes),
            "max-running-shared" => Some(&mut self.max_running_shared),
            "max-running-bytes" => Some(&mut self.max_running_bytes),
            "max-waiting" => Some(&mut self.max_waiting),
            "window-bytes" => Some(&mut self.window_bytes),
            _ => None,
        }
    }
}
