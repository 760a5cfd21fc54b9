//! Handoff by former owners. A record stored by an owner has no hint targets. Once the node no
//! longer owns the key, that must mean "hand off to all current owners" (H1). Otherwise every
//! former owner would drop its copy, and the key would be lost.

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
fn former_owner_hands_off_to_all_owners_and_keeps_its_unacknowledged_copy() {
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
    let stored = storage.read(&record_key);
    assert!(matches!(&stored, Stored::Found(record) if record.hint_targets.is_none()), "{stored}");

    let mut replica = Replica::new(me, Incarnation(2), config);
    replica.step(&mut storage, Input::View(after.clone()), &mut effects);
    effects.clear();
    replica.step(&mut storage, Input::Timeout(Timer::Handoff), &mut effects);
    assert_eq!(storage.read(&record_key), stored, "the copy stays");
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
