//! Settings of a small cluster, and the view that follows from them.

use std::sync::Arc;

use cartwheel_protocol::{
    Config,
    bucket::{Bucket, BucketName, Conflict, Kind, Spread},
    id::{ClusterId, NodeId, Zone},
    key::Partitions,
    layout::{Command, Layout, Member},
    view::View,
};

/// What varies between clusters.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Number of nodes.
    pub nodes: u64,
    /// Owners of each key.
    pub n: u8,
    /// The limit of `cancelled` in every bucket.
    pub cancelled_bound: u32,
    /// Zones, which the nodes are assigned to in turn.
    pub zones: Vec<String>,
    /// Whether copies are spread over zones.
    pub spread: Spread,
    /// The configuration of every replica.
    pub config: Config,
}

impl Default for Setup {
    fn default() -> Self {
        let config = Config {
            fallback_after_ms: 25,
            max_timeout_ms: 10_000,
            handoff_every_ms: 500,
            handoff_page: 64,
            anti_entropy_every_ms: 0,
            anti_entropy_batch: 1,
            ..Config::new(ClusterId(7))
        };
        Self {
            nodes: 5,
            n: 3,
            cancelled_bound: Bucket::CANCELLED_BOUND,
            zones: vec!["a".to_owned()],
            spread: Spread::Node,
            config,
        }
    }
}

impl Setup {
    /// The first view: n1, n2 and so on own the only partition, and the remaining nodes are
    /// fallbacks. Hashes of ids decide who owns what, so strangers form the layout first, and each
    /// is then replaced by the node that belongs at its position of the preference list.
    pub fn view(&self) -> View {
        let member = |id: u64, zone: &Zone| Member {
            id: NodeId(id),
            name: format!("n{id:x}").into(),
            address: format!("n{id:x}:7400").into(),
            zone: zone.clone(),
            weight: 1,
        };
        let zone = |at: u64| Zone(self.zones[at as usize % self.zones.len()].as_str().into());
        let strangers = (0..self.nodes).map(|at| member(0x1000 + at, &zone(at)));
        let one = Partitions::new(1).expect("one is a power of two");
        let formed = Layout::form(strangers, one, self.buckets()).expect("a valid layout");
        let partition = one.iter().next().expect("there is one partition");
        let seats = formed.preference_list(partition, self.n);
        let replace = seats.into_iter().zip(1..).map(|(old, id)| {
            let zone = &formed.member(old).expect("a member").zone;
            Command::Replace { old, new: member(id, zone) }
        });
        let forgotten = formed.members().iter().map(|stranger| Command::Forget(stranger.id));
        let commands: Vec<Command> = replace.chain(forgotten).collect();
        View::new(Arc::new(formed.step(&commands, false).expect("the seats are inherited")))
    }

    /// The buckets `default`, `carts` and `latest` (last write wins), all with the same `n`.
    fn buckets(&self) -> Vec<Bucket> {
        let bucket = |name: &str, kind, conflict| Bucket {
            conflict,
            spread: self.spread,
            cancelled_bound: self.cancelled_bound,
            ..Bucket::new(BucketName::new(name).expect("a valid name"), kind, self.n)
        };
        vec![
            bucket("carts", Kind::Cart, Conflict::Siblings),
            bucket("default", Kind::Register, Conflict::Siblings),
            bucket("latest", Kind::Register, Conflict::LastWriteWins),
        ]
    }
}
