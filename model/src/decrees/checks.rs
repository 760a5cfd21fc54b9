//! Evaluation of the membership model's properties, in every state and whenever a member saves or
//! sends.

use std::cell::Cell;

use cartwheel_properties::violated_by;
use cartwheel_protocol::{
    Fact,
    membership::{Ballot, Choice, MemberEffect, MemberInput, MemberTimer, Saved},
    view::ViewId,
};

use super::{Cluster, host::Host};
use crate::{hashed::fingerprint, property::Property};

/// How often members propose in turn before a vote must have ended.
const ROUNDS: usize = 4;

thread_local! {
    /// The last result of [`Cluster::violated_after_gossip`], with its cluster's fingerprint. Three
    /// properties share that expensive lookahead, and a checker evaluates them in a row.
    static AFTER_GOSSIP: Cell<Option<(u64, Option<Property>)>> = const { Cell::new(None) };
}

impl Cluster {
    /// Returns the violated property, if any. One that was violated during a step comes first.
    pub fn violation(&self) -> Option<Property> {
        let here = || Property::OF_DECREES.into_iter().find(|property| self.breaks(*property));
        self.ghost.violated().or_else(here)
    }

    /// Whether a property is violated.
    pub fn breaks(&self, property: Property) -> bool {
        use Property::{
            ChangesWaitForShards, GossipIsEnough, SettledStaysSettled, VotesCanEnd, WantedViewsCome,
        };
        let needs_gossip = matches!(property, GossipIsEnough | WantedViewsCome | VotesCanEnd);
        self.ghost.violated() == Some(property)
            || (property == VotesCanEnd && !self.votes_can_end())
            || (property == SettledStaysSettled && !self.settled_stays_settled())
            || (property == ChangesWaitForShards && !self.gossips_only_reported_progress())
            || (needs_gossip && self.violated_after_gossip() == Some(property))
    }

    /// Whether no member says of itself what one of its shards has still to report.
    fn gossips_only_reported_progress(&self) -> bool {
        self.hosts().zip(&self.setup().nodes).all(|(host, node)| {
            let mut rows = host.membership.iter().flat_map(|membership| membership.rows());
            let told = rows.find(|row| row.node == *node);
            told.is_none_or(|told| {
                let is_reported = |fact: &Fact| {
                    let adopted = matches!(fact, Fact::Adopted(view) if told.view >= Some(*view));
                    let caught_up =
                        matches!(fact, Fact::CaughtUp(view) if told.caught_up >= Some(*view));
                    adopted || caught_up
                };
                !host.unreported.iter().any(|(_, fact)| is_reported(fact))
            })
        })
    }

    /// Whether at rest every member with a vote plans to propose, at the latest when it gossips
    /// next.
    fn votes_can_end(&self) -> bool {
        let rests =
            |host: &Host| host.is_up() && host.tail.is_empty() && host.unreported.is_empty();
        if !self.packets().is_empty() || !self.hosts().all(rests) {
            return true;
        }
        self.hosts().filter(|host| host.saved.accepted.is_some()).all(|host| {
            let mut membership = host.membership.clone();
            let mut effects = Vec::new();
            let gossip = MemberInput::Timeout(MemberTimer::Gossip);
            membership.iter_mut().for_each(|of| of.step(gossip.clone(), &mut effects));
            let plans = |effect: &MemberEffect| {
                matches!(effect, MemberEffect::Choose { choice: Choice::Backoff, .. })
            };
            host.propose_is_set || effects.iter().any(plans)
        })
    }

    /// Whether no member stages a change that was carried out before its view: an old weight would
    /// come back in place of a newer one.
    fn settled_stays_settled(&self) -> bool {
        self.hosts().filter_map(|host| host.membership.as_ref()).all(|membership| {
            let Some(view) = membership.view() else { return true };
            membership.staged().all(|staged| !self.ghost.is_settled(staged.id, view.id()))
        })
    }

    /// Returns the property that would be violated if every message in flight were lost and all
    /// members kept running. Applies only to presets with gossip.
    fn violated_after_gossip(&self) -> Option<Property> {
        if !self.setup().gossip || !self.hosts().all(Host::is_up) {
            return None;
        }
        let key = fingerprint(self);
        if let Some((known, violated)) = AFTER_GOSSIP.get()
            && known == key
        {
            return violated;
        }
        let violated = self.gossip_and_check();
        AFTER_GOSSIP.set(Some((key, violated)));
        violated
    }

    fn gossip_and_check(&self) -> Option<Property> {
        let mut cluster = self.clone();
        cluster.lose_messages();
        cluster.gossip_everywhere();
        let progress = |host: &Host| {
            let rows = host.membership.iter().flat_map(|membership| membership.rows());
            rows.map(|row| (row.node, row.status, row.view, row.caught_up)).collect::<Vec<_>>()
        };
        let known: Vec<_> = cluster.hosts().map(progress).collect();
        if known.iter().any(|rows| *rows != known[0]) {
            return Some(Property::GossipIsEnough);
        }
        if !cluster.hosts().zip(&self.setup().nodes).all(|(host, node)| {
            let view = host.membership.as_ref().and_then(|membership| membership.view());
            self.ghost.wanted_above(*node) < view.map(|view| view.id())
        }) {
            return Some(Property::WantedViewsCome);
        }
        (0..ROUNDS).for_each(|_| cluster.propose_everywhere());
        let has_voted = |host: &Host| host.saved.accepted.is_some();
        cluster.hosts().any(has_voted).then_some(Property::VotesCanEnd)
    }

    /// Checks what a member saves next.
    pub(super) fn check_save(&mut self, at: usize, after: &Saved) {
        if let Some(property) = violated_by(self.hosts[at].newest_save(), after) {
            self.ghost.make_mut().violate(property);
        }
    }

    /// Checks that a majority has promised the ballot that is put to the vote, on disk.
    pub(super) fn check_majority(&mut self, after: ViewId, ballot: Ballot) {
        let has_promised = |host: &&Host| {
            let Saved { view, promised, .. } = &*host.saved;
            view.id().era() > after.era() || *promised >= ballot
        };
        if self.hosts().filter(has_promised).count() <= self.hosts().len() / 2 {
            self.ghost.make_mut().violate(Property::BallotsGoUp);
        }
    }
}
