//! Evaluation of the membership model's properties, in every state and whenever a member saves or
//! sends.

use std::cell::Cell;

use cartwheel_properties::{
    claims, describe_save,
    panics::{self, CorePanic},
    violated_by,
};
use cartwheel_protocol::{
    Report,
    id::NodeId,
    membership::{Choice, MemberEffect, MemberInput, MemberTimer, PersistentState},
    view::ViewId,
};

use super::{Cluster, host::Host};
use crate::{hashed::fingerprint, observer::Observer, property::Property};

/// The number of proposal rounds within which a vote must terminate.
const ROUNDS: usize = 4;

thread_local! {
    /// The last result of [`Cluster::violated_after_gossip`], with its cluster's fingerprint. Three
    /// properties share that expensive lookahead, and a checker evaluates them in a row.
    static AFTER_GOSSIP: Cell<Option<(u64, Option<Property>)>> = const { Cell::new(None) };
}

impl Cluster {
    /// Returns the violated property, if any. One that was violated during a step comes first.
    pub fn violation(&self) -> Option<Property> {
        let here = || self.first_broken().unwrap_or(Some(Property::NoStepPanics));
        self.ghost.violated().or_else(here)
    }

    /// Returns the first property that this state violates, or the panic of a lookahead.
    fn first_broken(&self) -> Result<Option<Property>, CorePanic> {
        panics::catch(|| Property::OF_DECREES.into_iter().find(|property| self.breaks(*property)))
    }

    /// Whether a property is violated. A panic of the core in a lookahead is left to the caller.
    pub fn breaks(&self, property: Property) -> bool {
        use Property::{ConsensusTerminates, GossipConverges, ViewBumpsComplete};
        let _guard = self.enable_mutant();
        let needs_gossip =
            matches!(property, GossipConverges | ViewBumpsComplete | ConsensusTerminates);
        self.ghost.violated() == Some(property)
            || self.violation_in_state(property).is_some()
            || (needs_gossip && self.violated_after_gossip() == Some(property))
    }

    /// Whether this state meets the premise of a property. Where the premise is an event, the step
    /// that checks it calls [`Observer::exercise`] instead.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a test requires a premise for each")]
    pub(crate) fn meets_premise(&self, property: Property) -> bool {
        let setup = self.setup();
        let first = setup.view.id();
        let new_views =
            || self.hosts().map(|host| &host.saved.view).filter(|view| view.id() > first);
        let is_changed =
            || new_views().any(|view| view.id().layout > first.layout && view.next().is_none());
        match property {
            Property::MembersAgreeOnViews => new_views()
                .any(|view| new_views().filter(|other| other.id() == view.id()).count() > 1),
            Property::ViewsAreMonotonic | Property::NoStepPanics => new_views().next().is_some(),
            Property::ViewsKeepReapRounds => self.ghost.has_view_after_round(),
            Property::ConsensusTerminates => {
                (self.is_idle() || self.must_gossip())
                    && self.hosts().any(|host| host.saved.accepted.is_some())
            }
            Property::ChangesApplyAtMostOnce => is_changed(),
            Property::GossipConverges => self.must_gossip() && self.differing_member().is_some(),
            Property::ChangesWaitForShards => self.ghost.has_awaited_shards() && is_changed(),
            Property::ChangesReachQuorum => setup.reports && is_changed(),
            Property::ViewBumpsComplete => {
                self.must_gossip()
                    && setup.nodes.iter().any(|node| self.ghost.wanted_above(*node).is_some())
            }
            Property::ReapFloorsRespectMinAge => {
                new_views().any(|view| view.reaped().floor.is_some())
            }
            Property::DrainedNodesAreEmpty => setup.shards > 1 && new_views().next().is_some(),
            _ => false,
        }
    }

    /// States the facts that violate a property, or returns `None` if it holds.
    pub(crate) fn why(&self, property: Property) -> Option<String> {
        let _guard = self.enable_mutant();
        let in_step = self.ghost.why().filter(|_| self.ghost.violated() == Some(property));
        if in_step.is_none()
            && let Err(panic) = self.first_broken()
        {
            return Some(format!(
                "The model then let the members gossip and propose. There {panic}"
            ));
        }
        let after_gossip = || self.gossip_and_check().filter(|(found, _)| *found == property);
        in_step
            .map(str::to_owned)
            .or_else(|| self.violation_in_state(property))
            .or_else(|| after_gossip().map(|(_, why)| why))
    }

