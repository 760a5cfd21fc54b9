//! Backup scans and restores. A closed bucket accepts writes only from the restore that closed it.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    Config, CopyQuery, Effect, Effects, Input, ReapRun, Replica, Report, Timer,
    bucket::{BucketName, RestoreId},
    id::{AddId, ClusterId, Incarnation, NodeId, PutId},
    key::{Key, Partition, RecordKey},
    object::{Addition, Entry, Object, Value},
    record::Record,
    request::{Operation, Refusal, Request, Response},
    ring::Command,
    vector_clock::{Actor, Dot, VersionVector},
    view::View,
};
use cartwheel_simulator::scripted::{Replicas, Setup};

use crate::support::{
    layouts::{layout, view},
    requests::{key, put, sloppy},
};

type Disk = BTreeMap<RecordKey, Record>;

const RESTORED: Actor = Actor { incarnation: Incarnation(99), n: 1 };

fn restore_id() -> RestoreId {
    RestoreId::new(7).expect("not zero")
}

/// Returns the view after closing the bucket `default` for `restore`, or reopening it if `None`.
fn changed(before: &View, restore: Option<RestoreId>) -> Arc<View> {
    let name = BucketName::new("default").expect("a name");
    let command = Command::BucketRestore { name, restore };
    let next = before.layout().step(&[command], false).expect("the bucket exists");
    Arc::new(View::new(Arc::new(next)))
}

fn step(replica: &mut Replica, disk: &mut Disk, input: Input) -> Effects {
    let mut effects = Effects::new();
    replica.step(disk, input, &mut effects);
    let tokens = effects
        .clone()
        .into_iter()
        .filter_map(|effect| if let Effect::Sync(token) = effect { Some(token) } else { None });
    for token in tokens {
        replica.step(disk, Input::Synced(token), &mut effects);
    }
    effects
}

fn execute(replica: &mut Replica, disk: &mut Disk, operation: Operation) -> Response {
    let request = Request { quorum: Some(1), ..sloppy(key("default", "k"), operation) };
    let effects = step(replica, disk, Input::Request { number: 1, request });
    let reply = effects.into_iter().find_map(|effect| {
        if let Effect::Reply { response, .. } = effect { Some(response) } else { None }
    });
    reply.expect("a single node responds immediately")
}

fn old_value(counter: u64) -> (Dot, Entry) {
    let value = Value { put_id: PutId(1), time_us: 0, bytes: (*b"old").into() };
    (Dot { actor: RESTORED, counter }, Entry::Value(value))
}

fn restored(restore: RestoreId) -> Operation {
    let (dot, entry) = old_value(1);
    let seen = VersionVector::from_dots([dot]);
    let object = Object::from_parts(seen, vec![(dot, entry)], Vec::new());
    Operation::Restore { restore: Some(restore), object }
}

/// Starts reaping, and returns whether the replica requests a round.
fn reaps(replica: &mut Replica, disk: &mut Disk) -> bool {
    let effects = step(replica, disk, Input::Reap(ReapRun::up_to(None)));
    effects.iter().any(|effect| matches!(effect, Effect::Report(Report::Reap { .. })))
}

#[test]
fn closed_bucket_accepts_only_its_restore() {
    let first = Arc::new(View::new(Arc::new(layout([1], 1))));
    let closed = changed(&first, Some(restore_id()));
    let open = changed(&closed, None);
    let (mut replica, mut disk) = started(&closed);
    let refused = |response: Response| {
        let Response::Refused(refusal) = response else { panic!("not refused: {response}") };
        refusal
    };
    for operation in [Operation::Get, put(5, b"new".to_vec()), Operation::Delete { context: None }]
    {
        assert_eq!(refused(execute(&mut replica, &mut disk, operation)), Refusal::Closed);
    }
    let other = RestoreId::new(8).expect("not zero");
    assert_eq!(refused(execute(&mut replica, &mut disk, restored(other))), Refusal::OtherRestore);
    assert!(disk.is_empty(), "a refusal stores nothing");
    for _ in 0..2 {
        let response = execute(&mut replica, &mut disk, restored(restore_id()));
        assert!(matches!(response, Response::Written { .. }), "{response}");
    }
    step(&mut replica, &mut disk, Input::View(open));
    assert_eq!(
        refused(execute(&mut replica, &mut disk, restored(restore_id()))),
        Refusal::OtherRestore
    );
    let Response::Found { object, .. } = execute(&mut replica, &mut disk, Operation::Get) else {
        panic!("the bucket is open")
    };
    assert_eq!(object.entries().len(), 1, "a restore is idempotent");
}

