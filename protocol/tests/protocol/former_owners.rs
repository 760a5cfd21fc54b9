//! Former owners of a key: nodes that owned it in an earlier layout and still store it. Their
//! record says that it owes nobody, since owners owe nobody. In a layout in which the node owns no
//! copy, that must read as "owes all owners of the present view" (Hints 2): otherwise every former
//! owner deletes its copy, and the key is gone.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Config, Effect, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    record::{Record, Storage, Stored},
    request::Request,
};

use crate::support::{
    layouts::view,
    requests::{key, put, sloppy},
};

#[test]
fn a_former_owner_hands_its_copy_to_all_owners_and_keeps_it_until_they_have_it() {
    let me = NodeId(1);
    let before = view([1], 1);
    let after = view([2, 3, 4], 1);
    let mut storage: BTreeMap<RecordKey, Record> = BTreeMap::new();
    let config = Config::new(ClusterId(7));
    let mut replica = Replica::new(me, Incarnation(1), config.clone());
    let mut effects = Vec::new();
    let key = key("default", "k");
    let request = Request { quorum: Some(1), ..sloppy(key.clone(), put(1, *b"v")) };
    replica.step(&mut storage, Input::View(before.clone()), &mut effects);
    replica.step(&mut storage, Input::Request { number: 1, request }, &mut effects);
    let record_key = before.place(key);
    let held = storage.read(&record_key);
    assert!(matches!(&held, Stored::Found(record) if record.owed.is_none()), "{held}");

    let mut replica = Replica::new(me, Incarnation(2), config);
    replica.step(&mut storage, Input::View(after.clone()), &mut effects);
    effects.clear();
    replica.step(&mut storage, Input::Timeout(Timer::Handoff), &mut effects);
    assert_eq!(storage.read(&record_key), held, "the copy stays");
    let receivers = effects.iter().filter_map(|effect| match effect {
        Effect::Send { to, .. } => Some(*to),
        Effect::Reply { .. }
        | Effect::Sync(_)
        | Effect::SetTimer { .. }
        | Effect::CancelTimer(_)
        | Effect::Report(_) => None,
    });
    let mut receivers: Vec<NodeId> = receivers.collect();
    receivers.sort();
    assert_eq!(receivers, [NodeId(2), NodeId(3), NodeId(4)], "{effects:?}");
}
