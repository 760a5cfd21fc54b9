//! `corrupt`: files of a killed node are damaged before it starts again.

use std::slice::from_ref;

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Cost, Damage, Events, Need, Nemesis, NodeNumber,
        inject::{Inject, ProcessCluster},
    },
    schedule::{Drawn, Planner},
};

/// The most bits that are flipped on a damaged disk.
const MAX_FLIPS: u64 = 32;

pub(super) static NEMESIS: Nemesis = Nemesis {
    name: "corrupt",
    about: "files are damaged",
    needs: &[Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 300..=4_000,
    draw,
};

/// A process is killed and its files damaged; it starts again at the end. The node may mend its
/// store, set it aside or refuse it. If it comes up as another node or not at all, it is replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Corrupt {
    /// The node whose disk it is.
    pub node: NodeNumber,
    /// What is done to its files.
    pub damage: Damage,
}

/// Costs as much as a wiped disk, because a damaged one may be set aside.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    planner.members.unsettle(node, at_ms);
    let rng = &mut planner.rng;
    let damage = if rng.chance(0.75) {
        let flips = rng.between(1, MAX_FLIPS);
        let at_ppm = (0..flips).map(|_| rng.below(1_000_000) as u32).collect();
        Damage::Flip { at_ppm, bit: rng.below(8) as u8 }
    } else {
        Damage::Truncate { at_ppm: rng.below(1_000_000) as u32 }
    };
    Some(Drawn::new(at_ms, Corrupt { node, damage }))
}

impl Inject for Corrupt {
    fn text(&self) -> String {
        format!("corrupt {} {}", self.node, self.damage)
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.damage.to_string().into()];
        Events::new("corrupt", "start-corrupted", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: from_ref(&self.node), disks: 1, is_for_good: true, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: from_ref(&self.node), ..Condition::default() }
    }

    async fn can_begin(&self, cluster: &ProcessCluster) -> bool {
        cluster.serves(self.node).await
    }

    async fn begin(&self, cluster: &ProcessCluster, _: usize) -> anyhow::Result<bool> {
        cluster.enforce(self.condition()).await?;
        cluster.damage(self.node, &self.damage).await
    }

    async fn heal(&self, cluster: &ProcessCluster) -> anyhow::Result<()> {
        cluster.start_by_seeds(self.node, false).await?;
        cluster.enforce(self.condition()).await.map(|_| ())
    }
}