fn started(view: &Arc<View>) -> (Replica, Disk) {
    let config = Config::new(ClusterId(7));
    let mut replica = Replica::new(NodeId(1), Incarnation(1), config);
    let mut disk = Disk::new();
    step(&mut replica, &mut disk, Input::View(view.clone()));
    (replica, disk)
}

#[test]
fn reaping_skips_a_closed_bucket() {
    let first = Arc::new(View::new(Arc::new(layout([1], 1))));
    let closed = changed(&first, Some(restore_id()));
    let tombstone = VersionVector::from_dots([Dot { actor: RESTORED, counter: 1 }]);
    let object = Object::from_parts(tombstone, Vec::new(), Vec::new());
    for (view, is_reaped) in [(&first, true), (&closed, false)] {
        let (mut replica, mut disk) = started(view);
        let place = view.place(key("default", "k"));
        disk.insert(place, Record { object: object.clone(), ..Record::default() });
        assert_eq!(reaps(&mut replica, &mut disk), is_reaped, "{}", view.id());
    }
}

#[test]
fn deleted_bucket_refuses_requests_cannot_reopen_and_is_purged() {
    let first = Arc::new(View::new(Arc::new(layout([1], 1))));
    let (mut replica, mut disk) = started(&first);
    execute(&mut replica, &mut disk, put(5, b"live".to_vec()));
    assert!(!disk.is_empty() && !reaps(&mut replica, &mut disk));
    let deleted = changed(&first, Some(RestoreId::NEVER));
    let (mut replica, _) = started(&deleted);
    for operation in [Operation::Get, put(6, b"new".to_vec()), restored(RestoreId::NEVER)] {
        let refused = Response::Refused(Refusal::UnknownBucket);
        assert_eq!(execute(&mut replica, &mut disk, operation), refused);
    }
    let name = BucketName::new("default").expect("a name");
    let again = Command::BucketCreate(first.bucket(&name).expect("the bucket existed").clone());
    for command in [again, Command::BucketRestore { name, restore: None }] {
        assert!(deleted.layout().step(&[command], false).is_err());
    }
    assert!(!reaps(&mut replica, &mut disk) && disk.is_empty(), "it needs no round");
}

#[test]
fn an_object_whose_version_vector_does_not_cover_its_entries_is_refused() {
    let closed = changed(&View::new(Arc::new(layout([1], 1))), Some(restore_id()));
    let (mut replica, mut disk) = started(&closed);
    for seen in [VersionVector::default(), VersionVector::from_dots([old_value(1).0])] {
        let object = Object::from_parts(seen, vec![old_value(2)], Vec::new());
        let restore = Operation::Restore { restore: Some(restore_id()), object };
        let response = execute(&mut replica, &mut disk, restore);
        assert_eq!(response, Response::Refused(Refusal::UncoveredEntry));
    }
    assert!(disk.is_empty());
}

/// With a fixed limit, an object that takes longer to replicate would keep its bucket closed.
#[test]
fn deadline_of_a_restore_grows_with_its_object() {
    let (mut replica, mut disk) = started(&Arc::new(View::new(Arc::new(layout([1], 1)))));
    for (number, removals, expected_ms) in [(1, 1, 10_000), (2, 65_536, 18_000)] {
        let cancelled = (0..removals).map(AddId).collect();
        let object = Object::from_parts(VersionVector::default(), Vec::new(), cancelled);
        let restore = sloppy(key("carts", "k"), Operation::Restore { restore: None, object });
        let request = Request { timeout_ms: u32::MAX, quorum: Some(1), ..restore };
        let effects = step(&mut replica, &mut disk, Input::Request { number, request });
        let deadline_ms = effects.into_iter().find_map(|effect| {
            let Effect::SetTimer { timer: Timer::Deadline(_), after_ms, .. } = effect else {
                return None;
            };
            Some(after_ms)
        });
        assert_eq!(deadline_ms, Some(expected_ms));
    }
}

