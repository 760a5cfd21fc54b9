//! Hinted handoff under a virtual clock: what it sends, reads and writes, what an unhealthy owner
//! costs the others, and whether the hint index agrees with the store (rules H1 to H4).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_protocol::{
    Config, Content, Effect, Effects, FreeSpace, Input, Offer, Priority, Replica, Timer,
    bucket::{Bucket, BucketName, Kind},
    id::{ClusterId, Incarnation, NodeId},
    key::{Partition, Partitions, RecordKey},
    record::{HintTargets, Record, Storage, Stored},
    ring::{Command, Layout},
    view::{Change, View},
};
use proptest::{collection::vec, prelude::*};

use crate::support::{
    layouts::member,
    listing::{Listing, object},
    requests::{key, put, sloppy},
};

/// The node with the hints. The other three own every key of `default` that it does not own.
const HOLDER: NodeId = NodeId(1);
const OWNERS: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];
const UNHEALTHY: NodeId = OWNERS[0];
/// A bucket with N = 1, whose name is the next after `default`.
const SMALL: &str = "default-";
const VALUE_BYTES: usize = 1_000;
const WINDOW_BYTES: usize = 16 * VALUE_BYTES;

/// Four replicas whose stores log their accesses. Only the timers of hinted handoff fire.
struct Cluster {
    config: Config,
    view: Arc<View>,
    replicas: BTreeMap<NodeId, Replica>,
    stores: BTreeMap<NodeId, Listing>,
    now_ms: u64,
    /// The pending inputs, by due time and then in order of creation.
    inputs: BTreeMap<(u64, u64), (NodeId, Input)>,
    last_number: u64,
    /// The delay of messages to [`UNHEALTHY`], or `None` if they are lost. All others take 1 ms.
    delay_ms: Option<u64>,
    /// Every offer that the holder has sent, with its receiver.
    offers: Vec<(NodeId, Offer)>,
}

fn config() -> Config {
    Config { page_bytes: WINDOW_BYTES, ..Config::new(ClusterId(7)) }
}

/// Returns how long a handoff may take once a link has stopped losing messages. The holder ignores
/// one receipt per backoff step, each after the longest timeout, before it sends a lost object
/// again (H4). The hints behind that object then need a scan.
fn max_recovery_ms() -> u64 {
    let config = config();
    let max_timeout_ms = u64::from(config.transfer_timeout_ms) << config.retransmit_doublings;
    let retransmissions = u64::from(config.retransmit_doublings) + 1;
    retransmissions * max_timeout_ms + 2 * u64::from(config.handoff_every_ms)
}

impl Cluster {
    fn new(config: Config, partitions: u32) -> Self {
        let small = Bucket::new(BucketName::new(SMALL).expect("a name"), Kind::Register, 1);
        let buckets: Vec<_> = Bucket::built_in().into_iter().chain([small]).collect();
        let partitions = Partitions::new(partitions).expect("a power of two");
        let layout = Layout::form((1..=4).map(member), partitions, buckets).expect("a layout");
        let mut cluster = Self {
            config,
            view: Arc::new(View::new(Arc::new(layout))),
            replicas: BTreeMap::new(),
            stores: (1..=4).map(|id| (NodeId(id), Listing::default())).collect(),
            now_ms: 0,
            inputs: BTreeMap::new(),
            last_number: 0,
            delay_ms: Some(1),
            offers: Vec::new(),
        };
        (1..=4).for_each(|id| cluster.restart(NodeId(id)));
        cluster
    }

    /// Returns a cluster whose holder has `count` records from its time as an owner.
    fn with_former_owner(config: Config, count: usize) -> Self {
        let mut cluster = Self::new(config, 64);
        for key in cluster.keys(false, count) {
            cluster.store(HOLDER, key, None);
        }
        cluster
    }

    /// Returns `count` keys of the bucket `default` that the holder owns, or that it does not.
    fn keys(&self, is_owned: bool, count: usize) -> Vec<RecordKey> {
        let keys = (0..).map(|number| self.view.place(key("default", format!("k{number}"))));
        keys.filter(|key| self.view.owns(HOLDER, key.partition, 3) == is_owned)
            .take(count)
            .collect()
    }

