//! Hand-written samples of every record, message, request and response, for the golden files.

use alloc::{sync::Arc, vec, vec::Vec};

use crate::{
    bucket::{BucketName, Kind, RestoreId},
    client::cart::Session,
    id::{AddId, ClusterId, Incarnation, NodeId, PutId, RequestId},
    key::{Key, Partition},
    merkle::{Branch, KeptTrees, Sum, Tree, TreeId},
    message::{Body, DeltaBody, Message, Offer, ReadResult, Receipt},
    record::{HintTargets, Record},
    requests::request::{Operation, Refusal, Request, Response},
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

pub(super) fn key(bucket: &str, name: &str) -> Key {
    let bucket = BucketName::new(bucket).expect("a valid name");
    Key::new(bucket, name.as_bytes())
}

pub(super) fn dot(incarnation: u64, n: u64, counter: u64) -> Dot {
    Dot { actor: Actor { incarnation: Incarnation(incarnation), n }, counter }
}

pub(super) fn cart() -> Object {
    let first = dot(0x0102_0304_0506_0708, 1, 2);
    let second = dot(0xffee_ddcc_bbaa_9988, 300, 70_000);
    let milk = Addition::new(AddId(0x0190 << 112 | 1), "milk", 2);
    let tea = Addition {
        attributes: Some(Arc::from(r#"{"tin":true}"#)),
        is_setting: true,
        ..Addition::new(AddId(u128::MAX - 5), "thé", 1_000_000)
    };
    Object::from_parts(
        VersionVector::from_dots([first, second, dot(9, 1, 1)]),
        vec![(first, Entry::Addition(milk)), (second, Entry::Addition(tea))],
        vec![AddId(7), AddId(0x0190 << 112)],
    )
}

pub(super) fn siblings() -> Object {
    let first = dot(1, 1, 1);
    let second = dot(2, 1, 5);
    let value = |id, bytes: &[u8]| {
        let value =
            Value { put_id: PutId(id), time_us: 1_700_000_000_000_000, bytes: bytes.into() };
        Entry::Value(value)
    };
    let entries = vec![(first, value(10, b"one")), (second, value(11, &[0, 255]))];
    Object::from_parts(VersionVector::from_dots([first, second]), entries, vec![])
}

pub(super) fn context() -> Context {
    let binding = Binding::new(ClusterId(0xc0ffee), &key("default", "k"));
    Context::new(binding, siblings().seen().clone())
}

pub(super) fn session() -> Session {
    let mut session = Session::default();
    session.acknowledge(&[], &[Addition::new(AddId(3), "milk", 2)]);
    session.acknowledge(&[AddId(1), AddId(2)], &[Addition::new(AddId(4), "tea", 1)]);
    session
}

pub(super) fn view() -> ViewId {
    ViewId { layout: 3, decree: 200, bump: ViewBump { number: 1, by: NodeId(0xabcdef) } }
}

pub(super) fn records() -> Vec<(&'static str, Record)> {
    let hint_targets = HintTargets::new(view(), [NodeId(1), NodeId(u64::MAX)]);
    let new = Record::default;
    vec![
        ("record new", Record::default()),
        ("record cart", Record { object: cart(), own: Some(dot(9, 1, 1)), ..new() }),
        ("record hint", Record { object: siblings(), hint_targets, ..new() }),
        ("record damaged", Record { object: cart(), corrupt: Some(view()), ..new() }),
    ]
}

pub(super) fn requests() -> Vec<(&'static str, Request)> {
    let asked = |operation, quorum, strict| Request {
        key: key("default", "k"),
        operation,
        quorum,
        strict,
        timeout_ms: 1_000,
    };
    let value = Arc::from(&b"v"[..]);
    let put = Operation::Put { context: Some(context()), put_id: PutId(5), time_us: 99, value };
    let add = Addition::new(AddId(3), "milk", 1);
    let cancel = Arc::from([AddId(1), AddId(2)]);
    let change = Operation::Change { cancel, add: [add].into(), context: None };
    let restore = RestoreId::new(0x00c0_ffee);
    let restore = Operation::Restore { restore, object: siblings() };
    vec![
        ("request get", asked(Operation::Get, None, false)),
        ("request get local", asked(Operation::GetLocal, Some(1), false)),
        ("request put", asked(put, Some(2), true)),
        ("request delete", asked(Operation::Delete { context: Some(context()) }, None, false)),
        ("request accept loss", asked(Operation::AcceptLoss, None, false)),
        ("request restore", asked(restore, None, true)),
        ("request change", Request { key: key("carts", "alice"), ..asked(change, None, false) }),
    ]
}

pub(super) fn refusals() -> Vec<Refusal> {
    vec![
        Refusal::KeyEmpty,
        Refusal::KeyTooLong(1_025),
        Refusal::ValueTooLong((1 << 20) + 1),
        Refusal::SkuLength(0),
        Refusal::UnknownBucket,
        Refusal::WrongKind(Kind::Register),
        Refusal::WrongKind(Kind::Cart),
        Refusal::Quantity(0),
        Refusal::CartFull(1_000),
        Refusal::TooManyCancels { named: 3_000, bound: 2_048 },
        Refusal::TooManySiblings(65),
        Refusal::ForeignContext,
        Refusal::Quorum { asked: 4, n: 3 },
        Refusal::StrictQuorum { asked: 1, least: 2 },
        Refusal::TooFewZones { asked: 3, zones: 2 },
        Refusal::Overloaded,
        Refusal::NotReady,
        Refusal::Corrupt,
        Refusal::Unavailable { have: 1, need: 2 },
        Refusal::DiskFull,
        Refusal::NotCorrupt,
        Refusal::OwnersSilent { answered: 1, owners: 2 },
        Refusal::TooOld(AddId(u128::MAX / 11)),
        Refusal::Closed,
        Refusal::OtherRestore,
        Refusal::TooManyAdditions(1_001),
        Refusal::UncoveredEntry,
        Refusal::DiskStalled,
        Refusal::AttributesLength(1_025),
    ]
}

pub(super) fn responses() -> Vec<(&'static str, Response)> {
    let found = Response::Found {
        object: siblings(),
        context: context(),
        owners: 1,
        fallbacks: 1,
        degraded: true,
        forgotten: Some(AddId(u128::MAX / 9)),
    };
    let refused = refusals().into_iter().map(|why| ("response refused", Response::Refused(why)));
    let mut responses = vec![
        ("response found", found),
        ("response held", Response::Held { object: cart(), hint_targets: 2 }),
        ("response written", Response::Written { slots: 3, nodes: 4, zones: 2 }),
    ];
    responses.extend(refused);
    responses
}

pub(super) fn messages() -> Vec<(&'static str, Message)> {
    let request =
        RequestId { coordinator: Incarnation(0x11), caller: Incarnation(0x22), number: 300 };
    let key = key("carts", "alice");
    let slot = NodeId(0x0303);
    let object = cart();
    let digest = Digest(u128::MAX / 3);
    let after = Some(key.clone());
    let next = self::key("carts", "bob");
    let copies: Arc<[(Key, Object)]> = [(next.clone(), cart())].into();
    let asked = requests()[2].1.clone();
    let response = responses()[0].1.clone();
    let offer = |object| Offer { key: key.clone(), digest, object };
    let receipts = [Receipt::Held, Receipt::Wanted, Receipt::Refused].map(|of| (digest, of));
    let requester = request.coordinator;
    let bodies = [
        ("put", Body::Put { request, slot, key: key.clone(), object: object.clone() }),
        ("put ok", Body::PutOk { request, slot }),
        ("get", Body::Get { request, key: key.clone() }),
        ("get ok absent", Body::GetOk { request, result: ReadResult::Absent }),
        ("get ok found", Body::GetOk { request, result: ReadResult::Found(object.clone()) }),
        ("get ok damaged", Body::GetOk { request, result: ReadResult::Corrupt }),
        ("repair", Body::Repair { key: key.clone(), object: object.clone() }),
        ("handoff", Body::Handoff { offers: [offer(Some(object)), offer(None)].into() }),
        ("handoff ok", Body::HandoffOk { receipts: receipts.into() }),
        ("recover", Body::Recover { key: key.clone() }),
        ("recover ok", Body::RecoverOk { key, object: cart(), corrupt: true }),
        ("sync", Body::Sync { n: 3, requester, after: None, until: None, known: [].into() }),
        (
            "sync on",
            Body::Sync {
                n: 5,
                requester,
                after: after.clone(),
                until: Some(next.clone()),
                known: [digest].into(),
            },
        ),
        ("sync page", Body::SyncPage { n: 3, requester, after, objects: copies, next: Some(next) }),
        (
            "sync page last",
            Body::SyncPage { n: 5, requester, after: None, objects: [].into(), next: None },
        ),
        ("forward", Body::Forward { request, asked }),
        ("forward ok", Body::ForwardOk { request, response }),
    ];
    let bodies = bodies.into_iter().chain(exchange()).chain(round()).chain(deltas());
    let message = |body| Message { view: view(), partition: Partition(1_023), body };
    bodies.into_iter().map(|(name, body)| (name, message(body))).collect()
}

/// The items of a reap round.
pub(super) fn reapable() -> Arc<[Reapable]> {
    let actor = |incarnation| dot(incarnation, 300, 1).actor;
    let spent = ReapScope::Spent([actor(5), actor(u64::MAX)].into());
    let item =
        |name, scope| Reapable { key: key("carts", name), digest: Digest(u128::MAX / 5), scope };
    [item("alice", ReapScope::Whole), item("bob", spent)].into()
}

/// The messages of a reap round.
fn round() -> Vec<(&'static str, Body)> {
    let incarnation = Incarnation(0x0909);
    vec![
        ("judge", Body::Judge),
        ("judge ok", Body::JudgeOk { fit: true, incarnation }),
        ("reap", Body::Reap { floor: Some(AddId(u128::MAX / 7)), items: reapable() }),
        ("reap without floor", Body::Reap { floor: None, items: Arc::from([]) }),
        ("outdated", Body::Outdated),
    ]
}

/// The messages of an anti-entropy exchange.
fn exchange() -> Vec<(&'static str, Body)> {
    let alice = key("carts", "alice");
    let bob = key("carts", "bob");
    let branch = |depth, digits| Branch::new(depth, digits).expect("a branch of a tree");
    let children = Arc::from([(0, Sum(1)), (15, Sum(u128::MAX / 3))]);
    let differing = [(Branch::ROOT, children), (branch(1, 9), Arc::from([]))];
    let leaves = Arc::from([branch(2, 0xab), branch(3, 0xfff)]);
    let after = Some(alice.clone());
    let until = Some(bob.clone());
    let keys = Arc::from([(bob.clone(), Digest(u128::MAX / 5))]);
    let objects = Arc::from([(bob.clone(), cart())]);
    let wanted = Arc::from([bob.clone()]);
    vec![
        (
            "compare",
            Body::Compare {
                n: 3,
                sums: [(branch(1, 9), Sum(u128::MAX / 7))].into(),
                is_nonce: false,
            },
        ),
        ("compare ok no tree", Body::CompareOk { n: 3, of: Sum(u128::MAX / 9), differing: None }),
        (
            "compare ok equal",
            Body::CompareOk { n: 3, of: Sum(u128::MAX / 9), differing: Some(Arc::from([])) },
        ),
        (
            "compare ok",
            Body::CompareOk { n: 3, of: Sum(u128::MAX / 9), differing: Some(Arc::from(differing)) },
        ),
        ("keys", Body::Keys { n: 3, leaves, after: after.clone(), until, keys }),
        ("keys ok", Body::KeysOk { n: 3, after, next: Some(bob), objects, wanted }),
    ]
}

fn deltas() -> Vec<(&'static str, Body)> {
    let request =
        RequestId { coordinator: Incarnation(0x11), caller: Incarnation(0x22), number: 300 };
    let slot = NodeId(0x0303);
    let key = key("default", "k");
    let seen = VersionVector::from_dots([dot(1, 1, 3)]);
    let delta = Delta::new(&siblings(), &seen);
    let change = Change { base: seen.clone(), written: cart() };
    // Both halves have the bits of a signalling NaN, which an encoding as floats must keep.
    let digest = Digest(0xfff0_0000_0000_0002_7ff0_0000_0000_0001);
    let deltas = [
        ("get unseen", DeltaBody::Get { request, key: key.clone(), seen }),
        ("get unseen ok", DeltaBody::GetOk { request, delta: delta.clone() }),
        ("put unseen", DeltaBody::Put { request, slot, key: key.clone(), delta: delta.clone() }),
        ("put lacks", DeltaBody::PutLacks { request, slot, key: key.clone() }),
        ("repair unseen", DeltaBody::Repair { key: key.clone(), delta }),
        ("put change", DeltaBody::Change { request, slot, key: key.clone(), change }),
        ("get if different", DeltaBody::GetIfDifferent { request, key, digest }),
        ("get equal", DeltaBody::GetEqual { request, digest }),
    ];
    deltas.map(|(name, body)| (name, body.into())).into()
}

pub(super) fn trees() -> KeptTrees {
    let tree = Tree::from(vec![(0, Sum(1)), (0xfff, Sum(u128::MAX / 3))]);
    let id = |partition| TreeId { partition: Partition(partition), n: 3 };
    KeptTrees(vec![(id(0), Tree::default()), (id(1_023), tree)])
}
