//! Digest reads (V3): only a replica that differs from the coordinator's copy sends its own.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    Config, Effect, Effects, Input, MESSAGE_KINDS, Message, Replica,
    id::{AddId, ClusterId, Incarnation, NodeId},
    key::RecordKey,
    object::{Addition, Entry, Object},
    record::Record,
    request::{Operation, Response},
    vector_clock::{Actor, Dot, VersionVector},
    view::View,
};

use crate::support::{
    layouts::view,
    requests::{key, sloppy},
};

/// An owner of the cart.
struct Owner {
    replica: Replica,
    storage: BTreeMap<RecordKey, Record>,
}

impl Owner {
    fn new(id: u64, wire_version: u8, object: Object) -> Self {
        let view = View::new(view(1..=3, 2).layout().clone()).with_wire_version(wire_version);
        let record = Record { object, ..Record::default() };
        let storage = BTreeMap::from([(view.place(key("carts", "c")), record)]);
        let replica = Replica::new(NodeId(id), Incarnation(id), Config::new(ClusterId(7)));
        let mut owner = Self { replica, storage };
        owner.step(Input::View(Arc::new(view)));
        owner
    }

    fn step(&mut self, input: Input) -> Effects {
        let mut effects = Effects::new();
        self.replica.step(&mut self.storage, input, &mut effects);
        effects
    }

    /// Runs a step, and returns its message to the node `receiver`.
    fn message(&mut self, input: Input, receiver: u64) -> Message {
        let sent = self.step(input).into_iter().find_map(|effect| {
            let Effect::Send { to, message } = effect else { return None };
            (to == NodeId(receiver)).then_some(message)
        });
        sent.expect("a message")
    }
}

/// Returns a cart of `items` items, which remembers `cancelled`.
fn cart(items: u64, cancelled: &[AddId]) -> Object {
    let dot = |counter| Dot { actor: Actor { incarnation: Incarnation(9), n: 1 }, counter };
    let entry = |at| (dot(at), Entry::Addition(Addition::new(AddId(at.into()), "milk", 1)));
    let seen = VersionVector::from_dots([dot(items)]);
    Object::from_parts(seen, (1..=items).map(entry).collect(), cancelled.to_vec())
}

/// Reads the cart from n1 and n2. Returns the kinds of query and response, and the result.
fn read(mut n1: Owner, mut n2: Owner) -> ([&'static str; 2], Object) {
    let request = sloppy(key("carts", "c"), Operation::Get);
    let query = n1.message(Input::Request { number: 1, request }, 2);
    let response = n2.message(Input::Message { from: NodeId(1), message: query.clone() }, 1);
    let kinds = [&query, &response].map(|message| MESSAGE_KINDS[message.kind()]);
    assert!(query.request().is_some() && response.request() == query.request());

    let effects = n1.step(Input::Message { from: NodeId(2), message: response });
    let found = effects.into_iter().find_map(|effect| {
        let Effect::Reply { response: Response::Found { object, .. }, .. } = effect else {
            return None;
        };
        Some(object)
    });
    (kinds, found.expect("a reply"))
}

#[test]
fn equal_replica_is_not_sent_unless_the_cart_is_small() {
    for (items, kinds) in [(1, ["Get", "GetOk"]), (20, ["GetIfDifferent", "GetEqual"])] {
        let [n1, n2] = [1, 2].map(|id| Owner::new(id, 5, cart(items, &[])));
        assert_eq!(read(n1, n2), (kinds, cart(items, &[])));
    }
}

#[test]
fn replica_with_the_same_clock_but_another_removal_is_sent() {
    let newer = cart(20, &[AddId(99)]);
    let read = read(Owner::new(1, 5, cart(20, &[])), Owner::new(2, 5, newer.clone()));
    assert_eq!(read, (["GetIfDifferent", "GetOk"], newer));
}

#[test]
fn node_in_a_view_of_an_older_wire_version_sends_neither_message() {
    for (of_n1, kinds) in [(4, ["Get", "GetOk"]), (5, ["GetIfDifferent", "GetOk"])] {
        let read = read(Owner::new(1, of_n1, cart(20, &[])), Owner::new(2, 4, cart(20, &[])));
        assert_eq!(read, (kinds, cart(20, &[])));
    }
}
