//! Random histories of one key, which generate only states that its replicas can reach.
//!
//! Objects change only as replicas change them: dots are unique and gapless (V1, V2), contexts come
//! from states that a client read, a repeated addition creates no dot (C1), and a replica may
//! forget its actor or lose its latest writes. The merge laws are checked on these states, because
//! some do not hold on arbitrary objects.

use std::{collections::BTreeSet, sync::Arc};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind},
    id::{AddId, Incarnation, PutId},
    object::{Addition, MergePolicy, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};
use proptest::{collection::vec, prelude::*, sample::Index};

/// The number of replicas in a history.
pub(crate) const COPIES: usize = 4;

/// One event at one replica.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A put with the context of the state at index `context`, or a blind put.
    Put { at: usize, context: Option<Index>, put_id: u8, time_us: u8 },
    /// A delete by a client that has read the state `context`.
    Delete { at: usize, context: Index },
    /// A cart operation, which cancels additions and optionally adds one.
    Change { at: usize, cancel: Vec<u8>, add: Option<u8> },
    /// A merge of some earlier state of any copy.
    Merge { into: usize, from: Index },
    /// The replica forgets its actor, as after a restart.
    Forget { at: usize },
    /// The replica rolls back to an earlier state and forgets its actor.
    Lose { at: usize, to: Index },
}

/// The bucket type that a history exercises.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Shape {
    /// Puts and deletes with contexts.
    Register,
    /// Additions and cancellations in a cart. Nearly all histories exceed its `cancelled_bound`.
    Cart,
    /// Puts without contexts in a last-write-wins bucket.
    Latest,
}

/// One replica's copy of the key.
#[derive(Clone, Debug, Default)]
struct Copy {
    object: Object,
    /// The copy's last dot, unless it has forgotten its actor.
    own: Option<Dot>,
    /// The copy's earlier states, oldest first.
    past: Vec<Object>,
}

/// The outcome of a history.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) policy: MergePolicy,
    copies: Vec<Copy>,
    /// Every state of every copy, oldest first.
    pub(crate) states: Vec<Object>,
    /// The number of actors created.
    opened: u64,
    /// The dots of all writes.
    pub(crate) made: BTreeSet<Dot>,
    /// All contexts that writes used, joined.
    pub(crate) used: VersionVector,
    /// The add_ids of all additions.
    pub(crate) added: BTreeSet<AddId>,
    /// The add_ids of all cancellations.
    pub(crate) cancelled: BTreeSet<AddId>,
    /// All puts, in the order in which a last-write-wins bucket prefers them.
    pub(crate) puts: BTreeSet<(u64, PutId)>,
}

impl Shape {
    /// Generates histories of this kind. With `losses`, replicas may roll back.
    pub(crate) fn histories(self, losses: bool) -> impl Strategy<Value = Vec<Step>> {
        vec(self.step(losses), 1..40)
    }

    fn step(self, losses: bool) -> BoxedStrategy<Step> {
        let at = 0..COPIES;
        let merge =
            (at.clone(), any::<Index>()).prop_map(|(into, from)| Step::Merge { into, from });
        let forget = at.clone().prop_map(|at| Step::Forget { at });
        let lose = (at.clone(), any::<Index>()).prop_map(|(at, to)| Step::Lose { at, to });
        let losing = if losses { 1 } else { 0 };
        let write = match self {
            Self::Register => {
                let put = (at.clone(), any::<Option<Index>>(), 0..12_u8, 0..9_u8);
                let put = put.prop_map(|(at, context, put_id, time_us)| Step::Put {
                    at,
                    context,
                    put_id,
                    time_us,
                });
                let delete = (at, any::<Index>());
                let delete = delete.prop_map(|(at, context)| Step::Delete { at, context });
                prop_oneof![3 => put, 1 => delete].boxed()
            }
            Self::Latest => (at, 0..12_u8, 0..9_u8)
                .prop_map(|(at, put_id, time_us)| Step::Put { at, context: None, put_id, time_us })
                .boxed(),
            Self::Cart => (at, vec(0..12_u8, 0..3), prop::option::weighted(0.7, 0..12_u8))
                .prop_map(|(at, cancel, add)| Step::Change { at, cancel, add })
                .boxed(),
        };
        prop_oneof![4 => write, 4 => merge, 1 => forget, losing => lose].boxed()
    }