#[test]
fn a_late_restore_into_an_open_bucket_does_not_revive_a_reaped_addition() {
    let restore = |add_id| {
        let dot = Dot { actor: RESTORED, counter: 1 };
        let entry = Entry::Addition(Addition::new(add_id, "milk", 1));
        let object =
            Object::from_parts(VersionVector::from_dots([dot]), vec![(dot, entry)], vec![]);
        Operation::Restore { restore: None, object }
    };
    let run = |cluster: &mut Replicas, operation| {
        cluster.request(NodeId(1), sloppy(key("carts", "k"), operation));
        cluster.run_until_idle();
        cluster.ids().into_iter().map(|node| cluster.records(node)).sum::<usize>()
    };
    let mut cluster = Replicas::new(&Setup::default());
    assert_eq!(run(&mut cluster, restore(AddId(5))), 3);
    let cancel = Operation::Change { cancel: [AddId(5)].into(), add: [].into(), context: None };
    run(&mut cluster, cancel);
    cluster.reap(NodeId(1), Some(AddId(5)));
    assert_eq!(run(&mut cluster, restore(AddId(5))), 0);
    assert_eq!(run(&mut cluster, restore(AddId(6))), 3);
}

/// The owner may have applied the restore, and its value may since have been replaced and reaped.
#[test]
fn forwarder_does_not_coordinate_a_restore_in_an_open_bucket() {
    let first = view(1..=4, 16);
    let is_foreign = |key: &Key| !first.owns(NodeId(1), first.partitions().of(key), 3);
    let mut keys = (0..100).map(|number| key("default", format!("k{number}")));
    let key = keys.find(is_foreign).expect("a key that n1 does not own");
    let closed = changed(&first, Some(restore_id()));
    let Operation::Restore { object, .. } = restored(restore_id()) else { unreachable!() };

    // A reap round needs the forwarder's verdict, so that knows by then that the bucket is open.
    for (at_first, restore) in [(&first, None), (&closed, Some(restore_id()))] {
        let (mut replica, mut disk) = started(at_first);
        let request = sloppy(key.clone(), Operation::Restore { restore, object: object.clone() });
        let effects = step(&mut replica, &mut disk, Input::Request { number: 1, request });
        step(&mut replica, &mut disk, Input::View(changed(&closed, None)));
        let timer = effects.into_iter().find_map(|effect| {
            let Effect::SetTimer { timer: timer @ Timer::Fallback(_), .. } = effect else {
                return None;
            };
            Some(timer)
        });
        step(&mut replica, &mut disk, Input::Timeout(timer.expect("it was forwarded")));
        assert!(disk.is_empty(), "{restore:?}");
    }
}

#[test]
fn backup_scan_returns_each_key_of_the_requested_bucket_once() {
    let view = view(1..=3, 1);
    let (replica, mut disk) = started(&view);
    for number in 0..600 {
        for bucket in ["carts", "default"] {
            disk.insert(view.place(key(bucket, format!("k{number:03}"))), Record::default());
        }
    }
    for (bucket, expected) in [(None, 1_200), (BucketName::new("carts"), 600)] {
        let mut query =
            CopyQuery { partition: Partition(0), bucket, after: None, with_values: true };
        let mut keys = Vec::new();
        loop {
            let page = replica.copies(&disk, &query).expect("the replica has a view");
            assert_eq!((page.view, page.owned_sizes), (view.id(), 1));
            keys.extend(page.copies.into_iter().map(|(key, _)| key));
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        assert!(keys.is_sorted_by(|a, b| a < b), "duplicate or unsorted key");
        assert_eq!(keys.len(), expected, "{:?}", query.bucket);
    }
}

#[test]
fn scan_without_values_shows_only_which_writes_are_live() {
    let view = view(1..=3, 1);
    let (replica, mut disk) = started(&view);
    let dot = Dot { actor: RESTORED, counter: 1 };
    let objects = |text: &str| {
        let value = Value { put_id: PutId(1), time_us: 0, bytes: text.as_bytes().into() };
        let addition = Addition::new(AddId(1), text, 1);
        let object = |entry| {
            Object::from_parts(VersionVector::from_dots([dot]), vec![(dot, entry)], Vec::new())
        };
        [
            (key("carts", "k"), object(Entry::Addition(addition))),
            (key("default", "k"), object(Entry::Value(value))),
        ]
    };
    for (key, object) in objects("milk") {
        disk.insert(view.place(key), Record { object, ..Record::default() });
    }
    for (with_values, text) in [(true, "milk"), (false, "")] {
        let query = CopyQuery { partition: Partition(0), bucket: None, after: None, with_values };
        let page = replica.copies(&disk, &query).expect("the replica has a view");
        assert_eq!(page.copies, objects(text));
    }
}
