//! Proptest strategies for records, messages, requests and responses.

use alloc::{string::String, sync::Arc, vec};

use proptest::{
    collection::{btree_map, btree_set, vec as vec_of},
    option,
    prelude::*,
};

use super::samples::refusals;
use crate::{
    bucket::BucketName,
    id::{AddId, ClusterId, Incarnation, NodeId, PutId, RequestId},
    key::{Key, Partition, RecordKey},
    merkle::{Branch, MAX_DEPTH, Sum},
    message::{Body, DeltaBody, Message, Offer, ReadResult, Receipt},
    record::{HintTargets, Record},
    requests::request::{Operation, Request, Response},
    ring::{
        reap_page::{ReapScope, Reapable},
        view::{ViewBump, ViewId},
    },
    versions::{
        change::Change,
        context::{Binding, Context},
        delta::Delta,
        object::{Addition, Digest, Entry, Object, Value},
        vector_clock::{Actor, Dot, VersionVector},
    },
};

fn any_round() -> impl Strategy<Value = Body> {
    let judged = (any::<bool>(), any::<u64>().prop_map(Incarnation));
    let floor = option::of(any::<u128>().prop_map(AddId));
    let actors = vec_of(any_actor(), 0..4).prop_map(|mut actors| {
        actors.sort_unstable();
        actors.dedup();
        ReapScope::Spent(actors.into())
    });
    let scope = prop_oneof![Just(ReapScope::Whole), actors];
    let item = (any_key(), any::<u128>().prop_map(Digest), scope);
    let items = vec_of(item.prop_map(|(key, digest, scope)| Reapable { key, digest, scope }), 0..4);
    prop_oneof![
        Just(Body::Judge),
        Just(Body::Outdated),
        judged.prop_map(|(fit, incarnation)| Body::JudgeOk { fit, incarnation }),
        (floor, items).prop_map(|(floor, mut items)| {
            items.sort_unstable();
            items.dedup_by_key(|item| item.key.clone());
            Body::Reap { floor, items: items.into() }
        }),
    ]
}

fn any_branch() -> impl Strategy<Value = Branch> {
    (0..=MAX_DEPTH, any::<u16>()).prop_map(|(depth, digits)| {
        let digits = u32::from(digits) % (1 << (4 * u32::from(depth)));
        Branch::new(depth, digits as u16).expect("the digits are of that depth")
    })
}

fn any_exchange() -> impl Strategy<Value = Body> {
    let sum = || any::<u128>().prop_map(Sum);
    let key = || option::of(any_key());
    let sums = vec_of((any_branch(), sum()), 0..4);
    let children = vec_of((any::<u8>(), sum()), 0..4).prop_map(Arc::from);
    let differing = option::of(vec_of((any_branch(), children), 0..4));
    let keys = vec_of((any_key(), any::<u128>().prop_map(Digest)), 0..4);
    let keys = (vec_of(any_branch(), 0..4), key(), key(), keys);
    let objects = vec_of((any_key(), any_object()), 0..3);
    let reply = (key(), key(), objects, vec_of(any_key(), 0..3));
    prop_oneof![
        (any::<u8>(), sums, any::<bool>()).prop_map(|(n, sums, is_nonce)| Body::Compare {
            n,
            sums: sums.into(),
            is_nonce
        }),
        (any::<u8>(), sum(), differing).prop_map(|(n, of, differing)| {
            Body::CompareOk { n, of, differing: differing.map(Arc::from) }
        }),
        (any::<u8>(), keys).prop_map(|(n, (leaves, after, until, keys))| Body::Keys {
            n,
            leaves: leaves.into(),
            after,
            until,
            keys: keys.into()
        }),
        (any::<u8>(), reply).prop_map(|(n, (after, next, objects, wanted))| Body::KeysOk {
            n,
            after,
            next,
            objects: objects.into(),
            wanted: wanted.into()
        }),
    ]
}

pub(super) fn any_key() -> impl Strategy<Value = Key> {
    ("[a-z0-9_-]{1,64}", vec_of(any::<u8>(), 0..40)).prop_map(|(bucket, name)| {
        Key::new(BucketName::new(&bucket).expect("the pattern allows valid names only"), name)
    })
}

fn any_actor() -> impl Strategy<Value = Actor> {
    (any::<u64>(), any::<u64>())
        .prop_map(|(incarnation, n)| Actor { incarnation: Incarnation(incarnation), n })
}

