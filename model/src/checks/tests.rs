//! Tests of the checks: each property against a world that violates it.

use std::sync::Arc;

use cartwheel_properties::claims;
use cartwheel_protocol::{
    Compared, CopyPage, CopyQuery, Effect, FreeSpace, Input, Report, TreeId,
    bucket::Kind,
    id::{AddId, Incarnation, NodeId},
    membership::ClusterTime,
    object::{Addition, Value},
    reap_page::Reaped,
    record::{HintTargets, Record, Storage as _, Stored},
    request::{Refusal, Response},
    vector_clock::{Actor, Dot, VersionVector},
    view::View,
};

use super::*;
use crate::{
    budget::Budget,
    mutants::Caught,
    presets::Preset,
    world::{
        action::Action,
        client::{Attempt, Script, Task, TaskKind},
        network::Network,
        plan::{Quorums, WorldPlan},
    },
};

fn dot(counter: u64) -> Dot {
    Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter }
}

fn op(client: u8) -> Op {
    Op { client, step: 0 }
}

fn object(entries: Vec<(Dot, Entry)>, cancelled: &[AddId]) -> Object {
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, cancelled.to_vec())
}

fn value(client: u8) -> Entry {
    let bytes = Arc::from(op(client).to_string().as_bytes());
    Entry::Value(Value { put_id: op(client).put_id(), time_us: 0, bytes })
}

fn addition(client: u8, quantity: u32) -> Entry {
    Entry::Addition(Addition::new(op(client).add_id(0), "milk", quantity))
}

/// Two owners. The first has received the request of each task, one client for each.
fn requested(kind: Kind, tasks: &[Task]) -> World {
    let plan = tasks
        .iter()
        .fold(WorldPlan::new(2, 0, kind), |plan, task| plan.client(Script::new([task.clone()])));
    let mut world = World::new(&plan, None);
    for client in 0..tasks.len() as u8 {
        world.apply(Action::Invoke { client, at: 0 }, &mut ());
    }
    assert_eq!(world.violation(), None);
    world
}

fn store(world: &mut World, object: Object) {
    store_at(world, 0, object);
}

fn store_at(world: &mut World, at: usize, object: Object) {
    let key = world.setup().keys[0].clone();
    let record = Record { object, ..Record::default() };
    write_at(world, at, key, record);
}

/// Writes a record as a step of the node would.
fn write_at(world: &mut World, at: usize, key: RecordKey, record: Record) {
    let disk = &mut world.hosts[at].make_mut().disk;
    disk.write(key, Some(record));
    let batch = disk.end_step(Vec::new()).expect("something was written");
    disk.sync();
    let written = Written { batch, drops_hint: false, repairs_record: false, reaped: Vec::new() };
    world.check_written(at, &written, &mut ());
}

fn shown(world: &mut World, client: u8, object: &Object) -> Option<Property> {
    world.check_read(op(client), object, 2, 0, &mut ());
    world.violation()
}

fn put() -> Task {
    Task::new(TaskKind::Put, &[0]).strict()
}

fn get() -> Task {
    Task::new(TaskKind::Get, &[0]).strict()
}

/// Applies actions until none is enabled.
fn run_to_end(world: &mut World) {
    while let Some(action) = world.enabled().first() {
        world.apply(*action, &mut ());
    }
}

/// A quiet world in which every task is done.
fn done(kind: Kind, tasks: &[Task]) -> World {
    let mut world = requested(kind, tasks);
    run_to_end(&mut world);
    assert_eq!(world.violation(), None);
    assert!(world.is_quiet() && world.is_finished());
    world
}

#[test]
fn an_acknowledged_write_that_left_a_disk_is_detected() {
    let mut world = done(Kind::Register, &[put()]);
    world.hosts[1].make_mut().wipe();
    assert_eq!(world.violation(), Some(Property::AcknowledgedIsDurable));
    world.ghost.make_mut().lose(1);
    assert_eq!(world.violation(), None, "a disk that was lost is forgiven");
}

#[test]
fn a_value_that_no_client_wrote_is_detected() {
    let mut world = requested(Kind::Register, &[put()]);
    assert_eq!(shown(&mut world, 0, &object(vec![(dot(1), value(0))], &[])), None);
    let strange = object(vec![(dot(1), value(3))], &[]);
    assert_eq!(shown(&mut world, 0, &strange), Some(Property::NoPhantomValues));
    let mut world = requested(Kind::Register, &[put()]);
    store(&mut world, strange);
    assert_eq!(world.violation(), Some(Property::NoPhantomValues));
}

