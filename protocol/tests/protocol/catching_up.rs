//! Catch-up under a virtual clock: the delay caused by a dead source, the choice of sources, the
//! objects that each of them sends, and the limits on page size and transfer rate.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Config, Effect, Input, Report,
    id::{ClusterId, NodeId},
    latency::Latency,
    request::Request,
    ring::Command,
};
use cartwheel_simulator::scripted::{NodeEffect, Replicas};

use crate::support::{
    layouts::{member, view},
    requests::{key, put, sloppy},
};

/// Three nodes own every key, and a fourth joins.
const JOINER: NodeId = NodeId(4);
const PARTITIONS: u32 = 256;
/// The latency of every message and disk write.
const LATENCY_MS: u64 = 1;
/// The time limit of a catch-up.
const END_MS: u64 = 600_000;

/// A page that a source sent to the joiner.
struct Page {
    sent_ms: u64,
    bytes: usize,
}

struct Run {
    cluster: Replicas,
    /// The number of page requests sent to each source.
    requested: BTreeMap<NodeId, usize>,
    /// The number of objects that n1, n2 and n3 have sent to the joiner.
    objects: [usize; 3],
    pages: Vec<Page>,
    /// The time at which the joiner finished catching up.
    caught_up_ms: Option<u64>,
}

impl Run {
    /// Starts three nodes that store `values` values of `bytes` bytes each.
    fn new(config: Config, values: u32, bytes: usize) -> Self {
        let config = Config { anti_entropy_every_ms: 0, ..config };
        let mut cluster = Replicas::timed(view(1..=3, PARTITIONS), config, LATENCY_MS);
        cluster.start(JOINER);
        for number in 0..values {
            let operation = put(u128::from(number) + 1, vec![b'v'; bytes]);
            let request = sloppy(key("default", number.to_be_bytes()), operation);
            cluster.request(NodeId(1), Request { timeout_ms: 500, ..request });
        }
        while cluster.tick(1_000).is_some() {}
        Self {
            cluster,
            requested: BTreeMap::new(),
            objects: [0; 3],
            pages: Vec::new(),
            caught_up_ms: None,
        }
    }

    /// Starts the join, and returns the duration of catch-up in milliseconds.
    fn join(&mut self) -> u64 {
        self.begin_join();
        self.run_for(END_MS).expect("the joiner catches up")
    }

    /// Gives every node the joint view in which the joiner catches up.
    fn begin_join(&mut self) {
        self.cluster.change(&[Command::Join(member(JOINER.0))], &[]).expect("a valid join");
        for id in self.cluster.ids() {
            self.step(id, Input::View(self.cluster.view.clone()));
        }
    }

    /// Tells the joiner that n2 is much nearer than the other sources.
    fn make_n2_nearest(&mut self) {
        for (id, ms) in [(1, 80), (2, 1), (3, 80)] {
            let latency = Latency { read_ms: ms, write_ms: ms };
            self.step(JOINER, Input::Latency { node: NodeId(id), latency });
        }
    }

    /// Runs for at most `max_ms`. Returns the elapsed time if the joiner has caught up.
    fn run_for(&mut self, max_ms: u64) -> Option<u64> {
        let began_ms = self.cluster.now_ms();
        while self.caught_up_ms.is_none() {
            self.cluster.tick(began_ms + max_ms)?.into_iter().for_each(|by| self.note(by));
        }
        Some(self.caught_up_ms? - began_ms)
    }

    fn step(&mut self, id: NodeId, input: Input) {
        self.cluster.step(id, input).into_iter().for_each(|by| self.note(by));
    }

    fn note(&mut self, NodeEffect { node, effect }: NodeEffect) {
        if node == JOINER && matches!(effect, Effect::Report(Report::CaughtUp(_))) {
            self.caught_up_ms = Some(self.cluster.now_ms());
        }
        let Effect::Send { to, message } = effect else { return };
        let text = message.to_string();
        if node == JOINER && text.starts_with("Sync ") {
            *self.requested.entry(to).or_default() += 1;
        }
        if to == JOINER && text.starts_with("SyncPage ") {
            self.pages.push(Page { sent_ms: self.cluster.now_ms(), bytes: text.len() });
            let (_, objects) = message.copies(to).expect("a page has objects");
            self.objects[node.0 as usize - 1] += objects.len();
        }
    }

    /// Returns the number of page requests sent to node `id`.
    fn requested(&self, id: u64) -> usize {
        self.requested.get(&NodeId(id)).copied().unwrap_or(0)
    }
}

fn config() -> Config {
    Config::new(ClusterId(7))
}

#[test]
fn nearest_source_sends_the_objects_and_another_confirms_their_digests() {
    for handoff_page in [1, 3, 64] {
        let mut run = Run::new(Config { handoff_page, ..config() }, 1_000, 10);
        run.make_n2_nearest();
        run.join();
        assert_eq!(run.objects, [0, run.cluster.records(JOINER), 0], "pages of {handoff_page}");
        assert!(run.objects[1] > 500 && run.requested(1) + run.requested(3) > 0);
    }
}

