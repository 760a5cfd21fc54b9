//! Observers: what is recorded about steps outside the state, so that it does not enlarge the state
//! space. Observers count [`Witness`]es or write traces ([`Lines`]).

pub(crate) mod monitor;
mod witness;

use cartwheel_properties::{Behaviour, PropertySet, describe_saved, panics::CorePanic};
use cartwheel_protocol::{Effect, Input, id::NodeId, membership::MemberEffect};

pub use self::witness::{Witness, Witnesses};
use crate::world::disk::Batch;

/// An observer of the steps of a world, or of a cluster of members.
pub trait Observer {
    /// Called when a replica handles an input.
    fn input(&mut self, _at: NodeId, _input: &Input) {}

    /// Called when a replica emits an effect.
    fn effect(&mut self, _at: NodeId, _effect: &Effect) {}

    /// Called when a replica writes the batch of one step.
    fn write(&mut self, _at: NodeId, _batch: &Batch) {}

    /// Called when a node's oldest unsynced batch becomes durable, before its tokens are delivered.
    fn sync(&mut self, _at: NodeId) {}

    /// Called when a membership state machine emits an effect.
    fn member_effect(&mut self, _at: NodeId, _effect: &MemberEffect) {}

    /// Called when the core panics. The input and the effects of that turn are not observed.
    fn panic(&mut self, _panic: &CorePanic) {}

    /// Returns the recording of the results that go to clients, if this observer keeps one.
    fn behaviour(&mut self) -> Option<&mut Behaviour> {
        None
    }

    /// Called when a witness occurs.
    fn note(&mut self, _witness: Witness) {}

    /// Called when a step meets the premise of these properties.
    fn exercise(&mut self, _properties: PropertySet) {}
}

/// The observer that ignores everything.
impl Observer for () {}

impl Observer for Witnesses {
    fn note(&mut self, witness: Witness) {
        self.count_one(witness);
    }

    fn exercise(&mut self, properties: PropertySet) {
        self.exercised |= properties;
    }
}

impl Observer for Behaviour {
    fn input(&mut self, at: NodeId, input: &Input) {
        self.input(at, input);
    }

    fn effect(&mut self, at: NodeId, effect: &Effect) {
        self.effect(at, effect);
    }

    fn write(&mut self, at: NodeId, batch: &Batch) {
        batch.records().for_each(|(key, record)| self.write(at, key, Some(record)));
        batch.removals().for_each(|key| self.write(at, key, None));
    }

    fn member_effect(&mut self, at: NodeId, effect: &MemberEffect) {
        self.member_effect(at, effect);
    }

    fn panic(&mut self, panic: &CorePanic) {
        if let Some(input) = &panic.input {
            self.input(panic.node, input);
        }
        self.panic(panic);
    }

    fn behaviour(&mut self) -> Option<&mut Behaviour> {
        Some(self)
    }
}

/// An observer that records each input and effect as a line of text.
#[derive(Clone, Debug, Default)]
pub struct Lines(Vec<String>);

impl Lines {
    /// The recorded lines.
    pub fn into_vec(self) -> Vec<String> {
        self.0
    }
}

impl Observer for Lines {
    fn input(&mut self, at: NodeId, input: &Input) {
        self.0.push(format!("{at} takes {input}"));
    }

    fn effect(&mut self, at: NodeId, effect: &Effect) {
        self.0.push(format!("  {at} {effect}"));
    }

    fn member_effect(&mut self, at: NodeId, effect: &MemberEffect) {
        let text = match effect {
            MemberEffect::Send { to, message } => format!("sends {message} to {to}"),
            MemberEffect::Save { saved, token: _ } => format!("saves {}", describe_saved(saved)),
            MemberEffect::View(view) => format!("gives its shards {}", view.id()),
            // Members do not suspect each other here, and time does not pass.
            MemberEffect::Suspect { .. }
            | MemberEffect::Addresses
            | MemberEffect::Displaced(_)
            | MemberEffect::Disagrees { .. }
            | MemberEffect::ReadClock { .. }
            | MemberEffect::SetTimer { .. }
            | MemberEffect::Choose { .. } => return,
        };
        self.0.push(format!("  {at} {text}"));
    }

    fn panic(&mut self, panic: &CorePanic) {
        if let Some(input) = &panic.input {
            self.input(panic.node, input);
        }
        self.0.push(format!("  {} panics at {}", panic.node, panic.report));
    }

    fn note(&mut self, witness: Witness) {
        self.0.push(format!("  * {witness}"));
    }
}
