use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::Zone,
    key::{Partition, Partitions},
    ring::{Layout, Member},
    view::View,
};

use super::*;

/// Four nodes. Those at the addresses n1, n2 and n3 own everything, in this order.
fn routes() -> Arc<Routes> {
    let member = |at: u64| Member {
        id: NodeId(at),
        name: format!("node{at}").into(),
        address: format!("outdated{at}").into(),
        zone: Zone("z".into()),
        weight: 1,
    };
    let partitions = Partitions::new(1).expect("a power of two");
    let layout = Layout::form((1..=4).map(member), partitions, Bucket::built_in());
    let view = View::new(Arc::new(layout.expect("a layout")));
    let ranked = view.layout().preference_list(Partition(0), 3);
    let addresses =
        ranked.into_iter().zip(1..).map(|(node, rank)| (node, format!("n{rank}").into()));
    let directory = Directory::new(ClusterId(1), &view, &addresses.collect());
    let routes = Routes::new(ConnectOptions::default(), Vec::new());
    *routes.directory.lock() = Some(Arc::new(directory));
    Arc::new(routes)
}

fn route(routes: &Routes, address: &str) -> Route {
    Route { endpoint: routes.endpoint(address), member: None, is_pinned: false }
}

fn ranked(routes: &Arc<Routes>, only_best: bool, now: Instant) -> Vec<String> {
    let key = Key::new(BucketName::new("default").expect("a name"), *b"k");
    let mut candidates = routes.candidates(&key, Target::Owners, only_best, now);
    candidates.sort_by_key(Candidate::rank);
    candidates.iter().map(|candidate| candidate.node.address().to_owned()).collect()
}

fn candidates_at(routes: &Arc<Routes>, now: Instant) -> Vec<String> {
    ranked(routes, false, now)
}

#[test]
fn first_attempt_considers_other_members_only_if_all_owners_are_avoided() {
    let routes = routes();
    let now = Instant::now();
    routes.mark_failed("n1", "a failure");
    routes.mark_failed("n2", "a failure");
    assert_eq!(ranked(&routes, true, now), ["n3", "n1", "n2"]);
    routes.mark_failed("n3", "a failure");
    assert_eq!(ranked(&routes, true, now), ["n4", "n1", "n2", "n3"]);
}

#[test]
fn seeds_take_turns_until_a_failed_member_responds() {
    let mut routes = routes();
    Arc::get_mut(&mut routes).expect("not shared").seeds = vec!["s1".into(), "s2".into()];
    let much_later = Instant::now() + 10 * FAILURE_PENALTY;
    let first_source = || routes.next_directory_sources(much_later).remove(0);
    assert_eq!([first_source(), first_source()], ["s1", "s1"]);
    routes.mark_failed("n1", "a failure");
    assert_eq!([first_source(), first_source()], ["s2", "s1"]);
    route(&routes, "n1").mark_ok();
    assert_eq!([first_source(), first_source()], ["s1", "s1"]);
}

#[test]
fn an_owner_that_leaves_its_requests_unanswered_is_tried_after_the_other_owners() {
    let routes = routes();
    let began = Instant::now();
    let first = routes.track(route(&routes, "n1"), Duration::ZERO);
    let second = routes.track(route(&routes, "n1"), Duration::ZERO);
    assert_eq!(candidates_at(&routes, began), ["n1", "n2", "n3", "n4"], "it has just got them");
    let later = Instant::now() + SILENT_AFTER;
    assert_eq!(candidates_at(&routes, later), ["n2", "n3", "n1", "n4"]);
    drop(first);
    assert_eq!(candidates_at(&routes, later), ["n2", "n3", "n1", "n4"], "the second still waits");
    drop(second);
    assert_eq!(candidates_at(&routes, later), ["n1", "n2", "n3", "n4"], "nobody waits");
}

#[test]
fn an_answer_ends_the_silence_and_a_failure_is_worse_than_it() {
    let routes = routes();
    let _in_flight = routes.track(route(&routes, "n1"), Duration::ZERO);
    let later = Instant::now() + SILENT_AFTER;
    route(&routes, "n1").mark_ok();
    assert_eq!(candidates_at(&routes, later - SILENT_AFTER), ["n1", "n2", "n3", "n4"]);
    let silent = Instant::now() + SILENT_AFTER;
    routes.mark_failed("n2", "a failure");
    assert_eq!(candidates_at(&routes, silent), ["n3", "n1", "n4", "n2"]);
}

