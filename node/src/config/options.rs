//! A node's options: one row each, with its meaning, type, default and allowed values.
//!
//! The flags of `cartwheel serve`, the fields of its configuration file, `--list-options` and the
//! checks of all values come from these rows. To add an option, add a row. A field whose name ends
//! in a unit gives the option's name with `as`. If a value can break a guarantee, the row says what
//! may be lost.

use std::{net::SocketAddr, path::PathBuf, thread::available_parallelism};

use cartwheel_protocol::{Config as CoreConfig, MAX_TREE_DEPTH, id::ClusterId, ring::Member};
use serde::{Deserialize, Serialize};

use super::{
    Unit::{Mib, MibPerSecond, Millis, Percent, Seconds, SecondsOrOff},
    allowed::Allowed::{
        self, Address, Addresses, Amount, Number, OneOf, SocketAddress, Switch, Text, TextOfUpTo,
    },
};
use crate::engine::EngineKind;

/// One option of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeOption {
    /// Name of the field in a configuration file. The flag has dashes for underscores.
    pub name: &'static str,
    /// Help text of a few sentences.
    pub meaning: &'static str,
    /// Values that the option may have.
    pub allowed: Allowed,
    /// Heading under which the option is listed.
    pub section: &'static str,
    /// Determines whether `--help` shows the option.
    pub audience: Audience,
}

/// The intended users of an option.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Audience {
    /// For all operators; shown by `cartwheel serve --help`.
    Operators,
    /// For tuning and testing; shown only by `--list-options`.
    Experts,
}

/// Generates [`NodeConfig`], its defaults and [`NodeOption::ALL`] from the rows below. A row's doc
/// comment becomes the option's help text.
macro_rules! node_options {
    ($($audience:ident $section:literal {$(
        $(#[doc = $meaning:literal])+
        $field:ident $(as $name:literal)?: $type:ty = $default:expr, $allowed:expr;
    )+})+) => {
        /// Configuration of a node: a value for every option. Use [`NodeConfig::from_table`] and
        /// [`NodeConfig::to_table`] for the format of configuration files, which has units.
        #[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct NodeConfig {$($(
            $(#[doc = $meaning])+
            #[doc = concat!("\n\nDefault: `", stringify!($default), "`.")]
            #[doc = concat!("Allowed: `", stringify!($allowed), "`.")]
            $(#[serde(rename = $name)])?
            pub $field: $type,
        )+)+}

        impl Default for NodeConfig {
            fn default() -> Self {
                Self {$($($field: $default,)+)+}
            }
        }

        impl NodeOption {
            /// All options, in the order in which they are listed.
            pub const ALL: &[Self] = &[$($(Self {
                name: [$($name,)? stringify!($field)][0],
                meaning: concat!($($meaning),+).trim_ascii(),
                allowed: $allowed,
                section: $section,
                audience: Audience::$audience,
            },)+)+];
        }
    };
}

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const YEAR_S: i64 = 365 * 86_400;

