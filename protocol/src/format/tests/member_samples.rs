//! Hand-written samples of views, membership messages and saved membership state.

use alloc::{sync::Arc, vec, vec::Vec};

use super::samples;
use crate::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, Spread},
    id::{AddId, Incarnation, NodeId, Zone},
    key::{Partition, Partitions},
    membership::{
        Ballot, Beat, ClusterClock, Decree, GossipDigest, Label, LastSeenIncarnation, LocalTime,
        MemberMessage, PersistentState, Proposal, Row, RowDigest, Run, Staged, StagedChange,
        Stamped, Status, Vote,
    },
    ring::{
        Command, Layout, LayoutHash, Member,
        reap_page::{ReapPage, Reaped},
        view::{Change, View, ViewBump, ViewId},
    },
    wire_version::BASE_VERSION,
};

pub(super) fn member(id: u64) -> Member {
    let zone = if id.is_multiple_of(2) { "east" } else { "wëst" };
    Member {
        id: NodeId(id),
        name: "n1".into(),
        address: "host:7400".into(),
        zone: Zone(zone.into()),
        weight: 300,
    }
}

fn buckets() -> Vec<Bucket> {
    let name = BucketName::new("zoned").expect("a valid name");
    let mut zoned = Bucket::new(name, Kind::Register, 2);
    (zoned.conflict, zoned.spread, zoned.w) = (Conflict::LastWriteWins, Spread::Zone, 1);
    Bucket::built_in().into_iter().chain([zoned]).collect()
}

pub(super) fn commands() -> Vec<Command> {
    let name = BucketName::new("default").expect("a valid name");
    let more = Bucket::new(BucketName::new("more").expect("a valid name"), Kind::Cart, 3);
    vec![
        Command::Join(member(0xffee_ddcc_bbaa_9988)),
        Command::Leave(NodeId(1)),
        Command::Remove(NodeId(2)),
        Command::Replace { old: NodeId(3), new: member(7) },
        Command::Forget(NodeId(4)),
        Command::Weight(NodeId(1), 70_000),
        Command::Zone(NodeId(1), Zone("north".into())),
        Command::Address(NodeId(1), "other:1".into()),
        Command::BucketCreate(more),
        Command::BucketSet { name: name.clone(), r: 1, w: 3 },
        closes(),
        Command::BucketRestore { name: name.clone(), restore: None },
        Command::BucketSpread { name: name.clone(), spread: Spread::Zone },
        Command::Upgrade(BASE_VERSION),
        Command::BucketExpiry { name, after_s: core::num::NonZeroU32::new(86_400) },
    ]
}

/// Returns the command that closes a bucket for a restore.
fn closes() -> Command {
    let name = BucketName::new("default").expect("a valid name");
    Command::BucketRestore { name, restore: RestoreId::new(u32::MAX - 1) }
}

pub(super) fn staged(number: u128, command: Command) -> Staged {
    let change =
        StagedChange::Change { command, accept_loss: number % 2 == 1, force: number % 3 == 1 };
    Staged { id: number << 64 | 5, base: 3, change }
}

fn every_change() -> Arc<[Staged]> {
    let withdraw = Staged { id: 9, base: 300, change: StagedChange::Withdraw(u128::MAX - 1) };
    let changes = commands().into_iter().enumerate().map(|(at, c)| staged(at as u128 + 1, c));
    changes.chain([withdraw]).collect()
}

pub(super) fn single() -> View {
    let partitions = Partitions::new(4).expect("a power of two");
    let layout = Layout::form((1..=4).map(member), partitions, buckets()).expect("a valid layout");
    View::new(Arc::new(layout)).with_wire_version(BASE_VERSION)
}

/// Returns a view with a bucket that is closed for a restore.
fn closed() -> View {
    let next = single().layout().step(&[closes()], false).expect("the bucket exists");
    View::new(Arc::new(next)).with_wire_version(BASE_VERSION)
}

pub(super) fn joint() -> View {
    let commands = [staged(1, Command::Remove(NodeId(2))), staged(2, Command::Join(member(8)))];
    let changes = [Command::Remove(NodeId(2)), Command::Join(member(8))];
    let next = single().layout().step(&changes, true).expect("a valid change");
    let change = Change {
        accepted_losses: Arc::from([NodeId(2)]),
        commands: Arc::from(commands),
        settled: Arc::from([77, 5, u128::MAX]),
    };
    single().joint(200, Arc::new(next), change, reaped())
}

fn reaped() -> Reaped {
    let fence = ViewId { bump: ViewBump { number: 2, by: NodeId(7) }, ..single().id() };
    Reaped { fence: Some(fence), floor: Some(AddId(u128::MAX / 3)) }
}

pub(super) fn views() -> Vec<(&'static str, View)> {
    let finished = joint().finished().expect("there is a change to finish");
    let page = ReapPage { partition: Partition(3), items: samples::reapable() };
    let reaping = single().reaping(NodeId(2), Arc::new(page), reaped().floor);
    vec![
        ("view single", single()),
        ("view joint", joint()),
        ("view finished", finished),
        ("view reaping", reaping),
        ("view closed", closed()),
    ]
}