    fn policy(self) -> MergePolicy {
        let name = BucketName::new("history").expect("a valid name");
        let (kind, conflict) = match self {
            Self::Register => (Kind::Register, Conflict::Siblings),
            Self::Latest => (Kind::Register, Conflict::LastWriteWins),
            Self::Cart => (Kind::Cart, Conflict::Siblings),
        };
        MergePolicy::of(&Bucket { conflict, cancelled_bound: 2, ..Bucket::new(name, kind, 3) })
    }
}

impl World {
    /// Returns the state after executing `history`.
    pub(crate) fn after(shape: Shape, history: &[Step]) -> Self {
        let mut world = Self {
            policy: shape.policy(),
            copies: vec![Copy::default(); COPIES],
            states: vec![Object::new()],
            opened: 0,
            made: BTreeSet::new(),
            used: VersionVector::default(),
            added: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            puts: BTreeSet::new(),
        };
        for step in history {
            world.take_step(step);
        }
        world
    }

    /// Returns the current object of each replica.
    pub(crate) fn copies(&self) -> Vec<Object> {
        self.copies.iter().map(|copy| copy.object.clone()).collect()
    }

    /// Returns the merge of all replicas.
    pub(crate) fn merged(&self) -> Object {
        let merge = |all: Object, copy: &Copy| all.merge(&copy.object, self.policy);
        self.copies.iter().fold(Object::new(), merge)
    }

    fn take_step(&mut self, step: &Step) {
        let policy = self.policy;
        let (at, object) = match step {
            Step::Put { at, context, put_id, time_us } => {
                let seen = context.map_or_else(VersionVector::default, |at| self.read_context(at));
                self.used = self.used.join(&seen);
                let dot = self.next_dot(*at);
                let value = value(*put_id, *time_us);
                self.puts.insert((value.time_us, value.put_id));
                (*at, self.copies[*at].object.put(policy, &seen, dot, value))
            }
            Step::Delete { at, context } => {
                let seen = self.read_context(*context);
                self.used = self.used.join(&seen);
                (*at, self.copies[*at].object.delete(&seen))
            }
            Step::Change { at, cancel, add } => (*at, self.change(*at, cancel, *add)),
            Step::Merge { into, from } => {
                (*into, self.copies[*into].object.merge(from.get(&self.states), policy))
            }
            Step::Forget { at } => {
                self.copies[*at].own = None;
                return;
            }
            Step::Lose { at, to } => {
                let copy = &mut self.copies[*at];
                if !copy.past.is_empty() {
                    copy.past.truncate(to.index(copy.past.len()) + 1);
                    copy.object = copy.past.pop().unwrap_or_default();
                    copy.own = None;
                }
                return;
            }
        };
        let copy = &mut self.copies[at];
        copy.past.push(std::mem::replace(&mut copy.object, object.clone()));
        self.states.push(object);
    }

    fn change(&mut self, at: usize, cancel: &[u8], add: Option<u8>) -> Object {
        let cancel: Vec<AddId> = cancel.iter().map(|id| AddId((*id).into())).collect();
        self.cancelled.extend(&cancel);
        let object = self.copies[at].object.change(&cancel, None);
        let Some(add_id) = add.map(|id| AddId(id.into())) else { return object };
        self.added.insert(add_id);
        if object.knows(add_id) {
            return object;
        }
        let dot = self.next_dot(at);
        let sku = format!("sku{add_id}");
        let added = Addition::new(add_id, sku, 1);
        object.change(&[], Some((dot, added)))
    }

    fn read_context(&self, state: Index) -> VersionVector {
        state.get(&self.states).seen().clone()
    }

    /// Allocates a replica's next dot (V1, V2), under a new actor if it has forgotten its own.
    fn next_dot(&mut self, at: usize) -> Dot {
        let dot = match self.copies[at].own {
            Some(own) => Dot { counter: own.counter + 1, ..own },
            None => {
                self.opened += 1;
                let actor = Actor { incarnation: Incarnation(at as u64 + 1), n: self.opened };
                Dot { actor, counter: 1 }
            }
        };
        self.copies[at].own = Some(dot);
        self.made.insert(dot);
        dot
    }
}

/// Returns a value whose put id is derived from its content, so that equal ids imply equal values.
fn value(put_id: u8, time_us: u8) -> Value {
    let bytes = Arc::from([put_id]);
    Value {
        put_id: PutId(u128::from(put_id) << 8 | u128::from(time_us)),
        time_us: time_us.into(),
        bytes,
    }
}
