//! Scripted membership: seeded membership state machines with stub shards, in virtual time.
//!
//! The stubs adopt every view, and report after a delay that they have caught up or drained. A
//! failure prints the test's last actions and the resulting votes and views.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    ops::Range,
    sync::Arc,
};

use cartwheel_protocol::{
    Fact,
    bucket::{Bucket, BucketName, Kind},
    id::NodeId,
    key::Partitions,
    layout::{Command, Member},
    membership::{
        Evidence, MemberEffect, MemberInput, MemberMessage, Membership, Saved, Staged,
        StagedChange, Status, who_must_catch_up,
    },
    rules::Rules,
    view::{View, ViewId},
};

use super::{Part, host};
use crate::{
    Cluster, Cut, Link, Network, Rng, Settings, Span,
    cluster::checks::Known,
    event::{Envelope, Event},
    host::member,
};

/// The number of last lines that a failure tells of its story.
const STORY_LINES: usize = 30;

/// A network that loses nothing.
pub const SOUND: Network = network(0, 0, 5);
/// A network that loses, duplicates and reorders many messages.
pub const ROUGH: Network = network(20, 10, 120);

/// A cluster of memberships that gossip ten times a second. Nodes go by their numbers.
#[derive(Clone, Debug)]
pub struct Members {
    /// Random numbers for the test and the stubs.
    pub random: Rng,
    /// The nodes whose shards never finish catching up and draining.
    pub stuck: BTreeSet<u64>,
    cluster: Cluster,
    /// The number of zones over which the nodes are spread.
    zones: u64,
    /// Every node that was started, with what it knew after the last gossip of its run.
    nodes: BTreeMap<u64, Known>,
    /// The reports that stubs will make: time in microseconds, node, view and fact.
    reports: BTreeSet<(u64, u64, ViewId, Fact)>,
    story: Vec<String>,
}

impl Members {
    /// A cluster of the nodes 1 to `members` in layout 1, on a sound network.
    pub fn new(seed: u64, rules: Rules, members: u64, bucket: Bucket) -> Self {
        Self::with_zones(seed, rules, members, bucket, 1)
    }

    /// A cluster whose nodes are spread over `zones` zones.
    pub fn with_zones(seed: u64, rules: Rules, members: u64, bucket: Bucket, zones: u64) -> Self {
        let mut settings = Settings {
            zones: (1..=members).map(|node| (node % zones) as usize).collect(),
            buckets: vec![bucket],
            partitions: Partitions::new(4).expect("a power of two"),
            gossip_every_ms: 100,
            backoff_ms: 10,
            network: SOUND,
            ..Settings::new(seed, 0)
        };
        (settings.core.rules, settings.disk.sync_us) = (rules, Span::new(1_000, 8_000));
        let cluster = Cluster::bootstrap(settings, Part::Membership(Vec::new())).expect("it forms");
        let (stuck, nodes, reports, story) = Default::default();
        let mut all = Self { random: Rng::new(seed), stuck, cluster, zones, nodes, reports, story };
        all.cluster.set_seeds(Vec::new());
        (1..=members).for_each(|node| all.start(node));
        // The nodes connect.
        all.cluster.run_until(1);
        all
    }

    /// Starts a node with an empty disk that is to join.
    pub fn add_joiner(&mut self, node: u64, seeds: &[u64]) {
        self.add_as(self.member(node), seeds);
    }

    /// Starts a node with an empty disk, at its own address, that asks to join as this member.
    pub fn add_as(&mut self, member: Member, seeds: &[u64]) {
        let node = member.id.0;
        self.cluster.add_host(host(node), (node % self.zones) as usize);
        self.cluster.hosts[host(node)].member.name = member.name.clone();
        self.cluster.set_joins(host(node), Some(Command::Join(member)));
        self.set_seeds(node, seeds);
        self.start(node);
    }

    /// Names the nodes whose addresses a node is started with.
    pub fn set_seeds(&mut self, node: u64, seeds: &[u64]) {
        self.cluster.hosts[host(node)].seeds = seeds.iter().copied().map(host).collect();
    }