#[test]
fn a_dot_that_names_a_second_value_is_detected() {
    let mut world = requested(Kind::Register, &[put(), put()]);
    store(&mut world, object(vec![(dot(1), value(0))], &[]));
    assert_eq!(world.violation(), None);
    store(&mut world, object(vec![(dot(1), value(1))], &[]));
    assert_eq!(world.violation(), Some(Property::DotsAreUnique));
}

#[test]
fn an_addition_in_two_forms_is_detected() {
    let task = Task::new(TaskKind::Add, &[0]);
    let mut world = requested(Kind::Cart, std::slice::from_ref(&task));
    let twice = |second| object(vec![(dot(1), addition(0, 1)), (dot(2), second)], &[]);
    assert_eq!(shown(&mut world, 0, &twice(addition(0, 1))), None);
    let in_two_forms = twice(addition(0, 2));
    assert_eq!(shown(&mut world, 0, &in_two_forms), Some(Property::NoDuplicateAdditions));
}

#[test]
fn a_strict_read_that_misses_a_strict_write_is_detected() {
    let world = done(Kind::Register, &[put()]);
    let missed = world.check_strict_read(0, op(0).bit(), &Object::new(), &mut ());
    assert_eq!(missed.map(|(property, _)| property), Some(Property::StrictReadsSeeStrictWrites));
    let seen = object(vec![(dot(1), value(0))], &[]);
    assert_eq!(world.check_strict_read(0, op(0).bit(), &seen, &mut ()), None);
}

#[test]
fn a_replaced_value_that_is_back_on_a_disk_is_detected() {
    let mut world = done(Kind::Register, &[put(), put()]);
    let replaced = world.ghost.dots_of(op(0).put_id().0).next().expect("it was written");
    let second = world.ghost.dots_of(op(1).put_id().0).next().expect("it was written");
    let write = world.ghost.make_mut().write_mut(op(1)).expect("it was invoked");
    write.removes = VersionVector::from_dots([replaced]);
    let seen = VersionVector::from_dots([replaced, second]);
    let after = Object::from_parts(seen.clone(), vec![(second, value(1))], Vec::new());
    for at in 0..2 {
        store_at(&mut world, at, after.clone());
    }
    assert_eq!(world.violation(), None);
    let back = vec![(replaced, value(0)), (second, value(1))];
    store_at(&mut world, 1, Object::from_parts(seen, back, Vec::new()));
    assert_eq!(world.violation(), Some(Property::NoResurrectedSibling));
}

#[test]
fn a_replaced_value_that_is_back_is_detected() {
    let mut world = done(Kind::Register, &[put(), put()]);
    let replaced = world.ghost.dots_of(op(0).put_id().0).next().expect("it was written");
    let write = world.ghost.make_mut().write_mut(op(1)).expect("it was invoked");
    write.removes = VersionVector::from_dots([replaced]);
    let both = object(vec![(dot(1), value(0)), (dot(2), value(1))], &[]);
    let violated = world.check_strict_read(0, op(1).bit(), &both, &mut ());
    assert_eq!(violated.map(|(property, _)| property), Some(Property::NoResurrectedSibling));
}

#[test]
fn a_cancelled_addition_that_is_back_is_detected() {
    let cancel = Task::new(TaskKind::Cancel(op(0)), &[0]).strict();
    let world = done(Kind::Cart, &[Task::new(TaskKind::Add, &[0]), cancel]);
    let back = object(vec![(dot(1), addition(0, 1))], &[]);
    let violated = world.check_strict_read(0, op(1).bit(), &back, &mut ());
    assert_eq!(violated.map(|(property, _)| property), Some(Property::CancelledStaysCancelled));
    assert_eq!(world.check_strict_read(0, op(1).bit(), &Object::new(), &mut ()), None);
}

