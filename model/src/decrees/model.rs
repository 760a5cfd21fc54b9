//! The model of a plan of decrees: a thin layer over [`Cluster`].

use cartwheel_protocol::rules::Rules;

use super::{Cluster, DecreePlan, Event};
use crate::{
    explore::{Explorable, Told},
    footprint::{Footprint, Memory, Parts},
    property::Property,
    trace::Lines,
};

/// A plan of decrees, ready to be explored.
#[derive(Clone, Debug)]
pub struct DecreeModel {
    start: Cluster,
}

impl DecreeModel {
    /// The model of a plan whose members follow these rules.
    pub fn new(plan: &DecreePlan, rules: Rules) -> Self {
        Self { start: Cluster::new(plan, rules) }
    }
}

impl Explorable for DecreeModel {
    type State = Cluster;
    type Action = Event;

    const PROPERTIES: &'static [Property] = &Property::OF_DECREES;

    fn start(&self) -> &Cluster {
        &self.start
    }

    fn list(&self, cluster: &Cluster, events: &mut Vec<Event>) {
        cluster.list(events);
    }

    fn step(&self, before: &Cluster, event: Event, memory: &mut Memory) -> (Cluster, Footprint) {
        before.after(event, memory)
    }

    fn identity(&self, cluster: &Cluster, event: Event) -> u64 {
        cluster.identity(event)
    }

    fn locality(&self, cluster: &Cluster, parts: Parts) -> u64 {
        cluster.locality(parts)
    }

    fn check(&self, cluster: &Cluster, _: &mut Memory) -> Option<Property> {
        cluster.violation()
    }

    fn line(&self, cluster: &Cluster, event: Event) -> String {
        cluster.line(event)
    }

    fn tell(&self, before: &Cluster, event: Event) -> Told<Cluster> {
        let mut after = before.clone();
        let mut lines = Lines::default();
        after.apply(event, &mut lines);
        Told { line: before.line(event), effects: lines.into_vec(), after }
    }
}