    /// Stores a record without the replica's knowledge, which is safe before the first run.
    fn store(&mut self, node: NodeId, key: RecordKey, target: Option<NodeId>) {
        let hint_targets = HintTargets::new(self.view.id(), target);
        let record = Record { object: object(VALUE_BYTES), hint_targets, ..Record::default() };
        self.stores.get_mut(&node).expect("a member").write(key, Some(record));
    }

    /// Has the holder coordinate a put, whether or not it owns the key.
    fn write(&mut self, key: &RecordKey) {
        let number = self.next_number();
        let request = sloppy(key.key.clone(), put(number.into(), *b"v"));
        for node in OWNERS {
            self.step(HOLDER, Input::Suspect { node, suspected: true });
        }
        self.step(HOLDER, Input::Request { number, request });
        for node in OWNERS {
            self.step(HOLDER, Input::Suspect { node, suspected: false });
        }
    }

    fn restart(&mut self, node: NodeId) {
        let incarnation = Incarnation(self.next_number());
        self.inputs.retain(|_, (at, _)| *at != node);
        self.replicas.insert(node, Replica::new(node, incarnation, self.config.clone()));
        self.step(node, Input::View(self.view.clone()));
    }

    fn adopt(&mut self, view: View) {
        self.view = Arc::new(view);
        (1..=4).for_each(|id| self.step(NodeId(id), Input::View(self.view.clone())));
    }

    fn run_for(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms + duration_ms;
        while let Some(next) = self.inputs.first_entry().filter(|next| next.key().0 <= end_ms) {
            let ((due_ms, _), (node, input)) = next.remove_entry();
            self.now_ms = due_ms;
            self.step(node, input);
        }
        self.now_ms = end_ms;
    }

    fn step(&mut self, node: NodeId, input: Input) {
        let mut effects = Effects::new();
        let store = self.stores.get_mut(&node).expect("a member");
        self.replicas.get_mut(&node).expect("a member").step(store, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Send { to, message } => {
                    if let (HOLDER, Some(Content::Offers(offers))) = (node, message.content()) {
                        self.offers.extend(offers.iter().map(|offer| (to, offer.clone())));
                        // The receiver throttles only long lists of digests.
                        let is_page =
                            offers.len() > 16 && offers.iter().all(|it| it.object.is_none());
                        assert_eq!(message.priority() == Priority::Page, is_page, "{message}");
                    }
                    if let Some(delay_ms) = if to == UNHEALTHY { self.delay_ms } else { Some(1) } {
                        self.schedule(delay_ms, to, Input::Message { from: node, message });
                    }
                }
                Effect::Sync(token) => self.schedule(1, node, Input::Synced(token)),
                Effect::SetTimer { timer, after_ms, .. } => {
                    self.cancel(node, timer);
                    if matches!(timer, Timer::Handoff | Timer::HandoffPage | Timer::Transfer(_)) {
                        self.schedule(after_ms.into(), node, Input::Timeout(timer));
                    }
                }
                Effect::CancelTimer(timer) => self.cancel(node, timer),
                Effect::Reply { .. } | Effect::Report(_) => {}
            }
        }
    }

    fn schedule(&mut self, after_ms: u64, node: NodeId, input: Input) {
        let number = self.next_number();
        self.inputs.insert((self.now_ms + after_ms, number), (node, input));
    }

    fn cancel(&mut self, node: NodeId, timer: Timer) {
        self.inputs.retain(|_, (at, input)| *at != node || *input != Input::Timeout(timer));
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn records(&self, node: NodeId) -> Vec<(RecordKey, Stored)> {
        self.stores[&node].scan(&RecordKey::start_of(Partition(0)), None, usize::MAX)
    }

    /// Counts the hints in the holder's store, one per record and target.
    fn recount(&self) -> usize {
        let targets = |(key, stored): (RecordKey, Stored)| {
            let n = self.view.bucket(&key.key.bucket).expect("a bucket").n;
            match stored {
                _ if self.view.owns(HOLDER, key.partition, n) => 0,
                Stored::Found(Record { hint_targets: Some(targets), .. })
                    if targets.view == self.view.id() =>
                {
                    targets.owners.len()
                }
                Stored::Found(_) => self.view.all_owners(key.partition, n).count(),
                Stored::Absent | Stored::Corrupt => 0,
            }
        };
        self.records(HOLDER).into_iter().map(targets).sum()
    }

    fn offers_to(&self, owner: NodeId) -> impl Iterator<Item = &Offer> {
        self.offers.iter().filter(move |(to, _)| *to == owner).map(|(_, offer)| offer)
    }

    fn objects_sent_to(&self, owner: NodeId) -> usize {
        self.offers_to(owner).filter(|offer| offer.object.is_some()).count()
    }
}