#[test]
fn an_undeliverable_hint_is_detected() {
    let put = Task::new(TaskKind::Put, &[1]).strict();
    let plan = WorldPlan::new(1, 2, Kind::Register).client(Script::new([put])).suspects(1, 0);
    let mut world = World::new(&plan, None);
    world.apply(Action::Invoke { client: 0, at: 1 }, &mut ());
    run_to_end(&mut world);
    assert_eq!(world.violation(), None, "the owner would take it");
    let key = world.setup().keys[0].clone();
    let Stored::Found(mut record) = world.hosts[1].disk.read(&key) else {
        panic!("node 1 holds a hint")
    };
    let view = world.newest().id();
    // A non-owner may accept the hint, but that does not complete the handoff.
    record.hint_targets = HintTargets::new(view, [world.setup().nodes[2]]);
    write_at(&mut world, 1, key, record);
    assert_eq!(world.violation(), Some(Property::HintedHandoffCompletes));
}

#[test]
fn divergent_owners_with_equal_trees_are_detected() {
    let plan = WorldPlan::new(2, 0, Kind::Register).trees();
    let mut world = World::new(&plan, None);
    run_to_end(&mut world);
    assert!(!world.breaks(Property::AntiEntropyConverges));
    // Write the record without updating the Merkle tree.
    store(&mut world, object(Vec::new(), &[AddId(1)]));
    assert!(world.breaks(Property::AntiEntropyConverges));
    assert!(world.breaks(Property::EqualTreesMeanEqualCopies));
    world.left = world.left.with(Budget::Crash, 1);
    world.apply(Action::Crash { node: 0, keep: 0 }, &mut ());
    run_to_end(&mut world);
    assert!(
        !world.breaks(Property::AntiEntropyConverges),
        "a tree that is built again has the record"
    );
}

#[test]
fn an_unrepaired_corrupt_record_is_detected() {
    let plan =
        WorldPlan::new(2, 0, Kind::Register).client(Script::new([put()])).may(Budget::ViewBump, 1);
    let mut world = World::new(&plan, None);
    world.apply(Action::Invoke { client: 0, at: 0 }, &mut ());
    run_to_end(&mut world);
    let key = world.setup().keys[0].clone();
    let record = Record { corrupt: Some(world.newest().id()), ..Record::default() };
    write_at(&mut world, 0, key, record);
    world.ghost.make_mut().lose(1);
    assert_eq!(world.violation(), None, "the scan after the start is still to come");
    world.hosts[0].make_mut().timers.clear();
    assert_eq!(world.violation(), Some(Property::RepairCompletes));
    world.hosts[1].make_mut().wipe();
    assert!(!world.breaks(Property::RepairCompletes), "there is nothing to recover it from");
}

#[test]
fn a_fully_replicated_write_without_a_reply_is_detected() {
    let mut world = requested(Kind::Register, &[put()]);
    world.hosts[0].make_mut().disk.sync();
    let key = world.setup().keys[0].clone();
    let Stored::Found(record) = world.hosts[0].disk.read(&key) else { panic!("n1 holds it") };
    assert_eq!(world.violation(), None, "the other owner has not answered");
    store_at(&mut world, 1, record.object);
    *world.network.make_mut() = Network::default();
    assert_eq!(world.violation(), Some(Property::ReplicatedWritesAreAcked));
}

#[test]
fn a_stalled_request_is_detected() {
    let mut world = requested(Kind::Register, &[put()]);
    while !world.hosts[0].disk.tail().is_empty() {
        world.apply(Action::Sync(0), &mut ());
    }
    *world.network.make_mut() = Network::default();
    assert_eq!(world.violation(), None, "the other owner is asked again after a while");
    world.hosts[0].make_mut().timers.retain(|timer| matches!(timer, Timer::Deadline(_)));
    assert_eq!(world.violation(), Some(Property::LiveQuorumAnswers));
    world.hosts[1].make_mut().wipe();
    assert_eq!(world.violation(), None, "too few live");
}

#[test]
fn a_resurrected_reaped_entry_is_detected() {
    let deleted = Object::from_parts(VersionVector::from_dots([dot(1)]), Vec::new(), Vec::new());
    let cancelled = Object::from_parts(VersionVector::default(), Vec::new(), vec![op(0).add_id(0)]);
    for (kind, task, entry, reaped) in [
        (Kind::Register, put(), value(0), deleted),
        (Kind::Cart, Task::new(TaskKind::Add, &[0]), addition(0, 1), cancelled),
    ] {
        let mut world = requested(kind, &[task]);
        world.ghost.make_mut().reaped.add(&reaped, &Object::new());
        store(&mut world, object(vec![(dot(1), entry)], &[]));
        assert_eq!(world.violation(), Some(Property::ReapedStaysReaped));
    }
}

