//! Tests of the simulated cluster's public API.

use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind, RestoreId},
    id::AddId,
    key::Key,
    object::{Addition, Object},
    request::{Operation, Refusal, Request, Response},
    ring::Command,
};
use cartwheel_simulator::{Cluster, DiskSpeed, Network, RequestOutcome, Settings, Span};

const SECOND: u64 = 1_000_000;

fn cart(name: &str) -> Key {
    Key::new(BucketName::new("carts").expect("a valid name"), name.as_bytes())
}

fn add(cart: Key, id: u128) -> Request {
    let add = [Addition::new(AddId(id), "milk", 1)].into();
    let operation = Operation::Change { cancel: [].into(), add, context: None };
    Request { key: cart, operation, quorum: None, strict: false, timeout_ms: 1_000 }
}

/// Sends a request and runs the cluster until it completes.
fn call(cluster: &mut Cluster, host: usize, request: Request) -> RequestOutcome {
    let number = cluster.request(host, request);
    let deadline = cluster.now_us() + 10 * SECOND;
    while cluster.now_us() < deadline {
        cluster.run_until(deadline);
        assert!(cluster.violation().is_none(), "{:?}", cluster.violation());
        if let Some((_, outcome)) =
            cluster.take_outcomes().into_iter().find(|(of, _)| *of == number)
        {
            return outcome;
        }
    }
    panic!("no answer within ten seconds");
}

fn settle(cluster: &mut Cluster) {
    let deadline = cluster.now_us() + 60 * SECOND;
    while !cluster.unsettled().is_empty() {
        assert!(cluster.now_us() < deadline, "{:?}", cluster.unsettled());
        cluster.run_until(cluster.now_us() + SECOND / 10);
        assert!(cluster.violation().is_none(), "{:?}", cluster.violation());
    }
}

/// Returns settings with an unreliable network and occasional slow fsyncs.
fn rough(seed: u64) -> Settings {
    let network = Network {
        lost_ppm: 20_000,
        duplicated_ppm: 20_000,
        late_ppm: 10_000,
        late_us: Span::new(SECOND / 100, SECOND),
        ..Network::SOUND
    };
    let disk =
        DiskSpeed { slow_ppm: 10_000, slow_us: Span::new(10_000, 300_000), ..DiskSpeed::SOUND };
    Settings { network, disk, encodes_messages: true, ..Settings::new(seed, 5) }
}

/// Runs 300 cart additions while one node crashes and another is paused. Returns the trace hash.
fn play(seed: u64) -> u64 {
    let mut cluster = Cluster::new(rough(seed)).expect("the layout forms");
    let mut acknowledged = Vec::new();
    for id in 0..300_u128 {
        match id {
            50 => cluster.crash(1),
            100 => cluster.pause(2, true),
            150 => cluster.start(1),
            200 => cluster.pause(2, false),
            _ => {}
        }
        let name = format!("cart-{}", id % 7);
        let outcome = call(&mut cluster, [0, 3, 4][id as usize % 3], add(cart(&name), id + 1));
        if matches!(outcome, RequestOutcome::Response(Response::Written { .. })) {
            acknowledged.push((name, AddId(id + 1)));
        }
    }
    assert!(acknowledged.len() > 290, "{} of 300", acknowledged.len());
    settle(&mut cluster);
    for (name, add_id) in acknowledged {
        let read = Request { operation: Operation::Get, strict: true, ..add(cart(&name), 0) };
        let RequestOutcome::Response(Response::Found { object, .. }) = call(&mut cluster, 1, read)
        else {
            panic!("{name} cannot be read");
        };
        assert!(object.additions().iter().any(|found| found.add_id == add_id), "{add_id} is lost");
    }
    let counts = cluster.counts();
    assert!(counts.lost > 0 && counts.duplicated > 0 && counts.late > 0, "{counts:?}");
    assert_eq!(cluster.unexpected_errors(), [""; 0]);
    cluster.trace()
}

#[test]
fn acknowledged_additions_survive_a_crash_a_pause_and_a_bad_network() {
    for seed in 0..20 {
        play(seed);
    }
}

#[test]
fn same_seed_gives_same_trace() {
    assert_eq!(play(7), play(7));
    assert_ne!(play(7), play(8));
}

#[test]
fn purging_a_deleted_bucket_leaves_other_buckets_intact() {
    let name = BucketName::new("old").expect("a valid name");
    let old = |id: u128| Key::new(name.clone(), [id as u8 % 8]);
    let copies =
        |cluster: &mut Cluster| (0..8).map(|id| holders(cluster, &old(id)).len()).sum::<usize>();
    for seed in 0..20 {
        let mut settings = rough(seed);
        settings.buckets.push(Bucket::new(name.clone(), Kind::Cart, 3));
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        let mut kept = Vec::new();
        // One node misses writes and the decree, so that there are hints of the deleted bucket.
        for id in 1..40 {
            let delete =
                Command::BucketRestore { name: name.clone(), restore: Some(RestoreId::NEVER) };
            match id {
                9 => assert!(copies(&mut cluster) > 0, "seed {seed}: nothing was written"),
                10 => cluster.crash(1),
                20 => cluster.stage(0, 1, delete).expect("it is staged"),
                30 => cluster.start(1),
                _ => {}
            }
            call(&mut cluster, 2, add(old(id), id));
            let outcome = call(&mut cluster, 3, add(cart("kept"), 100 + id));
            kept.extend(
                matches!(outcome, RequestOutcome::Response(Response::Written { .. }))
                    .then_some(100 + id),
            );
        }
        // Replication continues after the last reply, and a late message may still leave a hint.
        cluster.run_until(cluster.now_us() + 3 * SECOND);
        settle(&mut cluster);
        let refused = RequestOutcome::Response(Response::Refused(Refusal::UnknownBucket));
        assert_eq!(call(&mut cluster, 1, add(old(0), 99)), refused, "seed {seed}");
        assert_eq!(copies(&mut cluster), 0, "seed {seed}: records are left");
        let holds_all = |copy: &Object| {
            kept.iter().all(|id| copy.additions().iter().any(|one| one.add_id.0 == *id))
        };
        let copies = holders(&mut cluster, &cart("kept"));
        assert!(copies.len() == 3 && copies.iter().all(holds_all), "seed {seed}");
    }
}

