//! Advice: what an operator can do for a node that cannot serve.

use std::{fmt, sync::Arc};

use cartwheel_protocol::id::ClusterId;

/// The last resort if a cluster cannot replace a store.
const SALVAGE: &str = "If a majority of the stores is unusable, keep all data directories and \
    salvage them with `cartwheel backup --from-stores`; see \"A majority of the disks is lost\" in \
    docs/how-to/recovery.md";

/// An operator's next step. It is displayed as sentences, without the last full stop.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Advice {
    /// For an empty store at this address, which has found no cluster.
    AddSeedOrInit(Arc<str>),
    /// For an empty store whose seeds have no cluster, although members dial it or them.
    AddSeedOfCaller,
    /// For an empty store that has found no cluster, and a node that rejects its probes.
    AddSeedOrRepair,
    /// For a successor that has found no node of the cluster to which it is pinned.
    AddSeedOf(ClusterId),
    /// For an empty store whose seeds belong to different clusters.
    KeepSeedsOfOneCluster,
    /// For a store whose node runs in another process too.
    StopCopy,
    /// For an unusable store that has found no member.
    AddSeedOrSalvage,
    /// For an unusable store whose cluster has not replaced it.
    Salvage,
    /// For an unusable store whose node lacks the options to be replaced.
    ReplaceOrSalvage,
    /// For a rolled-back store whose node lacks those options.
    ReplaceOrAcceptRollback,
    /// For a data directory whose path leads to another store.
    CheckVolume,
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddSeedOrInit(address) => write!(
                f,
                "If it has lost its disk, start the other members, or add one as --seed. To \
                 bootstrap a new cluster, run once: cartwheel init {address}"
            ),
            Self::AddSeedOfCaller => f.write_str(
                "To rejoin that cluster, add one of its members as --seed, and for a new cluster, \
                 use another address or stop that cluster's nodes",
            ),
            Self::AddSeedOrRepair => f.write_str(
                "If a node keeps rejecting probes, see its log, or add a running member as --seed",
            ),
            Self::AddSeedOf(cluster) => write!(
                f,
                "As a successor, it joins only cluster {cluster}; add a running member of that \
                 cluster as --seed, or use an empty data directory for another cluster"
            ),
            Self::KeepSeedsOfOneCluster => f.write_str(
                "It will join when they agree, so restart it with a --seed of one cluster only",
            ),
            Self::StopCopy => f.write_str(
                "If one store is a copy of the other, stop that node and restart it with an empty \
                 data directory. Keep the copy: it may have writes that no other store has",
            ),
            Self::AddSeedOrSalvage => write!(f, "Add a running member as --seed. {SALVAGE}"),
            Self::Salvage => f.write_str(SALVAGE),
            Self::ReplaceOrSalvage => write!(
                f,
                "To set it aside and rejoin as a new node, start with --name, --seed and --join. \
                 {SALVAGE}"
            ),
            Self::ReplaceOrAcceptRollback => f.write_str(
                "To replace the node, start with --name, --seed and --join. Only if the newer \
                 state is lost everywhere, such as after a power failure on all disks, start once \
                 with --accept-rollback: the writes that the store lacks may then be lost, and \
                 removed data may return",
            ),
            Self::CheckVolume => f.write_str(
                "A volume may have been mounted or unmounted there; once the right one is in \
                 place, start the node again",
            ),
        }
    }
}