#[test]
fn every_property_has_a_world_that_breaks_it() {
    let tests = concat!(include_str!("tests.rs"), include_str!("../explore/tests.rs"));
    for property in Property::OF_WORLDS {
        let checks =
            [format!("Some(Property::{property:?})"), format!("breaks(Property::{property:?})")];
        let has_test = checks.iter().any(|check| tests.contains(check));
        let has_mutant = Caught::all().any(|caught| caught.property == property);
        assert!(has_test || has_mutant, "{property:?}");
    }
}

#[test]
fn owners_that_differ_when_quiet_are_detected() {
    let mut world = done(Kind::Register, &[]);
    store(&mut world, object(Vec::new(), &[AddId(1)]));
    assert_eq!(world.violation(), Some(Property::QuiescentReplicasAgree));
}

#[test]
fn a_write_with_a_foreign_context_that_is_acknowledged_is_detected() {
    let mut world = requested(Kind::Register, &[put(), Task::new(TaskKind::PutForeign, &[0])]);
    let attempt = Attempt { host: 0, number: 9, step: 0 };
    world.clients.make_mut()[1].attempts.push(attempt);
    let written = Response::Written { slots: 2, nodes: 2, zones: 1 };
    world.receive_reply(0, 9, &written, None, &mut ());
    assert_eq!(world.violation(), Some(Property::ForeignContextsAreRefused));
}

#[test]
fn a_second_reply_and_a_missing_one_are_detected() {
    let mut world = done(Kind::Register, &[put(), get()]);
    world.receive_reply(0, 1, &Response::Refused(Refusal::NotReady), None, &mut ());
    assert_eq!(world.violation(), Some(Property::OneReplyPerRequest));

    let plan = WorldPlan::new(2, 0, Kind::Register).client(Script::new([put()]));
    let mut silent = World::new(&plan, None);
    silent.apply(Action::Invoke { client: 0, at: 0 }, &mut ());
    assert_eq!(silent.violation(), None);
    silent.hosts[0].make_mut().timers.clear();
    assert_eq!(silent.violation(), Some(Property::OneReplyPerRequest));
}

/// Two owners with R = W = 1. The first has acknowledged a sloppy put, and a read is still to come.
fn acknowledged_by_one(required: &[Property]) -> World {
    let tasks = [Task::new(TaskKind::Put, &[0]), Task::new(TaskKind::Get, &[1])];
    let mut plan = WorldPlan::new(2, 0, Kind::Register).client(Script::new(tasks));
    plan.quorums = Quorums { r: 1, w: 1 };
    plan.required = required.to_vec();
    let mut world = World::new(&plan.may(Budget::Wipe, 1), None);
    world.apply(Action::Invoke { client: 0, at: 0 }, &mut ());
    world
}

#[test]
fn the_loss_of_the_last_copy_is_detected_on_request() {
    for (required, expected) in
        [(&[][..], None), (Property::OPT_IN, Some(Property::NoAcknowledgedWriteIsLost))]
    {
        let mut world = acknowledged_by_one(required);
        world.apply(Action::Wipe(0), &mut ());
        assert_eq!(world.violation(), None, "a copy is in flight");
        world.apply(Action::DropSent(0), &mut ());
        assert_eq!(world.violation(), expected);
    }
}

#[test]
fn a_stale_sloppy_read_is_detected_on_request() {
    for (required, expected) in
        [(&[][..], None), (Property::OPT_IN, Some(Property::ReadsSeeAcknowledgedWrites))]
    {
        let mut world = acknowledged_by_one(required);
        world.apply(Action::Invoke { client: 0, at: 1 }, &mut ());
        assert_eq!(world.violation(), expected);
    }
}

/// The property that the second node violates by a step with these effects.
fn claimed(world: &World, input: &Input, effects: &[Effect]) -> Option<Property> {
    let checked = world.hosts[1].check_claims(&world.setup, world.newest(), input, effects);
    checked.err().map(|violation| violation.property)
}

/// The request that is in flight to the second node, and the effects with which it responds.
fn answered(world: &World) -> (Input, Vec<Effect>) {
    let packet = &world.network.packets()[0];
    let input = Input::Message { from: packet.from, message: packet.message.clone() };
    let effects = effects_of(world, &input);
    (input, effects)
}