#[tokio::test]
async fn node_with_an_abandoned_request_is_tried_last_until_it_answers() {
    let routes = routes();
    let given_up = routes.track(route(&routes, "n1"), Duration::ZERO);
    given_up.route.endpoint.unanswered.lock().since = Some(Instant::now() - SILENT_AFTER);
    drop(given_up);
    let much_later = Instant::now() + 10 * FAILURE_PENALTY;
    assert_eq!(candidates_at(&routes, much_later), ["n2", "n3", "n4", "n1"]);
    route(&routes, "n1").mark_ok();
    assert_eq!(candidates_at(&routes, much_later), ["n1", "n2", "n3", "n4"]);
    let ended = routes.track(route(&routes, "n1"), Duration::ZERO);
    ended.route.endpoint.unanswered.lock().since = Some(Instant::now() - SILENT_AFTER);
    ended.end();
    assert_eq!(candidates_at(&routes, much_later), ["n1", "n2", "n3", "n4"], "it has answered");
}

#[test]
fn if_all_owners_are_silent_they_are_tried_in_their_order() {
    let routes = routes();
    let _in_flight =
        ["n1", "n2", "n3"].map(|address| routes.track(route(&routes, address), Duration::ZERO));
    let later = Instant::now() + SILENT_AFTER;
    assert_eq!(candidates_at(&routes, later), ["n1", "n2", "n3", "n4"]);
}

/// With one of three nodes paused, all 64 callers of a fast cluster were once waiting there within
/// [`SILENT_AFTER`], and nothing was acknowledged until they gave up.
#[test]
fn an_owner_with_many_requests_is_silent_as_soon_as_a_later_one_is_answered_elsewhere() {
    let routes = routes();
    let began = Instant::now();
    let earlier = routes.track(route(&routes, "n2"), Duration::ZERO);
    let mut waiting: Vec<_> = (0..OVERTAKEN_THRESHOLD)
        .map(|_| routes.track(route(&routes, "n1"), Duration::ZERO))
        .collect();
    earlier.end();
    assert_eq!(candidates_at(&routes, began), ["n1", "n2", "n3", "n4"], "it was sent before");
    let mut later = routes.track(route(&routes, "n2"), Duration::ZERO);
    later.sent += Duration::from_nanos(1);
    later.end();
    assert_eq!(candidates_at(&routes, began), ["n2", "n3", "n1", "n4"]);
    waiting.pop().expect("a request").end();
    assert_eq!(candidates_at(&routes, began), ["n1", "n2", "n3", "n4"], "few may be unlucky");
}

#[test]
fn nearest_owner_is_tried_first_until_its_response_is_overdue() {
    let routes = routes();
    let ms = Duration::from_millis;
    let directory = routes.directory().expect("a layout");
    let ranked = directory.layout().preference_list(Partition(0), 3);
    let mut latencies = routes.latencies.lock();
    latencies.set_members(ranked.iter().copied().zip(["c", "b", "a", "a"]));
    for (node, round_trip) in [(ranked[0], 140), (ranked[1], 70), (ranked[3], 1)] {
        latencies.connected(node, ms(round_trip));
        // No ping is due during the test.
        latencies.start_ping(node, Duration::from_secs(3_600));
    }
    drop(latencies);
    let waiting = routes.track(route(&routes, "n3"), ms(70));
    assert_eq!(candidates_at(&routes, waiting.sent + ms(139)), ["n3", "n2", "n1", "n4"]);
    assert_eq!(candidates_at(&routes, waiting.sent + ms(140)), ["n2", "n1", "n3", "n4"]);
}

#[tokio::test]
async fn failed_request_does_not_postpone_the_next_dial() {
    let routes = Routes::new(ConnectOptions::default(), Vec::new());
    routes.mark_failed("no-port", "an earlier failure");
    let why = routes.connection("no-port").await.expect_err("the address is malformed");
    assert!(why.contains("expected HOST:PORT"), "{why}");
}

#[tokio::test]
async fn address_is_probed_only_while_a_member_has_it() {
    let routes = routes();
    let mut probing = Box::pin(probe_until_reachable(Arc::downgrade(&routes), "n1".to_owned()));
    let refreshed = async {
        while routes.refreshed.lock().is_none() {
            tokio::task::yield_now().await;
        }
    };
    let deadline = Duration::from_secs(30);
    tokio::select! {
        () = &mut probing => panic!("n1 is still a member"),
        asked = tokio::time::timeout(deadline, refreshed) => asked.expect("the layout is fetched"),
    }

    let mut moved = Directory::clone(&routes.directory().expect("a layout"));
    for member in moved.members.iter_mut().filter(|member| &*member.address == "n1") {
        member.address = "elsewhere".into();
    }
    *routes.directory.lock() = Some(Arc::new(moved));
    tokio::time::timeout(deadline, probing).await.expect("the probes end");
}
