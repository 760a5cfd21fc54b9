//! Tests of the paths that simulated deployments take rarely or never, such as missing options,
//! cloned stores, accepted rollbacks and displaced directories.

use std::{assert_matches, sync::Arc};

use cartwheel_protocol::{
    bucket::Bucket,
    id::{Incarnation, NodeId, Zone},
    key::Partitions,
    membership::{
        IdentityResponse, IncarnationHistory, LastSeenIncarnations, PersistentState, Run,
        StagedChange,
        bootstrap::{BootstrapId, NewCluster},
    },
    ring::{Command, Layout},
    view::View,
};

use super::*;

const CLUSTER: ClusterId = ClusterId(1);
const SEED: &str = "seed:7400";

/// Returns the row of an unsuspected member.
pub(super) fn row(node: u64, name: &str) -> RosterRow {
    RosterRow {
        node: NodeId(node),
        name: name.to_owned(),
        address: format!("host{node}:7400"),
        membership: Some((Zone("z2".into()), 4)),
        is_suspected: false,
    }
}

/// Returns a roster in layout 1.
pub(super) fn roster(rows: Vec<RosterRow>, draining: &[u64]) -> Roster {
    let draining = draining.iter().copied().map(NodeId).collect();
    let view = Some(ViewSummary { layout: 1, draining, ..ViewSummary::default() });
    Roster { cluster: CLUSTER, node: NodeId(2), view, rows }
}

/// Returns the roster of n1 to n5.
fn five(suspected: &[u64]) -> Answer {
    let row = |node| RosterRow {
        is_suspected: suspected.contains(&node),
        ..row(node, &format!("n{node}"))
    };
    Answer::Roster(roster((1..=5).map(row).collect(), &[]))
}

/// A starting node with one seed.
struct Node {
    startup: Startup,
    now: Duration,
    /// The warnings so far.
    log: String,
}

impl Node {
    fn new(config: Config, store: StoreState) -> Self {
        let startup = Startup::new(Config { seeds: vec![SEED.to_owned()], ..config }, store);
        Self { startup, now: Duration::ZERO, log: String::new() }
    }

    /// Returns n1 with an unusable store, which has asked its seed for the roster.
    fn unusable() -> Self {
        let old = Predecessor { name: "n1".to_owned(), known: Some((CLUSTER, NodeId(1))) };
        let mut node = Self::new(replaceable(), StoreState::Unusable(old));
        let effect = node.step(Input::Begin);
        assert_matches!(effect, Effect::Decide(Decision::ChooseSuccessor { behind: None }));
        node.step(Input::Successor(Successor { node: NodeId(9), pinned: None, first_change: 70 }));
        node
    }

    /// Returns n1 with a bound store, which has asked its seed.
    fn bound(config: Config, is_drained: bool) -> Self {
        let other = first_layout::tests::waiting(2, None).member;
        let partitions = Partitions::new(1).expect("a power of two");
        let layout = Layout::form([other], partitions, Bucket::built_in()).expect("a layout");
        let store = BoundStore {
            cluster: CLUSTER,
            node: NodeId(1),
            name: "n1".to_owned(),
            address: "host1:7400".into(),
            past: IncarnationHistory::default().begin(Incarnation(1), 0),
            known: LastSeenIncarnations::from_iter([peer_run()]),
            saved: Some(Arc::new(PersistentState::new(Arc::new(View::new(Arc::new(layout)))))),
            is_drained,
        };
        let mut node = Self::new(config, StoreState::Bound(store));
        node.step(Input::Begin);
        node
    }

    /// Passes an input and resolves any names. Returns the last effect.
    fn step(&mut self, input: Input) -> Effect {
        let mut effects = Vec::new();
        self.startup.step(self.now, input, &mut effects);
        for effect in &effects {
            if let Effect::Warn(text) | Effect::Advise { why: text, .. } = effect {
                self.log += text;
            }
        }
        let last = effects.pop().expect("the step has an effect");
        let Effect::Begin(Task::Resolve(names)) = last else { return last };
        let lookup = |name: String| Lookup { found: Ok(vec![name.clone()]), name };
        self.step(Input::Resolved(names.into_iter().map(lookup).collect()))
    }

    fn hear(&mut self, answer: Answer) -> Effect {
        self.step(Input::Answers(vec![(SEED.to_owned(), answer)]))
    }
}

fn replaceable() -> Config {
    Config { has_name: true, joins: true, ..Config::default() }
}

/// Returns a later run of n1 than its store has.
fn later_run() -> LastSeenIncarnation {
    let run = Run { start: 5, incarnation: Incarnation(5), commits: 50 };
    LastSeenIncarnation { node: NodeId(1), run, address: SEED.into() }
}