#[test]
fn former_owner_sends_only_digests_to_equal_owners_and_writes_each_record_once() {
    for handoff_page in [1, 2, 5, 64] {
        let mut cluster = Cluster::with_former_owner(Config { handoff_page, ..config() }, 100);
        for key in cluster.keys(false, 100) {
            OWNERS.into_iter().for_each(|owner| cluster.store(owner, key.clone(), None));
        }
        let writes_before = cluster.stores[&HOLDER].writes();
        cluster.run_for(2_000);
        assert_eq!(cluster.records(HOLDER), [], "pages of {handoff_page}");
        assert_eq!(cluster.stores[&HOLDER].writes() - writes_before, 100);
        for owner in OWNERS {
            assert_eq!(cluster.offers_to(owner).count(), 100, "pages of {handoff_page}");
            assert_eq!(cluster.objects_sent_to(owner), 0, "pages of {handoff_page}");
        }
    }
}

#[test]
fn timeouts_on_a_slow_link_repeat_digests_but_no_objects() {
    let mut cluster = Cluster::with_former_owner(config(), 100);
    cluster.delay_ms = Some(1_200);
    cluster.run_for(120_000);
    assert_eq!(cluster.records(HOLDER), []);
    assert!(cluster.offers_to(UNHEALTHY).count() > 2 * 100, "no offer has timed out");
    assert_eq!(cluster.objects_sent_to(UNHEALTHY), 100);
}

#[test]
fn restart_of_either_side_sends_no_stored_object_again() {
    for node in [HOLDER, UNHEALTHY] {
        let mut cluster = Cluster::with_former_owner(config(), 300);
        while cluster.records(UNHEALTHY).len() < 150 {
            cluster.run_for(1);
        }
        cluster.restart(node);
        let stored = cluster.records(UNHEALTHY);
        cluster.offers.clear();
        cluster.run_for(10_000);
        assert_eq!(cluster.records(HOLDER), []);
        for offer in cluster.offers_to(UNHEALTHY).filter(|offer| offer.object.is_some()) {
            assert!(stored.iter().all(|(key, _)| key.key != offer.key), "{node}: {offer}");
        }
    }
}

#[test]
fn unacknowledged_offers_stay_within_the_window() {
    let mut cluster = Cluster::with_former_owner(config(), 300);
    cluster.delay_ms = None;
    cluster.run_for(60_000);
    let keys: BTreeSet<_> = cluster.offers_to(UNHEALTHY).map(|offer| &offer.key).collect();
    assert!((1..=WINDOW_BYTES / VALUE_BYTES).contains(&keys.len()), "{} keys", keys.len());
}