fn run(start: u64) -> Run {
    Run { start, incarnation: Incarnation(u64::MAX - 1), commits: 70_000 }
}

fn row(id: u64, status: Status, view: Option<ViewId>) -> Row {
    Row {
        heartbeat: 70_000,
        run: run(id),
        label: Label { name: "n1".into(), address: "høst:1".into() },
        status,
        view,
        caught_up: view.map(|view| ViewId { decree: 1, ..view }),
        ..Row::new(NodeId(id), "".into(), "".into())
    }
}

pub(super) fn messages() -> Vec<(&'static str, MemberMessage)> {
    let at = samples::view();
    let rows: Arc<[Row]> = Arc::from([
        row(1, Status::Joining, None),
        row(2, Status::Up, Some(at)),
        row(3, Status::Leaving, Some(at)),
        row(u64::MAX, Status::Removed, None),
    ]);
    let row_digests: Arc<[RowDigest]> = rows.iter().map(Row::digest).collect();
    let ids: Arc<[u128]> = Arc::from([1, 1 << 100]);
    let known = GossipDigest { row_digests, staged: ids };
    let view = Some((at, LayoutHash(0x0102 << 100)));
    let digest = MemberMessage::Gossip { digest: known.clone(), view };
    let empty = GossipDigest { row_digests: [].into(), staged: [].into() };
    let nothing = MemberMessage::Gossip { digest: empty, view: None };
    let staged = every_change();
    let wants = Some(known);
    let beat = |node, heartbeat| Beat { node: NodeId(node), heartbeat, start: 3, commits: 5 };
    let beats: Arc<[Beat]> = Arc::from([beat(4, 300), beat(u64::MAX, 1)]);
    let ballot = Ballot { round: 300, proposer: 0x0303 };
    let decree =
        Decree::Joint { commands: staged.clone(), withdrawn: Arc::from([3, 2]), reaped: reaped() };
    let vote = Vote { ballot: Ballot { round: 2, proposer: 1 }, decree: Decree::Finish };
    let finish = Proposal { decree: Decree::Finish, is_bound: true };
    vec![
        ("gossip", digest),
        ("gossip of a stranger", nothing),
        (
            "gossip ok",
            MemberMessage::GossipOk { beats: beats.clone(), rows: rows.clone(), staged, wants },
        ),
        ("gossip ok last", MemberMessage::GossipOk { beats, rows, staged: [].into(), wants: None }),
        ("ask view", MemberMessage::AskView),
        ("view", MemberMessage::View(Arc::new(joint()))),
        ("prepare", MemberMessage::Prepare(at, ballot)),
        ("promise", MemberMessage::Promise(at, ballot, None)),
        ("promise voted", MemberMessage::Promise(at, ballot, Some(vote))),
        ("accept", MemberMessage::Accept(at, ballot, Proposal { decree, is_bound: false })),
        ("accept finish", MemberMessage::Accept(at, ballot, finish)),
        ("accepted", MemberMessage::Accepted(at, ballot)),
        ("rejected", MemberMessage::Rejected(at, ballot)),
        ("ask clock", MemberMessage::AskClock),
        ("clock", MemberMessage::Clock(1_766_000_000_000)),
    ]
}

/// Returns a response with a clock reading, which echoes the stamp of its request.
pub(super) fn stamped() -> Stamped {
    let now = LocalTime { wall_ms: 1_766_000_000_000, monotonic_ms: 70_000 };
    let asker = ClusterClock::new(NodeId(1), Incarnation(u64::MAX - 1));
    let request = asker.stamp(NodeId(2), MemberMessage::AskClock, now);
    let mut responder = ClusterClock::new(NodeId(2), Incarnation(5));
    responder.observe(NodeId(1), request.stamp.expect("it is stamped"), now);
    responder.stamp(NodeId(1), MemberMessage::Clock(now.wall_ms), now)
}

pub(super) fn saved() -> Vec<(&'static str, PersistentState)> {
    let ballot = Ballot { round: 4, proposer: u64::MAX };
    let decree =
        Decree::Joint { commands: every_change(), withdrawn: [].into(), reaped: Reaped::default() };
    let voted = PersistentState {
        view: Arc::new(joint()),
        promised: ballot,
        accepted: Some(Vote { ballot, decree }),
        was_member: false,
    };
    vec![("saved first", PersistentState::new(Arc::new(single()))), ("saved voted", voted)]
}

pub(super) fn incarnations() -> Vec<(&'static str, Vec<LastSeenIncarnation>)> {
    let last_seen =
        |id| LastSeenIncarnation { node: NodeId(id), run: run(id), address: "høst:1".into() };
    vec![("runs", vec![last_seen(1), last_seen(u64::MAX)]), ("no runs", vec![])]
}