    /// Sets a node's wall clock, in milliseconds since 1970.
    pub fn set_clock(&mut self, node: u64, now_ms: u64) {
        self.cluster.set_clock(host(node), now_ms as i64 - self.cluster.wall_clock_ms() as i64);
    }

    /// Changes the faults of all links.
    pub fn set_network(&mut self, network: Network) {
        Arc::make_mut(&mut self.cluster.settings).network = network;
    }

    /// Starts a node that is down.
    pub fn start(&mut self, node: u64) {
        assert!(!self.is_up(node), "n{node} runs already");
        self.note(node, "starts");
        self.nodes.insert(node, Known::new());
        self.cluster.hosts[host(node)].adopted.get_or_insert(ViewId::of_layout(0));
        self.cluster.start(host(node));
        self.take_effects();
    }

    /// Starts a node that is down at another address than before.
    pub fn start_elsewhere(&mut self, node: u64) {
        self.note(node, "gets another address");
        self.cluster.move_host(host(node));
        self.start(node);
    }

    /// Ends a process. Any prefix of its unsynced saves survives.
    pub fn crash(&mut self, node: u64) {
        self.note(node, "crashes");
        self.reports.retain(|(_, of, ..)| *of != node);
        self.cluster.crash(host(node));
    }

    /// Cuts the links between these nodes and the others, and heals all other links.
    pub fn cut(&mut self, side: &[u64]) {
        let names: String = side.iter().map(|node| format!(" n{node}")).collect();
        let names = if side.is_empty() { " nobody" } else { &names };
        self.story.push(format!("{:>7} ms  cut off now:{names}", self.cluster.now_us / 1_000));
        for from in self.nodes.keys() {
            for to in self.nodes.keys() {
                let cut = (side.contains(from) != side.contains(to)).then_some(Cut::Drops);
                self.cluster.set_link(host(*from), host(*to), Link { cut, ..Link::default() });
            }
        }
    }

    /// Heals all links.
    pub fn heal(&mut self) {
        self.cut(&[]);
    }

    /// Stages a change at a node, without the checks that an operator's command passes.
    pub fn stage(&mut self, node: u64, staged: Staged) {
        self.note(node, format_args!("stages {staged}"));
        self.step(node, MemberInput::Stage(staged));
    }

    /// Gives a node evidence of a peer.
    pub fn notice(&mut self, node: u64, evidence: Evidence) {
        self.note(node, format_args!("notices: {evidence}"));
        self.step(node, MemberInput::Evidence(evidence));
    }

    /// Has a node's shard report a fact.
    pub fn report(&mut self, node: u64, fact: Fact) {
        if let Fact::Adopted(view) = fact {
            let adopted = &mut self.cluster.hosts[host(node)].adopted;
            *adopted = Some(view).max(*adopted);
        } else {
            self.note(node, format_args!("hears from its shard: {fact}"));
        }
        self.cluster.report(host(node), 0, fact);
        self.take_effects();
    }

    /// Lets events happen until `holds`. Fails with the story at a violation, or after
    /// `at_most_ms`: then it names `what` it waited for.
    pub fn wait(
        &mut self,
        at_most_ms: u64,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let until_us = self.cluster.now_us + at_most_ms * 1_000;
        while !holds(self) {
            self.result()?;
            if !self.tick(until_us) {
                return Err(self.failure(format!("never within {at_most_ms} ms: {what}")));
            }
        }
        self.result()
    }

    /// Lets events happen for a time. Fails with the story at a violation.
    pub fn run(&mut self, for_ms: u64) -> Result<(), String> {
        let until_us = self.cluster.now_us + for_ms * 1_000;
        while self.result().is_ok() && self.tick(until_us) {}
        self.result()
    }

    /// Fails with the story if a property was violated, or something happened that never should.
    pub fn result(&self) -> Result<(), String> {
        let violation = self.cluster.violation().map(|why| format!("{}: {why}", why.property));
        let why = violation.or_else(|| self.cluster.mishaps().first().cloned());
        why.map_or(Ok(()), |why| Err(self.failure(why)))
    }