/// Returns the run of n2 that n1 has seen.
fn peer_run() -> LastSeenIncarnation {
    LastSeenIncarnation { node: NodeId(2), ..later_run() }
}

/// Returns the response of a peer that has seen [`later_run`].
fn knows_more() -> Answer {
    Answer::Identity(IdentityResponse { from: peer_run(), waits: false, knows: Some(later_run()) })
}

fn staged(effect: Effect) -> Vec<(u128, StagedChange)> {
    let Effect::Begin(Task::Ask { question: Question::Stage { changes, .. }, .. }) = effect else {
        panic!("nothing is staged: {effect:?}")
    };
    changes
}

fn exit(effect: Effect) -> Exit {
    let Effect::Decide(Decision::Exit(exit)) = effect else { panic!("no exit: {effect:?}") };
    exit
}

#[test]
fn replacement_needs_a_live_majority_that_suspects_the_node() {
    for (suspected, why) in [(&[2][..], "not suspected yet"), (&[1, 2, 3], "2 of 5 members are up")]
    {
        let mut node = Node::unusable();
        assert_matches!(node.hear(five(suspected)), Effect::Begin(Task::Sleep(_)));
        assert!(node.log.contains(why), "{}", node.log);
    }
    let changes = staged(Node::unusable().hear(five(&[1, 2])));
    let Some(Command::Replace { old, new }) = changes[1].1.command() else { panic!("{changes:?}") };
    assert_eq!((*old, new.id, &*new.zone.0, new.weight), (NodeId(1), NodeId(9), "z2", 4));
}

#[test]
fn without_a_member_the_node_exits_and_asks_for_a_seed() {
    let mut node = Node::unusable();
    node.now = Duration::from_secs(60);
    let exit = exit(node.hear(Answer::Silent("refused".to_owned())));
    let why = "seed:7400: refused; no member was found".to_owned();
    assert_eq!(exit, Exit::NoReplacement { why, advice: Advice::AddSeedOrSalvage });
}

#[test]
fn displaced_node_withdraws_its_replacement_or_says_how() {
    for (answer, is_warned) in [(Answer::Staged, false), (Answer::Silent(String::new()), true)] {
        let mut node = Node::unusable();
        let (replacement, _) = staged(node.hear(five(&[1])))[1];
        node.hear(Answer::Staged);
        let changes = staged(node.step(Input::Displaced));
        assert_eq!(changes, [(replacement + 1, StagedChange::Withdraw(replacement))]);
        assert_eq!(exit(node.hear(answer)), Exit::Displaced);
        let advice = format!("member withdraw {replacement:032x}");
        assert_eq!(node.log.contains(&advice), is_warned, "{}", node.log);
    }
}

#[test]
fn node_without_a_name_is_not_replaced() {
    let old = Predecessor { name: "n1".to_owned(), known: None };
    let mut node = Node::new(Config::default(), StoreState::Unusable(old));
    assert_eq!(exit(node.step(Input::Begin)), Exit::Unusable);
    let mut node = Node::bound(Config::default(), false);
    assert_eq!(exit(node.hear(knows_more())), Exit::Behind(later_run()));
}

#[test]
fn accepted_rollback_serves_after_the_lost_incarnation() {
    let mut node = Node::bound(Config { accepts_rollback: true, ..replaceable() }, false);
    node.hear(knows_more());
    let effect = node.hear(knows_more());
    let Effect::Decide(Decision::Serve(past)) = effect else { panic!("{effect:?}") };
    assert_eq!(past.runs(), [Run { start: 6, incarnation: Incarnation(1), commits: 0 }]);
}

#[test]
fn clone_waits_for_as_long_as_the_original_responds() {
    let mut node = Node::bound(replaceable(), false);
    for _ in 0..2 {
        let original = IdentityResponse { from: later_run(), waits: false, knows: None };
        assert_matches!(node.hear(Answer::Identity(original)), Effect::Begin(Task::Sleep(_)));
        node.step(Input::Timeout);
    }
    assert_eq!(node.log.matches("is also running").count(), 1, "{}", node.log);
    let effect = node.hear(Answer::Silent(String::new()));
    assert_matches!(effect, Effect::Decide(Decision::Serve(_)));
}

#[test]
fn node_rejoins_only_if_it_is_forgotten_and_its_name_is_free() {
    let stale = Roster { view: Some(ViewSummary::default()), ..roster(Vec::new(), &[]) };
    for (roster, why) in [
        (stale, "does not have layout 1"),
        (roster(vec![row(1, "n1")], &[1]), "still listed as draining"),
        (roster(vec![row(6, "n1")], &[]), "a member is named n1"),
    ] {
        let mut node = Node::bound(replaceable(), true);
        assert_matches!(node.hear(Answer::Roster(roster)), Effect::Begin(Task::Ask { .. }));
        assert!(node.log.contains(why), "{}", node.log);
    }
    let effect = Node::bound(replaceable(), true).hear(Answer::Roster(roster(Vec::new(), &[])));
    assert_matches!(effect, Effect::Decide(Decision::Erase(CLUSTER)));
}