#[test]
fn nearest_source_is_kept_after_one_timeout_and_replaced_after_two() {
    for timeouts in [1, 2] {
        let mut run = Run::new(config(), 1_000, 10);
        run.make_n2_nearest();
        run.cluster.set_silent(NodeId(2), true);
        run.begin_join();
        assert_eq!(run.run_for(u64::from(config().transfer_timeout_ms) / 2), None);
        if timeouts == 1 {
            run.cluster.set_silent(NodeId(2), false);
            run.step(NodeId(2), Input::View(run.cluster.view.clone()));
        }
        run.run_for(END_MS).expect("the joiner catches up");
        let needed = run.cluster.records(JOINER);
        assert_eq!(run.objects.iter().sum::<usize>(), needed, "{timeouts} timeouts");
        assert_eq!(run.objects[1] == needed, timeouts == 1, "{:?}", run.objects);
    }
}

#[test]
fn restarted_joiner_is_sent_only_what_it_lacks() {
    let mut run = Run::new(Config { handoff_page: 3, ..config() }, 1_000, 10);
    run.begin_join();
    while run.cluster.records(JOINER) < 300 {
        assert_eq!(run.run_for(10), None);
    }
    run.cluster.crash(JOINER, 0);
    assert_eq!(run.run_for(10), None);
    let kept = run.cluster.records(JOINER);
    assert!(kept > 200, "{kept} records are durable");
    run.objects = [0; 3];
    run.cluster.start(JOINER);
    run.step(JOINER, Input::View(run.cluster.view.clone()));
    run.run_for(END_MS).expect("the joiner catches up");
    assert_eq!(run.objects.iter().sum::<usize>(), run.cluster.records(JOINER) - kept);
}

#[test]
fn dead_source_costs_only_one_timeout() {
    let all_alive_ms = Run::new(config(), 1_000, 10).join();
    let mut run = Run::new(config(), 1_000, 10);
    run.cluster.set_silent(NodeId(2), true);
    let took_ms = run.join();
    let retry_ms = u64::from(config().transfer_timeout_ms);
    let max_ms = all_alive_ms + 3 * retry_ms / 2;
    assert!(took_ms <= max_ms, "{took_ms} ms, and {all_alive_ms} ms with all sources");
    assert!(run.requested(2) <= PARTITIONS as usize, "{:?}", run.requested);
}

#[test]
fn a_source_that_becomes_suspected_is_replaced_at_once() {
    let all_alive_ms = Run::new(config(), 1_000, 10).join();
    let mut run = Run::new(config(), 1_000, 10);
    run.cluster.set_silent(NodeId(2), true);
    run.begin_join();
    assert_eq!(run.run_for(20), None);
    run.step(JOINER, Input::Suspect { node: NodeId(2), suspected: true });
    let took_ms = 20 + run.run_for(END_MS).expect("the joiner catches up");
    // The request to the suspected source takes one more millisecond per partition.
    let max_ms = all_alive_ms + u64::from(PARTITIONS);
    assert!(took_ms <= max_ms, "{took_ms} ms, and {all_alive_ms} ms with all sources");
}

#[test]
fn unresponsive_sources_are_retried_and_used_once_they_recover() {
    let mut run = Run::new(config(), 100, 10);
    (1..=2).for_each(|id| run.cluster.set_silent(NodeId(id), true));
    run.begin_join();
    assert_eq!(run.run_for(2_300), None);
    (1..=2).for_each(|id| run.cluster.set_silent(NodeId(id), false));
    run.step(NodeId(1), Input::View(run.cluster.view.clone()));
    let took_ms = run.run_for(END_MS).expect("the joiner catches up");
    assert!(took_ms < 2_300, "the backoff outlasts the outage: {took_ms} ms");
}

#[test]
fn pages_are_bounded_in_bytes() {
    let mut run = Run::new(config(), 2_000, 40_000);
    run.join();
    let largest = run.pages.iter().map(|page| page.bytes).max();
    assert!(largest < Some(320_000), "{largest:?}");
    assert!(largest > Some(200_000), "{largest:?}: no page is full");
}

#[test]
fn transfer_is_rate_limited() {
    let bytes_per_s = 4_000_000_u64;
    let config = Config { move_bytes_per_s: bytes_per_s as u32, ..config() };
    let mut run = Run::new(config, 500, 40_000);
    let began_ms = run.cluster.now_ms();
    let took_ms = run.join();
    let bytes: usize = run.pages.iter().map(|page| page.bytes).sum();
    // The initial window of requests is not throttled.
    let window_ms = 16 * (1_u64 << 18) * 1_000 / bytes_per_s;
    let min_ms = bytes as u64 * 1_000 / bytes_per_s - window_ms;
    assert!(took_ms >= min_ms, "{bytes} bytes in {took_ms} ms");
    assert!(took_ms <= 2 * min_ms + 1_000, "{bytes} bytes in {took_ms} ms");
    assert!(run.pages.iter().all(|page| page.sent_ms >= began_ms));
}
