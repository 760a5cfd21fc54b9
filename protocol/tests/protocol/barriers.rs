//! Barriers (rule B1): what a pass counts as proof, and what makes a barrier begin again.

use cartwheel_protocol::{
    Barrier, BarrierStatus, Input, PassScope, Timer, id::NodeId, record::Stored,
    request::Operation, ring::Command,
};
use cartwheel_simulator::scripted::{
    Replicas, Setup,
    requests::{add_milk, key, sloppy},
};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

/// Returns two owners that have finished their startup scans.
fn two_owners() -> Replicas {
    let mut setup = Setup { nodes: 2, n: 2, ..Setup::default() };
    setup.config.anti_entropy_every_ms = 5;
    let mut cluster = Replicas::new(&setup);
    work(&mut cluster);
    cluster
}

/// Runs one step of scans, repairs and passes, but neither hinted handoff nor anti-entropy.
fn work(cluster: &mut Replicas) {
    for node in [N1, N2] {
        for timer in [Timer::Trees, Timer::Recover, Timer::Barrier] {
            if cluster.timers(node).any(|set| set == timer) {
                cluster.fire(node, timer);
            }
        }
    }
    cluster.run_until_idle();
}

fn status(cluster: &Replicas, node: NodeId) -> BarrierStatus {
    cluster.replica(node).expect("it runs").barrier_status().expect("it has a view")
}

fn poll(cluster: &mut Replicas, barrier: &mut Barrier) -> bool {
    if let Some(scope) = barrier.request() {
        cluster.step(N1, Input::Barrier(scope));
        cluster.step(N2, Input::Barrier(scope));
    }
    barrier.observe(&[status(cluster, N1), status(cluster, N2)])
}

/// Returns whether a barrier completes while `meanwhile` happens between all polls.
fn completes(cluster: &mut Replicas, mut meanwhile: impl FnMut(&mut Replicas, u128)) -> bool {
    let mut barrier = Barrier::default();
    (1..40).any(|round| {
        meanwhile(cluster, round);
        work(cluster);
        poll(cluster, &mut barrier)
    })
}

fn add_at_n1_only(cluster: &mut Replicas, add_id: u128) {
    let in_flight = cluster.net.len();
    cluster.request(N1, sloppy(key("carts", "c"), add_milk(add_id)));
    cluster.net.truncate(in_flight);
}

#[test]
fn barrier_completes_although_the_owners_never_stay_equal() {
    let mut cluster = two_owners();
    assert!(completes(&mut cluster, add_at_n1_only));
    assert_eq!(cluster.records(N2), 1);
}

#[test]
fn view_bumps_do_not_restart_a_barrier() {
    assert!(completes(&mut two_owners(), |cluster, _| {
        cluster.bump(N1);
        cluster.adopt(N2);
    }));
}

/// Returns whether n1's pass finishes while `meanwhile` happens before each of its offers arrives.
fn finishes_pass(mut meanwhile: impl FnMut(&mut Replicas, u128)) -> bool {
    let mut cluster = Replicas::new(&Setup { nodes: 2, n: 2, ..Setup::default() });
    work(&mut cluster);
    add_at_n1_only(&mut cluster, 1);
    cluster.step(N1, Input::Barrier(PassScope::Everything));
    for round in 2..20 {
        if cluster.net.is_empty() && cluster.timers(N1).any(|set| set == Timer::Barrier) {
            cluster.fire(N1, Timer::Barrier);
        }
        for flight in std::mem::take(&mut cluster.net) {
            if flight.to == N2 {
                meanwhile(&mut cluster, round);
            }
            cluster.deliver(flight);
        }
        cluster.sync(N1);
        cluster.sync(N2);
    }
    status(&cluster, N1).finished == 1 && cluster.records(N2) == 1
}

#[test]
fn pass_finishes_although_its_key_changes_during_every_offer() {
    assert!(finishes_pass(add_at_n1_only));
}