#[test]
fn starting_node_tells_a_peer_what_it_has_seen_of_it() {
    let address = SEED.to_owned();
    let caller = Caller::Member { cluster: CLUSTER, node: NodeId(2), address, asks_identity: true };
    let effect = Node::bound(replaceable(), false).step(Input::Call { call: 1, caller });
    let Effect::Reply { reply: Reply::Identity(CLUSTER, response), .. } = effect else {
        panic!("{effect:?}")
    };
    assert_eq!((response.waits, response.knows), (true, Some(peer_run())));
}

#[test]
fn store_without_identity_remembers_a_cluster_whose_seed_has_stopped() {
    let old = Predecessor { name: "n1".to_owned(), known: None };
    let mut node = Node::new(replaceable(), StoreState::Unusable(old));
    node.step(Input::Begin);
    node.step(Input::Successor(Successor { node: NodeId(9), pinned: None, first_change: 70 }));
    node.hear(Answer::Failed { cluster: Some(ClusterId(2)), why: String::new() });
    node.step(Input::Timeout);
    assert_matches!(node.hear(five(&[1])), Effect::Begin(Task::Sleep(_)));
    assert!(node.log.contains("different clusters"), "{}", node.log);
}

#[test]
fn only_a_node_that_is_no_successor_takes_up_init() {
    for pinned in [None, Some(CLUSTER)] {
        let me = first_layout::tests::waiting(1, None);
        let mut node = Node::new(replaceable(), StoreState::Empty { me, pinned });
        node.step(Input::Begin);
        node.hear(Answer::Silent(String::new()));
        let cluster = NewCluster { despite_silence: true, ..NewCluster::default() };
        let caller = Caller::Init { id: BootstrapId(1), cluster, caller_wait: Duration::ZERO };
        node.step(Input::Call { call: 1, caller });
        let effect = node.hear(Answer::Silent(String::new()));
        assert_eq!(
            matches!(effect, Effect::Begin(Task::Ask { .. })),
            pinned.is_none(),
            "{effect:?}"
        );
    }
}

#[test]
fn init_waits_until_members_could_have_dialled_a_late_seed() {
    let me = first_layout::tests::waiting(1, None);
    let mut seed = first_layout::tests::waiting(2, None);
    seed.member.address = SEED.into();
    let mut node = Node::new(replaceable(), StoreState::Empty { me, pinned: None });
    node.step(Input::Begin);
    node.hear(Answer::Silent(String::new()));

    // The seed first responds at 60 s. Each request has a round of probes, and then a survey.
    for (now_s, is_allowed) in [(60, false), (66, false), (67, true)] {
        node.now = Duration::from_secs(now_s);
        let cluster = NewCluster::default();
        let caller_wait = Duration::from_secs(7);
        let caller = Caller::Init { id: BootstrapId(1), cluster, caller_wait };
        node.step(Input::Call { call: now_s, caller });
        node.hear(Answer::Waits(Box::new(seed.clone())));
        let effect = node.hear(Answer::Waits(Box::new(seed.clone())));
        assert_eq!(matches!(effect, Effect::Begin(Task::Plan(_))), is_allowed, "at {now_s} s");
    }
}

#[test]
fn node_ignores_a_cluster_that_takes_its_seeds_address_after_the_probe() {
    let me = first_layout::tests::waiting(1, None);
    let mut node = Node::new(replaceable(), StoreState::Empty { me, pinned: None });
    let address = || "host2:7400".to_owned();
    let caller = Caller::Member {
        cluster: CLUSTER,
        node: NodeId(2),
        address: address(),
        asks_identity: false,
    };
    for input in [
        Input::Begin,
        Input::Call { call: 1, caller },
        Input::Resolved(vec![Lookup { name: SEED.to_owned(), found: Ok(vec![address()]) }]),
        Input::Answers(vec![(address(), Answer::Serves { cluster: CLUSTER, node: NodeId(2) })]),
    ] {
        node.startup.step(node.now, input, &mut Vec::new());
    }
    let other = Roster { cluster: ClusterId(2), ..roster(Vec::new(), &[]) };
    let effect = node.step(Input::Answers(vec![(address(), Answer::Roster(other))]));
    assert_matches!(effect, Effect::Decide(Decision::Bind { cluster: CLUSTER, .. }));
}