/// The effects with which the second node would handle an input.
fn effects_of(world: &World, input: &Input) -> Vec<Effect> {
    let mut host = (*world.hosts[1]).clone();
    let mut effects = Vec::new();
    host.replica.as_mut().expect("it runs").step(&mut host.disk, input.clone(), &mut effects);
    effects
}

#[test]
fn an_acknowledgement_of_a_write_that_is_not_stored_is_detected() {
    let mut world = requested(Kind::Register, &[put()]);
    let (input, effects) = answered(&world);
    assert_eq!(claimed(&world, &input, &effects), Some(Property::AcksMatchDisk));
    world.apply(Action::Deliver(0), &mut ());
    assert_eq!(claimed(&world, &input, &effects), None);
}

#[test]
fn a_slot_that_its_holder_never_filled_is_detected() {
    let mut world = requested(Kind::Register, &[put()]);
    world.apply(Action::Deliver(0), &mut ());
    world.hosts[1].make_mut().wipe();
    let mut excused = world.clone();
    excused.ghost.make_mut().lose(1);
    excused.apply(Action::Deliver(0), &mut ());
    assert_eq!(excused.violation(), None, "it may have held the write before it lost its disk");
    world.apply(Action::Deliver(0), &mut ());
    assert_eq!(world.violation(), Some(Property::AcksMatchDisk));
}

#[test]
fn impossible_counts_are_detected() {
    for (nodes, zones) in [(1, 1), (4, 1), (2, 2)] {
        let mut world = requested(Kind::Register, &[put()]);
        world.check_counts(0, op(0), &Response::Written { slots: 2, nodes, zones });
        assert_eq!(world.violation(), Some(Property::AcksMatchDisk));
    }
}

#[test]
fn a_response_that_differs_from_the_record_is_detected() {
    let mut world = requested(Kind::Register, &[get()]);
    let (input, effects) = answered(&world);
    assert_eq!(claimed(&world, &input, &effects), None);
    store_at(&mut world, 1, object(Vec::new(), &[AddId(1)]));
    assert_eq!(claimed(&world, &input, &effects), Some(Property::ResponsesMatchStorage));
}

/// Returns the state after the warm-up of a preset.
fn warmed_up(text: &str) -> World {
    let world = World::new(Preset::read("test", text, &[]).expect("a preset").world(), None);
    assert_eq!(world.violation(), None);
    world
}

/// Returns a node's object of the first key.
fn object_at(world: &World, at: usize) -> Object {
    world.owner_copies(&world.setup.keys[0]).nth(at).expect("the node is an owner")
}

/// Lets n2 coordinate the next task, a read, and returns the property that it would violate by
/// responding with `object` once it has received the copy of n1.
fn responding(world: &World, object: Object) -> Option<Property> {
    let mut world = world.clone();
    world.apply(Action::Invoke { client: 0, at: 1 }, &mut ());
    world.apply(Action::Deliver(0), &mut ());
    let (input, mut effects) = answered(&world);
    assert_eq!(claimed(&world, &input, &effects), None, "the true response");
    for effect in &mut effects {
        if let Effect::Reply { response: Response::Found { object: found, .. }, .. } = effect {
            *found = object.clone();
        }
    }
    claimed(&world, &input, &effects)
}

#[test]
fn a_read_that_ignores_a_delete_in_the_copy_that_it_counts_is_detected() {
    let tasks = "owners: 2\nclient: put at n1, get at n1, delete at n1, get at n2\nbegins-after:";
    let before = object_at(&warmed_up(&format!("{tasks} c1.2")), 0);
    let world = warmed_up(&format!("{tasks} c1.3"));
    assert_eq!(before.seen(), object_at(&world, 0).seen(), "a delete takes no dot");
    assert_eq!(responding(&world, before), Some(Property::ResponsesMatchStorage));
}

#[test]
fn a_read_must_apply_the_cancellations_of_a_copy() {
    let tasks = "kind: cart\nowners: 2\nclient: cancel c2.1 at n1, get at n2\nclient: add at n1\n\
                 begins-after: c1.1";
    let cancelled = op(1).add_id(0);
    let newer = AddId(cancelled.0 + 1);
    let live = vec![(dot(9), addition(1, 1))];
    for (bound, entries, ids, is_violation) in [
        (2, Vec::new(), vec![cancelled], false),
        (2, Vec::new(), vec![newer], true),
        (2, live.clone(), vec![cancelled], true),
        (1, live, vec![newer], true),
    ] {
        let world = warmed_up(&format!("{tasks}\ncancelled: {bound}"));
        let seen = object_at(&world, 0).seen().with(dot(9));
        let violated = responding(&world, Object::from_parts(seen, entries, ids));
        assert_eq!(violated, is_violation.then_some(Property::ResponsesMatchStorage), "{bound}");
    }
}