/// Returns every node's non-empty local copy of `key`.
fn holders(cluster: &mut Cluster, key: &Key) -> Vec<Object> {
    let read = Request { operation: Operation::GetLocal, ..add(key.clone(), 0) };
    let held = |host| {
        let RequestOutcome::Response(Response::Held { object, .. }) =
            call(cluster, host, read.clone())
        else {
            panic!("host {host} does not show its copy");
        };
        object
    };
    (0..5).map(held).filter(|object| !object.is_new()).collect()
}

/// The change in progress waits for the hung node, which never catches up. The node keeps
/// gossiping, so it is not suspected, yet its removal must not wait for that change.
#[test]
fn member_with_a_hung_disk_is_removed_during_a_change_that_waits_for_it() {
    for asked in [0, 1] {
        let mut cluster = Cluster::new(Settings::new(1, 5)).expect("the layout forms");
        settle(&mut cluster);
        let hung = cluster.member(0).id;
        cluster.set_hung(0, true);
        cluster.stage(asked, 1, Command::Weight(hung, 4)).expect("the weight is allowed");
        cluster.run_until(cluster.now_us() + 30 * SECOND);
        let view = cluster.newest_view().expect("there is a view");
        assert!(view.next().is_some(), "the change waits for the hung node");

        cluster.stage(asked, 2, Command::Remove(hung)).expect("the removal is allowed");
        cluster.run_until(cluster.now_us() + 30 * SECOND);
        assert!(cluster.violation().is_none(), "{:?}", cluster.violation());
        let view = cluster.newest_view().expect("there is a view");
        assert!(view.next().is_none() && !view.is_member(hung), "stuck in {}", view.id());
    }
}

/// Sends `per_s` additions per second, spread over 256 carts, for some seconds. `id` maps an
/// addition's number to its id. Returns the number that were acknowledged in that time.
fn load(cluster: &mut Cluster, per_s: u64, seconds: u64, id: impl Fn(u64) -> u128) -> u64 {
    let mut acknowledged = 0;
    for number in 0..per_s * seconds {
        cluster.request(0, add(cart(&format!("cart-{}", number % 256)), id(number)));
        let until_us = cluster.now_us() + SECOND / per_s;
        while cluster.now_us() < until_us {
            cluster.run_until(until_us);
            assert_eq!(cluster.violation(), None);
            for (_, outcome) in cluster.take_outcomes() {
                let is_ok = matches!(outcome, RequestOutcome::Response(Response::Written { .. }));
                acknowledged += u64::from(is_ok);
            }
        }
    }
    acknowledged
}

/// Returns how many of 1,000 additions to large carts are acknowledged within their two seconds.
fn additions_to_large_carts(zones: [usize; 3], round_trip_ms: u32, disk: DiskSpeed) -> u64 {
    let zone_latency = ZoneLatency(vec![round_trip_ms]);
    let mut settings = Settings { zones: zones.into(), zone_latency, disk, ..Settings::new(1, 3) };
    // Every cart is large, and about eight fit into the window.
    settings.core.max_running_bytes = 1 << 10;
    settings.core.window_bytes = 1 << 10;
    let mut cluster = Cluster::new(settings).expect("the layout forms");
    cluster.run_until(SECOND);
    load(&mut cluster, 256, 3, |_| 1);
    load(&mut cluster, 500, 2, |_| 1)
}

#[test]
fn distance_does_not_limit_additions_to_large_carts() {
    for round_trip_ms in [0, 80, 150] {
        let acknowledged = additions_to_large_carts([0, 1, 2], round_trip_ms, DiskSpeed::SOUND);
        assert!(acknowledged > 900, "{acknowledged} of 1000 at {round_trip_ms} ms");
    }
}

#[test]
fn distant_owner_does_not_widen_the_window_of_a_slow_local_quorum() {
    let slow = DiskSpeed { sync_us: Span::new(30_000, 40_000), ..DiskSpeed::SOUND };
    let acknowledged = additions_to_large_carts([0, 0, 1], 150, slow);
    assert!((100..500).contains(&acknowledged), "{acknowledged} of 1000");
}

/// Each of the 16 trees gets 3.5 writes per second. Comparing them in every rotation would add 1.8
/// messages to the four of a write.
#[test]
fn anti_entropy_adds_few_messages_to_continuous_writes() {
    let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
    cluster.run_until(5 * SECOND);
    let before = cluster.counts().sent;
    let writes = load(&mut cluster, 56, 64, |number| u128::from(number) + 1);
    let per_write = (cluster.counts().sent - before) as f64 / writes as f64;
    assert!(per_write < 4.5, "{per_write:.2} messages per write");
}
