//! A node's options: one row each, with its meaning, type, default and allowed values.
//!
//! The flags of `cartwheel serve`, the fields of its configuration file, `--list-options` and the
//! checks of all values come from these rows. To add an option, add a row.

use std::{net::SocketAddr, path::PathBuf, thread::available_parallelism};

use cartwheel_protocol::{Config as CoreConfig, MAX_TREE_DEPTH, id::ClusterId, layout::Member};
use serde::{Deserialize, Serialize};

use super::allowed::Allowed::{
    self, Address, Addresses, AnyNumber, Number, OneOf, SocketAddress, Switch, Text, TextOfUpTo,
};
use crate::engine::EngineKind;

/// One option of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeOption {
    /// Name of the field in a configuration file. The flag has dashes for underscores.
    pub name: &'static str,
    /// Meaning, in a sentence or two.
    pub meaning: &'static str,
    /// Values that the option may have.
    pub allowed: Allowed,
    /// Who sets the option.
    pub audience: Audience,
}

/// Who sets an option.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Audience {
    /// Every operator: `cartwheel serve --help` shows the option.
    Operators,
    /// Whoever tunes or tests a node: only `--list-options` shows the option.
    Experts,
}

/// Makes [`NodeConfig`], its defaults and [`NodeOption::ALL`] from the rows below. The doc comment
/// of a row is the option's meaning.
macro_rules! node_options {
    ($($audience:ident {$(
        $(#[doc = $meaning:literal])+
        $name:ident: $type:ty = $default:expr, $allowed:expr;
    )+})+) => {
        /// Configuration of a node: a value for every option.
        #[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct NodeConfig {$($(
            $(#[doc = $meaning])+
            #[doc = concat!("\n\nDefault: `", stringify!($default), "`.")]
            #[doc = concat!("Allowed: `", stringify!($allowed), "`.")]
            pub $name: $type,
        )+)+}

        impl Default for NodeConfig {
            fn default() -> Self {
                Self {$($($name: $default,)+)+}
            }
        }

        impl NodeOption {
            /// All options, in the order in which they are listed.
            pub const ALL: &[Self] = &[$($(Self {
                name: stringify!($name),
                meaning: concat!($($meaning),+).trim_ascii(),
                allowed: $allowed,
                audience: Audience::$audience,
            },)+)+];
        }
    };
}