#[test]
fn dead_or_refusing_owner_does_not_block_the_others_and_gets_its_hints_later() {
    for is_dead in [true, false] {
        let mut cluster = Cluster::with_former_owner(config(), 300);
        if is_dead {
            cluster.delay_ms = None;
        } else {
            cluster.step(UNHEALTHY, Input::Space(FreeSpace::Critical));
        }
        cluster.run_for(2_000);
        assert_eq!(OWNERS.map(|owner| cluster.records(owner).len()), [0, 300, 300]);
        assert_eq!(cluster.recount(), 300, "dead: {is_dead}");

        cluster.delay_ms = Some(1);
        cluster.step(UNHEALTHY, Input::Space(FreeSpace::Ample));
        cluster.run_for(10_000);
        assert_eq!(cluster.records(UNHEALTHY).len(), 300, "dead: {is_dead}");
        assert_eq!(cluster.records(HOLDER), []);
    }
}

#[test]
fn slow_owner_delays_only_its_own_partitions() {
    let mut cluster = Cluster::new(config(), 64);
    let keys = cluster.keys(false, 600);
    let first = keys.iter().map(|key| key.partition).min();
    for key in keys {
        let target = if Some(key.partition) == first { UNHEALTHY } else { OWNERS[1] };
        cluster.store(HOLDER, key, Some(target));
    }
    cluster.delay_ms = Some(450);
    cluster.run_for(400);
    assert_eq!(cluster.records(UNHEALTHY), []);
    assert!(cluster.records(HOLDER).iter().all(|(key, _)| Some(key.partition) == first));
    assert!(cluster.recount() > WINDOW_BYTES / VALUE_BYTES, "the slow owner's window is full");
}

#[test]
fn lost_offer_is_repeated_although_later_ones_are_acknowledged() {
    let mut cluster = Cluster::new(Config { handoff_every_ms: 100, ..config() }, 64);
    let keys = cluster.keys(false, 30);
    cluster.delay_ms = None;
    for key in &keys {
        cluster.write(key);
        cluster.run_for(100);
        cluster.delay_ms = Some(1);
    }
    assert_eq!(cluster.stores[&HOLDER].read(&keys[0]), Stored::Absent);
}

#[test]
fn object_lost_after_many_lost_offers_is_sent_again_in_bounded_time() {
    let mut cluster = Cluster::with_former_owner(config(), 1);
    cluster.delay_ms = None;
    cluster.run_for(120_000);

    // The link delivers one repeated offer, and loses the object that the owner then requests.
    cluster.delay_ms = Some(1);
    cluster.step(HOLDER, Input::Timeout(Timer::Transfer(UNHEALTHY)));
    cluster.delay_ms = None;
    cluster.run_for(10);
    assert_eq!(cluster.objects_sent_to(UNHEALTHY), 1);
    assert_eq!(cluster.records(UNHEALTHY), []);

    cluster.delay_ms = Some(1);
    cluster.run_for(max_recovery_ms());
    assert_eq!(cluster.objects_sent_to(UNHEALTHY), 2);
    assert_eq!(cluster.records(UNHEALTHY).len(), 1);
    assert_eq!(cluster.records(HOLDER), []);
}

#[test]
fn hints_are_handed_off_although_view_bumps_keep_interrupting_their_count() {
    // With few partitions, even the count of one takes longer than a view lasts.
    for (partitions, handoff_page) in [(64, 4), (8, 1)] {
        let mut cluster = Cluster::new(Config { handoff_page, ..config() }, partitions);
        for key in cluster.keys(false, 300) {
            cluster.store(HOLDER, key, None);
        }
        for _ in 0..200 {
            cluster.run_for(30);
            cluster.adopt(cluster.view.bumped(HOLDER));
        }
        assert_eq!(cluster.recount(), 0, "{partitions} partitions");
    }
}

#[test]
fn hints_for_a_dead_owner_cause_no_reads_or_writes() {
    let mut cluster = Cluster::with_former_owner(config(), 300);
    cluster.delay_ms = None;
    cluster.run_for(2_000);
    let accesses = |cluster: &Cluster| {
        let store = &cluster.stores[&HOLDER];
        (store.take_listed().len(), store.reads(), store.writes())
    };
    let (_, reads, writes) = accesses(&cluster);
    cluster.run_for(60_000);
    assert_eq!(accesses(&cluster), (0, reads, writes));
    assert_eq!(cluster.replicas[&HOLDER].hints(), 300);
}