/// Returns a world with an acknowledged strict delete, which n2 has undone without changing its
/// vector clock.
fn with_undone_delete(lines: &str) -> (World, Op) {
    let tasks = "client: put at n1 strict, get at n1, delete at n1 strict\nbegins-after:";
    let before = object_at(&warmed_up(&format!("{lines}\n{tasks} c1.2")), 0);
    let mut world = warmed_up(&format!("{lines}\n{tasks} c1.3"));
    store_at(&mut world, 1, before);
    (world, Op { client: 0, step: 2 })
}

#[test]
fn a_barrier_that_completes_without_a_delete_is_detected() {
    let (mut world, delete) = with_undone_delete("owners: 3");
    assert_eq!(world.violation(), Some(Property::QuiescentReplicasAgree));
    world.check_barrier(delete.bit(), world.newest().id(), &mut ());
    assert_eq!(world.violation(), Some(Property::BarriersCoverEarlierWrites));
}

#[test]
fn a_slot_whose_holder_lacks_a_delete_is_detected() {
    let mut put = requested(Kind::Register, &[put()]);
    put.apply(Action::Deliver(0), &mut ());
    let message = put.network.packets()[0].message.clone();

    let (mut world, delete) = with_undone_delete("owners: 3");
    let acknowledgement = |at| Input::Message { from: world.node(at), message: message.clone() };
    let [of_n2, of_n3] = [1, 2].map(acknowledgement);
    world.check_last_slot(0, delete, &of_n3);
    assert_eq!(world.ghost.violated, None);
    world.check_last_slot(0, delete, &of_n2);
    assert_eq!(world.violation(), Some(Property::AcksMatchDisk));
}

#[test]
fn an_owner_that_catches_up_without_a_delete_is_detected() {
    let (mut world, _) = with_undone_delete("outsiders: 1\ndecree: replace n1 by n2");
    world.apply(Action::Decree(1), &mut ());
    world.check_report(1, &Report::CaughtUp(world.newest().id()), &mut ());
    assert_eq!(world.violation(), Some(Property::CatchUpIncludesStrictWrites));
}

#[test]
fn a_new_offer_that_differs_from_the_record_is_detected() {
    for eager_bytes in ["eager-bytes=1", "eager-bytes=255"] {
        let preset = Preset::find("hint-beside-records", &[eager_bytes.into()]).expect("a preset");
        let mut world = World::new(preset.world(), None);
        world.apply(Action::Invoke { client: 0, at: 1 }, &mut ());
        let input = Input::Timeout(Timer::Handoff);
        let effects = effects_of(&world, &input);
        assert_eq!(claimed(&world, &input, &effects), None);
        store_at(&mut world, 1, object(Vec::new(), &[AddId(1)]));
        assert_eq!(claimed(&world, &input, &[]), None, "the number of hints is the same");
        assert_eq!(claimed(&world, &input, &effects), Some(Property::ResponsesMatchStorage));
    }
}

#[test]
fn an_owner_that_stands_in_for_another_owner_is_detected() {
    let plan = WorldPlan::new(3, 1, Kind::Register).client(Script::new([put()]));
    let mut world = World::new(&plan, None);
    let mut request = FirstInput(None);
    world.apply(Action::Invoke { client: 0, at: 0 }, &mut request);
    let request = request.0.expect("the coordinator gets the request");
    let for_n2 = world.network.packets().iter().find(|packet| packet.to == world.node(1));
    let message = &for_n2.expect("the write is replicated").message;
    let sent_to = |at| {
        let send = Effect::Send { to: world.node(at), message: message.clone() };
        let checked = world.hosts[0].check_claims(&world.setup, world.newest(), &request, &[send]);
        checked.err().map(|violation| violation.property)
    };
    assert_eq!([1, 2, 3].map(sent_to), [None, Some(Property::NodesAgreeOnPlacement), None]);
}

/// Keeps the first input that any node handles.
struct FirstInput(Option<Input>);

impl Observer for FirstInput {
    fn input(&mut self, _: NodeId, input: &Input) {
        self.0.get_or_insert_with(|| input.clone());
    }
}