node_options! {
    Operators {
        /// Folder of the node's store.
        data: PathBuf = PathBuf::new(), Text;
        /// Name of the node. A folder without a store gets one of this name; with a seed, so does
        /// one whose store cannot be opened any more.
        name: Option<String> = None, Text;
        /// Cluster file: the first layout's members, buckets and partitions. It has no effect once
        /// the store has a view.
        cluster: PathBuf = PathBuf::new(), Text;
        /// Address of another node, from which a new store learns the layout; may be repeated, and
        /// may be the same list at all nodes. A new store waits until a seed or a member that dials
        /// it has a cluster, or until `cartwheel init` founds one.
        seed: Vec<String> = Vec::new(), Addresses;
        /// Become a member. A suspected member of the same name is replaced.
        join: bool = false, Switch;
        /// Zone in which the node joins.
        zone: String = "z1".to_owned(), TextOfUpTo(64);
        /// Weight with which the node joins: its share of the data relative to other members.
        weight: u32 = 1, Number(1, Member::MAX_WEIGHT as i64);
        /// Address on which peers and clients connect. With port 0 the system chooses a port.
        listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7400)), SocketAddress;
        /// Address under which others reach the node. By default the one in the layout or the
        /// cluster file, else the one it listens on.
        advertise: Option<String> = None, Address;
        /// Folder with tls.crt, tls.key and ca.crt: all ports then speak TLS alone, and the HTTP
        /// port asks for access keys.
        tls: PathBuf = PathBuf::new(), Text;
        /// Ask for access keys at the HTTP port without TLS too: behind a proxy that has it.
        require_keys: bool = false, Switch;
        /// Listen beyond loopback without TLS: whoever reaches the node may do everything.
        insecure: bool = false, Switch;
        /// Address of the HTTP port: DynamoDB's API, the console, /metrics and /health. By default
        /// there is none.
        http: Option<SocketAddr> = None, SocketAddress;
        /// Number of shards: threads that share the partitions.
        shards: u16 = half_the_cores(), Number(1, 64);
        /// Storage engine: sled, fjall or memory. By default the store's own, and fjall for a new
        /// one. With memory all data is gone when the process ends, and its store cannot serve
        /// again.
        engine: Option<EngineKind> = None, OneOf(&["sled", "fjall", "memory"]);
        /// Memory for the whole node, in MiB: its caches and all that waits.
        /// Clients' requests beyond it are refused as overloaded. By default an eighth of the
        /// machine's or the container's, and at least 512.
        memory_mib: u64 = share_of_memory_mib(), Number(64, 1 << 20);
        /// Part of it for the caches of records and of the engine, in MiB. By default 45 %.
        cache_mib: Option<u64> = None, Number(1, 1 << 20);
        /// Free disk space below which clients' writes are refused, in MiB. By default 256, or an
        /// eighth of a disk below 2 GiB.
        free_space_reserve_mib: Option<u64> = None, Number(0, 1 << 30);
        /// Interval of the node's own runs of reap rounds, in seconds; 0 for none.
        reap_every_s: u32 = 0, Number(0, 31_536_000);
        /// Age from which such a run forgets cancelled additions, in seconds. An addition that is
        /// retried after that is refused.
        reap_older_than_s: u32 = 86_400, Number(1, 315_360_000);
        /// Rate limit of each kind of background transfer, in MiB a second.
        move_mib_per_s: u32 = core().move_bytes_per_s >> 20, Number(1, 1_000_000);
    }
    Experts {
        /// Limit of open connections; one more is refused.
        connections: usize = 4_096, Number(1, 1_000_000);
        /// Time that a clean shutdown waits for requests in flight, in milliseconds.
        drain_ms: u32 = 2_000, Number(0, 600_000);
        /// Number of threads that move bytes between the network and the shards.
        io_threads: u16 = half_the_cores(), Number(1, 64);
        /// Silence of an owner after which a fallback gets its copy, in milliseconds.
        fallback_after_ms: u32 = core().fallback_after_ms, Number(1, 60_000);
        /// Let fallbacks stand in for suspected or silent owners. Without them a write fails where
        /// too few owners answer, and no hints are kept: for campaigns.
        fallbacks: bool = core().fallbacks, Switch;
        /// Number of entries to which a key's version vector is truncated when it is written, as in
        /// the paper; by default all are kept. Values that were replaced may come back.
        clock_entries: Option<usize> = core().clock_entries, Number(1, 1_000_000);
        /// Longest timeout of a request, in milliseconds.
        max_timeout_ms: u32 = core().max_timeout_ms, Number(1, 600_000);
        /// Interval of gossip, in milliseconds.
        gossip_every_ms: u32 = 1_000, Number(10, 60_000);
        /// Number of gossip intervals without a heartbeat after which a node is suspected.
        suspect_after: u32 = 10, Number(2, 1_000);
        /// Pause between two passes over the hints, in milliseconds.
        handoff_every_ms: u32 = core().handoff_every_ms, Number(1, 3_600_000);
        /// Pause between two batches of anti-entropy exchanges, in milliseconds; 0 for no
        /// anti-entropy.
        anti_entropy_every_ms: u32 = core().anti_entropy_every_ms, Number(0, 3_600_000);
        /// Pause after every tree was compared with every other owner's, in milliseconds.
        anti_entropy_rest_ms: u32 = core().anti_entropy_rest_ms, Number(1, 3_600_000);
        /// Levels of a Merkle tree below its root; each node has 16 children.
        tree_depth: u8 = core().tree_depth, Number(0, MAX_TREE_DEPTH as i64);
        /// Pause between rebuilding the trees of two partitions once all are complete, in
        /// milliseconds; 0 for never.
        tree_rescan_every_ms: u32 = core().tree_rescan_every_ms, Number(0, 3_600_000);
        /// Speed below which background work is never slowed, in percent; with 100 it never yields.
        background_least_percent: u32 = 10, Number(1, 100);
        /// Limit of peers' messages queued for a shard; one more is dropped.
        message_queue: usize = 65_536, Number(1, 1_000_000);
        /// Folder of a diary that says which entries came into each record, which went, and why;
        /// none by default: for campaigns.
        diary: Option<PathBuf> = None, Text;
        /// Offset of the node's wall clock, in milliseconds: for campaigns.
        clock_offset_ms: i64 = 0, AnyNumber;
        /// Kill the process when the one that started it ends (Linux only).
        die_with_parent: bool = false, Switch;
        /// Serve a store that lacks what other nodes remember of it, because it was put back to an
        /// earlier state. What it had acknowledged since then may be lost. For one start.
        accept_rollback: bool = false, Switch;
        /// Rule of the protocol to break, in a build with mutants: the mutant's name.
        mutant: Option<String> = None, Text;
    }
}

/// The core's own defaults.
fn core() -> CoreConfig {
    CoreConfig::new(ClusterId(0))
}

fn share_of_memory_mib() -> u64 {
    ((crate::system::process::memory_bytes().unwrap_or(0) / 8) >> 20).clamp(512, 1 << 20)
}

fn half_the_cores() -> u16 {
    let cores = available_parallelism().map_or(2, usize::from) as u16;
    (cores / 2).clamp(1, 8)
}