#[test]
fn count_skips_owned_buckets_and_is_not_repeated() {
    let mut cluster = Cluster::new(config(), 16);
    for key in cluster.keys(true, 100) {
        cluster.store(HOLDER, key, None);
    }
    cluster.run_for(100);
    let listed = cluster.stores[&HOLDER].take_listed();
    assert!(!listed.is_empty());
    assert!(listed.is_sorted_by(|a, b| a.partition < b.partition), "one record per partition");
    assert!(listed.iter().all(|key| !cluster.view.owns(HOLDER, key.partition, 1)), "{listed:?}");
    cluster.run_for(10_000);
    assert_eq!(cluster.stores[&HOLDER].take_listed(), []);
}

#[derive(Clone, Debug)]
enum Event {
    Write(&'static str, u8),
    Corrupt(&'static str, u8),
    /// Begins to change the holder's weight, or finishes the change in progress.
    Reweigh(u8),
    Bump,
    Restart,
    SetDelay(Option<u64>),
    RunFor(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let key = || (proptest::sample::select(&["default", SMALL]), 0..16_u8);
    prop_oneof![
        16 => key().prop_map(|(bucket, name)| Event::Write(bucket, name)),
        1 => key().prop_map(|(bucket, name)| Event::Corrupt(bucket, name)),
        2 => (1..3_u8).prop_map(Event::Reweigh),
        1 => Just(Event::Bump),
        1 => Just(Event::Restart),
        2 => proptest::option::of(1..5_u64).prop_map(Event::SetDelay),
        12 => (0..4_u64).prop_map(Event::RunFor),
        2 => Just(Event::RunFor(500)),
    ]
}

impl Cluster {
    fn apply(&mut self, event: &Event) {
        let view = self.view.clone();
        match *event {
            Event::Write(bucket, name) => self.write(&view.place(key(bucket, [name]))),
            Event::Corrupt(bucket, name) => {
                let store = self.stores.get_mut(&HOLDER).expect("a member");
                store.corrupt(view.place(key(bucket, [name])));
            }
            Event::Reweigh(weight) => self.adopt(view.finished().unwrap_or_else(|| {
                let current = view.member(HOLDER).expect("a member").weight;
                let weight = (current - 1 + u32::from(weight)) % 3 + 1;
                let next = view.layout().step(&[Command::Weight(HOLDER, weight)], false);
                let next = Arc::new(next.expect("a valid change"));
                view.joint(view.id().decree + 1, next, Change::default(), view.reaped())
            })),
            Event::Bump => self.adopt(view.bumped(HOLDER)),
            Event::Restart => self.restart(HOLDER),
            Event::SetDelay(delay_ms) => self.delay_ms = delay_ms,
            Event::RunFor(duration_ms) => self.run_for(duration_ms),
        }
    }
}

proptest! {
    /// The targets of a corrupt hint are unknown, so the index may overcount until its next scan.
    #[test]
    fn hint_index_agrees_with_a_recount(handoff_page in 1..6_usize, events in vec(event(), 0..80)) {
        let mut cluster = Cluster::new(Config { handoff_page, ..config() }, 8);
        let mut is_intact = true;
        for event in &events {
            cluster.apply(event);
            is_intact &= !matches!(event, Event::Corrupt(..));
            let holder = &cluster.replicas[&HOLDER];
            if !holder.is_counting_hints() {
                prop_assert!(holder.hints() >= cluster.recount());
                prop_assert!(holder.hints() == cluster.recount() || !is_intact);
            }
        }

        let was_lossy = events.iter().any(|event| matches!(event, Event::SetDelay(None)));
        cluster.delay_ms = Some(1);
        cluster.run_for(if was_lossy { max_recovery_ms() } else { 20_000 });
        prop_assert_eq!(cluster.recount(), 0);
        prop_assert_eq!(cluster.replicas[&HOLDER].hints(), 0);
        prop_assert!(!cluster.replicas[&HOLDER].is_counting_hints());
    }
}