    /// The number of reap rounds for which all nodes were fit.
    pub fn fit_rounds(&self) -> u64 {
        self.cluster.fit_rounds
    }

    /// All nodes, up or down.
    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied()
    }

    /// A node as it is at its first start.
    pub fn member(&self, node: u64) -> Member {
        member(host(node), 0, (node % self.zones) as usize)
    }

    /// Whether the node's process runs.
    pub fn is_up(&self, node: u64) -> bool {
        self.cluster.is_up(host(node))
    }

    /// The membership of a node that runs.
    pub fn membership(&self, node: u64) -> &Membership {
        self.running(node).expect("the node runs")
    }

    /// The state that a node has saved last.
    pub fn saved(&self, node: u64) -> Option<Arc<Saved>> {
        self.cluster.hosts[host(node)].disk.saved()
    }

    /// The view that a node goes by.
    pub fn view(&self, node: u64) -> Option<&Arc<View>> {
        self.running(node)?.view()
    }

    /// The id of the view that a node goes by.
    pub fn view_id(&self, node: u64) -> Option<ViewId> {
        self.view(node).map(|view| view.id())
    }

    /// Whether all running nodes that the newest view lists go by it, it is single, and no change
    /// is staged.
    pub fn is_settled(&self) -> bool {
        let Some(newest) = self.cluster.newest_view() else { return false };
        newest.next().is_none()
            && self.nodes().filter_map(|id| Some((id, self.running(id)?))).all(|(id, node)| {
                let goes_by_it = node.view().is_some_and(|view| view.id() == newest.id());
                (goes_by_it || !newest.lists(NodeId(id))) && node.staged().next().is_none()
            })
    }

    /// The members of the layout that a node goes by.
    pub fn members(&self, node: u64) -> BTreeSet<u64> {
        let layout = self.view(node).expect("it has a view").layout();
        layout.members().iter().map(|member| member.id.0).collect()
    }

    /// Whether a node goes by a single layout of which it is a member.
    pub fn is_member(&self, node: u64) -> bool {
        let by = self.view(node).filter(|view| view.next().is_none());
        by.is_some_and(|view| view.layout().member(NodeId(node)).is_some())
    }

    /// The status of a node, as `of` knows it.
    pub fn status(&self, of: u64, node: u64) -> Option<Status> {
        let mut rows = self.running(of)?.rows();
        rows.find(|row| row.node == NodeId(node)).map(|row| row.status)
    }

    fn running(&self, node: u64) -> Option<&Membership> {
        Some(&self.cluster.hosts[host(node)].process.as_ref()?.membership)
    }

    fn step(&mut self, node: u64, input: MemberInput) {
        self.cluster.step_member(host(node), input);
        self.take_effects();
    }

    /// Lets the next event or report happen. Returns whether there was one up to this time.
    fn tick(&mut self, until_us: u64) -> bool {
        let due_us = self.reports.first().map(|(at_us, ..)| *at_us).filter(|at| *at <= until_us);
        let Some(event) = self.cluster.advance(due_us.unwrap_or(until_us)) else {
            let due = due_us.and_then(|_| self.reports.pop_first());
            let Some((_, node, view, fact)) = due else { return false };
            // A stub that was given a newer view meanwhile does not report on the older one.
            if self.view_id(node) == Some(view) {
                self.report(node, fact);
            }
            return true;
        };
        let is_gossip = matches!(&event, Event::Envelope { envelope: Envelope::Member(message), .. }
            if matches!(**message, MemberMessage::GossipOk { .. }));
        let learner = event.receiver().0.filter(|_| is_gossip);
        self.cluster.handle(event);
        // The cluster checks that gossip forgets nothing. Here the steps in between count too.
        if let Some(host) = learner
            && let Some(known) = self.cluster.known(host)
        {
            let before = self.nodes.insert(host as u64 + 1, known).unwrap_or_default();
            self.cluster.check_known(host, &before);
        }
        self.take_effects();
        true
    }

    /// Takes the effects of the last action: views go to the stubs, and votes into the story.
    fn take_effects(&mut self) {
        self.cluster.settle();
        let Part::Membership(seen) = &mut self.cluster.part else { unreachable!("members run") };
        for (host, effect) in std::mem::take(seen) {
            let node = host as u64 + 1;
            if let MemberEffect::View(view) = effect {
                self.give_to_stub(node, &view);
            } else if let MemberEffect::Send { to, message } = effect {
                assert_ne!(node, to.0, "a node sends to itself");
                if matches!(message, MemberMessage::Accept(..) | MemberMessage::Accepted(..)) {
                    self.note(node, format_args!("→ {to} {message}"));
                }
            }
        }
    }

    fn give_to_stub(&mut self, node: u64, view: &View) {
        let id = view.id();
        self.note(node, format_args!("goes by {id}"));
        let at_us = self.cluster.now_us + self.random.between(1_000, 40_000);
        self.reports.insert((at_us, node, id, Fact::Adopted(id)));
        let fact = if who_must_catch_up(view).contains(&NodeId(node)) {
            Fact::CaughtUp(id)
        } else if view.lists(NodeId(node)) && !view.is_member(NodeId(node)) {
            Fact::Drained(id)
        } else {
            return;
        };
        if !self.stuck.contains(&node) {
            self.reports.insert((at_us + self.random.between(10_000, 210_000), node, id, fact));
        }
    }

    fn note(&mut self, node: u64, what: impl Display) {
        self.story.push(format!("{:>7} ms  n{node} {what}", self.cluster.now_us / 1_000));
    }

    /// The reason of a failure, the end of the story, and the state of every node.
    fn failure(&self, why: String) -> String {
        let line = |id: u64| {
            let Some(membership) = self.running(id) else { return format!("n{id} is down") };
            let view = membership.view().map(|view| view.id().to_string()).unwrap_or_default();
            let staged: Vec<Staged> = membership.staged().cloned().collect();
            let preview = membership.preview(&staged);
            let dispositions = preview.into_iter().flat_map(|preview| preview.dispositions);
            let staged: Vec<String> =
                dispositions.map(|(s, disposition)| format!("{s}: {disposition}")).collect();
            let suspected: Vec<String> =
                membership.suspected().iter().map(|n| n.to_string()).collect();
            format!("n{id} {view} staged {staged:?} suspects {suspected:?}")
        };
        let story = self.story[self.story.len().saturating_sub(STORY_LINES)..].join("\n");
        let nodes: Vec<String> = self.nodes().map(line).collect();
        format!("{why}\n{story}\nat {} ms:\n{}", self.cluster.now_us / 1_000, nodes.join("\n"))
    }
}

/// A network that loses and duplicates so many messages in a hundred, with this longest delay.
pub const fn network(lost: u64, twice: u64, delay_ms: u64) -> Network {
    let delay_us = Span::new(1_000, delay_ms * 1_000);
    Network { delay_us, lost_ppm: lost * 10_000, twice_ppm: twice * 10_000, ..Network::SOUND }
}

/// A bucket of three owners with these strict quorums.
pub fn bucket(strict_r: u8, strict_w: u8) -> Bucket {
    let name = BucketName::new("default").expect("a valid name");
    Bucket { strict_r, strict_w, ..Bucket::new(name, Kind::Register, 3) }
}

/// A change that is staged on the layout `base`. It accepts no loss, but may shrink the cluster
/// below its quorums.
pub fn change(id: u128, base: u64, command: Command) -> Staged {
    Staged { id, base, change: StagedChange::Change { command, accept_loss: false, force: true } }
}

/// Plays a story with many seeds, and panics at the first with which it fails.
pub fn with_seeds(seeds: Range<u64>, story: impl Fn(u64, Rules) -> Result<(), String>) {
    for seed in seeds {
        if let Err(why) = story(seed, Rules::sound()) {
            panic!("seed {seed}: {why}");
        }
    }
}