fn any_dot() -> impl Strategy<Value = Dot> {
    (any_actor(), 1u64..).prop_map(|(actor, counter)| Dot { actor, counter })
}

fn any_addition() -> impl Strategy<Value = Addition> {
    let fields = any::<(u128, String, Option<String>, u32, bool)>();
    fields.prop_map(|(add_id, sku, attributes, quantity, is_setting)| Addition {
        attributes: attributes.map(Arc::from),
        is_setting,
        ..Addition::new(AddId(add_id), sku, quantity)
    })
}

fn any_entry() -> impl Strategy<Value = Entry> {
    let value = (any::<u128>(), any::<u64>(), vec_of(any::<u8>(), 0..300));
    prop_oneof![
        value.prop_map(|(put_id, time_us, bytes)| Entry::Value(Value {
            put_id: PutId(put_id),
            time_us,
            bytes: bytes.into(),
        })),
        any_addition().prop_map(Entry::Addition),
    ]
}

pub(super) fn any_seen() -> impl Strategy<Value = VersionVector> {
    btree_set(any_dot(), 0..8).prop_map(VersionVector::from_dots)
}

pub(super) fn any_object() -> impl Strategy<Value = Object> {
    let entries = btree_map(any_dot(), any_entry(), 0..6);
    (any_seen(), entries, btree_set(any::<u128>(), 0..6)).prop_map(|(seen, entries, cancelled)| {
        let cancelled = cancelled.into_iter().map(AddId).collect();
        Object::from_parts(seen, entries.into_iter().collect(), cancelled)
    })
}

fn any_view() -> impl Strategy<Value = ViewId> {
    let bump = (any::<u64>(), any::<u64>());
    let bump = bump.prop_map(|(number, by)| ViewBump { number, by: NodeId(by) });
    (any::<u64>(), any::<u64>(), bump).prop_map(|(layout, decree, bump)| ViewId {
        layout,
        decree,
        bump,
    })
}

pub(super) fn any_record() -> impl Strategy<Value = Record> {
    let hint_targets = (any_view(), btree_set(any::<u64>(), 0..4))
        .prop_map(|(view, owners)| HintTargets::new(view, owners.into_iter().map(NodeId)));
    (any_object(), option::of(any_dot()), hint_targets, option::of(any_view())).prop_map(
        |(object, own, hint_targets, corrupt)| Record { object, own, hint_targets, corrupt },
    )
}

fn any_context() -> impl Strategy<Value = Context> {
    (any_key(), any_seen())
        .prop_map(|(key, seen)| Context::new(Binding::new(ClusterId(0xc0ffee), &key), seen))
}

fn any_operation() -> impl Strategy<Value = Operation> {
    let put = (option::of(any_context()), any::<u128>(), any::<u64>(), vec_of(any::<u8>(), 0..300));
    let cancel = vec_of(any::<u128>(), 0..6);
    let change = (cancel, vec_of(any_addition(), 0..4), option::of(any_context()));
    prop_oneof![
        Just(Operation::Get),
        Just(Operation::GetLocal),
        Just(Operation::AcceptLoss),
        put.prop_map(|(context, put_id, time_us, value)| Operation::Put {
            context,
            put_id: PutId(put_id),
            time_us,
            value: value.into(),
        }),
        option::of(any_context()).prop_map(|context| Operation::Delete { context }),
        change.prop_map(|(cancel, add, context)| Operation::Change {
            cancel: cancel.into_iter().map(AddId).collect(),
            add: add.into(),
            context,
        }),
    ]
}

pub(super) fn any_request() -> impl Strategy<Value = Request> {
    (any_key(), any_operation(), any::<Option<u8>>(), any::<bool>(), any::<u32>()).prop_map(
        |(key, operation, quorum, strict, timeout_ms)| Request {
            key,
            operation,
            quorum,
            strict,
            timeout_ms,
        },
    )
}