    /// Describes how this state violates a property, without looking ahead.
    fn violation_in_state(&self, property: Property) -> Option<String> {
        if property == Property::ConsensusTerminates {
            self.abandoned_vote()
        } else if property == Property::ChangesApplyAtMostOnce {
            self.restaged_change()
        } else if property == Property::ChangesWaitForShards {
            self.unreported_progress()
        } else {
            None
        }
    }

    fn members(&self) -> impl Iterator<Item = (NodeId, &Host)> {
        self.setup().nodes.iter().copied().zip(self.hosts())
    }

    /// Whether all members are up, and no message, save or report is pending.
    fn is_idle(&self) -> bool {
        let rests =
            |host: &Host| host.is_up() && host.tail.is_empty() && host.unreported.is_empty();
        self.packets().is_empty() && self.hosts().all(rests)
    }

    /// Whether gossip alone must bring the members up to date.
    fn must_gossip(&self) -> bool {
        self.setup().gossip && self.hosts().all(Host::is_up)
    }

    /// Returns the position of a member whose gossip state differs from that of the first.
    fn differing_member(&self) -> Option<usize> {
        let progress = |host: &Host| {
            let rows = host.membership.iter().flat_map(|membership| membership.rows());
            rows.map(|row| (row.node, row.status, row.view, row.caught_up)).collect::<Vec<_>>()
        };
        let known: Vec<_> = self.hosts().map(progress).collect();
        known.iter().position(|rows| *rows != known[0])
    }

    /// Describes a member that gossips progress which one of its shards has not reported.
    fn unreported_progress(&self) -> Option<String> {
        self.members().find_map(|(node, host)| {
            let told = host.membership.as_ref()?.rows().find(|row| row.node == node)?;
            let is_told = |report: &Report| {
                let adopted = matches!(report, Report::Adopted(view) if told.view >= Some(*view));
                let caught_up =
                    matches!(report, Report::CaughtUp(view) if told.caught_up >= Some(*view));
                adopted || caught_up
            };
            let (shard, report) = host.unreported.iter().find(|(_, report)| is_told(report))?;
            Some(format!(
                "{node} gossips [{told}], but its shard {shard} has not reported `{report}`."
            ))
        })
    }

    /// Describes a member of an idle cluster that has voted and does not plan to propose, not even
    /// when it gossips next.
    fn abandoned_vote(&self) -> Option<String> {
        if !self.is_idle() {
            return None;
        }
        let mut voters = self.members().filter(|(_, host)| host.saved.accepted.is_some());
        let (node, _) = voters.find(|(node, host)| {
            let mut membership = host.membership.clone();
            let mut effects = Vec::new();
            let gossip = MemberInput::Timeout(MemberTimer::Gossip);
            if let Some(membership) = &mut membership {
                panics::step(*node, None, || membership.step(gossip, &mut effects));
            }
            let plans = |effect: &MemberEffect| {
                matches!(effect, MemberEffect::Choose { choice: Choice::Backoff, .. })
            };
            !host.propose_is_set && !effects.iter().any(plans)
        })?;
        Some(format!(
            "No message is in flight. {node} has voted and seen no outcome, but has no timer to \
             propose, and sets none when it gossips."
        ))
    }

    /// Describes a member that stages a change which was carried out before its view. An old weight
    /// would then replace a newer one.
    fn restaged_change(&self) -> Option<String> {
        self.members().find_map(|(node, host)| {
            let membership = host.membership.as_ref()?;
            let view = membership.view()?.id();
            let staged = membership.staged().find(|one| self.ghost.is_settled(one.id, view))?;
            Some(format!("{node} stages {staged} in {view}, but an earlier view has applied it."))
        })
    }

    /// Returns the property that would be violated if every message in flight were lost and all
    /// members kept running. Applies only to presets with gossip.
    fn violated_after_gossip(&self) -> Option<Property> {
        if !self.must_gossip() {
            return None;
        }
        let key = fingerprint(self);
        if let Some((known, violated)) = AFTER_GOSSIP.get()
            && known == key
        {
            return violated;
        }
        let violated = self.gossip_and_check().map(|(property, _)| property);
        AFTER_GOSSIP.set(Some((key, violated)));
        violated
    }