#[test]
fn pass_finishes_although_it_times_out_during_every_offer_of_a_hot_key() {
    assert!(finishes_pass(|cluster, round| {
        add_at_n1_only(cluster, round);
        if cluster.timers(N1).any(|set| set == Timer::Barrier) {
            cluster.fire(N1, Timer::Barrier);
        }
    }));
}

#[test]
fn pass_repeats_the_offer_that_a_view_bump_discards() {
    assert!(finishes_pass(|cluster, round| {
        if round < 8 {
            cluster.bump(N1);
            cluster.adopt(N2);
        }
    }));
}

#[test]
fn corrupt_record_blocks_a_barrier() {
    assert!(!completes(&mut two_owners(), |cluster, round| {
        if round == 4 {
            cluster.overwrite(N2, &cluster.view.place(key("carts", "c")), Stored::Corrupt);
            cluster.request(N2, sloppy(key("carts", "c"), Operation::GetLocal));
        }
    }));
}

#[test]
fn restart_or_layout_change_is_noticed_even_if_another_caller_has_begun_a_session() {
    let restart: fn(&mut Replicas) = |cluster| {
        cluster.crash(N2, 0);
        cluster.start(N2);
    };
    let change: fn(&mut Replicas) = |cluster| {
        cluster.change(&[Command::Weight(N1, 2)], &[]).expect("a valid change");
        cluster.finish().expect("it is in progress");
        cluster.adopt(N1);
    };
    for disturb in [restart, change] {
        let mut cluster = two_owners();
        let mut barrier = Barrier::default();
        assert!(!poll(&mut cluster, &mut barrier) && barrier.has_begun());
        disturb(&mut cluster);
        cluster.adopt(N2);
        assert!(completes(&mut cluster, |_, _| {}));
        assert!(!poll(&mut cluster, &mut barrier) && !barrier.has_begun());
    }
}

#[test]
fn barrier_needs_every_listed_node() {
    let mut cluster = two_owners();
    let mut barrier = Barrier::default();
    cluster.step(N1, Input::Barrier(PassScope::Nothing));
    assert!(!barrier.observe(&[status(&cluster, N1)]) && !barrier.has_begun());
}

#[test]
fn later_requests_share_a_new_pass_that_ignores_older_responses() {
    let mut cluster = two_owners();
    for scope in [PassScope::Everything, PassScope::Everything, PassScope::Nothing] {
        cluster.step(N1, Input::Barrier(scope));
    }
    assert_eq!(status(&cluster, N1).requested, 2);
    cluster.fire(N1, Timer::Barrier);
    let compare = cluster.net.remove(0);
    cluster.deliver(compare);
    let response = cluster.net.remove(0);
    cluster.deliver(response.clone());
    assert_eq!(status(&cluster, N1).finished, 0, "the fsync is outstanding");
    cluster.sync(N1);

    cluster.fire(N1, Timer::Barrier);
    cluster.deliver(response);
    cluster.sync(N1);
    assert_eq!(status(&cluster, N1).finished, 1);
    cluster.run_until_idle();
    assert_eq!(status(&cluster, N1).finished, 2);
}

/// That takes three barriers at once, which is more than the model runs.
#[test]
fn shared_pass_has_the_widest_scope_that_was_requested() {
    use PassScope::{Everything, Hints, Nothing};

    for queued in
        [[Everything, Nothing], [Everything, Hints], [Nothing, Everything], [Hints, Everything]]
    {
        let mut cluster = two_owners();
        add_at_n1_only(&mut cluster, 1);
        cluster.step(N1, Input::Barrier(Nothing));
        for scope in queued {
            cluster.step(N1, Input::Barrier(scope));
        }
        assert_eq!(status(&cluster, N1).requested, 2);

        for _ in 0..10 {
            work(&mut cluster);
        }
        assert_eq!(status(&cluster, N1).finished, 2);
        assert_eq!(cluster.records(N2), 1, "{queued:?}");
    }
}