#[test]
fn equal_trees_of_unequal_copies_are_detected() {
    let mut world = done(Kind::Register, &[]);
    let tree = TreeId { partition: world.setup.keys[0].partition, n: 2 };
    let equal = Report::Compared { tree, with: world.node(1), outcome: Compared::Equal };
    world.check_report(0, &equal, &mut ());
    assert_eq!(world.violation(), None);
    store(&mut world, object(Vec::new(), &[AddId(1)]));
    world.check_report(0, &equal, &mut ());
    assert_eq!(world.violation(), Some(Property::ResponsesMatchStorage));
}

/// Returns the property that `node` violates by emitting a report in `view`, in a step that starts
/// with the key absent and ends with the first node's disk contents.
fn reported(world: &World, node: NodeId, view: &View, report: Report) -> Option<Property> {
    let storage = &world.hosts[0].disk;
    let step = claims::Step {
        node,
        view,
        time: ClusterTime::default(),
        config: world.hosts[0].replica.as_ref().expect("it runs").config(),
        input: &Input::Space(FreeSpace::Ample),
        effects: &[Effect::Report(report)],
        written: &[(world.setup.keys[0].clone(), Stored::Absent)],
        storage,
        durable: &|key| storage.read_durable(key),
    };
    step.check().err().map(|violation| violation.property)
}

#[test]
fn a_drained_node_with_a_record_is_detected() {
    let view = done(Kind::Register, &[]).newest().clone();
    let drained = |tasks: &[Task]| {
        reported(&done(Kind::Register, tasks), NodeId(99), &view, Report::Drained(view.id()))
    };
    assert_eq!(drained(&[]), None);
    assert_eq!(drained(&[put()]), Some(Property::DrainedNodesAreEmpty));
}

#[test]
fn an_acknowledged_cancellation_may_be_missing_only_if_it_was_reaped() {
    let cancel = Task::new(TaskKind::Cancel(op(0)), &[0]);
    let mut world = done(Kind::Cart, &[Task::new(TaskKind::Add, &[0]), cancel]);
    let key = world.setup.keys[0].clone();
    let cancelled = world.owner_copies(&key).next().expect("an owner");
    store(&mut world, Object::new());
    assert_eq!(world.violation(), Some(Property::AcknowledgedIsDurable));
    world.ghost.make_mut().reaped.add(&cancelled, &Object::new());
    store_at(&mut world, 1, Object::new());
    assert_eq!(world.violation(), None);
    store(&mut world, object(vec![(dot(1), addition(0, 1))], &[]));
    assert_eq!(world.violation(), Some(Property::ReapedStaysReaped));
}

#[test]
fn an_addition_at_the_floor_is_detected() {
    let world = done(Kind::Cart, &[Task::new(TaskKind::Add, &[0])]);
    let added = |floor: u128| {
        let view = world.newest().carrying(Reaped { fence: None, floor: Some(AddId(floor)) });
        reported(&world, world.node(0), &view, Report::Adopted(view.id()))
    };
    assert_eq!(added(world.entry_id(op(0)) - 1), None);
    assert_eq!(added(world.entry_id(op(0))), Some(Property::ReapFloorsAreEnforced));
}

#[test]
fn incomplete_backup_pages_are_detected() {
    let world = done(Kind::Register, &[put()]);
    let Host { replica, disk, .. } = &*world.hosts[0];
    let check = |change: fn(&mut CopyPage)| {
        let read = |query: &CopyQuery| {
            let page = replica.as_ref().and_then(|replica| replica.copies(disk, query));
            let mut page = page.expect("the node has a view");
            change(&mut page);
            page
        };
        let partition = world.setup.keys[0].partition;
        let checked = claims::check_backup(world.node(0), world.newest(), disk, partition, read);
        checked.err().map(|violation| violation.property)
    };
    assert_eq!(check(|_| {}), None);
    assert_eq!(check(|page| page.copies.clear()), Some(Property::BackupsAreComplete));
    let claims_corruption = |page: &mut CopyPage| {
        page.corrupt.extend(page.copies.iter().map(|(key, _)| key.clone()));
    };
    assert_eq!(check(claims_corruption), Some(Property::BackupsAreComplete));
    assert_eq!(check(|page| page.listed.clear()), Some(Property::BackupsAreComplete));
}
