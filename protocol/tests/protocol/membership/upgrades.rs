//! Upgrades: a command of a newer wire version waits until every node supports it (rule U1).

use std::sync::Arc;

use cartwheel_protocol::{
    id::{NodeId, Zone},
    key::Partitions,
    membership::{
        Ballot, Decree, Disposition, GossipDigest, MemberConfig, MemberEffect, MemberEffects,
        MemberInput, MemberMessage, MemberTimer, Membership, PersistentState, Proposal, Staged,
        outcome,
    },
    ring::{Command, Layout, Member},
    view::View,
    wire_version::{BASE_VERSION, Formats},
};
use cartwheel_simulator::scripted::members::{bucket, change};

const OLD: u8 = Formats::SUPPORTED.newest;
/// A pretended next version.
const NEW: u8 = OLD + 1;

fn member(id: u64) -> Member {
    let name = format!("n{id}").into();
    Member { id: NodeId(id), name, address: "host:1".into(), zone: Zone("z".into()), weight: 1 }
}

/// Returns a view of the old wire version with the members n1 to n3, and n4 draining.
fn old_view() -> View {
    let partitions = Partitions::new(4).expect("a power of two");
    let layout = Layout::form((1..=4).map(member), partitions, [bucket(2, 2)]).expect("a layout");
    let layout = layout.step(&[Command::Leave(NodeId(4))], false).expect("n4 is a member");
    View::new(Arc::new(layout))
}

fn upgrade() -> Staged {
    change(1, 2, Command::Upgrade(NEW))
}

/// The node n1, which supports the new version.
struct Node(Membership);

impl Node {
    /// Starts the node with connections of these wire versions to n2, n3 and n4.
    fn start(versions: [Option<u8>; 3]) -> Self {
        let formats = Formats { oldest: OLD, newest: NEW };
        let config = MemberConfig { formats, ..MemberConfig::new("n1", "host:1") };
        let mut node = Self(Membership::new(NodeId(1), config));
        node.step(MemberInput::Start(Some(Arc::new(PersistentState::new(Arc::new(old_view()))))));
        for (peer, version) in (2..).zip(versions) {
            node.connect(peer, version);
        }
        node
    }

    fn step(&mut self, input: MemberInput) -> MemberEffects {
        let mut effects = MemberEffects::new();
        self.0.step(input, &mut effects);
        effects
    }

    fn connect(&mut self, peer: u64, version: Option<u8>) {
        self.step(MemberInput::WireVersion { node: NodeId(peer), version });
    }

    fn starts_a_ballot(&mut self) -> bool {
        !self.step(MemberInput::Timeout(MemberTimer::Propose)).is_empty()
    }

    fn dispositions(&self, changes: &[Staged]) -> Vec<String> {
        let preview = self.0.preview(changes).expect("the node has a view");
        preview.dispositions.iter().map(|(_, disposition)| disposition.to_string()).collect()
    }
}

#[test]
fn old_and_disconnected_nodes_are_named_including_draining_ones() {
    assert_eq!(
        Node::start([Some(OLD), None, Some(OLD)]).dispositions(&[upgrade()]),
        [format!(
            "needs wire version {NEW} on every node; upgrade n2, n4; \
             not connected, so possibly older: n3"
        )]
    );
}

#[test]
fn an_old_joiner_holds_the_command_back_and_still_joins() {
    let mut node = Node::start([Some(NEW); 3]);
    node.connect(5, Some(OLD));
    let next = Disposition::Next.to_string();
    assert_eq!(node.dispositions(&[upgrade()]), [next.as_str()]);
    assert_eq!(
        node.dispositions(&[upgrade(), change(2, 2, Command::Join(member(5)))]),
        [next, format!("needs wire version {NEW} on every node; upgrade n5")]
    );
}

#[test]
fn a_rollback_after_staging_postpones_the_proposal() {
    let mut node = Node::start([Some(NEW); 3]);
    node.step(MemberInput::Stage(upgrade()));
    for (version, proposes) in [(None, false), (Some(OLD), false), (Some(NEW), true)] {
        node.connect(3, version);
        assert_eq!(node.starts_a_ballot(), proposes, "n3 has version {version:?}");
    }
}

#[test]
fn gossip_to_an_old_node_omits_the_command() {
    let mut node = Node::start([Some(OLD), Some(NEW), None]);
    node.step(MemberInput::Stage(upgrade()));
    for (peer, expected) in [(2, BASE_VERSION), (3, NEW), (4, BASE_VERSION)] {
        let digest = GossipDigest { row_digests: [].into(), staged: [].into() };
        let message = MemberMessage::Gossip { digest, view: None };
        let effects = node.step(MemberInput::Message { from: NodeId(peer), message });
        let MemberEffect::Send { message, .. } = &effects[0] else { panic!("{effects:?}") };
        assert_eq!(message.wire_version(), expected, "to n{peer}: {message}");
    }
}

#[test]
fn only_a_new_command_raises_the_version_and_nothing_lowers_it() {
    let decide = |view: &View, commands: &[Staged]| {
        let commands = commands.into();
        outcome(view, &Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() })
    };
    let weighted = decide(&old_view(), &[change(2, 2, Command::Weight(NodeId(1), 2))]);
    assert_eq!(weighted.map(|view| view.wire_version()), Some(OLD));
    let raised = decide(&old_view(), &[upgrade()]).expect("the decree is valid");
    let aborted = decide(&raised, &[]).expect("the decree is valid");
    let finished = aborted.finished().expect("the view is joint");
    assert_eq!(finished.bumped(NodeId(1)).wire_version(), NEW);
}

#[test]
fn a_node_votes_only_for_a_version_that_it_supports() {
    for (version, votes) in [(NEW, true), (NEW + 1, false)] {
        let view = old_view();
        let commands = [change(1, 2, Command::Upgrade(version))].into();
        let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
        let ballot = Ballot { round: 1, proposer: 2 };
        let message =
            MemberMessage::Accept(view.id(), ballot, Proposal { decree, is_bound: false });
        let mut node = Node::start([Some(NEW); 3]);
        let effects = node.step(MemberInput::Message { from: NodeId(2), message });
        let saves = effects.iter().any(|effect| matches!(effect, MemberEffect::Save { .. }));
        assert_eq!(saves, votes, "version {version}: {effects:?}");
    }
}
