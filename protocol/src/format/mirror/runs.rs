//! Runs of nodes: in gossip, and as a store lists them.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    format::mirror::primitive::Random64,
    id::{Incarnation, NodeId},
    membership::{Run as LiveRun, Sighting as LiveSighting},
};

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Run {
    start: u64,
    incarnation: Random64,
    commits: u64,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Sighting<'a> {
    node: Random64,
    run: Run,
    address: &'a str,
}

pub(super) fn run(run: &LiveRun) -> Run {
    let LiveRun { start, incarnation, commits } = *run;
    Run { start, incarnation: Random64(incarnation.0), commits }
}

pub(super) fn into_run(run: &Run) -> LiveRun {
    let Run { start, incarnation, commits } = *run;
    LiveRun { start, incarnation: Incarnation(incarnation.0), commits }
}

pub(super) fn sightings(sightings: &[LiveSighting]) -> Vec<Sighting<'_>> {
    let of = sightings.iter();
    of.map(|live| Sighting {
        node: Random64(live.node.0),
        run: run(&live.run),
        address: &live.address,
    })
    .collect()
}

pub(super) fn into_sightings(sightings: &[Sighting<'_>]) -> Vec<LiveSighting> {
    let live = |sighting: &Sighting<'_>| LiveSighting {
        node: NodeId(sighting.node.0),
        run: into_run(&sighting.run),
        address: Arc::from(sighting.address),
    };
    sightings.iter().map(live).collect()
}