node_options! {
    Operators "Storage" {
        /// Data directory.
        data: PathBuf = PathBuf::new(), Text;
        /// Name of the node. Required to create a store in an empty data directory, or to replace a
        /// corrupt store automatically.
        name: Option<String> = None, Text;
        /// Storage engine: fjall, sled or memory. Defaults to the engine of the existing store, or
        /// fjall for a new one. memory is for tests only: the node loses all its data when it
        /// stops, including acknowledged writes, and cannot restart with the same store.
        engine: Option<EngineKind> = None, OneOf(&["sled", "fjall", "memory"]);
    }
    Operators "Cluster" {
        /// Address of a node to discover the cluster from; may be repeated, and all nodes may use
        /// the same list. A new node waits until it finds a cluster or `cartwheel init` bootstraps
        /// one.
        seed: Vec<String> = Vec::new(), Addresses;
        /// Become a member automatically: at `cartwheel init`, or later by joining or by replacing
        /// a suspected member of the same name, which then counts as a lost disk.
        join: bool = false, Switch;
        /// Zone (rack or data centre) to join in. Defaults to z1, but is required to join a cluster
        /// that has no member in z1. If nodes of different zones fail together, a write can lose
        /// all its copies even with spread zone.
        zone: Option<String> = None, TextOfUpTo(64);
        /// Share of the data to store, relative to the other members. Defaults to 1. A node that
        /// replaces a member takes over that member's weight.
        weight: Option<u32> = None, Number(1, Member::MAX_WEIGHT as i64);
    }
    Operators "Network" {
        /// Address for peers and clients. Port 0 picks a free port.
        listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7400)), SocketAddress;
        /// Address at which others reach this node. Defaults to its address in the layout, or else
        /// the listen address.
        advertise: Option<String> = None, Address;
        /// Address for the HTTP API, the console, /metrics, /health and /ready. Disabled by
        /// default.
        http: Option<SocketAddr> = None, SocketAddress;
    }
    Operators "Security" {
        /// Directory with tls.crt, tls.key and ca.crt. All ports then require TLS, and the HTTP
        /// port requires access tokens.
        tls: PathBuf = PathBuf::new(), Text;
        /// File of access tokens, from `cartwheel token`, which the HTTP port then requires. It is
        /// reloaded within a second. If it is missing or empty, only /health and /ready are served.
        tokens: Option<PathBuf> = None, Text;
        /// Require access tokens on the HTTP port even if neither --tls nor --tokens is given.
        require_tokens: bool = false, Switch;
        /// Allow listening on non-loopback addresses without TLS. Anyone who can connect can read,
        /// change and erase all data.
        insecure: bool = false, Switch;
    }
    Operators "Resources" {
        /// Number of replica threads, which divide the partitions among them. Defaults to half the
        /// CPU cores, at most 8.
        shards: u16 = half_the_cores(), Number(1, 64);
        /// Memory budget for caches and queues; beyond it, requests are refused as overloaded.
        /// Defaults to an eighth of the machine's or container's memory, at least 512MiB.
        memory_mib as "memory": u64 = share_of_memory_mib(), Amount(Mib, 64, 1 << 20);
        /// Part of the memory budget used for caches, at most half. Defaults to 45%.
        cache_mib as "cache": Option<u64> = None, Amount(Mib, 1, 1 << 20);
        /// Disk space to keep free on top of what the next compaction may need; below that, client
        /// writes that add data are refused. Defaults to 256MiB, or an eighth of a disk smaller
        /// than 2GiB. With too small a reserve the disk can fill up, which stops the node.
        free_space_reserve_mib as "free_space_reserve": Option<u64> = None, Amount(Mib, 0, 1 << 30);
        /// Rate limit for each kind of background transfer.
        move_mib_per_s as "transfer_rate": u32 = core().move_bytes_per_s >> 20,
            Amount(MibPerSecond, 1, 1 << 20);
    }
    Operators "Garbage collection" {
        /// Interval at which the node reaps its share of the partitions (see `cartwheel reap`), or
        /// off.
        reap_every_s as "reap_every": u32 = 86_400, Amount(SecondsOrOff, 0, YEAR_S);
        /// Minimum age of the removed cart items that automatic garbage collection drops. Additions
        /// with older ids are then refused, and sessions no longer supply them, so it must exceed
        /// the time for which clients retry plus the error of their clocks.
        reap_older_than_s as "reap_older_than": u32 = 86_400, Amount(Seconds, 1, 10 * YEAR_S);
    }
    Experts "Logging" {
        /// Format of the log on standard error: text, or json for one object per line.
        log_format: String = "text".to_owned(), OneOf(&["text", "json"]);
    }
    Experts "Tuning" {
        /// Maximum number of client connections on each port. It is lowered to fit the limit of
        /// open files.
        connections: usize = 4_096, Number(1, 1_000_000);
        /// How long a graceful shutdown waits for requests in flight, HTTP uploads included. Keep
        /// it well below the supervisor's grace period.
        drain_ms as "drain": u32 = 2_000, Amount(Millis, 0, 10 * MINUTE_MS);
        /// Stop the node when a commit to its disk has been running for this long, or off. Too
        /// short a limit stops nodes whose disks are only slow.
        stall_limit_s as "stall_limit": u32 = 120, Amount(SecondsOrOff, 0, 86_400);
        /// Number of network I/O threads. Defaults to half the CPU cores, at most 8.
        io_threads: u16 = half_the_cores(), Number(1, 64);
        /// Minimum wait for a primary replica before using a fallback. Grows with measured latency.
        /// Unless it is well below the timeouts of requests, writes can fail although enough nodes
        /// are up.
        fallback_after_ms as "fallback_after": u32 = core().fallback_after_ms,
            Amount(Millis, 1, MINUTE_MS);
        /// Upper bound on the timeout of a request. If it is below a second plus four round trips
        /// between zones, writes can fail although enough nodes are up.
        max_timeout_ms as "max_timeout": u32 = core().max_timeout_ms,
            Amount(Millis, 2_000, 10 * MINUTE_MS);
        /// Gossip interval. Use the same on all nodes: a node suspects peers that gossip much less
        /// often.
        gossip_every_ms as "gossip_every": u32 = 1_000, Amount(Millis, 10, MINUTE_MS);
        /// Number of gossip intervals without a heartbeat after which a node is suspected. If that
        /// time is too short, healthy nodes count as down, which holds up reaping.
        suspect_after: u32 = 10, Number(2, 1_000);
        /// Interval at which a node looks for hints to deliver.
        handoff_every_ms as "handoff_every": u32 = core().handoff_every_ms,
            Amount(Millis, 1, HOUR_MS);
        /// Pause between batches of anti-entropy exchanges. 0s disables anti-entropy and is for
        /// tests only: a replica that has missed a write may then never converge.
        anti_entropy_every_ms as "anti_entropy_every": u32 = core().anti_entropy_every_ms,
            Amount(Millis, 0, HOUR_MS);
        /// Pause after all changed Merkle trees have been compared with the other replicas.
        anti_entropy_rest_ms as "anti_entropy_rest": u32 = core().anti_entropy_rest_ms,
            Amount(Millis, 1, HOUR_MS);
        /// Depth of the Merkle trees below the root, with a fan-out of 16.
        tree_depth: u8 = core().tree_depth, Number(0, MAX_TREE_DEPTH as i64);
        /// Pause between periodic rebuilds of one partition's Merkle trees. 0s disables them, so a
        /// record that a disk has silently lost or corrupted may stay unrepaired, with one copy
        /// fewer.
        tree_rescan_every_ms as "tree_rescan_every": u32 = core().tree_rescan_every_ms,
            Amount(Millis, 0, HOUR_MS);
        /// Minimum speed of background work when it yields to client requests; 100% disables
        /// throttling.
        background_least_percent as "background_min_speed": u32 = 10, Amount(Percent, 1, 100);
        /// Maximum number of peer messages queued for a shard. Further messages are dropped, so
        /// with a short queue, requests can time out under load.
        message_queue: usize = 65_536, Number(1_000, 1_000_000);
    }
    Experts "Recovery" {
        /// Serve a store that was rolled back to an earlier state. Writes that it acknowledged
        /// after that state may be lost, removed data may return, and strict and atomic reads may
        /// be stale. Pass it for one start; a configuration file cannot set it.
        accept_rollback: bool = false, Switch;
        /// Delete an unusable store if a new one does not fit beside it, once the cluster has
        /// agreed to replace it. Writes that only this store has are lost, and cannot be salvaged.
        /// Pass it for one start; a configuration file cannot set it.
        discard_unusable_store: bool = false, Switch;
    }
    Experts "For tests only" {
        /// Use sloppy quorums and hinted handoff. If false, a write fails when too few primary
        /// replicas respond, although enough nodes are up.
        fallbacks: bool = core().fallbacks, Switch;
        /// Deliver hints. If false, an acknowledged write may never reach its primary replicas.
        hinted_handoff: bool = core().hinted_handoff, Switch;
        /// Update the stale replicas that a read finds.
        read_repair: bool = core().read_repair, Switch;
        /// Truncate vector clocks to this many entries, as in the Dynamo paper. Overwritten values
        /// may then reappear. By default clocks are not truncated.
        clock_entries: Option<usize> = core().clock_entries, Number(1, 1_000_000);
        /// Directory for a trace of every entry added to or removed from a record, with the reason.
        key_trace: Option<PathBuf> = None, Text;
        /// File in which the node records whether its commits were fsynced, for a campaign's audit.
        /// Beside it, a file named slow delays commits, and one named stress stresses the engine.
        commit_audit: Option<PathBuf> = None, Text;
        /// Offset added to the node's wall clock; may be negative. Keys may then expire early, and
        /// an older write may win in a last-write-wins bucket.
        clock_offset_ms as "clock_offset": i64 = 0,
            Amount(Millis, -100_000 * YEAR_S, 100_000 * YEAR_S);
        /// Exit when the parent process exits.
        die_with_parent: bool = false, Switch;
        /// Take each step only when `cartwheel campaign --replay` commands it on standard input.
        /// The node serves no cluster, and opens only a store that was created with this option.
        gate: bool = false, Switch;
        /// Name of a protocol rule to break on purpose, which can lose acknowledged writes.
        /// Requires a build with mutants.
        mutant: Option<String> = None, Text;
    }
}

impl NodeOption {
    /// Whether the default is computed from the machine's cores or memory.
    #[must_use]
    pub fn default_depends_on_machine(&self) -> bool {
        matches!(self.name, "shards" | "io_threads" | "memory")
    }

    /// Whether the option accepts a loss of data, which an operator must decide at each start.
    pub(super) fn accepts_loss(&self) -> bool {
        self.section == "Recovery"
    }
}

/// The core's own defaults.
fn core() -> CoreConfig {
    CoreConfig::new(ClusterId(0))
}

fn share_of_memory_mib() -> u64 {
    ((crate::system::process::memory_bytes() / 8) >> 20).clamp(512, 1 << 20)
}

fn half_the_cores() -> u16 {
    let cores = available_parallelism().map_or(2, usize::from) as u16;
    (cores / 2).clamp(1, 8)
}