pub(super) fn any_response() -> impl Strategy<Value = Response> {
    let found = (any_object(), any_context(), any::<(u8, u8, bool, Option<u128>)>());
    prop_oneof![
        found.prop_map(|(object, context, (owners, fallbacks, degraded, forgotten))| {
            Response::Found {
                object,
                context,
                owners,
                fallbacks,
                degraded,
                forgotten: forgotten.map(AddId),
            }
        }),
        (any_object(), any::<u8>())
            .prop_map(|(object, hint_targets)| Response::Held { object, hint_targets }),
        any::<[u8; 3]>().prop_map(|[slots, nodes, zones]| Response::Written {
            slots,
            nodes,
            zones
        }),
        proptest::sample::select(refusals()).prop_map(Response::Refused),
    ]
}

fn any_body() -> impl Strategy<Value = Body> {
    let id =
        (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(coordinator, caller, number)| {
            RequestId { coordinator: Incarnation(coordinator), caller: Incarnation(caller), number }
        });
    let id = id.boxed();
    let key = any_key().boxed();
    let object = any_object().boxed();
    let node = any::<u64>();
    let result = prop_oneof![
        Just(ReadResult::Absent),
        Just(ReadResult::Corrupt),
        object.clone().prop_map(ReadResult::Found),
    ]
    .boxed();
    let digest = any::<u128>().prop_map(Digest).boxed();
    let offer = (key.clone(), digest.clone(), option::of(object.clone()))
        .prop_map(|(key, digest, object)| Offer { key, digest, object });
    let receipt = proptest::sample::select(&[Receipt::Held, Receipt::Wanted, Receipt::Refused]);
    prop_oneof![
        (id.clone(), node, key.clone(), object.clone()).prop_map(|(request, slot, key, object)| {
            Body::Put { request, slot: NodeId(slot), key, object }
        }),
        (id.clone(), node).prop_map(|(request, slot)| Body::PutOk { request, slot: NodeId(slot) }),
        (id.clone(), key.clone()).prop_map(|(request, key)| Body::Get { request, key }),
        (id.clone(), result).prop_map(|(request, result)| Body::GetOk { request, result }),
        (key.clone(), object.clone()).prop_map(|(key, object)| Body::Repair { key, object }),
        vec_of(offer, 0..3).prop_map(|offers| Body::Handoff { offers: offers.into() }),
        vec_of((digest, receipt), 0..3).prop_map(|all| Body::HandoffOk { receipts: all.into() }),
        key.clone().prop_map(|key| Body::Recover { key }),
        (key, object, any::<bool>()).prop_map(|(key, object, corrupt)| Body::RecoverOk {
            key,
            object,
            corrupt
        }),
        (id.clone(), any_request()).prop_map(|(request, asked)| Body::Forward { request, asked }),
        (id, any_response()).prop_map(|(request, response)| Body::ForwardOk { request, response }),
        any_exchange(),
        any_round(),
        any_delta(),
    ]
}

pub(super) fn any_message() -> impl Strategy<Value = Message> {
    (any_view(), any::<u32>(), any_body()).prop_map(|(view, partition, body)| Message {
        view,
        partition: Partition(partition),
        body,
    })
}

pub(super) fn any_record_key() -> impl Strategy<Value = RecordKey> {
    // Few partitions and a small alphabet produce many shared prefixes, where ordering bugs show.
    let key = ("[a-c_-]{1,3}", vec_of(0u8..3, 0..4));
    (0u32..3, key).prop_map(|(partition, (bucket, name))| RecordKey {
        partition: Partition(partition << 20 | partition),
        key: Key::new(BucketName::new(&bucket).expect("valid"), name),
    })
}

pub(super) fn any_delta() -> impl Strategy<Value = Body> {
    let request =
        RequestId { coordinator: Incarnation(1), caller: Incarnation(u64::MAX), number: 5 };
    let slot = NodeId(u64::MAX);
    (any_key(), any_object(), any_seen(), 0..8).prop_map(move |(key, object, seen, kind)| {
        let delta = Delta::new(&object, &seen);
        let body = match kind {
            0 => DeltaBody::Get { request, key, seen },
            1 => DeltaBody::GetOk { request, delta },
            2 => DeltaBody::Put { request, slot, key, delta },
            3 => DeltaBody::PutLacks { request, slot, key },
            4 => {
                let change = Change { base: seen, written: object };
                DeltaBody::Change { request, slot, key, change }
            }
            5 => DeltaBody::GetIfDifferent { request, digest: object.digest(&key), key },
            6 => DeltaBody::GetEqual { request, digest: object.digest(&key) },
            _ => DeltaBody::Repair { key, delta },
        };
        body.into()
    })
}
