//! Messages between memberships, and the state that they save.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    format::{
        DecodeError,
        mirror::{
            decree::{self, Ballot, Decree, Vote, ballot, into_ballot},
            primitive::{Id128, Random64, ascending},
            runs::{Run, into_run, run},
            staged::{self, Staged},
            view::{self, DecodedView},
            view_id::{ViewId, into_view_id, view_id},
        },
    },
    id::NodeId,
    layout::LayoutHash,
    membership::{
        Beat as LiveBeat, GossipDigest as LiveDigest, Label, MemberMessage as LiveMessage,
        Proposal, Row as LiveRow, RowDigest as LiveRowDigest, Saved as LiveSaved,
        Status as LiveStatus,
    },
};

/// `G` is the mirror of a digest, `V` that of a view: other types when written than when read.
#[derive(Deserialize, Serialize)]
pub(super) enum MemberMessage<'a, G, V> {
    Gossip {
        digest: G,
        view: Option<(ViewId, Id128)>,
    },
    GossipOk {
        beats: Vec<Beat>,
        #[serde(borrow)]
        rows: Vec<Row<'a>>,
        #[serde(borrow)]
        staged: Vec<Staged<'a>>,
        wants: Option<G>,
    },
    AskView,
    View(V),
    Prepare(ViewId, Ballot),
    Promise(ViewId, Ballot, #[serde(borrow)] Option<Vote<'a>>),
    Accept(ViewId, Ballot, #[serde(borrow)] Decree<'a>, bool),
    Accepted(ViewId, Ballot),
    Rejected(ViewId, Ballot),
    AskClock,
    Clock(u64),
}

pub(super) type DecodedMessage<'a> = MemberMessage<'a, GossipDigest, DecodedView<'a>>;

#[derive(Deserialize, Serialize)]
pub(super) struct GossipDigest {
    row_digests: Vec<RowDigest>,
    staged: Vec<Id128>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Beat {
    node: Random64,
    heartbeat: u64,
    start: u64,
    commits: u64,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct RowDigest {
    node: Random64,
    heartbeat: u64,
    rest: Random64,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Row<'a> {
    node: Random64,
    heartbeat: u64,
    run: Run,
    name: &'a str,
    address: &'a str,
    status: Status,
    view: Option<ViewId>,
    caught_up: Option<ViewId>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
enum Status {
    Joining,
    Up,
    Leaving,
    Removed,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Saved<'a, V> {
    view: V,
    promised: Ballot,
    #[serde(borrow)]
    accepted: Option<Vote<'a>>,
    was_member: bool,
}

pub(super) fn message(message: &LiveMessage) -> MemberMessage<'_, impl Serialize, impl Serialize> {
    match message {
        LiveMessage::Gossip { digest: live, view } => {
            let view = view.map(|(view, hash)| (view_id(view), Id128(hash.0)));
            MemberMessage::Gossip { digest: digest(live), view }
        }
        LiveMessage::GossipOk { beats, rows, staged, wants } => MemberMessage::GossipOk {
            beats: beats.iter().map(beat).collect(),
            rows: rows.iter().map(row).collect(),
            staged: staged.iter().map(staged::staged).collect(),
            wants: wants.as_ref().map(digest),
        },
        LiveMessage::AskView => MemberMessage::AskView,
        LiveMessage::AskClock => MemberMessage::AskClock,
        LiveMessage::Clock(now_ms) => MemberMessage::Clock(*now_ms),
        LiveMessage::View(view) => MemberMessage::View(view::view(view)),
        LiveMessage::Prepare(after, at) => MemberMessage::Prepare(view_id(*after), ballot(*at)),
        LiveMessage::Promise(after, at, vote) => {
            let vote = vote.as_ref().map(decree::vote);
            MemberMessage::Promise(view_id(*after), ballot(*at), vote)
        }
        LiveMessage::Accept(after, at, Proposal { decree, is_bound }) => {
            let decree = decree::decree(decree);
            MemberMessage::Accept(view_id(*after), ballot(*at), decree, *is_bound)
        }
        LiveMessage::Accepted(after, at) => MemberMessage::Accepted(view_id(*after), ballot(*at)),
        LiveMessage::Rejected(after, at) => MemberMessage::Rejected(view_id(*after), ballot(*at)),
    }
}

pub(super) fn into_message(message: DecodedMessage<'_>) -> Result<LiveMessage, DecodeError> {
    Ok(match message {
        MemberMessage::Gossip { digest, view } => {
            let view = view.map(|(view, hash)| (into_view_id(view), LayoutHash(hash.0)));
            LiveMessage::Gossip { digest: into_digest(digest)?, view }
        }
        MemberMessage::GossipOk { beats, rows, staged, wants } => LiveMessage::GossipOk {
            beats: beats.iter().map(into_beat).collect(),
            rows: rows.iter().map(into_row).collect(),
            staged: staged.iter().map(staged::into_staged).collect::<Result<_, _>>()?,
            wants: wants.map(into_digest).transpose()?,
        },
        MemberMessage::AskView => LiveMessage::AskView,
        MemberMessage::AskClock => LiveMessage::AskClock,
        MemberMessage::Clock(now_ms) => LiveMessage::Clock(now_ms),
        MemberMessage::View(view) => LiveMessage::View(Arc::new(view::into_view(view)?)),
        MemberMessage::Prepare(after, at) => {
            LiveMessage::Prepare(into_view_id(after), into_ballot(at))
        }
        MemberMessage::Promise(after, at, vote) => {
            let vote = vote.as_ref().map(decree::into_vote).transpose()?;
            LiveMessage::Promise(into_view_id(after), into_ballot(at), vote)
        }
        MemberMessage::Accept(after, at, decree, is_bound) => {
            let proposal = Proposal { decree: decree::into_decree(&decree)?, is_bound };
            LiveMessage::Accept(into_view_id(after), into_ballot(at), proposal)
        }
        MemberMessage::Accepted(after, at) => {
            LiveMessage::Accepted(into_view_id(after), into_ballot(at))
        }
        MemberMessage::Rejected(after, at) => {
            LiveMessage::Rejected(into_view_id(after), into_ballot(at))
        }
    })
}

/// The approximate size of a message, in bytes.
pub(super) fn size_hint(message: &LiveMessage) -> usize {
    let size = |digest: &LiveDigest| 20 * digest.row_digests.len() + 16 * digest.staged.len();
    match message {
        LiveMessage::Gossip { digest, .. } => 56 + size(digest),
        LiveMessage::GossipOk { beats, rows, staged, wants } => {
            16 + 15 * beats.len()
                + 84 * rows.len()
                + 100 * staged.len()
                + wants.as_ref().map_or(0, size)
        }
        LiveMessage::View(view) => view::size_hint(view),
        LiveMessage::AskView
        | LiveMessage::AskClock
        | LiveMessage::Clock(_)
        | LiveMessage::Prepare(..)
        | LiveMessage::Promise(..)
        | LiveMessage::Accept(..)
        | LiveMessage::Accepted(..)
        | LiveMessage::Rejected(..) => 64,
    }
}

pub(super) fn saved(saved: &LiveSaved) -> Saved<'_, impl Serialize> {
    Saved {
        view: view::view(&saved.view),
        promised: ballot(saved.promised),
        accepted: saved.accepted.as_ref().map(decree::vote),
        was_member: saved.was_member,
    }
}

pub(super) fn into_saved(saved: Saved<'_, DecodedView<'_>>) -> Result<LiveSaved, DecodeError> {
    Ok(LiveSaved {
        view: Arc::new(view::into_view(saved.view)?),
        promised: into_ballot(saved.promised),
        accepted: saved.accepted.as_ref().map(decree::into_vote).transpose()?,
        was_member: saved.was_member,
    })
}

fn digest(digest: &LiveDigest) -> GossipDigest {
    let row_digest = |live: &LiveRowDigest| RowDigest {
        node: Random64(live.node.0),
        heartbeat: live.heartbeat,
        rest: Random64(live.rest),
    };
    GossipDigest {
        row_digests: digest.row_digests.iter().map(row_digest).collect(),
        staged: digest.staged.iter().map(|id| Id128(*id)).collect(),
    }
}

fn into_digest(digest: GossipDigest) -> Result<LiveDigest, DecodeError> {
    let rows = digest.row_digests.into_iter().map(|row| LiveRowDigest {
        node: NodeId(row.node.0),
        heartbeat: row.heartbeat,
        rest: row.rest.0,
    });
    let why = "the nodes that gossip tells of are not in ascending order";
    let rows = ascending(rows.collect(), |row: &LiveRowDigest| row.node, why)?;
    let ids = digest.staged.into_iter().map(|id| id.0).collect();
    let ids = ascending(ids, |id| *id, "the ids of staged changes are not in ascending order")?;
    Ok(LiveDigest { row_digests: rows.into(), staged: ids.into() })
}

fn beat(beat: &LiveBeat) -> Beat {
    let LiveBeat { node, heartbeat, start, commits } = *beat;
    Beat { node: Random64(node.0), heartbeat, start, commits }
}

fn into_beat(beat: &Beat) -> LiveBeat {
    let Beat { node, heartbeat, start, commits } = *beat;
    LiveBeat { node: NodeId(node.0), heartbeat, start, commits }
}

fn row(row: &LiveRow) -> Row<'_> {
    let Label { name, address } = &row.label;
    Row {
        node: Random64(row.node.0),
        heartbeat: row.heartbeat,
        run: run(&row.run),
        name,
        address,
        status: match row.status {
            LiveStatus::Joining => Status::Joining,
            LiveStatus::Up => Status::Up,
            LiveStatus::Leaving => Status::Leaving,
            LiveStatus::Removed => Status::Removed,
        },
        view: row.view.map(view_id),
        caught_up: row.caught_up.map(view_id),
    }
}

fn into_row(row: &Row<'_>) -> LiveRow {
    LiveRow {
        node: NodeId(row.node.0),
        heartbeat: row.heartbeat,
        run: into_run(&row.run),
        label: Label { name: row.name.into(), address: row.address.into() },
        status: match row.status {
            Status::Joining => LiveStatus::Joining,
            Status::Up => LiveStatus::Up,
            Status::Leaving => LiveStatus::Leaving,
            Status::Removed => LiveStatus::Removed,
        },
        view: row.view.map(into_view_id),
        caught_up: row.caught_up.map(into_view_id),
    }
}
