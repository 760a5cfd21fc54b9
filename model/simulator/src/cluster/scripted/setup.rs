//! The configuration and initial view of a scripted cluster.

use std::sync::Arc;

use cartwheel_protocol::{
    Config,
    bucket::{Bucket, BucketName, Conflict, Kind, Spread},
    id::{ClusterId, NodeId, Zone},
    key::Partitions,
    ring::{Command, Layout, Member},
    view::View,
};

/// The configuration of a scripted cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Number of nodes.
    pub nodes: u64,
    /// The replication factor.
    pub n: u8,
    /// The maximum number of add ids that one change cancels.
    pub cancelled_bound: u32,
    /// The zones, to which nodes are assigned round-robin.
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
            anti_entropy_busy_ms: 0,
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
    /// Returns the initial view: n1, n2 and so on own the only partition, and the remaining nodes
    /// are fallbacks. Ownership depends on hashes of node ids, so the layout is formed from
    /// placeholders, which are then replaced in preference-list order.
    pub fn view(&self) -> View {
        let member = |id: u64, zone: &Zone| Member {
            id: NodeId(id),
            name: format!("n{id:x}").into(),
            address: format!("n{id:x}:7400").into(),
            zone: zone.clone(),
            weight: 1,
        };
        let zone = |at: u64| Zone(self.zones[at as usize % self.zones.len()].as_str().into());
        let placeholders = (0..self.nodes).map(|at| member(0x1000 + at, &zone(at)));
        let one = Partitions::new(1).expect("one is a power of two");
        let formed = Layout::form(placeholders, one, self.buckets()).expect("a valid layout");
        let partition = one.iter().next().expect("there is one partition");
        let preferred = formed.preference_list(partition, self.n);
        let replace = preferred.into_iter().zip(1..).map(|(old, id)| {
            let zone = &formed.member(old).expect("a member").zone;
            Command::Replace { old, new: member(id, zone) }
        });
        let forgotten = formed.members().iter().map(|placeholder| Command::Forget(placeholder.id));
        let commands: Vec<Command> = replace.chain(forgotten).collect();
        View::new(Arc::new(formed.step(&commands, false).expect("the replacements are valid")))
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