    fn gossip_and_check(&self) -> Option<(Property, String)> {
        const LOOKAHEAD: &str =
            "The model then dropped the messages in flight and let every member gossip twice";

        let mut cluster = self.clone();
        cluster.lose_messages();
        cluster.gossip_everywhere();
        if let Some(other) = cluster.differing_member() {
            let knows = |at: usize| {
                let rows = cluster.hosts[at].membership.iter().flat_map(|member| member.rows());
                let rows: Vec<String> = rows.map(ToString::to_string).collect();
                format!("{} has the rows [{}]", self.setup().nodes[at], rows.join(", "))
            };
            let why = format!("{LOOKAHEAD}. Afterwards {}, but {}.", knows(0), knows(other));
            return Some((Property::GossipConverges, why));
        }

        for (node, host) in cluster.members() {
            let view = host.membership.as_ref().and_then(|membership| membership.view());
            if self.ghost.wanted_above(node) >= view.map(|view| view.id()) {
                let why = format!("{LOOKAHEAD}. A shard of {node} still waits for a newer view.");
                return Some((Property::ViewBumpsComplete, why));
            }
        }

        (0..ROUNDS).for_each(|_| cluster.propose_everywhere());
        let (node, _) = cluster.members().find(|(_, host)| host.saved.accepted.is_some())?;
        let why =
            format!("{LOOKAHEAD} and propose {ROUNDS} times. The vote of {node} is still open.");
        Some((Property::ConsensusTerminates, why))
    }

    /// Checks what an effect of a member claims.
    pub(super) fn check_effect(&mut self, at: usize, effect: &MemberEffect) {
        let node = self.setup().nodes[at];
        if let Err(violation) = claims::check_member_effect(node, &self.hosts[at].saved, effect) {
            self.ghost.make_mut().violate(violation.property, format!("{violation}."));
        }
        if let MemberEffect::View(view) = effect
            && let Some(shard) = self.undrained_shard(at, view.id())
        {
            let why = format!("{node} would ask to be forgotten before shard {shard} has drained.");
            self.ghost.make_mut().violate(Property::DrainedNodesAreEmpty, why);
        }
    }

    /// Returns a shard that a member would not wait for before it asks to be forgotten (rule H3).
    /// No shard drains in this model, so a clone of the member receives reports that all other
    /// shards have drained in `view`, while this shard has not, or only in an earlier epoch.
    fn undrained_shard(&self, at: usize, view: ViewId) -> Option<u16> {
        let node = self.setup().nodes[at];
        let shards = 0..self.setup().shards;
        let earlier = Some(self.setup().view.id()).filter(|first| first.epoch() < view.epoch());
        shards.clone().find(|late| {
            let Some(mut membership) = self.hosts[at].membership.clone() else { return false };
            let others = shards.clone().filter(|shard| shard != late).map(|shard| (shard, view));
            for (shard, view) in others.chain(earlier.map(|earlier| (*late, earlier))) {
                let input = MemberInput::Report { shard, report: Report::Drained(view) };
                panics::step(node, None, || membership.step(input, &mut Vec::new()));
            }
            claims::stages_own_forget(node, &membership)
        })
    }

    /// Checks the state that a member is about to persist.
    pub(super) fn check_save(
        &mut self,
        at: usize,
        after: &PersistentState,
        observer: &mut dyn Observer,
    ) {
        let before = self.hosts[at].newest_save();
        if self.hosts[at].has_promised() {
            let is_decided = after.view.id().epoch() > before.view.id().epoch();
            let property = if is_decided {
                Property::VotesExpireWithEpoch
            } else {
                Property::BallotsAreMonotonic
            };
            observer.exercise(property.into());
        }
        if let Some(property) = violated_by(before, after) {
            let why = describe_save(self.setup().nodes[at], before, after);
            self.ghost.make_mut().violate(property, why);
        }
    }

    /// Checks the proposals, votes and decisions of a step against the members' disks.
    pub(super) fn check_paxos(
        &mut self,
        node: NodeId,
        input: &MemberInput,
        effects: &[MemberEffect],
        observer: &mut dyn Observer,
    ) {
        let durable = &|node| Some(&*self.host(node).saved);
        match (claims::MemberStep { node, input, effects, durable }).check() {
            Ok(exercised) => observer.exercise(exercised),
            Err(violation) => {
                self.ghost.make_mut().violate(violation.property, format!("{violation}."));
            }
        }
    }
}
